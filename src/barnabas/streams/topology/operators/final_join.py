"""The join of two tables that each emit a window once, when it closes.

**The join holds a window until both sides have passed it.** It then looks up both rows and emits one
result. So it does not matter which side closes first, or whether a side has a row at all.

Only the keys of the held windows are in memory. Their rows stay in the sides' stores, which the
join keeps from expiring. Each commit saves the *bound*, the end of the last window that the join
has passed. A restart finds the held windows again: they are the closed ones beyond the bound.

An idle input follows the inputs that it is joined with, so a quiet side delays the join only for
`source.idle.ms`. A side behind a step that may change timestamps cannot follow, so the join waits
for it only while it has open windows. If it then emits a row for a window that the join has passed,
that is a correction, and the ordinary table join forwards it.
"""

from collections.abc import Callable, Iterator
from heapq import heappop, heappush
from typing import Any, TypeAlias

from barnabas.records.record import Headers
from barnabas.streams.topology.engine.metadata import EXACT
from barnabas.streams.topology.engine.task import Wiring
from barnabas.streams.topology.engine.watermark import Hold
from barnabas.streams.topology.engine.wiring import guard
from barnabas.streams.topology.graph import (
    Node,
    ProcessorNode,
    SourceNode,
    Step,
    ancestors,
    descendants,
)
from barnabas.streams.topology.rows import Stored
from barnabas.streams.topology.state.cache import Cache
from barnabas.streams.topology.timing import processors
from barnabas.streams.topology.windows import FOREVER, Windowed, Windows

_Window: TypeAlias = tuple[int, bytes, int]
"""A window's end, serialized key and start. Held windows are emitted in this order."""


def aggregations_of(node: Node) -> list[ProcessorNode]:
    """Return the windowed aggregations that a table is derived from."""
    if isinstance(node, ProcessorNode) and isinstance(node.meaning.windows, Windows):
        return [node]
    return [found for parent in node.parents for found in aggregations_of(parent)]


def state_name(store: str) -> str:
    """The key in `Task.shared` of the state of the aggregation that fills a window store."""
    return f"{store}:windows"


class FinalJoin:
    """The windows that one task's join is holding.

    Invariant: every window that ends before `_bound` has been emitted, and none that ends after it.
    """

    def __init__(self, wiring: Wiring, emit: Callable[[Any, Callable[[], bool]], None]) -> None:
        """`wiring` is that of either side.

        `emit(window, is_new)` joins a window. If there is a result, it forwards that only if
        `is_new()` is true.
        """
        self._task = task = wiring.task
        (self._node,) = wiring.node.children
        self._stores = list(dict.fromkeys(n.stores[0] for n in aggregations_of(self._node)))
        self._keys = task.stores[self._stores[0]].keys
        self._heap: list[_Window] = []
        self._held: dict[_Window, tuple[Headers, Stored | None]] = {}
        """The headers and bytes of each held window's last row."""
        self._emit: Step = lambda window, _value, _time: emit(window, self._is_new)
        if task.survives_errors:
            self._emit = guard(self._emit, wiring.name, task)
        between = processors(ancestors([self._node], lambda node: getattr(node, "holds", False)))
        filled = {store for node in between if node.fills_table for store in node.stores}
        self._caches = [store.cache for name, store in task.stores.items() if name in filled]
        self._is_patient = not any(
            node in task.timing.restamping
            or (isinstance(node, SourceNode) and node.is_table and node not in task.timing.tables)
            for node in ancestors([self._node])
        )
        self._mark = mark = task.watermarks.at([self._node])
        mark.due, mark.job.work = -1, self._due
        mark.hold = Hold(
            lambda time: (
                -1 if self._caches and self._dirty_cache() else min(time, self._earliest())
            ),
            lambda: bool(self._heap or (self._caches and self._dirty_cache())),
            self._earliest,
            self._last_end,
            self._stores,
        )
        name = f"{EXACT}{'+'.join(map(task.stored_name, self._stores))}:joined"
        while name in task.counters:
            name += "+"
        self._bound = task.saved.get(name, FOREVER)
        self._count = task.saved.get(f"{name}:count")
        """How many of the results that end at `_bound` have been emitted, or -1 if all have."""
        self._repeats = max(self._count, 0)
        """How many of those a restarted task has yet to skip."""
        task.counters[name] = lambda: max(self._bound, self._last_end(-1))
        task.counters[f"{name}:count"] = lambda: None if self._count < 0 else self._count
        task.initializers.append((wiring.name, self._restore))

    def _restore(self) -> None:
        """Find the windows that were held at the last commit.

        Releases up to 0.6.0 saved no bound. They had dealt with each window that a side had closed,
        unless the other side had an open row for it and no regrouping came after the join.
        """
        states = [self._task.shared[state_name(store)] for store in self._stores]
        if self._bound == FOREVER:
            self._bound = max(-1, *(state.closed_end for state in states))
        behind = processors(descendants(self._node))
        is_regrouped = any(node.meaning.role == "regroup" for node in behind)
        for state in states:
            first, last = self._bound - (self._count >= 0), state.closed_end
            if last < first and not is_regrouped:
                first, last = last, first
            for window in state.ending(first + 1, last):
                self._add(window, ((), None))

    def _add(self, key: Windowed[Any], origin: tuple[Headers, Stored | None]) -> None:
        if (window := self._window(key)) not in self._held:
            heappush(self._heap, window)
        self._held[window], self._mark.due = origin, -1

    def _window(self, key: Windowed[Any]) -> _Window:
        return key.end_ms, self._keys.encode(key.key), key.start_ms

    def hold(self, key: Windowed[Any]) -> bool:
        """Hold the window of a side's row. Return False if the join has passed that window."""
        if key.end_ms <= self._bound:
            self._held.pop(self._window(key), None)
            return False
        self._add(key, (self._task.headers, self._task.stored))
        return True

    def has_passed(self, key: Windowed[Any]) -> bool:
        """Whether the steps downstream have got the window's result, if it has one."""
        return key.end_ms <= self._bound and self._window(key) not in self._held

    def _earliest(self) -> int:
        _, _, start = self._heap[0] if self._heap else (0, b"", FOREVER)
        return start

    def _first_end(self) -> int:
        end, _, _ = self._heap[0] if self._heap else (FOREVER, b"", 0)
        return end

    def _passed(self, time: int) -> int:
        """Return the end of the last window that both sides have passed.

        A side without open windows counts as having reached `time`.
        """
        if not self._is_patient or self._task.watermarks.inputs_are_idle:
            time = max(time, self._mark.reached)
        return min(side.hold.last_end(time) for side in self._mark.holders if side.hold)

    def _last_end(self, time: int) -> int:
        if self._mark.job.running or self._dirty_cache():
            return min(self._passed(time), self._bound - 1)
        return min(self._passed(time), self._first_end() - 1)

    def _dirty_cache(self) -> Cache | None:
        """Return a cache of a side's own store, if it has rows that the join has yet to get."""
        return next((cache for cache in self._caches if cache.dirty), None)

    def _due(self) -> Iterator[None] | None:
        if self._caches and self._task.slicer.in_step:
            return None
        while dirty := self._dirty_cache():
            dirty.flush()
        if not self._heap:
            self._mark.due = -1 if self._caches else FOREVER
        elif self._first_end() <= (passed := self._passed(-1)):
            return self._emit_until(passed)
        return None

    def _is_new(self) -> bool:
        """Count a result. Return False if it was emitted before the task's restart."""
        if self._repeats:
            self._repeats -= 1
            return False
        self._count += self._count >= 0
        return True

    def _emit_until(self, passed: int) -> Iterator[None]:
        task = self._task
        while self._first_end() <= passed:
            end, raw_key, start = window = heappop(self._heap)
            if end > self._bound:
                self._bound, self._count = end, 0
            if (origin := self._held.pop(window, None)) is not None:
                before, (task.headers, stored) = task.headers, origin
                key = Windowed(self._keys.decode(raw_key), start, end)
                task.emit(stored or (raw_key, None), self._emit, key, None, end)
                task.headers = before
            if self._first_end() > self._bound:
                self._count, self._repeats = -1, 0
            yield
