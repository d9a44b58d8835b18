"""Interprets the values of the settings `key.serializer`, `value.deserializer` and so on.

A value is either an object with a `serialize` or `deserialize` method, or a plain function.
"""

import inspect
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from barnabas.serialization.base import Context
from barnabas.telemetry import get_logger

_EXAMPLES: Final = "an object such as barnabas.serialization.Json(), or a function"


class Conversion(NamedTuple):
    """How a client calls the serializer or deserializer of its keys or values.

    It can be pickled if the user's object or function can.
    """

    call: Callable[..., Any]
    plain: bool
    """Whether `call` is a plain function, which takes only the value or bytes and no context."""
    waits: Callable[[Any, Context], bool] | None
    """The object's `serialize_waits` or `deserialize_waits` method, if any (see `base.Waits`)."""


def conversion(setting: str, given: object) -> Conversion | None:
    """Return the `Conversion` for the value `given` of `setting`, or None if that value is None.

    Raises `ValueError` if the value can't be used as a serializer or deserializer.
    """
    if given is None:
        return None
    method = "serialize" if setting.endswith(".serializer") else "deserialize"
    if isinstance(given, str):
        raise ValueError(f"{setting} takes {_EXAMPLES}, not the name of a class: {given!r}")
    found = getattr(given, method, None)
    if isinstance(given, type) and found is not None:
        raise ValueError(f"{setting} takes an object: {given.__name__}(), not {given.__name__}")
    if inspect.iscoroutinefunction(found or given):
        if method == "serialize":
            raise ValueError(f"{setting} is never awaited, so it cannot be a coroutine function")
        text = "%s is a coroutine function: the application must await each result itself"
        get_logger("barnabas.client").warning(text, setting)
    code, first = getattr(found, "__code__", None), int(inspect.ismethod(found))
    if inspect.iscode(code) and code.co_argcount > first and code.co_varnames[first] == "topic":
        raise ValueError(
            f"{setting}: {method} takes (value, context), not kafka-python's topic first"
        )
    if found is not None:
        return Conversion(found, False, getattr(given, f"{method}_waits", None))
    if callable(given):
        return Conversion(given, True, None)
    raise ValueError(f"{setting} takes {_EXAMPLES}, not {given!r}")
