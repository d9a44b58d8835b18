"""Moves that meet old throttles, lost brokers, uneven disks and topics with too few replicas."""

import asyncio

import pytest

from barnabas.server.monitoring.restart_checks import can_stop
from tests.server.balancing import ENABLE, QUICK, simulated
from tests.sim.node_host import DATA

pytestmark = pytest.mark.simulated

TWO_DISKS = QUICK | {
    "log.dirs": f"{DATA},/second",
    "barnabas.disk.reserve.bytes": "1000",
    "log.index.size.max.bytes": "1000",
    "log.segment.delete.delay.ms": "0",
}


@pytest.fixture
def rig():
    """`simulated` supplies the value."""


def held(rig, broker):
    return [len(each.partitions) for each in rig.cluster[broker].node.broker.log_directories]


def set_disks(rig, monkeypatch, others):
    """Make each disk 1 MB, of which a replica takes 10 %, and other files the given percentages."""
    homes = {
        (id(rig.cluster[broker].host.disk), home.path): (home, percent)
        for broker, percents in others.items()
        for home, percent in zip(
            rig.cluster[broker].node.broker.log_directories, percents, strict=True
        )
    }

    def usage(disk, path):
        home, percent = homes[id(disk), path]
        return 1_000_000, 10_000 * (100 - percent - 10 * len(home.partitions))

    monkeypatch.setattr(type(rig.cluster[1].host.disk), "usage", usage)


@pytest.mark.parametrize("side", ["leader", "follower"])
@simulated()
async def test_a_throttle_that_was_left_behind_does_not_hold_up_the_balancer(rig, side):
    await rig.start(1)
    await rig.create("t", [1], [1], batches=10, **{f"{side}_replication_throttled_replicas": "*"})
    await rig.start(2)
    for broker in "12":
        await rig.set(f"{side}.replication.throttled.rate", "10", broker)
    await rig.even(1, 2)


@pytest.mark.slow
@pytest.mark.parametrize(("before", "target"), [([1, 2], [1, 3]), ([1, 2, 3], [1, 3])])
@simulated()
async def test_a_reassignment_that_needs_a_lost_broker_holds_up_no_repair(rig, before, target):
    await rig.start(1, 2, 3)
    await rig.create("stuck", before)
    await rig.create("t", [1, 3])
    await rig.cluster[3].stop()
    await rig.admin.alter_partition_reassignments({("stuck", 0): target})
    await rig.even(1, 2, topics=["t"])
    assert "--cancel --topic stuck" in rig.status.problems[0]
    await rig.admin.alter_partition_reassignments({("stuck", 0): None})
    await rig.until(lambda: "--cancel" not in "".join(rig.status.problems))


@pytest.mark.parametrize("target", [[1], [2, 1]])
@simulated()
async def test_a_single_replica_takes_writes_and_delays_a_stop_while_a_user_copies_it(rig, target):
    await rig.start(1, 2)
    await rig.create(
        "t", [2], batches=5, min_insync_replicas="2", leader_replication_throttled_replicas="*"
    )
    assert all(each.ok for each in await can_stop(rig.cluster[2].node))
    await rig.set("leader.replication.throttled.rate", "10", "2")
    await rig.admin.alter_partition_reassignments({("t", 0): target})
    await asyncio.sleep(2)
    assert not await rig.write("t", 0)
    assert not all(each.ok for each in await can_stop(rig.cluster[2].node))
    assert "reassignment of t-0" in rig.status.detail


@simulated()
async def test_the_stop_of_the_only_voter_passes_with_a_warning(rig):
    await rig.start(1, 2)
    (warning,) = (each for each in await can_stop(rig.cluster[1].node) if each.warns)
    assert warning.ok
    assert "no majority" in warning.text


@pytest.mark.slow
@simulated(TWO_DISKS)
async def test_a_users_moves_are_dealt_out_by_the_directories_free_space(rig, monkeypatch):
    await rig.start(1, 2)
    await rig.set(ENABLE, "false")
    await rig.create("t", *[[1]] * 6)
    set_disks(rig, monkeypatch, {1: (0, 0), 2: (75, 0)})
    await asyncio.sleep(30)
    await rig.admin.alter_partition_reassignments({("t", n): [2] for n in range(6)})
    await rig.until(lambda: rig.layout("t") == [[2]] * 6)
    assert held(rig, 2) == [1, 5]


@pytest.mark.slow
@simulated(TWO_DISKS)
async def test_one_full_disk_of_two_is_relieved_by_a_broker_with_space_on_one_disk(
    rig, monkeypatch
):
    await rig.start(1, 2, 3)
    await rig.create("t", *[[1]] * 4, batches=10)
    set_disks(rig, monkeypatch, {1: (65, 52), 2: (72, 72), 3: (79, 68)})
    await rig.until(lambda: held(rig, 1) == [1, 2])
    await rig.still(30)
    assert ([each.target for each in rig.moved], rig.status.problems) == ([3], [])


@pytest.mark.slow
@simulated(TWO_DISKS)
async def test_a_lost_replica_goes_to_a_broker_where_it_fits_on_one_disk(rig, monkeypatch):
    await rig.start(1, 2, 3, 4)
    await rig.create("t", [1, 4], batches=30)
    set_disks(rig, monkeypatch, {1: (0, 0), 2: (62, 62), 3: (79, 48), 4: (0, 0)})
    rig.cluster[4].kill()
    await rig.until(lambda: rig.layout("t") == [[1, 3]])
