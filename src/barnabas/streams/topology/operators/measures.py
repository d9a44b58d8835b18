"""The built-in aggregations. As in SQL, they ignore None, and give no result without a value."""

from collections.abc import Callable
from numbers import Number
from operator import add
from typing import Any, Final

from barnabas.streams.topology.functions import Function, plain
from barnabas.streams.topology.operators.aggregates import Aggregation

COUNT: Final = Aggregation(
    int,
    lambda _key, _value, count: count + 1,
    lambda _key, one, other: one + other,
    lambda _key, _value, count: count - 1,
    name="count",
)


def _measure(
    name: str,
    of: Function | None,
    single: Callable[[Any], Any] | None,
    combine: Callable[[Any, Any], Any],
) -> Aggregation:
    """Build an aggregation from two functions.

    `single` turns one value into an aggregate, unless it is one already. `combine` merges two.
    """
    select = None if of is None else plain("The selector of an aggregation", of, "value")

    def merge(_key: Any, one: Any, other: Any) -> Any:
        return other if one is None else combine(one, other)

    def fold(key: Any, value: Any, so_far: Any) -> Any:
        if select is not None and value is not None:
            value = select(value)
        return so_far if value is None else merge(key, so_far, single(value) if single else value)

    return Aggregation(lambda: None, fold, merge, name=name, select=select)


def number(value: Any) -> Any:
    """Return the value as a number, or raise `TypeError` if it cannot be summed."""
    if type(value) not in (int, float) and not isinstance(value, Number):
        raise TypeError(f"sum and mean need numbers, not a {type(value).__name__}")
    return value + 0


def total(of: Function | None) -> Aggregation:
    """Return the aggregation that sums the values."""
    return _measure("sum", of, number, add)


def total_and_count(of: Function | None) -> Aggregation:
    """Return the aggregation that keeps [sum, count], from which a mean is computed."""
    return _measure(
        "mean", of, lambda value: [number(value), 1], lambda a, b: [a[0] + b[0], a[1] + b[1]]
    )


def extreme(choose: Callable[[Any, Any], Any], of: Function | None) -> Aggregation:
    """Return the aggregation that keeps one value. `choose` is `min` or `max`."""

    def combine(one: Any, other: Any) -> Any:
        try:
            return choose(one, other)
        except TypeError:  # JSON returns a stored tuple, such as (price, item), as a list
            return choose(_with_lists(one), _with_lists(other))

    return _measure(choose.__name__, of, None, combine)


def _with_lists(value: Any) -> Any:
    return list(map(_with_lists, value)) if isinstance(value, list | tuple) else value


def collected(of: Function | None) -> Aggregation:
    """Return the aggregation that lists the values in order of arrival."""
    return _measure("collect", of, lambda value: [value], add)
