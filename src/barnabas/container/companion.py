"""Lets a container's schema registry or Connect worker wait for its cluster, and checks its health."""

import asyncio
import base64
import os
import ssl
from contextlib import suppress
from http import HTTPStatus
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from barnabas.host import run
from barnabas.host.clock import monotonic_ms
from barnabas.host.net.http import HttpFailed, HttpRequest, exchange
from barnabas.launch.companions import LOGIN, READ_LOGIN
from barnabas.operations.addresses import parse_bootstrap
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.properties_file import load_properties
from barnabas.telemetry import get_logger

if TYPE_CHECKING:
    from barnabas.container.images.companions import Companion

TIMEOUT_S = 5

log = get_logger("barnabas.cli")


def await_cluster(companion: Companion) -> str | None:
    """Wait until a broker's port is open, because Compose starts all services at once.

    Returns the bootstrap servers, or None after a signal. Raises `Failure`.
    """
    from barnabas.client.errors import CannotConnect
    from barnabas.operations.zookeeper_lookup import registered_brokers

    protocol = companion.settings.get("security.protocol", "PLAINTEXT")
    deadline_ms, found = monotonic_ms() + 1000 * companion.wait_s, None

    async def attempt() -> str:
        servers = companion.bootstrap or await asyncio.to_thread(
            registered_brokers, companion.zookeeper, protocol
        )
        for address in parse_bootstrap(servers):
            with suppress(OSError, UnicodeError):
                _, writer = await asyncio.wait_for(asyncio.open_connection(*address), TIMEOUT_S)
                writer.close()
                return servers
        raise CannotConnect(f"no broker listens at {servers}")

    async def wait(stop: asyncio.Event) -> None:
        nonlocal found
        logged = False
        while found is None and not stop.is_set():
            try:
                servers = await attempt()
                found = None if stop.is_set() else servers
            except CannotConnect as error:
                if monotonic_ms() >= deadline_ms:
                    hint = "Check the service's BOOTSTRAP_SERVERS variable, and the broker's log."
                    raise Failure(f"Cannot connect: {error}.", Exit.CANNOT_CONNECT, hint) from None
                if not logged:
                    log.info("waiting up to %d s for the cluster: %s", companion.wait_s, error)
                logged = True
                with suppress(TimeoutError):
                    await asyncio.wait_for(stop.wait(), 0.25)

    run(wait)
    return found


def check_health(url: str) -> None:
    """Raise `Failure` unless this container's registry or worker responds at `url`."""
    parts, context = urlsplit(url), None
    if secure := parts.scheme == "https":
        # The request stays in the container, whose local address is not in the certificate.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    login = os.environ.get(READ_LOGIN) or os.environ.get(LOGIN, "")
    if parts.path == "/health" and (path := os.environ.get("CONNECT_REST_AUTH_FILE")):
        login = ":".join(next(iter(load_properties(path).items()), ()))
    headers = {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"}
    host, port = parts.hostname or "", parts.port or (443 if secure else 80)
    request = HttpRequest(secure, host, port, "GET", parts.path, headers if login else {})
    try:
        status = exchange(
            request, timeout_ms=1000 * TIMEOUT_S, max_bytes=0, context=context, is_probe=True
        ).status
    except HttpFailed as error:
        raise Failure(f"{url} does not respond: {error.__cause__}.") from None
    if status != HTTPStatus.OK:
        raise Failure(f"{url} responds with status {status}.")
