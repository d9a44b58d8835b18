"""Inspects the functions and listeners that an application passes in.

One that could never do its work is refused when it is passed. Otherwise it would be skipped in
silence, or its error would count against every record. A hook with the wrong parameters only gets a
warning: it may never be needed, and its call fails loudly.
"""

import inspect
import re
from collections.abc import Callable
from difflib import get_close_matches
from typing import Any

from barnabas.telemetry import get_logger

_log = get_logger("barnabas.client")

LISTENER_METHODS = ("on_assigned", "on_revoked", "on_lost")
_OF_OTHER_CLIENTS = re.compile("on_?(partitions?_?)?(assign(ed)?|revoked?|lost)", re.IGNORECASE)


def runs_on_loop(handler: Callable[..., Any]) -> bool:
    """Whether `handler` is a coroutine function, or an object with an async `__call__`."""
    call = getattr(handler, "__call__", None)  # noqa: B004 - that it can be called is not asked
    return inspect.iscoroutinefunction(handler) or inspect.iscoroutinefunction(call)


def check_arguments(name: str, function: Callable[..., Any], *arguments: str) -> None:
    """Raise `TypeError` unless `function` can be called with these positional arguments."""
    if not callable(function):
        raise TypeError(f"{name} is not callable")
    if hasattr(function, "__signature__"):  # a decorator may supply some of those parameters
        return
    try:
        signature = inspect.signature(function, follow_wrapped=False)
    except Exception:  # it is built in, or an annotation cannot be evaluated
        return
    try:
        signature.bind(*arguments)
    except TypeError as error:
        raise TypeError(f"{name} must take ({', '.join(arguments)}): {error}") from None


def _warn_of_arguments(name: str, hook: Callable[..., Any], *arguments: str) -> None:
    try:
        check_arguments(name, hook, *arguments)
    except TypeError as error:
        _log.warning("%s", error)


def check_plain(name: str, function: Callable[..., Any] | None, *arguments: str) -> None:
    """Raise `TypeError` unless `function` is None, or a call runs its body."""
    if function is not None:
        yields = inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)
        if yields or runs_on_loop(function) or not callable(function):
            raise TypeError(f"{name} must be a plain function")
        _warn_of_arguments(name, function, *arguments)


def check_listener(listener: object, base: type) -> None:
    """Raise `TypeError` if a method with another client's name would never run.

    A name that is only similar gets a warning. The methods that `listener` inherits from `base` do
    nothing, so they do not count.
    """
    if isinstance(listener, type):
        raise TypeError(f"listener: pass an instance of {listener.__name__}, not the class")
    own = []
    for name in LISTENER_METHODS:
        method = getattr(listener, name, None)
        if method is not None and getattr(method, "__func__", None) is not getattr(base, name):
            _warn_of_arguments(f"the listener's {name}", method, "partitions")
            own.append(name)
    members = {name: inspect.getattr_static(listener, name, None) for name in dir(listener)}
    methods = [inspect.unwrap(each) for each in members.values() if inspect.isfunction(each)]
    called = {
        name for each in filter(inspect.isfunction, methods) for name in each.__code__.co_names
    }
    others = [name for name in members if name[0] != "_" and name not in LISTENER_METHODS]
    for name in others:
        short = re.sub("partitions?_?", "", name.lower())
        near = get_close_matches(short, LISTENER_METHODS, 1, 0.8) if short[:2] == "on" else []
        if near and near[0] not in own and callable(getattr(listener, name, None)):
            if _OF_OTHER_CLIENTS.fullmatch(name) and not (own and name in called):
                raise TypeError(f"listener: {name} would never be called: name it {near[0]}")
            _log.warning("listener: the consumer never calls %s: did you mean %s?", name, near[0])
    if not own and (others or not isinstance(listener, base)):
        text = f"listener: {listener!r} has none of {', '.join(LISTENER_METHODS)}"
        if not any(hasattr(listener, name) for name in LISTENER_METHODS):
            raise TypeError(text)
        _log.warning("%s", text)
