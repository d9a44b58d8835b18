"""Lets a spawned process log through its parent.

A spawned process does not inherit the logging configuration. It has only what its imports set up
again. So the child copies the parent's log levels. For each logger that has handlers in the parent,
it also installs a handler that sends the records to the parent. Only the parent then writes to a
log file, which keeps log rotation safe.

A record keeps its structure: a message that is a dict, its arguments, its extra fields and its
exception. Formatters such as structlog's run in the parent, and need them.
"""

import logging
import os
import pickle
import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from contextvars import copy_context
from types import TracebackType
from typing import Any, NamedTuple, TypeAlias, cast

from barnabas.host.subprocesses.exceptions import PackedError, pack_error
from barnabas.telemetry import LOGGING

_STRUCTLOG = "structlog.contextvars"
_Destination: TypeAlias = tuple[str, str | None]
"""Identifies a handler across processes: the name of its class, and its file if it has one."""


class LoggerSetup(NamedTuple):
    """The configuration of one logger in the parent."""

    name: str
    level: int
    propagate: bool
    handlers: frozenset[_Destination]


class Logged(NamedTuple):
    """A log record sent by a child. `logger` names the parent's logger whose handlers get it.

    If `logger` is None, the record is only for the parent's observer (see `is_observed`).
    """

    logger: str | None
    attributes: dict[str, object]
    error: PackedError | None
    variables: dict[str, object]
    """What the job has bound with `structlog.contextvars`."""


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


@LOGGING
def handle(logged: Logged) -> None:
    """In the parent: pass a child's log record to the handlers of the logger that it names."""
    record = logging.makeLogRecord(logged.attributes)
    if logged.error is not None:
        error = logged.error.unpack()
        record.exc_info = type(error), error, error.__traceback__
    if logged.logger is None:
        silent = logging.Logger(record.name)
        silent.addHandler(logging.NullHandler())
        silent.callHandlers(record)
        return
    context = copy_context()
    if structlog := sys.modules.get(_STRUCTLOG):
        context.run(structlog.bind_contextvars, **logged.variables)
    for handler in logging.getLogger(logged.logger).handlers:
        try:
            if record.levelno >= handler.level:
                context.run(handler.handle, record)
        except Exception:
            with LOGGING:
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


def is_observed() -> bool:
    """Whether a library such as Sentry's sees all records, by wrapping `Logger.callHandlers`."""
    return getattr(logging.Logger.callHandlers, "__globals__", None) is not vars(logging)


def forward_to_observer(send: Callable[[Logged], None]) -> None:
    """In the child: send each record to the parent's observer, unless this process has its own."""
    original, forwarder = logging.Logger.callHandlers, _Forwarder(None, send)

    def call_handlers(self: logging.Logger, record: logging.LogRecord) -> None:
        original(self, record)
        if logging.Logger.callHandlers is call_handlers:
            forwarder.emit(record)

    if not is_observed():
        logging.Logger.callHandlers = call_handlers  # type: ignore[method-assign]


class _Forwarder(logging.Handler):
    def __init__(self, logger: str | None, send: Callable[[Logged], None]) -> None:
        super().__init__()
        self._logger, self._send, self._pid = logger, send, os.getpid()

    @LOGGING
    def emit(self, record: logging.LogRecord) -> None:
        try:
            if os.getpid() != self._pid:  # a forked child has no connection to the parent
                if self._logger is not None:
                    logging.StreamHandler().emit(record)
                return
            self._send(_logged(self._logger, record))
        except Exception:
            self.handleError(record)


def _logged(logger: str | None, record: logging.LogRecord) -> Logged:
    fields = vars(record) | {"exc_info": None}
    if isinstance(record.msg, dict):
        if record.msg.get("exc_info") is True:  # structlog means the exception being handled
            fields["msg"] = record.msg | {"exc_info": sys.exception()}
    elif not isinstance(record.msg, str) or not _is_plain(record.args):
        # A copy of an object may print differently, so the message is made here.
        fields |= {"msg": record.getMessage(), "args": None}
    error = record.exc_info[1] if isinstance(record.exc_info, tuple) else None
    structlog = sys.modules.get(_STRUCTLOG)
    return Logged(
        logger,
        _portable(fields),
        None if error is None else pack_error(error),
        _portable(structlog.get_contextvars()) if structlog else {},
    )


def _is_plain(value: object, depth: int = 4) -> bool:
    if depth and type(value) in (dict, list, tuple):
        members = cast("Iterable[object]", value.items() if isinstance(value, dict) else value)
        return all(_is_plain(each, depth - 1) for each in members)
    return value is None or type(value) in (str, bytes, int, float, bool)


class _Call(NamedTuple):
    """Unpickles as the result of `function(*arguments)`."""

    function: Callable[..., object]
    arguments: tuple[object, ...]

    def __reduce__(self) -> tuple[Any, ...]:
        return self.function, self.arguments


def _portable(value: Any, depth: int = 4) -> Any:
    """Return what unpickles as a copy of `value`, with a repr for each part that can't be copied.

    A log call may be given anything, such as a connection. An error while the parent unpickles it
    would end the connection, and count against the running job.
    """
    if _is_plain(value, 0):
        return value
    if depth and type(value) is dict:
        return {k if _is_plain(k) else str(k): _portable(v, depth - 1) for k, v in value.items()}
    if depth and type(value) in (list, tuple):
        if len(value) == 3 and isinstance(value[2], TracebackType):  # from `sys.exc_info()`
            return _portable(value[1])
        return type(value)(_portable(each, depth - 1) for each in value)
    if isinstance(value, BaseException):
        return _Call(PackedError.unpack, (pack_error(value),))
    with suppress(Exception):
        pickle.loads(data := pickle.dumps(value))
        return _Call(_unpickled, (data, object.__repr__(value)))
    return repr(value)


def _unpickled(data: bytes, otherwise: str) -> object:
    with suppress(Exception):
        return pickle.loads(data)
    return otherwise
