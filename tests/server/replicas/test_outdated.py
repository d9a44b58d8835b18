"""How often a broker stores that its compacted replicas are in sync."""

import asyncio

import pytest

from barnabas.server.log.names import IN_SYNC
from tests.sim.silent_run import Nodes

pytestmark = pytest.mark.simulated


@pytest.mark.parametrize(("retention_ms", "writes"), [(86_400_000, False), (100_000, True)])
def test_an_idle_broker_writes_only_as_often_as_tombstones_need(retention_ms, writes):
    async def scenario(nodes):
        configs = {"cleanup.policy": "compact", "delete.retention.ms": str(retention_ms)}
        await nodes.create("t", [1, 2, 3], configs=configs)
        await asyncio.sleep(8)
        paths = []
        nodes[1].host.disk.observer = lambda _, path: paths.append(path)
        await asyncio.sleep(8)
        assert any(IN_SYNC in path for path in paths) == writes

    Nodes().run(scenario)
