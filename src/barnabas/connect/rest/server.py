"""Serves the REST API with uvicorn, on the worker's own event loop."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, contextmanager

import uvicorn

from barnabas.connect.errors import ConfigError, ConnectError
from barnabas.connect.rest.app import make_app
from barnabas.connect.runtime.worker import Worker
from barnabas.connect.runtime.worker_config import WorkerConfig

_TLS = "listeners.https.ssl."


class _Server(uvicorn.Server):
    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Signals are the worker's."""
        yield


def bind(config: WorkerConfig) -> list[socket.socket]:
    """A socket for each listener. Raises `ConnectError`."""
    with ExitStack() as stack:
        sockets = []
        for _, host, port in config.listeners:
            family = socket.AF_INET6 if ":" in host else socket.AF_INET
            try:
                sockets.append(
                    stack.enter_context(socket.create_server((host, port), family=family))
                )
            except OSError as error:
                reason = str(error.strerror).partition(" (")[0]
                raise ConnectError(
                    f"REST can't listen on {host}:{port}: {reason}; set `listeners` to another port"
                ) from None
        stack.pop_all()
        return sockets


def advertised_url(config: WorkerConfig, sockets: Sequence[socket.socket]) -> str:
    """Where other workers reach this one."""
    schemes = [each.scheme for each in config.listeners]
    wanted = config["rest.advertised.listener"]
    index = schemes.index(wanted) if wanted in schemes else 0
    scheme, host, _ = config.listeners[index]
    if host in ("0.0.0.0", "::"):
        host = socket.gethostname()
    host = config["rest.advertised.host.name"] or host
    port = config["rest.advertised.port"] or sockets[index].getsockname()[1]
    return f"{scheme}://{f'[{host}]' if ':' in host else host}:{port}/"


def _server(worker: Worker, secure: bool) -> _Server:
    config = worker.config
    settings = uvicorn.Config(
        make_app(worker),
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
    if secure:
        settings.ssl_certfile = config[f"{_TLS}keystore.location"]
        settings.ssl_keyfile_password = config[f"{_TLS}key.password"]
        settings.ssl_ca_certs = config[f"{_TLS}truststore.location"]
        if config[f"{_TLS}client.auth"] == "required":
            settings.ssl_cert_reqs = ssl.CERT_REQUIRED
    try:
        settings.load()
    except OSError as error:
        text = f"must be a PEM file with the key and the certificate: {error}"
        raise ConfigError(f"{_TLS}keystore.location", text) from None
    return _Server(settings)


@asynccontextmanager
async def serving(worker: Worker, sockets: Sequence[socket.socket]) -> AsyncIterator[None]:
    """Serve on the sockets of `bind` while the block runs."""
    servers = [_server(worker, each.scheme == "https") for each in worker.config.listeners]
    tasks = [asyncio.create_task(s.serve([sock])) for s, sock in zip(servers, sockets, strict=True)]
    try:
        yield
    finally:
        for server in servers:
            server.should_exit = True
        await asyncio.gather(*tasks)
