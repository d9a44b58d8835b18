"""Tails: the newest written batches of each log, kept in memory within one limit for the node.

Readers at the end of a log are served from its tail, without reading a file. Batches may be
written to the log directory's journal first (`journaling.py`), and can be read only from the tail
until they are in their segment. So `TailCache` has the writer store such batches in their segments
before it evicts them.

Only writes fill a tail, so a reader that is far behind evicts nothing. A tail lies within the last
written segment and after the last written abort marker. Its readers therefore need no index, and
have no aborted transactions to filter out.
"""

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, final

from barnabas.ports import Clock
from barnabas.server.datapath.log.held import HeldBatch, buffers_of, held_bytes

if TYPE_CHECKING:
    from barnabas.server.datapath.log.log import Log

CACHE_BYTES: Final = 64 << 20
"""The memory limit of all tails together. The write that crosses the limit may exceed it, and
so may those that arrive while the segments' files are cold (`writer.COLD_MS`).
"""
AGE_MS: Final = 1_000
"""A batch is evicted after one to two times this interval, once it is stored in its segment."""
GENERATIONS: Final = 8

Ends = dict["Log", int]
Store = Callable[[Ends, Callable[[], None]], None]
"""A function that writes each log to its segments up to the given offset, and then calls back."""


@final
class Tail:
    """The newest batches of one log.

    It has all written batches from `start_offset` on. They end at `end_position` in their segment.
    """

    __slots__ = ("batches", "end_position", "start_offset")

    def __init__(self, offset: int, position: int) -> None:
        self.batches: list[HeldBatch] = []
        self.start_offset = offset
        self.end_position = position

    def add(self, batches: list[HeldBatch], end_position: int) -> None:
        """Append newly written batches."""
        self.batches.extend(batches)
        self.end_position = end_position

    def drop_below(self, offset: int) -> None:
        """Forget the batches that lie wholly below `offset`."""
        if count := self._index(offset):
            self.start_offset = self.batches[count - 1].end_offset
            del self.batches[:count]

    def position(self, offset: int) -> int:
        """The segment position of the first batch that ends at or after `offset`.

        `offset` must not be below the start of the tail.
        """
        at = self._index(offset)
        return self.batches[at].position if at < len(self.batches) else self.end_position

    def read(
        self, offset: int, upper: int, max_bytes: int, at_least_one: bool
    ) -> tuple[list[HeldBatch], int]:
        """Find what `server/log/read.py` would read from the segment: its batches, and its size.

        The size may end within the last batch. `offset` must be in the tail.
        """
        batches, size = self.batches, 0
        first = at = self._index(offset)
        while at < len(batches) and batches[at].end_offset <= upper:
            size += batches[at].size
            at += 1
            if size >= max_bytes:
                if size == max_bytes or at > first + 1:
                    size = max_bytes
                elif not at_least_one:
                    return [], 0
                break
        return batches[first:at], size

    def copy(self, offset: int, upper: int, max_bytes: int, at_least_one: bool) -> bytes:
        """Like `read`, but returns a copy of the bytes."""
        batches, size = self.read(offset, upper, max_bytes, at_least_one)
        return b"".join(buffers_of(batches))[:size]

    def _index(self, offset: int) -> int:
        """The index of the first batch that ends at or after `offset`.

        The search begins at the end, with steps that double, because most readers are near it.
        """
        batches, step = self.batches, 1
        low, high = 0, len(batches)
        while low < high:
            at = max(high - step, (low + high) >> 1)
            step += step
            if batches[at].end_offset > offset:
                high = at
            else:
                low = at + 1
        return low


@final
class TailCache:
    """Counts the memory of all tails, and evicts the oldest batches by age or by size.

    Batches are evicted in generations. A generation has the batches that were added in one interval
    of `AGE_MS` (a tick), and ends early when it reaches `1 / GENERATIONS` of the limit.
    """

    def __init__(self, limit: int, clock: Clock, store: Store) -> None:
        self.limit = limit
        self.size = 0
        self._clock = clock
        self._store = store
        self._young: Ends = {}
        self._young_size = 0
        #: Identifies the sum in `_young_size`, for `held_bytes`.
        self._count = object()
        #: The closed generations, oldest first. Each has its logs' end offsets, its size, and the
        #: tick in which it was written.
        self._generations: deque[tuple[Ends, int, int]] = deque()
        self._tick = 0
        self._ticking = self._evicting = False

    def add(self, ends: Ends, chunks: list[list[HeldBatch]]) -> None:
        """Count the new batches of some logs, with which their tails reach the offsets in `ends`."""
        nbytes = 0
        for batches in chunks:
            nbytes += held_bytes(batches, self._count)
        self.size += nbytes
        self._young_size += nbytes
        self._young.update(ends)
        if self._young_size * GENERATIONS >= self.limit:
            self._close_generation()
        if not self._ticking:
            self._ticking = True
            self._clock.call_later(AGE_MS, self._age)

    def _age(self) -> None:
        self._close_generation()
        self._tick += 1
        self._evict()
        self._ticking = self.size > 0
        if self._ticking:
            self._clock.call_later(AGE_MS, self._age)

    def _close_generation(self) -> None:
        if self._young:
            self._generations.append((self._young, self._young_size, self._tick))
            self._young, self._young_size, self._count = {}, 0, object()
            self._evict()

    def _evict(self) -> None:
        """Evict the oldest generation if it is too old, or if the tails use over half the limit.

        Eviction begins that early because the batches may have to be written to their segments
        first.
        """
        if self._generations and not self._evicting:
            ends, _, tick = self._generations[0]
            if 2 * self.size > self.limit or tick + 1 < self._tick:
                self._evicting = True
                self._store(ends, self._drop_oldest)

    def _drop_oldest(self) -> None:
        ends, size, _ = self._generations.popleft()
        for log, end in ends.items():
            log.tail.drop_below(min(end, log.stored_offset))  # the log may have been truncated
        self.size -= size
        self._evicting = False
        self._evict()
