"""The gateway's errors, with the statuses and codes of Confluent's REST Proxy.

A status of 503 means that the same request may succeed later. Clients retry on it, and drop their
records on most others, so a failure gets another status only if it is known to be permanent.
"""

from typing import Final

from barnabas.client.admin.errors import AdminError
from barnabas.client.errors import AuthenticationFailed, ClientError, RecordTooLarge, is_denial
from barnabas.wire.errors import ErrorCode, KafkaError

CLIENT_ERRORS: Final = (ClientError, KafkaError, AdminError, TimeoutError)
PASSING: Final = 503
INVALID_RECORDS: Final = (ErrorCode.INVALID_RECORD, ErrorCode.INVALID_TIMESTAMP)
_TOO_LARGE: Final = (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE)
_PERMANENT: Final = (
    *INVALID_RECORDS,
    ErrorCode.INVALID_TOPIC_EXCEPTION,
    ErrorCode.POLICY_VIOLATION,
)


class Refusal(Exception):
    """A request or a record has failed, with an HTTP status and an `error_code`."""

    def __init__(self, status: int, message: str, code: int = 0) -> None:
        super().__init__(message)
        self.status, self.code = status, code or (50003 if status == PASSING else status)


def refusal_for(error: BaseException) -> Refusal:
    """Classify one of the `CLIENT_ERRORS`."""
    if isinstance(error, Refusal):
        return error
    if isinstance(error, AdminError):
        topic, cause = next(iter(error.failures.items()))
        is_unknown = getattr(cause, "code", None) is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        return no_topic(str(topic)) if is_unknown else refusal_for(cause)
    code = error.code if isinstance(error, KafkaError) else None
    if is_denial(error):
        return Refusal(403, f"The cluster's ACLs do not allow this: {error}", 40301)
    if isinstance(error, RecordTooLarge) or code in _TOO_LARGE:
        return Refusal(413, f"The record is too large for the topic: {error}", 50002)
    if code in _PERMANENT:
        return Refusal(422, str(error), 50002)
    if isinstance(error, AuthenticationFailed):
        return Refusal(PASSING, f"The gateway can't log in to the cluster: {error}")
    return Refusal(PASSING, str(error) or "The cluster did not answer in time.")


def drop_traceback(error: BaseException | None) -> None:
    """Free the frames of a handled error, and of those that caused it.

    They hold the request's records, and often the error itself. Such a cycle would keep the records
    until the next full garbage collection, outside every limit.
    """
    while error is not None:
        error.__traceback__, error = None, error.__context__


def no_topic(topic: str) -> Refusal:
    """The error for a topic that does not exist."""
    return Refusal(404, f"There is no topic {topic}. Run: barnabas topics create {topic}", 40401)


def no_partition(topic: str, partition: int) -> Refusal:
    """The error for a partition that does not exist."""
    return Refusal(404, f"The topic {topic} has no partition {partition}.", 40402)
