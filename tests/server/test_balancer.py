"""The balancer in simulated clusters: when it acts, when it does not, and who goes first."""

import asyncio

import pytest

from barnabas.admin import (
    AdminError,
)
from barnabas.client.admin.balancer import balancer_status, interrupt_balancer
from barnabas.server.controller import lifecycle
from barnabas.server.log.checkpoints import replace_file
from barnabas.server.metadata.balancer import machine as machine_module
from barnabas.server.metadata.balancer.ledger import running_moves
from barnabas.server.metadata_store import fold
from barnabas.server.monitoring.metrics import cluster as metrics
from tests.server.balancing import ENABLE, EXCLUDE, QUICK, RATE, simulated
from tests.sim.balancer_run import BalancerSeed, ZooKeeperBalancerSeed
from tests.sim.checks import check_seed
from tests.sim.cluster_hosts import BOTH, BROKER, CONTROLLER
from tests.sim.node_host import DATA

pytestmark = pytest.mark.simulated

SLOWLY = QUICK | {RATE: "5000"}
SMALL_DISKS = QUICK | {"barnabas.disk.reserve.bytes": "1000", "log.index.size.max.bytes": "1000"}


@pytest.fixture
def rig(caplog):
    yield
    assert not [each.exc_info for each in caplog.get_records("call") if each.exc_info]


@pytest.mark.release
@simulated({}, (BOTH, BOTH, BOTH, BROKER))
async def test_by_default_it_acts_two_minutes_after_a_join_and_15_after_a_loss(rig):
    await rig.start(1, 2, 3)
    await rig.create("t", *[[1, 2, 3]] * 8, batches=1)
    await rig.start(4)
    await rig.until(lambda: rig.moved, 120)
    await rig.even(1, 2, 3, 4)
    rig.cluster[4].kill()
    await rig.still(600)
    await (former := rig.cluster.active).stop()
    await rig.start(former.id)
    await rig.still(285)
    await rig.even(1, 2, 3)


@pytest.mark.slow
@pytest.mark.effect_of("barnabas.balancer.delay.ms", "barnabas.balancer.exclude.topics")
@simulated(QUICK | {EXCLUDE: "kept.*"}, (CONTROLLER, BROKER, BROKER, BROKER))
async def test_a_placement_by_hand_stays_until_a_join(rig):
    await rig.start(1, 2, 3)
    for name in ("t", "kept.a"):
        await rig.create(name, *[[2, 3]] * 6, batches=1)
    for each in (2, 3):
        await rig.cluster[each].stop()
        await rig.start(each)
        await rig.still(5)
    assert rig.layout("t") == [[2, 3]] * 6
    await rig.start(4)
    await rig.create("later", *[[2]] * 3)
    await rig.still(1)
    await rig.until(lambda: rig.moved, 5)
    await rig.even(2, 3, 4, topics=["t"])
    assert all(p.leader == p.replicas[0] for p in rig.image.topics.by_name["t"].partitions.values())
    assert (rig.layout("kept.a"), rig.layout("later")) == ([[2, 3]] * 6, [[2]] * 3)


@pytest.mark.slow
@pytest.mark.effect_of("barnabas.balancer.broker.lost.ms")
@simulated()
async def test_one_lost_broker_is_replaced_but_several_are_not(rig):
    await rig.start(1, 2, 3, 4)
    await rig.create("t", [1, 3], [2, 4], [4, 1], [3, 2], batches=1)
    await rig.create("wide", [1, 2, 3, 4])
    await rig.create("single", [4])
    for each in (3, 4):
        rig.cluster[each].kill()
    await rig.still(20)
    assert "brokers 3, 4" in rig.status.problems[0]
    await rig.start(3)
    await rig.even(1, 2, 3, topics=["t"])
    single, wide = rig.status.problems
    assert "no leader to copy from" in single
    assert "wide needs 4 replicas" in wide
    await rig.start(4)
    await rig.even(1, 2, 3, 4)
    assert not rig.status.problems


@pytest.mark.slow
@simulated()
async def test_a_broken_rack_rule_is_mended_and_nothing_else_moves(rig):
    for each, rack in enumerate("aab", 1):
        rig.cluster[each].overrides["broker.rack"] = rack
    await rig.start(1, 2, 3)
    await asyncio.sleep(5)
    await rig.create("t", [1, 2], [1, 3], [1, 3], [1, 3])
    await rig.until(lambda: rig.moved and rig.status.state == "idle")
    assert [(m.partition, m.target, m.reason) for m in rig.moved] == [
        (0, 3, "replicas share a rack")
    ]
    await rig.start(4)
    await rig.still(6)
    assert "broker.rack is set on broker 4" in rig.status.problems[0]


def fill_to(disk, share, capacity=10_000_000):
    disk.capacity = capacity
    replace_file(disk, f"{DATA}/filler", bytes(int(share * capacity) - disk.model.used_bytes()))


@pytest.mark.slow
@simulated(SMALL_DISKS)
async def test_a_full_disk_loses_just_enough_and_fills_no_other(rig):
    await rig.start(1, 2, 3)
    await rig.create("t", *[[2]] * 4, batches=20)
    await rig.cluster[2].stop()  # which empties its journal
    await rig.start(2)
    for each, share in ((1, 0.79), (2, 0.83), (3, 0.1)):
        fill_to(rig.cluster[each].host.disk, share)
    await asyncio.sleep(70)
    assert sorted(rig.layout("t")) == [[2], [2], [3], [3]]
    assert not rig.status.problems


@pytest.mark.slow
@simulated(SMALL_DISKS | {RATE: "5000"})
async def test_a_move_is_cancelled_when_its_target_fills_up(rig):
    await rig.start(1)
    await rig.create("t", [1], [1], batches=20)
    await rig.start(2)
    await rig.moving()
    fill_to(rig.cluster[2].host.disk, 0.93)
    await rig.until(lambda: rig.layout("t") == [[1], [1]], 5)
    await rig.still()
    assert "no move can relieve it" in rig.status.problems[0]


@simulated(SLOWLY)
async def test_moves_that_start_together_must_fit_together(rig, monkeypatch):
    """The plan has three moves of 30 KB, but since then the target's space has shrunk to 70 KB."""
    monkeypatch.setattr(machine_module.Machine, "_capacity", lambda *_: 70_000)
    await rig.start(1)
    await rig.create("t", *[[1]] * 6, batches=3)
    await rig.start(2)
    await rig.until(lambda: rig.moved)
    assert len(rig.moved) == 2


@simulated(SLOWLY | {"log.dirs": f"{DATA},/second"})
async def test_a_full_disk_is_relieved_by_the_brokers_other_disk(rig, monkeypatch):
    await rig.start(1)
    await rig.create("t", *[[1]] * 4, batches=3)
    first, second = rig.cluster[1].node.broker.log_directories

    def usage(_disk, path):
        return 1 << 30, (205 << 20) - 200_000 * len(first.partitions) if path == DATA else 1 << 30

    monkeypatch.setattr(type(first.disk), "usage", usage)
    await rig.until(lambda: "moves to /second" in rig.status.detail)
    await rig.set(ENABLE, "false")
    await asyncio.sleep(10)
    assert len(second.partitions) == 2
    await rig.set(ENABLE, "true")
    await asyncio.sleep(60)
    assert (len(second.partitions), rig.status.state) == (3, "idle")


@pytest.mark.slow
@pytest.mark.effect_of("barnabas.balancer.bytes.per.second")
@simulated(SLOWLY)
async def test_a_throttled_move_ends_and_refuses_no_write_although_writes_are_faster(rig):
    await rig.start(1)
    await rig.create("t", [1], [1], batches=10, min_insync_replicas="2")
    await rig.start(2)
    move = await rig.moving()
    status = await balancer_status(rig.client)
    assert (status.summary, status.partitions_left) == ("moving: broker 2 joined", 1)
    assert 0 < status.bytes_left == status.moves[0].size - status.moves[0].copied
    page = "".join(metrics.balancer(rig.cluster[1].node.broker.controller_role))
    assert 'barnabas_balancer_state{state="moving"} 1' in page
    assert 'reason="broker 2 joined"} 0.' in page
    writes = 0
    while running_moves(rig.image):  # ten times the throttle
        assert not await rig.write("t", move.partition) or not running_moves(rig.image)
        await asyncio.sleep(0.2)
        assert (writes := writes + 1) < 150
    assert writes > 40


@pytest.mark.slow
@simulated(
    SLOWLY | {"metadata.log.max.record.bytes.between.snapshots": "100"}, (BOTH,) * 3 + (BROKER,)
)
async def test_a_new_controller_carries_on_and_configs_stay_as_they_were(rig):
    await rig.start(1, 2, 3)
    await rig.create("t", *[[1, 2, 3]] * 12, batches=4, leader_replication_throttled_replicas="0:1")
    await rig.set("leader.replication.throttled.rate", "9999999", "1")
    configs = rig.image.configs
    await rig.start(4)
    await rig.moving()
    for machine in rig.cluster.machines:
        machine.power_loss()
    await rig.start(1, 2, 3, 4)
    assert rig.status.moves
    await rig.even(1, 2, 3, 4)
    assert (len(rig.moved), rig.image.configs) == (9, configs)
    assert not any(each.follower_throttled for each in rig.cluster[4].node.broker.partitions)


@pytest.mark.slow
@pytest.mark.parametrize("wish", ["cancel", "before", "after", "other", "take over"])
@simulated(SLOWLY)
async def test_a_user_goes_first(rig, wish):
    await rig.start(1, 2)
    await rig.create("t", *[[1, 2]] * 3, batches=10)
    await rig.start(3)
    move = await rig.moving()
    await rig.admin.create_partitions({"t": 4})
    assert len(rig.layout("t")[3]) == 2
    other = [3, *set(move.before) - set(move.after)]
    target = {"before": move.before, "after": move.after, "other": other}.get(wish)
    if wish == "take over":
        await interrupt_balancer(rig.client, for_good=True)
        await rig.still(8)
    else:
        await rig.admin.alter_partition_reassignments(
            {move.key: target}, allow_replication_factor_change=False
        )
    await asyncio.sleep(1.5)
    assert not await rig.admin.list_partition_reassignments()
    await rig.set(RATE, "1000000")
    await rig.until(lambda: rig.status.state == "idle")
    assert rig.layout("t")[move.partition] == list(target or move.before)


@pytest.mark.slow
@pytest.mark.effect_of("barnabas.balancer.enable")
@simulated(SLOWLY)
async def test_an_upgraded_cluster_balances_only_while_it_is_turned_on(rig, monkeypatch):
    monkeypatch.setattr(fold, "with_balancer", list)
    await rig.start(1)
    await rig.create("t", [1], [1], batches=10)
    await rig.start(2)
    await rig.still(8)
    assert (rig.status.state, rig.image.ledger) == ("off", b"")
    for wrong in (("yes",), ("true", "1")):
        with pytest.raises(AdminError, match=ENABLE):
            await rig.set(ENABLE, *wrong)
    await rig.set(ENABLE, "true")
    await rig.moving()
    await rig.set(ENABLE, "false")
    await rig.until(lambda: rig.layout("t") == [[1], [1]], 2)
    await rig.set(ENABLE, "true")
    await rig.even(1, 2)


@simulated()
async def test_it_is_off_with_a_broker_that_registers_like_kafkas(rig, monkeypatch):
    await rig.start(1)
    await rig.create("t", [1], [1])
    monkeypatch.setattr(lifecycle, "REPORTS_LOG_ENDS", "other")
    await rig.start(2)
    await rig.still(8)
    assert rig.status.summary.startswith("off: Apache Kafka")


@pytest.mark.slow
@pytest.mark.parametrize("trouble", ["target dies", "both die", "stall", "topic deleted"])
@simulated(SLOWLY)
async def test_a_move_that_cannot_end_is_given_up(rig, trouble, monkeypatch):
    await rig.start(1, 2)
    await rig.create("t", [1], [2], [2], batches=10)
    await rig.start(3)
    move = await rig.moving()
    if trouble == "topic deleted":
        await rig.admin.delete_topics(["t"])
        await rig.until(lambda: rig.status.state == "idle")
        return
    if trouble == "stall":
        monkeypatch.setattr(machine_module, "STALL_MS", 5_000)
        monkeypatch.setattr(machine_module, "STALL_BYTES", 0)
        rig.world.network.partition(["n2"], ["n3"])
        await rig.until(lambda: "made no progress" in "".join(rig.status.problems))
    else:
        rig.cluster[3].kill()
    if trouble == "both die":
        rig.cluster[2].kill()
        await rig.start(2)
    await rig.until(lambda: rig.layout("t") == [[1], [2], [2]], 10)
    assert rig.image.topics.partition(*move.key).leader == 2


@pytest.mark.slow
@pytest.mark.seeds([0], release=2, turn_s=40)
def test_among_faults(seed):
    check_seed(BalancerSeed, seed)


@pytest.mark.slow
@pytest.mark.seeds([1, 788387110487], release=2, turn_s=20)
def test_among_faults_on_zookeeper(seed):
    check_seed(ZooKeeperBalancerSeed, seed)
