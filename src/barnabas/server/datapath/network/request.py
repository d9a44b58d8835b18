"""`Request`: what a handler receives, and the calls by which it responds."""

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


#: Groups of requests that may be in progress together on a connection, indexed by API key. Produce
#: is group 1, Heartbeat and OffsetCommit are group 2, and all other APIs have 0.
OVERLAP: Final = bytes({0: 1, 8: 2, 12: 2}.get(key, 0) for key in range(256))

#: The API keys of JoinGroup and SyncGroup, which wait for other members for a time that the client
#: chooses.
AWAITS_MEMBERS: Final = frozenset({11, 14})

API_VERSIONS: Final = 18

M = TypeVar("M", bound=Message)


class Origin(NamedTuple):
    """The client of a request that a broker has forwarded in an Envelope."""

    principal: Principal
    host: str
    client_id: str


@final
class ApiRoute:
    """The handler for one version of one API, with its request count and timings."""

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
    """One request: its frame (the received bytes), its parsed header, and its response.

    A handler either returns the response, or returns `None` and later calls exactly one of
    `respond`, `no_response` and `close`. Responses leave in the order of the requests.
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
        frame: bytes,
        api_key: int,
        api_version: int,
        correlation_id: int,
        body: int,
    ) -> None:
        self.connection = connection
        self.frame = frame
        self._whole: Buffer = frame
        #: The size of the frame, which stays valid after `forget_frame`.
        self.size = len(frame)
        self.api_key = api_key
        self.api_version = api_version
        self.correlation_id = correlation_id
        self.body = body
        #: How long the client allows the request to wait. This time does not make it a slow
        #: request.
        self.patience_ns = 0
        #: Whether later requests must wait until this one is answered. It is false for a Produce,
        #: unless a task is still appending its batches. It is also false for a Heartbeat or
        #: OffsetCommit that `server/coordinators/fast_path.py` handles.
        self.exclusive = api_key != 0
        self.payload: Payload | None = None
        self.settled = False
        self.origin: Origin | None = None
        #: If set, this callback receives the response (or None for none) instead of the connection.
        self.relay: Callable[[Payload | None], None] | None = None
        #: Timestamps for `request_times.py`: when the request arrived, when its handler was called
        #: and returned, when its response was ready, and when that was queued for sending.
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
        """Whether the client sent the request to a broker listener, here or on a forwarding node."""
        return self.origin is not None or not self.connection.on_controller

    @property
    def client_id(self) -> str:
        """The client id in the request header. A null id is returned as the empty string."""
        return self.connection.client_id if self.origin is None else self.origin.client_id

    def decode(self, cls: type[M]) -> M:
        """The body as a message. Raises `ProtocolError`."""
        budget = ELEMENTS_OF[self.api_key]
        return codec.decode(cls, self.api_version, self.view, self.body, budget=budget)

    def decode_in_slices(self, cls: type[M]) -> Generator[None, None, M]:
        """Like `decode`, but yields between time slices. `forget_frame` may be called meanwhile."""
        budget = ELEMENTS_OF[self.api_key]
        return codec.decode_in_slices(cls, self.api_version, self.view, self.body, budget=budget)

    def forget_frame(self) -> None:
        """Release the frame of a decoded request that has to wait."""
        self.frame = self._whole = b""

    def respond(self, payload: Payload) -> None:
        """Supply the response of a request that had to wait. Ignored if the connection is closed."""
        self._settle(payload)

    def no_response(self) -> None:
        """Finish the request without a response, as for a Produce with acks=0."""
        self._settle(None)

    def _settle(self, payload: Payload | None) -> None:
        self.payload = payload
        self.settled = True
        if self.relay is None:
            self.connection.settled(self)
        else:
            self.relay(payload)

    def close(self, reason: str) -> None:
        """Close the connection instead of responding, and log `reason`."""
        self.connection.fail(reason)


class Parked(Protocol):
    """A waiting request that can be abandoned or ended early."""

    def abandon(self) -> None:
        """Stop waiting without a response, because the client has disconnected."""

    def hurry(self) -> None:
        """Respond now with what is available, for example because other requests queue behind this
        one.
        """
