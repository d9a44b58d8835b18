"""Cancels a PostgreSQL statement that waits for a lock, and lets a slow one go on.

`lock_timeout` does the same, but a trigger's WHEN OTHERS would catch its error.

The watcher must never do more harm than the wait. So the write does not wait for it, and it cancels
through SQL on a second connection. The driver's own `cancel` has no time-out and holds the GIL, so
a silent server would stop every thread of the worker.
"""

import math
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from typing import Any, Final

WATCH_MS: Final = 300
"""How long a transaction runs before it is checked for lock waits. This must be well below
`deadlock_timeout`, which is 1 s by default.
"""
_ANSWER_S: Final = 1.0
"""How long a check may take before the watcher counts as not working."""
_CANCEL_IF_BLOCKED: Final = """
SET LOCAL ROLE NONE; SELECT pg_cancel_backend(pid) FROM pg_locks WHERE pid = %s AND NOT granted"""


class Watcher:
    """Watches the session with the process id `pid`. `connect` opens another one."""

    def __init__(self, connect: Callable[[], Any], pid: int) -> None:
        self._connect, self._pid = connect, pid
        #: When the running check is overdue. Infinite after a success, and past after a failure.
        self._due = -math.inf
        (ended := threading.Event()).set()
        self._start(ended, 0).join(_ANSWER_S)  # a trial

    @property
    def works(self) -> bool:
        """Whether the latest check has succeeded, or follows a success and is not yet overdue."""
        return time.monotonic() < self._due

    def _expect_answer(self) -> None:
        self._due = min(self._due, time.monotonic() + _ANSWER_S)

    def _start(self, ended: threading.Event, delay_s: float) -> threading.Thread:
        def watch() -> None:
            if delay_s and ended.wait(delay_s):
                return
            self._expect_answer()
            try:
                with closing(self._connect()) as other:
                    while True:
                        # A late connection must not cancel a later transaction. No session has
                        # the id 0.
                        pid = 0 if ended.is_set() else self._pid
                        other.cursor().execute(_CANCEL_IF_BLOCKED, [pid])
                        self._due = math.inf
                        if ended.wait(WATCH_MS / 3000):
                            return
                        self._expect_answer()
            except Exception:
                self._due = -math.inf

        (thread := threading.Thread(target=watch, name="barnabas-sql-cancel", daemon=True)).start()
        return thread

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Cancel the block's statements that wait for a lock."""
        self._start(ended := threading.Event(), WATCH_MS / 1000)
        try:
            yield
        finally:
            ended.set()
