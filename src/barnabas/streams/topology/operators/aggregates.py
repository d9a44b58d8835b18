"""Aggregations without windows, of streams and of tables."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from barnabas.streams.topology.engine.task import Wiring
from barnabas.streams.topology.graph import Operator, Step
from barnabas.streams.topology.operators.stateless import pair
from barnabas.streams.topology.operators.tables import Table, live_at
from barnabas.streams.topology.rows import NO_ENTRY, Change
from barnabas.streams.topology.state.versioned import Versions


@dataclass(frozen=True, slots=True)
class Aggregation:
    """The functions of an aggregation. Without an initializer, it starts from the first value."""

    initializer: Callable[[], Any] | None
    add: Callable[[Any, Any, Any], Any]
    merge: Callable[[Any, Any, Any], Any] | None = None
    subtract: Callable[[Any, Any, Any], Any] | None = None
    name: str = "aggregate"
    select: Callable[[Any], Any] | None = None
    """The user's `of` function in a built-in aggregation. It selects the value to aggregate."""
    parts: tuple[Aggregation, ...] = ()
    """The aggregations that this one combines, if it is made by `summarize`."""

    @property
    def needs_order(self) -> bool:
        """Whether the final result can depend on the order of the records."""
        return any(each.name in ("aggregate", "collect") for each in self.parts or [self])

    @property
    def functions(self) -> tuple[object, ...]:
        """The functions that the user supplied."""
        if self.name != "aggregate":
            return tuple(each.select for each in self.parts or [self])
        return self.initializer, self.add, self.merge, self.subtract

    def first(self) -> Callable[[Any, Any], Any]:
        """Return a function that makes a new aggregate from the key and value of one record."""
        initializer, add = self.initializer, self.add
        if initializer is None:
            return lambda _key, value: value
        return lambda key, value: add(key, value, initializer())


def aggregate_stream(table: Table, aggregation: Aggregation) -> Operator:
    """Return the operator that folds each key's values into `table`."""

    def build(wiring: Wiring) -> Step:
        assert table.spec is not None
        rows, task = table.listen(wiring), wiring.task
        encode, get, put = task.stores[table.spec.name].keys.encode, rows.get, rows.put
        first, add = aggregation.first(), aggregation.add
        versioned, ttl = isinstance(rows, Versions), table.spec.ttl_ms
        simple = not versioned and ttl is None
        fold = (
            rows.folder(add, task.result_time, survives_errors=task.survives_errors)
            if simple
            else None
        )

        def step(key: Any, value: Any, time: int) -> None:
            if key is None or value is None:
                task.drop("an aggregation needs a key and a value")
                return
            stored = encode(key)
            if fold is not None and fold(stored, key, value, time):
                return
            entry = get(stored) if ttl is None else live_at(get(stored), ttl, task.trusted(time))
            if entry is not None:
                total, updated = entry
                if time < updated:
                    time = (
                        rows.next_time(stored, time)
                        if versioned
                        else task.result_time(time, updated)
                    )
                put(stored, add(key, value, total), time, key)
            elif versioned and not rows.accepts(time):
                task.metrics.dropped += 1
                message = "Dropped a record: it is older than the table's history retention"
                task.late(message, time, rows.horizon(), "raise history_retention=")
            else:
                put(stored, first(key, value), time, key)

        return step

    return build


def regroup(table: Table, selector: Callable[[Any, Any], Any]) -> Operator:
    """Turn a table's changes into subtractions from old groups and additions to new ones."""

    def build(wiring: Wiring) -> Step:
        forward, versioned = wiring.forward, table.versioned

        def select(key: Any, value: Any, count: bool) -> tuple[Any, Any]:
            """Return a row's group key and its value there, or two Nones for no group."""
            if value is None:
                return None, None
            key, value = pair(selector(key, value))
            if key is None and count:
                wiring.task.drop("its new key is None")
            return (None, None) if key is None or value is None else (key, value)

        def step(key: Any, change: Change, time: int) -> None:
            new, old, latest = change
            if versioned and not latest:
                return
            (new_key, new), (old_key, old) = select(key, new, True), select(key, old, False)
            if new is not None and old is not None and _same_key(new_key, old_key):
                forward(new_key, (new, old), time)
                return
            if old is not None:
                forward(old_key, (None, old), time)
            if new is not None:
                forward(new_key, (new, None), time)

        return step

    return build


def _same_key(one: Any, other: Any) -> bool:
    """Whether two keys are equal and can be expected to serialize to the same bytes.

    Equal keys with different bytes are separate groups. Examples are 1 and 1.0, or dicts with their
    fields in different orders.
    """
    if type(one) is not type(other) or one != other:
        return False
    return (
        type(one) in (str, int, bytes)
        or type(one).__repr__ is object.__repr__  # type: ignore[comparison-overlap]
        or repr(one) == repr(other)
    )


def aggregate_table(table: Table, aggregation: Aggregation) -> Operator:
    """Return the operator that subtracts each old value from its group, and adds each new one."""

    def build(wiring: Wiring) -> Step:
        assert table.spec is not None
        rows = table.listen(wiring)
        encode = wiring.task.stores[table.spec.name].keys.encode
        first, subtract = aggregation.first(), aggregation.subtract
        assert subtract is not None

        def step(key: Any, values: tuple[Any, Any], time: int) -> None:
            (new, old), stored = values, encode(key)
            total, stored_time = rows.get(stored) or NO_ENTRY
            if old is not None and total is not None:
                total = subtract(key, old, total)
            if new is not None:
                total = first(key, new) if total is None else aggregation.add(key, new, total)
            if time < stored_time and table.versioned:
                time = rows.next_time(stored, time)
            elif time < stored_time:
                time = wiring.task.result_time(time, stored_time)
            rows.put(stored, total, time, key)

        return step

    return build
