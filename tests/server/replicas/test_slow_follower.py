"""A follower on a slow link."""

import pytest

from barnabas.testing.sim import FaultPlan, SimWorld
from barnabas.wire.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreateTopicsRequest,
)
from barnabas.wire.messages.create_topics_response import CreateTopicsResponse
from barnabas.wire.messages.produce_response import ProduceResponse
from tests.server.network.slow_peer import LARGE_RECORDS, MB, produce_of
from tests.sim.cluster_hosts import BOTH, BROKER, SimCluster
from tests.sim.node_host import connect

pytestmark = pytest.mark.simulated


def test_a_follower_gets_a_record_that_takes_longer_than_its_timeout() -> None:
    world = SimWorld(1, faults=FaultPlan(bandwidth=300_000))
    cluster = SimCluster(world, [BOTH, BROKER], LARGE_RECORDS)

    async def main() -> None:
        cluster.format()
        for machine in cluster.machines:
            machine.start()
        await cluster.healthy()
        ports = world.host("client").ports
        client = await connect(ports, cluster[1].host.address, timeout_ms=120_000)
        topic = CreatableTopic("t", -1, -1, [CreatableReplicaAssignment(0, [1, 2])])
        await client.request(CreateTopicsRequest([topic], 5000), CreateTopicsResponse)
        await cluster.healthy()
        await client.request(produce_of("t", 12 * MB, acks=1), ProduceResponse, version=12)
        log = cluster[2].node.broker.partitions.opened("t", 0).log
        assert not await cluster.until(lambda: log.end_offset == 1, 35)
        assert await cluster.until(lambda: log.end_offset == 1, 10)
        await cluster.healthy()
        assert not cluster[1].node.broker.replication.handover.unreachable_total

    world.run(main())
