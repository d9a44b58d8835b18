"""Decides whether plain steps see the event loop on whose thread they run.

Code that starts a task needs to see it. Django's ORM and `asyncio.run` refuse to work if they do.
Both kinds make the same call to asyncio, so the setting `steps.event.loop` chooses beforehand.

Its default, `auto`, leaves the program's own loop visible. For a loop that Streams has started, it
guesses from the names in the steps' code and in the libraries that it calls. Released programs
depend on this guess, so it must not change: the remedy for a wrong guess is the setting. The first
rule that applies decides:

1. The user's own code asks for the loop, or DJANGO_ALLOW_ASYNC_UNSAFE is set: it is visible.
2. A step uses Django's ORM, or runs a loop of its own: it is hidden.
3. A library asks for the loop: it is visible.
4. It is hidden only if the ORM is imported, which a step may reach in ways that names do not show.
"""

import asyncio
import os
import sys
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from inspect import getattr_static, iscoroutinefunction
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any, Final, NamedTuple

from barnabas.streams.deployment.source_hash import unwrapped, used_functions, variables
from barnabas.streams.topology.config import TaskConfig
from barnabas.streams.topology.graph import ProcessorNode, SinkNode, SourceNode
from barnabas.streams.topology.plan import TopologyPlan

_LOOP_FUNCTIONS: Final = ("create_task", "ensure_future", "get_running_loop", "get_event_loop")
_CALLED_BY_STREAMS: Final = ("init", "process", "close", "serialize", "deserialize")
_NOT_SEARCHED: Final = {"barnabas", "django", *sys.stdlib_module_names} - {"__main__"}
_ORM: Final = "django.db"
_MAX_USES: Final = 5_000


class _Use(NamedTuple):
    """A value that some code refers to, all names in that code, and a method's `self`."""

    value: Any
    names: tuple[str, ...] = ()
    owner: object = None


def hides_loop(
    setting: str, plan: TopologyPlan, config: TaskConfig, *, shares_loop: bool = False
) -> bool:
    """Whether to hide the event loop from plain functions. `setting` is `steps.event.loop`."""
    if setting == "auto":
        return not shares_loop and _guesses_hidden(plan, config)
    return setting == "hidden"


def _guesses_hidden(plan: TopologyPlan, config: TaskConfig) -> bool:
    if os.environ.get("DJANGO_ALLOW_ASYNC_UNSAFE"):
        return False
    steps = [each for each in _functions(plan, config) if not iscoroutinefunction(each)]
    if any(map(_asks_for_loop, used_functions(*steps))):
        return False
    reached = list(_reached(steps))
    functions = [each for each in reached if type(each) is FunctionType]
    if any(str(type(each).__module__).startswith(_ORM) for each in reached):
        return True
    if any(map(_blocks, functions)):
        return True
    # A library that catches RuntimeError only tests for a loop.
    needs = any(_asks_for_loop(f) and "RuntimeError" not in f.__code__.co_names for f in functions)
    return _ORM in sys.modules and not needs


def _functions(plan: TopologyPlan, config: TaskConfig) -> Iterator[object]:
    yield config.default_timestamp_extractor, config.default_key_serde, config.default_value_serde
    for stage in ("deserialization", "processing", "production"):
        yield getattr(config, f"{stage}_exception_handler")
    for sub in (*plan.subtopologies.values(), *plan.global_subtopologies.values()):
        for node in sub.nodes:
            if isinstance(node, ProcessorNode):
                yield node.meaning.function or node.operator
            elif isinstance(node, SourceNode):
                yield node.timestamp_extractor, node.key, node.value
            elif isinstance(node, SinkNode):
                yield node.topic, node.route, node.key, node.value


def _uses_asyncio(function: FunctionType, *wanted: str) -> bool:
    names = function.__code__.co_names
    # A function of the user's may be called `create_task` too.
    return any(
        "asyncio" in names or function.__globals__.get(name) is getattr(asyncio, name)
        for name in wanted
        if name in names
    )


def _asks_for_loop(function: FunctionType) -> bool:
    if iscoroutinefunction(function) or "run_until_complete" in function.__code__.co_names:
        return False
    return _uses_asyncio(function, *_LOOP_FUNCTIONS)


def _blocks(function: FunctionType) -> bool:
    """Whether a function runs an event loop, or sets Django up."""
    names = set(function.__code__.co_names)
    if {"run_until_complete", "async_to_sync", _ORM} & names or {"django", "setup"} <= names:
        return True
    return _uses_asyncio(function, "run", "Runner") and not _uses_asyncio(function, "create_task")


def _reached(steps: list[object]) -> Iterator[object]:
    """Yield the values that the steps refer to, directly or through other plain functions."""
    queue = deque(_Use(each, _CALLED_BY_STREAMS) for each in unwrapped(tuple(steps)))
    seen: set[object] = set()
    while queue and len(seen) < _MAX_USES:
        value, names, owner = use = queue.popleft()
        is_function = type(value) is FunctionType
        if is_function and (iscoroutinefunction(value) or not _is_searched(value.__module__)):
            continue
        if (key := (id(value), id(owner), is_function or names)) not in seen:
            seen.add(key)
            yield value
            with suppress(Exception):  # An odd object must not stop the start.
                queue.extend(_uses(use))


def _uses(use: _Use) -> Iterator[_Use]:
    """Yield what a value refers to. `isinstance` is avoided, because it makes a lazy proxy load."""
    value, kind = use.value, type(use.value)
    if kind is FunctionType:
        names = tuple(_names(value.__code__))
        found = [value.__globals__.get(name, sys.modules.get(name)) for name in names]
        yield from (_Use(each, names) for each in (use.owner, *found, *variables(value).values()))
    elif kind in (MethodType, classmethod, staticmethod):
        yield _Use(value.__func__, owner=getattr(value, "__self__", use.owner))
    elif kind is partial:
        yield from (_Use(each, use.names) for each in (value.func, *value.args))
    else:
        defined = value if issubclass(kind, type) else kind
        if _is_searched(value.__name__ if kind is ModuleType else defined.__module__):
            called = ("__init__", *_CALLED_BY_STREAMS) if defined is value else ("__call__",)
            for name in (*use.names, *called):
                yield _Use(getattr_static(value, name, None), use.names, value)


def _is_searched(module: object) -> bool:
    return str(module).partition(".")[0] not in _NOT_SEARCHED


def _names(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names(constant)
