"""Once a node has stored the last traffic, its periodic work and its idle clients write nothing."""

import asyncio
from random import Random

import pytest

from tests.server.calm import calm
from tests.sim.silent_run import Nodes, prepare

pytestmark = pytest.mark.simulated

PERIOD_S = 2
OFTEN = dict.fromkeys(
    (
        "log.flush.offset.checkpoint.interval.ms",
        "log.flush.start.offset.checkpoint.interval.ms",
        "replica.high.watermark.checkpoint.interval.ms",
        "log.initial.task.delay.ms",
        "log.retention.check.interval.ms",
        "log.cleaner.backoff.ms",
        "offsets.retention.check.interval.ms",
        "producer.id.expiration.check.interval.ms",
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        "barnabas.scrub.interval.ms",
    ),
    str(PERIOD_S * 1000),
) | {"replica.lag.time.max.ms": str(4 * PERIOD_S * 1000)}


async def writes_when_idle(disks):
    await asyncio.sleep(5 * PERIOD_S)
    writes = []

    def note(kind, path):
        if kind not in ("open", "read"):
            writes.append((kind, path))

    for disk in disks:
        disk.observer = note
    await asyncio.sleep(4 * PERIOD_S)
    return list(writes)


@pytest.mark.parametrize("mode", ["synced", "page-cache"])
def test_one_node(mode):
    async def scenario(session):
        await session.create("t")
        for _ in range(3):
            assert not (await session.produce("t", session.batch(b"value"))).error_code
        assert await writes_when_idle([session.node.host.disk]) == []

    calm(scenario, {**OFTEN, "barnabas.ack.mode": mode})


@pytest.mark.slow
def test_three_nodes_with_a_group_a_queue_and_transactions():
    async def scenario(nodes):
        _, application = await prepare(nodes, "all", Random(1))
        async with application.running():
            application.is_sending = False
            assert await writes_when_idle([each.host.disk for each in nodes.machines]) == []

    Nodes(settings=OFTEN).run(scenario)
