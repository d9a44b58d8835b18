"""Defers SIGTERM and Ctrl-C, so that running work can finish first.

Code runs its work in a `with sigterm.calling(stop)` or `with sigint.calling(stop)` block. During
such a block, the signal calls `stop` instead of ending the program. Blocks may overlap.

A signal is deferred only if it has its default handler. A handler that the program installs, before
or during a block, is left alone.
"""

import asyncio
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from barnabas.host.background import Latch, at_fork
from barnabas.telemetry import get_logger

THREADS_EXIT_S = 5.0
"""How long other threads may keep a program alive after SIGTERM has ended its main thread."""


class Deferral:
    """Defers one signal while any `calling` block is running in the main thread.

    `is_usual(handler)` says whether a handler is the signal's default, and so may be replaced.
    """

    def __init__(self, number: signal.Signals, is_usual: Callable[[object], bool]) -> None:
        self._number = number
        self._is_usual = is_usual
        self._usual = signal.getsignal(number)
        self._stops: list[Callable[[], None]] = []
        self._received = False
        at_fork(self._reset)

    @property
    def is_active(self) -> bool:
        """Whether the caller is on the main thread, and a `calling` block is running there."""
        return bool(self._stops) and threading.current_thread() is threading.main_thread()

    @contextmanager
    def calling(self, stop: Callable[[], None]) -> Iterator[None]:
        """Within the block, make the signal call `stop` instead of taking its default action.

        The caller must carry out that action afterwards, for example with `deliver`.
        """
        if threading.current_thread() is not threading.main_thread():
            yield
            return
        self._stops.append(stop)
        if self._is_usual(signal.getsignal(self._number)):
            self._usual = signal.signal(self._number, self._on_signal)
        try:
            if self._received:
                stop()
            yield
        finally:
            self._stops = [each for each in self._stops if each is not stop]
            if not self._stops:
                self._reset()

    def restore(self) -> bool:
        """Restore the signal's default handler. Returns False if our handler was not installed."""
        is_ours = signal.getsignal(self._number) == self._on_signal
        if is_ours:
            signal.signal(self._number, self._usual)
        return is_ours

    def deliver(self) -> None:
        """Raise the deferred signal again. Call it after the last block has ended."""
        signal.raise_signal(self._number)

    def _reset(self) -> None:
        self._stops, self._received = [], False
        self.restore()

    def _on_signal(self, *_: object) -> None:
        self._received = self.is_active
        for stop in self._stops:
            stop()
        # No block is running, so a library must have saved this handler and later reinstalled it.
        # Take the default action.
        if not self._stops and self.restore():
            self.deliver()


class Termination(Deferral):
    """Defers SIGTERM. The signal still ends the whole program, including its other threads."""

    def __init__(self) -> None:
        super().__init__(signal.SIGTERM, lambda handler: handler is signal.SIG_DFL)
        self._in_threads: dict[Latch, Callable[[], None]] = {}
        at_fork(self._in_threads.clear)

    @contextmanager
    def calling(self, stop: Callable[[], None]) -> Iterator[None]:
        """Like `Deferral.calling`, but it also works outside the main thread.

        In another thread, `stop` is called only if the main thread is in a `calling` block too when
        the signal arrives.
        """
        ended = Latch()
        if threading.current_thread() is not threading.main_thread():
            self._in_threads[ended] = stop
        with super().calling(stop):
            try:
                yield
            finally:
                ended.set()
                if self._in_threads.pop(ended, None) is None and self._received:
                    # Not a daemon, so that the program also waits for blocks that run in daemon
                    # threads.
                    waiter = threading.Thread(target=self._await_threads, daemon=False)
                    waiter.start()
                    threading.Thread(target=_ensure_exit, args=(waiter,), daemon=True).start()

    def _await_threads(self) -> None:
        for ended, stop in self._in_threads.copy().items():
            # Call `stop` here too, because the thread may have entered its block after the signal
            # arrived.
            stop()
            ended.wait()

    def _on_signal(self, *_: object) -> None:
        for stop in self._in_threads.copy().values():
            stop()
        super()._on_signal()


def _ensure_exit(waiter: threading.Thread) -> None:
    """Force an exit if threads are still running `THREADS_EXIT_S` after the main thread ended.

    Python would otherwise wait for ever for a thread that serves health checks, for example.
    """
    waiter.join()
    threading.main_thread().join()
    time.sleep(THREADS_EXIT_S)
    if left := [each.name for each in threading.enumerate() if each.is_alive() and not each.daemon]:
        text = "exiting after SIGTERM although these threads still run: %s"
        get_logger("barnabas.client").warning(text, ", ".join(left))
        with suppress(AttributeError, OSError, ValueError):
            sys.stdout.flush()
        os._exit(128 + signal.SIGTERM)


def _interrupts(handler: object) -> bool:
    """Whether `handler` is a default handler for Ctrl-C: Python's, or that of `asyncio.run`."""
    owner = getattr(getattr(handler, "func", None), "__self__", None)
    return handler is signal.default_int_handler or isinstance(owner, asyncio.Runner)


sigterm = Termination()
sigint = Deferral(signal.SIGINT, _interrupts)
