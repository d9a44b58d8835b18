"""A stream's position, as the id of its events. Pure.

The client keeps it, so any instance can resume the stream. It names the topics by their ids, since the
same offsets mean other records in a topic that was created again.
"""

from base64 import urlsafe_b64decode, urlsafe_b64encode
from typing import Annotated, Final, Literal

import msgspec

from barnabas.gateway import limits
from barnabas.gateway.errors import Refusal

_Number = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]


class Place(msgspec.Struct, array_like=True):
    """A topic's id, and the next offset in each of its partitions."""

    topic_id: Annotated[bytes, msgspec.Meta(min_length=16, max_length=16)]
    offsets: list[_Number]


class Cursor(msgspec.Struct, array_like=True):
    """The place in each of a stream's topics. `valid_ms` is when the offsets were last checked."""

    version: Literal[1]
    valid_ms: _Number
    places: list[Place]

    def encode(self) -> bytes:
        """Return text that needs no escaping in a header or a URL."""
        return urlsafe_b64encode(_ENCODE(self)).rstrip(b"=")


_ENCODE: Final = msgspec.msgpack.Encoder().encode


def parse_cursor(text: bytes, topics: int) -> Cursor:
    """Parse the cursor of a stream of so many topics. Raises `Refusal`."""
    try:
        data = urlsafe_b64decode(text[: 2 * limits.CURSOR_CHARS] + b"==")
        if len((cursor := msgspec.msgpack.decode(data, type=Cursor)).places) == topics:
            return cursor
    except ValueError, RecursionError:
        pass
    raise Refusal(400, "The cursor or Last-Event-ID is not the id of an event of this stream.")
