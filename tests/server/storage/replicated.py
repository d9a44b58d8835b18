"""A replicated topic in a simulated cluster."""

import asyncio

from barnabas.testing.sim import SimWorld
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from barnabas.wire.messages.create_topics_response import CreateTopicsResponse
from tests.server.calm import Session
from tests.sim.cluster_hosts import SimCluster

EAGER = {
    "log.retention.check.interval.ms": "1000",
    "log.initial.task.delay.ms": "0",
    "offsets.retention.check.interval.ms": "1000",
    "log.cleaner.backoff.ms": "500",
}


def in_cluster(scenario, settings=EAGER):
    """Run `scenario(cluster, session with node 1)` on three nodes."""
    world = SimWorld(1)
    cluster = SimCluster(world, ["broker,controller"] * 3, settings)

    async def main():
        cluster.format()
        for machine in cluster.machines:
            machine.start()
        await cluster.healthy()
        session = Session(world, cluster[1])
        await scenario(cluster, session)
        session.hang_up()
        for machine in cluster.machines:
            machine.kill()

    world.run(main())


async def create_replicated(cluster, s, name, **configs):
    """One partition on nodes 1, 2 and 3, led by 1."""
    made = [CreatableTopicConfig(k.replace("_", "."), v) for k, v in configs.items()]
    topic = CreatableTopic(name, -1, -1, [CreatableReplicaAssignment(0, [1, 2, 3])], made)
    (found,) = (await s.ask(CreateTopicsRequest([topic], 5000), CreateTopicsResponse)).topics
    assert found.error_code == ErrorCode.NONE
    s.ids[name] = found.topic_id
    await asyncio.sleep(1)
    await cluster.healthy()


def log_of(machine, topic):
    return machine.node.broker.partitions.opened(topic, 0).log
