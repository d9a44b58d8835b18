"""Serves the REST API with uvicorn, on the worker's event loop."""

import socket
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager

from barnabas.connect.errors import ConfigError, ConnectError
from barnabas.connect.rest.app import make_app
from barnabas.connect.runtime.worker import Worker
from barnabas.connect.runtime.worker_config import WorkerConfig
from barnabas.host.net.http_status import HttpStatus
from barnabas.web.server import HttpServer, Service, Tls, listen
from barnabas.wire.addresses import format_address

_SERVICE = Service("worker")
_TLS = "listeners.https.ssl."


def bind(config: WorkerConfig) -> list[socket.socket]:
    """Open a listening socket for each of the worker's `listeners`. Raises `ConnectError`."""
    with ExitStack() as stack:
        sockets = []
        for _, host, port in config.listeners:
            try:
                sockets.append(stack.enter_context(listen(host, port)))
            except OSError as error:
                raise ConnectError(
                    f"REST can't listen on {host}:{port}: {error}; set `listeners` to another port"
                ) from None
        stack.pop_all()
        return sockets


def advertised_url(config: WorkerConfig, sockets: Sequence[socket.socket]) -> str:
    """Return the URL at which other workers reach this worker."""
    schemes = [each.scheme for each in config.listeners]
    wanted = config["rest.advertised.listener"]
    index = schemes.index(wanted) if wanted in schemes else 0
    scheme, host, _ = config.listeners[index]
    if host in ("0.0.0.0", "::"):
        host = socket.gethostname()
    host = config["rest.advertised.host.name"] or host
    port = config["rest.advertised.port"] or sockets[index].getsockname()[1]
    return f"{scheme}://{format_address(host, port)}/"


def _server(worker: Worker, secure: bool, status: HttpStatus) -> HttpServer:
    config = worker.config
    tls = Tls(
        config[f"{_TLS}keystore.location"],
        key_password=config[f"{_TLS}key.password"],
        ca_file=config[f"{_TLS}truststore.location"],
        require_client_certificate=config[f"{_TLS}client.auth"] == "required",
    )
    try:
        return HttpServer(_SERVICE, make_app(worker), tls if secure else None, status)
    except OSError as error:
        text = f"must be a PEM file with the key and the certificate: {error}"
        raise ConfigError(f"{_TLS}keystore.location", text) from None


@asynccontextmanager
async def serving(worker: Worker, sockets: Sequence[socket.socket]) -> AsyncIterator[None]:
    """Serve the API on the sockets that `bind` returned, until the `async with` block ends."""
    status = HttpStatus()
    async with AsyncExitStack() as stack:
        for each, sock in zip(worker.config.listeners, sockets, strict=True):
            server = _server(worker, each.scheme == "https", status)
            await stack.enter_async_context(server.serving(sock))
        yield
