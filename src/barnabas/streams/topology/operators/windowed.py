"""Aggregations in tumbling, hopping, daily, unlimited, sliding and session windows.

The store has one entry for each key and window. The entry's *time* is the window's start, or the
session's end. The operator's *watermark* is the event time up to which its input counts as complete
(`engine/watermark.py`). It moves a window through three states:

  open     Records update the entry.
  closed   The entry is final, but can still be queried and joined.
  expired  The store's retention has passed, and reads do not find the entry.

A window closes when the watermark reaches this value:

  tumbling, hopping, daily  end + grace
  sliding                   end + grace + 1, because the window includes its end
  session                   end + gap + grace + 1, because a record at end + gap extends it
  unlimited                 never

A record is *late* for each of its windows that has closed, and is left out of those. It is reported
once. If no window accepted it, it also goes to the `late_records()` stream.

A closed window never reopens. Each commit saves the *closed bound*, the time up to which all
entries are closed. So those entries stay closed even if a new deployment has a longer grace period.

What happens at the close depends on how results are emitted:

- By default, updates are forwarded as the store's cache flushes them, and closing emits nothing.
- With `emit="on_window_close"`, no updates are forwarded. The store keeps an index by time, from
  which the final results are emitted as their windows close. Closed entries never change, so
  a commit in the middle saves only their time, and how many of that time have been emitted.
- If a `suppress` downstream waits for final results, closing flushes the cache, so that `suppress`
  has each window's last update in time.
"""

from collections.abc import Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Any

from barnabas.streams.topology.engine.metadata import EMITTED, EXACT
from barnabas.streams.topology.engine.task import Wiring
from barnabas.streams.topology.engine.watermark import Hold
from barnabas.streams.topology.graph import Operator, Step, descendants
from barnabas.streams.topology.operators.aggregates import Aggregation
from barnabas.streams.topology.operators.final_join import state_name
from barnabas.streams.topology.operators.tables import Table
from barnabas.streams.topology.rows import NO_ENTRY, Entry, value_of
from barnabas.streams.topology.serdes import INT64, TWO_INT64
from barnabas.streams.topology.state.layouts import DATA, SEGMENT_HEAD
from barnabas.streams.topology.state.stores import (
    WINDOW_SUFFIX,
    CachedStore,
    SegmentedStore,
    SessionStore,
)
from barnabas.streams.topology.timing import processors
from barnabas.streams.topology.windows import (
    FOREVER,
    LocalDayWindows,
    SessionWindows,
    SlidingWindows,
    TimeWindows,
    UnlimitedWindows,
    Windowed,
    Windows,
    closing_delay,
    earliest_open,
)


def aggregate_windows(table: Table, aggregation: Aggregation, windows: Windows) -> Operator:
    """Return the operator that folds each key's values per window."""

    def build(wiring: Wiring) -> Step:
        state = _WindowState(wiring, table, aggregation, windows)
        if isinstance(windows, SessionWindows):
            return _session_step(state, windows)
        if isinstance(windows, SlidingWindows):
            return _Sliding(state, windows).step
        if isinstance(windows, LocalDayWindows):
            return _day_step(state, windows)
        return _time_step(state, windows)

    return build


class _WindowState:
    """The store of a windowed aggregation in one task, and the logic that closes its windows.

    An entry is closed once the watermark has reached the entry's time plus `lag`. Local days differ
    in length, so for them the closing time is computed from each day's end.
    """

    def __init__(
        self, wiring: Wiring, table: Table, aggregation: Aggregation, windows: Windows
    ) -> None:
        assert table.spec is not None
        self.task, name = wiring.task, table.spec.name
        self.store: SegmentedStore[Any, Any] = self.task.stores[name]
        self.aggregation = aggregation
        self.first = aggregation.first()
        # All inputs of a cogroup share this watermark.
        self.watermark = mark = wiring.watermark(name)
        size = 0 if isinstance(windows, SessionWindows) else windows.size_ms
        self._delay = closing_delay(windows)
        self.lag = size + self._delay
        self._days = windows if isinstance(windows, LocalDayWindows) else None
        self._wiring = wiring
        bound = self.task.stored_name(name) + EMITTED
        self.closed_before = self.task.saved.get(bound, self._implied_bound(size))
        """The closed bound at the commit from which the task resumed."""
        self._emitted = self.closed_before
        self.task.counters[bound] = lambda: self.closed
        behind = processors(descendants(wiring.node))
        self.fires = table.spec.indexed or any(node.emits_final_results for node in behind)
        """Whether the operator must emit or flush when a window closes."""
        self.task.shared[state_name(name)] = self
        if table.spec.indexed:
            mark.due, mark.job.work = 0, self._emit_closed
            mark.hold = Hold(
                partial(earliest_open, windows),
                self._has_open,
                self._earliest,
                lambda time: mark.settled(time) - self._delay,
            )
            self._track_emitted(bound)
            return
        table.listen(wiring).listener_key = self.store.windowed
        if self.fires:
            filled = {name, *(s for node in behind if node.fills_table for s in node.stores)}
            stores = [store for each, store in self.task.stores.items() if each in filled]
            self._caches = [store.cache for store in stores if isinstance(store, CachedStore)]
            mark.job.work, mark.hold = self._flush, Hold(int, self._has_open)

    def _track_emitted(self, bound: str) -> None:
        """Resume from the saved position among the final results, and save it in each commit."""
        task, mark = self.task, self.watermark
        time, count = f"{EXACT}{bound}:time", f"{EXACT}{bound}:count"
        self._count = task.saved.get(count, 0)
        """How many entries with the time `_emitted + 1` have been emitted."""
        self._emitting: object = None
        self._partly: tuple[int, int, set[bytes]] = -1, 0, set()
        """A cache of (time, count, keys of the first `count` entries emitted for that time)."""
        if self._count:
            self.closed_before = task.saved.get(time)
            self._emitted = self.closed_before - 1
        task.counters[time] = lambda: self._emitted + 1 if self._count else None
        task.counters[count] = lambda: self._count or None
        task.counters[bound] = lambda: (
            self._emitted if mark.job.running or mark.due <= max(mark.time, 0) else self.closed
        )

    @property
    def closed(self) -> int:
        """The closed bound: entries with a time up to this accept no more records."""
        if self._days is not None:
            return max(self.closed_before, earliest_open(self._days, self.watermark.time) - 1)
        return max(self.closed_before, self.watermark.time - self.lag)

    @property
    def closed_end(self) -> int:
        """The end up to which all windows are closed, or -1."""
        size = 1 if self._days else self.lag - self._delay
        return max(
            self.watermark.time - self._delay, self.closed + size if self.closed >= 0 else -1
        )

    def ending(self, first: int, last: int) -> Iterator[Windowed[Any]]:
        """Yield the stored windows whose ends lie from `first` to `last`."""
        size = self.lag - self._delay
        earliest, latest = first - size, last if self._days else last - size
        if first <= last:
            windows = (window for window, _ in self.store._every_key(earliest, latest, None, None))
            yield from (window for window in windows if first <= window.end_ms <= last)

    def _closing(self, time: int) -> int:
        """Return the watermark at which the entry with this time closes."""
        if self._days is None:
            return time + self.lag
        _, end = self._days.bounds(time)
        return end + self._days.grace_ms

    def _implied_bound(self, size: int) -> int:
        """Estimate the closed bound, for a commit that did not save one.

        Normally the bound follows from the watermark. But if this deployment has a longer grace
        period than the last, that would reopen windows that have already been deleted, so those
        count as closed too. The width of the store's segments reveals a longer grace period,
        because the width is half the retention that the store was created with.
        """
        layout, time = self.store.layout, self.watermark.time
        bound = max(time - self.lag, -1)
        if self.lag > 2 * layout.width + 1:
            for key, _ in layout.backend.scan(bytes([DATA]), bytes([DATA + 1]), 1, False):
                _, segment, _ = SEGMENT_HEAD.unpack_from(key)
                bound = max(bound, min(segment * layout.width - 1, time - size))
        return bound

    def _has_open(self) -> bool:
        if self._days is None:  # This is `closed`, inlined, since it runs for each new timestamp.
            return bool(
                self.closed_before < self.store.layout.time > self.watermark.time - self.lag
            )
        return bool(self.store.layout.time > self.closed)

    def _earliest(self) -> int:
        return next((time for _, time in self.store.indexed(self._emitted + 1, 1)), FOREVER)

    def _flush(self) -> None:
        """Flush the caches, so that `suppress` gets a window's last update before it emits."""
        self.watermark.due = FOREVER
        for cache in self._caches:
            cache.flush()

    def _emit_closed(self) -> Iterator[None]:
        """Forward the final result of each window that has closed, in order of time."""
        store, mark, closed, repeats = self.store, self.watermark, self.closed, self._count
        get, emit, forward = store.layout.backend.get, self.task.emit, self._wiring.forward
        decode_key, decode_value = store.keys.decode, store.cache.values.decode
        user_key = slice(store.layout.head_bytes, -store.layout.suffix_bytes)
        store.cache.flush()
        mark.due = FOREVER
        for stored, time in store.indexed(self._emitted + 1, 32):
            if time > closed:
                mark.due = min(mark.due, self._closing(time))
                break
            if time > self._emitted + 1:
                self._emitted, self._count, repeats = time - 1, 0, 0
            if repeats:
                repeats -= 1
                if repeats % 1_000:
                    continue
            elif (data := get(stored)) is not None:
                self._count += 1
                raw = raw_key, raw_value = stored[user_key], data[8:]
                key = store.windowed(stored, decode_key(raw_key))
                change = decode_value(raw_value), None, True
                self._emitting = key
                emit(raw, forward, key, change, INT64.unpack_from(data)[0])
                self._emitting = None
            yield
        self._emitted, self._count = closed, 0

    def is_pending(self, window: Any) -> bool:
        """Whether the window has a row that is yet to be emitted as its final result."""
        if window == self._emitting:
            return False
        store: Any = self.store
        raw_key, is_session = store.keys.encode(window.key), isinstance(store, SessionStore)
        time = window.end_ms if is_session else window.start_ms
        if time <= self._emitted:
            return False
        if time == self._emitted + 1 and self._count:
            if self._partly[:2] != (time, self._count):
                user_key = slice(store.layout.head_bytes, -store.layout.suffix_bytes)
                emitted = islice(store.indexed(time), self._count)
                self._partly = time, self._count, {stored[user_key] for stored, _ in emitted}
            if raw_key in self._partly[2]:
                return False
        return (store.entry(window) if is_session else store.entry(raw_key, time)) is not None

    def write(self, key: Any, raw_key: bytes, suffix: bytes, value: Any, time: int) -> None:
        """Set a window's value."""
        if self.fires:
            (entry_time,) = INT64.unpack_from(suffix)
            self.watermark.due = min(self.watermark.due, self._closing(entry_time))
        self.store.write(raw_key, suffix, value, time, key)

    def late(self, key: Any, value: Any, time: int, missed: int, *, taken: bool) -> None:
        """Report a record that was late for `missed` windows.

        `taken` says whether another window accepted the record. If none did, the record goes to the
        `late_records()` stream.
        """
        self.task.metrics.dropped += missed
        message = "Dropped a record: its window has closed"
        if taken:
            message = "A record is late for some of its windows"
        self.task.late(message, time, self.watermark.time, "raise grace=")
        if self._wiring.late is not None and not taken:
            self._wiring.late(key, value, time)


def _time_step(state: _WindowState, windows: TimeWindows | UnlimitedWindows) -> Step:
    task, mark, layout, lag = state.task, state.watermark, state.store.layout, state.lag
    encode, get, put = state.store.keys.encode, state.store.cache.get, state.store.cache.put
    first, add, fires = state.first, state.aggregation.add, state.fires
    head, suffix, width, size = SEGMENT_HEAD.pack, WINDOW_SUFFIX.pack, layout.width, windows.size_ms
    tumbling = isinstance(windows, TimeWindows) and windows.advance_ms == size

    def starts(time: int) -> Iterable[int]:
        if isinstance(windows, UnlimitedWindows):
            return (windows.start_ms,) if time >= windows.start_ms else ()
        advance = windows.advance_ms
        return range(max(0, time - size + advance) // advance * advance, time + 1, advance)

    def step(key: Any, value: Any, time: int) -> None:
        if key is None:
            task.drop("an aggregation needs a key")
            return
        raw_key = encode(key)
        missed, taken = 0, False
        for start in (time - time % size,) if tumbling else starts(time):
            if start + lag <= mark.time or start <= state.closed_before:
                missed += 1
                continue
            taken = True
            if fires and start + lag < mark.due:
                mark.due = start + lag
            stored = head(DATA, start // width, len(raw_key)) + raw_key + suffix(start, 0)
            entry = get(stored)
            if entry is not None:
                total, updated = entry
                updated = time if time >= updated else task.result_time(time, updated)
                put(stored, add(key, value, total), updated, key)
                continue
            if start > layout.time:
                layout.time = start
            put(stored, first(key, value), time, key)
        if missed:
            state.late(key, value, time, missed, taken=taken)

    return _in_same_window(state, size, step) if tumbling else step


def _in_same_window(state: _WindowState, size: int, general: Step) -> Step:
    """Wrap the step `general` with a fast path for tumbling windows.

    Most records fall into the same window as the previous record, and update an entry that is
    already in the cache. The fast path remembers that window's bounds, and handles only this case.
    """
    store, mark, add, fires = state.store, state.watermark, state.aggregation.add, state.fires
    encode = store.keys.encode
    fold = store.cache.folder(
        add, state.task.result_time, survives_errors=state.task.survives_errors
    )
    head, suffix = SEGMENT_HEAD.pack, b""
    start = end = closes = segment = 0

    def step(key: Any, value: Any, time: int) -> None:
        nonlocal start, end, closes, segment, suffix
        if not start <= time < end:
            start = time - time % size
            end, closes = start + size, start + state.lag if start > state.closed_before else -1
            segment, suffix = start // store.layout.width, WINDOW_SUFFIX.pack(start, 0)
        elif key is not None and mark.time < closes and not (fires and closes < mark.due):
            raw_key = encode(key)
            if fold(head(DATA, segment, len(raw_key)) + raw_key + suffix, key, value, time):
                return
        general(key, value, time)

    return step


def _day_step(state: _WindowState, windows: LocalDayWindows) -> Step:
    store, add = state.store, state.aggregation.add

    def step(key: Any, value: Any, time: int) -> None:
        if key is None:
            state.task.drop("an aggregation needs a key")
            return
        start, end = windows.bounds(time)
        if end + windows.grace_ms <= state.watermark.time or start <= state.closed_before:
            state.late(key, value, time, 1, taken=False)
            return
        raw_key, suffix = store.keys.encode(key), WINDOW_SUFFIX.pack(start, 0)
        if (entry := store.cache.get(store.layout.head(raw_key, start) + suffix)) is None:
            state.write(key, raw_key, suffix, state.first(key, value), time)
        else:
            total, updated = entry
            time = state.task.result_time(time, updated)
            state.write(key, raw_key, suffix, add(key, value, total), time)

    return step


class _LongestSession:
    """Tracks the length of the longest session, to limit the search for a record's sessions.

    Sessions are stored by their end, in segments of time. A faster upstream task may have added
    sessions that are far ahead of the record. Without a limit, the search would then cover every
    segment from the record's time to those sessions.
    """

    def __init__(self, store: SegmentedStore[Any, Any]) -> None:
        self._store = store
        self._length: int | None = None

    def note(self, length: int) -> None:
        if self._length is not None and length > self._length:
            self._length = length

    def last_end(self, start: int) -> int:
        """Return an upper bound for the end of any session that starts at or before `start`."""
        layout = self._store.layout
        if layout.time - start < 4 * layout.width:
            return FOREVER
        if self._length is None:
            entries = self._store.cache.scan(bytes([DATA]), bytes([DATA + 1]))
            spans = (TWO_INT64.unpack(stored[-16:]) for stored, _ in entries)
            self._length = max((end - first for end, first in spans), default=0)
        return start + self._length


def _session_step(state: _WindowState, windows: SessionWindows) -> Step:
    task, store, gap = state.task, state.store, windows.gap_ms
    initializer, add, merge = (
        state.aggregation.initializer,
        state.aggregation.add,
        state.aggregation.merge,
    )
    assert merge is not None
    # All inputs of a cogroup share this object.
    longest: _LongestSession = task.shared.setdefault(
        f"{store.name}:longest", _LongestSession(store)
    )

    def step(key: Any, value: Any, time: int) -> None:
        if key is None:
            task.drop("an aggregation needs a key")
            return
        raw_key = store.keys.encode(key)
        first_open = state.closed + 1
        start = end = time
        found = []
        last_end = longest.last_end(time + gap)
        for stored, (other, _) in store.entries(raw_key, max(time - gap, first_open), last_end):
            other_end, other_start = TWO_INT64.unpack(stored[-16:])
            if other_start > time + gap:
                break
            found.append((stored[-16:], other_end, other))
            start, end = min(start, other_start), max(end, other_end)
        if end < first_open:
            state.late(key, value, time, 1, taken=False)
            return
        if (
            time - gap < first_open
            and start == time
            and store.may_have_had(raw_key, time - gap, first_open - 1)
        ):
            state.late(key, value, time, 1, taken=True)
        total = None if initializer is None else initializer()
        for _, _, other in found:
            total = other if total is None and initializer is None else merge(key, total, other)
        total = state.first(key, value) if total is None else add(key, value, total)
        if start != end:
            for suffix, other_end, _ in found:
                state.write(key, raw_key, suffix, None, other_end)
        longest.note(end - start)
        state.write(key, raw_key, TWO_INT64.pack(end, start), total, end)

    return step


class _Sliding:
    """The step of an aggregation in sliding windows.

    A record at time t defines two windows: [t - size, t], which ends with it, and [t + 1, t + 1 +
    size], which begins just after it. A new window starts from the aggregate of a neighbouring
    window. An entry's timestamp is that of the last record in its window.

    Results are emitted in the same order as in Java. As there, a record with t < size is handled
    separately (`_early`).
    """

    def __init__(self, state: _WindowState, windows: SlidingWindows) -> None:
        self._state = state
        self._size = windows.size_ms
        self._record: tuple[Any, bytes, Any, int] = (None, b"", None, -1)

    def step(self, key: Any, value: Any, time: int) -> None:
        state = self._state
        if key is None or value is None:
            state.task.drop("a sliding window needs a key and a value")
            return
        raw_key = state.store.keys.encode(key)
        if time <= state.closed:
            state.late(key, value, time, 1, taken=False)
            return
        if max(time - self._size, 0) <= state.closed:
            state.late(key, value, time, 0, taken=True)
        self._record = key, raw_key, value, time
        if time < self._size:
            self._early(raw_key, time)
        else:
            self._regular(raw_key, time)

    def _windows(
        self, key: bytes, first: int, last: int, reverse: bool
    ) -> Iterable[tuple[int, Entry]]:
        for stored, entry in self._state.store.entries(key, first, last, reverse):
            yield INT64.unpack(stored[-12:-4])[0], entry

    def _regular(self, key: bytes, time: int) -> None:
        size, starts = self._size, set()
        left = right = previous = None
        for start, entry in self._windows(key, time - 2 * size, time + 1, True):
            starts.add(start)
            if start == time + 1:
                continue
            _, updated = entry
            if start + size < time:
                left, previous = entry, updated
                break
            if start + size > time and right is None:
                right = self._copy(entry)
            self._update(start, entry)
            if start + size == time:
                if updated >= time:
                    return
                previous = updated
        if previous is not None and previous + 1 not in starts and previous + 1 + size >= time:
            self._update(previous + 1, None)
        if time - size not in starts:
            overlaps = left is not None and previous is not None and previous >= time - size
            self._update(time - size, (value_of(left), time) if left and overlaps else None)
        self._follow(right, starts)

    def _early(self, key: bytes, time: int) -> None:
        starts = set()
        shared = right = None
        for start, entry in self._windows(key, 0, time + 1, False):
            starts.add(start)
            if start == 0:
                shared = entry
            elif start <= time:
                right = self._copy(entry)
                self._update(start, entry)
        self._follow(right or (shared and self._copy(shared)), starts)
        _, updated = shared or NO_ENTRY
        if shared is not None and updated < time and updated + 1 not in starts:
            self._update(updated + 1, None)
        self._update(0, shared)

    def _copy(self, entry: Entry) -> Entry:
        values, (value, updated) = self._state.store.cache.values, entry
        return values.decode(values.encode(value)), updated

    def _follow(self, right: Entry | None, starts: set[int]) -> None:
        """Create the window that starts just after the current record, if it has any records."""
        key, raw_key, _, time = self._record
        total, updated = right or NO_ENTRY
        if updated > time and time + 1 not in starts:
            self._state.write(key, raw_key, WINDOW_SUFFIX.pack(time + 1, 0), total, updated)

    def _update(self, start: int, entry: Entry | None) -> None:
        state, (key, raw_key, value, time) = self._state, self._record
        if start <= state.closed:
            state.task.metrics.dropped += 1
            return
        if entry is None:
            total = state.first(key, value)
        else:
            total, updated = entry
            total, time = state.aggregation.add(key, value, total), max(time, updated)
        state.write(key, raw_key, WINDOW_SUFFIX.pack(start, 0), total, time)
