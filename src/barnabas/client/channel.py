"""One connection to one node: its socket, request timeouts and throttling.

`Exchange` (`exchange.py`) encodes the requests and matches the responses to them. `Connection`
(`connection.py`) adds the calls that await. `Channel` does the I/O, and is in one of these states:

  state           fields                        what happens to a new request
  opening         `open` has not returned       only `open` sends: ApiVersions, then the login
  ready           `_error` is None              it is written immediately
  throttled       `_throttle` is set            its bytes wait in `_held`
  logging in      `_awaiting_login` is a list   it waits in that list, not yet encoded
  closed          `_error` is set               its callback gets `_error` immediately

A response with a throttle time (KIP-219) throttles the connection until a timer ends that. A new
login (KIP-368) starts with the first request after `_reauthenticate_ms`, and the waiting requests
are sent when it is complete. A connection can be throttled while it logs in.

`_fail` closes the connection, from any state. It is called by `close`, and after a request timeout,
a malformed response, a failed login or the loss of the socket.

Invariants:

* Closed is final, and the first error is kept. A connection never reconnects: `Cluster` opens a new
  one.
* Requests are written in the order in which `send` was called, even if they had to wait. The
  producer's sequence numbers depend on that.
* If `send` does not raise, its callback is called exactly once, with the response or with an error.
  The call may happen before `send` returns.
* One request that times out closes the connection and fails all others, because the node responds
  in order and later responses would wait behind it. The node may still have executed any of those
  requests.
* A request that expects no response (acks=0) is reported as sent only while the connection is not
  throttled and the transport's write buffer is below its limit. Until then its callback waits in
  `_unsent`. This is the only backpressure on such a producer.
* Being `overdue` closes nothing. It is only reported, to `watchdog.py`.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from math import ceil
from typing import Any, Final, SupportsInt, final

from barnabas.client.config import ClientConfig
from barnabas.client.errors import (
    AuthenticationFailed,
    BrokeProtocol,
    ClientError,
    ConnectionLost,
    RequestTimedOut,
)
from barnabas.client.exchange import Exchange, Prepared
from barnabas.ports import Buffer, Ports, Timer, Transport
from barnabas.records.compiler_hints import mypyc_attr
from barnabas.security.errors import TlsFailed
from barnabas.wire.errors import ProtocolError
from barnabas.wire.frames import BytesFrameReader
from barnabas.wire.message import Message
from barnabas.wire.spares import Spares

Callback = Callable[[Any, Exception | None], object]
"""Called exactly once, on the event loop, with (response, None) or (None, error).

A request that expects no response gets (None, None) when it has been written.
"""

RECEIVE_BUFFER_BYTES: Final = 256 * 1024
OVERDUE_MS: Final = 1_000
"""How long a response may take, beyond its request's own wait and any throttling, to be on time."""
_TLS_ALERT: Final = b"\x15\x03"


@final
class _Call:
    """An outstanding request. Its deadline is in the network's time."""

    def __init__(self, callback: Callback, kind: type[Message], wait_ms: int, now_ms: int) -> None:
        self.callback = callback
        self.kind = kind
        self.wait_ms = wait_ms
        self.deadline_ms = now_ms + wait_ms
        self.overdue_ms = now_ms + OVERDUE_MS
        #: How many bytes of a large response were still missing at the previous deadline.
        self.missing = 0

    def postpone(self, overdue_ms: int) -> None:
        self.overdue_ms = max(self.overdue_ms, overdue_ms)


@mypyc_attr(allow_interpreted_subclasses=True)
class Channel:
    """A `ports.StreamProtocol` that sends requests and passes their responses to callbacks."""

    def __init__(self, ports: Ports, config: ClientConfig, host: str, port: int) -> None:
        self.host = host
        self.port = port
        self._ports = ports
        self._clock = ports.clock
        self._seconds: Callable[[], float] = ports.network.seconds
        #: One timer serves all requests. It is due at `_timer_ms`, at the latest when one is overdue
        #: or reaches its deadline.
        self._timer: Timer | None = None
        self._timer_ms = 0
        self._config = config
        self._exchange: Exchange[_Call] = Exchange(
            config.client_id, config.max_response_bytes, ports.machine.resize
        )
        self._buffer = memoryview(bytearray(RECEIVE_BUFFER_BYTES))
        self._in_place = False
        """Whether the next bytes are read directly into a large response's buffer, not `_buffer`.
        """
        self._expected = 1
        self._transport: Transport | None = None
        self._error: ClientError | None = None
        self._write_paused = False
        self._unsent: list[Callback] = []
        self._throttle: Timer | None = None
        self._throttled_until_ms = 0
        self._held: list[Sequence[Buffer]] = []
        #: The broker's certificate (DER), under TLS.
        self.peer_certificate: bytes | None = None
        self.responses = 0
        self._peer_closed = False
        #: When the next login is due, in monotonic ms. During that login, requests wait in
        #: `_awaiting_login`.
        self._reauthenticate_ms: int | None = None
        self._reauthenticating: asyncio.Task[None] | None = None
        self._awaiting_login: list[tuple[Callable[[], None], Callback]] | None = None
        #: Whether a request's timeout starts again if more of a large response has arrived since.
        self.patient = False
        #: Called when the connection is found `overdue`, and about every second while it stays so.
        self.on_overdue: Callable[[], None] | None = None
        self.features: dict[str, int] = {}
        """Finalised feature levels of the cluster, as the node listed them."""

    @property
    def closed(self) -> bool:
        """Whether the connection has failed or was closed."""
        return self._error is not None

    @property
    def outstanding(self) -> int:
        """How many requests wait for their response."""
        return self._exchange.outstanding + len(self._awaiting_login or ())

    @property
    def overdue(self) -> bool:
        """Whether the oldest request should have had its response. Later ones wait behind it."""
        now_ms = ceil(self._seconds() * 1000)
        return self._exchange.outstanding > 0 and self._exchange.oldest().overdue_ms <= now_ms

    def use_spares(self, spares: Spares) -> None:
        """Make large responses reuse memory from the pool `spares`."""
        self._exchange.frames.spares = spares

    def receive_bytes(self) -> None:
        """Receive each response into a `bytes` of its own. No request may be outstanding."""
        self._exchange.frames = BytesFrameReader(self._config.max_response_bytes)

    def supports(self, request: type[Message]) -> bool:
        """Whether the node supports this API."""
        return self._exchange.supports(request)

    def version(self, request: type[Message], at_most: int = 32_767) -> int:
        """Return the API version to use for this request type. Raises `UnsupportedVersion`."""
        return self._exchange.version(request, at_most)

    def send(
        self,
        request: Message | Prepared,
        response: type[Message] | None,
        callback: Callback,
        *,
        timeout_ms: SupportsInt | None = None,
        version: int | None = None,
        held_ms: SupportsInt = 0,
    ) -> None:
        """Send a request without waiting. `callback` receives the response or the error.

        Pass `response=None` if no response is expected. The callback is then called once the
        request is written and the transport's buffer is below its limit. `held_ms` is how long the
        request allows the node to hold back the response, as a fetch or a join does.

        Raises `UnsupportedVersion` or `KafkaError` if the request can't be encoded.
        """
        due_ms = self._reauthenticate_ms
        if due_ms is None or self._error is not None or self._clock.monotonic_ms() < due_ms:
            self._send(request, response, callback, timeout_ms, version, held_ms)
            return
        if self._awaiting_login is None:
            self._awaiting_login = []
            self._reauthenticating = self._start_login()
        later = partial(self._send, request, response, callback, timeout_ms, version, held_ms)
        self._awaiting_login.append((later, callback))

    def _start_login(self) -> asyncio.Task[None]:
        raise NotImplementedError

    def _send(
        self,
        request: Message | Prepared,
        response: type[Message] | None,
        callback: Callback,
        timeout_ms: SupportsInt | None,
        version: int | None,
        held_ms: SupportsInt = 0,
    ) -> None:
        if self._error is not None or self._transport is None:
            callback(None, self._error or ConnectionLost("not connected"))
            return
        kind = request.kind if isinstance(request, Prepared) else type(request)
        if version is None:
            version = self._exchange.version(kind)
        if response is None:
            self._write(self._exchange.send(request, version, None, None))
            if self._write_paused or self._throttle is not None:
                self._unsent.append(callback)
            else:
                callback(None, None)
            return
        wait = int(self._config.request_timeout_ms if timeout_ms is None else timeout_ms)
        throttle_ms = 0
        if self._throttle is not None:
            throttle_ms = self._throttled_until_ms - self._clock.monotonic_ms()
        now_ms: int = ceil(self._seconds() * 1000)
        call = _Call(callback, kind, wait + throttle_ms, now_ms)
        call.overdue_ms += int(held_ms) + throttle_ms
        buffers = self._exchange.send(request, version, response, call)
        due_ms = min(call.deadline_ms, call.overdue_ms)
        if self._timer is None or due_ms < self._timer_ms:
            self._set_timer(due_ms, due_ms - now_ms)
        self._write(buffers)

    def _write(self, buffers: Sequence[Buffer]) -> None:
        if self._throttle is not None:
            self._held.append(buffers)
        elif self._transport is not None:
            if len(buffers) == 1:
                self._transport.write(buffers[0])
            else:
                self._transport.writelines(buffers)

    def _throttled(self, throttle_ms: int) -> None:
        """Hold back new requests for `throttle_ms`.

        The time is capped at the request timeout, so that a node can't stall the client for ever.
        """
        throttle_ms = min(throttle_ms, self._config.request_timeout_ms)
        until_ms = self._clock.monotonic_ms() + throttle_ms
        if until_ms > self._throttled_until_ms:
            if self._throttle is not None:
                self._throttle.cancel()
            self._throttled_until_ms = until_ms
            self._throttle = self._clock.call_later(throttle_ms, self._throttle_ended)
            for call in self._exchange.tokens():
                call.overdue_ms += throttle_ms

    def _throttle_ended(self) -> None:
        self._throttle = None
        held, self._held = self._held, []
        for buffers in held:
            self._write(buffers)
        if not self._write_paused:
            self._release_unsent(None)

    def close(self) -> None:
        """End the connection; outstanding requests fail."""
        self._fail(ConnectionLost("the connection was closed"))

    def _set_timer(self, deadline_ms: int, delay_ms: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_ms = deadline_ms
        self._timer = self._ports.network.call_later(delay_ms, self._check_deadlines)

    def _check_deadlines(self) -> None:
        self._timer = None
        now_ms, calls = max(int(self._seconds() * 1000), self._timer_ms), self._exchange.tokens()
        missing = self._exchange.frames.missing if self.patient else 0
        for call in calls:
            if call.deadline_ms <= now_ms:
                if not missing or missing == call.missing:
                    what = f"did not answer {call.kind.NAME} within {call.wait_ms / 1000:g} s"
                    self.give_up(RequestTimedOut(f"{self.host}:{self.port} {what}"))
                    return
                call.missing, call.deadline_ms = missing, now_ms + call.wait_ms
        if calls:
            due = [c.overdue_ms if c.overdue_ms > now_ms else now_ms + OVERDUE_MS for c in calls]
            first_ms = min(due + [call.deadline_ms for call in calls])
            self._set_timer(first_ms, first_ms - now_ms)
            if calls[0].overdue_ms <= now_ms and self.on_overdue is not None:
                self.on_overdue()

    def give_up(self, error: ClientError) -> None:
        """Close the connection to a silent node, and fail its requests with `error`.

        The reset keeps the kernel from delivering them once the link is back, after their retries.
        """
        if self._error is None and self._transport is not None:
            self._transport.abort_with_reset()
        self._fail(error)

    def _fail(self, error: ClientError) -> None:
        if self._error is not None:
            return
        self._error = error
        if self._transport is not None:
            self._transport.abort()
        if self._throttle is not None:
            self._throttle.cancel()
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._throttle = None
        self._held.clear()
        for call in self._exchange.abandon():
            call.callback(None, error)
        self._release_unsent(error)
        waiting, self._awaiting_login = self._awaiting_login or [], None
        for _, callback in waiting:
            callback(None, error)
        if self._reauthenticating is not None:
            self._reauthenticating.cancel()

    # -- ports.StreamProtocol --

    def connection_made(self, transport: Transport) -> None:
        """The socket is open."""
        if self._error is not None:
            transport.abort()
        self._transport = transport

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 (the shape of ports.StreamProtocol)
        """Return the buffer into which the next bytes are read."""
        space = None if self._exchange.between_frames else self._exchange.frames.space()
        self._in_place = space is not None
        return self._buffer if space is None else space

    def buffer_updated(self, nbytes: int) -> None:
        """Process `nbytes` of received data, and call the callbacks of completed responses."""
        try:
            if self._in_place:
                replies = self._exchange.filled(nbytes)
            else:
                replies = self._exchange.receive(self._buffer[:nbytes])
        except ProtocolError as error:
            if not self.responses and bytes(self._buffer[:2]) == _TLS_ALERT:
                self._fail(
                    AuthenticationFailed(
                        f"{self.host}:{self.port} speaks TLS: set security.protocol to SSL or SASL_SSL"
                    )
                )
            self._broken(error)
            return
        self.responses += len(replies)
        # After a protocol error there is no valid frame size.
        if self._exchange.broken is None and (
            self._expected > 1 or not self._exchange.between_frames
        ):
            self._expect(max(self._exchange.frames.missing, 1))
        if self._exchange.outstanding:  # A node that works through a queue is not silent.
            self._exchange.oldest().postpone(ceil(self._seconds() * 1000) + OVERDUE_MS)
        for call, message in replies:
            if isinstance(message, Message):
                # Some response types have no `throttle_time_ms` field.
                throttle_ms: int = getattr(message, "throttle_time_ms", 0)
                if throttle_ms > 0:
                    self._throttled(throttle_ms)
            call.callback(message, None)
        if self._exchange.broken is not None:
            self._broken(self._exchange.broken)

    def _expect(self, nbytes: int) -> None:
        """Ask the transport to deliver nothing until `nbytes` have arrived.

        Otherwise every fragment of a large response would take the GIL from the application twice.
        """
        if nbytes != self._expected and self._transport is not None:
            self._expected = nbytes
            self._transport.expect(nbytes)

    def _broken(self, error: ProtocolError) -> None:
        self._fail(BrokeProtocol(f"{self.host}:{self.port} broke the protocol: {error}"))

    def eof_received(self) -> None:
        """The node has closed its side."""
        self._peer_closed = self._error is None
        self._fail(ConnectionLost(f"{self.host}:{self.port} closed the connection"))

    def connection_lost(self, error: BaseException | None) -> None:
        """The socket is gone."""
        self._peer_closed |= self._error is None
        refused = isinstance(error, TlsFailed) and not self.responses
        kind = AuthenticationFailed if refused else ConnectionLost
        self._fail(kind(f"{self.host}:{self.port}: {str(error or '') or 'connection closed'}"))

    def pause_writing(self) -> None:
        """The write buffer is full. Delay the callbacks of requests that expect no response."""
        self._write_paused = True

    def resume_writing(self) -> None:
        """The write buffer has drained. Call the delayed callbacks, unless throttled."""
        self._write_paused = False
        if self._throttle is None:
            self._release_unsent(None)

    def _release_unsent(self, error: Exception | None) -> None:
        unsent, self._unsent = self._unsent, []
        for callback in unsent:
            callback(None, error)
