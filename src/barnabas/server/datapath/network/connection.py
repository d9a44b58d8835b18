"""`Connection`: one accepted socket. It splits bytes into requests, and orders their responses.

A request moves through these stages. A frame is a request's bytes with their size in front.

| stage       | field       | the request is                                                   |
|-------------|-------------|------------------------------------------------------------------|
| arriving    | `frame`     | an incomplete frame                                              |
| unsplit     | `_uncut`    | in bytes left for the next iteration of the event loop           |
| queued      | `backlog`   | complete, but not allowed to start yet                           |
| in progress | `pending`   | started, and waiting for its response or for earlier responses   |
| answered    | `responses` | finished, and its response waits to be written to the socket     |

Most requests skip every wait: the handler returns the response, which is written in the same call.

Order. Responses leave in the order of the requests, as Kafka's protocol requires. A Produce may
start while earlier ones wait for their acks, since appends happen in arrival order anyway.
Heartbeats and offset commits may overlap each other too. Any other request is `exclusive`: it
starts when all earlier ones are answered, and blocks later ones until it is answered itself.

Backpressure. `update_reading` pauses the socket (`paused`) while the client does not read its
responses (`responses.blocked`), while the client is throttled (`_mute`), while the arriving frame
waits for memory (`memory_budget.py`), or while the backlog is too large or bytes are unsplit. A
paused socket cannot notice a disconnect. So a Fetch that waits for records is then answered early,
unless the client is not reading or the pause is only for unsplit bytes.

The end. Three flags describe how far a connection has ended:

| flag      | set when                          | effect                                           |
|-----------|-----------------------------------|--------------------------------------------------|
| `_ended`  | the client sends EOF              | nothing more is read. Received requests are      |
|           |                                   | still answered, and then the node closes         |
| `_closed` | the node calls `close` or `fail`, | no more responses are sent. Unless `_left` is    |
|           | or the socket is lost             | set, all queued requests are dropped             |
| `_left`   | the socket is lost while requests | the backlog still runs, without responses.       |
|           | are in the backlog                | `_closed` is set as well                         |

`_left` exists because a producer with acks=0 may send its records and disconnect immediately.
Requests that matter only to their sender (`DROPPED_ON_CLOSE`) are skipped, and a protocol error
clears the flag. After an EOF, a JoinGroup or SyncGroup waits at most `MEMBER_GONE_MS`, and the
connection is then aborted. The properties `ended` and `closed` return `_ended` and `_closed`.

Invariant: every byte in `frame`, `_uncut` and `backlog`, and the frame of every pending Produce,
is counted in `memory`, or in its budget for long transfers. Each traffic class (client, replica or
controller) has its own, so the class can change (`promote`) only while the connection holds none.
"""

from collections import deque
from collections.abc import Callable
from struct import Struct
from typing import TYPE_CHECKING, Any, Final, final

from librt.strings import read_i16_be, read_i32_be

from barnabas.ports import Buffer, Transport
from barnabas.security.errors import TlsFailed
from barnabas.server.datapath.network.request import (
    AWAITS_MEMBERS,
    OVERLAP,
    ApiRoute,
    Parked,
    Request,
)
from barnabas.server.datapath.network.response_queue import ResponseQueue
from barnabas.server.network.mute import Mute
from barnabas.server.network.partial_frame import PartialFrame
from barnabas.server.requests.limits import (
    BACKLOG_BYTES,
    BACKLOG_FRAMES,
    EXPECTED_BYTES,
    FRAME_FIRST_BYTES,
    FRAME_TRUSTED_BYTES,
    MEMBER_GONE_MS,
    PENDING_BYTES,
    PENDING_REQUESTS,
    PLAIN_REQUEST_BYTES,
    REQUESTS_AT_ONCE,
    SCRATCH_TIGHT_BYTES,
    TRICKLE_BYTES,
)
from barnabas.server.scheduling.scheduler import CLIENT, CONTROLLER, REPLICA
from barnabas.telemetry import get_logger
from barnabas.wire.apis import API
from barnabas.wire.errors import ProtocolError
from barnabas.wire.messages.produce_request import ProduceRequest

if TYPE_CHECKING:
    from barnabas.server.authorization.principal import Principal
    from barnabas.server.datapath.network.memory_budget import MemoryBudget
    from barnabas.server.datapath.state.pace import Pace
    from barnabas.server.network.listener import ListenerContext
    from barnabas.server.requests.quotas import Quotas, Throttle
    from barnabas.server.security.session import Session

log = get_logger("barnabas.server")

_SIZE: Final = Struct(">i")
_read_size: Final = _SIZE.unpack_from
_KEY: Final = Struct(">h")
PRODUCE: Final = 0
FETCH: Final = 1
METADATA: Final = 3
#: API keys of requests that matter only to their sender, and are dropped when it disconnects.
DROPPED_ON_CLOSE: Final = {
    FETCH,
    METADATA,
    *(api.key for api in API.values() if api.read_only),
    *AWAITS_MEMBERS,
}


@final
class Connection:
    """The server's end of one connection (a `ports.StreamProtocol`)."""

    __slots__ = (
        "_backlog_bytes",
        "_closed",
        "_context",
        "_draining",
        "_ended",
        "_left",
        "_logging_in",
        "_max_frame",
        "_mute",
        "_now_ns",
        "_pending_bytes",
        "_pending_other",
        "_scratch",
        "_table",
        "_trusted",
        "_uncut",
        "active_tick",
        "backlog",
        "client_id",
        "frame",
        "header_tail",
        "last_fetch",
        "local",
        "memory",
        "on_lost",
        "opened_ns",
        "pace",
        "parked",
        "paused",
        "peer",
        "pending",
        "principal",
        "received",
        "responses",
        "session",
        "throttle",
        "traffic_class",
    )

    def __init__(self, context: ListenerContext) -> None:
        self._context = context
        self._now_ns: Callable[[], int] = context.now_ns
        #: CLIENT, or after `promote` REPLICA or CONTROLLER. `memory` is the budget of that class.
        self.traffic_class: int = CLIENT
        self.memory: MemoryBudget = context.budgets[CLIENT]
        self._scratch = context.scratch
        self.responses = ResponseQueue(context)
        self.frame: PartialFrame | None = None
        self._trusted = FRAME_FIRST_BYTES
        #: Received bytes that are not split into frames yet, because one iteration of the event
        #: loop starts at most `REQUESTS_AT_ONCE` requests.
        self._uncut = bytearray()
        self._mute: Mute | None = None
        self._closed = False
        self.peer: tuple[str, int] = ("", 0)
        self.active_tick = context.tick
        self.pending: deque[Request] = deque()
        self._pending_bytes = 0
        self._pending_other = False
        self.backlog: deque[tuple[bytes, int]] = deque()
        self._backlog_bytes = 0
        self._draining = False
        self.paused = False
        self._left = False
        self._ended = False
        self.client_id = ""
        self.opened_ns = self._now_ns()
        #: The bytes of all requests so far.
        self.received = 0
        #: The last delay that a client quota imposed.
        self.throttle: Throttle | None = None
        self.header_tail = b""
        self.principal = context.principal
        #: The login state, on a listener with TLS or SASL. It decides which requests are served.
        self.session: Session | None = None
        self._table: dict[tuple[int, int], ApiRoute] = context.table
        self._logging_in = False
        self._max_frame: int = context.max_request_bytes
        self.local = ("", 0)
        #: The long-polling request, such as a Fetch, that is abandoned if the client disconnects.
        self.parked: Parked | None = None
        #: Returns the partitions of the last Fetch without a session, so that the next Fetch can
        #: reuse them. It is a `TakeKeptSession` (`datapath/replicas/fetch_sessions.py`).
        self.last_fetch: Callable[[tuple[int, int] | None], Any] | None = None
        #: How fast a follower copies records over this connection. Its first Fetch sets it.
        self.pace: Pace | None = None
        #: Called when the socket is lost. The controller uses it to watch heartbeat connections.
        self.on_lost: Callable[[], None] | None = None

    @property
    def tick(self) -> int:
        """The number of periodic checks (sweeps) that the listener has made. It serves as a clock."""
        return self._context.tick

    @property
    def listener_name(self) -> str:
        """The name of the listener that accepted this connection."""
        return self._context.name

    @property
    def quotas(self) -> Quotas:
        """The node's client quotas."""
        return self._context.quotas

    @property
    def on_controller(self) -> bool:
        """Whether this connection was accepted by a controller listener."""
        return self._context.controller

    @property
    def served_keys(self) -> tuple[int, ...]:
        """The APIs that the listener serves."""
        return self._context.served_keys

    def promote(self) -> None:
        """Raise the traffic class of a peer that claims to be a node, if it has ClusterAction.

        A connection that holds memory stays in its class for now. The next call tries again.
        """
        if self.traffic_class != CLIENT or self.held or self.pending or self.responses.holds:
            return
        context = self._context
        if not self._logging_in and context.may_act_as_node(self):
            self.traffic_class = CONTROLLER if context.controller else REPLICA
            self.memory = context.budgets[self.traffic_class]
            self.responses.promote(self.memory)

    def restrict(self, first_login_bytes: int | None = None) -> None:
        """Serve only login requests until `admit` is called.

        For a connection's first login, `first_login_bytes` limits the size of a frame meanwhile.
        """
        self._table = self._context.login_table
        if first_login_bytes is not None:
            self._logging_in = True
            self._max_frame = first_login_bytes

    @property
    def closed(self) -> bool:
        """Whether the connection is closed, so that no more responses can be sent."""
        return self._closed

    def admit(self, principal: Principal) -> None:
        """Serve all requests, because the peer has logged in as `principal`."""
        self.principal = principal
        self._table = self._context.table
        self._logging_in = False
        self._max_frame = self._context.max_request_bytes
        self.header_tail = b""  # forces the next header to be parsed, which may promote the peer

    def send_frame(self, data: Buffer) -> None:
        """Send a frame of a login exchange, after any responses that are ready."""
        transport = self.responses.transport
        if transport is not None and not self._closed:
            self.responses.flush(at_once=True)
            transport.write(_SIZE.pack(len(data)) + data)

    # -- transport callbacks ---------------------------------------------------------------------

    def connection_made(self, transport: Transport) -> None:
        """Register a new connection with its listener, which may refuse it."""
        self.responses.transport = transport
        self.peer = transport.peer
        self.local = transport.local
        refusal = self._context.opened(self)
        if refusal is not None:
            self.fail(refusal)
            return
        if self.session is not None:
            self.session.begin()
        if not self._context.serving:
            self._wait_to_begin()

    def connection_lost(self, error: BaseException | None) -> None:
        """Handle the loss of the socket: drop all requests, unless a backlog is left to run."""
        # The session and `on_lost` refer to this connection, and must not keep it in a cycle.
        session, self.session = self.session, None
        on_lost, self.on_lost = self.on_lost, None
        if session is not None:
            session.end()
            if isinstance(error, TlsFailed):
                log.warning("closing connection from %s:%s: %s", *self.peer[:2], error)
        self._leave()
        self._closed = True
        self.responses.clear()
        if self._left:
            self._frame_done()  # the partial frame can never be completed
            self._drain_backlog()
            self._context.clock.call_later(MEMBER_GONE_MS, self._abandon_waiting)
        else:
            self._release_frames()
            self.pending.clear()
            if self.parked is not None:
                self.parked.abandon()
        kept, self.last_fetch = self.last_fetch, None
        if kept is not None:
            kept(None)
        self._context.lost(self)
        if on_lost is not None:
            on_lost()

    def _leave(self) -> None:
        """If the lost socket leaves complete requests behind, set `_left` so that they still run."""
        self._end_mute()
        if self._uncut and not self._closed:
            self._cut_the_rest()
        if self.backlog and not self._closed:
            self._left = True
            if self.parked is not None:
                self.parked.hurry()

    def _wait_to_begin(self) -> None:
        """Make requests wait behind a placeholder request until the listener starts serving.

        Pausing the transport here would have no effect, because uvloop always starts reading a new
        connection.
        """
        before_all = Request(self, b"", -1, -1, 0, 0)
        self._park(before_all)
        self._context.when_serving.append(before_all.no_response)

    def eof_received(self) -> bool:
        """Respond to the requests received so far, then close, as Kafka does.

        Fetches stop waiting for records. Returning True keeps the transport open for the responses.
        """
        self._ended = True
        self.update_reading()
        if not self._closed:
            self._context.clock.call_later(MEMBER_GONE_MS, self._abandon_waiting)
        return not self._closed

    def _abandon_waiting(self) -> None:
        """End a wait that has gone on for `MEMBER_GONE_MS` after the client's EOF or disconnect.

        A JoinGroup or SyncGroup waits for other members, and would block the close and the backlog.
        Once the connection is closed, any request in `DROPPED_ON_CLOSE` is abandoned too.
        """
        asks = bool(self.pending) and self.pending[0].api_key in DROPPED_ON_CLOSE
        if self._awaits_members or (self._closed and asks):
            if self.parked is not None:
                self.parked.abandon()
            self.pending.clear()
            self._pending_other = False
            if self._closed:
                self._drain_backlog()
            elif self.responses.transport is not None:
                self.responses.transport.abort()
        elif not self._closed:
            self._context.clock.call_later(MEMBER_GONE_MS, self._abandon_waiting)

    def pause_writing(self) -> None:
        """Stop reading requests, because the client is not reading its responses."""
        self.responses.block()
        self.update_reading()

    def resume_writing(self) -> None:
        """Resume reading and starting requests, because the client has read its responses."""
        self.responses.unblock()
        self._drain_backlog()
        self.update_reading()

    def _release_frames(self) -> None:
        self._frame_done()
        self._take_uncut()
        self.memory.used -= self._backlog_bytes
        self.memory.unpark(self._pending_bytes)
        self._backlog_bytes = self._pending_bytes = 0
        self.backlog.clear()

    # -- frames ----------------------------------------------------------------------------------

    def get_buffer(self, sizehint: int) -> memoryview:
        """The listener's shared buffer, or as much of it as this connection may fill."""
        del sizehint
        frame = self.frame
        tight = self.memory.used > self.memory.limit
        if frame is None:
            return self._scratch[:SCRATCH_TIGHT_BYTES] if tight else self._scratch
        # If the whole frame has its memory, the read may go on into the next frames.
        if frame.capacity == 4 + frame.size and not tight:
            return self._scratch
        space = frame.space()
        return self._scratch[:space]

    def buffer_updated(self, nbytes: int, scratch: memoryview | None = None) -> None:
        """Process `nbytes` that arrived in the buffer from `get_buffer`, or in `scratch` if given."""
        self.active_tick = self._context.tick
        responses = self.responses
        meter = responses.meter
        if meter is not None:
            meter.begin()
        try:
            if self.frame is None:
                self._split(self._scratch if scratch is None else scratch, nbytes)
            else:
                self._continue(self.frame, nbytes)
        except ProtocolError as error:
            self.fail(str(error))
        except Exception:
            log.exception("closing connection from %s:%s: a bug of ours", *self.peer[:2])
            self.close()
        if responses.done:
            responses.flush()
        if meter is not None:
            meter.end()

    def _split(self, scratch: memoryview, nbytes: int) -> None:
        """Split received bytes into frames, start up to `REQUESTS_AT_ONCE`, and keep the rest."""
        if self._uncut:
            self._defer_bytes(scratch[:nbytes])
            return
        pos, left = 0, REQUESTS_AT_ONCE
        while nbytes - pos >= 4:
            size: int = _read_size(scratch, pos)[0]
            self._check_size(size)
            end = pos + 4 + size
            if end > nbytes:
                break
            if not left:
                self._defer_bytes(scratch[pos:nbytes])
                return
            left -= 1
            self._receive(scratch[pos:end].tobytes())
            if self._closed:
                return
            pos = end
        if pos < nbytes:
            self._keep(scratch[pos:nbytes])

    def _defer_bytes(self, rest: memoryview) -> None:
        if not self._uncut:
            self._context.call_soon(self._resume_split)
        self._uncut += rest
        self.memory.used += len(rest)
        self.update_reading()

    def _take_uncut(self) -> memoryview:
        uncut, self._uncut = self._uncut, bytearray()
        self.memory.used -= len(uncut)
        return memoryview(uncut)

    def _cut_the_rest(self) -> None:
        """Move all complete frames from `_uncut` to the backlog, after the client has disconnected."""
        rest, pos = self._take_uncut(), 0
        while len(rest) - pos >= 4 and (size := _SIZE.unpack_from(rest, pos)[0]) >= 8:
            end = pos + 4 + size
            if end > len(rest):
                break
            self._add_to_backlog(rest[pos:end].tobytes())
            pos = end

    def _resume_split(self) -> None:
        """Start the next requests from `_uncut`, in a later iteration of the event loop."""
        uncut = self._take_uncut()
        if uncut and not self._closed:
            self.buffer_updated(len(uncut), uncut)
            self.update_reading()

    def _keep(self, rest: memoryview) -> None:
        """Keep the first bytes of a frame until the rest arrives."""
        frame = PartialFrame(self, self.memory, rest, self._trusted)
        self.frame = frame
        if self._mute is not None:
            frame.rest()
        if frame.starved or self._mute:
            self.update_reading()

    def _frame_done(self) -> None:
        """Stop tracking the partial frame, because it is complete or will never be."""
        frame, self.frame = self.frame, None
        if frame is not None:
            frame.release()

    def _expect(self, frame: PartialFrame, n: int) -> None:
        """Ask the transport not to wake this connection for fewer than `n` bytes."""
        transport = self.responses.transport
        if frame.expected != n and transport is not None:
            frame.expected = n
            transport.expect(n)

    def _continue(self, frame: PartialFrame, nbytes: int) -> None:
        """Handle more bytes of the partial frame, and pass the frame on once it is complete."""
        own: int = min(nbytes, frame.capacity - frame.filled)
        frame.add(self._scratch[:own])
        filled = frame.filled
        if filled < 4:
            self._expect(frame, 4 - filled)
            return
        size = frame.size
        self._check_size(size)
        if filled < 4 + size:
            trickles = nbytes < TRICKLE_BYTES
            self._expect(frame, min(4 + size - filled, EXPECTED_BYTES) if trickles else 1)
            if filled == frame.capacity:
                if size > PLAIN_REQUEST_BYTES:
                    self._check_kind(frame)
                frame.extend()
                if frame.starved:
                    self.update_reading()
            return
        self._expect(frame, 1)
        self._frame_done()
        self._trusted = min(max(self._trusted, 2 * size), FRAME_TRUSTED_BYTES)
        if filled == 4 + size:
            self._receive(frame.content())
            if own < nbytes and not self._closed:
                self._split(self._scratch[own:], nbytes - own)
        else:
            # The buffer was allocated before the frame's size was known, so it may hold later
            # frames too.
            self._split(memoryview(frame.content()), filled)

    def _check_kind(self, frame: PartialFrame) -> None:
        """Refuse a frame above `PLAIN_REQUEST_BYTES` unless it is a Produce.

        The check runs when a frame's buffer has to grow, which happens to every frame of that size.
        """
        (key,) = _KEY.unpack_from(frame.head, 4)
        if key != ProduceRequest.API_KEY:
            raise ProtocolError(
                f"request of {frame.size} bytes without records (API key {key}); "
                f"{PLAIN_REQUEST_BYTES} are accepted"
            )

    def _check_size(self, size: int) -> None:
        if size < (0 if self._logging_in else 8) or size > self._max_frame:
            other = " (TLS or HTTP on a plain port?)" if size > 0 else ""
            when = " before the login" if self._logging_in else ""
            raise ProtocolError(
                f"frame of {size} bytes{other}; 8 to {self._max_frame} are accepted{when}"
            )

    # -- requests --------------------------------------------------------------------------------

    def _receive(self, frame: bytes) -> None:
        if self._logging_in and self.session is not None and self.session.intercept(frame):
            return
        pending = self.pending
        if (self.backlog or self._mute) or (pending and self._must_wait(frame)):
            self._add_to_backlog(frame)
            self.update_reading()
            return
        self._start(frame, None)

    def _add_to_backlog(self, frame: bytes) -> None:
        self.backlog.append((frame, self._now_ns()))
        self._backlog_bytes += len(frame)
        self.memory.used += len(frame)

    def _must_wait(self, frame: bytes) -> bool:
        """Whether a request has to stay in the backlog because earlier ones are still unanswered."""
        pending = self.pending
        if self._pending_other or frame[4] or OVERLAP[frame[5]] != OVERLAP[pending[-1].api_key]:
            return True
        return len(pending) >= PENDING_REQUESTS or self._pending_bytes >= PENDING_BYTES

    def _start(self, frame: bytes, arrived_ns: int | None) -> None:
        """Parse a request's header, call its handler, and queue the response or park the request."""
        api_key, api_version = int(read_i16_be(frame, 4)), int(read_i16_be(frame, 6))
        context = self._context
        self.received += len(frame)
        entry = self._table.get((api_key, api_version))
        if entry is None:
            if self.session is not None and (api_key, api_version) in context.table:
                raise ProtocolError(self.session.refusal())
            entry = context.unknown(api_key, api_version)
        tail = self.header_tail
        body = 12 + len(tail)
        # The client id rarely changes between requests, so compare its bytes instead of decoding
        # it.
        if not tail or frame[12:body] != tail:
            body = context.parse_header(self, frame)
        elif entry.flexible:
            if body < len(frame) and not frame[body]:
                body += 1
            else:
                body = context.parse_header(self, frame)
        request = Request(self, frame, api_key, api_version, int(read_i32_be(frame, 8)), body)
        request.entry = entry
        request.began_ns = began = self._now_ns()
        request.arrived_ns = began if arrived_ns is None else arrived_ns
        payload = entry.handle(request)
        request.left_ns = request.answered_ns = request.taken_ns = self._now_ns()
        if payload is None:
            if not request.settled:
                self._park(request)
                return
            payload = request.payload
        if self._closed:
            return
        if payload is None:
            self.responses.done.append(request)
        elif self.pending:
            request.payload = payload
            request.settled = True
            self._park(request)
        else:
            self.responses.add(payload)
            self.responses.done.append(request)

    def _park(self, request: Request) -> None:
        """Add a request to `pending`, which keeps its position in the order of responses."""
        if not self._closed or self._left:
            self.pending.append(request)
            self._pending_other |= request.exclusive
            if request.api_key != PRODUCE:
                request.forget_frame()
                return
            self._pending_bytes += request.size
            self.memory.park(request.size)

    def give_up_frame(self, request: Request) -> None:
        """Release the frame of a waiting Produce that no longer needs its records."""
        if request in self.pending:
            self._pending_bytes -= request.size
            self.memory.unpark(request.size)
        request.forget_frame()

    def release(self, request: Request) -> None:
        """Let later Produce requests start, because `request` has now appended its records."""
        request.exclusive = False
        self._pending_other = any(each.exclusive for each in self.pending)
        if self.backlog and not self._closed:
            self._drain_backlog()
            self.update_reading()

    def settled(self, request: Request) -> None:
        """Called when a pending request has its response. Sends all responses that are ready, in
        order.
        """
        pending = self.pending
        if not pending or (self._closed and not self._left):
            return
        request.answered_ns = now_ns = self._now_ns()
        if not pending[0].settled:
            return
        answered = 0
        while pending and pending[0].settled:
            done = pending.popleft()
            if done.api_key == PRODUCE and done.frame:
                answered += done.size
            if done.payload is not None and not self._closed:
                self.responses.add(done.payload)
            if done.api_key >= 0:
                done.taken_ns = now_ns
                self.responses.done.append(done)
        if answered:
            self._pending_bytes -= answered
            self.memory.unpark(answered)
        if not pending:
            self._pending_other = False
        self.active_tick = self._context.tick
        responses = self.responses
        meter = responses.meter
        if request.exclusive and not (pending or self.backlog) and (meter is None or meter.runs):
            responses.flush()  # no other response could share this write
        else:
            responses.flush_soon()
        if self.backlog or self._ended:
            self._drain_backlog()
            self.update_reading()

    def _drain_backlog(self) -> None:
        """Start requests from the backlog until one has to wait.

        After `REQUESTS_AT_ONCE` requests it sets `_draining`, and continues in the next iteration
        of the event loop.
        """
        backlog, left = self.backlog, REQUESTS_AT_ONCE
        if self._draining:
            return
        while backlog and (
            self._left or not (self._closed or self.responses.blocked or self._mute)
        ):
            frame, arrived_ns = backlog[0]
            if self.pending and self._must_wait(frame):
                return
            if not left:
                self._draining = True
                self._context.call_soon(self._drain_on)
                break
            left -= 1
            backlog.popleft()
            self._backlog_bytes -= len(frame)
            self.memory.used -= len(frame)
            if self._left and not frame[4] and frame[5] in DROPPED_ON_CLOSE:
                continue
            try:
                self._start(frame, arrived_ns)
            except ProtocolError as error:
                self.fail(str(error))
            except Exception:
                log.exception("closing connection from %s:%s: a bug of ours", *self.peer[:2])
                self._left = False
                self.close()
        self.responses.flush_soon()

    def _drain_on(self) -> None:
        self._draining = False
        self._drain_backlog()
        self.update_reading()

    # -- reading -----------------------------------------------------------------------------------

    def update_reading(self) -> None:
        """Pause or resume reading. After the client's EOF, close once everything is answered."""
        responses = self.responses
        transport = responses.transport
        if transport is None or self._closed:
            return
        if self._ended and not (self.pending or self.backlog or self._uncut):
            responses.flush(at_once=True)
            if not responses.blocked:
                self.close()
                return
        stop = (
            self._ended
            or responses.blocked
            or self._mute is not None
            or (self.frame is not None and self.frame.starved)
            or self._backlog_bytes > (0 if self.memory.tight else BACKLOG_BYTES)
            or len(self.backlog) > BACKLOG_FRAMES
        )
        # A pause for unsplit bytes is brief, so it is no reason to answer a waiting Fetch early.
        hurry = stop and self.parked is not None and not responses.blocked
        stop = stop or bool(self._uncut)
        if stop != self.paused:
            self.paused = stop
            (transport.pause_reading if stop else transport.resume_reading)()
        if hurry:
            self._context.call_soon(self._hurry)

    def mute(self, ms: int | None) -> None:
        """Stop reading and starting requests for `ms`, or until `unmute` if `ms` is None.

        None is passed for a connection that has just been accepted. The event loop always starts
        reading such a connection, so the socket is paused only when its first bytes arrive.
        """
        if self._closed or self._left:
            return
        if self._mute is None:
            self._mute = Mute(self, self._context.clock)
            self._context.muted[self] = None
            if self.frame is not None:
                self.frame.rest()
        if ms is not None:
            self._mute.last(ms)
            self.update_reading()

    def unmute(self) -> None:
        """Resume reading and starting requests. Queued requests are timed as if they arrived now."""
        self._end_mute()
        now_ns = self._now_ns()
        self.backlog = deque((frame, now_ns) for frame, _ in self.backlog)
        if self.frame is not None:
            self.frame.go_on()
        self._drain_backlog()
        self.update_reading()

    def _end_mute(self) -> None:
        if self._mute is not None:
            self._mute.cancel()
            self._mute = None
            del self._context.muted[self]

    def _hurry(self) -> None:
        """Answer a waiting Fetch early, because a paused connection cannot detect a disconnect."""
        if self.paused and self.parked is not None:
            self.parked.hurry()

    # -- end -------------------------------------------------------------------------------------

    @property
    def ended(self) -> bool:
        """Whether the client has sent EOF. It may still be reading responses."""
        return self._ended

    @property
    def _awaits_members(self) -> bool:
        return bool(self.pending) and self.pending[0].api_key in AWAITS_MEMBERS

    @property
    def busy(self) -> bool:
        """Whether unanswered requests exempt the connection from the idle timeout.

        Requests that are held back by throttling do not count, and neither does a JoinGroup or
        SyncGroup on a paused connection. Their client may have disconnected unnoticed.
        """
        if self.paused and self._awaits_members:
            return False
        return bool(self.pending or ((self.backlog or self._uncut) and not self._mute))

    @property
    def held(self) -> int:
        """The bytes of received requests that have not started yet."""
        return (
            self._backlog_bytes
            + len(self._uncut)
            + (0 if self.frame is None else self.frame.capacity)
        )

    @property
    def holds_memory(self) -> bool:
        """Whether requests that have not started, or unread responses, count in a budget."""
        return self.responses.unsent > 0 or self.held > 0

    @property
    def muted(self) -> bool:
        """Whether the client is throttled."""
        return self._mute is not None

    def fail(self, reason: str) -> None:
        """Log a warning and close the connection, because the peer broke the protocol or a limit."""
        if not self._closed:
            log.warning("closing connection from %s:%s: %s", *self.peer[:2], reason)
        self._left = False
        self.close()

    def close(self) -> None:
        """Send the queued responses and close. If the client is not reading, they are dropped."""
        if not self._left:
            self._release_frames()
        responses, transport = self.responses, self.responses.transport
        if transport is not None and not self._closed:
            responses.flush(at_once=True)
            self._closed = True
            (transport.abort if responses.blocked else transport.close)()
