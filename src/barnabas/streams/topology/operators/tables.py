"""Tables: how each kind is updated, and how other operators look up its rows.

A table's node forwards each update as a `Change`. A table need not have a store. Without one, a
lookup computes the row from the tables upstream. A `Change` includes the old value only if a later
step has called `enable_old_values`, because finding that value needs a store and a read.
"""

from collections.abc import Callable
from typing import Any, TypeAlias

from barnabas.streams.topology.engine.task import Task, Wiring
from barnabas.streams.topology.engine.wiring import discard
from barnabas.streams.topology.functions import finished
from barnabas.streams.topology.graph import Step
from barnabas.streams.topology.operators.final_join import FinalJoin, state_name
from barnabas.streams.topology.processor import instantiate
from barnabas.streams.topology.rows import NO_ENTRY, Change, Entry, timestamp_of, value_of
from barnabas.streams.topology.state.cache import Cache
from barnabas.streams.topology.state.spec import StoreSpec
from barnabas.streams.topology.state.stores import SessionStore
from barnabas.streams.topology.state.versioned import Versions

Getter: TypeAlias = Callable[[Any, int | None], Entry | None]
"""Looks up a row by key. Given a timestamp, a versioned table returns the row as of that time."""


def rows_of(task: Task, spec: StoreSpec) -> Cache | Versions:
    """Return the object that holds the rows of a table's store, by serialized key."""
    store = task.stores[spec.name]
    rows: Cache | Versions = store.versions if spec.kind == "versioned" else store.cache
    return rows


def live_at(entry: Entry | None, ttl_ms: int, time: int) -> Entry | None:
    """Return the entry, or None if its time to live has ended by `time`.

    The store expires entries by the watermark, but a record's time can be ahead of the watermark.
    """
    _, updated = entry or NO_ENTRY
    return entry if updated + ttl_ms > time else None


def report_overtaken(task: Task, time: int) -> None:
    """Report a late record that updates a row after a newer record has done so."""
    remedy = "use a table with history_retention=, which keeps the newest row"
    task.late("A late record is applied after a newer one", time, task.stream_time, remedy)


def _window_getter(task: Task, store: Any, flushed: bool, spec: StoreSpec) -> Getter:
    is_final, name = spec.indexed, state_name(spec.name)

    def getter(key: Any, _time: int | None) -> Entry | None:
        if flushed and is_final and task.shared[name].is_pending(key):
            return None
        raw_key, layout = store.keys.encode(key.key), store.layout
        time = key.end_ms if (is_session := isinstance(store, SessionStore)) else key.start_ms
        # The cache of final results forwards no updates, so a lookup need not ignore them.
        old = flushed and not (is_final and time >= layout.oldest)
        entry: Entry | None = (
            store.entry(key, old) if is_session else store.entry(raw_key, time, old)
        )
        oldest = layout.oldest_at_checkpoint if flushed else layout.oldest
        if time < oldest and store.may_have_had(raw_key, time, time):
            message = f"A late record is joined without its window of {store.name!r}"
            task.late(message, time, layout.horizon(), "raise that table's retention=")
        return entry

    return getter


def _version_getter(task: Task, rows: Versions, encode: Callable[[Any], bytes]) -> Getter:
    def getter(key: Any, time: int | None) -> Entry | None:
        if time is None:
            return rows.get(encode(key))
        entry = rows.get_as_of(encode(key), time)
        if entry is None and rows.has_forgotten(encode(key), time):
            message = "A late record is joined without the row of its time"
            task.late(message, time, rows.horizon(), "raise history_retention=")
        return entry

    return getter


class Table:
    """A table whose rows are in the store `spec`.

    In subclasses `spec` may be None, and the rows are then computed from other tables.
    """

    def __init__(self, spec: StoreSpec | None) -> None:
        self.spec = spec
        self.send_old = False

    @property
    def versioned(self) -> bool:
        """Whether the table is versioned, so that an update may be older than its row's latest."""
        return self.spec is not None and self.spec.kind == "versioned"

    def enable_old_values(self, force: bool) -> bool:
        """Make the table's updates include the old value, and return whether they now do.

        Without `force`, this happens only if it needs no new store.
        """
        if self.spec is not None or self._enable_upstream(force):
            self.send_old = True
        return self.send_old

    def lookup_stores(self) -> list[str]:
        """Return the names of the stores that `getter` reads, adding a store if one is needed."""
        return self._upstream_stores() if self.spec is None else [self.spec.name]

    def getter(self, wiring: Wiring, flushed: bool) -> Getter:
        """Return a function that looks up the table's rows.

        With `flushed`, the function ignores updates that are still in a cache, and windows that
        wait to close. Its results then agree with the updates that downstream steps have received.
        """
        spec = self.spec
        if spec is None:
            return self._computed(wiring, flushed)
        store = wiring.task.stores[spec.name]
        encode = store.keys.encode
        if spec.kind in ("window", "session"):
            return _window_getter(wiring.task, store, flushed, spec)
        rows = rows_of(wiring.task, spec)
        get = rows.get_flushed if flushed else rows.get
        if isinstance(rows, Versions):
            return _version_getter(wiring.task, rows, encode)
        if (ttl := spec.ttl_ms) is not None:
            return lambda key, time: live_at(get(encode(key)), ttl, time or 0)
        return lambda key, _: get(encode(key))

    @property
    def is_final(self) -> bool:
        """Whether the table emits each window once, when it closes."""
        return self.spec is not None and self.spec.indexed

    def listen(self, wiring: Wiring) -> Any:
        """Make the store forward its updates to this node's children.

        Returns the store's `Cache` or `Versions`.
        """
        assert self.spec is not None
        rows = rows_of(wiring.task, self.spec)
        if isinstance(rows, Versions):
            rows.present = lambda: wiring.task.now_ms + wiring.task.config.timestamp_skew_max_ms
        if wiring.forward is not discard:
            rows.listener, rows.send_old = wiring.forward, self.send_old
        return rows

    def output(self, wiring: Wiring) -> Step:
        """Return a step that puts each change in the table's store, or else forwards it."""
        if self.spec is None:
            return wiring.forward
        rows, task = self.listen(wiring), wiring.task
        encode = task.stores[self.spec.name].keys.encode
        versioned = isinstance(rows, Versions)

        def step(key: Any, change: Change, time: int) -> None:
            if versioned and not rows.accepts(time):
                task.metrics.dropped += 1
                message = "Dropped a record: it is older than the table's history retention"
                task.late(message, time, rows.horizon(), "raise history_retention=")
            else:
                new, _, _ = change
                rows.put(encode(key), new, time, key)

        return step

    def _enable_upstream(self, force: bool) -> bool:
        raise NotImplementedError

    def _upstream_stores(self) -> list[str]:
        raise NotImplementedError

    def _computed(self, wiring: Wiring, flushed: bool) -> Getter:
        raise NotImplementedError


class SourceTable(Table):
    """The latest value of each key of a stream. It gets a store only when something needs one."""

    def __init__(self, materialize: Callable[[], StoreSpec]) -> None:
        super().__init__(None)
        self._materialize = materialize

    def _enable_upstream(self, force: bool) -> bool:
        return force and bool(self._upstream_stores())

    def _upstream_stores(self) -> list[str]:
        self.spec = self._materialize()
        return [self.spec.name]

    def build(self, wiring: Wiring) -> Step:
        """Build the step that turns each record into a `Change`."""
        output, task = self.output(wiring), wiring.task
        in_order = wiring.is_sorted and wiring.node.order == "results" and not self.versioned
        get = self.getter(wiring, False) if in_order and self.spec else None

        def step(key: Any, value: Any, time: int) -> None:
            if key is None:
                task.drop("a table needs a key")
                return
            if get is not None and time < task.stream_time:
                _, updated = get(key, None) or NO_ENTRY
                if time < task.result_time(time, updated):
                    report_overtaken(task, time)
            output(key, (value, None, True), time)

        return step


class MappedTable(Table):
    """A table that applies a function to each row of another. A result of None omits the row."""

    def __init__(
        self, parent: Table, function: Callable[[Any, Any], Any], spec: StoreSpec | None
    ) -> None:
        super().__init__(spec)
        self._parent = parent
        self._function = function

    @property
    def versioned(self) -> bool:
        """Whether the table's store is versioned or, if it has no store, whether its parent is."""
        return self._parent.versioned if self.spec is None else super().versioned

    def _enable_upstream(self, force: bool) -> bool:
        return self._parent.enable_old_values(force)

    def _upstream_stores(self) -> list[str]:
        return self._parent.lookup_stores()

    @property
    def is_final(self) -> bool:
        """See `Table`."""
        return self._parent.is_final and not self.versioned

    def _bind(self, wiring: Wiring) -> Callable[[Any, Any], Any]:  # noqa: ARG002
        function = self._function
        return lambda key, value: None if value is None else function(key, value)

    def _computed(self, wiring: Wiring, flushed: bool) -> Getter:
        get, compute = self._parent.getter(wiring, flushed), self._bind(wiring)

        def getter(key: Any, time: int | None) -> Entry | None:
            value, updated = get(key, time) or NO_ENTRY
            value = compute(key, value)
            return None if value is None else (value, updated)

        return getter

    def build(self, wiring: Wiring) -> Step:
        """Build the step that applies the function to each change."""
        output, compute = self.output(wiring), self._bind(wiring)
        needs_old = self.send_old and self.spec is None

        def step(key: Any, change: Change, time: int) -> None:
            new, old, latest = change
            output(key, (compute(key, new), compute(key, old) if needs_old else None, latest), time)

        return step


class FilteredTable(MappedTable):
    """The rows of another table that pass a predicate."""

    def __init__(
        self, parent: Table, predicate: Callable[[Any, Any], object], spec: StoreSpec | None
    ) -> None:
        super().__init__(parent, lambda key, value: value if predicate(key, value) else None, spec)
        self.send_old = parent.enable_old_values(False)

    def build(self, wiring: Wiring) -> Step:
        """Build the step that filters each change.

        If old values are available, it sends no tombstone for a row that was not in the filtered
        table.
        """
        if not self.send_old or self._parent.versioned:
            return super().build(wiring)
        output, compute = self.output(wiring), self._bind(wiring)
        get = None if self.spec is None else self.getter(wiring, False)
        is_new = get is None and wiring.node.name in wiring.task.new_filters

        def step(key: Any, change: Change, time: int) -> None:
            new, old, latest = change
            new, maybe_emitted = compute(key, new), is_new and old is not None
            old = compute(key, old) if get is None else value_of(get(key, None))
            if new is not None or old is not None or maybe_emitted:
                output(key, (new, old, latest), time)

        return step


class TransformedTable(MappedTable):
    """A table that applies a `ValueTransformer` to each row of another table."""

    def __init__(
        self, parent: Table, supplier: Callable[[], Any], stores: list[str], spec: StoreSpec | None
    ) -> None:
        super().__init__(parent, lambda _key, value: value, spec)
        self._supplier = supplier
        self._stores = stores

    def _upstream_stores(self) -> list[str]:
        return [*super()._upstream_stores(), *self._stores]

    def _bind(self, wiring: Wiring) -> Callable[[Any, Any], Any]:
        transformer, task = instantiate(self._supplier, wiring), wiring.task

        def compute(key: Any, value: Any) -> Any:
            task.timestamp = max(timestamp_of(task.row), 0)
            return finished("transform", transformer.transform(key, value))

        return compute


class JoinedTable(Table):
    """Two tables joined by key."""

    def __init__(
        self,
        sides: tuple[Table, Table],
        joiner: Callable[[Any, Any], Any],
        required: tuple[bool, bool],
        spec: StoreSpec | None,
        *,
        same_windows: bool,
    ) -> None:
        """`required` says, for the left and the right table, whether a result needs its row."""
        super().__init__(spec)
        self._sides = sides
        self._joiner = joiner
        self._required = self._needs_left, self._needs_right = required
        self._holds = same_windows and all(side.is_final for side in sides)

    @property
    def is_final(self) -> bool:
        """See `Table`."""
        return self._holds and not self.versioned

    def enable_old_values(self, force: bool) -> bool:  # noqa: ARG002
        """Make updates include the old value. As in Java, both inputs then send old values too."""
        self.send_old = all([side.enable_old_values(True) for side in self._sides])  # noqa: C419
        return True

    def _upstream_stores(self) -> list[str]:
        return [name for side in self._sides for name in side.lookup_stores()]

    def _joined(self, left: Any, right: Any) -> Any:
        if left is None and (self._needs_left or right is None):
            return None
        return None if right is None and self._needs_right else self._joiner(left, right)

    def _computed(self, wiring: Wiring, flushed: bool) -> Getter:
        getters = [side.getter(wiring, flushed) for side in self._sides]

        def getter(key: Any, _time: int | None) -> Entry | None:
            if flushed and self._holds and not wiring.task.shared[str(id(self))].has_passed(key):
                return None
            (left, left_time), (right, right_time) = (get(key, None) or NO_ENTRY for get in getters)
            value = self._joined(left, right)
            return None if value is None else (value, max(left_time, right_time))

        return getter

    def side(self, index: int, wiring: Wiring) -> Step:
        """Build the step for changes of the left (0) or the right (1) table."""
        task, forward = wiring.task, wiring.forward
        get = self._sides[1 - index].getter(wiring, True)
        needs_other, versioned = self._required[1 - index], self._sides[index].versioned
        joined = self._joined if index == 0 else lambda this, other: self._joined(other, this)
        final = self._final_join(wiring, 1 - index, get) if self._holds else None

        def step(key: Any, change: Change, time: int) -> None:
            new, old, latest = change
            if versioned and not latest:
                task.drop("it is not the latest version of its row")
                return
            had_result = final is not None and final.has_passed(key) and not self._required[index]
            if final and ((new is None and old is None) or final.hold(key)):
                return
            other, other_time = get(key, None) or NO_ENTRY
            if other is None and (needs_other or (new is None and old is None)):
                return
            if had_result and other is not None:
                task.warn("A joined window is emitted again, because one side's row came late")
            previous = joined(old, other) if self.send_old else None
            forward(key, (joined(new, other), previous, latest), task.result_time(time, other_time))

        return step

    def _final_join(self, wiring: Wiring, index: int, get: Getter) -> FinalJoin:
        """Return the task's `FinalJoin`, which will look up the side `index` with `get`."""
        task, name = wiring.task, str(id(self))
        getters: dict[int, Getter] = task.shared.setdefault(f"{name}:getters", {})
        getters[index] = get

        def emit(key: Any, is_new: Callable[[], bool]) -> None:
            left, left_time = getters[0](key, None) or NO_ENTRY
            if left is None and self._needs_left:
                return
            right, right_time = getters[1](key, None) or NO_ENTRY
            if (right is None and (self._needs_right or left is None)) or not is_new():
                return
            first, last = sorted((left_time, right_time))
            time = last if left is None or right is None else task.result_time(first, last)
            wiring.forward(key, (self._joiner(left, right), None, True), time)

        if name not in task.shared:
            task.shared[name] = FinalJoin(wiring, emit)
        join: FinalJoin = task.shared[name]
        return join


def to_stream(wiring: Wiring) -> Step:
    """Forward each change's new value."""
    forward = wiring.forward

    def step(key: Any, change: Change, time: int) -> None:
        new, _, _ = change
        forward(key, new, time)

    return step
