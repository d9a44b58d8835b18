"""A blocking HTTP client for infrequent requests, with limits on time and response size.

It uses the standard library's `http.client`. It has no connection pool, and does not handle
redirects, proxies or cookies.
"""

import socket
import ssl
import threading
from collections.abc import Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection

from barnabas.host.clock import monotonic_ms

MAX_ERROR_CHARS = 300


class HttpFailed(Exception):
    """No response arrived, or it could not be read. A network error is the `__cause__`."""


@dataclass(frozen=True, slots=True)
class HttpRequest:
    """A request and its destination. `target` is the path with its query."""

    secure: bool
    host: str
    port: int
    method: str
    target: str
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes | None = None


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """The status and body of an HTTP response."""

    status: int
    body: bytes


def exchange(
    request: HttpRequest,
    *,
    timeout_ms: int,
    max_bytes: int,
    context: ssl.SSLContext | None = None,
    is_probe: bool = False,
) -> HttpResponse:
    """Send one request on a new connection, and read the whole response. Raises `HttpFailed`.

    `timeout_ms` limits the whole exchange, even if the peer keeps sending an occasional byte. There
    are two exceptions. The DNS lookup takes as long as the resolver needs, and the TLS handshake
    may take another `timeout_ms`.

    A probe asks whether a service is up, and accepts a slow or long response: `timeout_ms` limits
    each wait for the peer, and the body is cut at `max_bytes`.
    """
    deadline = monotonic_ms() + timeout_ms
    try:
        with closing(_connection(request, timeout_ms / 1000, context)) as connection:
            if is_probe:
                with _response(connection, request) as response:
                    return HttpResponse(response.status, response.read(max_bytes))
            connection.connect()
            # The response takes over the socket. Keep a reference, for a timeout to shut it down.
            watchdog = threading.Timer(
                max(deadline - monotonic_ms(), 0) / 1000, _cut, (connection.sock,)
            )
            watchdog.daemon = True
            watchdog.start()
            try:
                return _exchange(connection, request, max_bytes)
            finally:
                watchdog.cancel()
    except (OSError, HTTPException, ValueError, OverflowError) as error:
        if monotonic_ms() >= deadline:
            raise HttpFailed(f"no whole answer within {timeout_ms} ms") from error
        raise HttpFailed(f"{type(error).__name__}: {error}"[:MAX_ERROR_CHARS]) from error


def _connection(request: HttpRequest, seconds: float, tls: ssl.SSLContext | None) -> HTTPConnection:
    if not request.secure:
        return HTTPConnection(request.host, request.port, timeout=seconds)
    context = tls or ssl.create_default_context()
    return HTTPSConnection(request.host, request.port, timeout=seconds, context=context)


def _response(connection: HTTPConnection, request: HttpRequest) -> HTTPResponse:
    connection.request(request.method, request.target, request.body, dict(request.headers))
    return connection.getresponse()


def _exchange(connection: HTTPConnection, request: HttpRequest, max_bytes: int) -> HttpResponse:
    with _response(connection, request) as response:
        body = response.read(max_bytes + 1)
        if len(body) > max_bytes:
            raise HttpFailed(f"the answer is longer than {max_bytes} bytes")
        if response.length:  # the part of Content-Length that did not arrive
            raise HttpFailed(f"the answer ended {response.length} bytes early")
        return HttpResponse(response.status, body)


def _cut(sock: socket.socket) -> None:
    """Shut down the socket, to wake the thread that is blocked on it. The watchdog calls this."""
    with suppress(OSError):
        sock.shutdown(socket.SHUT_RDWR)
