"""How often a broker stores that its compacted replicas are in sync."""

import asyncio

import pytest

from barnabas.client.producer.sender import Sender
from barnabas.server.log.names import IN_SYNC
from tests.sim.silent_run import Nodes

pytestmark = pytest.mark.simulated


@pytest.mark.parametrize(
    ("retention_ms", "grows", "writes"),
    [(86_400_000, True, False), (100_000, True, True), (100_000, False, False)],
)
def test_a_broker_writes_only_as_often_as_tombstones_need(retention_ms, grows, writes):
    async def scenario(nodes):
        configs = {"cleanup.policy": "compact", "delete.retention.ms": str(retention_ms)}
        await nodes.create("t", [1, 2, 3], configs=configs)
        await asyncio.sleep(8)
        paths = []
        nodes[1].host.disk.observer = lambda _, path: paths.append(path)
        if grows:
            async with nodes.connect(1) as cluster, Sender(cluster) as sender:
                await (await sender.send("t", b"value", key=b"key"))
        await asyncio.sleep(8)
        assert any(IN_SYNC in path for path in paths) == writes

    Nodes().run(scenario)
