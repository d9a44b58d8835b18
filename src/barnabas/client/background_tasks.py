"""Named background tasks, at most one of each name at a time."""

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from typing import Any, Final, TypeAlias

REVIVE_S: Final = 0.05
"""The delay before a task is restarted that other code has cancelled.

A loop that is shutting down has ended by then, and so is not left with a pending task.
"""
Work: TypeAlias = Callable[[], Coroutine[Any, Any, None]]


class BackgroundTasks:
    """Runs tasks by name. `ended` is called after each task, with its exception or None.

    Programs cancel all tasks of their loop, for example at shutdown. Someone still waits for the
    work, so it starts again unless `cancel` has ended it.
    """

    def __init__(self, ended: Callable[[BaseException | None], None]) -> None:
        self._ended = ended
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._interrupted: dict[str, Work] = {}

    def start(self, name: str, work: Work) -> None:
        """Start `work` as a task, unless a task of this name is already running."""
        if name in self._tasks:
            return
        self._interrupted.pop(name, None)

        def done(task: asyncio.Task[None]) -> None:
            if is_wanted := self._tasks.get(name) is task:
                del self._tasks[name]
            if not task.cancelled():
                self._ended(task.exception())
            elif is_wanted:
                self._interrupted[name] = work
                task.get_loop().call_later(REVIVE_S, self._revive)

        task = asyncio.ensure_future(work())
        self._tasks[name] = task
        task.add_done_callback(done)

    def _revive(self) -> None:
        for name, work in list(self._interrupted.items()):
            self.start(name, work)

    def over(self, name: str) -> None:
        """Forget a task that is about to end, so that its name can be started again."""
        self._tasks.pop(name, None)

    def named(self, prefix: str) -> list[asyncio.Task[None]]:
        """The running tasks whose names start with `prefix`."""
        self._revive()
        return [task for name, task in self._tasks.items() if name.startswith(prefix)]

    async def cancel(self) -> None:
        """Cancel all tasks and wait until they have ended."""
        tasks, self._tasks, self._interrupted = self._tasks, {}, {}
        await cancel_all(tasks.values())


async def cancel_all(tasks: Iterable[asyncio.Task[Any]]) -> None:
    """Cancel these tasks and wait until they have ended. Their errors are dropped."""
    cancelled = list(tasks)
    for task in cancelled:
        task.cancel()
    await asyncio.gather(*cancelled, return_exceptions=True)
