"""`Measure`: the columns of `summarize`, which computes several aggregates in one store."""

import builtins
from collections.abc import Callable, Mapping
from typing import Any, Generic, Protocol, TypeVar

from barnabas.streams.topology.operators import measures
from barnabas.streams.topology.operators.aggregates import Aggregation

V = TypeVar("V")
V_contra = TypeVar("V_contra", contravariant=True)
A_co = TypeVar("A_co", covariant=True)


class Divisible(Protocol[A_co]):
    """A number whose mean is an `A_co`: a float for an int, and a `Decimal` for a `Decimal`."""

    def __truediv__(self, count: int, /) -> A_co: ...


class Measure(Generic[V_contra]):
    """One aggregate of `summarize`.

    `of` takes what to aggregate from a record's value. By default that is the value itself. As in
    SQL, None is left out, and a measure that has had only None is None.

    Example:
        price = lambda order: order["price"]
        orders.group_by_key().summarize({"orders": Measure.count(), "top": Measure.max(price)})
    """

    def __init__(self, _aggregation: Aggregation, /) -> None:
        self._aggregation = _aggregation

    @staticmethod
    def count() -> Measure[Any]:
        """Count the records."""
        return Measure(measures.COUNT)

    @staticmethod
    def sum(of: Callable[[V], object] | None = None) -> Measure[V]:
        """Sum the values. For `of` see `Measure`."""
        return Measure(measures.total(of))

    @staticmethod
    def mean(of: Callable[[V], object] | None = None) -> Measure[V]:
        """Average the values. For `of` see `Measure`."""
        return Measure(measures.total_and_count(of))

    @staticmethod
    def min(of: Callable[[V], object] | None = None) -> Measure[V]:
        """Keep the least value. For `of` see `Measure`."""
        return Measure(measures.extreme(builtins.min, of))

    @staticmethod
    def max(of: Callable[[V], object] | None = None) -> Measure[V]:
        """Keep the greatest value. For `of` see `Measure`."""
        return Measure(measures.extreme(builtins.max, of))

    @staticmethod
    def collect(of: Callable[[V], object] | None = None) -> Measure[V]:
        """List the values. For `of` see `Measure`."""
        return Measure(measures.collected(of))


class Summary:
    """Several measures as one aggregation. Its state is a dict with the state of each."""

    def __init__(self, named: Mapping[str, Measure[Any]]) -> None:
        pairs = named.items() if isinstance(named, Mapping) else ()
        if not pairs or not all(isinstance(n, str) and isinstance(m, Measure) for n, m in pairs):
            raise TypeError('summarize takes a dict of measures, such as {"n": Measure.count()}.')
        self._parts = {name: measure._aggregation for name, measure in pairs}
        self._empty = {name: 0 if p.name == "count" else None for name, p in self._parts.items()}
        self.means = [name for name, part in self._parts.items() if part.name == "mean"]
        ordered = sorted(self._parts.items())
        # The name lists the measures, so that a deployment refuses to mix them with others.
        role = ", ".join(f"{name}={part.name}" for name, part in ordered)
        parts = tuple(part for _, part in ordered)
        self.aggregation = Aggregation(dict, self._add, self._merge, name=role, parts=parts)

    def _add(self, key: Any, value: Any, so_far: dict[str, Any]) -> dict[str, Any]:
        so_far = self._empty | so_far
        return {name: part.add(key, value, so_far[name]) for name, part in self._parts.items()}

    def _merge(self, key: Any, one: dict[str, Any], other: dict[str, Any]) -> dict[str, Any]:
        merged = self._empty | one
        for name, part in self._parts.items():
            if part.merge is not None and other.get(name) is not None:
                merged[name] = part.merge(key, merged[name], other[name])
        return merged

    def result(self, state: dict[str, Any]) -> dict[str, Any]:
        """Return the row for a state, in which each mean is still a sum and a count."""
        return state | {n: state[n][0] / state[n][1] for n in self.means if state.get(n)}
