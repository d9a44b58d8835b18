"""A blocking HTTP client for infrequent requests, with limits on time and response size.

It uses the standard library's `http.client`. It has no connection pool, and does not handle
redirects, proxies or cookies.
"""

import socket
import ssl
import threading
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException, HTTPSConnection

from barnabas.host.clock import monotonic_ms

MAX_ERROR_CHARS = 300


class HttpFailed(Exception):
    """No response arrived, or the response could not be read."""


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
) -> HttpResponse:
    """Send one request on a new connection, and read the whole response. Raises `HttpFailed`.

    `timeout_ms` limits the whole exchange, even if the peer keeps sending an occasional byte. There
    are two exceptions. The DNS lookup takes as long as the resolver needs, and the TLS handshake
    may take another `timeout_ms`.
    """
    seconds = timeout_ms / 1000
    connection: HTTPConnection
    if request.secure:
        connection = HTTPSConnection(
            request.host, request.port, timeout=seconds, context=context or _trusting()
        )
    else:
        connection = HTTPConnection(request.host, request.port, timeout=seconds)
    deadline = monotonic_ms() + timeout_ms
    try:
        connection.connect()
        # The response takes over the socket. Keep a reference, so that a timeout can shut it down.
        watchdog = threading.Timer(
            max(deadline - monotonic_ms(), 0) / 1000, _cut, (connection.sock,)
        )
        watchdog.daemon = True
        watchdog.start()
        try:
            return _exchange(connection, request, max_bytes)
        finally:
            watchdog.cancel()
    except (OSError, HTTPException, ValueError) as error:
        if monotonic_ms() >= deadline:
            raise HttpFailed(f"no whole answer within {timeout_ms} ms") from error
        raise HttpFailed(f"{type(error).__name__}: {error}"[:MAX_ERROR_CHARS]) from error
    finally:
        connection.close()


def _exchange(connection: HTTPConnection, request: HttpRequest, max_bytes: int) -> HttpResponse:
    connection.request(request.method, request.target, request.body, dict(request.headers))
    with connection.getresponse() as response:
        body = response.read(max_bytes + 1)
        if len(body) > max_bytes:
            raise HttpFailed(f"the answer is longer than {max_bytes} bytes")
        if response.length:  # the part of Content-Length that did not arrive
            raise HttpFailed(f"the answer ended {response.length} bytes early")
        return HttpResponse(response.status, body)


def _trusting() -> ssl.SSLContext:
    return ssl.create_default_context()


def _cut(sock: socket.socket) -> None:
    """Shut down the socket, to wake the thread that is blocked on it. The watchdog calls this."""
    with suppress(OSError):
        sock.shutdown(socket.SHUT_RDWR)
