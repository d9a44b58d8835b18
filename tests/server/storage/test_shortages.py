"""Running out of a resource breaks nothing: the node says which, holds back, and goes on when it is back."""

import asyncio
import errno
import logging

import pytest

from barnabas.client.node_status import Trouble
from barnabas.server.datapath.log.appender import BULK_BYTES
from barnabas.server.handlers.common.status import status_of
from barnabas.server.log.shortage import INODES, RESOURCES, SPACE
from barnabas.server.storage.ballast import BALLAST
from barnabas.testing.sim import DiskFault
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from barnabas.wire.messages.delete_topics_response import DeleteTopicsResponse
from tests.server.calm import Session, calm, records
from tests.server.storage.observing import ROLLING, everything, said
from tests.server.storage.replicated import create_replicated, in_cluster, log_of
from tests.sim.limits import FULL_DISK, without

pytestmark = pytest.mark.simulated

NAMES = {**RESOURCES, errno.ENOSPC: INODES, FULL_DISK: SPACE}
OF_FILES = [each for each in NAMES if each != errno.ENOBUFS]


async def delete(s: Session, topic: str) -> None:
    request = DeleteTopicsRequest([DeleteTopicState(topic)], timeout_ms=5_000)
    assert not (await s.ask(request, DeleteTopicsResponse)).responses[0].error_code


@pytest.mark.slow
@pytest.mark.parametrize("resource", OF_FILES, ids=lambda each: errno.errorcode.get(each, "full"))
def test_the_node_reports_the_exhausted_resource_and_recovers(resource: int, caplog) -> None:
    caplog.set_level(logging.INFO, "barnabas.server")

    async def scenario(s: Session) -> None:
        await s.create("t", **ROLLING)
        answers = {}
        with without(s.node.host, resource):
            for number in range(5):
                value = b"%d" % number * 600
                answers[value] = await s.produce("t", s.batch(value))
            conditions = (await status_of(s.broker)).conditions
        assert NAMES[resource] in [c.subject for c in conditions if c.kind == Trouble.EXHAUSTED]
        if resource != errno.EBUSY:  # a file that is held delays only its own work
            last = [*answers.values()][-1]
            assert last.error_code == ErrorCode.KAFKA_STORAGE_ERROR
            assert NAMES[resource] in last.error_message or "is full" in last.error_message
        await s.sleep(8_000)
        assert not (await s.produce("t", s.batch(b"after"))).error_code
        assert not (await status_of(s.broker)).conditions
        await s.restart("power")
        stored = await everything(s, "t")
        assert stored[-1] == b"after"
        assert all(stored[a.base_offset] == v for v, a in answers.items() if not a.error_code)

    calm(scenario)
    assert len(said(caplog, f"the node is out of {NAMES[resource]}")) == 1
    assert said(caplog, f"nothing waits for {NAMES[resource]}")
    assert not said(caplog, "offline")


@pytest.mark.slow
@pytest.mark.parametrize("resource", OF_FILES, ids=lambda each: errno.errorcode.get(each, "full"))
@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_stop_does_not_hang_and_a_start_waits(resource: int, end: str) -> None:
    async def scenario(s: Session) -> None:
        await s.create("t", 2)
        for index in (0, 1):
            await s.produce("t", s.batch(b"kept"), index=index)
        with without(s.node.host, resource):
            s.hang_up()
            await s.node.stop() if end == "stop" else s.node.kill()
            starting = asyncio.ensure_future(s.node.start())
            await s.sleep(20_000)
        assert await starting
        assert await s.values("t") == await s.values("t", index=1) == [b"kept"]

    calm(scenario)


def test_partitions_that_do_not_fit_are_made_later_or_can_be_deleted() -> None:
    async def scenario(s: Session) -> None:
        await s.create("old")
        await s.produce("old", s.batch(b"kept"))
        disk = s.node.host.disk
        disk.faults.rules.append(DiskFault("create", errno.EDQUOT, "/data/new", times=-1))
        for name in ("new-wanted", "new-mistake"):
            await s.create(name, 20)
            refused = await s.produce(name, s.batch(b"early"))
            assert refused.error_code == ErrorCode.KAFKA_STORAGE_ERROR
        assert await s.values("old") == [b"kept"]
        await delete(s, "new-mistake")
        await s.restart()
        disk.faults.rules.clear()
        await s.sleep(5_000)
        made = [name for name in disk.list_dir("/data") if name.startswith("new")]
        assert sorted(made) == sorted(f"new-wanted-{number}" for number in range(20))
        assert not (await s.produce("new-wanted", s.batch(b"late"))).error_code

    calm(scenario)


def test_a_quota_that_the_volume_does_not_show_leaves_space_to_delete_a_topic() -> None:
    async def scenario(s: Session) -> None:
        await s.create("flood")
        await s.create("t")
        for _ in range(100):
            await s.produce("flood", s.batch(bytes(100_000)))
        await s.sleep(2_000)
        assert disk.exists(f"/data/{BALLAST}")
        disk.capacity = disk.model.used_bytes() + 500_000
        for _ in range(30):
            answer = await s.produce("flood", s.batch(bytes(100_000)))
            await s.sleep(300)
        assert answer.error_code == ErrorCode.KAFKA_STORAGE_ERROR
        await delete(s, "flood")
        await s.sleep(4_000)
        assert not (await s.produce("t", s.batch(b"again"))).error_code
        assert disk.exists(f"/data/{BALLAST}")

    async def with_hidden_limit(s: Session) -> None:
        nonlocal disk
        disk = s.node.host.disk
        disk.usage = lambda _: (1 << 40, 1 << 39)
        await scenario(s)

    disk = None
    calm(with_hidden_limit, {"barnabas.disk.reserve.bytes": str(4 << 20)})


@pytest.mark.parametrize("kind", ["write", "sync"])
def test_a_failed_write_names_its_file_and_not_the_metadata_log(kind: str, caplog) -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        number = errno.ENOSPC if kind == "sync" else errno.EIO  # a sync is never repeated
        s.node.host.disk.faults.rules.append(DiskFault(kind, number, "t-0/0000"))
        await s.produce("t", s.batch(b"x"))
        assert s.node.node.failed.done()
        reason = s.node.node.failed.result()
        assert "/data/t-0/00000000000000000000.log" in reason
        assert f"[Errno {number}]" in reason
        assert "metadata log" not in reason

    calm(scenario, {"barnabas.disk.route": "segments"})
    assert said(caplog, "the stop is not a clean one")


def test_a_failed_read_takes_nothing_offline(caplog) -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        await s.produce("t", s.batch(bytes(BULK_BYTES)))
        s.node.host.disk.faults.cold_rate = 1.0  # a cached page would be sent without a read
        rules = s.node.host.disk.faults.rules
        rules.append(DiskFault("read", errno.EIO, "t-0/00000000000000000000.log", times=-1))
        assert (await s.fetch("t")).error_code == ErrorCode.KAFKA_STORAGE_ERROR
        await s.sleep(5_000)
        assert not (await s.produce("t", s.batch(b"next"))).error_code
        rules.clear()
        await s.sleep(20_000)
        assert len(await everything(s, "t")) == 2

    calm(scenario)
    assert "t-0/00000000000000000000.log" in said(caplog, "can't read t-0")[0]


def test_a_segment_that_cannot_be_read_is_copied_from_another_replica() -> None:
    async def scenario(cluster, s: Session) -> None:
        await create_replicated(cluster, s, "t")
        await s.produce("t", s.batch(bytes(BULK_BYTES)))
        first, rules = log_of(cluster[1], "t").segments[0], cluster[1].host.disk.faults.rules
        cluster[1].host.disk.faults.cold_rate = 1.0
        rules.append(DiskFault("read", errno.EIO, "t-0/00000000000000000000.log", times=4))
        assert (await s.fetch("t")).error_code == ErrorCode.KAFKA_STORAGE_ERROR
        assert await cluster.until(lambda: log_of(cluster[1], "t").segments[0] is not first)
        await cluster.healthy()
        assert not cluster.violations
        leader = cluster[cluster.active.store.image.topics.partition("t", 0).leader]
        other = Session(cluster.world, leader)
        assert len(records((await other.fetch("t", topic_id=s.ids["t"])).records)) == 1
        other.hang_up()

    in_cluster(scenario, {})


@pytest.mark.parametrize("known", [True, False])
def test_a_folder_of_a_container_image_is_deleted_or_set_aside(known: bool) -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        await s.produce("t", s.batch(b"baked in"))
        disk, rename = s.node.host.disk, s.node.host.disk.rename

        def like_overlayfs(source: str, target: str) -> None:
            if disk.is_dir(source):
                raise OSError(errno.EXDEV, "Invalid cross-device link")
            rename(source, target)

        if known:
            disk.rename = like_overlayfs
            await delete(s, "t")
            await s.create("t")
            assert await s.values("t") == []
            return
        assert await s.node.stop()
        disk.rename("/data/t-0", "/data/unknown-0")
        disk.rename = like_overlayfs
        assert await s.node.start()
        (stray,) = [name for name in disk.list_dir("/data") if name.startswith("unknown")]
        assert stray.endswith("-stray")
        assert disk.file_size(f"/data/{stray}/00000000000000000000.log")

    calm(scenario)
