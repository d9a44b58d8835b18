"""Lets a starting node apply a file, as a client of its own inter-broker listener."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial

from barnabas.client.cluster import Cluster
from barnabas.client.config import ClientConfig
from barnabas.host import open_ports
from barnabas.operations.apply.at_start import apply_unattended
from barnabas.operations.apply.execution import Applier
from barnabas.operations.apply.spec import Spec
from barnabas.operations.apply.state import access_from
from barnabas.security.scram import MECHANISMS
from barnabas.server.config.listener_security import node_security
from barnabas.server.config.needed_users import needed_users
from barnabas.server.network.shortcuts import sibling_addresses, with_shortcuts
from barnabas.server.node import Node


def apply_at_start(
    spec: Spec, node: Node, stop: asyncio.Event
) -> AbstractAsyncContextManager[bool]:
    """Apply the file through this node. See `apply_unattended`."""
    clock = node.broker.connector.ports.clock
    return apply_unattended(spec, partial(_connect, spec, node), clock, stop)


@asynccontextmanager
async def _connect(spec: Spec, node: Node) -> AsyncIterator[Applier]:
    name = node.config.inter_broker_listener_name
    security = node_security(node.broker.config, name)
    endpoint = node.broker.image.cluster.brokers[node.config.node_id].endpoint(name)
    assert endpoint is not None, "a broker registers its inter-broker listener"
    advertised = (endpoint.host, endpoint.port)
    host, port = next(e.socket.address for e in node.listeners if e.name == name and e.socket)
    bound = ("localhost" if host in ("::", "0.0.0.0") else host, port)
    ports = open_ports(asyncio.get_running_loop())
    network = with_shortcuts(ports.network, {advertised: bound} | sibling_addresses(node.config))
    config = ClientConfig(client_id="barnabas-apply", security=security, api_timeout_ms=15_000)
    cluster = Cluster(ports._replace(network=network), [advertised], config)
    try:
        caller = security.sasl.username if security.sasl else None
        access = access_from(caller, node.config.static)._replace(
            needed=needed_users(node.broker.config)
        )
        yield Applier(cluster, spec, access=access, has_password=partial(_has_password, node))
    finally:
        await cluster.close()
        ports.close()


async def _has_password(node: Node, mechanism_name: str, user: str, password: str) -> bool:
    mechanism = MECHANISMS[mechanism_name]
    if (known := node.broker.image.scram.credentials.get((mechanism.number, user))) is None:
        return False
    salted = await asyncio.to_thread(mechanism.salted, password, known.salt, known.iterations)
    return mechanism.credential(salted, known.salt, known.iterations) == known
