"""Encodes responses and charges them to quotas.

A large response is encoded in *slices* of 32 array elements, and other work can run between them.
"""

from collections.abc import Generator
from struct import Struct
from typing import Any, Final

from barnabas.ports import Buffer, Span
from barnabas.server.datapath.network.request import API_VERSIONS, Request
from barnabas.server.requests.response_limiter import ResponseLimiter
from barnabas.server.scheduling.scheduler import CLIENT
from barnabas.wire import codec
from barnabas.wire.apis import API, keys
from barnabas.wire.message import Message

_CORRELATION: Final = Struct(">i")
#: How many slices are encoded immediately. The rest of a larger response is encoded later, in turns
#: with other work.
SLICES_AT_ONCE: Final = 4
#: A response above this size is sent as several buffers.
PIECE_BYTES: Final = 64 * 1024
#: The internal APIs that need no ClusterAction. A client's quota applies to them.
_ALSO_FROM_CLIENTS: Final = keys("DescribeQuorum", "UpdateFeatures")


def response_header(request: Request, flexible: bool) -> bytearray:
    """Encode the response header. ApiVersions always uses the non-flexible header (KIP-511)."""
    head = bytearray(_CORRELATION.pack(request.correlation_id))
    if flexible and request.api_key != API_VERSIONS:
        head.append(0)
    return head


def encode_response(request: Request, message: Message, flexible: bool) -> bytearray:
    """Encode the header and body of a response in one step."""
    out = response_header(request, flexible)
    codec.writer(type(message), request.api_version)(message, out)
    return out


def charge(request: Request, response: Any) -> None:
    """Charge a response to the request quota, and set its throttle time.

    Produce and Fetch do not use this.
    """
    quotas = request.connection.quotas
    if not quotas.active:
        return
    own_ms = getattr(response, "throttle_time_ms", 0)  # a few responses have no such field
    exempt = API[request.api_key].internal and (
        request.api_key not in _ALSO_FROM_CLIENTS or request.connection.traffic_class != CLIENT
    )
    throttle_ms = quotas.answered(request, own_ms, exempt=exempt)
    if throttle_ms > own_ms and hasattr(response, "throttle_time_ms"):
        response.throttle_time_ms = throttle_ms


async def send(
    limiter: ResponseLimiter, request: Request, response: Message, flexible: bool
) -> None:
    """Encode a response, a large one in time slices, and queue it."""
    out = response_header(request, flexible)
    writing = begin_writing(response, request.api_version, out)
    if writing is None:
        # Pass a large buffer in a list, because only lists count towards the unsent memory.
        request.respond([out] if len(out) > PIECE_BYTES else out)
    else:
        await write_rest(limiter, request, writing, out)


def begin_writing(message: Message, version: int, out: bytearray) -> Generator[None] | None:
    """Encode the first slices of a response into `out`.

    Returns a generator that encodes the rest, or None if the response is complete.
    """
    writing = codec.write_in_slices(message, version, out)
    for _ in range(SLICES_AT_ONCE):
        try:
            next(writing)
        except StopIteration:
            return None
    return writing


async def write_rest(
    limiter: ResponseLimiter, request: Request, writing: Generator[None], out: bytearray
) -> None:
    """Finish the encoding that `begin_writing` started, in time slices, and queue the response."""
    pieces: list[Buffer | Span] = []
    await limiter.slices.run(_cut(writing, out, pieces))
    request.respond(limiter.made(request, [*pieces, out]))


def _cut(writing: Generator[None], out: bytearray, pieces: list[Buffer | Span]) -> Generator[None]:
    """Move the output to `pieces` as it is written, because a large buffer is slow to grow."""
    for _ in writing:
        if len(out) >= PIECE_BYTES:
            pieces.append(bytes(out))
            out.clear()
        yield
