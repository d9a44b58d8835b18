"""A small HTTP/1.1 server for a node's metrics and health checks.

It serves GET and HEAD for a few fixed paths, with one request per connection, and bounds all sizes.
No library is used for two reasons: the simulator must be able to run the server, and uvicorn with
h11 would add 6 MB and 0.1 s to a node's start.
"""

import asyncio
import re
from collections.abc import Awaitable, Callable, Container, Iterable, Mapping
from typing import Final, NamedTuple

from barnabas.ports import Clock, Listener, Network, StreamProtocol, Timer, Transport
from barnabas.security.basic_auth import basic_user
from barnabas.telemetry import get_logger

log = get_logger("barnabas.http")

#: The largest request head (request line and headers) that is accepted.
HEAD_BYTES: Final = 8 * 1024
#: How many bytes a client may send after the request's head before its connection is aborted. No
#: request here needs a body.
EXCESS_BYTES: Final = 64 * 1024
#: The most connections that may be open (see `HttpServer.admit`).
CONNECTIONS: Final = 32
#: The time limits for receiving a request's head, and for the rest of the connection.
HEAD_MS: Final = 5_000
RESPONSE_MS: Final = 30_000

_REQUEST_LINE: Final = re.compile(rb"([!-~]+) ([!-~]+) HTTP/1\.([01])")
_HEADER: Final = re.compile(rb"([!#$%&'*+\-.^_`|~0-9A-Za-z]+):[^\x00\r\n]*")
_REASONS: Final = {
    200: "OK",
    400: "Bad Request",
    401: "Unauthorized",
    404: "Not Found",
    405: "Method Not Allowed",
    431: "Request Header Fields Too Large",
    500: "Internal Server Error",
    503: "Service Unavailable",
}
TEXT: Final = "text/plain; charset=utf-8"


class Page(NamedTuple):
    """An HTTP response.

    If `body` is an iterable, the server yields to the event loop after each chunk. An empty chunk
    sends nothing, and only yields.
    """

    status: int
    body: bytes | Iterable[bytes]
    content_type: str = TEXT


Route = Callable[[], Awaitable[Page]]


class HttpServer:
    """An HTTP server. `routes` maps each path to the function that builds its response.

    Once `logins` is set, requests need HTTP Basic authentication. The paths in `probes` are exempt,
    because an orchestrator's health checks have no credentials. A request for such a path without a
    login gets only the status, with no details.
    """

    def __init__(
        self, routes: Mapping[str, Route], clock: Clock, probes: Container[str] = ()
    ) -> None:
        self.routes = routes
        self.probes = probes
        self.logins: Mapping[str, str] | None = None
        #: Wraps the protocol of a new connection, for example in TLS. The default adds nothing.
        self.secure: Callable[[StreamProtocol], StreamProtocol] = lambda protocol: protocol
        self.clock = clock
        self.connections: dict[HttpConnection, None] = {}
        self._listener: Listener | None = None

    async def listen(self, network: Network, host: str, port: int) -> tuple[str, int]:
        """Start listening, and return the bound address. Raises `OSError`."""
        self._listener = await network.listen(host, port, lambda: self.secure(HttpConnection(self)))
        return self._listener.address

    def admit(self) -> bool:
        """Return whether a new connection can be accepted.

        At the limit, the oldest stalled connection is aborted to free a slot, so that idle
        connections cannot block health checks.
        """
        if len(self.connections) < CONNECTIONS:
            return True
        idle = next((each for each in self.connections if each.asks_nothing), None)
        idle = idle or next((each for each in self.connections if each.reads_nothing), None)
        if idle is None:
            return False
        del self.connections[idle]
        idle.abort()
        return True

    def close(self) -> None:
        """Stop listening, and abort every connection."""
        if self._listener is not None:
            self._listener.close()
        for connection in list(self.connections):
            connection.abort()


class HttpConnection:
    """One client connection (a `ports.StreamProtocol`). It serves one request and then closes."""

    __slots__ = (
        "_buffer",
        "_drained",
        "_excess",
        "_filled",
        "_server",
        "_task",
        "_timer",
        "_transport",
    )

    def __init__(self, server: HttpServer) -> None:
        self._server = server
        self._buffer = bytearray(HEAD_BYTES)
        self._filled = 0
        self._excess = 0
        self._transport: Transport | None = None
        self._timer: Timer | None = None
        self._task: asyncio.Task[None] | None = None
        self._drained: asyncio.Future[None] | None = None

    def connection_made(self, transport: Transport) -> None:
        """Admit or abort the new connection, and start the timeout for the request's head."""
        self._transport = transport
        if not self._server.admit():
            transport.abort()
            return
        self._server.connections[self] = None
        self._timer = self._server.clock.call_later(HEAD_MS, self.abort)

    @property
    def asks_nothing(self) -> bool:
        """Whether the client has yet to send a complete request head."""
        return self._task is None

    @property
    def reads_nothing(self) -> bool:
        """Whether the response is waiting for the client to read it."""
        return self._drained is not None or (self._task is not None and self._task.done())

    def connection_lost(self, error: BaseException | None) -> None:
        """Unregister the connection, and cancel its timer and its response."""
        del error
        self._transport = None
        self._server.connections.pop(self, None)
        if self._timer is not None:
            self._timer.cancel()
        if self._task is not None:
            self._task.cancel()

    def abort(self) -> None:
        """Close the connection immediately, discarding unsent data."""
        if self._transport is not None:
            self._transport.abort()

    def eof_received(self) -> None:
        """Do nothing. The transport closes itself once it has sent its buffered data."""

    def pause_writing(self) -> None:
        """Suspend the response, because the client reads more slowly than the server writes."""
        self._drained = asyncio.get_running_loop().create_future()

    def resume_writing(self) -> None:
        """Resume the response, because the client has caught up."""
        if self._drained is not None and not self._drained.done():
            self._drained.set_result(None)
        self._drained = None

    def get_buffer(self, sizehint: int) -> memoryview:
        """Return the buffer for the request's head. It also takes later bytes, which are ignored."""
        del sizehint
        return memoryview(self._buffer)[self._filled if self._task is None else 0 :]

    def buffer_updated(self, nbytes: int) -> None:
        """Handle received bytes. The response starts when the head is complete or clearly invalid."""
        if self._task is not None:
            self._excess += nbytes
            if self._excess > EXCESS_BYTES:
                self.abort()
            return
        self._filled += nbytes
        end = self._buffer.find(b"\r\n\r\n", 0, self._filled)
        if end >= 0:
            self._begin(self._answer(bytes(self._buffer[:end])))
        elif self._filled == HEAD_BYTES:
            self._begin(self._send(Page(431, b"the head of the request is too large\n")))
        elif not _may_begin(self._buffer[: self._filled]):
            self._begin(self._send(Page(400, b"this is not HTTP\n")))

    def _begin(self, work: Awaitable[None]) -> None:
        async def run() -> None:
            try:
                await work
            except Exception:
                log.exception("a bug of ours: an HTTP request failed")
                self.abort()

        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._server.clock.call_later(RESPONSE_MS, self.abort)
        self._task = asyncio.get_running_loop().create_task(run())

    async def _answer(self, head: bytes) -> None:
        """Parse the request's head, and send the response."""
        request_line, *headers = head.split(b"\r\n")
        found = _REQUEST_LINE.fullmatch(request_line)
        if found is None or not all(map(_HEADER.fullmatch, headers)):
            await self._send(Page(400, b"this is not an HTTP/1.1 request\n"))
            return
        method, target, chunked = found[1], found[2], found[3] == b"1"
        if method not in (b"GET", b"HEAD"):
            await self._send(Page(405, b"only GET and HEAD are served here\n"))
            return
        path = target.partition(b"?")[0].decode("ascii")
        route = self._server.routes.get(path)
        if not self._is_logged_in(headers):
            page = Page(401, b"a user name and password are required\n")
            if route is not None and path in self._server.probes:
                status = (await route()).status
                page = Page(status, f"{_REASONS[status]}\n".encode())
        elif route is None:
            known = "".join(f"{path}\n" for path in self._server.routes)
            page = Page(404, f"there is nothing here; try one of\n{known}".encode())
        else:
            page = await route()
        await self._send(page, chunked=chunked, with_body=method == b"GET")

    def _is_logged_in(self, headers: list[bytes]) -> bool:
        logins = self._server.logins
        given = (line.decode("latin-1").partition(":") for line in headers)
        return logins is None or any(
            name.lower() == "authorization" and basic_user(value, logins) is not None
            for name, _, value in given
        )

    async def _send(self, page: Page, *, chunked: bool = False, with_body: bool = True) -> None:
        """Send the response, and close the connection."""
        lines = [
            f"HTTP/1.1 {page.status} {_REASONS[page.status]}",
            f"Content-Type: {page.content_type}",
            "Cache-Control: no-store",
            "Connection: close",
        ]
        if page.status == 401:
            lines.append('WWW-Authenticate: Basic realm="Barnabas"')
        if page.status == 405:
            lines.append("Allow: GET, HEAD")
        body = page.body
        if isinstance(body, bytes):
            lines.append(f"Content-Length: {len(body)}")
            await self._write("\r\n".join([*lines, "", ""]).encode() + (body if with_body else b""))
        else:
            if chunked:
                lines.append("Transfer-Encoding: chunked")
            await self._write("\r\n".join([*lines, "", ""]).encode())
            if with_body:
                await self._write_pieces(body, chunked)
        if self._transport is not None:
            self._transport.close()

    async def _write_pieces(self, body: Iterable[bytes], chunked: bool) -> None:
        for piece in body:
            if piece:
                await self._write(b"%x\r\n%b\r\n" % (len(piece), piece) if chunked else piece)
            await self._server.clock.sleep(0)
        if chunked:
            await self._write(b"0\r\n\r\n")

    async def _write(self, data: bytes) -> None:
        if self._transport is not None:
            self._transport.write(data)
        if self._drained is not None:
            await self._drained


def _may_begin(head: bytearray) -> bool:
    """Whether these bytes can start an HTTP request.

    The check lets the server reject a Kafka or TLS client without waiting for a complete head.
    """
    return all(0x20 < byte < 0x7F for byte in head[:3])
