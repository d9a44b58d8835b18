"""Serves an ASGI application with uvicorn on the caller's event loop, behind a `Guard`.

Starlette and uvicorn are extras, so import this module only when a server is needed.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from typing import NamedTuple

import uvicorn
from starlette.datastructures import Headers
from starlette.responses import JSONResponse, Response
from starlette.types import ASGIApp, Receive, Scope, Send

from barnabas.security.basic_auth import basic_user, is_own_host


class Tls(NamedTuple):
    """The PEM files of an HTTPS port. Without a `key_file`, the key is in `certificate_file`."""

    certificate_file: str
    key_file: str | None = None
    key_password: str | None = None
    ca_file: str | None = None
    require_client_certificate: bool = False


def listen(host: str, port: int) -> socket.socket:
    """Open a listening socket. Raises `OSError`, whose message omits the address."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        return socket.create_server((host, port), family=family)
    except OSError as error:
        raise OSError(str(error.strerror).partition(" (")[0]) from None


class HttpServer(uvicorn.Server):
    """Serves an ASGI application on one socket.

    The constructor raises `OSError` if the files in `tls` can't be used.
    """

    def __init__(self, app: ASGIApp, tls: Tls | None = None) -> None:
        config = uvicorn.Config(
            app,
            http="h11",
            ws="none",
            lifespan="off",
            interface="asgi3",
            log_config=None,
            log_level="warning",
            access_log=False,
            proxy_headers=False,
            server_header=False,
            limit_concurrency=256,
            timeout_graceful_shutdown=1,
        )
        if tls is not None:
            config.ssl_certfile, config.ssl_keyfile = tls.certificate_file, tls.key_file
            # Without any password, OpenSSL would prompt for one.
            config.ssl_keyfile_password = tls.key_password or "-"
            config.ssl_ca_certs = tls.ca_file
            if tls.require_client_certificate:
                config.ssl_cert_reqs = ssl.CERT_REQUIRED
        config.load()
        super().__init__(config)

    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Keep uvicorn from installing signal handlers, because the caller handles signals."""
        yield

    @asynccontextmanager
    async def serving(self, listener: socket.socket) -> AsyncIterator[None]:
        """Serve connections on `listener` until the `async with` block ends."""
        task = asyncio.create_task(self.serve([listener]))
        try:
            yield
        finally:
            self.should_exit = True
            await task


class Guard:
    """ASGI middleware that rejects unauthorised requests.

    With `logins`, each request needs a valid user name and password. Without `logins`, the server
    must listen on loopback only, and the Host header must name the server itself. `name` is the
    server's advertised host name.

    A subclass can override `refusal` to add rules for web pages, and `error` to change the format
    of errors.
    """

    challenge = 'Basic realm="Barnabas", charset="UTF-8"'
    wrong_host = "Without a login, address the server as localhost."

    def __init__(
        self, app: ASGIApp, logins: Mapping[str, str] | None, name: str | None = None
    ) -> None:
        self._app, self._logins, self._name = app, logins, name

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await (self.refusal(scope, Headers(scope=scope)) or self._app)(scope, receive, send)

    def refusal(self, _scope: Scope, headers: Headers, /) -> Response | None:
        """The error response for a request that must be rejected, or None to let it through."""
        if self._logins is None:
            own = is_own_host(headers.get("host", "localhost"), self._name)
            return None if own else self.error(403, self.wrong_host)
        if basic_user(headers.get("authorization", ""), self._logins) is not None:
            return None
        response = self.error(401, "A user name and password are required.")
        response.headers["WWW-Authenticate"] = self.challenge
        return response

    @staticmethod
    def error(status: int, message: str) -> Response:
        """Build an error response in the application's format."""
        return JSONResponse({"error": message}, status)
