"""Lets a spawned process log through its parent.

A spawned process does not inherit the logging configuration. It has only what its imports set up
again. So the child copies the parent's log levels. For each logger that has handlers in the parent,
it also installs a handler that sends the records to the parent. Only the parent then writes to a
log file, which keeps log rotation safe.
"""

from __future__ import annotations

import logging
import os
import pickle
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple, TypeAlias

_Destination: TypeAlias = tuple[str, str | None]
"""Identifies a handler across processes: the name of its class, and its file if it has one."""


class LoggerSetup(NamedTuple):
    """The configuration of one logger in the parent."""

    name: str
    level: int
    propagate: bool
    handlers: frozenset[_Destination]


class Logged(NamedTuple):
    """A log record sent by a child. `logger` names the parent's logger whose handlers get it."""

    logger: str
    attributes: dict[str, object]


def _destination(handler: logging.Handler) -> _Destination:
    return type(handler).__qualname__, getattr(handler, "baseFilename", None)


def logging_setup() -> list[LoggerSetup]:
    """In the parent: describe every logger whose configuration is not the default."""
    found = []
    for logger in (logging.root, *list(logging.root.manager.loggerDict.values())):
        # `loggerDict` also holds placeholders, such as one for `a` if only the logger `a.b` exists.
        if isinstance(logger, logging.Logger):
            real = (each for each in logger.handlers if not isinstance(each, logging.NullHandler))
            handlers = frozenset(map(_destination, real))
            if logger.level or handlers or not logger.propagate:
                found.append(LoggerSetup(logger.name, logger.level, logger.propagate, handlers))
    return found


def handle(logged: Logged) -> None:
    """In the parent: pass a child's log record to the handlers of the logger that it names."""
    record = logging.makeLogRecord(logged.attributes)
    for handler in logging.getLogger(logged.logger).handlers:
        try:
            if record.levelno >= handler.level:
                handler.handle(record)
        except Exception:
            handler.handleError(record)


def copy_levels(setup: list[LoggerSetup]) -> None:
    """In the child: give each logger the level and propagation that it has in the parent."""
    for each in setup:
        logger = logging.getLogger(each.name)
        logger.setLevel(each.level)
        logger.propagate = each.propagate


def forward(setup: list[LoggerSetup], send: Callable[[Logged], None]) -> None:
    """In the child: replace our copies of the parent's handlers with handlers that call `send`.

    Handlers that the parent doesn't have are kept. Call this again after running code that may have
    reconfigured logging.
    """
    for each in setup:
        if each.handlers:
            logger = logging.getLogger(each.name)
            logger.handlers = [
                handler
                for handler in logger.handlers
                if _destination(handler) not in each.handlers and type(handler) is not _Forwarder
            ]
            logger.addHandler(_Forwarder(each.name, send))


class _Forwarder(logging.Handler):
    def __init__(self, logger: str, send: Callable[[Logged], None]) -> None:
        super().__init__()
        self._logger, self._send, self._pid = logger, send, os.getpid()

    def emit(self, record: logging.LogRecord) -> None:
        try:
            if os.getpid() != self._pid:  # a forked child has no connection to the parent
                logging.StreamHandler().emit(record)
                return
            self.format(record)  # sets `message`, and `exc_text` from the traceback
            plain = vars(record) | {"msg": record.message, "args": None, "exc_info": None}
            self._send(Logged(self._logger, {name: _portable(v) for name, v in plain.items()}))
        except Exception:
            self.handleError(record)


def _portable(value: object) -> object:
    """A copy of `value` if it can be pickled, otherwise its repr.

    A log call's `extra` may contain anything, such as a connection.
    """
    if value is None or type(value) in (str, int, float, bool):
        return value
    with suppress(Exception):
        return pickle.loads(pickle.dumps(value))
    return repr(value)
