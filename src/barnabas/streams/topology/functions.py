"""Checks of users' functions, so that a common mistake gets a message that names it."""

import dis
import inspect
import re
from annotationlib import Format
from collections.abc import Callable
from types import AsyncGeneratorType, CoroutineType, FunctionType
from typing import Any, Final, NoReturn, TypeAlias

from barnabas.streams.topology.errors import ProgramError
from barnabas.streams.topology.names import check_function

Function: TypeAlias = Callable[..., Any]

UNAWAITED_TYPES: Final = frozenset({CoroutineType, AsyncGeneratorType})
"""The result types of async functions that do nothing until awaited. A future is not one."""
_MUTATORS: Final = frozenset(
    {"add", "append", "discard", "extend", "insert", "remove", "sort", "subtract", "update"}
)


def is_async(function: object) -> bool:
    """Whether `function` is an `async def`, or an object whose `__call__` is one."""
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(
        type(function).__call__
    )


def check_arity(what: str, function: Function, parameters: str) -> None:
    """Raise `TypeError` unless `function` accepts `parameters`, such as "key, value"."""
    check_function(what, function)
    try:
        # Annotations are not evaluated, because they may name classes that are never imported.
        signature = inspect.signature(
            function, follow_wrapped=False, annotation_format=Format.STRING
        )
    except TypeError, ValueError:
        # Many built-in functions have no signature.
        return
    try:
        signature.bind(*parameters.replace(",", " ").split())
    except TypeError:
        name = getattr(function, "__name__", type(function).__name__)
        raise TypeError(
            f"{what} is called with the arguments ({parameters}), but {name} takes "
            f"({', '.join(signature.parameters)})."
        ) from None


def check_sync(what: str, function: Function, parameters: str) -> None:
    """As `check_arity`, and also raise `TypeError` for an `async def`."""
    check_function(what, function)
    if is_async(function):
        raise TypeError(f"{what} cannot be async. Await in an earlier map_values of a stream.")
    check_arity(what, function, parameters)


def refuse_coroutine(what: str, result: Any, remedy: str = "") -> NoReturn:
    """Raise `ProgramError` for an awaitable that nothing is going to await."""
    if type(result) is CoroutineType:
        result.close()
    raise ProgramError(
        f"{what} returned a {type(result).__name__} that would never be awaited. "
        + (remedy or "It cannot be async: await in an async map_values step of a stream.")
    )


def finished(what: str, result: Any) -> Any:
    """Return the result of a user's function, or raise `ProgramError` if it is a coroutine."""
    if type(result) in UNAWAITED_TYPES:
        refuse_coroutine(what, result)
    return result


def plain(what: str, function: Function, parameters: str) -> Function:
    """Check `function` with `check_sync`, and wrap it to raise if it returns a coroutine."""
    check_sync(what, function, parameters)

    def call(*arguments: Any) -> Any:
        result = function(*arguments)
        if type(result) in UNAWAITED_TYPES:
            refuse_coroutine(what, result)
        return result

    return call


def folding(what: str, function: Function, parameters: str) -> Function:
    """Check a user's function that returns a new aggregate, and guard against a missing `return`.

    An aggregate of None deletes its key, so a function that lacks its `return` would silently
    delete every key. If the function's code looks like that, it is wrapped to raise `ProgramError`
    for None. Other functions are returned unwrapped. No check for coroutines is needed here,
    because the store rejects them.
    """
    check_sync(what, function, parameters)
    if not _may_lack_return(function):
        return function

    def call(*arguments: Any) -> Any:
        result = function(*arguments)
        if result is None:
            raise ProgramError(
                f"{what} must return the new aggregate, but {function.__name__} has no `return` "
                "of a value and gave None. Return the aggregate after changing it."
            )
        return result

    return call


def _may_lack_return(function: Function) -> bool:
    """Whether the function's code suggests that its author forgot to return a value."""
    function = getattr(function, "__func__", function)
    if not isinstance(function, FunctionType):
        return False
    code = list(dis.get_instructions(function))
    returns = [i for i, each in enumerate(code) if each.opname.startswith("RETURN_")]
    sources = [code[i] if code[i].opname == "RETURN_CONST" else code[i - 1] for i in returns]
    # Look for a lambda such as `lambda key, value, seen: seen.append(value)`.
    if function.__name__ == "<lambda>":
        branches = any("JUMP" in each.opname for each in code[-3:])
        calls = all(each.opname.startswith("CALL") for each in sources) and not branches
        methods = [each.argval for each in code if each.opname in ("LOAD_METHOD", "LOAD_ATTR")]
        return calls and bool(methods) and not _MUTATORS.isdisjoint(methods)
    if not all(each.opname.endswith("_CONST") and each.argval is None for each in sources):
        return False
    try:
        return re.search(r"(?m)^[^#\n]*(^|:)\s*return\b", inspect.getsource(function)) is None
    except OSError:
        return any(each.opname.startswith(("STORE_", "CALL")) for each in code)
