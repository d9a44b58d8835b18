"""Listens, and serves an ASGI application with uvicorn on the caller's event loop."""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    ExitStack,
    asynccontextmanager,
    contextmanager,
    suppress,
)
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import uvicorn
from starlette.responses import PlainTextResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from barnabas.host.clock import HostClock, monotonic_ms
from barnabas.host.net.binding import bind_server
from barnabas.host.net.http_status import SCOPE_KEY, HttpStatus
from barnabas.host.system.descriptors import raise_descriptor_limit
from barnabas.security.errors import SecurityConfigError
from barnabas.security.settings import TlsSettings
from barnabas.telemetry import get_logger
from barnabas.web.connections import CALLER, Connections, caller_of, unsent_bytes
from barnabas.web.errors import CannotStart
from barnabas.web.paths import routed_path
from barnabas.web.protocol import Protocol
from barnabas.web.refusals import RefusalLog
from barnabas.wire.addresses import format_address, is_loopback

if TYPE_CHECKING:
    from barnabas.host.credentials.tls_renewal import ServedCertificate

#: How often the certificate's files are checked for changes.
RELOAD_MS: Final = 2_000
_TICK_S: Final = 1
_WARN_EVERY_MS: Final = 60_000
_log = get_logger("barnabas.web")


class Tls(NamedTuple):
    """The PEM files of an HTTPS port. Without a `key_file`, the key is in `certificate_file`."""

    certificate_file: str
    key_file: str | None = None
    key_password: str | None = None
    ca_file: str | None = None
    require_client_certificate: bool = False


class Service(NamedTuple):
    """A service's limits. `name` is its name in messages and in environment variables."""

    name: str
    connections: int = 256
    """The most requests that run at once. Beyond nine tenths of it, silent connections are closed."""
    keep_alive_s: int = 5
    """How long a connection stays open after a response."""
    grace_s: int = 1
    """How long running requests may go on when the service stops."""
    sends_date: bool = True
    path_advice: str = ""
    """It ends the refusal of a path with `..`."""

    def bind(self, host: str, port: int, *, has_logins: bool) -> socket.socket:
        """Open the listening socket, which without logins must be on loopback. Raises `CannotStart`."""
        if not has_logins and not is_loopback(host):
            raise CannotStart(
                f"A {self.name} on {host or 'all addresses'} needs a login: set "
                f"BARNABAS_{self.name.upper()}_LOGIN=USER:PASSWORD, or use --cluster-logins."
            )
        try:
            return listen(host, port)
        except OSError as error:
            text = f"The {self.name} can't listen on {host}:{port}: {error}. Choose another port."
            raise CannotStart(text) from None

    def serving(
        self, app: ASGIApp, listener: socket.socket, tls: Tls | None
    ) -> AbstractAsyncContextManager[None]:
        """Serve until the `async with` block ends. The caller closes `listener`. Raises `CannotStart`."""
        try:
            return HttpServer(self, app, tls).serving(listener.dup())
        except OSError as error:
            raise CannotStart(
                "--tls must be a PEM file with the certificate and, unless --tls-key names another "
                f"file, its unencrypted key: {error}"
            ) from None


def url_of(host: str, port: int, *, secure: bool) -> str:
    """The URL at which local clients reach a service."""
    near = "localhost" if host in ("", "0.0.0.0", "::") else host
    return f"http{'s' if secure else ''}://{format_address(near, port)}"


def listen(host: str, port: int) -> socket.socket:
    """Open a listening socket. Raises `OSError`, whose message omits the address."""
    try:
        with ExitStack() as on_failure:
            family = socket.AF_INET6 if ":" in host else socket.AF_INET
            sock = on_failure.enter_context(socket.socket(family))
            if family == socket.AF_INET6:
                sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            bind_server(sock, (host, port))
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sock.listen()
            on_failure.pop_all()
    except OSError as error:
        raise OSError(error.strerror) from None
    return sock


def _load(tls: Tls) -> ServedCertificate:
    from barnabas.host.credentials.tls_renewal import ServedCertificate  # slow to import

    settings = TlsSettings(
        certificate_location=tls.certificate_file,
        key_location=tls.key_file,
        key_password=tls.key_password,
        truststore_location=tls.ca_file,
    )
    try:
        return ServedCertificate(settings, "required" if tls.require_client_certificate else "none")
    except SecurityConfigError as error:
        raise OSError(str(error)) from None


class _CurrentContext(ssl.SSLContext):
    """Gives each new connection the latest context, because a loop's server keeps its first one."""

    certificate: ServedCertificate

    def wrap_bio(self, *args: Any, **kwargs: Any) -> ssl.SSLObject:
        return self.certificate.context.wrap_bio(*args, **kwargs)


class HttpServer(uvicorn.Server):
    """Serves an ASGI application on one socket, and reloads the files in `tls` when they change.

    The constructor raises `OSError` if those files can't be used. The servers of a service with
    several ports share one `status`.
    """

    def __init__(
        self,
        service: Service,
        app: ASGIApp,
        tls: Tls | None = None,
        status: HttpStatus | None = None,
    ) -> None:
        self._service, self._app, self._status = service, app, status or HttpStatus()
        self._refusals, self._warn_after_ms = RefusalLog(), 0
        config = uvicorn.Config(
            self._respond,
            http=Protocol,
            ws="none",
            lifespan="off",
            interface="asgi3",
            log_config=None,
            log_level="warning",
            access_log=False,
            proxy_headers=False,
            server_header=False,
            date_header=service.sends_date,
            timeout_keep_alive=service.keep_alive_s,
            timeout_graceful_shutdown=service.grace_s,
        )
        config.load()
        if tls is not None:
            config.ssl = context = _CurrentContext(ssl.PROTOCOL_TLS_SERVER)
            context.certificate = self._status.certificate = self._status.certificate or _load(tls)
        super().__init__(config)
        self._stopping, self._connections = asyncio.Event(), Connections(service.connections)
        self.server_state.connections = self._connections

    async def _respond(self, scope: Scope, receive: Receive, send: Send) -> None:
        app, status, caller = self._app, self._status, caller_of(scope)
        CALLER.set(caller)
        scope[SCOPE_KEY] = status

        def counting_receive() -> Awaitable[Message]:
            caller.reads += 1
            return receive()

        def counting_send(message: Message) -> Awaitable[None]:
            if message["type"] == "http.response.start":
                status.count(scope["path"], message["status"])
            return send(message)

        if len(self.server_state.tasks) > (most := self._service.connections):
            text = f"The {self._service.name} is busy with {most:,} requests. Send fewer at once."
            self._refusals.note(scope, 503, text)
            app = PlainTextResponse("Service Unavailable", 503, {"connection": "close"})
        elif (path := routed_path(scope["raw_path"], scope["path"])) is None:
            text = (
                f"A path can't have '..' between slashes, even encoded.{self._service.path_advice}"
            )
            self._refusals.note(scope, 400, text)
            app = PlainTextResponse(text, 400)
        else:
            scope["path"] = path
        await app(scope, counting_receive, counting_send)

    async def main_loop(self) -> None:
        """Keep the Date header current and close silent connections, until the server stops."""
        while not self._stopping.is_set():
            await self.on_tick(0)
            if self._connections.close_silent() and monotonic_ms() >= self._warn_after_ms:
                self._warn_after_ms = monotonic_ms() + _WARN_EVERY_MS
                _log.warning(
                    "The %s is near its limit of %d connections, so it closes idle ones. Look for "
                    "a client that leaves its connections open.",
                    self._service.name,
                    self._service.connections,
                )
            with suppress(TimeoutError):
                async with asyncio.timeout(_TICK_S):
                    await self._stopping.wait()

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        """Stop at once if nothing is left to send. uvicorn would take 200 ms."""
        if self.server_state.tasks or any(map(unsent_bytes, self._connections)):
            await super().shutdown(sockets)
            if cancelled := set(self.server_state.tasks):
                await asyncio.wait(cancelled, timeout=1)  # so that they can still send an error
        for server in self.servers:
            server.close()
        for connection in list(self._connections):
            connection.transport.abort()

    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Keep uvicorn from installing signal handlers, because the caller handles signals."""
        yield

    @asynccontextmanager
    async def serving(self, listener: socket.socket) -> AsyncIterator[None]:
        """Serve connections on `listener` until the `async with` block ends."""
        raise_descriptor_limit()
        task = asyncio.create_task(self.serve([listener]))
        reloading = asyncio.create_task(self._reload())
        try:
            yield
        finally:
            self._stopping.set()
            reloading.cancel()
            await task

    async def _reload(self) -> None:
        clock = HostClock(asyncio.get_running_loop())
        while (certificate := self._status.certificate) is not None:
            await clock.sleep(RELOAD_MS)
            await asyncio.to_thread(certificate.refresh)
