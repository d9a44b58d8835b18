"""The durable state of one member of a consumer group."""

from collections.abc import Iterable, Mapping
from enum import IntEnum
from typing import Final, NamedTuple, TypeAlias

from barnabas.server.coordinators.core.allowance import text_bytes
from barnabas.server.coordinators.groups.memory_accounting import ids_bytes, protocols_bytes

FEW_NAMES: Final = 10
"""A subscription of up to this many topic names is charged to its member's memory.

Longer subscriptions have a separate limit (`steps.check_names`).
"""

JOINING: Final = 0
LEFT: Final = -1
LEFT_TEMPORARILY: Final = -2
"""The epoch of a static member that has left and is expected to return."""

Epochs: TypeAlias = Mapping[bytes, Mapping[int, int]]
"""Topic id -> partition -> the epoch in which the member was assigned the partition (KIP-1251)."""

Partitions: TypeAlias = Mapping[bytes, tuple[int, ...]]
"""Topic id -> partition indexes, in ascending order and without duplicates."""

Subscription: TypeAlias = tuple[str, frozenset[str]]
"""A member's regular expression (empty if it has none) and the topic names it subscribes to."""

NOTHING: Final[Epochs] = {}


class MemberState(IntEnum):
    """A member's reconciliation state (see `reconcile.py`). The values are stored in the log."""

    STABLE = 0
    UNREVOKED = 1
    UNRELEASED = 2
    UNKNOWN = 127

    @classmethod
    def _missing_(cls, value: object) -> MemberState:
        del value  # a later release wrote a state that this one does not know
        return cls.UNKNOWN


class ClassicProtocol(NamedTuple):
    """An assignor that a classic member supports, and the member's encoded subscription for it."""

    name: str
    metadata: bytes


class ClassicMetadata(NamedTuple):
    """The extra state of a member that uses the classic protocol."""

    session_timeout_ms: int
    protocols: tuple[ClassicProtocol, ...]


class ConsumerMember(NamedTuple):
    """One member of a consumer group.

    Instances are immutable, so a change makes a new one. If the new one equals the old one, no
    record has to be written. The mappings `assigned` and `revoking` must not be changed in place
    either.

    `regex` is empty if the member has none. `classic` is None unless the member uses the classic
    protocol.
    """

    member_id: str
    epoch: int = 0
    previous_epoch: int = -1
    state: MemberState = MemberState.STABLE
    instance_id: str | None = None
    rack_id: str | None = None
    rebalance_timeout_ms: int = -1
    client_id: str = ""
    client_host: str = ""
    names: frozenset[str] = frozenset()
    regex: str | None = ""
    assignor: str | None = None
    assigned: Epochs = NOTHING
    revoking: Epochs = NOTHING
    classic: ClassicMetadata | None = None

    @property
    def subscription(self) -> Subscription:
        """The member's regular expression and topic names."""
        return self.regex or "", self.names

    def moved_to(self, epoch: int) -> ConsumerMember:
        """Return a copy of the member with the epoch `epoch`.

        The old epoch becomes `previous_epoch`, even if it equals the new one.
        """
        return self._replace(epoch=epoch, previous_epoch=self.epoch)

    def moved(
        self, epoch: int, state: MemberState, assigned: Epochs, revoking: Epochs
    ) -> ConsumerMember:
        """Return the member with the epoch, state and partitions of its next reconciliation step."""
        return ConsumerMember(
            self.member_id,
            epoch,
            self.epoch,
            state,
            self.instance_id,
            self.rack_id,
            self.rebalance_timeout_ms,
            self.client_id,
            self.client_host,
            self.names,
            self.regex,
            self.assignor,
            assigned,
            revoking,
            self.classic,
        )

    def reconciled_to(self, epoch: int) -> bool:
        """Whether the member has reached its target for the assignment epoch `epoch`."""
        return self.state is MemberState.STABLE and self.epoch == epoch

    def held_since(self, topic_id: bytes, partition: int) -> int | None:
        """The epoch in which the member was assigned a partition; None if it does not hold it.

        A partition that the member is still revoking counts as held.
        """
        epoch = self.assigned.get(topic_id, {}).get(partition)
        return self.revoking.get(topic_id, {}).get(partition) if epoch is None else epoch


def client_bytes_of(member: ConsumerMember) -> int:
    """Estimate the memory of a member's ids, classic protocols and up to `FEW_NAMES` topic names."""
    size = ids_bytes(
        member.member_id, member.instance_id, member.rack_id, member.client_id, member.regex
    )
    if len(member.names) <= FEW_NAMES:
        size += text_bytes("".join(member.names))
    return size if member.classic is None else size + protocols_bytes(member.classic.protocols)


def stamped(partitions: Mapping[bytes, Iterable[int]], epoch: int) -> dict[bytes, dict[int, int]]:
    """Mark all partitions as assigned in `epoch`."""
    return {topic: dict.fromkeys(parts, epoch) for topic, parts in partitions.items()}


def in_order(numbers: Iterable[int]) -> tuple[int, ...]:
    """Sort and deduplicate partition indexes."""
    return tuple(sorted(set(numbers)))
