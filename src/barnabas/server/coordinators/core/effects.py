"""The effects of a coordinator's decision, and the interfaces of shards and waiting requests."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import NamedTuple, Protocol, TypeAlias, runtime_checkable

from barnabas.server.coordinators.core.framing import AnyRecord, CoordinatorRecord
from barnabas.server.datapath.state.producer_entry import Verification
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message

TimerKey: TypeAlias = Hashable
"""Identifies a timer within its shard. Setting the same key again reschedules it."""


class Now(NamedTuple):
    """The time of a decision, ms: `wall` for what is stored, `monotonic` for deadlines."""

    wall: int
    monotonic: int
    held_back: int = 0
    """Subtracted from `wall` when deleting expired state, because the wall clock may be ahead."""


class Ticket(Protocol):
    """A request that waits for its response. Exactly one method is called, once.

    A decision may keep a ticket in the shard and reply to it in a later decision, as when a
    JoinGroup waits for the other members.
    """

    def answer(self, response: Message) -> None:
        """Send the response."""

    def fail(self, error: ErrorCode) -> None:
        """Send an error response of the request's type."""


class Effects:
    """What the runtime does after a decision, in this order.

    1. Append `records` as one batch and replay them at once. If the append fails, the effects of
       `refused(error)` replace all the others. Without `refused`, every reply becomes a
       `Ticket.fail` with the error that the client should see.
    2. Set `timers`: (key, monotonic ms), or (key, None) to cancel one.
    3. Send `replies` once the high watermark has passed the partition's current end. Even a reply
       without records therefore never shows state that may still be lost.
    4. Only then pass `orders` to the coordinator: plain values that describe work outside the
       shard, such as sending transaction markers. If the shard is unloaded first they are dropped,
       and the next load issues them again.

    `producer` is (producer id, epoch) if the records are part of a transaction (TxnOffsetCommit).
    `guard` is that transaction's verification guard (KIP-890), or None if the transaction is
    already open on the partition.

    `divisible` means that the records are independent (tombstones), or that there is only one and it
    must be written (the end of a transaction). The runtime then splits batches that would exceed
    max.message.bytes, and accepts a single record that exceeds it. If a later batch fails, the
    earlier ones stay.
    """

    __slots__ = (
        "divisible",
        "guard",
        "orders",
        "producer",
        "records",
        "refused",
        "replies",
        "timers",
    )

    def __init__(self) -> None:
        self.records: list[AnyRecord] = []
        self.replies: list[tuple[Ticket, Message]] = []
        self.timers: list[tuple[TimerKey, int | None]] = []
        self.orders: list[object] = []
        self.refused: Callable[[ErrorCode], Effects] | None = None
        self.producer: tuple[int, int] | None = None
        self.guard: Verification | None = None
        self.divisible = False

    def reply(self, ticket: Ticket, response: Message) -> Effects:
        """Add a response to `ticket`. Returns self."""
        self.replies.append((ticket, response))
        return self

    def write(self, key: Message, value: Message | None, version: int = 0) -> None:
        """Append a record."""
        self.records.append(CoordinatorRecord(key, value, version))

    def order(self, order: object) -> Effects:
        """Add work to do outside the shard once the records are committed. Returns self."""
        self.orders.append(order)
        return self

    def set_timer(self, key: TimerKey, at_ms: int) -> Effects:
        """Set or move the timer `key` to this monotonic time. Returns self."""
        self.timers.append((key, at_ms))
        return self

    def cancel_timer(self, key: TimerKey) -> None:
        """Cancel a timer, if it is set."""
        self.timers.append((key, None))

    def merge(self, other: Effects) -> Effects:
        """Append the effects of `other`. Returns self."""
        self.records += other.records
        self.replies += other.replies
        self.timers += other.timers
        self.orders += other.orders
        self.refused = self.refused or other.refused
        self.producer = self.producer or other.producer
        self.guard = self.guard or other.guard
        self.divisible = self.divisible and other.divisible
        return self


class Origin(NamedTuple):
    """The position and producer of a replayed record."""

    offset: int
    timestamp: int
    producer_id: int
    """-1 outside of a transaction."""
    producer_epoch: int


class Rows(NamedTuple):
    """The undecoded records of one batch that is neither transactional nor a control batch."""

    keys: list[bytes | None]
    values: list[bytes | None]
    offsets: list[int]
    timestamps: list[int]


class Shard(Protocol):
    """The state machine of one partition of a coordinator's topic.

    Loading calls `replay` and `replay_marker` for the whole log, then `activate`. After that the
    shard makes decisions, and each of their records is replayed at once.
    """

    def replay(self, record: AnyRecord, origin: Origin) -> None:
        """Apply a record. Never rejects it and never reads a clock."""

    def replay_marker(self, producer_id: int, producer_epoch: int, *, commit: bool) -> None:
        """Apply or discard the records of a producer's transaction, which has ended."""

    def activate(self, now: Now) -> Effects:
        """Loading is complete: restart sessions and resume unfinished work."""

    def timer(self, key: TimerKey, now: Now) -> Effects:
        """Handle an expired timer. The timer is removed before the call."""

    def unload(self) -> list[Ticket]:
        """Return all waiting requests, because leadership is lost or the node is stopping."""


@runtime_checkable
class BulkShard(Protocol):
    """A shard that can replay many records of one type faster than one at a time."""

    def replay_rows(self, rows: Rows, start: int) -> int:
        """Replay rows from index `start`, with the same result as `replay`. Returns the index of
        the first row of another type or of unusual form, which the caller passes to `Shard.replay`.
        """
