"""Tails: the newest written batches of each log, kept in memory within one limit for the node.

Readers at the end of a log are served from its tail, without reading a file. Small batches are
written to the log directory's journal first (`journaling.py`), and can be read only from the tail
until they are in their segment. So `TailCache` has the writer store such batches in their segments
before it evicts them.

Only writes fill a tail, so a reader that is far behind evicts nothing. A tail lies within the
active segment and after the last abort marker. Its readers therefore need no index, and have no
aborted transactions to filter out.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, final

from librt.strings import read_i32_be, read_i64_be

from barnabas.ports import Clock
from barnabas.records.batch import LAST_DELTA_OFFSET, LENGTH_OFFSET, LOG_OVERHEAD

if TYPE_CHECKING:
    from barnabas.server.datapath.log.log import Log

CACHE_BYTES: Final = 32 << 20
"""The memory limit of all tails together. Only the write that crosses the limit may exceed it."""
CHUNK_COST: Final = 160
"""Python's memory overhead for each chunk of a tail, in bytes."""
AGE_MS: Final = 1_000
"""A chunk is evicted after one to two times this interval, once it is stored in its segment."""
GENERATIONS: Final = 8

Ends = dict["Log", int]
Store = Callable[[Ends, Callable[[], None]], None]
"""A function that writes each log to its segments up to the given offset, and then calls back."""


@final
class Tail:
    """The newest batches of one log, as a list of chunks. A chunk holds the batches of one write.

    Chunk `n` begins at the offset `offsets[n]`, and at the position `positions[n]` of the segment.
    Both lists have one more entry than `chunks`, for the end of what is written.
    """

    __slots__ = ("chunks", "offsets", "positions")

    def __init__(self, offset: int, position: int) -> None:
        self.chunks: list[bytes] = []
        self.offsets = [offset]
        self.positions = [position]

    def add(self, chunk: bytes, end_offset: int, end_position: int) -> None:
        """Append newly written batches."""
        self.chunks.append(chunk)
        self.offsets.append(end_offset)
        self.positions.append(end_position)

    def drop_below(self, offset: int) -> None:
        """Forget the chunks that end at `offset` or before."""
        count = bisect_right(self.offsets, offset) - 1
        if count > 0:
            del self.chunks[:count], self.offsets[:count], self.positions[:count]

    def position(self, offset: int) -> int:
        """The segment position of the first batch that ends at or after `offset`.

        `offset` must not be below the start of the tail.
        """
        at = self._chunk_of(offset)
        within = 0
        if self.offsets[at] < offset and at < len(self.chunks):
            chunk = self.chunks[at]
            while _last_offset(chunk, within) < offset:
                within += _size(chunk, within)
        return self.positions[at] + within

    def read(self, offset: int, upper: int, max_bytes: int, at_least_one: bool) -> bytes:
        """Return the same bytes that `server/log/read.py` would read from the segment.

        `offset` must be in the tail, and below `upper`.
        """
        offsets, positions = self.offsets, self.positions
        at, behind = self._chunk_of(offset), self._chunk_of(upper)
        chunk = self.chunks[at]
        whole_chunks = offsets[at] == offset and offsets[behind] == upper
        if whole_chunks and positions[behind] - positions[at] <= max_bytes:
            return chunk if behind == at + 1 else b"".join(self.chunks[at:behind])
        start, end = self.position(offset), self.position(upper)
        if end - start > max_bytes:
            first = _size(chunk, start - positions[at])
            if first > max_bytes and not at_least_one:
                return b""
            end = start + max(first, max_bytes)
        return self.between(start, end)

    def between(self, start: int, end: int) -> bytes:
        """The bytes between two segment positions. `start` must be in the tail."""
        positions = self.positions
        at = bisect_right(positions, start) - 1
        data = b"".join(self.chunks[at : bisect_left(positions, end)])
        return data[start - positions[at] : end - positions[at]]

    def _chunk_of(self, offset: int) -> int:
        """The index of the last entry of `offsets` that is at most `offset`.

        The last two entries are tried first, because most readers are at the end.
        """
        offsets = self.offsets
        last = len(offsets) - 1
        if offsets[last] <= offset:
            return last
        if last and offsets[last - 1] <= offset:
            return last - 1
        return bisect_right(offsets, offset) - 1


def _last_offset(chunk: bytes, at: int) -> int:
    return int(read_i64_be(chunk, at)) + int(read_i32_be(chunk, at + LAST_DELTA_OFFSET))


def _size(chunk: bytes, at: int) -> int:
    return LOG_OVERHEAD + int(read_i32_be(chunk, at + LENGTH_OFFSET))


@final
class TailCache:
    """Counts the memory of all tails, and evicts the oldest chunks by age or by size.

    Chunks are evicted in generations. A generation has the chunks that were added in one interval
    of `AGE_MS` (a tick), and ends early when it reaches `1 / GENERATIONS` of the limit.
    """

    def __init__(self, limit: int, clock: Clock, store: Store) -> None:
        self.limit = limit
        self.size = 0
        self._clock = clock
        self._store = store
        self._young: Ends = {}
        self._young_size = 0
        #: The closed generations, oldest first. Each has its logs' end offsets, its size, and the
        #: tick in which it was written.
        self._generations: deque[tuple[Ends, int, int]] = deque()
        self._tick = 0
        self._ticking = self._evicting = False

    def add(self, ends: Ends, nbytes: int) -> None:
        """Count `nbytes` of new chunks, one for each log in `ends`."""
        nbytes += CHUNK_COST * len(ends)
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
            self._young, self._young_size = {}, 0
            self._evict()

    def _evict(self) -> None:
        """Evict the oldest generation if it is too old, or if the tails use over half the limit.

        Eviction begins that early because the chunks may have to be written to their segments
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
