"""A job of a simulated executor that can pause part-way.

The job runs on a real thread, because it needs its own stack to pause in. Semaphores ensure that
the event loop and the job never run at the same time, so the run stays deterministic.
"""

import _thread
import contextvars
import threading
from collections.abc import Callable
from typing import Any

from barnabas.testing.sim.disk_faults import SimulatedCrash

_running = threading.local()


def current_job() -> PausableJob | None:
    """Return the pausable job that runs on this thread, if any."""
    return getattr(_running, "job", None)


class PausableJob:
    """A job on its own thread, which runs only during calls of `run`.

    When `run` returns, either `paused` is set, or the job has ended with its `result` or `error`.
    """

    def __init__(self, job: Callable[[], Any]) -> None:
        self.result: Any = None
        self.error: BaseException | None = None
        #: While the job is paused: the length of the pause in milliseconds, and the function to
        #: call on the event loop meanwhile.
        self.paused: tuple[int, Callable[[], None]] | None = None
        self._killed = False
        self._its_turn, self._loops_turn = threading.Semaphore(0), threading.Semaphore(0)
        # Use `_thread`, because `guard.py` refuses `Thread.start`.
        _thread.start_new_thread(contextvars.copy_context().run, (self._main, job))

    def run(self) -> None:
        """Let the job run, and block until it pauses or ends."""
        self.paused = None
        self._its_turn.release()
        self._loops_turn.acquire()

    def kill(self) -> None:
        """End a paused job whose process has died. Its call of `pause` raises `SimulatedCrash`."""
        self._killed = True
        self.run()

    def pause(self, delay_ms: int, meanwhile: Callable[[], None]) -> None:
        """Give control back to the event loop until the next `run`. Call this on the job's thread."""
        if not self._killed:
            self.paused = delay_ms, meanwhile
            self._loops_turn.release()
            self._its_turn.acquire()
        if self._killed:
            raise SimulatedCrash

    def _main(self, job: Callable[[], Any]) -> None:
        _running.job = self
        self._its_turn.acquire()
        try:
            self.result = job()
        except BaseException as error:
            self.error = error
        self._loops_turn.release()
