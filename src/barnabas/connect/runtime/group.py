"""Which work this worker has: everything if it is standalone, else its share in a group."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping, Sequence, Set
from contextlib import AsyncExitStack
from typing import Protocol

from barnabas.client.admin.settings import admin_settings
from barnabas.client.cluster import Cluster
from barnabas.client.group_member import GroupMember, GroupProtocol
from barnabas.client.membership.events import Compute, GroupConfig, Synced
from barnabas.connect.runtime import protocol
from barnabas.connect.runtime.assignor import Assignor
from barnabas.connect.runtime.config_store import ConfigState, Work
from barnabas.connect.runtime.logs import KeyedLog
from barnabas.connect.runtime.worker_config import WorkerConfig
from barnabas.host import open_ports
from barnabas.host.clock import monotonic_ms

_log = logging.getLogger("barnabas.connect")


class Owner(Protocol):
    """The worker, as its group sees it."""

    async def reconcile(self) -> None:
        """Start and stop work to match `Group.work`."""

    def orphaned(self, work: Set[Work]) -> None:
        """On the leader: no worker runs this work at the moment."""

    def fail(self, error: Exception) -> None:
        """The worker can't go on."""


class Group:
    """A standalone worker: its own leader."""

    generation = 0
    is_leader = True
    leader_url: str | None = None

    def __init__(self, state: ConfigState) -> None:
        self._state = state
        self.settled = asyncio.Event()
        """Set while no rebalance is under way."""
        self.settled.set()

    async def start(self, stack: AsyncExitStack, owner: Owner) -> None:
        """Join; `stack` leaves."""

    def work(self) -> Set[Work]:
        """What this worker should run."""
        return self._state.work()

    def config_changed(self) -> None:
        """There may be more or less work."""

    def owner_url(self, work: Work) -> str | None:
        """On the leader: the REST address of the worker that has `work`."""
        del work
        return None


async def join(stack: AsyncExitStack, config: WorkerConfig, handler: GroupProtocol) -> GroupMember:
    """Join the group `group.id`; `stack` leaves it."""
    addresses, client, _ = admin_settings(config.common_client(), {})
    ports = open_ports(asyncio.get_running_loop())
    stack.callback(ports.close)
    cluster = await stack.enter_async_context(Cluster(ports, addresses, client))
    settings = GroupConfig(
        config.group_id,
        session_timeout_ms=config["session.timeout.ms"],
        heartbeat_interval_ms=config["heartbeat.interval.ms"],
        max_poll_interval_ms=config["rebalance.timeout.ms"],
    )
    member = GroupMember(cluster, settings, protocol.PROTOCOL_TYPE, handler)
    stack.push_async_callback(member.close)
    stack.push_async_callback(member.leave, stay=False)
    return member


class WorkerGroup(Group):
    """A member of a group of distributed workers."""

    def __init__(self, state: ConfigState, log: KeyedLog, config: WorkerConfig, url: str) -> None:
        super().__init__(state)
        self.settled.clear()
        self.is_leader = False
        self._log, self._config, self._url = log, config, url
        self._held = protocol.Assignment()
        self._joined_with: Set[Work] = frozenset()
        self._assignor = Assignor(config["scheduled.rebalance.max.delay.ms"])
        self._urls: dict[str, str] = {}
        self._member: GroupMember | None = None
        self._timer: asyncio.TimerHandle | None = None

    async def start(self, stack: AsyncExitStack, owner: Owner) -> None:
        """See `Group`."""
        self._owner = owner
        self._member = await join(stack, self._config, self)
        stack.callback(setattr, self, "_member", None)

    def work(self) -> Set[Work]:
        """See `Group`."""
        return self._held.assigned

    def config_changed(self) -> None:
        """See `Group`."""
        if (work := self._state.work()) != self._joined_with:
            self._joined_with = work
            self._rejoin("connectors or tasks were added or removed")

    def owner_url(self, work: Work) -> str | None:
        """See `Group`."""
        return self._urls.get(self._assignor.owners.get(work, ""))

    def _rejoin(self, reason: str) -> None:
        if self._member is not None:
            self.settled.clear()
            self._member.rejoin(reason)

    async def prepare(self) -> Sequence[tuple[str, bytes]]:
        """See `GroupProtocol`."""
        self.settled.clear()
        self._joined_with = self._state.work()
        metadata = protocol.encode_member(self._url, self._state.offset, self._held)
        return [(protocol.PROTOCOL, metadata)]

    async def assign(self, generation: Compute) -> Mapping[str, bytes]:
        """See `GroupProtocol`."""
        await self._catch_up()
        if not self.is_leader:  # what it remembers is from an earlier term
            self._assignor = Assignor(self._config["scheduled.rebalance.max.delay.ms"])
        members = {name: protocol.decode_member(data) for name, data in generation.members.items()}
        self._urls = {name: url for name, (url, _) in members.items()}
        held = {name: work for name, (_, work) in members.items()}
        plan = self._assignor.plan(self._state.work(), held, monotonic_ms())
        self._owner.orphaned(plan.waiting)
        common = generation.leader_id, self._url, self._state.offset
        return {
            name: protocol.encode_assignment(
                protocol.Assignment(*common, plan.assigned[name], plan.revoked[name], plan.delay_ms)
            )
            for name in members
        }

    async def _catch_up(self) -> None:
        while True:
            try:
                return await self._log.read_to_end()
            except Exception as error:
                _log.warning("The config topic can't be read to its end yet: %s", error)
                await asyncio.sleep(1)

    async def assigned(self, result: Synced) -> None:
        """See `GroupProtocol`."""
        got = protocol.decode_assignment(result.assignment)
        if got.error or self._state.offset < got.config_offset:
            await self._catch_up()
        work = (self._held.assigned - got.revoked) | got.assigned
        self._held = got._replace(assigned=work, revoked=frozenset())
        self.generation, self.leader_url = result.generation, got.leader_url or None
        self.is_leader = result.leader_id == result.member_id
        if self._timer is not None:
            self._timer.cancel()
        if got.delay_ms:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(got.delay_ms / 1000, self._rejoin, "a worker is lost")
        await self._owner.reconcile()
        self.settled.set()
        if got.revoked or got.error:
            self._rejoin("work was revoked")

    async def lost(self) -> None:
        """See `GroupProtocol`."""
        _log.warning("This worker fell out of its group; it stops its work and joins again.")
        self._held, self.is_leader, self.leader_url = protocol.Assignment(), False, None
        self.settled.clear()
        await self._owner.reconcile()

    def ended(self, error: Exception) -> None:
        """See `GroupProtocol`."""
        self._owner.fail(error)
