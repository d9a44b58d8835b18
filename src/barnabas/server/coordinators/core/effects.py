"""The effects of a coordinator's decision, and the interfaces of shards and waiting requests.

A *shard* is a coordinator's state machine for one partition of its internal topic. A *decision* is
one call into a shard, for a request or a timer. It does no I/O: it returns `Effects`, which
`coordinators/runtime.py` carries out.
"""

from collections.abc import Callable, Hashable
from typing import NamedTuple, Protocol, TypeAlias, runtime_checkable

from barnabas.server.coordinators.core.framing import AnyRecord, CoordinatorRecord
from barnabas.server.datapath.state.producer_entry import Verification
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message

TimerKey: TypeAlias = Hashable
"""Identifies a timer within its shard. Setting the same key again reschedules it."""


class Now(NamedTuple):
    """The time of a decision in ms: `wall` for stored timestamps, `monotonic` for deadlines."""

    wall: int
    monotonic: int
    held_back: int = 0
    """How far the wall clock may wrongly be ahead, in ms (`log/checked_clock.py`).

    Code that deletes expired state subtracts this from `wall`, so that it deletes nothing early.
    """


class Ticket(Protocol):
    """A handle to a request that waits for its response.

    Exactly one of its methods is called, once. A decision may keep a ticket in the shard and reply
    to it in a later decision, as when a JoinGroup waits for the other members.
    """

    def answer(self, response: Message) -> None:
        """Send the response."""

    def fail(self, error: ErrorCode) -> None:
        """Send an error response of the request's type."""


class Effects:
    """The result of a decision: the work that the runtime has to do, in this order.

    1. Append `records` as one batch and replay them immediately. If the append fails, the runtime
       calls `refused(error)` and carries out the effects that it returns instead of these. Without
       `refused`, every ticket in `replies` fails with the error that the client should see.
    2. Set `timers`. Each is (key, monotonic ms), or (key, None) to cancel a timer.
    3. Send `replies` once the high watermark has passed the partition's current end. So even a
       reply without records never shows state that may still be lost.
    4. Only then pass `orders` to the coordinator. An order is a plain value that describes work
       outside the shard, such as sending transaction markers. If the shard is unloaded first, its
       orders are dropped, and the next load issues them again.

    `producer` is (producer id, epoch) if the records are part of a transaction (TxnOffsetCommit).
    `guard` is that transaction's verification guard (KIP-890), or None if the transaction is
    already open on the partition.

    `divisible` lifts the limit of max.message.bytes: the runtime splits the records into several
    batches, and accepts a single record that exceeds the limit. If a later batch fails, the earlier
    ones stay in the log. Set it for independent records, such as tombstones, and for a single
    record that must be written, such as the end of a transaction.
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
        """Add a record to append. A `value` of None makes it a tombstone."""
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
    """Where a replayed record is in the log, and which producer wrote it."""

    offset: int
    timestamp: int
    producer_id: int
    """The producer of the record's transaction, or -1 if the record is not transactional."""
    producer_epoch: int


class Rows(NamedTuple):
    """The undecoded records of one batch that is neither transactional nor a control batch."""

    keys: list[bytes | None]
    values: list[bytes | None]
    offsets: list[int]
    timestamps: list[int]


class Shard(Protocol):
    """The state machine of one partition of a coordinator's topic.

    Loading calls `replay` and `replay_marker` for the whole log, and then `activate`. From then on
    the shard makes decisions, and their records are replayed as soon as they are appended.
    """

    def replay(self, record: AnyRecord, origin: Origin) -> None:
        """Apply a record to the state. This must never reject the record or read a clock."""

    def replay_marker(self, producer_id: int, producer_epoch: int, *, commit: bool) -> None:
        """Apply or discard the records of a producer's transaction, which has ended."""

    def activate(self, now: Now) -> Effects:
        """Restart sessions and resume unfinished work. Called once, when loading is complete."""

    def timer(self, key: TimerKey, now: Now) -> Effects:
        """Handle an expired timer. The timer is removed before the call."""

    def unload(self) -> list[Ticket]:
        """Return all waiting requests. Called when the node loses leadership or is stopping."""


@runtime_checkable
class BulkShard(Protocol):
    """A shard that can replay many records of one type faster than one at a time."""

    def replay_rows(self, rows: Rows, start: int) -> int:
        """Replay consecutive rows from index `start`, with the same result as `Shard.replay`.

        Stops at the first row of another type or of an unusual layout, and returns its index. The
        caller passes that row to `Shard.replay`.
        """
