"""Elections go by what the replicas hold, because a disk may be an old copy."""

import asyncio
from itertools import permutations

import pytest

from barnabas.server.log.checkpoints import read_file, replace_file
from barnabas.server.metadata.image import Partition
from barnabas.wire.errors import ErrorCode
from tests.sim.cluster_hosts import BOTH, BROKER, CONTROLLER
from tests.sim.incidents import Incident
from tests.sim.node_host import DATA

pytestmark = pytest.mark.simulated

APART = (BROKER, BROKER, BROKER, CONTROLLER)


def cut_power(c: Incident) -> None:
    for machine in c.machines:
        machine.power_loss()


@pytest.mark.in_ci("(1, 2, 3)-*")
@pytest.mark.parametrize("min_isr", [1, 2])
@pytest.mark.parametrize("order", list(permutations((1, 2, 3))), ids=str)
@pytest.mark.slow
def test_an_old_copy_does_not_lead_after_a_power_cut(order, min_isr) -> None:
    @Incident(APART)
    async def _(c: Incident) -> None:
        await c.create([1, 2, 3], min_isr)
        await c.write(2)
        copy = c[1].host.disk.snapshot()
        await c.write(2)
        cut_power(c)
        c[1].host.disk.restore(copy)
        for node in (4, *order):
            await c.start(c[node])
            await asyncio.sleep(7)
        await c.nothing_is_lost()
        await c.healthy()
        assert c.partition().unclean_epoch == -1


def test_an_old_copy_with_a_clean_shutdown_marker_does_not_lead() -> None:
    @Incident(APART)
    async def _(c: Incident) -> None:
        await c.create([1, 2, 3], 1)
        await c.write()
        await c[1].stop()
        copy = c[1].host.disk.snapshot()
        await c.start(c[1])
        await c.healthy()
        await c.write()
        for node in (3, 2, 1):
            await c[node].stop()
        disk, path = c[1].host.disk, f"{DATA}/.kafka_cleanshutdown"
        marker = read_file(disk, path)
        disk.restore(copy)  # old files with the marker of the last stop
        replace_file(disk, path, marker)
        await c.start(c[1])
        await asyncio.sleep(2)
        assert c.partition().leader == -1, "an old copy leads"
        await c.start(c[2], c[3])
        await c.nothing_is_lost()


@pytest.mark.slow
@pytest.mark.parametrize("first_to_die", ["controller", "follower"])
@pytest.mark.parametrize("restored", [0, 1])
def test_an_old_copy_that_helps_to_elect_the_controller_loses_no_records(
    first_to_die, restored
) -> None:
    """The old copy and a node that died early are a majority, which lacks committed metadata."""

    @Incident((BOTH,) * 3)
    async def _(c: Incident) -> None:
        await c.create([1, 2, 3])
        await c.write()
        early = c.active
        if first_to_die == "follower":
            early = next(m for m in c.machines if m is not early)
        others = [m for m in c.machines if m is not early]
        old, whole = others[restored], others[1 - restored]
        copy = old.host.disk.snapshot()
        await c.write()
        early.kill()
        await asyncio.sleep(3)
        await c.write()
        await asyncio.sleep(1)
        cut_power(c)
        old.host.disk.restore(copy)
        await c.start(old, early)
        await asyncio.sleep(10)
        await c.start(whole)
        await c.write()
        await c.nothing_is_lost()
        await c.healthy()
        assert whole.store.image.topics == early.store.image.topics


@pytest.mark.slow
@pytest.mark.parametrize("min_isr", [1, 2])
def test_two_of_three_replicas_elect_a_leader_after_a_power_cut(min_isr) -> None:
    @Incident((BOTH,) * 3)
    async def _(c: Incident) -> None:
        await c.create([1, 2, 3], min_isr)
        await c.write(2)
        cut_power(c)
        await c.start(c[2], c[3])
        await c.leader(35)
        await c.nothing_is_lost()


@pytest.mark.slow
def test_an_old_copy_and_a_lagging_replica_wait_for_the_third_replica(caplog) -> None:
    @Incident(APART)
    async def _(c: Incident) -> None:
        await c.create([1, 2, 3])
        await c.write()
        copy = c[1].host.disk.snapshot()
        await c[2].stop()
        await c.write()
        cut_power(c)
        c[1].host.disk.restore(copy)
        await c.start(c[4], c[1], c[2])
        await asyncio.sleep(45)
        assert c.partition().leader == -1
        assert "t-0 has no leader: it waits for broker 3" in caplog.text
        await c.start(c[3])
        await c.nothing_is_lost()


@pytest.mark.slow
@pytest.mark.parametrize("automatic", [False, True])
def test_an_unclean_election_takes_the_longest_log(automatic) -> None:
    @Incident(APART)
    async def _(c: Incident) -> None:
        await c.create([1, 2, 3], 1, unclean_leader_election_enable=str(automatic).lower())
        for node in (1, 2):
            await c.write()
            await c[node].stop()
        c[3].power_loss()
        await c.start(c[1], c[2])
        if not automatic:
            await asyncio.sleep(12)
            assert c.partition().leader == -1
            assert await c.elect_unclean(c[1]) == ErrorCode.NONE
        await c.nothing_is_lost()
        elected = c.partition()
        assert (elected.leader, elected.unclean_epoch) == (2, elected.leader_epoch)
        await c[2].stop()
        later = c.partition()
        assert later.unclean_epoch == elected.leader_epoch < later.leader_epoch
        assert Partition.from_record(later.record(c.ids["t"], 0, 30, True)) == later


@pytest.mark.slow
@pytest.mark.parametrize("old_copy", [False, True])
def test_the_last_replica_leads_again_after_clean_restarts_unless_it_is_a_copy(old_copy) -> None:
    @Incident((BROKER, BROKER, CONTROLLER))
    async def _(c: Incident) -> None:
        await c.create([1, 2])
        copy = c[1].host.disk.snapshot()
        await c.write(2)
        c[2].kill()
        assert await c.until(lambda: c.partition().isr == (1,))
        await c[1].stop()
        if old_copy:
            c[1].host.disk.restore(copy)
        await c.start(c[1])
        await c[1].stop()
        await c.start(c[1])
        assert await c.until(lambda: c.partition().leader == 1, 35) != old_copy
        if old_copy:
            await c.start(c[2])
        await c.nothing_is_lost()
