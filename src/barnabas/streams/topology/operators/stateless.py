"""Steps that keep no state. The function of a filter, map or `peek` may be an `async def`."""

from collections.abc import AsyncGenerator, Callable, Coroutine, Mapping, Sequence
from typing import Any, Final, Literal, NoReturn, TypeAlias

from barnabas.streams.topology.engine.task import Wiring
from barnabas.streams.topology.functions import (
    UNAWAITED_TYPES,
    Function,
    check_arity,
    is_async,
    refuse_coroutine,
)
from barnabas.streams.topology.graph import Operator, SinkNode, Step
from barnabas.streams.topology.operators.deferred import AsyncOperator, AsyncStep

Kind: TypeAlias = Literal[
    "filter", "filter_not", "map", "map_values", "select_key", "flat_map", "flat_map_values", "peek"
]

DEFAULT_CONCURRENCY: Final = 16


def _refuse(result: object) -> NoReturn:
    remedy = "Make the function an `async def` that awaits it, or pass concurrency= to the step."
    refuse_coroutine("The function of a step", result, remedy)


def _truth(result: object) -> bool:
    if type(result) in UNAWAITED_TYPES or hasattr(result, "__await__"):
        _refuse(result)
    return bool(result)


def _filter(function: Function, forward: Step) -> Step:
    def step(key: Any, value: Any, time: int) -> None:
        result = function(key, value)
        if result is True or (result is not False and _truth(result)):
            forward(key, value, time)

    return step


def _filter_not(function: Function, forward: Step) -> Step:
    def step(key: Any, value: Any, time: int) -> None:
        result = function(key, value)
        if result is False or (result is not True and not _truth(result)):
            forward(key, value, time)

    return step


def _map_values(function: Function, forward: Step) -> Step:
    def step(key: Any, value: Any, time: int) -> None:
        if type(value := function(key, value)) in UNAWAITED_TYPES:
            _refuse(value)
        forward(key, value, time)

    return step


def _select_key(function: Function, forward: Step) -> Step:
    def step(key: Any, value: Any, time: int) -> None:
        if type(key := function(key, value)) in UNAWAITED_TYPES:
            _refuse(key)
        forward(key, value, time)

    return step


def _ready(result: Any) -> Any:
    if type(result) in UNAWAITED_TYPES:
        _refuse(result)
    return result


def pair(result: Any) -> tuple[Any, Any]:
    """Check that a user's function returned a (key, value) pair, and return it as a tuple."""
    if not isinstance(result, tuple | list) or len(result) != 2:
        kind = type(_ready(result)).__name__
        raise TypeError(f"The function must return (key, value), not a {kind}")
    key, value = result
    return _ready(key), _ready(value)


def _map(function: Function, forward: Step) -> Step:
    def step(key: Any, value: Any, time: int) -> None:
        result = function(key, value)
        key, value = result if type(result) is tuple else pair(result)
        if type(key) in UNAWAITED_TYPES or type(value) in UNAWAITED_TYPES:
            pair(result)
        forward(key, value, time)

    return step


def _flat_map(function: Function, forward: Step) -> Step:
    def step(key: Any, value: Any, time: int) -> None:
        for result in _ready(function(key, value)):
            forward(*pair(result), time)

    return step


def _flat_map_values(function: Function, forward: Step) -> Step:
    def step(key: Any, value: Any, time: int) -> None:
        for result in _ready(function(key, value)):
            if type(result) in UNAWAITED_TYPES:
                _refuse(result)
            forward(key, result, time)

    return step


def _peek(function: Function, forward: Step) -> Step:
    def step(key: Any, value: Any, time: int) -> None:
        result = function(key, value)
        # `isinstance` also catches the coroutine wrappers of libraries such as aiohttp. A future is
        # allowed, because its work has already started.
        if result is not None and isinstance(result, Coroutine | AsyncGenerator):
            _refuse(result)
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


def stateless(
    kind: Kind, function: Function, concurrency: int | None, with_key: bool, order_by_key: bool
) -> Operator:
    """Return the operator that applies a user's function.

    The function takes the key and the value if `with_key` is true, and otherwise only the value.
    """
    check_arity(f"The function of {kind}", function, "key, value" if with_key else "value")
    call = function if with_key else lambda _key, value: function(value)
    if concurrency is None and not is_async(function):
        if kind == "map_values" and not with_key:
            return lambda wiring: _map_value(function, wiring.forward)
        return lambda wiring: _STEPS[kind](call, wiring.forward)
    limit = DEFAULT_CONCURRENCY if concurrency is None else concurrency
    if limit < 1:
        raise ValueError(f"concurrency must be at least 1, not {limit}.")
    return AsyncOperator(lambda wiring: AsyncStep(wiring, call, _STEPS[kind], limit, order_by_key))


def _map_value(function: Function, forward: Step) -> Step:
    def step(key: Any, value: Any, time: int) -> None:
        if type(value := function(value)) in UNAWAITED_TYPES:
            _refuse(value)
        forward(key, value, time)

    return step


def with_headers(kind: Kind, function: Function) -> Operator:
    """Return the operator for a user's function that takes the key, the value and the headers."""

    def build(wiring: Wiring) -> Step:
        task = wiring.task
        return _STEPS[kind](lambda key, value: function(key, value, task.headers), wiring.forward)

    return build


def set_headers(function: Function) -> Operator:
    """Replace each record's headers."""

    def build(wiring: Wiring) -> Step:
        task, forward = wiring.task, wiring.forward

        def step(key: Any, value: Any, time: int) -> None:
            before = task.headers
            given = function(key, value, before)
            pairs = given.items() if isinstance(given, Mapping) else given
            task.headers = tuple((name, _header(name, data)) for name, data in pairs)
            try:
                forward(key, value, time)
            finally:
                task.headers = before

        return step

    return build


def _header(name: object, data: object) -> bytes | None:
    if not isinstance(name, str) or not isinstance(data, str | bytes | None):
        raise TypeError(f"A header is a str and bytes, text or None, not {name!r} and {data!r}")
    return data.encode() if isinstance(data, str) else data


def pass_through(wiring: Wiring) -> Step:
    """Forward every record."""
    return wiring.forward


def null_key_filter(sink: SinkNode) -> Operator:
    """Return the operator that drops records without a key before a repartition topic.

    It drops nothing if a step after the topic, such as a left join, needs those records.
    """

    def build(wiring: Wiring) -> Step:
        forward = wiring.forward
        if sink.keeps_null_keys:
            return forward

        def step(key: Any, value: Any, time: int) -> None:
            if key is None:
                wiring.task.drop("its new key is None")
            else:
                forward(key, value, time)

        return step

    return build


def branch(branches: Sequence[tuple[Function, str]]) -> Operator:
    """Return the operator that passes each record to the first child whose predicate is true."""

    def build(wiring: Wiring) -> Step:
        children = [(predicate, wiring.children[name]) for predicate, name in branches]

        def step(key: Any, value: Any, time: int) -> None:
            for predicate, child in children:
                if predicate(key, value):
                    child(key, value, time)
                    return

        return step

    return build
