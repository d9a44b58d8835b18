"""Nodes that are slow together keep each other. A death is still noticed as soon as before."""

import asyncio
import logging
from random import Random

import pytest

from barnabas.server.metadata_store.slowness import MAX_GRACE_MS, WINDOW_MS
from barnabas.server.replicas.digest import Digest
from barnabas.testing.sim import SimWorld
from barnabas.wire.messages.metadata_request import MetadataRequest
from barnabas.wire.messages.metadata_response import MetadataResponse
from tests.server.calm import Session
from tests.sim.cluster_hosts import BOTH, BROKER, CONTROLLER
from tests.sim.incidents import Incident
from tests.sim.limits import slow

pytestmark = pytest.mark.simulated

SHAPES = ((BOTH,) * 3, (BROKER, BROKER, BROKER, CONTROLLER))


async def slow_down(machines, pick: Random, longest_pause_s: float) -> None:
    await asyncio.gather(*(slow(m.host, pick, 20, longest_pause_s) for m in machines))


@pytest.mark.slow
@pytest.mark.seeds(range(4), release=7)
def test_no_live_broker_is_fenced(seed: int, caplog: pytest.LogCaptureFixture) -> None:
    pick = Random(seed)

    @Incident(SHAPES[seed % 2], seed=seed)
    async def _(cluster: Incident) -> None:
        await cluster.create([1, 2, 3])
        await cluster.write()
        caplog.clear()
        await slow_down(cluster.machines, pick, pick.choice((0.5, 1.5, 2.5)))
        await cluster.healthy()
        assert "is fenced" not in caplog.text
        assert "damaged" not in caplog.text
        assert cluster.partition().leader_epoch == 0


@pytest.mark.slow
def test_an_idle_controller_notices_that_its_brokers_are_slow_together(caplog) -> None:
    @Incident(SHAPES[1])
    async def _(cluster: Incident) -> None:
        pick = Random(1)
        await slow_down(cluster.brokers, pick, 1)
        await slow_down(cluster.brokers, pick, 2.5)
        assert "is fenced" not in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("death", "calm_ms", "within_ms"),
    [
        ("kill", 0, 500),
        ("power_loss", WINDOW_MS + 1_000, 2_500),
        ("power_loss", 0, 2_500 + MAX_GRACE_MS),
    ],
)
def test_a_leader_that_dies_after_a_slowdown_is_replaced_in_time(
    death: str, calm_ms: int, within_ms: int
) -> None:
    @Incident(SHAPES[1])
    async def _(cluster: Incident) -> None:
        await cluster.create([1, 2, 3])
        await slow_down(cluster.machines, Random(1), 1)
        await asyncio.sleep(calm_ms / 1000)
        getattr(cluster[1], death)()
        assert await cluster.until(lambda: cluster.partition().leader != 1, within_ms / 1000)


def test_a_stop_of_all_nodes_never_lists_no_brokers() -> None:
    @Incident(SHAPES[1])
    async def _(cluster: Incident) -> None:
        await cluster[2].stop()
        await cluster[3].stop()
        cluster[1].node._lifecycle._want_fence = True  # the moment before its listeners close
        assert await cluster.until(lambda: cluster[1].store.image.cluster.brokers[1].fenced)
        session = Session(cluster.world, cluster[1])
        answer = await session.ask(MetadataRequest([]), MetadataResponse)
        session.hang_up()
        assert sorted(each.node_id for each in answer.brokers) == [1, 2, 3]


def test_many_truncations_are_logged_in_one_line(caplog) -> None:
    world = SimWorld(1)

    async def main() -> None:
        digest = Digest(world.host("a").ports.clock)
        for index in range(328):
            digest.add(
                logging.WARNING, "{} is truncated", ("t", index), f"offset {index} is removed"
            )
        await asyncio.sleep(1)

    world.run(main())
    (line,) = caplog.messages
    assert line.startswith("t (328 partitions) is truncated (t-0: offset 0 is removed; ")
    assert line.endswith("; and 325 more)")
