"""Turns the client's errors into a `Failure` with a hint. Imported only when a command fails."""

import struct
from errno import ENOSPC

from barnabas.client.admin.errors import AdminError, item_text
from barnabas.client.errors import (
    AuthenticationFailed,
    CannotConnect,
    ClientError,
    DeliveryFailed,
    RecordTooLarge,
    RequestTimedOut,
    is_denial,
)
from barnabas.client.reachability import ADVERTISED
from barnabas.operations.escaping import printable
from barnabas.operations.exits import Exit, Failure, sentence
from barnabas.wire.errors import ErrorCode, KafkaError

_NOT_FOUND = frozenset(
    {
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.OFFSET_OUT_OF_RANGE,
        ErrorCode.BROKER_NOT_AVAILABLE,
        ErrorCode.GROUP_ID_NOT_FOUND,
        ErrorCode.TRANSACTIONAL_ID_NOT_FOUND,
        ErrorCode.BROKER_ID_NOT_REGISTERED,
    }
)
DENIED = (
    "A super user grants rights with `barnabas acls add`. The node's log names the missing one."
)
_HINTS = {
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: "See what there is with: barnabas topics list",
    ErrorCode.TOPIC_ALREADY_EXISTS: "Use --if-not-exists where that is fine.",
    ErrorCode.GROUP_ID_NOT_FOUND: "See what there is with: barnabas groups list",
    ErrorCode.TRANSACTIONAL_ID_NOT_FOUND: "See what there is with: barnabas transactions list",
    ErrorCode.NON_EMPTY_GROUP: "It has members: see them with barnabas groups members GROUP",
    ErrorCode.INVALID_REPLICATION_FACTOR: "See the brokers with: barnabas cluster describe",
    ErrorCode.BROKER_ID_NOT_REGISTERED: "See the brokers with: barnabas cluster describe",
    ErrorCode.INVALID_UPDATE_VERSION: "See the levels with: barnabas cluster features list",
    ErrorCode.MESSAGE_TOO_LARGE: "Raise the topic's limit with: "
    "barnabas topics alter TOPIC --set max.message.bytes=BYTES",
    ErrorCode.INVALID_TIMESTAMP: "Timestamps are milliseconds. The topic's limits are "
    "message.timestamp.before.max.ms and message.timestamp.after.max.ms.",
    ErrorCode.OFFSET_OUT_OF_RANGE: "See the offsets with: barnabas topics describe TOPIC --offsets",
}


def explain(error: Exception) -> Failure | None:
    """The `Failure` to show for an error, or None if the error is unexpected and so a bug."""
    failure = error if isinstance(error, Failure) else _explained(error)
    if failure is not None and failure is not error and ADVERTISED in failure.message:
        failure.hint = "`barnabas doctor -b HOST:PORT` checks the addresses of all brokers."
    # Escape the text, because it may quote untrusted names. Only the command line's own messages
    # may keep their line breaks.
    if failure is not None:
        failure.message = printable(failure.message, "\n" if failure is error else "")
        failure.hint = failure.hint and printable(failure.hint, "\n")
    return failure


def _explained(error: Exception) -> Failure | None:
    if isinstance(error, RecordTooLarge):
        return Failure(
            sentence(error), Exit.USAGE, "Raise the limit with -X max.request.size=BYTES."
        )
    if isinstance(error, struct.error):  # raised while a request was being encoded
        return Failure(
            f"A number or a name is too large for Kafka's protocol: {error}.", Exit.USAGE
        )
    if isinstance(error, UnicodeEncodeError):
        return Failure("An argument is not valid UTF-8, or the output cannot show it.", Exit.USAGE)
    if isinstance(error, AuthenticationFailed):
        return Failure(
            f"Cannot log in: {sentence(error)}",
            Exit.CANNOT_CONNECT,
            "Check the security settings, which come from --command-config FILE and -X NAME=VALUE.",
        )
    if isinstance(error, CannotConnect):
        return Failure(
            f"Cannot connect: {error}.",
            Exit.CANNOT_CONNECT,
            "Start a node with `barnabas start`, or name one with --bootstrap HOST:PORT.",
        )
    if isinstance(error, RequestTimedOut):
        return Failure(
            f"{error}.", Exit.TIMED_OUT, "Wait longer with -X default.api.timeout.ms=MS."
        )
    if isinstance(error, DeliveryFailed):
        known = "it may have been written" if error.maybe_written else "it was not written"
        return Failure(
            f"Not delivered, {known}: {error}.",
            Exit.TIMED_OUT,
            "Try for longer with -X delivery.timeout.ms=MS.",
        )
    if isinstance(error, AdminError):
        return _first(error)
    if isinstance(error, KafkaError):
        return _refused(error)
    if isinstance(error, ClientError):
        return Failure(sentence(error), Exit.FAILED)
    if isinstance(error, OSError) and error.errno == ENOSPC:
        return Failure("Cannot write the output: no space is left there.", Exit.FAILED)
    return None


def has_error_code(error: AdminError, code: ErrorCode) -> bool:
    """Whether any item of the admin request failed with this error code."""
    return any(isinstance(e, KafkaError) and e.code is code for e in error.failures.values())


def _first(error: AdminError) -> Failure | None:
    """Explain the error of the first failed item, and say how many other items failed."""
    item, cause = next(iter(error.failures.items()))
    if isinstance(cause, KafkaError):
        name = item_text(item) or "''"
        text = cause.message or name
        cause = KafkaError(cause.code, text if name in text else f"{name}: {text}")
    failure = explain(cause)
    more = len(error.failures) - 1
    if failure is not None and more:
        failure.message += f" {more} more failed, too."
    return failure


def _refused(error: KafkaError) -> Failure:
    text = error.code.name if error.message is None else f"{error.code.name}: {error.message}"
    code = Exit.NOT_FOUND if error.code in _NOT_FOUND else Exit.FAILED
    if error.code == ErrorCode.REQUEST_TIMED_OUT:
        code = Exit.TIMED_OUT
    return Failure(sentence(text), code, DENIED if is_denial(error) else _HINTS.get(error.code))
