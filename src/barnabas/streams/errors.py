"""Errors of the runtime, and which of the client's errors it recovers from."""

from __future__ import annotations

from barnabas.client.admin.errors import AdminError
from barnabas.client.errors import AuthenticationFailed, ClientError, DeliveryFailed
from barnabas.topology.errors import StreamsError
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


class StoreNotAvailable(StreamsError):
    """The store cannot be queried here now. `owner` is the URL of the instance to ask, if known."""

    def __init__(self, message: str, owner: str | None = None) -> None:
        super().__init__(message, owner)
        self.owner = owner

    def __str__(self) -> str:
        return str(self.args[0])


class UnknownStore(StreamsError):
    """The topology has no store of this name."""


class StorageError(StreamsError):
    """The files of a store could not be read or written."""


class RollbackNeeded(StreamsError):
    """The tasks must go back to their last commit."""


def root_cause(error: BaseException) -> BaseException:
    """The broker's error behind a failed delivery or admin call."""
    if isinstance(error, AdminError):
        return root_cause(next(iter(error.failures.values())))
    if isinstance(error, DeliveryFailed) and error.__cause__ is not None:
        return root_cause(error.__cause__)
    return error


def is_recoverable(error: BaseException) -> bool:
    """Whether going back to the last commit, with a new producer, can get past the error."""
    error = root_cause(error)
    if isinstance(error, AuthenticationFailed):
        return False
    if isinstance(error, KafkaError):
        return error.code.retriable or error.code in _ABORTED
    return isinstance(error, ClientError | RollbackNeeded | StorageError)
