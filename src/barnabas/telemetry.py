"""Keeps failures of logging, tracing and Sentry from changing what happens to a record.

All three run the application's code in the middle of ours: its log handlers, filters and record
factory, its span processors, samplers and propagators, and the `__str__` of its exceptions. An error
from there would skip an acknowledgement, or count as the failure of a job that has succeeded. So:

- Every logger comes from `get_logger`.
- Every call of OpenTelemetry's tracing or of Sentry is inside `Contained` or `Observed`.
- An application's exception becomes text through `message_of` and `traceback_of`.

A failure is written to stderr, because logging may be what is broken. `SystemExit` and
`KeyboardInterrupt` are requests to stop and not failures, so they pass.
"""

import logging
import sys
import traceback
from contextlib import AbstractContextManager, ContextDecorator, suppress
from types import MethodType, TracebackType
from typing import Any, Final

_reported: Final[set[tuple[str, type[Exception]]]] = set()
"""Each class of failure is reported once for each subject, since it may recur for every record."""


def message_of(error: BaseException) -> str:
    """Return `str(error)`, or a placeholder if that raises."""
    try:
        return str(error)
    except Exception:
        return "(its __str__ failed)"


def traceback_of(error: BaseException) -> str:
    """Return the error as Python prints it, or without its causes if Python cannot."""
    try:
        return "".join(traceback.format_exception(error))
    except Exception:  # An error may have properties that raise.
        frames = "".join(traceback.format_tb(error.__traceback__))
        return f"{frames}{type(error).__qualname__}: {message_of(error)}\n"


class Contained(ContextDecorator):
    """Ends a block at an error, and reports the error instead of raising it.

    As a decorator, it makes the function return None after an error.
    """

    def __init__(self, subject: str) -> None:
        self._subject = subject

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> bool:
        if not isinstance(error, Exception):
            return False
        if (key := (self._subject, type(error))) not in _reported:
            _reported.add(key)
            text = f"{self._subject} failed. Barnabas goes on, and shows this kind of error once."
            with suppress(Exception):
                sys.stderr.write(f"{text}\n{traceback_of(error)}")
        return True


LOGGING: Final = Contained("Logging")
TRACING: Final = Contained("Tracing")
SENTRY: Final = Contained("Sentry")


class Observed:
    """Runs a block inside `observer`, such as a span, which cannot change how the block ends.

    The block runs even if the observer fails to start. The observer sees the block's error, but can
    neither swallow nor replace it.
    """

    def __init__(self, contained: Contained, observer: AbstractContextManager[object]) -> None:
        self._contained = contained
        self._observer = observer
        self._has_started = False

    def __enter__(self) -> None:
        with self._contained:
            self._observer.__enter__()
            self._has_started = True

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._has_started:
            with self._contained:
                self._observer.__exit__(kind, error, trace)


def get_logger(name: str) -> logging.Logger:
    """Return `logging.getLogger(name)`, changed so that logging to it never raises.

    Only this one object is changed. The application's own loggers behave as usual.
    """
    logger = logging.getLogger(name)
    vars(logger).setdefault("makeRecord", MethodType(_make_record, logger))
    vars(logger).setdefault("handle", MethodType(_handle, logger))
    return logger


def _make_record(logger: logging.Logger, *fields: Any, **named: Any) -> logging.LogRecord:
    with LOGGING:
        return type(logger).makeRecord(logger, *fields, **named)
    # The record is made without the application's factory, and without the fields of `extra`.
    return logging.LogRecord(*fields[:8])


def _handle(logger: logging.Logger, record: logging.LogRecord) -> None:
    with LOGGING:
        type(logger).handle(logger, record)
        return
    # The handlers after the one that failed were not called, and a warning must not get lost.
    if record.levelno >= logging.WARNING:
        with suppress(Exception):
            error = record.exc_info[1] if record.exc_info else None
            trace = "" if error is None else traceback_of(error)
            sys.stderr.write(f"{record.levelname} {record.name}: {record.getMessage()!r}\n{trace}")
