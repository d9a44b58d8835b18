"""Named background tasks, at most one of each name at a time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from typing import Any


class BackgroundTasks:
    """Runs tasks by name. `ended` is called after each task, with its exception or None."""

    def __init__(self, ended: Callable[[BaseException | None], None]) -> None:
        self._ended = ended
        self._tasks: dict[str, asyncio.Task[None]] = {}

    def start(self, name: str, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Start `work` as a task, unless a task of this name is already running."""
        if name in self._tasks:
            return

        def done(task: asyncio.Task[None]) -> None:
            if self._tasks.get(name) is task:
                del self._tasks[name]
            if not task.cancelled():
                self._ended(task.exception())

        task = asyncio.ensure_future(work())
        self._tasks[name] = task
        task.add_done_callback(done)

    def over(self, name: str) -> None:
        """Forget a task that is about to end, so that its name can be started again."""
        self._tasks.pop(name, None)

    def named(self, prefix: str) -> list[asyncio.Task[None]]:
        """The running tasks whose names start with `prefix`."""
        return [task for name, task in self._tasks.items() if name.startswith(prefix)]

    async def cancel(self) -> None:
        """Cancel all tasks and wait until they have ended."""
        await cancel_all(self._tasks.values())


async def cancel_all(tasks: Iterable[asyncio.Task[Any]]) -> None:
    """Cancel these tasks and wait until they have ended. Their errors are dropped."""
    cancelled = list(tasks)
    for task in cancelled:
        task.cancel()
    await asyncio.gather(*cancelled, return_exceptions=True)
