"""The protocol state of one connection, without the socket.

Kafka responds to a connection's requests in order, so a response whose correlation id is not the
oldest outstanding one is a protocol error.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from struct import Struct
from typing import Any, Final, Generic, NamedTuple, TypeVar

from barnabas.ports import Buffer
from barnabas.wire.codec import decode
from barnabas.wire.errors import ErrorCode, ProtocolError, UnsupportedVersion
from barnabas.wire.frames import FrameReader
from barnabas.wire.headers import parse_response_header, request_buffers, request_frame
from barnabas.wire.message import Message
from barnabas.wire.messages.api_versions_request import ApiVersionsRequest
from barnabas.wire.messages.api_versions_response import ApiVersionsResponse
from barnabas.wire.messages.produce_request import ProduceRequest

Token = TypeVar("Token")
_ERROR: Final = Struct(">h")
_MAX_CORRELATION_ID: Final = 0x7FFFFFFF
MAX_RESPONSE_ELEMENTS: Final = 10_000_000
"""The maximum number of array elements in one response. A huge cluster's metadata has millions."""


class _Pending(NamedTuple):
    correlation_id: int
    api_key: int
    version: int
    response: type[Message]
    token: Any


class Exchange(Generic[Token]):
    """Matches responses to requests. Each response is returned with the caller's token."""

    def __init__(
        self,
        client_id: str,
        max_response_bytes: int,
        resize: Callable[[bytearray, int], object] | None = None,
    ) -> None:
        self._client_id = client_id
        self.frames = FrameReader(max_response_bytes, resize)
        self._pending: deque[_Pending] = deque()
        self._next_id = 0
        self._node_versions: dict[int, tuple[int, int]] | None = None
        self.broken: ProtocolError | None = None
        """The protocol error that `receive` found after some valid responses, if any."""

    @property
    def outstanding(self) -> int:
        """How many requests wait for their response."""
        return len(self._pending)

    def negotiated(self, response: ApiVersionsResponse) -> None:
        """Store the range of versions that the node supports for each API."""
        self._node_versions = {
            entry.api_key: (entry.min_version, entry.max_version) for entry in response.api_keys
        }

    def supports(self, request: type[Message]) -> bool:
        """Whether the node and this client share a version of the API."""
        low, high = self._common(request)
        return low <= high

    def version(self, request: type[Message], at_most: int = 32_767) -> int:
        """The highest version that both sides know. Raises `UnsupportedVersion`."""
        low, high = self._common(request)
        if low > min(high, at_most):
            raise UnsupportedVersion(f"the node offers no version of {request.NAME} known here")
        return min(high, at_most)

    def _common(self, request: type[Message]) -> tuple[int, int]:
        low, high = request.VERSIONS
        if self._node_versions is None:
            return low, high
        node_low, node_high = self._node_versions.get(request.API_KEY, (0, -1))
        return max(low, node_low), min(high, node_high)

    def send(
        self,
        request: Message,
        version: int,
        response: type[Message] | None,
        token: Token | None,
    ) -> Sequence[Buffer]:
        """Encode a request, and return the buffers to write, in order.

        Pass `response=None` if none is expected (acks=0). The buffers must not change until they
        are sent. Raises `UnsupportedVersion` if the request uses a field that the version lacks.
        """
        correlation_id = self._next_id
        self._next_id = (correlation_id + 1) & _MAX_CORRELATION_ID
        form = request_buffers if request.API_KEY == ProduceRequest.API_KEY else _one_buffer
        buffers = form(request, version, correlation_id, self._client_id)
        if response is not None:
            self._pending.append(
                _Pending(correlation_id, request.API_KEY, version, response, token)
            )
        return buffers

    def filled(self, nbytes: int) -> list[tuple[Token, Message]]:
        """Return the responses completed by `nbytes` that were read into `frames.space()`.

        Raises `ProtocolError` for a malformed response.
        """
        return list(map(self._reply, self.frames.filled(nbytes)))

    def receive(self, data: Buffer) -> list[tuple[Token, Message]]:
        """Return the responses that `data` completes. Raises `ProtocolError` for a malformed one.

        If valid responses precede the malformed one, they are returned, and the error is stored in
        `broken` instead of raised.
        """
        replies: list[tuple[Token, Message]] = []
        try:
            frames = self.frames.feed(data)
            for frame in frames:
                replies.append(self._reply(frame))
            if frames:
                self.frames.feed(b"")  # raises if the next frame has an invalid size
        except ProtocolError as error:
            if not replies:
                raise
            self.broken = error
        return replies

    def _reply(self, frame: memoryview) -> tuple[Token, Message]:
        if not self._pending:
            raise ProtocolError("a response without a request")
        pending = self._pending[0]
        correlation_id, start = parse_response_header(frame, pending.api_key, pending.version)
        if correlation_id != pending.correlation_id:
            raise ProtocolError(f"response {correlation_id}, {pending.correlation_id} was due")
        version = pending.version
        if pending.response is ApiVersionsResponse and _is_refusal(frame, start):
            version = 0
        message = decode(pending.response, version, frame, start, budget=MAX_RESPONSE_ELEMENTS)
        self._pending.popleft()
        return pending.token, message

    def abandon(self) -> list[Token]:
        """Forget all outstanding requests, and return their tokens, oldest first."""
        tokens: list[Token] = [pending.token for pending in self._pending]
        self._pending.clear()
        return tokens


def _one_buffer(
    request: Message, version: int, correlation_id: int, client_id: str | None
) -> Sequence[Buffer]:
    return (request_frame(request, version, correlation_id, client_id),)


def _is_refusal(frame: memoryview, start: int) -> bool:
    """Whether an ApiVersions response has the error UNSUPPORTED_VERSION.

    A node that doesn't know the request's version sends that error in the format of version 0.
    """
    if len(frame) < start + 2:
        return False
    code: int = _ERROR.unpack_from(frame, start)[0]
    return code == ErrorCode.UNSUPPORTED_VERSION


def fallback_version(response: ApiVersionsResponse) -> int | None:
    """Return the ApiVersions version to try next, or None if the node accepted this one."""
    if response.error_code != ErrorCode.UNSUPPORTED_VERSION:
        return None
    for entry in response.api_keys:
        if entry.api_key == ApiVersionsRequest.API_KEY:
            return min(entry.max_version, ApiVersionsRequest.VERSIONS[1])
    return 0
