"""Simulated brokers whose defaults differ: the balancer's moves, and the configs of a node."""

import asyncio

import pytest

from barnabas.server.config.own import FIRST_BROKER_ID
from barnabas.server.controller import lifecycle
from tests.server.balancing import ENABLE, QUICK, RATE, simulated
from tests.sim.cluster_hosts import BOTH, BROKER

pytestmark = [pytest.mark.simulated, pytest.mark.slow]

HOURS, MS, WEEK_MS = "log.retention.hours", "log.retention.ms", 604_800_000


@pytest.fixture
def rig(caplog):
    yield
    assert not [each.exc_info for each in caplog.get_records("call") if each.exc_info]


async def restart(rig, broker):
    await rig.cluster[broker].stop()
    await rig.start(broker)


@simulated(QUICK, (BOTH, BOTH, BOTH, BROKER))
async def test_a_new_broker_gets_its_share_only_once_a_rolling_restart_has_made_all_alike(rig):
    for each in (1, 2, 3):
        rig.cluster[each].overrides[HOURS] = "8760"
    await rig.start(1, 2, 3)
    await rig.create("t", *[[1, 2, 3]] * 4)
    await rig.create("own", *[[1, 2, 3]] * 4, retention_ms="-1")
    await rig.start(4)
    for each in (1, 2, 3):
        await rig.until(lambda: rig.cluster.active and rig.status.problems)
        assert f"would keep or accept less of t: it has {HOURS}=168" in rig.status.problems[0]
        assert {move.topic for move in rig.moved if move.target == 4} == {"own"}
        del rig.cluster[each].overrides[HOURS]
        await restart(rig, each)
        await asyncio.sleep(6)
    await rig.even(1, 2, 3, 4)
    assert not rig.status.problems


@simulated()
async def test_a_lost_replica_is_replaced_only_by_a_broker_that_keeps_as_much(rig):
    await rig.start(1, 2, 3)
    await rig.set("log.retention.bytes", "1000", "3")
    await rig.create("t", [2, 1])
    rig.cluster[2].kill()
    await rig.until(lambda: rig.status.problems)
    assert "log.retention.bytes=1000" in rig.status.problems[0]
    assert not rig.moved
    await rig.set("log.retention.bytes", "-1", "3")
    await rig.even(1, 3)


@simulated(QUICK | {RATE: "5000"})
async def test_a_move_is_cancelled_if_its_target_gets_a_shorter_retention(rig):
    await rig.start(1)
    await rig.create("t", [1], [1], batches=20)
    await rig.start(2)
    await rig.moving()
    await rig.set(MS, "3600000", "2")
    await rig.until(lambda: rig.layout("t") == [[1], [1]])


async def retention_of(rig, broker):
    await asyncio.sleep(1)
    return rig.cluster[broker].node.broker.config.log_retention_ms


@simulated(QUICK | {ENABLE: "false"})
async def test_a_new_extra_broker_takes_its_nodes_configs_unless_it_has_its_own(rig):
    rig.cluster[2].overrides[FIRST_BROKER_ID] = "1"
    await rig.start(1, 3)
    await rig.set(MS, "2000", "1")
    await rig.set("cordoned.log.dirs", "*", "1")
    await rig.start(2)
    assert [await retention_of(rig, each) for each in (2, 3)] == [2000, WEEK_MS]
    assert not rig.cluster[2].node.broker.config.cordoned_log_dirs
    await restart(rig, 2)
    await rig.set(MS, "1000", "1")
    assert await retention_of(rig, 2) == 1000
    await rig.set(MS, "500", "2")
    assert await retention_of(rig, 2) == 500


@simulated(QUICK | {ENABLE: "false"})
async def test_an_upgraded_extra_broker_does_not_begin_to_delete(rig, monkeypatch, caplog):
    rig.cluster[2].overrides[FIRST_BROKER_ID] = "1"
    monkeypatch.setattr(lifecycle, "SHARES_CONFIGS", "unknown.to.the.former.release")
    await rig.start(1, 2)
    await rig.set(MS, "1000", "1")
    monkeypatch.undo()
    for _ in range(2):
        await restart(rig, 2)
        assert await retention_of(rig, 2) == WEEK_MS
    assert f"broker 2 does not take {MS} from node 1" in caplog.text
    await rig.set(MS, "-1", "1")
    assert await retention_of(rig, 2) == -1
    await restart(rig, 2)
    await rig.set(MS, "1000", "1")
    assert await retention_of(rig, 2) == 1000
