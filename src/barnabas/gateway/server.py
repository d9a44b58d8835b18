"""Runs the gateway on the caller's event loop."""

import asyncio
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import Final

from barnabas.client.errors import ClientError
from barnabas.client.producer.settings import producer_settings
from barnabas.gateway import limits
from barnabas.gateway.application import Application
from barnabas.gateway.calls import Gateway
from barnabas.gateway.config import GatewayConfig
from barnabas.host import open_ports
from barnabas.security.settings import client_security
from barnabas.web.errors import CannotStart
from barnabas.web.server import Service, Tls, url_of
from barnabas.wire.addresses import is_loopback

_SERVICE: Final = Service(
    "gateway",
    limits.CONNECTIONS,
    keep_alive_s=limits.IDLE_CONNECTION_MS // 1000,
    grace_s=5,
    path_advice=" Send such a key as /stores/S/keys?key=KEY.",
)


@asynccontextmanager
async def serving(config: GatewayConfig) -> AsyncIterator[str]:
    """Serve until the block ends, and yield the URL. Raises `CannotStart`.

    The cluster need not be up yet. Requests get 503 until it is.
    """
    async with AsyncExitStack() as stack:
        ports = open_ports(asyncio.get_running_loop())
        stack.callback(ports.close)
        try:
            _check(config)
            application = Application(gateway := Gateway(config, ports))
        except ValueError as error:
            raise CannotStart(f"The gateway can't start: {error}") from None
        stack.push_async_callback(gateway.close)
        listener = stack.enter_context(_SERVICE.bind(config.host, config.port, has_logins=True))
        tls = Tls(config.tls_file, config.tls_key_file) if config.tls_file else None
        await stack.enter_async_context(_SERVICE.serving(application, listener, tls))
        stack.callback(gateway.watch.stop)
        stack.callback(asyncio.create_task(gateway.pool.run()).cancel)
        stack.callback(asyncio.create_task(_learn_nodes(gateway)).cancel)
        stack.callback(asyncio.create_task(gateway.webhooks.sources.start()).cancel)
        yield url_of(config.host, listener.getsockname()[1], secure=tls is not None)


def _check(config: GatewayConfig) -> None:
    producer = producer_settings(config.producer, {}).producer
    if producer.acks != -1 or producer.transactional_id is not None:
        raise ValueError("a success means stored, so it needs acks=all, and no transactional.id.")
    if is_loopback(config.host) or config.cluster_logins:
        return
    place = f"A gateway on {config.host or 'all addresses'} needs logins"
    if client_security(config.admin).sasl is not None:
        raise CannotStart(f"{place}. Use --cluster-logins, so that each caller's own ACLs apply.")
    if not config.passwords:
        raise CannotStart(
            f"{place}: set BARNABAS_GATEWAY_LOGIN=USER:PASSWORD, or use --cluster-logins."
        )


async def _learn_nodes(gateway: Gateway) -> None:
    """Connect before the first request, by which time the bootstrap node may have died."""
    cluster = gateway.own.feeds.cluster
    with suppress(ClientError):
        await cluster.repeating(cluster.any_connection, sys.maxsize)
