"""Puts the records of a repartition topic in order of time.

Several upstream tasks write each partition, and one may be far ahead of another. The sorter keeps
the records until they are no later than the topic's *watermark*, the event time up to which the
topic counts as complete. It then releases the records in order of *sort time* (`place` in the
code), and by offset where those are equal.

The writing task chooses the sort time (`outlets.py`), and sends it in the header `SORT_TIME_HEADER`
if it differs from the timestamp:

- Normally the sort time is the record's timestamp.
- If the writer's watermark was later than that, the sort time is the watermark.
- For a record from a clock that runs ahead, it is the time that the writer had reached.
- A table's update never gets an earlier sort time than the record that was sent before it.

So each writer's records keep their order, and a record is late after the repartition exactly if it
would have been late before it. A record that arrives after a later one has been released gets that
record's sort time, so the released sort times never decrease.

A record is in one of three states:

  in memory  in `_records`; `add` puts it there
  spilled    in a scratch page; when memory is full, the later half of `_records` is spilled
  released   returned by `take`, which first reads back any page that has earlier records

The sorter needs no changelog, because the topic itself still has the waiting records. The task
commits the lowest offset that is unprocessed, together with a `Cursor` that identifies the
processed records after it. After a restart the task reads from that offset, and `add` discards the
records that the cursor covers.
"""

import marshal
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from heapq import heappop, heappush
from itertools import count
from operator import itemgetter
from typing import Final, NamedTuple, Protocol, TypeAlias

from barnabas.records.record import Headers
from barnabas.streams.topology.batches import InputBatch
from barnabas.streams.topology.serdes import INT64
from barnabas.streams.topology.windows import FOREVER

SORT_TIME_HEADER: Final = "__barnabas.watermark"
_RECORD_BYTES: Final = 260
"""An estimate of Python's memory overhead for one waiting record, on top of its content."""
_PAGES_PER_SPILL: Final = 8

Waiting: TypeAlias = tuple[int, int, int, bytes | None, bytes | None, Headers]
"""A waiting record: sort time, offset, timestamp, key, value and headers."""

_OFFSET, _KEY, _VALUE, _HEADERS = itemgetter(1), itemgetter(3), itemgetter(4), itemgetter(5)


class Scratch(Protocol):
    """Stores numbered pages of spilled records outside memory. They may be lost at a restart."""

    def put(self, number: int, data: bytes, /) -> None:
        """Store a page."""
        ...

    def pop(self, number: int, /) -> bytes:
        """Return a page, and delete it."""
        ...


class Cursor(NamedTuple):
    """The position in a sorted topic: the sort time and offset of the last processed record."""

    place: int = -1
    offset: int = -1
    end: int = 0
    """The offset up to which the topic had been read when the sort time `place` was first released.

    A record from this offset on that has an earlier sort time came too late to be released in
    order. It was treated as if its sort time were `place`.
    """

    def covers(self, place: int, offset: int) -> bool:
        """Whether the record with this sort time and offset has been processed."""
        if place < self.place and offset < self.end:
            return True
        return place <= self.place and offset <= self.offset


class _Page(NamedTuple):
    first: tuple[int, int]
    """The sort time and offset of the page's first record."""
    least_offset: int
    number: int


def without_sort_time(headers: Headers) -> Headers:
    """Return a record's headers without the sort-time header."""
    return headers[:-1] if headers and headers[-1][0] == SORT_TIME_HEADER else headers


def sort_times_of(times: Sequence[int], headers: Sequence[Headers]) -> list[int]:
    """Return the sort time of each record: the one in its header, or else its timestamp."""
    return [
        INT64.unpack(sent[-1][1] or b"")[0] if sent and sent[-1][0] == SORT_TIME_HEADER else time
        for time, sent in zip(times, headers, strict=True)
    ]


def _size(records: list[Waiting]) -> int:
    content = sum(sum(map(len, filter(None, map(part, records)))) for part in (_KEY, _VALUE))
    headers = (pair for each in filter(None, map(_HEADERS, records)) for pair in each)
    content += sum(_RECORD_BYTES + len(value or b"") for _, value in headers)
    return content + _RECORD_BYTES * len(records)


class Sorter:
    """Holds one partition's records until they can be released in order of time.

    About `max_bytes` of them stay in memory, and the rest go to `scratch`.
    """

    def __init__(self, cursor: Cursor, start: int, scratch: Scratch, max_bytes: int) -> None:
        """Resume from a commit that had the offset `start` and this `cursor`."""
        self._scratch = scratch
        self._max_bytes = max_bytes
        self._resumed = self._last = self._before_take = cursor
        self._end = self._end_at_take = start
        self._records: list[Waiting] = []
        self._sorted = True
        self._pages: list[_Page] = []
        self._numbers = count()
        self.size_bytes = 0

    def add(self, batch: InputBatch) -> None:
        """Add the next records of the topic, except those that were processed before a restart."""
        offsets, times, headers = batch.offsets, batch.timestamps, batch.headers
        # The offsets went backwards, so the topic was truncated or recreated.
        if offsets[0] < self._end:
            self._resumed = self._last = self._before_take = Cursor()
        places = times
        if any(headers):
            places = sort_times_of(times, headers)
            headers = [without_sort_time(tuple(each)) for each in headers]
        records: Iterable[Waiting]
        records = zip(places, offsets, times, batch.keys, batch.values, headers, strict=True)
        if min(places) <= (last := self._last.place):
            records = (
                (max(place, last), offset, time, key, value, own)
                for place, offset, time, key, value, own in records
                if not self._resumed.covers(place, offset)
            )
        self._end = offsets[-1] + 1
        self._admit(list(records))

    def take(self, watermark: int, limit: int) -> list[Waiting]:
        """Remove and return, in order, up to `limit` records with sort times up to `watermark`."""
        if self._end < max(self._resumed.end, self._resumed.offset + 1):
            # After a restart, release nothing until all records that the committed cursor covers
            # have been read again. Releasing would replace that cursor with a new one, which would
            # not show that those records were processed.
            return []
        while True:
            self._sort()
            stop = min([(watermark + 1, 0), *(page.first for page in self._pages[:1])])
            if found := min(bisect_left(self._records, stop), limit):
                break
            if stop == (watermark + 1, 0):
                return []
            self._admit(marshal.loads(self._scratch.pop(heappop(self._pages).number)))
        taken, self._records[:found] = self._records[:found], []
        self.size_bytes -= _size(taken)
        self._before_take, self._end_at_take = self._last, self._end
        self._last = self.cursor(taken[-1][:2])
        return taken

    def cursor(self, processed: tuple[int, int] | None) -> Cursor:
        """Return the cursor that says how far the records of the last `take` have been processed.

        `processed` is the sort time and offset of the last processed one, or None if none of them
        has been processed yet.
        """
        before = self._before_take
        if processed is None:
            return before
        place, offset = processed
        return Cursor(place, offset, before.end if place == before.place else self._end_at_take)

    def least_offset(self) -> int:
        """Return the lowest offset of any waiting record, or `FOREVER` if there is none."""
        spilled = (page.least_offset for page in self._pages)
        return min([min(map(_OFFSET, self._records), default=FOREVER), *spilled])

    def has_any_until(self, watermark: int) -> bool:
        """Whether a waiting record has a sort time up to `watermark`."""
        self._sort()
        in_memory = any(record[0] <= watermark for record in self._records[:1])
        return in_memory or any(page.first[0] <= watermark for page in self._pages[:1])

    def _sort(self) -> None:
        if not self._sorted:
            self._records.sort(key=itemgetter(0, 1))
            self._sorted = True

    def _admit(self, records: list[Waiting]) -> None:
        self._records += records
        self._sorted = False
        self.size_bytes += _size(records)
        while self.size_bytes > self._max_bytes and len(self._records) > 1:
            self._spill_later_half()

    def _spill_later_half(self) -> None:
        self._sort()
        half = len(self._records) // 2
        later, self._records[half:] = self._records[half:], []
        self.size_bytes -= _size(later)
        length = -(-len(later) // _PAGES_PER_SPILL)
        for first in range(0, len(later), length):
            records = later[first : first + length]
            page = _Page(records[0][:2], min(map(_OFFSET, records)), next(self._numbers))
            self._scratch.put(page.number, marshal.dumps(records))
            heappush(self._pages, page)
