"""Serves the REST API, on the caller's event loop or in a separate thread."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, nullcontext
from typing import Final, Self

from barnabas.host.background import LoopThread
from barnabas.host.net.http_server import HttpServer, Tls, listen
from barnabas.metrics.prometheus import Metrics
from barnabas.registry.application import Application
from barnabas.registry.errors import CannotStart
from barnabas.registry.logins import Logins
from barnabas.registry.store import MemoryStore, Store
from barnabas.wire.addresses import format_address, is_loopback

MAX_CONNECTIONS: Final = 4096
_KEEP_ALIVE_S: Final = 75


def bind(host: str, port: int, *, has_logins: bool) -> socket.socket:
    """Open the listening socket. Raises `CannotStart`.

    A registry without logins may only listen on loopback.
    """
    if not has_logins and not is_loopback(host):
        raise CannotStart(
            f"A registry on {host or 'all addresses'} needs a login: set "
            "BARNABAS_REGISTRY_LOGIN=USER:PASSWORD, or use --cluster-logins."
        )
    try:
        listener = listen(host, port)
    except OSError as error:
        text = f"The registry can't listen on {host}:{port}: {error}. Choose another port."
        raise CannotStart(text) from None
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return listener


def url_of(host: str, port: int, *, secure: bool) -> str:
    """The URL at which local clients reach the registry."""
    near = "localhost" if host in ("", "0.0.0.0", "::") else host
    return f"http{'s' if secure else ''}://{format_address(near, port)}"


class _Server(HttpServer):
    """An HTTP server that stops immediately if no request is running.

    uvicorn's own server would take 200 ms to stop.
    """

    stopping: asyncio.Event

    async def main_loop(self) -> None:
        await self.stopping.wait()

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        if self.server_state.tasks:
            await super().shutdown(sockets)
        for server in self.servers:
            server.close()
        for connection in list(self.server_state.connections):
            connection.transport.abort()


@asynccontextmanager
async def serving(
    store: Store, listener: socket.socket, logins: Logins | None = None, tls: Tls | None = None
) -> AsyncIterator[Application]:
    """Serve the API on `listener` until the `async with` block ends. Raises `CannotStart`."""
    application = Application(store, logins)
    try:
        server = _Server(application, tls)
    except OSError as error:
        raise CannotStart(
            "--tls must be a PEM file with the certificate and, unless --tls-key names another "
            f"file, its unencrypted key: {error}"
        ) from None
    server.stopping = asyncio.Event()
    # The limit is high because every serializer keeps a connection open.
    server.config.limit_concurrency = MAX_CONNECTIONS
    server.config.timeout_keep_alive = _KEEP_ALIVE_S
    async with server.serving(listener.dup()):
        try:
            yield application
        finally:
            server.stopping.set()


class RegistryThread:
    """A registry on a loopback port, served from a thread. It is ready when the constructor
    returns.

    Args:
        store: A function that returns the store's context manager, such as
            `lambda: open_store(config)`. The default is a new store in memory.
        port: The port to listen on. 0 takes any free port.
        logins: The logins that requests must use. By default none is required.

    Raises:
        CannotStart: The port is taken, or the topic can't be used.

    Example:
        with RegistryThread() as registry:
            client = SchemaRegistryClient({"url": registry.url})
    """

    def __init__(
        self,
        store: Callable[[], AbstractAsyncContextManager[Store]] | None = None,
        *,
        port: int = 0,
        logins: Logins | None = None,
    ) -> None:
        self._stack = AsyncExitStack()
        self._thread = LoopThread("barnabas-registry")

        async def start() -> tuple[Store, int]:
            listener = self._stack.enter_context(bind("127.0.0.1", port, has_logins=False))
            opening = nullcontext(MemoryStore()) if store is None else store()
            opened: Store = await self._stack.enter_async_context(opening)
            served = serving(opened, listener, logins)
            self._application = await self._stack.enter_async_context(served)
            return opened, listener.getsockname()[1]

        try:
            self.store, self.port = self._thread.call(start())
        except BaseException:
            self.stop()
            raise
        self.url = url_of("127.0.0.1", self.port, secure=False)

    def metrics(self) -> Metrics:
        """Return the metrics that the registry serves at `/metrics`."""
        return self._application.metrics()

    def stop(self) -> None:
        """Close the port and end the thread. A second call does nothing."""
        if self._thread.alive:
            try:
                self._thread.call(self._stack.aclose())
            finally:
                self._thread.stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.stop()
