"""A leader that cannot do its job hands over, and no follower drops committed records for it."""

import asyncio
import logging

import pytest

from tests.server.other_broker import TOPIC, configure
from tests.sim.cluster_hosts import BOTH
from tests.sim.incidents import Incident
from tests.sim.node_host import DATA, PORT
from tests.sim.replica_faults import PATH, in_trio

pytestmark = pytest.mark.simulated


@pytest.mark.slow
@pytest.mark.parametrize("node", [1, 2], ids=["leader", "follower"])
def test_writes_continue_when_the_syncs_of_a_broker_hang(node, caplog):
    async def scenario(trio):
        await trio.create()
        trio.disk(node).faults.stall_us = 40_000_000
        assert await trio.seconds_until_writable() < 10
        assert node not in trio.state.isr
        assert trio.broker(node).replication.handover.stalled_ms
        trio.disk(node).faults.stall_us = 0
        await trio.cluster.healthy(200)

    in_trio(scenario)
    assert caplog.text.count("has been hanging") == 1


@pytest.mark.slow
@pytest.mark.parametrize("hanging", [(1,), (1, 2, 3)])
def test_partitions_that_are_created_on_a_hanging_disk_are_handed_over(hanging):
    @Incident((BOTH,) * 3)
    async def _(c):
        await c.create([1, 2, 3])
        await c.write()
        disks = [c[node].host.disk.faults for node in hanging]
        for faults in disks:
            faults.stall_us, faults.stall_spares = 20_000_000, (f"{DATA}/__cluster_metadata-0",)
        await c.on(c[1], lambda s: s.produce("t", s.batch(b"w"), acks=1))
        names = "abcdef"  # more than are created at once
        for name in names:
            await c.create([1, 2, 3], name=name)
        assert await c.until(lambda: all(c.partition(name).leader > 1 for name in names), 8)
        assert not await c.until(lambda: any(c.partition(name).leader < 0 for name in names), 4)
        for faults in disks:
            faults.stall_us = 0
        await c.healthy(60)


@pytest.mark.slow
def test_a_hanging_checkpoint_is_noticed_in_page_cache_mode():
    async def scenario(trio):
        await trio.create()
        trio.disk(1).faults.stall_us = 40_000_000
        await trio.write(1)
        assert await trio.cluster.until(lambda: 1 not in trio.state.isr, 11)
        trio.disk(1).faults.stall_us = 0
        await trio.cluster.healthy(200)

    in_trio(scenario, {"barnabas.ack.mode": "page-cache"})


@pytest.mark.effect_of("barnabas.disk.stall.timeout.ms")
def test_a_longer_stall_timeout_is_obeyed():
    async def scenario(trio):
        await trio.create()
        trio.disk(1).faults.stall_us = 40_000_000
        assert 8 < await trio.seconds_until_writable() < 13

    in_trio(scenario, {"barnabas.disk.stall.timeout.ms": "8000"})


def test_the_partition_recovers_after_all_disks_hang_at_once():
    async def scenario(trio):
        await trio.create()
        for node in (1, 2, 3):
            trio.disk(node).faults.stall_us = 8_000_000
        writing = asyncio.ensure_future(trio.seconds_until_writable())
        await asyncio.sleep(7)
        for node in (1, 2, 3):
            trio.disk(node).faults.stall_us = 0
        assert await writing < 30
        await trio.cluster.healthy()

    in_trio(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("lag_ms", ["30000", "2000"])
def test_a_leader_that_its_followers_cannot_reach_hands_over(lag_ms):
    async def scenario(trio):
        await trio.create()
        trio.world.network.partition(["n1"], ["n2", "n3"])
        assert await trio.seconds_until_writable() < 10
        assert trio.state.leader != 1
        trio.world.network.heal()
        await trio.cluster.healthy(90)

    in_trio(scenario, {"replica.lag.time.max.ms": lag_ms})


@pytest.mark.slow
@pytest.mark.parametrize("is_controller", [False, True])
def test_leadership_returns_only_to_a_reachable_broker(is_controller):
    async def scenario(trio):
        others = [m.id for m in trio.cluster.machines if m is not trio.cluster.active]
        order = [trio.cluster.active.id, *others][:: 1 if is_controller else -1]
        await trio.create(order)
        for each in order[1:]:
            trio.world.network.cut(f"n{each}", f"n{order[0]}", PORT)
        assert await trio.cluster.until(lambda: trio.state.leader != order[0])
        epoch = trio.state.leader_epoch
        await asyncio.sleep(30)
        assert order[0] in trio.state.isr
        assert trio.state.leader_epoch == epoch

    often = {"auto.leader.rebalance.enable": "true", "leader.imbalance.check.interval.seconds": "5"}
    in_trio(scenario, often, combined=True)


def test_a_leader_does_not_hand_over_to_followers_that_are_dead():
    async def scenario(trio):
        await trio.create()
        for node in (2, 3):
            trio.cluster[node].power_loss()
        await asyncio.sleep(40)
        assert (trio.state.leader, trio.state.leader_epoch) == (1, 0)

    in_trio(scenario, {"broker.session.timeout.ms": "20000"})


def test_a_leader_does_not_hand_over_when_dead_followers_break_the_quorum():
    async def scenario(trio):
        await trio.create()
        for node in (2, 3):
            trio.cluster[node].power_loss()
        await asyncio.sleep(30)
        trio.cluster[2].start()
        await asyncio.sleep(15)
        assert await trio.seconds_until_writable() < 2
        assert not trio.broker(1).replication.handover.unreachable_total

    in_trio(scenario, combined=True)


async def lead_with_a_log_that_went_back(trio):
    """Broker 1 is the last in the ISR, stops cleanly, and loses records without a trace."""
    cluster = trio.cluster
    await trio.write(5, 100)
    await asyncio.sleep(1)
    for node in (3, 2, 1):
        await cluster[node].stop()
    cluster[1].host.restart()
    trio.shorten(1, 3)
    trio.disk(1).unlink(PATH.replace("t-0", "replication-offset-checkpoint"))
    cluster[1].start()
    assert await cluster.until(lambda: cluster[1].up and trio.state.leader == 1)
    trio.sessions[1].hang_up()


@pytest.mark.slow
def test_a_follower_keeps_committed_records_that_its_leader_lacks(caplog):
    async def scenario(trio):
        await trio.create(min_insync_replicas="1")
        await lead_with_a_log_that_went_back(trio)
        trio.cluster[2].start()
        trio.cluster[3].start()
        await trio.healed()

    in_trio(scenario)
    assert "lacks the committed offsets 3 to 4" in caplog.text


@pytest.mark.slow
def test_diverged_committed_logs_are_kept_until_unclean_election_is_enabled(caplog):
    async def scenario(trio):
        await trio.create(min_insync_replicas="1")
        await lead_with_a_log_that_went_back(trio)
        before, trio.acked = trio.acked, trio.acked[:3]
        await trio.write(1, 50)
        trio.cluster[2].start()
        trio.cluster[3].start()
        await asyncio.sleep(20)
        assert (await trio.read(1))[0] == trio.acked
        assert (await trio.read(2))[0] == before
        await configure(trio.sessions[1], TOPIC, "t", {"unclean.leader.election.enable": "true"})
        await trio.healed()

    in_trio(scenario)
    assert caplog.text.count("elect-leaders --unclean --topic t") == 2


@pytest.mark.slow
def test_the_minimum_isr_and_a_new_disk_are_logged(caplog):
    caplog.set_level(logging.INFO, "barnabas.server")

    async def scenario(trio):
        await trio.create([1, 2], internal_segment_bytes="1000000")
        await trio.write(20, 150_000)
        limits = {"follower.replication.throttled.replicas": "*"}
        await configure(trio.sessions[1], TOPIC, "t", limits)
        await configure(trio.sessions[2], 4, "2", {"follower.replication.throttled.rate": 100_000})
        trio.cluster[2].erase()
        await asyncio.sleep(8)
        trio.cluster[2].format()
        trio.cluster[2].start()
        await asyncio.sleep(1)
        await trio.healed(200)
        await asyncio.sleep(3)

    in_trio(scenario)
    told = ["t-0 is below its minimum ISR of 2", "this disk is new and is 60 % copied"]
    told += ["t-0 has its minimum ISR again", "this disk is new and is 100 % copied"]
    assert [caplog.text.count(line) for line in told] == [1, 1, 1, 1], caplog.text
