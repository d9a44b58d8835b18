"""Reads batches from a log by offset. Each call returns one byte range of one segment.

A read is served from the first of these that has the data:

1. The log's *tail*, which keeps its newest batches in memory (`server/datapath/log/tail.py`).
2. The page cache, on the event loop. A large result can be a *span*, a range of the file that is
   sent to the socket without being copied.
3. The disk. `read` then returns a `ColdRead`, which the caller runs on the executor, so that a
   consumer of old data delays no other request.

Batches from a file are served only after the order of their offsets is checked
(`server/datapath/log/offset_order.py`).
"""

from collections.abc import Callable
from functools import partial
from struct import Struct
from typing import Final, TypeVar

from barnabas.ports import Executor, File, Span
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.log.offset_order import check_order
from barnabas.server.log import names, offset_index
from barnabas.server.log.errors import LogDamaged, OffsetOutOfRange, WouldBlock
from barnabas.server.log.index_windows import IndexWindows
from barnabas.server.log.lookup import Pread, pread_blocking, pread_nowait
from barnabas.server.log.segment import MIN_LENGTH_V2, OVERHEAD, PEEK, Segment, locate
from barnabas.server.log.txn_index import AbortedTxn, collect
from barnabas.wire.errors import ErrorCode, KafkaError

_LENGTH: Final = Struct(">8xi")
UNBOUNDED: Final = 2**31 - 1
SPAN_BYTES: Final = 64 * 1024
"""The smallest span. Fewer bytes are cheaper to read than to send straight from the file."""
COLD_BYTES: Final = 1024 * 1024
"""The most that one cold read returns, which is also what clients request by default.

The bytes have to be written to the socket too, and eight megabytes would block the event loop for
fifteen milliseconds.
"""
FRESH_MS: Final = 60_000
"""A span that was written within this time is sent without checking its offsets.

The check costs one read for each batch, and such recent bytes have had little time to be corrupted.
"""
T = TypeVar("T")


class ReadResult:
    """The batches that one read returns, all from one segment.

    Attributes:
        data: The bytes, beginning with the batch that holds the requested offset. The last batch
            may be incomplete.
        segment_base: The base offset of the segment.
        position: The position in the segment at which the bytes begin.
        span: If a span was requested, it may hold the bytes instead, and `data` is then empty. It
            ends at a batch boundary if the index has a suitable one.
        withheld: How many more bytes were requested and are available, but are not in the span.
        following: The offset of the batch after a span that was ended at a boundary, or -1.
        first_incomplete: True if `data` is empty only because the first batch is larger than
            `max_bytes`, and `at_least_one` was not set.
        aborted: The aborted transactions that overlap the result, or None if not requested.
    """

    __slots__ = (
        "aborted",
        "data",
        "first_incomplete",
        "following",
        "position",
        "segment_base",
        "span",
        "withheld",
    )

    def __init__(self, data: bytes, segment_base: int, position: int) -> None:
        self.data = data
        self.segment_base = segment_base
        self.position = position
        self.first_incomplete = False
        self.aborted: list[AbortedTxn] | None = None
        self.span: Span | None = None
        self.withheld = 0
        self.following = -1


class ColdRead:
    """A read that needs a page that is not cached. `await run(executor)` completes it."""

    __slots__ = ("_at_least_one", "_log", "_offset", "_upper", "_want_aborted", "max_bytes")

    def __init__(
        self,
        log: Log,
        offset: int,
        max_bytes: int,
        upper: int,
        at_least_one: bool,
        want_aborted: bool,
    ) -> None:
        self._log = log
        self._offset = offset
        #: The most bytes it can return, which the response has to reserve.
        self.max_bytes = max_bytes
        self._upper = upper
        self._at_least_one = at_least_one
        self._want_aborted = want_aborted

    async def run(self, executor: Executor, max_bytes: int = UNBOUNDED) -> ReadResult:
        """Finish the read, returning at most `max_bytes`.

        Raises `OffsetOutOfRange`, `StorageError`, `LogDamaged`, `OSError`.
        """
        self.max_bytes = min(self.max_bytes, max_bytes)
        while True:
            replaced, stored = self._log.files.replaced, self._log.stored_offset
            result = await self._run(executor)
            if not result.data and self._log.stored_offset != stored:
                # The file had nothing at or above the offset. But later batches may have moved from
                # the tail to the file during the read, so read again.
                continue
            # Retry if the segments were replaced. Compaction removes aborted records and then their
            # index entries, so old records would not match a new transaction index.
            if self._log.files.replaced == replaced:
                return result

    async def _run(self, executor: Executor) -> ReadResult:
        log, replaced = self._log, self._log.files.replaced
        _check(log, self._offset)
        at = log.segment_index(self._offset)
        if self._offset >= log.written_offset:  # the log was truncated meanwhile
            return _empty(log.bases[at], self._want_aborted)
        while True:
            view = _view(log, at, self._offset, self._upper)
            paths = [view.segment.file(suffix) for suffix in (names.LOG, names.OFFSET_INDEX)]
            result = await _pinned(log, paths, executor, partial(self._job, view))
            # The next batch may be in a later segment. Look this segment up again, because the list
            # of segments may have changed during the job.
            at = log.segment_index(view.segment.base_offset) + 1
            if result is not None or view.is_last or at >= len(log.segments):
                break
        result = result or _behind_gap(log, view, self.max_bytes, self._at_least_one)
        if self._want_aborted:
            result.aborted = await self._find_aborted(executor, result, replaced)
        return result

    async def _find_aborted(
        self, executor: Executor, result: ReadResult, replaced: int
    ) -> list[AbortedTxn]:
        """Run an `_AbortedSearch` on the executor. It ends early if `run` has to read again anyway."""
        log = self._log
        # Retention may delete the segment of `result` and its transaction index during any job. The
        # log start has then passed the offset, and these checks raise.
        _check(log, self._offset)
        search = _AbortedSearch(log, self._offset, result)
        while log.files.replaced == replaced and (path := search.next_path()) is not None:
            step = partial(search.step, log.pool.get(path), pread_blocking)
            await _pinned(log, [path], executor, step)
            _check(log, self._offset)
        return search.found

    def _job(self, view: _View) -> ReadResult | None:
        return _read_segment(view, self.max_bytes, self._at_least_one, pread_blocking)


async def _pinned(log: Log, paths: list[str], executor: Executor, job: Callable[[], T]) -> T:
    """Run `job` on the executor while the files of `paths` stay open."""
    pinned: list[str] = []
    try:
        for path in paths:
            log.pool.pin(path)
            pinned.append(path)
        return await executor.run(job)
    finally:
        log.pool.unpin(pinned)


def read(
    log: Log,
    offset: int,
    max_bytes: int,
    upper_offset: int,
    *,
    at_least_one: bool,
    aborted: bool = False,
    span: bool = False,
) -> ReadResult | ColdRead:
    """Read batches, from the one that holds `offset` up to but excluding `upper_offset`.

    Returns at most `max_bytes` from one segment, so the last batch may be incomplete. With
    `at_least_one`, the first batch is returned whole however large it is. With `aborted`, the
    result lists the aborted transactions in it. With `span`, a large result may be a range of the
    file instead of bytes. If the data is not cached, a `ColdRead` is returned.

    Raises `OffsetOutOfRange` below the log start or above the log end, `StorageError` if the
    directory has failed, `LogDamaged` and `OSError`.
    """
    _check(log, offset)
    at = log.segment_index(offset)
    if offset >= upper_offset or offset >= log.written_offset:
        return _empty(log.bases[at], aborted)
    if offset >= log.tail.start_offset:
        newest = _from_tail(log, offset, upper_offset, max_bytes, at_least_one)
        newest.aborted = [] if aborted else None
        return newest
    try:
        while True:
            view = _view(log, at, offset, upper_offset, max_bytes if span else UNBOUNDED)
            result = _read_segment(view, max_bytes, at_least_one, pread_nowait, span=span)
            if result is not None and result.span is not None:
                _check_span(log, view, result.position, len(result.span))
            if result is None and not view.is_last:
                at += 1  # the end of this segment was compacted away, or the offsets have a gap
                continue
            if result is None:
                result = _behind_gap(log, view, max_bytes, at_least_one)
            elif view.is_last and log.stored_offset < min(upper_offset, log.written_offset):
                _add_unstored(log, view, result, max_bytes)
            if result.following >= 0:
                log.files.mark(
                    result.following, result.segment_base, result.position + len(result.span or b"")
                )
            if aborted:
                search = _AbortedSearch(log, offset, result)
                while (path := search.next_path()) is not None:
                    search.step(log.pool.get(path), pread_nowait)
                result.aborted = search.found
            return result
    except WouldBlock:
        most = min(max_bytes, COLD_BYTES)
        return ColdRead(log, offset, most, upper_offset, at_least_one, aborted)


def _from_tail(log: Log, offset: int, upper: int, max_bytes: int, at_least_one: bool) -> ReadResult:
    tail = log.tail
    data = tail.copy(offset, upper, max(max_bytes, 0), at_least_one)
    base = log.bases[log.segment_index(log.written_offset - 1)]
    result = ReadResult(data, base, tail.position(offset))
    result.first_incomplete = not data and tail.position(upper) > result.position
    return result


def _behind_gap(log: Log, view: _View, max_bytes: int, at_least_one: bool) -> ReadResult:
    """Read from the tail, because the files have nothing at or above the offset."""
    offset = max(view.offset, view.stored)
    if log.access.serves and log.tail.start_offset <= offset < min(view.upper, log.written_offset):
        return _from_tail(log, offset, view.upper, max_bytes, at_least_one)
    return _nothing(view)


def _add_unstored(log: Log, view: _View, result: ReadResult, max_bytes: int) -> None:
    """Extend a read that has reached the end of the last file with batches from the tail."""
    end = result.position + len(result.span or result.data)
    wanted = min(result.position + max_bytes, log.tail.position(view.upper))
    if result.position < end == view.segment.size < wanted:
        if result.span is None:
            more = log.tail.copy(log.stored_offset, view.upper, wanted - end, True)
            result.data += more[: wanted - end]
        else:
            result.withheld = wanted - end


def bytes_between(log: Log, offset: int, upper_offset: int) -> int | None:
    """The size of the batches in [offset, upper_offset), or None if they span segments.

    A waiting fetch uses this to decide whether enough data has arrived. If the answer needs an
    uncached page, it returns `UNBOUNDED`, which counts as enough.
    """
    _check(log, offset)
    upper_offset = min(upper_offset, log.written_offset)
    if offset >= upper_offset:
        return 0
    tail = log.tail
    if offset >= tail.start_offset:
        return tail.position(upper_offset) - tail.position(offset)
    at = log.segment_index(offset)
    try:
        view = _view(log, at, offset, upper_offset)
        if at + 1 < len(log.bases) and upper_offset > log.bases[at + 1]:
            return None
        start = view.start if view.start >= 0 else _position(view, offset, pread_nowait)
        if upper_offset > log.stored_offset:
            return tail.position(upper_offset) - start
        return _end(view, pread_nowait) - start
    except WouldBlock:
        return UNBOUNDED


class _AbortedSearch:
    """Finds the aborted transactions that a reader of `result` has to filter, by Kafka's rule.

    A long transaction can make it read the indexes of any number of segments, more than the pool
    keeps open. So it takes one file at a time: `next_path` names it on the event loop, and `step`
    reads it on any thread.
    """

    def __init__(self, log: Log, offset: int, result: ReadResult) -> None:
        at = log.segment_index(result.segment_base)
        self._segment = log.segments[at]
        self._offset = offset
        size = len(result.data if result.span is None else result.span)
        self._position = result.position + size
        self._upper = log.bases[at + 1] if at + 1 < len(log.bases) else log.end_offset
        self.found: list[AbortedTxn] = []
        #: The files that are left to read, last first. The offset index comes before the others.
        self._paths = [s.file(names.TXN_INDEX) for s in reversed(log.segments[at:]) if s.has_txns]
        if self._paths and size:
            self._paths.append(self._segment.file(names.OFFSET_INDEX))
        else:
            self._paths.clear()
        self._bounded = False

    def next_path(self) -> str | None:
        """The file for the next `step`, or None if `found` is complete."""
        return self._paths.pop() if self._paths else None

    def step(self, file: File, pread: Pread) -> None:
        """Read the file that `next_path` has named. Raises `WouldBlock` if `pread` does."""
        if self._bounded:
            entries, complete = collect(pread(file, file.size(), 0), self._offset, self._upper)
            self.found += entries
            if complete:
                self._paths.clear()
            return
        segment, self._bounded = self._segment, True
        upper = offset_index.upper_bound(
            file, segment.offset_bytes, segment.base_offset, self._position, pread
        )
        if upper is not None:
            self._upper = upper


class _View:
    """A snapshot of what a read needs from a log, which is safe to use on the executor.

    `start` and `end` are the file positions of the offsets `offset` and `upper`, or -1 until they
    are looked up. `stored` is the offset up to which the log's batches are in segment files.
    """

    __slots__ = (
        "end",
        "floor",
        "index",
        "is_last",
        "limit",
        "log",
        "offset",
        "segment",
        "size",
        "start",
        "stored",
        "upper",
        "windows",
    )

    segment: Segment
    log: File
    index: File
    size: int
    start: int
    end: int
    floor: int
    """The position at which known damage before `offset` ends. No search may start earlier."""
    offset: int
    upper: int
    stored: int
    limit: int
    """All offsets in the segment's file are below this."""
    is_last: bool
    windows: IndexWindows
    """The index cache that finds the end of a span. Use it on the event loop only."""


def _check(log: Log, offset: int) -> None:
    log.check_online()
    if not log.access.serves:
        raise KafkaError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "the log is being truncated")
    if not log.log_start_offset <= offset <= log.end_offset:
        text = f"{offset} is not in [{log.log_start_offset}, {log.end_offset}]"
        raise OffsetOutOfRange(text)


def _view(log: Log, at: int, offset: int, upper: int, most: int = UNBOUNDED) -> _View:
    """Make a view for reading the segment `log.segments[at]` from `offset` up to `upper`.

    The offset index is opened only if the start or end position is unknown, or if the range exceeds
    `most` bytes, so that a span needs a batch boundary.
    """
    view = _View()
    segment = log.segments[at]
    base = segment.base_offset
    view.floor, good_end = (
        _good_bytes(log, base, offset) if log.integrity.damage else (0, UNBOUNDED)
    )
    segment.load_sizes(log.pool)
    view.segment = segment
    view.size = segment.size
    view.offset = offset
    view.upper = upper
    view.stored = log.stored_offset
    view.limit = log.bases[at + 1] if at + 1 < len(log.bases) else log.stored_offset
    view.windows = log.pool.windows
    mark = log.files.marks.get(offset)
    view.start = mark[1] if mark is not None and mark[0] == base else -1
    if offset <= base:
        view.start = 0
    if at + 1 < len(log.bases) and log.bases[at + 1] <= log.stored_offset:
        view.is_last = upper <= log.bases[at + 1]
        whole = upper >= log.bases[at + 1]
    else:
        view.is_last = True
        whole = upper >= log.stored_offset
    if whole:
        view.end = segment.size
    elif upper > log.tail.start_offset:
        view.end = log.tail.position(upper)
    else:
        mark = log.files.marks.get(upper)
        view.end = mark[1] if mark is not None and mark[0] == base else -1
    if good_end < view.size:
        view.size = good_end
        view.end = min(view.end, good_end)
    # Inlines `segment.file`: this is on the path of every fetch.
    view.log = log.pool.get(segment.path + names.LOG + segment.mark)
    if view.start >= 0 and 0 <= view.end <= view.start + most:
        view.index = view.log  # a placeholder that is never read
    else:
        view.index = log.pool.get(segment.path + names.OFFSET_INDEX + segment.mark)
    return view


def _good_bytes(log: Log, base: int, offset: int) -> tuple[int, int]:
    """The range of file positions around `offset` that has no known damage.

    `base` identifies the segment. Raises `LogDamaged` if `offset` itself is in a damaged range.
    """
    floor = 0
    for each in log.integrity.damage:
        if each.base != base or each.start == each.end:
            continue
        if offset < each.end:
            if max(offset, base) >= each.start:
                raise LogDamaged(str(each))
            return floor, each.position
        floor = each.resume
    return floor, UNBOUNDED


def _position(view: _View, offset: int, pread: Pread) -> int:
    """The file position of the first batch that reaches `offset`, found through the index."""
    segment, base = view.segment, view.segment.base_offset
    place = locate(segment, view.log, view.index, offset, view.size, pread, view.floor)
    position = view.size if place is None else place[0]
    # A corrupt base offset could have misled the search. Check the order of the batches from one
    # index entry earlier, so that each batch that the search read is compared with its predecessor.
    entry, _ = offset_index.lookup(view.index, segment.offset_bytes, base, offset, pread)
    _, earlier = offset_index.lookup(view.index, segment.offset_bytes, base, entry - 1, pread)
    passed = range(max(earlier, view.floor), min(position + 1, view.size))
    check_order(view.log, view.size, passed, range(base, view.limit), pread)
    return position


def _check_served(view: _View, start: int, n: int, pread: Pread, data: bytes = b"") -> None:
    """Check the offset order of the batches that begin within `n` bytes from `start`."""
    base = view.segment.base_offset
    first = view.offset if view.start > 0 else base
    check_order(view.log, view.size, range(start, start + n), range(first, view.limit), pread, data)


def _check_span(log: Log, view: _View, start: int, n: int) -> None:
    """Check the offset order of a span, unless all of it was written within `FRESH_MS`."""
    segment, now_ms = view.segment, log.now_ms()
    if not 0 <= now_ms - segment.fresh_ms < FRESH_MS:
        segment.fresh_position, segment.fresh_ms = segment.size, now_ms
    if start < segment.fresh_position:
        _check_served(view, start, n, pread_nowait)


def _end(view: _View, pread: Pread) -> int:
    if view.end < 0:
        view.end = _position(view, view.upper, pread)
    return view.end


def _read_segment(
    view: _View, max_bytes: int, at_least_one: bool, pread: Pread, *, span: bool = False
) -> ReadResult | None:
    """Read from the view's segment. Returns None if it has nothing at or above the offset."""
    start = view.start if view.start >= 0 else _position(view, view.offset, pread)
    if start >= view.size:
        return None
    available = _end(view, pread) - start
    if available <= 0 or (max_bytes <= 0 and not at_least_one):
        result = _nothing(view)
        result.first_incomplete = available > 0
        return result
    n = min(available, max(max_bytes, OVERHEAD))
    if span and available >= SPAN_BYTES:
        found = _span(view, n, available if at_least_one else n, start, pread)
        if found is not None:
            return found
    data = pread(view.log, n, start)
    result = ReadResult(data, view.segment.base_offset, start)
    if n < available or n > max_bytes:
        first = OVERHEAD + _LENGTH.unpack_from(data)[0] if len(data) >= OVERHEAD else 0
        if first > max_bytes:
            if at_least_one:
                result.data = pread(view.log, min(first, available), start)
            else:
                result.data = b""
                result.first_incomplete = True
    _check_served(view, start, len(result.data), pread, result.data)
    return result


def _span(view: _View, n: int, most: int, start: int, pread: Pread) -> ReadResult | None:
    """Return up to `n` bytes from `start` as a span. A larger first batch may take `most` bytes.

    Returns None if no span is available, or if the bytes are cheaper to read.
    """
    whole, following = n, -1
    if start + n < view.end:
        whole, following = _whole_batches(view, n, start, pread)
    if not whole:
        (length,) = _LENGTH.unpack_from(pread(view.log, OVERHEAD, start))
        whole = n = max(n, OVERHEAD + length)
    found = view.log.span_nowait(whole, start) if SPAN_BYTES <= whole <= most else None
    if found is None:
        return None
    result = ReadResult(b"", view.segment.base_offset, start)
    result.span = found
    result.following = following
    result.withheld = n - whole
    return result


def _whole_batches(view: _View, n: int, start: int, pread: Pread) -> tuple[int, int]:
    """How many of the `n` bytes end at an indexed batch boundary, and the offset that follows.

    Returns (0, -1) if that would be less than `SPAN_BYTES`. Ending at a boundary saves work: a
    consumer would discard a partial batch and fetch it again, and its next fetch needs no index
    lookup (`Log.marks`).
    """
    if n < SPAN_BYTES:
        return 0, -1
    try:
        end = view.windows.position(view.index, view.segment.offset_bytes, start + n)
        if end >= start + SPAN_BYTES:
            head = pread(view.log, PEEK.size, end)
            if len(head) == PEEK.size:
                base, length, magic, _, _ = PEEK.unpack(head)
                if magic == 2 and MIN_LENGTH_V2 <= length <= view.size - end:
                    return end - start, base
    except WouldBlock, OSError:
        pass  # not cached, so do without a boundary
    return 0, -1


def _empty(base: int, aborted: bool) -> ReadResult:
    result = ReadResult(b"", base, 0)
    result.aborted = [] if aborted else None
    return result


def _nothing(view: _View) -> ReadResult:
    return ReadResult(b"", view.segment.base_offset, max(view.start, 0))
