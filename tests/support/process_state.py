"""A plugin that undoes what a test has changed in the settings of the whole process.

Many tests run a command in the test's own process, and a command sets up logging, signals and the
garbage collector as if it owned that process. A log handler that stays behind writes to the
captured stderr of a finished test, which is closed. Python then reports that error on the stderr of
whichever test runs next, so a result would depend on how the tests are spread over the workers.
"""

import gc
import logging
import signal
import sys
import warnings
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from barnabas import telemetry


def _loggers() -> list[logging.Logger]:
    named = list(logging.root.manager.loggerDict.values())
    return [logging.root, *(each for each in named if isinstance(each, logging.Logger))]


@contextmanager
def logging_restored() -> Iterator[None]:
    """Restore the root logger's handlers, and the levels of the root and of Barnabas's loggers.

    Other libraries' loggers are left alone, since a library may set them up once, at its import.
    """
    root = logging.root
    handlers, disabled = root.handlers[:], root.manager.disable
    levels = {logger: logger.level for logger in _loggers()}
    show_warning = warnings.showwarning
    try:
        yield
    finally:
        root.handlers[:] = handlers
        for logger in _loggers():
            level = levels.get(logger, logging.NOTSET)
            if logger.level != level and (logger is root or logger.name.startswith("barnabas")):
                logger.setLevel(level)
        logging.disable(disabled)
        logging.captureWarnings(False)
        warnings.showwarning = show_warning


@contextmanager
def interpreter_restored() -> Iterator[None]:
    """Restore the stop signals' handlers, the import path, the exception hook and the tuning."""
    handlers = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}
    collects, thresholds, interval = gc.isenabled(), gc.get_threshold(), sys.getswitchinterval()
    path, hook = sys.path[:], sys.excepthook
    try:
        yield
    finally:
        sys.path[:], sys.excepthook = path, hook
        for number, handler in handlers.items():
            if handler is not None and signal.getsignal(number) is not handler:
                signal.signal(number, handler)
        gc.set_threshold(*thresholds)
        if collects:
            gc.enable()
        if sys.getswitchinterval() != interval:
            sys.setswitchinterval(interval)


@pytest.fixture(autouse=True)
def _process_state() -> Iterator[None]:
    """Fixtures of a wider scope are set up before this one, so what they have changed stays."""
    telemetry._reported.clear()
    with logging_restored(), interpreter_restored():
        yield
    # pytest's handler raises if a message does not fit its arguments, but our loggers contain that.
    assert ("Logging", TypeError) not in telemetry._reported, "a log call is wrong; see stderr"
