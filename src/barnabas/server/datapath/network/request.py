"""One request on its way through the server."""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol, TypeVar, final

from barnabas.ports import Buffer, Span
from barnabas.server.requests.limits import ELEMENTS_OF
from barnabas.wire import codec
from barnabas.wire.message import Message

if TYPE_CHECKING:
    from barnabas.server.authorization.principal import Principal
    from barnabas.server.datapath.network.connection import Connection
    from barnabas.server.datapath.network.request_times import ApiTimes

#: A response: the header and body, without the size prefix, as one or several buffers.
Payload = bytes | bytearray | list[Buffer | Span]


#: Produce may overlap Produce, Heartbeat and OffsetCommit each other; by API key. The rest is 0.
OVERLAP: Final = bytes({0: 1, 8: 2, 12: 2}.get(key, 0) for key in range(256))

#: JoinGroup and SyncGroup wait for other members, for a time that the client chooses.
AWAITS_MEMBERS: Final = frozenset({11, 14})

API_VERSIONS: Final = 18

M = TypeVar("M", bound=Message)
#: A larger frame is not copied into `bytes`, which is what compiled code reads: only its start is.
WHOLE_FRAME_BYTES: Final = 4 << 20
_FRAME_START_BYTES: Final = 64 << 10


class Origin(NamedTuple):
    """The client of a request that a broker has forwarded in an Envelope."""

    principal: Principal
    host: str
    client_id: str


@final
class ApiRoute:
    """What serves one version of one API, and how often it did."""

    __slots__ = ("count", "flexible", "handle", "times")

    def __init__(
        self, handle: Callable[[Request], Payload | None], flexible: bool, times: ApiTimes
    ) -> None:
        self.handle = handle
        self.flexible = flexible
        self.count = 0
        self.times = times


@final
class Request:
    """A frame with its parsed header, and the place where its answer goes.

    A handler either returns the payload at once, or returns `None` and calls `respond` (or
    `no_response`, or `close`) exactly once later. Answers leave in the order of the requests.
    """

    __slots__ = (
        "_whole",
        "answered_ns",
        "api_key",
        "api_version",
        "arrived_ns",
        "began_ns",
        "body",
        "connection",
        "correlation_id",
        "entry",
        "exclusive",
        "frame",
        "left_ns",
        "origin",
        "patience_ns",
        "payload",
        "relay",
        "settled",
        "size",
        "taken_ns",
    )

    entry: ApiRoute

    def __init__(
        self,
        connection: Connection,
        frame: bytes | bytearray,
        api_key: int,
        api_version: int,
        correlation_id: int,
        body: int,
    ) -> None:
        self.connection = connection
        #: The frame. Of a very large one, only the start: `view` has all of it.
        self.frame = frame if isinstance(frame, bytes) else start_of(frame)
        self._whole: Buffer = frame
        #: Bytes of the frame, which may be gone (`forget_frame`).
        self.size = len(frame)
        self.api_key = api_key
        self.api_version = api_version
        self.correlation_id = correlation_id
        self.body = body
        #: How long the client allows it to wait.
        self.patience_ns = 0
        #: No later request may start before this one is answered. False for a Produce (unless it is
        #: being validated off the loop), and for a Heartbeat or commit on the fast path.
        self.exclusive = api_key != 0
        self.payload: Payload | None = None
        self.settled = False
        self.origin: Origin | None = None
        #: If set, it gets the response, or None for no response, in place of the connection.
        self.relay: Callable[[Payload | None], None] | None = None
        #: Set on the way (`request_times.py`): arrival, begin and end of the handler's turn on the
        #: loop, the answer, the answer's turn.
        self.arrived_ns = self.began_ns = self.left_ns = self.answered_ns = self.taken_ns = 0

    @property
    def view(self) -> memoryview:
        """The whole frame."""
        return memoryview(self._whole)

    @view.setter
    def view(self, view: memoryview) -> None:
        self._whole = view

    @property
    def principal(self) -> Principal:
        """The principal of the client."""
        return self.connection.principal if self.origin is None else self.origin.principal

    @property
    def client_host(self) -> str:
        """The client's address."""
        return self.connection.peer[0] if self.origin is None else self.origin.host

    @property
    def via_broker(self) -> bool:
        """Whether the client sent it to a broker listener, of this node or of one that forwarded it."""
        return self.origin is not None or not self.connection.on_controller

    @property
    def client_id(self) -> str:
        """The client id of the request header; null is the empty string."""
        return self.connection.client_id if self.origin is None else self.origin.client_id

    def decode(self, cls: type[M]) -> M:
        """The body as a message. Raises `ProtocolError`."""
        budget = ELEMENTS_OF[self.api_key]
        return codec.decode(cls, self.api_version, self.view, self.body, budget=budget)

    def decode_in_slices(self, cls: type[M]) -> Generator[None, None, M]:
        """The same with pauses (`time_slicing.py`); the frame may be forgotten meanwhile."""
        budget = ELEMENTS_OF[self.api_key]
        return codec.decode_in_slices(cls, self.api_version, self.view, self.body, budget=budget)

    def forget_frame(self) -> None:
        """Release the frame of a decoded request that has to wait."""
        self.frame = self._whole = b""

    def respond(self, payload: Payload) -> None:
        """Hand in the answer of a parked request; ignored once the connection is gone."""
        self._settle(payload)

    def no_response(self) -> None:
        """The request (Produce with acks=0) has no answer."""
        self._settle(None)

    def _settle(self, payload: Payload | None) -> None:
        self.payload = payload
        self.settled = True
        if self.relay is None:
            self.connection.settled(self)
        else:
            self.relay(payload)

    def close(self, reason: str) -> None:
        """Close the connection instead of an answer."""
        self.connection.fail(reason)


def start_of(frame: bytearray) -> bytes:
    """Enough of a frame for its header, and all of a small one."""
    return bytes(memoryview(frame)[:_FRAME_START_BYTES])


class Parked(Protocol):
    """A waiting request that can be abandoned or ended early."""

    def abandon(self) -> None:
        """The client is gone."""

    def hurry(self) -> None:
        """Other requests queue behind this one: answer now."""
