"""`suppress`: holds a table's updates back, and emits only the last update of each key."""

from collections.abc import Iterator
from heapq import heappop, heappush
from typing import Any, cast

from barnabas.streams.topology.engine.metadata import UNFINISHED
from barnabas.streams.topology.engine.task import Task, Wiring
from barnabas.streams.topology.engine.watermark import Hold
from barnabas.streams.topology.errors import StreamsError
from barnabas.streams.topology.graph import Step
from barnabas.streams.topology.operators.final_join import aggregations_of
from barnabas.streams.topology.operators.formats import Buffered
from barnabas.streams.topology.operators.tables import Getter, Table
from barnabas.streams.topology.rows import Change, Entry, value_of
from barnabas.streams.topology.state.cache import Cache
from barnabas.streams.topology.windows import (
    FOREVER,
    Suppressed,
    Windows,
    closing_delay,
    earliest_open,
)


class SuppressedTable(Table):
    """The table that `suppress` returns. A lookup sees each row as it was last emitted."""

    def __init__(
        self, parent: Table, rule: Suppressed, delay: int, store: str, serdes: tuple[Any, Any]
    ) -> None:
        """A row is emitted `delay` ms after its window's end, or after its first held update."""
        super().__init__(None)
        self.rule = rule
        self.delay = delay
        self.store = store
        self.serdes = serdes
        self._parent = parent
        parent.enable_old_values(True)

    def _enable_upstream(self, force: bool) -> bool:
        return self._parent.enable_old_values(force)

    def _upstream_stores(self) -> list[str]:
        return [self.store, *self._parent.lookup_stores()]

    @property
    def is_final(self) -> bool:
        """See `Table`."""
        return self.rule.time_limit_ms is None

    def _buffer(self, task: Task) -> _Buffer:
        if self.store not in task.shared:
            task.shared[self.store] = _Buffer(self, task)
        buffer: _Buffer = task.shared[self.store]
        return buffer

    def _computed(self, wiring: Wiring, flushed: bool) -> Getter:  # noqa: ARG002
        get, buffer = self._parent.getter(wiring, True), self._buffer(wiring.task)

        def getter(key: Any, time: int | None) -> Entry | None:
            held = buffer.cache.get(buffer.keys.encode(key))
            if held is None:
                return get(key, time)
            prior = Buffered.decode(value_of(held)).prior
            return None if prior is None else (buffer.values.decode(prior), -1)

        return getter

    def build(self, wiring: Wiring) -> Step:
        """Build the step for one task."""
        return self._buffer(wiring.task).step(wiring)


class _Buffer:
    """The updates that one task's `suppress` is holding back.

    The updates themselves are in the store. Only their keys are in memory, in a heap that is
    ordered by the time from which the delay counts.
    """

    def __init__(self, table: SuppressedTable, task: Task) -> None:
        self._table = table
        self._task = task
        key_serde, value_serde = table.serdes
        self.keys = task.codec(key_serde, f"{table.store}-changelog", "key")
        self.values = task.codec(value_serde, f"{table.store}-changelog", "value")
        self.cache: Cache = task.stores[table.store].cache
        self.cache.log_headers = (("v", b"\x03"),)
        self._heap: list[tuple[int, bytes]] = []
        self._bytes = 0
        for key, (data, _) in self.cache.scan(b"", None):
            self._admit(key, Buffered.decode(data))

    def _admit(self, key: bytes, held: Buffered) -> None:
        heappush(self._heap, (held.time, key))
        self._bytes += len(key) + held.size

    def step(self, wiring: Wiring) -> Step:
        task, rule, delay = self._task, self._table.rule, self._table.delay
        mark, final = wiring.watermark(self._table.store), rule.time_limit_ms is None
        windows = [cast(Windows, n.meaning.windows) for n in aggregations_of(wiring.node) if final]

        def emit_due() -> Iterator[None]:
            while self._first_time() + delay <= mark.time:
                self._emit(wiring.forward)
                yield
            if final:
                mark.due = self._first_time() + delay

        def emit_after_record() -> None:
            """Emit the updates whose time limit has passed.

            This runs after the current record, because that record may both end a key's time limit
            and update the key. Its value then replaces the held value before the key is emitted.
            """
            if self._first_time() + delay <= mark.time:
                task.slicer.run(mark.job)

        def passes(time: int) -> int:
            if final:
                return min(earliest_open(w, time - delay + closing_delay(w)) for w in windows)
            return min(time - delay, self._first_time())

        def step(key: Any, change: Change, timestamp: int) -> None:
            stored = self.keys.encode(key)
            time = key.end_ms if final else min(timestamp, max(task.reached(mark), 0))
            if final and time + delay <= mark.released:
                task.late("A final result is corrected", timestamp, mark.time, "raise grace=")
            new, old, _ = change
            old, new = self.values.dump(old), self.values.dump(new)
            held = Buffered.of(task, time, timestamp, old, new)
            if (entry := self.cache.get(stored)) is None:
                self._admit(stored, held)
            else:
                before = Buffered.decode(value_of(entry))
                held.time, held.prior = before.time, before.prior
                self._bytes += held.size - before.size
            self.cache.put(stored, held.encode(), timestamp)
            if (due := self._first_time() + delay) <= mark.time:
                task.slicer.run(mark.job, in_step=True)
            elif final:
                mark.due = due
            while self._full():
                if not rule.emit_when_full and self._first_time() + delay > mark.time:
                    raise StreamsError(
                        f"The buffer of {wiring.name} is full: {len(self._heap)} records, "
                        f"{self._bytes} bytes. Raise max_records or max_bytes."
                    )
                self._emit(wiring.forward)

        mark.hold = Hold(
            passes,
            lambda: bool(self._heap),
            self._earliest,
            lambda time: mark.settled(time) - delay,
        )
        mark.job.work = emit_due
        if final:
            mark.due = 0
        elif task.timing.is_behind_cache(wiring.node):
            task.after_flush.insert(0, emit_after_record)
            if task.saved.get(UNFINISHED) == 1:
                task.slicer.restore(mark.job)
        else:
            task.after_record.append(emit_after_record)
        return step

    def _first_time(self) -> int:
        time, _ = self._heap[0] if self._heap else (FOREVER, b"")
        return time

    def _earliest(self) -> int:
        if not self._heap:
            return FOREVER
        time, key = self._heap[0]
        if self._table.rule.time_limit_ms is not None:
            return time
        return int(self.keys.decode(key).start_ms)

    def _full(self) -> bool:
        rule = self._table.rule
        records = FOREVER if rule.max_records is None else rule.max_records
        size = FOREVER if rule.max_bytes is None else rule.max_bytes
        return bool(self._heap) and (len(self._heap) > records or self._bytes > size)

    def _emit(self, forward: Step) -> None:
        _, key = heappop(self._heap)
        entry = self.cache.get(key)
        assert entry is not None
        held, task = Buffered.decode(value_of(entry)), self._task
        self.cache.put(key, None, held.timestamp)
        self._bytes -= len(key) + held.size
        if held.new is not None or self._table.rule.time_limit_ms is not None:
            change = self.values.load(held.new), self.values.load(held.prior), True
            headers, task.headers = task.headers, held.headers
            task.emit((key, held.new), forward, self.keys.decode(key), change, held.timestamp)
            task.headers = headers
