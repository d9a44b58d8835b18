"""Which files a node serves for a partition, and which it does not."""

import pytest

from barnabas.server.log.checkpoints import encode_partition_metadata, replace_file
from barnabas.server.replicas.replica_manager import JOBS, PREPARE_AT_ONCE
from barnabas.wire.messages.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from barnabas.wire.messages.delete_topics_response import DeleteTopicsResponse
from tests.server.calm import Session, calm
from tests.sim.node_host import DATA

pytestmark = pytest.mark.simulated


def test_files_of_an_unknown_topic_of_the_same_name_are_set_aside() -> None:
    """No deletion of that topic id is recorded."""

    async def scenario(s: Session) -> None:
        await s.create("t")
        await s.produce("t", s.batch(b"of another topic"))
        s.hang_up()
        assert await s.node.stop()
        disk = s.node.host.disk
        other = encode_partition_metadata(bytes(range(16)))
        replace_file(disk, f"{DATA}/t-0/partition.metadata", other)
        assert await s.node.start()
        assert await s.values("t") == []
        assert (await s.produce("t", s.batch(b"new"))).base_offset == 0
        assert await s.values("t") == [b"new"]
        assert [name for name in disk.list_dir(DATA) if name.endswith("-stray")]

    calm(scenario)


def test_a_partition_that_was_copied_in_is_set_aside() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        await s.produce("t", s.batch(b"event"))
        s.node.host.disk.make_dirs(f"{DATA}/copied-0")
        await s.restart()
        assert [name for name in s.node.host.disk.list_dir(DATA) if name.endswith("-stray")]

    calm(scenario)


MANY = 10 * PREPARE_AT_ONCE


def directories(s: Session, topic: str) -> int:
    """How many partitions of a topic have one."""
    return sum(name.startswith(f"{topic}-") for name in s.node.host.disk.list_dir(DATA))


def test_many_new_partitions_do_not_block_others() -> None:
    async def scenario(s: Session) -> None:
        await s.create("few", 2)
        await s.create("many", MANY)
        assert s.broker.executor.unfinished <= JOBS
        assert (await s.produce("few", s.batch(b"a"))).error_code == 0
        assert (await s.produce("many", s.batch(b"b"), index=MANY - 1)).error_code == 0
        assert directories(s, "many") < MANY
        # Used before its turn, made once; a clean stop leaves none out.
        s.hang_up()
        assert await s.node.stop()
        assert directories(s, "many") == MANY
        assert await s.node.start()
        assert await s.values("many", index=MANY - 1) == [b"b"]

    calm(scenario)


def test_partitions_deleted_while_queued_for_creation_are_not_created() -> None:
    async def scenario(s: Session) -> None:
        await s.create("many", MANY)
        await s.ask(DeleteTopicsRequest([DeleteTopicState("many")]), DeleteTopicsResponse)
        await s.create("many", 2)
        s.hang_up()
        assert await s.node.stop()
        names = s.node.host.disk.list_dir(DATA)
        there = [each for each in names if each.startswith("many-") and "." not in each]
        assert sorted(there) == ["many-0", "many-1"]
        assert await s.node.start()
        assert (await s.produce("many", s.batch(b"new"))).base_offset == 0

    calm(scenario)


def test_many_deleted_partitions_do_not_block_others() -> None:
    async def scenario(s: Session) -> None:
        await s.create("few", 2)
        await s.create("many", MANY)
        assert (await s.produce("many", s.batch(b"old"), index=MANY - 1)).error_code == 0
        while directories(s, "many") < MANY or s.broker.executor.unfinished:
            await s.sleep(10)
        for _ in range(2):
            await s.ask(DeleteTopicsRequest([DeleteTopicState("many")]), DeleteTopicsResponse)
            assert s.broker.executor.unfinished <= JOBS
            await s.create("many", MANY)
        assert (await s.produce("few", s.batch(b"a"))).error_code == 0
        # The name of the old one is free before its turn, since somebody waits.
        assert (await s.produce("many", s.batch(b"new"), index=MANY - 1)).base_offset == 0
        await s.ask(DeleteTopicsRequest([DeleteTopicState("few")]), DeleteTopicsResponse)
        s.hang_up()
        assert await s.node.stop()
        names = s.node.host.disk.list_dir(DATA)
        there = [each for each in names if each.startswith(("many-", "few-")) and "." not in each]
        assert len(there) == MANY
        assert await s.node.start()
        assert await s.values("many", index=MANY - 1) == [b"new"]

    calm(scenario)
