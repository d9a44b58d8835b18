"""Prints lines and errors in the form of Java's tools."""

import sys
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple, TextIO

from barnabas.client.errors import AuthenticationFailed, ClientError, RecordTooLarge
from barnabas.host.system.stdio import is_closed_pipe
from barnabas.operations.escaping import printable
from barnabas.wire.errors import ErrorCode, KafkaError

_PACKAGE: Final = "org.apache.kafka.common.errors"
_CLASSES: Final = {
    ErrorCode.TOPIC_ALREADY_EXISTS: "TopicExists",
    ErrorCode.INVALID_CONFIG: "InvalidConfiguration",
    ErrorCode.NON_EMPTY_GROUP: "GroupNotEmpty",
    ErrorCode.MESSAGE_TOO_LARGE: "RecordTooLarge",
    ErrorCode.REQUEST_TIMED_OUT: "Timeout",
}
"""The names of Java's exceptions that can't be derived from their error code's name."""
_MESSAGES: Final = {
    ErrorCode.GROUP_ID_NOT_FOUND: "The group id does not exist.",
    ErrorCode.OFFSET_OUT_OF_RANGE: "The requested offset is not within the range of offsets "
    "maintained by the server.",
    ErrorCode.NON_EMPTY_GROUP: "The group is not empty.",
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: "This server does not host this topic-partition.",
}
"""Java's messages for frequent errors, used when the response has no message."""


class JavaError(NamedTuple):
    """An error with the name of Java's exception, because init scripts search the output for it."""

    exception: str
    message: str

    def __str__(self) -> str:
        return f"{self.exception}: {self.message}" if self.exception else self.message


def say(text: str = "") -> None:
    """Print a line to stdout.

    As in Java, a closed pipe is ignored. `grep -q`, for example, closes it at its first match.
    """
    _print(text, sys.stdout)


def warn(text: str) -> None:
    """Print a line to stderr."""
    _print(text, sys.stderr)


def deprecated(old: str, new: str) -> None:
    """Print Java's notice about a renamed flag."""
    notice = "has been deprecated and will be removed in a future version"
    say(f"Option --{old} {notice}. Use --{new} instead.")


def _print(text: str, stream: TextIO) -> None:
    try:
        print(printable(text, "\t\n"), file=stream, flush=True)
    except OSError as error:
        if not is_closed_pipe(error):
            raise


def table(header: Sequence[str], rows: Sequence[Sequence[object]], widths: Sequence[int]) -> None:
    """Print padded columns, with `-` for None.

    A width of -N means at least N, and the column grows to fit its cells.
    """
    lines = [header, *(["-" if cell is None else str(cell) for cell in row] for row in rows)]
    sizes = [
        width if width >= 0 else max([-width, *(len(line[at]) for line in lines[1:])])
        for at, width in enumerate(widths)
    ]
    for line in lines:
        say(" ".join(cell.ljust(size) for cell, size in zip(line, sizes, strict=True)))


def java_error(error: Exception) -> JavaError:
    """Translate an error to Java's exception and message. Re-raises one that indicates a bug."""
    # Imported here because a run without errors does not need them.
    from barnabas.client.admin.errors import AdminError
    from barnabas.operations.explain import explain

    if isinstance(error, AdminError):
        error = next(iter(error.failures.values()))
    if isinstance(error, KafkaError):
        words = error.code.name.removesuffix("_EXCEPTION").removesuffix("_FAILED").split("_")
        name = _CLASSES.get(error.code) or "".join(word.capitalize() for word in words)
        message = error.message or _MESSAGES.get(error.code) or error.code.name
        return JavaError(f"{_PACKAGE}.{name}Exception", message)
    if isinstance(error, ClientError):
        name = "Timeout"
        if isinstance(error, AuthenticationFailed | RecordTooLarge):
            name = "RecordTooLarge" if isinstance(error, RecordTooLarge) else "Authentication"
        return JavaError(f"{_PACKAGE}.{name}Exception", str(error))
    failure = explain(error)
    if failure is None:
        raise error
    return JavaError("", str(failure))


def error_text(error: Exception) -> str:
    """Return the result of `java_error` as one string."""
    return str(java_error(error))


def hash_order(names: Collection[str]) -> list[str]:
    """Sort ASCII names into the iteration order of a Java `HashMap` that is sized for them."""
    buckets = 1
    while len(names) > buckets * 3 // 4:
        buckets *= 2

    def bucket(name: str) -> int:
        code = 0
        for character in name:
            code = (31 * code + ord(character)) & 0xFFFFFFFF
        return (code ^ code >> 16) % buckets

    return sorted(names, key=bucket)
