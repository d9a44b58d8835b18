"""Steps that keep no state. Each may also be an `async def`."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Sequence
from typing import Any, Final, Literal, TypeAlias

from barnabas.topology.engine.task import Wiring
from barnabas.topology.graph import Operator, SinkNode, Step
from barnabas.topology.names import check_function
from barnabas.topology.operators.deferred import AsyncStep

Function: TypeAlias = Callable[..., Any]
Kind: TypeAlias = Literal[
    "filter", "filter_not", "map", "map_values", "select_key", "flat_map", "flat_map_values", "peek"
]

DEFAULT_CONCURRENCY: Final = 16


def _filter(function: Function, forward: Step) -> Step:
    return lambda key, value, time: function(key, value) and forward(key, value, time)


def _filter_not(function: Function, forward: Step) -> Step:
    return lambda key, value, time: function(key, value) or forward(key, value, time)


def _map_values(function: Function, forward: Step) -> Step:
    return lambda key, value, time: forward(key, function(key, value), time)


def _select_key(function: Function, forward: Step) -> Step:
    return lambda key, value, time: forward(function(key, value), value, time)


def pair(result: Any) -> tuple[Any, Any]:
    """The key and value that a user's function returned."""
    if not isinstance(result, tuple | list) or len(result) != 2:
        raise TypeError(f"The function must return (key, value), not a {type(result).__name__}")
    return result[0], result[1]


def _map(function: Function, forward: Step) -> Step:
    def step(key: Any, value: Any, time: int) -> None:
        result = function(key, value)
        key, value = result if type(result) is tuple else pair(result)
        forward(key, value, time)

    return step


def _flat_map(function: Function, forward: Step) -> Step:
    def step(key: Any, value: Any, time: int) -> None:
        for result in function(key, value):
            forward(*pair(result), time)

    return step


def _flat_map_values(function: Function, forward: Step) -> Step:
    def step(key: Any, value: Any, time: int) -> None:
        for result in function(key, value):
            forward(key, result, time)

    return step


def _peek(function: Function, forward: Step) -> Step:
    def step(key: Any, value: Any, time: int) -> None:
        function(key, value)
        forward(key, value, time)

    return step


_STEPS: Final[dict[Kind, Callable[[Function, Step], Step]]] = {
    "filter": _filter,
    "filter_not": _filter_not,
    "map": _map,
    "map_values": _map_values,
    "select_key": _select_key,
    "flat_map": _flat_map,
    "flat_map_values": _flat_map_values,
    "peek": _peek,
}


def is_async(function: object) -> bool:
    """Whether it is an `async def`, or an object whose `__call__` is."""
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(
        type(function).__call__
    )


def check_sync(what: str, *functions: object) -> None:
    """Raise `TypeError` unless all are plain functions."""
    for function in functions:
        check_function(what, function)
        if is_async(function):
            raise TypeError(f"{what} cannot be async. Await in an earlier map_values of a stream.")


def stateless(kind: Kind, function: Function, concurrency: int | None, with_key: bool) -> Operator:
    """The operator of a user's function, which takes key and value, or only the value."""
    check_function(f"The argument of {kind}", function)
    call = function if with_key else lambda _key, value: function(value)
    if concurrency is None and not is_async(function):
        if kind == "map_values" and not with_key:
            return lambda wiring: _map_value(function, wiring.forward)
        return lambda wiring: _STEPS[kind](call, wiring.forward)
    limit = DEFAULT_CONCURRENCY if concurrency is None else concurrency
    if limit < 1:
        raise ValueError(f"concurrency must be at least 1, not {limit}.")
    return lambda wiring: AsyncStep(wiring, call, _STEPS[kind], limit).step


def _map_value(function: Function, forward: Step) -> Step:
    return lambda key, value, time: forward(key, function(value), time)


def pass_through(wiring: Wiring) -> Step:
    """Forward every record."""
    return wiring.forward


def null_key_filter(sink: SinkNode) -> Operator:
    """Leave out records without a key, unless a join behind the repartition topic wants them."""

    def build(wiring: Wiring) -> Step:
        forward = wiring.forward
        if sink.keeps_null_keys:
            return forward
        return lambda key, value, time: key is None or forward(key, value, time)

    return build


def branch(branches: Sequence[tuple[Function, str]]) -> Operator:
    """Pass each record to the first child whose predicate holds."""

    def build(wiring: Wiring) -> Step:
        children = [(predicate, wiring.children[name]) for predicate, name in branches]

        def step(key: Any, value: Any, time: int) -> None:
            for predicate, child in children:
                if predicate(key, value):
                    child(key, value, time)
                    return

        return step

    return build
