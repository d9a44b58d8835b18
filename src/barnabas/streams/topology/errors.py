"""Errors of a topology, and the handlers that decide whether a bad record stops it."""

import errno
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from enum import Enum
from typing import Final, TypeAlias

from barnabas.records.record import Headers
from barnabas.security.errors import is_refused_login
from barnabas.serialization.registry.schemas import RegistryUnavailable
from barnabas.telemetry import message_of, traceback_of

EXHAUSTION_ERRNOS: Final = (errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOSPC, errno.EDQUOT)
RETRY_ADVICE: Final = (
    "Fix the cause and start again: nothing is lost. If only this record is at fault, see "
    '"Bad records" in the manual.'
)


class StreamsError(Exception):
    """The base class of Streams' errors."""


class TopologyError(StreamsError):
    """The topology is invalid, or does not fit its topics."""


class ProgramError(TopologyError):
    """A mistake in a step that would fail for every record, so no handler may skip it."""


class CallCancelled(Exception):
    """A task or future that a step waited for was cancelled."""


@dataclass(frozen=True, slots=True)
class ErrorContext:
    """Describes the input record that was being processed when an error was raised.

    In a punctuator there is no such record, so the topic is None, and the partition and offset are
    -1. For an update that a cache delayed, the key and the value are None.
    """

    task_id: str
    node: str | None
    topic: str | None
    partition: int
    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    headers: Headers

    def __str__(self) -> str:
        if self.topic is None:
            return f"task {self.task_id}, outside any input record"
        return f"topic {self.topic!r}, partition {self.partition}, offset {self.offset}"


class RecordError(StreamsError):
    """A record stopped its task. `__cause__` is the original exception, with its traceback."""

    def __init__(self, message: str, context: ErrorContext) -> None:
        super().__init__(message, context)
        self.context = context

    def __str__(self) -> str:
        return str(self.args[0])


class Response(Enum):
    """What an error handler decides."""

    RESUME = "resume"
    FAIL = "fail"


ErrorHandler: TypeAlias = Callable[[ErrorContext, Exception], Response]


def log_and_fail(_context: ErrorContext, _error: Exception) -> Response:
    """Stop the application with `RecordError`. This is the default error handler.

    A handler is called with the `ErrorContext` and the exception when a record cannot be
    deserialized, processed or produced. If it raises, the application stops.
    """
    return Response.FAIL


def log_and_continue(_context: ErrorContext, _error: Exception) -> Response:
    """Skip the record, with a warning. See `log_and_fail` for when handlers are called.

    Example:
        TopologyTestDriver(builder.build(), deserialization_exception_handler=log_and_continue)
    """
    return Response.RESUME


def as_failure(error: BaseException) -> Exception:
    """Return an `Exception` unchanged, and turn a cancellation into `CallCancelled`."""
    if isinstance(error, Exception):
        return error
    failure = CallCancelled("something that the step waited for was cancelled")
    failure.__cause__ = error
    return failure


def fails_any_record(error: BaseException) -> bool:
    """Whether the registry is down, a login is refused, or memory, disk or descriptors have run out."""
    is_full = isinstance(error, OSError) and error.errno in EXHAUSTION_ERRNOS
    return (
        is_full or isinstance(error, MemoryError | RegistryUnavailable) or is_refused_login(error)
    )


def dead_letter_headers(context: ErrorContext, error: Exception) -> Headers:
    """Return the headers of a dead-letter record.

    They are the original record's headers, the error headers that Java adds, and the original
    timestamp.
    """
    kind = type(error)
    added = {
        "exception": f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins."),
        "message": message_of(error)[:2_000],
        "stacktrace": traceback_of(error)[-16_000:],
        "topic": context.topic,
        "partition": str(context.partition),
        "offset": str(context.offset),
        "timestamp": str(context.timestamp) if context.timestamp >= 0 else None,
    }
    return context.headers + tuple(
        (f"__streams.errors.{name}", None if text is None else text.encode(errors="replace"))
        for name, text in added.items()
    )


def shorter_dead_letters(
    key: bytes | None, value: bytes | None, headers: Headers
) -> Iterator[tuple[bytes | None, bytes | None, Headers]]:
    """Yield forms of a dead letter that is too large, the most complete first.

    The header `omitted` says that the record is incomplete, so that no re-drive sends it.
    """
    traceless = tuple(each for each in headers if each[0] != "__streams.errors.stacktrace")
    reason = tuple(each for each in traceless if each[0].startswith("__streams.errors."))
    yield key, value, traceless
    for kept in (headers, traceless):
        yield key, None, (*kept, ("__streams.errors.omitted", b"value"))
    yield None, None, (*reason, ("__streams.errors.omitted", b"key,value,headers"))
