"""Several log directories: placement, a failed, a missing, a new one, and the way back."""

import pytest

from barnabas.server.log.directory import BadDirectory
from barnabas.server.metadata.image.partition import NO_LEADER
from barnabas.testing.sim import DiskFault
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from barnabas.wire.messages.delete_topics_response import DeleteTopicsResponse
from barnabas.wire.messages.metadata_request import MetadataRequest, MetadataRequestTopic
from barnabas.wire.messages.metadata_response import (
    MetadataResponse,
    MetadataResponsePartition,
)
from tests.server.calm import Session, calm
from tests.server.storage.directories import TWO, assigned, homes, online

pytestmark = pytest.mark.simulated

STORAGE = ErrorCode.KAFKA_STORAGE_ERROR


async def described(s: Session, topic: str = "t") -> dict[int, MetadataResponsePartition]:
    """Metadata of the partitions of a topic."""
    request = MetadataRequest([MetadataRequestTopic(name=topic)], False)
    found = (await s.ask(request, MetadataResponse)).topics[0]
    return {p.partition_index: p for p in found.partitions}


async def filled(s: Session, partitions: int = 2) -> None:
    """Topic t with a record in each partition: even ones in /data, odd ones in /more."""
    await s.create("t", partitions)
    for index in range(partitions):
        assert (await s.produce("t", s.batch(b"%d" % index), index=index)).error_code == 0
    assert homes(s) == {n: ("/data", "/more")[n % 2] for n in range(partitions)}


def stored(s: Session, base: str) -> list[str]:
    """Partition directories below a log directory."""
    disk = s.node.host.disk
    return [name for name in disk.list_dir(base) if disk.is_dir(f"{base}/{name}")]


@pytest.mark.effect_of("log.dirs")
def test_new_partitions_go_to_the_directory_with_the_fewest_and_metadata_records_it() -> None:
    async def scenario(s: Session) -> None:
        await filled(s, 5)
        await s.sleep(10)
        assert assigned(s) == homes(s)
        await s.create("u", 3)
        assert sorted(homes(s, "u").values()) == ["/data", "/more", "/more"]
        await s.restart("power")
        await s.sleep(10)
        assert assigned(s) == homes(s)
        assert assigned(s, "u") == homes(s, "u")

    calm(scenario, TWO)


def test_a_failed_directory_goes_offline_and_the_others_keep_serving() -> None:
    async def scenario(s: Session) -> None:
        await filled(s)
        s.node.host.disk.faults.rules.append(DiskFault("sync", path="/more/", times=-1))
        assert (await s.produce("t", s.batch(b"lost"), index=1)).error_code == STORAGE
        assert await online(s) == {"/data": True, "/more": False}
        assert (await s.fetch("t", index=1)).error_code == STORAGE
        assert (await s.produce("t", s.batch(b"on"), index=0)).error_code == 0
        assert await s.values("t") == [b"0", b"on"]
        found = await described(s)
        assert (found[0].leader_id, found[0].offline_replicas) == (1, [])
        assert found[1].error_code == ErrorCode.LEADER_NOT_AVAILABLE
        assert (found[1].leader_id, found[1].offline_replicas) == (NO_LEADER, [1])
        await s.create("u", 3)
        assert set(homes(s, "u").values()) == {"/data"}
        s.node.host.disk.faults.rules.clear()
        await s.restart("stop")
        await s.sleep(10)
        found = await described(s)
        assert [(p.leader_id, p.offline_replicas) for p in found.values()] == [(1, []), (1, [])]
        assert (await s.values("t", index=1))[0] == b"1"

    calm(scenario, TWO)


def test_a_missing_directory_is_offline_and_its_partitions_are_not_recreated() -> None:
    async def scenario(s: Session) -> None:
        await filled(s)
        disk = s.node.host.disk
        s.hang_up()
        assert await s.node.stop()
        disk.rename("/more", "/unmounted")
        assert await s.node.start()
        for kind in ("stop", "power"):
            assert await online(s) == {"/data": True, "/more": False}
            assert (await s.fetch("t", index=1)).error_code == STORAGE
            assert (await s.produce("t", s.batch(b"x"), index=1)).error_code == STORAGE
            assert (await described(s))[1].offline_replicas == [1]
            assert await s.values("t") == [b"0"]
            assert stored(s, "/more") == []
            assert "t-1" not in stored(s, "/data")
            await s.restart(kind)
        s.hang_up()
        assert await s.node.stop()
        disk.remove_tree("/more")
        disk.rename("/unmounted", "/more")
        assert await s.node.start()
        assert await online(s) == {"/data": True, "/more": True}
        assert await s.values("t", index=1) == [b"1"]
        assert (await s.produce("t", s.batch(b"x"), index=1)).error_code == 0

    calm(scenario, TWO)


@pytest.mark.parametrize("kind", ["mkdir", "open", "read", "sync"])
def test_a_directory_that_fails_at_the_start_is_offline(kind: str) -> None:
    async def scenario(s: Session) -> None:
        await filled(s)
        disk = s.node.host.disk
        s.hang_up()
        assert await s.node.stop()
        if kind == "mkdir":
            disk.rename("/more", "/unmounted")
        path = {"open": "/more/meta", "read": "/more/replication-offset"}.get(kind, "/more")
        disk.faults.rules.append(DiskFault(kind, path=path, times=-1))
        if kind == "sync":
            disk.rename("/more/meta.properties", "/more/old")
            s.node.overrides["log.dirs"] = "/data,/more,/third"
        assert await s.node.start()
        assert (await online(s))["/more"] is False
        assert (await s.fetch("t", index=1)).error_code == STORAGE
        assert await s.values("t") == [b"0"]
        disk.faults.rules.clear()

    calm(scenario, TWO)


def test_a_new_directory_is_formatted_and_used() -> None:
    async def scenario(s: Session) -> None:
        await filled(s)
        s.node.overrides["log.dirs"] = "/data,/more,/third"
        await s.restart("stop")
        assert await online(s) == {"/data": True, "/more": True, "/third": True}
        await s.create("u", 1)
        assert homes(s, "u") == {0: "/third"}
        await s.restart("power")
        assert await s.values("t", index=1) == [b"1"]
        await s.sleep(10)
        assert assigned(s, "u") == {0: "/third"}

    calm(scenario, TWO)


def test_partitions_of_a_directory_removed_from_the_config_are_recreated_empty() -> None:
    async def scenario(s: Session) -> None:
        await filled(s)
        disk = s.node.host.disk
        s.hang_up()
        assert await s.node.stop()
        disk.rename("/more", "/unmounted")
        assert await s.node.start()
        s.node.overrides["log.dirs"] = "/data"
        await s.restart("stop")
        assert await online(s) == {"/data": True}
        assert homes(s) == assigned(s) == {0: "/data", 1: "/data"}
        assert [p.leader_id for p in (await described(s)).values()] == [1, 1]
        assert [await s.values("t", index=n) for n in range(2)] == [[b"0"], []]
        s.node.overrides["log.dirs"] = "/data,/more"
        await s.restart("stop")
        assert await online(s) == {"/data": True, "/more": True}

    calm(scenario, TWO)


def test_a_partition_whose_creation_a_crash_interrupted_is_created_at_startup() -> None:
    async def scenario(s: Session) -> None:
        s.node.host.disk.faults.stall_us = 100_000
        await s.create("t", 2)
        await s.restart("power")
        assert homes(s) == assigned(s) == {0: "/data", 1: "/more"}
        assert (await s.produce("t", s.batch(b"x"), index=1)).error_code == 0

    calm(scenario, TWO)


def test_a_missing_metadata_log_fails_startup() -> None:
    async def scenario(s: Session) -> None:
        await filled(s)
        disk = s.node.host.disk
        s.hang_up()
        assert await s.node.stop()
        disk.rename("/data", "/unmounted")
        with pytest.raises(BadDirectory, match="/data is empty and should hold the metadata log"):
            await s.node.start()
        s.node.host.kill()
        disk.remove_tree("/data")
        disk.rename("/unmounted", "/data")
        assert await s.node.start()
        assert await s.values("t") == [b"0"]

    calm(scenario, TWO)


def test_unknown_partitions_are_left_alone() -> None:
    """A new cluster would take them for strays."""

    async def scenario(s: Session) -> None:
        await s.create("t", 1)
        s.hang_up()
        assert await s.node.stop()
        disk = s.node.host.disk
        disk.unlink("/data/meta.properties")
        disk.remove_tree("/data/__cluster_metadata-0")
        with pytest.raises(BadDirectory, match=r"holds t-0, and no meta\.properties"):
            await s.node.start()
        assert disk.is_dir("/data/t-0")
        s.node.host.kill()
        disk.remove_tree("/data")
        assert await s.node.start()

    calm(scenario)


def test_without_the_metadata_directory_or_any_log_directory_the_node_stops() -> None:
    async def fails(s: Session, paths: dict[str, str], sentence: str) -> None:
        faults = s.node.host.disk.faults
        for path in paths:
            faults.rules.append(DiskFault("sync", path=path, times=-1))
        for index in range(2):
            await s.produce("t", s.batch(b"x"), index=index)
        assert s.node.node is not None
        assert s.node.node.failed is not None
        assert sentence in await s.node.node.failed
        faults.rules.clear()

    async def metadata(s: Session) -> None:
        await filled(s)
        await fails(s, {"/data/t-0": ""}, "log directory /data, which also holds the metadata")

    async def all_of_them(s: Session) -> None:
        await filled(s)
        await fails(s, {"/data/t-0": "", "/more/t-1": ""}, "every log directory is offline")

    calm(metadata, TWO)
    calm(all_of_them, {**TWO, "metadata.log.dir": "/meta"})


def test_a_topic_recreated_while_a_directory_is_offline_does_not_get_its_old_records() -> None:
    async def scenario(s: Session) -> None:
        await filled(s)
        disk = s.node.host.disk
        s.hang_up()
        assert await s.node.stop()
        disk.rename("/more", "/unmounted")
        assert await s.node.start()
        doomed = DeleteTopicsRequest([DeleteTopicState(name="t")], timeout_ms=5000)
        assert (await s.ask(doomed, DeleteTopicsResponse)).responses[0].error_code == 0
        await s.create("t", 2)
        for index in range(2):
            assert (await s.produce("t", s.batch(b"new"), index=index)).error_code == 0
        s.hang_up()
        assert await s.node.stop()
        disk.remove_tree("/more")
        disk.rename("/unmounted", "/more")
        assert await s.node.start()
        assert await online(s) == {"/data": True, "/more": True}
        assert [await s.values("t", index=n) for n in range(2)] == [[b"new"], [b"new"]]
        (aside,) = stored(s, "/more")
        assert aside.startswith("t-1.")
        assert aside.endswith("-stray")

    calm(scenario, TWO)


def test_internal_partitions_are_created_unless_assigned_to_an_offline_directory() -> None:
    async def scenario(s: Session) -> None:
        await filled(s)
        name = "__consumer_offsets"
        s.ids[name] = await s.create(name, 4)
        assert homes(s, name) == {}
        for index in (0, 1):
            await s.fetch(name, index=index)
        await s.sleep(10)
        assert assigned(s, name) == {0: "/data", 1: "/more", 2: "?", 3: "?"}
        disk = s.node.host.disk
        s.hang_up()
        assert await s.node.stop()
        disk.rename("/more", "/unmounted")
        assert await s.node.start()
        codes = [(await s.fetch(name, index=n)).error_code for n in range(4)]
        assert codes == [0, STORAGE, 0, 0]
        assert homes(s, name) == {0: "/data", 2: "/data", 3: "/data"}
        s.hang_up()
        assert await s.node.stop()
        disk.remove_tree("/more")
        disk.rename("/unmounted", "/more")
        s.node.overrides["log.dirs"] = "/data,/more,/third"
        assert await s.node.start()
        assert await online(s) == {"/data": True, "/more": True, "/third": True}
        assert [(await s.fetch(name, index=n)).error_code for n in range(4)] == [0, 0, 0, 0]

    calm(scenario, TWO)


def test_an_unused_internal_partition_does_not_block_a_new_directory() -> None:
    async def scenario(s: Session) -> None:
        await s.create("__consumer_offsets", 4)
        s.node.overrides["log.dirs"] = "/data,/more"
        await s.restart("stop")
        assert await online(s) == {"/data": True, "/more": True}

    calm(scenario)


def test_internal_partitions_of_a_lost_directory_get_a_leader_again() -> None:
    async def scenario(s: Session) -> None:
        name = "__consumer_offsets"
        s.ids[name] = await s.create(name, 4)
        for index in (0, 1):
            await s.fetch(name, index=index)
        await s.sleep(10)
        s.hang_up()
        assert await s.node.stop()
        s.node.host.disk.remove_tree("/more")
        s.node.overrides["log.dirs"] = "/data"
        assert await s.node.start()
        assert homes(s, name) == {0: "/data", 1: "/data"}
        assert [each.leader_id for each in (await described(s, name)).values()] == [1] * 4

    calm(scenario, TWO)
