"""The protocol state of one connection, without the socket.

Kafka responds to a connection's requests in order, so a response whose correlation id is not the
oldest outstanding one is a protocol error.
"""

from collections import deque
from collections.abc import Callable, Sequence
from struct import Struct
from typing import Any, Final, Generic, TypeAlias, TypeVar, cast, final

from librt.strings import BytesWriter, read_i32_be, write_i16_be, write_i32_be

from barnabas.ports import Buffer
from barnabas.wire.codec import decode
from barnabas.wire.errors import ErrorCode, ProtocolError, UnsupportedVersion
from barnabas.wire.fields import write_text
from barnabas.wire.frames import LARGE_BYTES, FrameReader
from barnabas.wire.headers import parse_response_header, request_frame
from barnabas.wire.message import Message
from barnabas.wire.messages.api_versions_request import ApiVersionsRequest
from barnabas.wire.messages.api_versions_response import ApiVersionsResponse

Token = TypeVar("Token")
_ERROR: Final = Struct(">h")
_read_size: Final = Struct(">i").unpack_from
_MAX_CORRELATION_ID: Final = 0x7FFFFFFF
MAX_RESPONSE_ELEMENTS: Final = 10_000_000
"""The maximum number of array elements in one response. A huge cluster's metadata has millions."""


Read: TypeAlias = Callable[[bytes, int, int], object]
"""A compiled reader of a response. It takes the data, the body's position and the version."""


@final
class Prepared:
    """A request of the type `kind` that a compiled codec has encoded as `parts`.

    The reply is the result of `read`. It is a `Message` from the general codec if `read` returns None,
    or if the response is so large that copying it would cost more than decoding it.
    """

    def __init__(self, kind: type[Message], parts: list[Buffer], read: Read) -> None:
        self.kind = kind
        self.parts = parts
        self.read = read


@final
class _Pending:
    def __init__(
        self,
        correlation_id: int,
        kind: type[Message],
        version: int,
        response: type[Message],
        token: Any,
    ) -> None:
        self.correlation_id = correlation_id
        self.kind = kind
        self.version = version
        self.response = response
        self.token = token
        self.read: Read | None = None


@final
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
        self._small_bytes: int = min(max_response_bytes, LARGE_BYTES)
        self.between_frames = True
        """Whether `frames` holds no part of a response."""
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
        request: Message | Prepared,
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
        if isinstance(request, Prepared):
            kind, buffers = request.kind, self._framed(request, version, correlation_id)
        else:
            kind = type(request)
            buffers = [request_frame(request, version, correlation_id, self._client_id)]
        if response is not None:
            pending = _Pending(correlation_id, kind, version, response, token)
            if isinstance(request, Prepared):
                pending.read = request.read
            self._pending.append(pending)
        return buffers

    def _framed(self, request: Prepared, version: int, correlation_id: int) -> list[Buffer]:
        header, out, parts = BytesWriter(), BytesWriter(), request.parts
        write_i16_be(header, request.kind.API_KEY)
        write_i16_be(header, version)
        write_i32_be(header, correlation_id)
        write_text(header, self._client_id, False)
        if version >= request.kind.FLEXIBLE:
            header.append(0)  # no tagged fields
        write_i32_be(out, len(header) + sum(len(part) for part in parts))
        out.write(header.getvalue())
        out.write(cast(bytes, parts[0]))
        return [out.getvalue(), *parts[1:]]

    def filled(self, nbytes: int) -> list[tuple[Token, Any]]:
        """Return the responses completed by `nbytes` that were read into `frames.space()`.

        Raises `ProtocolError` for a malformed response.
        """
        frames = self.frames.filled(nbytes)
        self.between_frames = bool(frames)
        return [self._reply(frame) for frame in frames]

    def receive(self, data: Buffer) -> list[tuple[Token, Any]]:
        """Return the responses that `data` completes. Raises `ProtocolError` for a malformed one.

        If valid responses precede the malformed one, they are returned, and the error is stored in
        `broken` instead of raised.
        """
        size = len(data) - 4
        if self.between_frames and 0 <= size <= self._small_bytes and _read_size(data)[0] == size:
            return [self._reply(bytes(data[4:]))]
        replies: list[tuple[Token, Any]] = []
        try:
            frames = self.frames.feed(data)
            self.between_frames = not self.frames.pending
            for frame in frames:
                replies.append(self._reply(frame))
            if frames:
                self.frames.feed(b"")  # raises if the next frame has an invalid size
        except ProtocolError as error:
            if not replies:
                raise
            self.broken = error
        return replies

    def _reply(self, frame: Buffer) -> tuple[Token, Any]:
        if not self._pending:
            raise ProtocolError("a response without a request")
        pending = self._pending[0]
        if pending.read is not None and 4 < len(frame) <= self._small_bytes:
            data = frame if isinstance(frame, bytes) else bytes(frame)
            has_tags: bool = pending.version >= pending.kind.FLEXIBLE
            if int(read_i32_be(data, 0)) == pending.correlation_id and not (has_tags and data[4]):
                found = pending.read(data, 5 if has_tags else 4, pending.version)
                if found is not None:
                    self._pending.popleft()
                    return pending.token, found
        frame = memoryview(frame)
        correlation_id, start = parse_response_header(frame, pending.kind.API_KEY, pending.version)
        if correlation_id != pending.correlation_id:
            raise ProtocolError(f"response {correlation_id}, {pending.correlation_id} was due")
        version = pending.version
        if pending.response is ApiVersionsResponse and _is_refusal(frame, start):
            version = 0
        message = decode(pending.response, version, frame, start, budget=MAX_RESPONSE_ELEMENTS)
        self._pending.popleft()
        return pending.token, message

    def oldest(self) -> Token:
        """The token of the oldest outstanding request. There must be one."""
        token: Token = self._pending[0].token
        return token

    def tokens(self) -> list[Token]:
        """The tokens of the outstanding requests, oldest first."""
        return [pending.token for pending in self._pending]

    def abandon(self) -> list[Token]:
        """Forget all outstanding requests, and return their tokens, oldest first."""
        tokens = self.tokens()
        self._pending.clear()
        return tokens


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
