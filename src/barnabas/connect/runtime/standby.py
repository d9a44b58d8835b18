"""Lets standalone workers that have the same connectors agree on which worker runs each one.

The same MirrorMaker config file is commonly started on several machines. Without coordination, each
process would copy every record. So the workers join a group, and each lists its connectors. A
connector stays with the worker that runs it. When that worker leaves, the connector moves to
another worker that has listed it.

The group has the same id as that of Java's MirrorMaker, but a different protocol. The broker
therefore never admits Java's processes and ours at the same time.
"""

from collections.abc import Mapping, Sequence, Set
from contextlib import AsyncExitStack
from typing import Final

import msgspec

from barnabas.client.membership.events import Compute, Synced
from barnabas.connect.errors import ConnectError
from barnabas.connect.runtime.config_store import ConfigState, Work
from barnabas.connect.runtime.group import Group, Owner
from barnabas.connect.runtime.worker_config import WorkerConfig
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError

_PROTOCOL: Final = "barnabas-standby"
_log = get_logger("barnabas.connect")


class Claims(msgspec.Struct):
    """A member's metadata: the connectors that it can run (`listed`) and that it runs (`held`)."""

    listed: list[str]
    held: list[str]


def divide(members: Mapping[str, Claims]) -> dict[str, list[str]]:
    """Return the connectors to assign to each member. Each connector goes to exactly one member."""
    owners = {name: member for member, own in members.items() for name in own.listed}
    owners |= {name: member for member, own in members.items() for name in own.held}
    return {member: [name for name in owners if owners[name] == member] for member in members}


class StandbyGroup(Group):
    """The group of a standalone worker that runs only the connectors that are assigned to it."""

    def __init__(self, state: ConfigState, config: WorkerConfig) -> None:
        super().__init__(state)
        self.settled.clear()
        self._config, self._names = config, config.exclusive
        self._held: list[str] = []

    async def start(self, stack: AsyncExitStack, owner: Owner) -> None:
        """See `Group`."""
        self._owner = owner
        await self._join(stack, self._config, self)

    def work(self) -> Set[Work]:
        """See `Group`."""
        return {each for each in super().work() if self._names[each.connector] in self._held}

    async def prepare(self) -> Sequence[tuple[str, bytes]]:
        """See `GroupProtocol`."""
        return [(_PROTOCOL, msgspec.json.encode(Claims([*self._names.values()], self._held)))]

    async def assign(self, generation: Compute) -> Mapping[str, bytes]:
        """See `GroupProtocol`."""
        self._owner.lease.is_shared = len(generation.members) > 1
        decode = msgspec.json.Decoder(Claims).decode
        shares = divide({member: decode(data) for member, data in generation.members.items()})
        return {member: msgspec.json.encode(names) for member, names in shares.items()}

    async def assigned(self, result: Synced) -> None:
        """See `GroupProtocol`."""
        self._owner.lease.assigned(result)
        before, self._held = self._held, msgspec.json.decode(result.assignment, type=list[str])
        if new := sorted({*self._held} - {*before}):
            _log.info("This process runs %s.", ", ".join(new))
        if others := sorted({*self._names.values()} - {*self._held}):
            _log.warning(
                "Another process of the group %s runs %s, and this one stands by. If this file "
                "copies other topics, set a group.id of its own after the target's alias.",
                *(self._config.group_id, ", ".join(others)),
            )
        await self._owner.reconcile()
        self.settled.set()

    async def lost(self) -> None:
        """See `GroupProtocol`."""
        _log.warning("This process fell out of its group; it stops its work and joins again.")
        self._held = []
        self.settled.clear()
        await self._owner.reconcile()

    def ended(self, error: Exception) -> None:
        """See `GroupProtocol`."""
        if isinstance(error, KafkaError) and error.code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL:
            error = ConnectError(
                f"another program, such as Java's MirrorMaker, is in the group {self._config.group_id}, "
                "so records could be copied twice. Stop it first; after a kill, wait for its "
                "session.timeout.ms"
            )
        self._owner.fail(error)
