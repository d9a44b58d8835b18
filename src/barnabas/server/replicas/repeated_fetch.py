"""A Fetch that repeats the last one of its connection, but for its offset, is not decoded again.

So ask clients that read one partition without a session (KIP-227), as librdkafka does: for the next
megabyte hundreds of times in a second, each time with the same sixty other bytes.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from barnabas.wire.messages.fetch_request import FetchRequest

if TYPE_CHECKING:
    from barnabas.server.requests.request import Request

_OFFSET: Final = Struct(">q")
_CORRELATION_AT: Final = 8
"""Behind size, API key and version."""
_CLIENT_AT: Final = 12


class KnownFetch:
    """What the last large Fetch said, and where in it the offset stood."""

    __slots__ = (
        "_after",
        "_before",
        "_kind",
        "_message",
        "following",
        "left_ns",
        "pause_ns",
        "rest",
    )

    def __init__(self, request: Request, message: FetchRequest, at: int) -> None:
        frame = request.frame
        self._message = message
        self._kind = bytes(frame[:_CORRELATION_AT])
        self._before = bytes(frame[_CLIENT_AT:at])
        self._after = bytes(frame[at + _OFFSET.size :])
        # For a client that reads on (`foresight.py`):
        #: The offset to go on at, if it is known; else -1.
        self.following = -1
        #: When its last answer had left; 0 when that was not seen.
        self.left_ns = 0
        #: How long it took then to ask again.
        self.pause_ns = 0
        #: Requests that are to be answered without foresight.
        self.rest = 0

    def decode(self, request: Request) -> FetchRequest | None:
        """What this one says; None when more than the offset is another."""
        frame = request.frame
        # The size is among them: so what comes before and behind the offset leaves eight bytes.
        if (
            frame.startswith(self._kind)
            and frame.startswith(self._before, _CLIENT_AT)
            and frame.endswith(self._after)
        ):
            message = self._message
            (offset,) = _OFFSET.unpack_from(frame, _CLIENT_AT + len(self._before))
            message.topics[0].partitions[0].fetch_offset = offset
            return message
        return None


def learn(request: Request, message: FetchRequest) -> KnownFetch | None:
    """Remember a consumer's request for one partition without a session, if its offset can be told from
    its other numbers."""
    topics = message.topics
    if message.session_id or len(topics) != 1 or len(topics[0].partitions) != 1:
        return None
    if message.replica_id >= 0 or message.replica_state.replica_id >= 0:
        return None
    offset = _OFFSET.pack(topics[0].partitions[0].fetch_offset)
    at = request.frame.find(offset, request.body)
    if at < 0 or request.frame.find(offset, at + 1) >= 0:
        return None
    return KnownFetch(request, message, at)
