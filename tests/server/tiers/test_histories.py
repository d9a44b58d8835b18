"""An object store belongs to one cluster, and each history of it is served only its own records."""

import asyncio
from random import Random

import pytest

from barnabas.client.node_status import Trouble
from barnabas.server.storage.ownership import read_owned, write_owned
from tests.backup.memory_store import MemoryObjectStore
from tests.sim.node_host import DATA
from tests.sim.tier_cluster import tiered

pytestmark = pytest.mark.simulated


async def restart_all(t, snapshots=()):
    for machine in t.cluster.machines:
        machine.kill()
    for machine, snapshot in zip(t.cluster.machines, snapshots, strict=False):
        machine.host.disk.restore(snapshot)
    for machine in t.cluster.machines:
        machine.start()
    await t.cluster.healthy()
    for session in t.sessions.values():
        session.hang_up()


async def troubles(t, node=1):
    return {each.kind: each.detail for each in await t.broker(node).tiers.conditions()}


@pytest.mark.slow
@pytest.mark.seeds([0, 1], release=4)
def test_any_tree_of_rollbacks_serves_the_records_acknowledged_on_its_branch(seed):
    async def scenario(t):
        pick, saved = Random(seed), []
        await t.create()
        for turn in range(5):
            await t.write(pick.randrange(7, 15), 5_000 - turn)
            await t.offloaded()
            for node in t.sessions:
                assert await t.values(node) == t.acked, "another history was served"
            saved.append(([m.host.disk.snapshot() for m in t.cluster.machines], list(t.acked)))
            snapshots, t.acked[:] = pick.choice(saved[:-1] or saved)
            t.set_faults(fails=pick.randrange(3) == 0)
            await restart_all(t, snapshots)
            t.set_faults()

    tiered(scenario, brokers=1 + seed % 2, seed=seed)


def test_an_ordinary_restart_begins_no_new_history():
    async def scenario(t):
        await t.create()
        await t.write(8)
        await t.offloaded()
        await restart_all(t)
        assert t.state.leader_epoch < 10
        await asyncio.sleep(3)
        assert await troubles(t) == {}

    tiered(scenario)


@pytest.mark.parametrize("adopted", [False, True])
def test_no_segment_is_uploaded_to_an_unmounted_store(adopted):
    async def scenario(t):
        await t.create()
        await t.write(8)
        await t.offloaded()
        empty = t.stores[1]._bucket = MemoryObjectStore(lambda: 0)
        for _ in range(2):
            await t.write(8)
            await asyncio.sleep(3)
            assert "barnabas adopt store" in (await troubles(t))[Trouble.REMOTE_NOT_OURS]
            await restart_all(t)
        assert all("/brokers/" in key for key in empty.objects), "another store was used"
        if adopted:
            write_owned(t.disk(1), DATA, read_owned(t.disk(1), DATA)._replace(takes_store=True))
            await restart_all(t)
            await t.trim(6)
        else:
            t.stores[1]._bucket = t.bucket
        await t.write(1)
        await t.offloaded()
        assert await t.values() == t.acked[6 * adopted :]

    tiered(scenario)


def test_a_new_broker_with_a_store_of_its_own_keeps_its_segments():
    async def scenario(t):
        t.cluster[1].erase()
        t.cluster[1].format()
        t.stores[1]._bucket = MemoryObjectStore(lambda: 0)
        await restart_all(t)
        await t.create([1])
        await t.write(8)
        await asyncio.sleep(3)
        assert t.log(1).bases[0] == 0
        assert "the same place" in (await troubles(t))[Trouble.REMOTE_STORE]

    tiered(scenario, brokers=3)


def test_the_objects_of_a_topic_that_a_rollback_lost_are_kept_and_reported():
    async def scenario(t):
        snapshot = t.disk(1).snapshot()
        await t.create()
        await t.write(8)
        await t.offloaded()
        t.set_faults(fails=1)
        await restart_all(t, [snapshot])
        for name in "abcdefgh":
            await t.sessions[1].create(name)
        t.set_faults()
        await asyncio.sleep(5)
        (key,) = t.keys()
        assert f"sim://bucket/{key}".startswith((await troubles(t))[Trouble.REMOTE_STRAY])

    tiered(scenario)


@pytest.mark.parametrize("brokers", [1, 2])
@pytest.mark.parametrize("since", ["uploads", "metadata"])
@pytest.mark.slow
def test_a_cluster_started_from_a_snapshot_keeps_the_objects_of_its_stopped_original(
    since, brokers
):
    async def scenario(t):
        await t.create()
        await t.write(8)
        await t.offloaded()
        snapshots = [m.host.disk.snapshot() for m in t.cluster.machines]
        if since == "uploads":
            await t.write(14)
            await t.offloaded()
        else:
            await t.sessions[1].create("later", partitions=9)
        await asyncio.sleep(1)
        originals, keys = [m.host.disk.snapshot() for m in t.cluster.machines], t.keys()
        await restart_all(t, snapshots)
        await asyncio.sleep(3)
        reported = await troubles(t, t.state.leader)
        await restart_all(t)
        await t.trim(7)
        await asyncio.sleep(5)
        await t.delete()
        await asyncio.sleep(5)
        assert set(keys) <= set(t.keys()), "the original's objects were deleted"
        assert (Trouble.REMOTE_ABANDONED in reported) == (since == "uploads")
        assert any(t.broker(node).owned().rollbacks for node in t.sessions)

        await restart_all(t, originals)
        await asyncio.sleep(3)
        assert await t.values() == t.acked
        assert "barnabas adopt store" in (await troubles(t))[Trouble.REMOTE_FORKED]
        write_owned(t.disk(1), DATA, read_owned(t.disk(1), DATA)._replace(takes_store=True))
        await restart_all(t)
        await t.trim(7)
        await asyncio.sleep(5)
        assert keys[0] not in t.bucket.objects
        assert [await troubles(t, node) for node in t.sessions] == [{}] * brokers

    tiered(scenario, brokers=brokers)
