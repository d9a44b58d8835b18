"""Tries alternatives in turn, without waiting for the timeout of one that is silent."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from barnabas.client.channel import OVERDUE_MS
from barnabas.client.errors import ClientError

Result = TypeVar("Result")
STAGGER_MS: Final = 1.1 * OVERDUE_MS


def in_background(work: Awaitable[Result]) -> asyncio.Task[Result]:
    """Start a task whose error asyncio does not log, even if all who awaited it have left."""
    task = asyncio.ensure_future(work)
    task.add_done_callback(lambda done: done.cancelled() or done.exception())
    return task


async def first_success(
    first: Awaitable[Result],
    another: Callable[[], Awaitable[Result] | None],
    stagger_ms: float = STAGGER_MS,
) -> Result:
    """Return the result of the first attempt that succeeds, and cancel the others.

    `another` may return one more attempt. It is called after each `ClientError`, and whenever the
    attempts have been silent for `stagger_ms`. If all fail, the error of `first` is raised.
    """
    tasks = [in_background(first)]
    try:
        while running := [each for each in tasks if not each.done()]:
            await asyncio.wait(
                running, timeout=stagger_ms / 1000, return_when=asyncio.FIRST_COMPLETED
            )
            for each in running:
                if each.done() and not isinstance(each.exception(), ClientError):
                    return each.result()
            if (attempt := another()) is not None:
                tasks.append(in_background(attempt))
        return tasks[0].result()
    finally:
        for each in tasks:
            if not each.get_loop().is_closed():  # Otherwise the garbage collector ends this call.
                each.cancel()
        del tasks, running, each  # An error's traceback refers to this frame.
