"""Inspects the handlers that an application passes in to be called for each record."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any


def runs_on_loop(handler: Callable[..., Any]) -> bool:
    """Whether `handler` is a coroutine function, or an object with an async `__call__`."""
    call = getattr(handler, "__call__", None)  # noqa: B004 - that it can be called is not asked
    return inspect.iscoroutinefunction(handler) or inspect.iscoroutinefunction(call)
