"""`MemoryBudget`: limits the memory that connections use for requests and responses.

Each traffic class (controller, replica, client) has its own budget. Otherwise producers that wait
for acks=all could keep a follower's Fetch from being read. A budget counts three things:

| counter  | what it counts                                  | over the limit                     |
|----------|-------------------------------------------------|------------------------------------|
| `used`   | frames that are incomplete or not yet started   | a frame that has to grow waits     |
| `parked` | frames of Produce requests that wait for acks   | `crowded` is set                   |
| `unsent` | responses from their disk read until they leave | Fetch responses become smaller     |

A frame is a request's bytes. Its buffer grows as the bytes arrive
(`server/network/partial_frame.py`), and its connection is paused while it waits for memory. While
`crowded` is set, no waiting frame is granted memory from this budget, whatever `used` is. A frame's
first `FRAME_FIRST_BYTES`, and the bytes that have already arrived, never need a grant.

Large and slow transfers count in a second budget of the same kind, `long`, so that nothing else
waits for them. `server/network/transfers.py` has the rule.

These rules keep the waits from lasting for ever:

* One frame at a time (`_overdrawn`) may exceed the budget, since otherwise incomplete frames could
  fill it and block each other. The waiting frame that is closest to completion and the oldest one
  are chosen alternately, so that none starves.
* While frames wait, the listener closes connections that hold memory without making progress.
* Waiting Produce requests complete without any client's help, so `crowded` cannot cause a deadlock.
* Bulk requests that wait for a follower or a disk can fill the budget for seconds. So frames that
  could start at once share a further quarter of it (`_lend`).
* Frames that throttled clients (`server/network/mute.py`) have already sent get a separate
  allowance, so that they do not block other clients.
"""

import asyncio
from collections import defaultdict
from typing import Final, Protocol, final

from barnabas.server.requests.limits import (
    FETCH_CROWDED_BYTES,
    FETCH_LEAST_BYTES,
    FETCH_RESPONSE_BYTES,
    LONG_BUDGET_BYTES,
    LONG_TRANSFER_BYTES,
    MUTED_BYTES,
    PARKED_BYTES,
    RECEIVE_BYTES,
    REPLICA_UNSENT_BYTES,
    UNSENT_BYTES,
    UNSENT_SPARE_BYTES,
)
from barnabas.server.scheduling.scheduler import CLIENT, CONTROLLER, REPLICA

DISK_READS: Final = 3
"""The most fetches that read a volume at once. This leaves one executor thread for writes."""
DISK_CYCLE_BYTES: Final = 64 << 20
"""The bytes that all fetches waiting for the disk may read in total, divided equally among them.
The limit gives each its turn long before its client times out.
"""


class FrameReader(Protocol):
    """An incomplete frame that needs more memory to receive the rest of its bytes."""

    @property
    def wanted(self) -> int:
        """The number of bytes by which the frame's buffer has to grow next."""

    @property
    def lacking(self) -> int:
        """The number of the frame's bytes that have not arrived yet."""

    @property
    def prompt_size(self) -> int:
        """The frame's whole size, or 0 if it would have to queue behind an earlier request."""

    def granted(self) -> None:
        """Called when the frame may allocate the `wanted` bytes and continue."""


@final
class MemoryBudget:
    """The memory of one traffic class: received frames, and responses that are not read yet."""

    __slots__ = (
        "_lent",
        "_loans",
        "_muted",
        "_oldest_next",
        "_overdrawn",
        "_own_limit",
        "_unsent_limit",
        "_waiting",
        "crowded",
        "disk_readers",
        "disk_reads",
        "limit",
        "long",
        "muted_too_much",
        "parked",
        "parked_limit",
        "unsent",
        "used",
    )

    def __init__(
        self,
        limit: int,
        unsent_limit: int = UNSENT_BYTES,
        long: MemoryBudget | None = None,
    ) -> None:
        #: The budget for this class's long transfers, or None if this is that budget.
        self.long = long
        self._unsent_limit = unsent_limit
        self.limit = self._own_limit = limit
        #: Whether throttled connections exceed their separate allowance while other frames wait.
        self.muted_too_much = False
        #: Bytes of frames that are incomplete, wait to be started, or are being decoded.
        self.used = 0
        #: Bytes of Produce requests that wait for their response. `crowded` is set while they
        #: exceed `parked_limit`.
        self.parked = 0
        self.parked_limit: int = PARKED_BYTES
        self.crowded = False
        #: Bytes of responses that clients have not read yet.
        self.unsent = 0
        #: The number of fetches that read uncached pages or wait to, and their turns on each volume.
        self.disk_readers = 0
        self.disk_reads: defaultdict[object, asyncio.Semaphore] = defaultdict(
            lambda: asyncio.Semaphore(DISK_READS)
        )
        self._muted = self._lent = 0
        self._loans: dict[FrameReader, int] = {}
        self._waiting: dict[FrameReader, None] = {}
        self._overdrawn: FrameReader | None = None
        self._oldest_next = True

    @property
    def tight(self) -> bool:
        """Whether the budget for frames is spent."""
        return self.used > self.limit

    @property
    def frames_wait(self) -> bool:
        """Whether some frame waits for memory."""
        return bool(self._waiting)

    @property
    def answers_wait(self) -> bool:
        """Whether unread responses use so much memory that other responses lack it."""
        return self.unsent > self._unsent_limit - UNSENT_SPARE_BYTES

    def limit_long(self, most: int) -> None:
        """Give long transfers at most `most` bytes in each direction. Call it before the first."""
        long = self.long
        if long is not None:
            long.limit = long._own_limit = min(long.limit, most)
            long._unsent_limit = min(long._unsent_limit, max(most, UNSENT_BYTES))

    def long_for_frame(self) -> MemoryBudget | None:
        """The budget to which a long frame moves, or None if it has to stay in this one.

        No frame moves while `crowded` is set, because it would escape that limit.
        """
        long = self.long
        return None if long is None or self.crowded or long.used >= 2 * long.limit else long

    def long_for_responses(self) -> MemoryBudget | None:
        """The budget to which long responses move, or None if they have to stay in this one."""
        long = self.long
        return None if long is None or long.answers_full else long

    def may_grow(self, reader: FrameReader, more: int) -> bool:
        """Whether `reader` may allocate `more` bytes now. If not, `granted` is called later."""
        if reader is self._overdrawn or self.used + more <= self.limit:
            return True
        if reader in self._loans or self._lend(reader):
            return True
        if self._overdrawn is None and not self.crowded:
            self._overdrawn = reader
            return True
        self._waiting[reader] = None
        return False

    def _lend(self, reader: FrameReader) -> bool:
        """Give a frame up to a third of the spare memory, which leaves some for smaller frames.

        Such a request may then wait too. So the spare memory shrinks as the limits are exceeded.
        """
        over = max(0, self.used - self._own_limit - self._muted)
        over += max(0, self.parked - self.parked_limit)
        size = reader.prompt_size
        if self.long is None or not 0 < 3 * size <= (self._own_limit - over) // 4 - self._lent:
            return False
        self._loans[reader] = size
        self._lent += size
        return True

    def give_up(self, reader: FrameReader) -> None:
        """Withdraw a frame's claim to memory, because it is complete, dropped or throttled."""
        self._waiting.pop(reader, None)
        self._lent -= self._loans.pop(reader, 0)
        if self._overdrawn is reader:
            self._overdrawn = None
        self._grant()

    def set_apart(self, muted: int) -> None:
        """Exempt `muted` bytes, the frames of throttled connections, from the budget."""
        self._muted = min(muted, MUTED_BYTES)
        if not self.crowded:
            self.limit = self._own_limit + self._muted
            self._grant()
        self.muted_too_much = muted > MUTED_BYTES and self.frames_wait

    def hold(self, size: int) -> None:
        """Count a complete frame that is still in use, for example while it is decoded in time
        slices.
        """
        self.used += size

    def release(self, size: int) -> None:
        """Undo `hold`."""
        self.used -= size
        self._grant()

    def park(self, size: int) -> None:
        """Count the frame of a Produce that waits for its response."""
        self.parked += size
        if self.parked > self.parked_limit:
            self.crowded = True
            self.limit = -1

    def unpark(self, size: int) -> None:
        """Undo `park`."""
        self.parked -= size
        if self.crowded and self.parked <= self.parked_limit:
            self.crowded = False
            self.limit = self._own_limit + self._muted
            self._grant()

    def _grant(self) -> None:
        """Give memory to waiting frames, beginning with the one that is closest to completion."""
        while self._waiting and not self.crowded:
            reader = min(self._waiting, key=lambda each: each.lacking)
            if self.used + reader.wanted > self.limit:
                if self._overdrawn is not None:
                    return
                self._oldest_next = not self._oldest_next
                if self._oldest_next:
                    reader = next(iter(self._waiting))
                self._overdrawn = reader
            del self._waiting[reader]
            reader.granted()

    @property
    def answers_full(self) -> bool:
        """Whether the memory for responses is exhausted.

        A Fetch then withholds even its first batch, which Kafka always returns, if that batch
        exceeds `FETCH_CROWDED_BYTES`.
        """
        return self.unsent > 2 * self._unsent_limit

    def may_send(self, size: int) -> bool:
        """Whether there is memory for a response with `size` bytes of records."""
        if self.answers_full:
            return size <= FETCH_CROWDED_BYTES
        return size <= LONG_TRANSFER_BYTES or self.long is None or not self.long.answers_wait

    def fetch_bytes(self) -> int:
        """The most bytes of records that the next Fetch response may hold.

        It is half of the free memory, so that a client that will not read leaves some for others.
        """
        half = (self._unsent_limit - self.unsent) // 2
        return min(FETCH_RESPONSE_BYTES, max(FETCH_LEAST_BYTES, half))

    def disk_read_bytes(self) -> int:
        """Like `fetch_bytes`, for a Fetch that reads from disk. It leaves memory for the others."""
        half = (self._unsent_limit - UNSENT_SPARE_BYTES - self.unsent) // 2
        return max(FETCH_LEAST_BYTES, min(half, DISK_CYCLE_BYTES // self.disk_readers))

    @property
    def all_used(self) -> int:
        """`used`, with that of the long transfers."""
        return self.used + (0 if self.long is None else self.long.used)

    @property
    def all_unsent(self) -> int:
        """`unsent`, with that of the long transfers."""
        return self.unsent + (0 if self.long is None else self.long.unsent)


def budgets(queued_bytes: int) -> dict[int, MemoryBudget]:
    """One budget for each traffic class, so that clients cannot use up what other nodes need.

    `queued_bytes` is `queued.max.request.bytes`. If it is positive, it limits all frames of
    clients, and so their long frames get no budget of their own.
    """

    def budget(frames: int, unsent: int, long_frames: int = LONG_BUDGET_BYTES) -> MemoryBudget:
        long = MemoryBudget(long_frames, LONG_BUDGET_BYTES)
        return MemoryBudget(frames, unsent, long)

    return {
        CONTROLLER: budget(RECEIVE_BYTES, UNSENT_BYTES),
        REPLICA: budget(RECEIVE_BYTES, REPLICA_UNSENT_BYTES),
        CLIENT: budget(queued_bytes, UNSENT_BYTES, 0)
        if queued_bytes > 0
        else budget(RECEIVE_BYTES, UNSENT_BYTES),
    }
