"""Reports failed records to the application's `on_error`, and to the log.

Only a record that is given up is logged as an error. It is also sent to Sentry. An attempt that will
be repeated needs nobody's attention.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import Any

from barnabas.client.health import Calls
from barnabas.client.processing.failures import Reject, check_result
from barnabas.client.sentry import capture, scope_of
from barnabas.context_variables import run_isolated
from barnabas.host.executor import HostExecutor


def log_given_up(
    log: logging.Logger, event: tuple[Any, ...], group_id: str | None, error: BaseException | None
) -> None:
    """Log that a record will not be tried again, with the traceback of `error`."""
    topic, partition, offset = event[:3]
    fields = {"topic": topic, "partition": partition, "offset": offset, "group_id": group_id}
    if error is None:
        error = Reject("the application gave no error")
    info = (type(error), error, error.__traceback__)
    with scope_of(error):
        log.error("gave up %s-%d at offset %d", *event[:3], exc_info=info, extra=fields)
        capture(error, **fields)


class ErrorHook:
    """Calls `on_error`, each time in a context of its own.

    It runs on the event loop if the application's code runs there (`on_loop`), because it may use
    objects of that loop. Otherwise it runs in a thread, where it may block.
    """

    def __init__(self, on_error: Callable[[Any, Exception], object], *, on_loop: bool) -> None:
        self._on_error = on_error
        self._thread = None if on_loop else HostExecutor(asyncio.get_running_loop(), 1)
        self._running: Calls = ()

    def call(
        self, event: object, error: Exception, then: Callable[[BaseException | None], None]
    ) -> None:
        """Call the hook, and then on the event loop `then`, with what the hook has raised."""

        def run() -> None:
            self._running = (run,)
            try:
                check_result(run_isolated(self._on_error, event, error), "on_error")
            finally:
                self._running = ()

        if self._thread is not None:
            self._thread.submit(run, lambda _, raised: then(raised))
            return
        try:
            run()
        except BaseException as raised:
            then(raised)
        else:
            then(None)

    def running(self) -> Calls:
        """Return a key for the call that is running, if any. Any thread may call this."""
        return self._running

    def is_idle(self) -> bool:
        """Whether all calls have ended."""
        return self._thread is None or not self._thread.unfinished

    def close(self) -> None:
        """End the thread, without waiting for it."""
        if self._thread is not None:
            self._thread.close(wait=False)
