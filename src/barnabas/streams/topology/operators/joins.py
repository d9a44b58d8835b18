"""Joins of a stream: with a stream, a table or a global table."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from operator import add
from typing import Any, Final, TypeAlias

from barnabas.streams.topology.engine.metadata import EMITTED
from barnabas.streams.topology.engine.task import Wiring
from barnabas.streams.topology.engine.watermark import Hold, Watermark
from barnabas.streams.topology.graph import Operator, SourceNode, Step
from barnabas.streams.topology.operators.formats import Buffered, read_sized, sized
from barnabas.streams.topology.operators.tables import Table
from barnabas.streams.topology.rows import value_of
from barnabas.streams.topology.serdes import INT32, INT64
from barnabas.streams.topology.state.cache import Cache
from barnabas.streams.topology.state.layouts import LINGER_MS
from barnabas.streams.topology.timing import is_held_back, sources_of
from barnabas.streams.topology.windows import FOREVER, JoinWindows

Joiner: TypeAlias = Callable[[Any, Any], Any]

_SIDE: Final = (b"\x01", b"\x00")
"""The bytes with which Java marks the left and the right side in a store."""


def _first_time(buffer: Cache, position: int) -> int:
    """Return the earliest time in a flushed buffer, or `FOREVER` if the buffer is empty.

    The buffer's keys are ordered by a time, which begins at byte `position` of each key.
    """
    page = buffer.layout.backend.scan(b"", None, 1, False)
    return next((INT64.unpack_from(key, position)[0] for key, _ in page), FOREVER)


def remember(store_name: str) -> Operator:
    """Return the operator that forwards a record to the join, then puts it in its side's store."""

    def build(wiring: Wiring) -> Step:
        forward, store = wiring.forward, wiring.task.stores[store_name]

        def step(key: Any, value: Any, time: int) -> None:
            forward(key, value, time)
            if key is not None:
                store.put(key, value, time, time)

        return step

    return build


@dataclass(frozen=True, slots=True)
class StreamJoin:
    """A windowed join of two streams. The fields that are pairs hold (left, right)."""

    joiner: Joiner
    windows: JoinWindows
    stores: tuple[str, str]
    outer: tuple[bool, bool]
    """For each side, whether its records give a result even without a match."""
    shared_store: str | None

    def side(self, index: int, wiring: Wiring) -> Step:
        """Build the step for the records of the left (0) or the right (1) side."""
        task, forward, outer = wiring.task, wiring.forward, self.outer[index]
        other = task.stores[self.stores[1 - index]]
        joiner = self.joiner if index == 0 else lambda this, that: self.joiner(that, this)
        reach = self.windows.before_ms, self.windows.after_ms
        back, ahead = reach if index == 0 else reach[::-1]
        mark = wiring.watermark(*self.stores, *filter(None, [self.shared_store]))
        grace, other_is_outer = self.windows.grace_ms, self.outer[1 - index]
        # Add 1 because a join window includes both of its bounds.
        other.layout.retention = back + ahead + grace + 1
        bound = task.stored_name(other.name) + EMITTED
        # The other side's records up to this time had expired at the last commit. If a new
        # deployment widens the window, they are inside it again, but they are no longer stored.
        gone = task.saved.get(bound)
        task.counters[bound] = lambda: max(gone, other.layout.oldest - 1)
        unmatched: _Unmatched | None = None
        if self.shared_store is not None:
            if self.shared_store not in task.shared:
                task.shared[self.shared_store] = _Unmatched(self, self.shared_store, wiring, mark)
            unmatched = task.shared[self.shared_store]

        def is_late(key: bytes, time: int) -> bool:
            """Whether a matching record may already have expired, or been emitted as unmatched."""
            first, closed = max(time - back, 0), other.layout.oldest - 1
            if other_is_outer:
                closed = max(closed, mark.time - back - grace - 1)
            if first <= gone - LINGER_MS or time + back + ahead + grace < mark.time:
                return True
            return bool(other.may_have_had(key, first, min(time + ahead, closed)))

        def step(key: Any, value: Any, time: int) -> None:
            if key is None or value is None:
                if outer and value is not None:
                    forward(key, joiner(value, None), time)
                else:
                    task.drop("a join needs a key and a value")
                return
            raw_key, last, matched = other.keys.encode(key), max(0, time + ahead), False
            if (time + grace < mark.time or time - back <= gone) and is_late(raw_key, time):
                task.late("A record is late for a join", time, mark.time, "raise grace=")
            for _, (other_value, other_time) in other.entries(raw_key, time - back, last):
                matched = True
                if unmatched is not None and other_is_outer:
                    unmatched.remove(1 - index, raw_key, other_time)
                forward(key, joiner(value, other_value), max(time, other_time))
            if outer and not matched and unmatched is not None:
                if last + grace < mark.time:
                    forward(key, joiner(value, None), time)
                else:
                    unmatched.add(index, raw_key, value, time)

        return step


class _Unmatched:
    """Buffers the records of a left or outer join that have no match yet.

    They are stored by time, side and key. Once the watermark shows that no match can arrive, a
    record is joined with None.
    """

    def __init__(self, join: StreamJoin, store: str, wiring: Wiring, mark: Watermark) -> None:
        task = wiring.task
        self._joiner = join.joiner
        self._wiring = wiring
        self._cache: Cache = task.stores[store].cache
        self._keys = task.stores[join.stores[0]].keys
        self._values = [task.stores[name].cache.values for name in join.stores]
        windows = join.windows
        self._waits = windows.after_ms + windows.grace_ms, windows.before_ms + windows.grace_ms
        self._earliest = [0 if outer else FOREVER for outer in join.outer]
        """For each side, a lower bound for the times of its buffered records."""
        self._watermark = mark
        self._latest = max(task.stores[name].layout.time for name in join.stores)
        wait = max(each for each, outer in zip(self._waits, join.outer, strict=True) if outer)
        mark.due, mark.job.work = 0, self._emit_closed
        mark.hold = Hold(
            lambda time: time - wait,
            lambda: self._latest >= max(mark.time - wait, 0),
            lambda: _first_time(self._cache, 0),
        )

    def add(self, side: int, key: bytes, value: Any, time: int) -> None:
        stored = INT64.pack(time) + _SIDE[side] + key
        data = value_of(self._cache.get(stored))
        count, items = (0, b"") if data is None else (INT32.unpack(data[1:5])[0], data[5:])
        items += sized(_SIDE[side] + self._values[side].encode(value))
        self._cache.put(stored, b"\x01" + INT32.pack(count + 1) + items, time)
        self._earliest[side] = min(self._earliest[side], time)
        self._latest = max(self._latest, time)
        self._watermark.due = min(self._watermark.due, time + self._waits[side] + 1)

    def remove(self, side: int, key: bytes, time: int) -> None:
        stored = INT64.pack(time) + _SIDE[side] + key
        if self._cache.get(stored) is not None:
            self._cache.put(stored, None, time)

    def _emit_closed(self) -> Iterator[None]:
        """Join with None each record that nothing can match any more, oldest first."""
        open_from = [self._watermark.time - wait for wait in self._waits]
        due = [side for side in (0, 1) if self._earliest[side] < open_from[side]]
        if not due:
            return
        start = INT64.pack(min(self._earliest[side] for side in due))
        stop = INT64.pack(max(open_from[side] for side in due))
        for side in due:
            self._earliest[side] = open_from[side] if self._latest >= open_from[side] else FOREVER
        self._watermark.due = min(map(add, self._earliest, self._waits)) + 1
        for stored, (data, _) in self._cache.scan(start, stop):
            (time,), side = INT64.unpack_from(stored), _SIDE.index(stored[8:9])
            if time >= open_from[side]:
                continue
            self._cache.put(stored, None, time)
            position = 5
            while position < len(data):
                item, position = read_sized(data, position)
                value = self._values[side].decode(raw := (item or b"")[1:])
                try:
                    result = self._joiner(value, None) if side == 0 else self._joiner(None, value)
                except Exception as error:
                    self._wiring.task.failed("processing", self._wiring.name, error)
                else:
                    key, wiring = stored[9:], self._wiring
                    wiring.task.emit(
                        (key, raw), wiring.forward, self._keys.decode(key), result, time
                    )
            yield


@dataclass(frozen=True, slots=True)
class GraceBuffer:
    """Holds a stream's records back, so that a versioned table can catch up."""

    store: str
    grace_ms: int
    key: Any
    value: Any

    def around(self, join: Step, wiring: Wiring) -> Step:
        """Wrap the step `join` so that it gets records in order of time, after the grace period."""
        task = wiring.task
        cache: Cache = task.stores[self.store].cache
        keys = task.codec(self.key, f"{self.store}-changelog", "key")
        values = task.codec(self.value, f"{self.store}-changelog", "value")
        mark, sequence = wiring.watermark(self.store), f"{task.stored_name(self.store)}:sequence"
        mark.caps += map(task.watermarks.sources.__getitem__, _table_sources(wiring))
        number = max(task.saved.get(sequence), 0)
        task.counters[sequence] = lambda: number

        def emit_due() -> Iterator[None]:
            start = b"\0" + INT64.pack(max(mark.due - self.grace_ms, 0))
            stop, headers = b"\0" + INT64.pack(max(mark.time - self.grace_ms + 1, 0)), task.headers
            mark.due = FOREVER
            for stored, (data, _) in cache.scan(start, stop):
                held = Buffered.decode(data)
                cache.put(stored, None, held.timestamp)
                task.headers = held.headers
                try:
                    record = keys.decode(stored[9:-4]), values.load(held.new), held.timestamp
                    task.emit((stored[9:-4], held.new), join, *record)
                except Exception as error:
                    task.failed("processing", wiring.name, error)
                task.headers = headers
                yield
            if (first := cache.first_key(stop, b"\1")) is not None:
                mark.due = min(mark.due, INT64.unpack_from(first, 1)[0] + self.grace_ms)

        def step(key: Any, value: Any, time: int) -> None:
            nonlocal number
            if key is None or value is None or time < mark.time - self.grace_ms:
                join(key, value, time)
                return
            number = (number + 1) & 0x7FFFFFFF
            stored = b"\0" + INT64.pack(time) + keys.encode(key) + INT32.pack(number)
            cache.put(stored, Buffered.of(task, 0, time, None, values.encode(value)).encode(), time)
            mark.due = min(mark.due, time + self.grace_ms)
            if mark.due <= mark.time:
                task.slicer.run(mark.job, in_step=True)

        mark.due, mark.job.work = 0, emit_due
        mark.hold = Hold(
            lambda time: time - self.grace_ms,
            lambda: mark.time >= 0 and mark.due != FOREVER,
            lambda: _first_time(cache, 1),
        )
        return step


def _table_sources(wiring: Wiring) -> set[SourceNode]:
    assert wiring.node.looks_up is not None
    return sources_of(wiring.node.looks_up)


def _table_runs_ahead(wiring: Wiring) -> bool:
    """Whether the table may have rows that are newer than the stream record that looks them up.

    This is about a stream record that is in order, and not a late one.
    """
    waits, streams = wiring.task.timing.waits, sources_of(wiring.node)
    unaligned = any(streams - waits[rows] - {rows} for rows in _table_sources(wiring))
    return unaligned or is_held_back(wiring.node)


def join_table(table: Table, joiner: Joiner, left: bool, buffer: GraceBuffer | None) -> Operator:
    """Return the operator that looks each record up in a table."""

    def build(wiring: Wiring) -> Step:
        get, forward, task = table.getter(wiring, False), wiring.forward, wiring.task
        runs_ahead = _table_runs_ahead(wiring)

        def step(key: Any, value: Any, time: int) -> None:
            if value is None or (key is None and not left):
                task.drop("a join needs a key and a value")
                return
            entry = None if key is None else get(key, time)
            if entry is not None:
                other_value, updated = entry
                if runs_ahead and task.result_time(time, updated) > time:
                    message = "A record that an earlier step delayed is joined with a newer row"
                    task.late(message, time, None, "give the table history_retention=")
                forward(key, joiner(value, other_value), time)
            elif left:
                forward(key, joiner(value, None), time)

        return step if buffer is None else buffer.around(step, wiring)

    return build


def join_global(store: str, on: Callable[[Any, Any], Any], joiner: Joiner, left: bool) -> Operator:
    """Return the operator that looks each record up in a global table, by the key from `on`."""

    def build(wiring: Wiring) -> Step:
        get, forward, task = wiring.connected_store(store).get, wiring.forward, wiring.task

        def step(key: Any, value: Any, time: int) -> None:
            wanted = None if value is None else on(key, value)
            if value is None or (wanted is None and not left):
                task.drop("a join needs a key and a value")
                return
            found = None if wanted is None else get(wanted)
            if left or found is not None:
                forward(key, joiner(value, found), time)

        return step

    return build
