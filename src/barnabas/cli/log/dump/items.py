"""The types that all readers of a dump share, and conversions of values to plain data."""

from base64 import b64encode
from datetime import UTC, datetime

from barnabas.ports import Buffer
from barnabas.wire import uuids
from barnabas.wire.message import Message

Item = dict[str, object]
"""One entry of a file, such as a batch or an index entry.

It has the keys `kind` and `position` (in bytes), and further keys that depend on the kind.
"""


class Damage(Exception):
    """A file is damaged. `position` is its first bad byte, and `reason` says what is wrong."""

    def __init__(self, position: int, reason: str) -> None:
        super().__init__(f"position {position}: {reason}")
        self.position = position
        self.reason = reason


def text(value: Buffer | None) -> object:
    """Return bytes as a string if they are UTF-8, or else as `{"base64": ...}`. None stays None."""
    if value is None:
        return None
    raw = bytes(value)
    try:
        return raw.decode()
    except UnicodeDecodeError:
        return {"base64": b64encode(raw).decode("ascii")}


def timestamp_text(timestamp: int) -> object:
    """Format a timestamp (ms) as ISO 8601 in UTC. One that is negative or too large stays a number."""
    if timestamp < 0:
        return timestamp
    try:
        when = datetime.fromtimestamp(timestamp / 1000, UTC)
    except OverflowError, ValueError, OSError:
        return timestamp
    return when.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def message_fields(message: Message) -> Item:
    """The fields of a message by name, as plain data."""
    plain: Item = {}
    for field in message.FIELDS:
        kind = field.element if field.kind == "array" else field.kind
        plain[field.name] = _plain(getattr(message, field.name), kind)
    return plain


def _plain(value: object, kind: str) -> object:
    if isinstance(value, Message):
        return message_fields(value)
    if isinstance(value, list):
        return [_plain(element, kind) for element in value]
    if isinstance(value, bytes | bytearray | memoryview):
        return uuids.to_text(bytes(value)) if kind == "uuid" else text(value)
    return value
