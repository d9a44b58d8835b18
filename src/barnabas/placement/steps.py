"""Long computations as generators that pause, so that they need not block the event loop.

Such a generator (`Steps`) yields None after each small piece of work, called a *step*, and returns
its result. The caller decides whether to let other work run between steps.
"""

from collections.abc import Awaitable, Callable, Generator, Iterable
from typing import Any, Final, TypeAlias, TypeVar

T = TypeVar("T")
Steps: TypeAlias = Generator[None, None, T]
Pace: TypeAlias = Callable[[Steps[Any]], Awaitable[Any]]
"""Spreads steps over many iterations of the event loop, and returns their result."""

#: How many partitions or records one step handles, which takes up to 0.2 ms.
STEP: Final = 16
#: How many steps `paced` runs before its first pause. This is enough for a change of 64 records.
UNPAUSED_STEPS: Final = 24


def collect(items: Iterable[T]) -> Steps[list[T]]:
    """Collect a lazily computed iterable into a list, pausing after every `STEP` items."""
    found = []
    for item in items:
        found.append(item)
        if not len(found) % STEP:
            yield
    return found


def finish(steps: Steps[T]) -> T:
    """Run the steps without pausing and return their value."""
    try:
        while True:
            next(steps)
    except StopIteration as done:
        value: T = done.value
        return value


async def paced(steps: Steps[T], pace: Pace | None) -> T:
    """Run the steps and return their result.

    The first `UNPAUSED_STEPS` run immediately, and the rest through `pace`.
    """
    value: T
    try:
        for _ in range(UNPAUSED_STEPS):
            next(steps)
    except StopIteration as done:
        value = done.value
    else:
        value = finish(steps) if pace is None else await pace(steps)
    return value
