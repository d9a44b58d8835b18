"""Pickles an exception so that it keeps its class and its message.

The class matters because it decides whether a record is retried. Plain unpickling calls the
constructor with `args`. For most classes that define a constructor, that fails or changes the
message.
"""

from __future__ import annotations

import pickle
from collections.abc import Callable
from contextlib import suppress


def pickle_error(error: BaseException, substitute: Callable[[str], BaseException]) -> bytes:
    """Pickle `error` in a form that is known to unpickle.

    If no form does, for example because the class can't be imported, `substitute(message)` is
    pickled instead.
    """
    text, inexact = _text(error), []
    for form in (error, _Parts(error)):
        with suppress(Exception):
            copy = pickle.loads(data := pickle.dumps(form))
            if type(copy) is type(error) and _text(copy) == text:
                return data
            if isinstance(copy, BaseException) and _text(copy):
                inexact.append(data)
    return (
        inexact[0] if inexact else pickle.dumps(substitute(f"{type(error).__qualname__}: {text}"))
    )


def _text(error: BaseException) -> str | None:
    with suppress(Exception):
        return str(error)
    return None


class _Parts:
    """A wrapper that unpickles as the exception, without calling the constructor of its class."""

    def __init__(self, error: BaseException) -> None:
        self._error = error

    def __reduce__(self) -> tuple[Callable[..., BaseException], tuple[object, ...]]:
        error = self._error
        args = list(map(_picklable, error.args))
        if isinstance(error, BaseExceptionGroup):
            args = [error.message, list(map(_Parts, error.exceptions))]
        state = {name: _picklable(value) for name, value in vars(error).items()}
        return _assemble, (type(error), args, state)


def _picklable(value: object) -> object:
    try:
        pickle.loads(pickle.dumps(value))
    except Exception:
        return repr(value)
    return value


def _assemble(
    kind: type[BaseException], args: list[object], state: dict[str, object]
) -> BaseException:
    base = next(
        k for k in kind.__mro__ if issubclass(k, BaseException) and k.__module__ == "builtins"
    )
    error = base.__new__(kind, *args)
    base.__init__(error, *args)
    vars(error).update(state)
    return error
