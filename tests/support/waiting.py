"""The one way for a test to wait in real time.

A test waits for a condition, never for a duration. The limit is long, because it only has to end a
test that is already lost: a busy machine can stall a process for many seconds. Tests in the
simulator wait in virtual time instead, through their world.

This module needs only the standard library, so the programs of other people's clients use it too.
"""

import asyncio
import inspect
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, TypeVar

T = TypeVar("T")
Subject = str | Callable[[], object]
"""What is waited for. A function is called only on failure, so it can report the last state."""
Errors = type[Exception] | tuple[type[Exception], ...]

PATIENCE_S = 180
"""The time-out of anything whose expiry is not the subject of the test."""
PAUSE_S = 0.05


def _pauses(what: Subject, seconds: float, longest: float) -> Iterator[float]:
    """Pauses that grow, so that a quick result is seen quickly and a slow one costs little."""
    deadline, pause = time.monotonic() + seconds, 0.002
    yield 0
    while time.monotonic() < deadline:
        yield min(pause, longest)
        pause = min(pause * 1.5, longest)
    raise AssertionError(f"waited {seconds:g} s for {what() if callable(what) else what}")


def attempts(
    what: Subject, *, seconds: float = PATIENCE_S, pause: float = PAUSE_S
) -> Iterator[None]:
    """Repeat the body of a `for` loop until it leaves the loop.

    `pause` is the longest time between two attempts; give 0 if the body blocks by itself.
    Raises `AssertionError` after `seconds`.
    """
    for each in _pauses(what, seconds, pause):
        time.sleep(each)
        yield


def eventually(
    look: Callable[[], T],
    what: Subject = "",
    *,
    ignoring: Errors = (),
    seconds: float = PATIENCE_S,
    pause: float = PAUSE_S,
) -> T:
    """Return the first true result of `look`. An error in `ignoring` counts as "not yet"."""
    results: list[object] = [None]
    tries = attempts(partial(_describe, what or repr(look), results), seconds=seconds, pause=pause)
    while True:
        next(tries)
        try:
            if found := look():
                return found
            results[0] = found
        except ignoring as error:
            results[0] = error


async def eventually_async(look: Callable[[], Any], what: Subject = "") -> None:
    """As `eventually`, without blocking the event loop. `look` may return an awaitable."""
    for pause in _pauses(what or repr(look), PATIENCE_S, PAUSE_S):
        await asyncio.sleep(pause)
        found = look()
        if await found if inspect.isawaitable(found) else found:
            return


def _describe(what: Subject, results: list[object]) -> str:
    return f"{what() if callable(what) else what}; the last result was {results[0]!r}"
