"""Customer accounts whose truth is an event store: the rules, and a handler of commands."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

from barnabas import ClientError, KafkaError
from barnabas.events import Conflict, EventStore
from barnabas.serialization import Json

NEW = {"version": 0, "cents": 0}
SNAPSHOT_EVERY = 20


class Refused(Exception):
    """A command breaks a rule of the business."""


def decide(account: Any, command: Any) -> Any:
    """The event that a command causes. Raises `Refused`."""
    if account["cents"] + command["cents"] < 0:
        raise Refused("the refund exceeds all purchases")
    return {"type": "refunded" if command["cents"] < 0 else "purchased", **command}


def evolve(account: Any, event: Any) -> Any:
    """The state after one more event."""
    return {"version": account["version"] + 1, "cents": account["cents"] + event["cents"]}


class Accounts:
    """Handles commands. It keeps no state, so any number of processes may have one."""

    def __init__(self, events: EventStore, snapshots: EventStore) -> None:
        self._events, self._snapshots = events, snapshots

    async def load(self, name: str) -> Any:
        """An account's state, from its newest snapshot and the events after it."""
        snapshots = await self._snapshots.read(name, last=1)
        account = snapshots[0].value if snapshots else NEW
        for event in await self._events.read(name, after=account["version"]):
            account = evolve(account, event.value)
        return account

    async def handle(self, name: str, command: Any, *, expected: int) -> int:
        """Store a command's event, and return the new version. Raises `Conflict` or `Refused`.

        `expected` is the version that the caller has seen.
        """
        account = await self.load(name)
        if account["version"] != expected:
            raise Conflict(name, expected, account["version"])
        event = {"account": name} | decide(account, command)
        # Another writer may have come first since the load. Then this raises `Conflict` too.
        appended = await self._events.append(name, [event], expected=expected)
        if appended.version % SNAPSHOT_EVERY == 0:
            await self._save_snapshot(name, evolve(account, event))
        return appended.version

    async def _save_snapshot(self, name: str, account: Any) -> None:
        # The event is stored, so the command has succeeded. A missing snapshot only slows a load.
        with suppress(ClientError, KafkaError):
            count = (await self._snapshots.read(name, limit=0)).version
            await self._snapshots.append(name, [account], expected=count)


@asynccontextmanager
async def open_accounts(address: str) -> AsyncIterator[Accounts]:
    """Open both stores, and create them the first time."""
    async with (
        EventStore("events", serializer=Json(), bootstrap_servers=address) as events,
        EventStore("snapshots", serializer=Json(), bootstrap_servers=address) as snapshots,
    ):
        yield Accounts(events, snapshots)
