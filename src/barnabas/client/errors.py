"""Errors on the client's side: the request never reached a node, or its response never arrived.

An error code in a response is raised as `barnabas.wire.errors.KafkaError`.
"""

from collections.abc import Iterable, Sequence
from typing import Final, TypeVar

from barnabas.wire.errors import ErrorCode, KafkaError, restore_error

T = TypeVar("T")
_CODES: Final = {code.value: code for code in ErrorCode}


class ClientError(Exception):
    """The base class of errors that arise in the client."""

    def __reduce__(self) -> tuple[object, ...]:
        return restore_error, (type(self), self.args), vars(self)


class CannotConnect(ClientError):
    """No node responded at any of the addresses that were tried."""


class AuthenticationFailed(CannotConnect):
    """TLS or SASL failed for a reason that a retry cannot fix, such as a wrong CA or password."""

    _refuses_login = True


class ConnectionLost(ClientError):
    """The connection closed before the response arrived. The request may have been executed."""


class BrokeProtocol(ConnectionLost):
    """The node sent a malformed response, so the connection was closed."""


class RequestTimedOut(ClientError):
    """No response arrived in time. The request may have been executed."""


class DeliveryFailed(ClientError):
    """The producer gave up on a record. `__cause__` is the error of the last attempt.

    Attributes:
        maybe_written: Whether the record may be in the log anyway.
        attempts: How often it was sent.
    """

    def __init__(self, message: str, *, maybe_written: bool, attempts: int = 0) -> None:
        super().__init__(message)
        self.maybe_written = maybe_written
        self.attempts = attempts


class AlreadyCommitted(ClientError):
    """The transaction cannot be aborted, because an earlier commit succeeded.

    That commit's response was lost or not awaited. The records are visible, so do not send them
    again. The producer is ready for the next transaction.
    """


class BufferFull(ClientError):
    """Queued records use all of `buffer.memory`. Wait for capacity before sending more."""


class RecordTooLarge(ClientError):
    """A single record exceeds the producer's `max.request.size`."""


class NotAssigned(ValueError):
    """The consumer does not have this partition; a rebalance may just have revoked it."""


class CommitRefused(KafkaError):
    """A commit included `partitions` that are no longer assigned to this consumer.

    Their new owner continues from the last successful commit.
    """

    def __init__(self, partitions: Iterable[tuple[str, int]]) -> None:
        self.partitions = tuple(sorted(partitions))
        names = ", ".join(f"{topic}-{number}" for topic, number in self.partitions)
        super().__init__(ErrorCode.ILLEGAL_GENERATION, f"no longer assigned: {names}")


def only(entries: Sequence[T], what: str) -> T:
    """Return the first of a response's `entries`.

    Raises `ClientError` if there is none. `what` names the request in that error.

    Example:
        first = only(["orders"], "Metadata")
    """
    if not entries:
        raise ClientError(f"the answer to {what} is empty")
    return entries[0]


def error_code(code: int) -> ErrorCode:
    """Return the `ErrorCode` for `code`, or UNKNOWN_SERVER_ERROR if it is newer than this client.

    Example:
        assert error_code(3) is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    """
    return _CODES.get(code, ErrorCode.UNKNOWN_SERVER_ERROR)


def broker_error(code: int, what: str, on_topic: str = "Describe") -> KafkaError:
    """Build the `KafkaError` for an error `code`. `what` names the subject in its message.

    An authorization error also names the missing permission. For a topic, that permission is
    `on_topic`.

    Example:
        error = broker_error(29, "orders-0", on_topic="Write")
    """
    named = error_code(code)
    right = {
        ErrorCode.TOPIC_AUTHORIZATION_FAILED: f"{on_topic} on the topic",
        ErrorCode.GROUP_AUTHORIZATION_FAILED: "Read on the group",
        ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED: "Write on the transactional id",
    }.get(named)
    return KafkaError(named, what if right is None else f"{what}; the user needs {right}")


def is_denial(error: object) -> bool:
    """Whether `error` is a `KafkaError` for a missing ACL.

    Example:
        assert is_denial(KafkaError(ErrorCode.TOPIC_AUTHORIZATION_FAILED))
    """
    return isinstance(error, KafkaError) and error.code.name.endswith("AUTHORIZATION_FAILED")
