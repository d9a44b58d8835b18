"""Health checks of the logins between brokers.

Connections outlive a change of the nodes' password, so all replicas stay in sync until a restart
needs new ones. These checks stop a rolling restart that would run into that.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Final

from barnabas.client.errors import AuthenticationFailed, CannotConnect, ClientError
from barnabas.client.node_status import Trouble, node_status
from barnabas.server.monitoring.health import Check, Stage
from barnabas.wire.errors import KafkaError

if TYPE_CHECKING:
    from barnabas.server.internode import Peer
    from barnabas.server.node import Node

WAIT_S: Final = 1.5
_ADVICE: Final = "restore the nodes' former login, or correct it on each node and restart anyway"


async def logins_to_peers(node: Node) -> list[Check]:
    """Log in to the other brokers again. The check fails if one of them refuses."""

    async def refuses(peer: Peer) -> bool:
        try:
            await peer.connect()
        except CannotConnect as error:
            return isinstance(error.__cause__, AuthenticationFailed)
        return False

    if not (refusing := await _select(node, _peers(node), refuses)):
        return []
    return [Check("logins", False, f"brokers {refusing} refuse this node's login; {_ADVICE}")]


async def logins_from_peers(node: Node) -> list[Check]:
    """Check that other brokers can log in to this one.

    Any client can cause a refused login under a broker's name, so the brokers must confirm it. The
    check fails only if all of several do, because one broker's mistake must not make others unready.
    """
    if not (peers := _peers(node)):
        return []
    if all(c.kind != Trouble.LOGIN_REFUSED for c in node.broker.connector.failures.conditions()):
        return []
    own = node.broker.image.cluster.brokers[node.config.node_id]
    endpoint = own.endpoint(node.config.inter_broker_listener_name)
    failure = (Trouble.LOGIN_FAILS, endpoint and f"{endpoint.host}:{endpoint.port}")

    async def confirms(peer: Peer) -> bool:
        status = await node_status(await peer.connect())
        return status is not None and any((c.kind, c.subject) == failure for c in status.conditions)

    if not (refused := await _select(node, peers, confirms)):
        return []
    text = f"brokers {refused} cannot log in to this node; {_ADVICE}"
    count = node.broker.image.cluster.nodes.count
    return [Check("logins", count(refused) < max(2, count(peers)), text, warns=True)]


def _peers(node: Node) -> list[int]:
    """The other nodes' active brokers, or none if this is no running broker or needs no login."""
    config = node.config
    protocol = config.protocols.get(config.inter_broker_listener_name)
    if node.stage is not Stage.RUNNING or protocol == "PLAINTEXT":
        return []
    cluster = node.broker.image.cluster
    own = set(cluster.nodes.brokers_of(config.first_broker_id))
    active = {each.id for each in cluster.brokers.values() if each.active}
    return sorted(active - own) if config.node_id in active else []


async def _select(
    node: Node, brokers: list[int], holds: Callable[[Peer], Awaitable[bool]]
) -> list[int]:
    """The brokers for which `holds` is true on a new connection. Silent ones are left out."""

    async def attempt(other: int) -> bool:
        with suppress(ClientError, KafkaError, TimeoutError):
            async with asyncio.timeout(WAIT_S):
                with closing(node.broker.replication.peers.peer(other, "health")) as peer:
                    return await holds(peer)
        return False

    results = await asyncio.gather(*map(attempt, brokers))
    return [other for other, result in zip(brokers, results, strict=True) if result]
