"""The headers of dead letters, which say where a record came from and why it failed. No I/O.

The names follow Kafka Connect's (`__connect.errors.topic`, `.exception.class.name`, ...), with a
different prefix. A tool that knows Connect's headers therefore only needs one more prefix, and our
dead letters are not mistaken for a connector's. Numbers are decimal text, as Connect writes them.
"""

from contextlib import suppress
from typing import NamedTuple

from barnabas.client.consumer.records import Event
from barnabas.client.processing.failures import leaves
from barnabas.records.record import Headers, Record
from barnabas.telemetry import message_of, traceback_of
from barnabas.wire.share_tags import RETRIED, retried_topic

PREFIX = "__dlq.errors."
REDRIVES = "__dlq.redrives"
"""The header that counts how often a record was sent back to its topic."""
DUE = "barnabas.due"
"""A job's due time in decimal milliseconds: since the epoch, or after "+" since its timestamp."""
MAX_MESSAGE_CHARS = 1_024
MAX_TRACE_CHARS = 4_096
_FOREIGN = ("__connect.errors.", "__streams.errors.")
"""The prefixes of Kafka Connect and Kafka Streams (KIP-1034). They are read, but never written."""


def describe_error(error: BaseException) -> tuple[str, str, str]:
    """Return an error's class name, the start of its message, and the end of its traceback."""
    name = f"{type(error).__module__}.{type(error).__qualname__}".removeprefix("builtins.")
    message = message_of(error)
    if isinstance(error, BaseExceptionGroup):
        with suppress(Exception):
            message = f"{', '.join(map(repr, leaves(error)))} in: {message}"
    return name, message[:MAX_MESSAGE_CHARS], traceback_of(error)[-MAX_TRACE_CHARS:]


def dead_letter_headers(
    event: Event, error: BaseException, attempts: int, group_id: str | None
) -> Headers:
    """The record's headers plus the failure reason, which replaces any earlier reason."""
    name, message, trace = describe_error(error)
    reason = {
        "topic": event.topic,
        "partition": event.partition,
        "offset": event.offset,
        "timestamp": event.timestamp,
        "consumer.group": group_id or "",
        "attempts": attempts,
        "exception.class.name": name,
        "exception.message": message,
        "exception.stacktrace": trace,
    }
    return (
        *((name, value) for name, value in event.headers if not name.startswith(PREFIX)),
        *((PREFIX + name, str(text).encode("utf-8", "replace")) for name, text in reason.items()),
    )


class Reason(NamedTuple):
    """The origin and failure reason in a dead letter's headers. A missing field is None."""

    topic: str | None
    partition: int | None
    offset: int | None
    timestamp: int | None
    group: str | None
    attempts: int | None
    exception: str | None
    message: str | None
    stacktrace: str | None
    redrives: int


def read_reason(headers: Headers) -> Reason:
    """Parse the headers of a dead letter from a consumer, a share group, Connect or Streams."""
    found: dict[str, str] = {}
    redrives: str | None = None
    for name, value in headers:
        text = (value or b"").decode("utf-8", "replace")
        if name == REDRIVES:
            redrives = text
        for prefix in (PREFIX, *_FOREIGN):
            if name.startswith(prefix):
                found[name.removeprefix(prefix)] = text
    if (topic := found.get("topic")) and retried_topic(topic) != topic:
        found |= {"topic": retried_topic(topic), "partition": str(RETRIED)}
    return Reason(
        found.get("topic"),
        _number(found.get("partition")),
        _number(found.get("offset")),
        _number(found.get("timestamp")),
        found.get("consumer.group", found.get("group")),
        _number(found.get("attempts", found.get("delivery.count"))),
        found.get("exception.class.name", found.get("exception")),
        found.get("exception.message", found.get("message")),
        found.get("exception.stacktrace", found.get("stacktrace")),
        _number(redrives) or 0,
    )


def is_job(letter: Record) -> bool:
    """Whether a dead letter is a share group's."""
    return {PREFIX + "delivery.count", PREFIX + "group"} <= {name for name, _ in letter.headers}


def has_record(letter: Record) -> bool:
    """Whether a dead letter contains the failed record.

    A share group's dead letter may contain only the record's topic, partition and offset. Streams
    omits a value that is too large.
    """
    names = {name.removeprefix(PREFIX) for name, _ in letter.headers}
    if "__streams.errors.omitted" in names:
        return False
    only_a_reference = "delivery.count" in names and "timestamp" not in names
    return not only_a_reference or letter.key is not None or letter.value is not None


def redriven_headers(headers: Headers) -> Headers:
    """Return the headers for a record that is sent back to its topic.

    The failure reason is removed, and the `REDRIVES` count is incremented. A job's delay is removed
    too, because it would start again from the new record's timestamp. A fixed due time stays.
    """
    again = read_reason(headers).redrives + 1
    prefixes = (PREFIX, *_FOREIGN)
    kept = [each for each in headers if not each[0].startswith(prefixes) and each[0] != REDRIVES]
    kept = [(name, value) for name, value in kept if name != DUE or (value or b"").isdigit()]
    return (*kept, (REDRIVES, str(again).encode()))


def _number(text: str | None) -> int | None:
    try:
        return None if text is None else int(text)
    except ValueError:
        return None
