"""Runs clients against a fake node in a simulated world."""

from collections.abc import Awaitable, Callable
from typing import TypeVar

from barnabas.client.cluster import Cluster
from barnabas.client.config import ClientConfig
from barnabas.testing.sim import SimWorld
from barnabas.wire.errors import ErrorCode
from tests.client.fake_node import (
    PORT,
    FakeNode,
    cut_after,
    cut_before,
    refuse,
    serve,
)

Result = TypeVar("Result")


def play(
    work: Callable[[Cluster, FakeNode], Awaitable[Result]],
    *,
    seed: int = 1,
    partitions: int = 1,
    prepare: Callable[[FakeNode], None] = lambda _node: None,
    config: ClientConfig | None = None,
) -> Result:
    """Run `work` with a client on one host and a node on another."""
    world = SimWorld(seed)
    server, client = world.host("node"), world.host("client")
    node = FakeNode(server.address, partitions)
    prepare(node)

    async def on_client() -> Result:
        async with Cluster(client.ports, [(server.address, PORT)], config) as cluster:
            return await work(cluster, node)

    async def main() -> Result:
        await server.spawn(node.start(server.ports))
        try:
            return await client.spawn(on_client())
        finally:
            node.stop()

    return world.run(main())


FAULTS = (
    serve,
    cut_before,
    cut_after,
    refuse(ErrorCode.NOT_LEADER_OR_FOLLOWER),
    refuse(ErrorCode.NOT_ENOUGH_REPLICAS),
)
