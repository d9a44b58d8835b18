"""Runs the blocking producer's callbacks in a separate thread, one after the other.

That thread has no event loop, because Django's ORM refuses to run in a thread that has one. A
callback that blocks delays later callbacks, but not the producer.
"""

import math
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from typing import Final

from barnabas.host.background import Latch, RLock, Thread, current_thread
from barnabas.host.clock import monotonic_ms
from barnabas.telemetry import get_logger

_log = get_logger("barnabas.client.producer")
MAX_BACKLOG: Final = 100_000
"""If more callbacks than this are waiting to run, adding another one blocks.

The limit is needed because each callback keeps its record's batch in memory.
"""
_STUCK_MS: Final = 500
"""`wait_for` stops waiting if one callback runs for this long.

That callback may itself be waiting for the thread that called `wait_for`.
"""


class Callbacks:
    """A queue of callbacks, and the thread that runs them.

    The first `prepare` starts the thread. Before that, and after `close`, `put` runs a callback in
    the caller's thread.
    """

    def __init__(self) -> None:
        self._due: SimpleQueue[Callable[[], object] | None] = SimpleQueue()
        self._thread: Thread | None = None
        self._lock = RLock()
        self._closed = False
        self._begun, self._stuck = 0, -1
        """`_begun` counts the callbacks that have started.

        `_stuck` is the value that `_begun` had when a callback last ran for `_STUCK_MS`. While the
        two are equal, `wait_for` does not wait.
        """

    @property
    def is_current(self) -> bool:
        """Whether the caller runs in the callback thread."""
        return self._thread is current_thread()

    @property
    def is_used(self) -> bool:
        """Whether a callback was ever added."""
        return self._thread is not None

    def prepare(self, timeout_ms: int) -> None:
        """Start the thread if necessary, before a callback is added.

        If the backlog exceeds `MAX_BACKLOG`, this waits up to `timeout_ms` for it to be processed.
        """
        if self._thread is None:
            # Starting a thread raises `RuntimeError` while the interpreter shuts down.
            with self._lock, suppress(RuntimeError):
                if self._thread is None and not self._closed:
                    thread = Thread(target=self._serve, name="barnabas-callbacks", daemon=True)
                    thread.start()
                    self._thread = thread
        elif self._due.qsize() > MAX_BACKLOG:
            self.wait(timeout_ms / 1000)

    def put(self, callback: Callable[[], object]) -> None:
        """Queue `callback` to run after the earlier ones. Any thread may call this."""
        with self._lock:
            if self._thread is not None and not self._closed:
                self._due.put(callback)
                return
        _run(callback)

    def wait(self, timeout_s: float | None = None) -> None:
        """Wait for the callbacks that are queued so far. In the callback thread, do nothing."""
        if self._thread is not None and not self.is_current:
            self.put((latch := Latch()).set)
            latch.wait(timeout_s)

    def wait_for(self, called: Latch, timeout_s: float | None) -> None:
        """Wait until a callback sets `called`, but only while the callbacks make progress."""
        if called.is_set or self._thread is None or self._closed or self.is_current:
            return
        deadline = math.inf if timeout_s is None else monotonic_ms() + timeout_s * 1000
        while (begun := self._begun) != self._stuck and (left := deadline - monotonic_ms()) > 0:
            if called.wait(min(left, _STUCK_MS) / 1000):
                return
            if left >= _STUCK_MS:
                self._stuck = begun

    def close(self) -> None:
        """Run the queued callbacks, and end the thread."""
        with self._lock:
            self._closed = True
            self._due.put(None)
        if self._thread is not None and not self.is_current:
            self._thread.join()

    def _serve(self) -> None:
        while (callback := self._due.get()) is not None:
            self._begun += 1
            _run(callback)
            del callback  # otherwise the variable would keep the producer alive


def _run(callback: Callable[[], object]) -> None:
    try:
        callback()
    except Exception, SystemExit:
        _log.exception("a callback of a record raised")
