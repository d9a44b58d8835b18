"""Copies of nodes leave their originals alone, and only a recorded deletion deletes a folder."""

import asyncio

import pytest

from barnabas.server.storage.ownership import MovedVoter, read_owned, write_owned
from barnabas.wire.messages.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from barnabas.wire.messages.delete_topics_response import DeleteTopicsResponse
from tests.sim.cluster_faults import read_files, write_files
from tests.sim.cluster_hosts import BOTH, BROKER, CONTROLLER, SimCluster
from tests.sim.incidents import Incident
from tests.sim.node_host import CONTROLLER_PORT, DATA, PORT

pytestmark = pytest.mark.simulated

SNAPSHOTS = {
    "metadata.log.max.record.bytes.between.snapshots": "1",
    "metadata.max.retention.bytes": "1",
    "internal.metadata.log.segment.bytes": "1000",
}


@pytest.mark.slow
@pytest.mark.parametrize("dynamic", [False, True])
def test_a_cloned_cluster_runs_by_itself(dynamic) -> None:
    original = Incident((BOTH, BOTH, BOTH, BROKER))
    original.dynamic = dynamic

    @original
    async def _(c: Incident) -> None:
        await c.create([4, 1, 2])
        await c.write(2)
        before, clones = c.active.store.image, SimCluster(c.world, (), dynamic=dynamic)
        clones.machines = clones.brokers = [each.clone(clones) for each in c.machines]
        clones.controllers = clones.machines[:3]
        voters = tuple(
            MovedVoter(m.id, m.host.address, CONTROLLER_PORT) for m in clones.controllers
        )
        for each in clones.machines if dynamic else ():
            each.start()
            assert await c.until(lambda m=each: "--voters" in m.failure, 5), "a copy has started"
            each.kill()
            disk = each.host.disk
            write_owned(disk, DATA, read_owned(disk, DATA)._replace(voters=voters))
        await c.on(c[4], lambda s: s.produce("t", s.batch(b"only in the original")))
        for _ in range(2):
            await c.start(*clones.controllers)
            await c.start(clones[4])
            await clones.healthy()
            leader = clones[clones.active.store.image.topics.partition("t", 0).leader]
            assert await c.on(leader, lambda s: s.values("t")) == c.acked
            for each in clones.machines:
                each.kill()
        assert c.active.store.image == before


def test_a_volume_may_move_to_another_address_unless_its_node_still_runs() -> None:
    @Incident((BOTH, BROKER))
    async def _(c: Incident) -> None:
        moved = c[2].clone()
        moved.start()
        assert await c.until(lambda: "the original runs at" in moved.failure, 5)
        await c[2].stop()
        assert await c.until(lambda: moved.up)
        moved.kill()


@pytest.mark.slow
@pytest.mark.parametrize("settings", [{}, SNAPSHOTS], ids=["log", "snapshot"])
@pytest.mark.parametrize("recreated", [False, True])
def test_a_recorded_deletion_deletes_a_folder_once(settings, recreated) -> None:
    @Incident((BOTH, BROKER), settings)
    async def _(c: Incident) -> None:
        disk = c[2].host.disk

        def folders(suffix: str) -> list[str]:
            return [f"{DATA}/{name}" for name in disk.list_dir(DATA) if name.endswith(suffix)]

        await c.create([1, 2])
        await c.write(2)
        await c[2].stop()
        saved = read_files(disk, f"{DATA}/t-0")
        request = DeleteTopicsRequest([DeleteTopicState("t")], ["t"], 5000)
        await c.on(c[1], lambda s: s.ask(request, DeleteTopicsResponse))
        for name in "abcdef" + "t" * recreated:
            await c.create([1, 2], name=name)
        await c.start(c[2])
        assert (len(folders("-delete")), folders("-stray")) == (1, [])
        await asyncio.sleep(1)
        await c[2].stop()
        write_files(disk, f"{DATA}/t-0", saved)
        await c.start(c[2])
        assert [read_files(disk, each) for each in folders("-stray")] == [saved], "it was deleted"
        await c.healthy()


def test_a_rolled_back_node_issues_no_producer_id_twice() -> None:
    @Incident((BOTH,))
    async def _(c: Incident) -> None:
        await c.create([1], 1)
        saved = c[1].host.disk.snapshot()
        for _ in range(3):
            await c.write()
            await c.nothing_is_lost()
            c[1].kill()
            c[1].host.disk.restore(saved)
            c[1].renew_inode()
            c.acked.clear()
            await c.start(c[1])


@pytest.mark.slow
@pytest.mark.parametrize("roles", [BOTH, CONTROLLER])
def test_a_new_container_with_other_inodes_is_no_copy(roles) -> None:
    @Incident((BOTH, BOTH, roles))
    async def _(c: Incident) -> None:
        await c.create([1, 2])
        own = f"PLAINTEXT://{c[3].host.address}:{PORT}," * (roles == BOTH)
        c[3].overrides["listeners"] = f"{own}CONTROLLER://:{CONTROLLER_PORT}"
        for name in ("582b6594662b", "5189487103ab"):
            await c[3].stop()
            c[3].hostname = name
            c[3].renew_inode()
            await c.start(c[3])
            await c.write()
        await c.nothing_is_lost()


@pytest.mark.slow
def test_old_copies_of_all_nodes_use_no_id_or_epoch_again_after_an_interrupted_start() -> None:
    @Incident((BOTH, BOTH, BOTH))
    async def _(c: Incident) -> None:
        await c.create([1, 2, 3])
        saved, epoch = [each.host.disk.snapshot() for each in c.machines], -1
        for _ in range(3):
            await c.write()
            await c.nothing_is_lost()
            assert c.partition().leader_epoch > epoch, "a consumer would miss the rollback"
            epoch = c.partition().leader_epoch
            c.acked.clear()
            for each in c.machines:
                each.kill()
            for each, snapshot in zip(c.machines, saved, strict=True):
                each.host.disk.restore(snapshot)
                each.renew_inode()
                each.start()
                await asyncio.sleep(2)
                each.kill()
            await c.start(*c.machines)
