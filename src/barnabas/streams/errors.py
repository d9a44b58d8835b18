"""Errors of the runtime, and which of the client's errors it recovers from."""

import errno
import os
import re

from barnabas import AdminError
from barnabas.client.errors import AuthenticationFailed, CannotConnect, ClientError, DeliveryFailed
from barnabas.serialization.base import SerializationError
from barnabas.streams.topology.errors import EXHAUSTION_ERRNOS, RecordError, StreamsError
from barnabas.telemetry import traceback_of
from barnabas.wire.errors import ErrorCode, KafkaError

_ABORTED = frozenset(
    {
        ErrorCode.ILLEGAL_GENERATION,
        ErrorCode.INVALID_PRODUCER_EPOCH,
        ErrorCode.INVALID_PRODUCER_ID_MAPPING,
        ErrorCode.INVALID_TXN_STATE,
        ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
        ErrorCode.PRODUCER_FENCED,
        ErrorCode.REBALANCE_IN_PROGRESS,
        ErrorCode.TRANSACTION_ABORTABLE,
        ErrorCode.UNKNOWN_MEMBER_ID,
        ErrorCode.UNKNOWN_PRODUCER_ID,
        ErrorCode.UNKNOWN_SERVER_ERROR,
    }
)
_NO_DAMAGE = (
    *(os.strerror(code).lower() for code in (*EXHAUSTION_ERRNOS, errno.EACCES, errno.EROFS)),
    *("out of memory", "bad_alloc", "memory limit", "resource temporarily unavailable"),
)
"""Texts of storage errors that leave the files intact. RocksDB reports causes only as text."""


class StoreNotAvailable(StreamsError):
    """This instance cannot serve the query at present.

    `owner` is the URL of the instance that has the key's task, if that is known.
    """

    def __init__(self, message: str, owner: str | None = None) -> None:
        super().__init__(message, owner)
        self.owner = owner

    def __str__(self) -> str:
        return str(self.args[0])


class UnknownStore(StreamsError):
    """The topology has no store of this name."""


class StorageError(StreamsError):
    """The files of a store could not be read or written."""

    @property
    def is_damage(self) -> bool:
        """Whether the files are corrupt. False for a lack of space, memory or permissions."""
        return not any(text in str(self).lower() for text in _NO_DAMAGE)

    def without_damage(self) -> StreamsError:
        """Return the error, with advice, that stops the application when the files are intact."""
        return StreamsError(
            f"{str(self).rstrip('.')}. The local state is left as it is. Free disk space or "
            "memory, raise the limit on open files (ulimit -n) or correct the directory's "
            "permissions, and start again."
        )


class RollbackNeeded(StreamsError):
    """The tasks must discard their uncommitted work, and resume from their last commit."""


def root_cause(error: BaseException) -> BaseException:
    """Return the underlying error of a failed delivery or admin call, or else `error` itself."""
    if isinstance(error, AdminError):
        return root_cause(next(iter(error.failures.values())))
    if isinstance(error, DeliveryFailed) and error.__cause__ is not None:
        return root_cause(error.__cause__)
    return error


def is_recoverable(error: BaseException) -> bool:
    """Whether a rollback to the last commit, with a new producer, can overcome the error."""
    error = root_cause(error)
    if isinstance(error, KafkaError):
        return error.code.retriable or error.code in _ABORTED
    if isinstance(error, StorageError):
        return error.is_damage
    return isinstance(error, ClientError | RollbackNeeded)


def cannot_start(error: Exception) -> StreamsError:
    """Wrap a client error that prevented the start, adding advice where there is any."""
    cause, advice = root_cause(error), ""
    if isinstance(cause, AuthenticationFailed):
        advice = " Check security.protocol and the ssl.* and sasl.* settings."
    elif isinstance(cause, CannotConnect):
        advice = " Start a broker with `barnabas start`, or correct bootstrap.servers."
    return StreamsError(f"Cannot start: {str(error).rstrip('.')}.{advice}")


def cause_traceback(error: BaseException) -> str:
    """Return the traceback to show with a `StreamsError`: that of the user's code, or of a bug.

    The result is empty if the message is enough. An error from a worker process carries its
    traceback as a note.
    """
    cause = error.__cause__
    if cause is None:
        return "".join(getattr(error, "__notes__", []))
    expected = isinstance(cause, ClientError | KafkaError | AdminError | StreamsError | OSError)
    if expected and not isinstance(error, RecordError):
        return ""
    text, package = traceback_of(cause), os.path.dirname(os.path.dirname(__file__)) + os.sep
    is_ours = all(file.startswith(package) for file in re.findall(r'File "(.+?)"', text))
    return "" if is_ours and isinstance(cause, SerializationError) else text
