"""Tracks the consumers in this process, so that a forgotten one doesn't keep its partitions.

A consumer's background thread keeps it in its group, whatever the application does. A consumer is
therefore closed when it is garbage-collected, and all are closed at exit.

If a notebook cell is run again while something still refers to its previous consumer, the new
consumer logs a warning.
"""

import gc
import sys
import weakref
from collections.abc import Callable
from typing import Any, Final, ParamSpec, Protocol, TypeVar

from barnabas.client.aborted_input import forget_inputs
from barnabas.host.background import LoopThread, at_fork, current_thread
from barnabas.host.clock import monotonic_ms
from barnabas.host.exit_status import after_exit_handlers, fails_at_exit
from barnabas.telemetry import get_logger

_log = get_logger("barnabas.client")
P = ParamSpec("P")
T = TypeVar("T")
EXIT_WAIT_MS: Final = 5_000
"""The total time to wait at exit for all consumers to close. Their brokers may be down."""


class Runtime(Protocol):
    """A consumer's engine and background thread.

    It must not refer to the consumer, or the consumer would never be garbage-collected.
    """

    thread: LoopThread
    inherited: bool

    @property
    def subscription(self) -> tuple[str | None, frozenset[str]]:
        """The consumer's group id and subscribed topics."""

    @property
    def has_read(self) -> bool:
        """Whether the consumer has received any records."""

    def dismiss(self) -> None:
        """Close in the background and end the thread, without waiting. Any thread may call this."""


_open: dict[Runtime, object] = {}
"""The runtimes of the open consumers, each with the thread that started it.

A forked process never removes the entries that it inherited, because even freeing a runtime would
touch resources that the parent uses.
"""


class OpenConsumer:
    """Registers a consumer's `runtime` until `closed` is called or the consumer is collected."""

    def __init__(self, consumer: object, runtime: Runtime) -> None:
        # Find the consumers that may be leftovers. A script that runs several members on purpose
        # starts them together or in different threads, so those don't count.
        is_interactive, thread = hasattr(sys, "ps1"), current_thread()
        self._earlier = [
            each
            for each, starter in list(_open.items())
            if is_interactive or (starter is thread and each.thread.alive and each.has_read)
        ]
        self._runtime = runtime
        _open[runtime] = thread
        self._finalizer = weakref.finalize(consumer, _dismiss, runtime)
        self._finalizer.atexit = False

    def closed(self) -> None:
        """Unregister the consumer, because the application is closing it."""
        self._finalizer.detach()
        _open.pop(self._runtime, None)

    def reads(self) -> None:
        """At the first read, warn if an earlier consumer of the same group and topics still runs.

        The check waits for the first read because by then a rerun cell has reassigned its variable,
        which releases the old consumer.
        """
        if not self._earlier:
            return
        group, topics = self._runtime.subscription
        earlier, self._earlier = self._earlier, []
        same = [e for e in earlier if e.subscription[0] == group and e.subscription[1] & topics]
        if any(each in _open for each in same):
            gc.collect()  # a reference cycle may be all that keeps the old consumer alive
        if any(each in _open and each.thread.alive for each in same):
            _log.warning(
                "An earlier consumer of group %r still runs in this process, and keeps a part of the "
                "records from this one. If it is left from an earlier run of a cell, close it or "
                "restart the kernel. A `with` block closes its consumer.",
                group,
            )


def weakly(method: Callable[P, T], otherwise: Callable[[], T]) -> Callable[P, T]:
    """Wrap a consumer's method so that its runtime can call it without keeping the consumer alive.

    Once the consumer has been garbage-collected, the wrapper calls `otherwise` instead.
    """
    bound: Any = method
    reference, function = weakref.ref(bound.__self__), bound.__func__

    def call(*arguments: P.args, **options: P.kwargs) -> T:
        alive = reference()
        result: T = otherwise() if alive is None else function(alive, *arguments, **options)
        return result

    return call


def _dismiss(runtime: Runtime) -> None:
    if runtime.thread.alive and _open.pop(runtime, None) is not None:
        _closing.add(runtime.thread)
        runtime.dismiss()


_closing: weakref.WeakSet[LoopThread] = weakref.WeakSet()


def _close_all() -> None:
    """Close all consumers at exit.

    This runs after the other exit handlers, which may still use a consumer, and in which the
    producers deliver their records.
    """
    # If a producer failed to deliver records at exit, don't close the consumers. Closing would
    # commit the offsets of the input from which the lost records were made.
    if not fails_at_exit():
        for runtime in list(_open):
            _dismiss(runtime)
    deadline_ms = monotonic_ms() + EXIT_WAIT_MS
    for thread in list(_closing):
        thread.join(max(deadline_ms - monotonic_ms(), 0) / 1000)


def _forked() -> None:
    forget_inputs()
    for runtime in _open:
        runtime.inherited = True


after_exit_handlers(_close_all)
at_fork(_forked)
