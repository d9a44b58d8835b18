"""Serves the REST API, on the caller's event loop or in a separate thread."""

import socket
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, nullcontext
from typing import Final, Self

from barnabas.host.background import LoopThread
from barnabas.metrics.prometheus import Metrics
from barnabas.registry.application import Application
from barnabas.registry.logins import Logins
from barnabas.registry.store import MemoryStore, Store
from barnabas.web.server import Service, Tls, url_of

# The limit is high because every serializer keeps a connection open.
SERVICE: Final = Service("registry", connections=4096, keep_alive_s=75, sends_date=False)
bind: Final = SERVICE.bind


@asynccontextmanager
async def serving(
    store: Store,
    listener: socket.socket,
    logins: Logins | None = None,
    tls: Tls | None = None,
    scrapers: Mapping[str, str] | None = None,
) -> AsyncIterator[Application]:
    """Serve the API on `listener` until the `async with` block ends. Raises `CannotStart`."""
    application = Application(store, logins, scrapers)
    async with SERVICE.serving(application, listener, tls):
        yield application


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
