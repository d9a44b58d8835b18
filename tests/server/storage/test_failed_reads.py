"""A read that fails in a recovery, a truncation or a repair costs one replica, and only for a while."""

import asyncio
import errno

import pytest

from barnabas.server.log import manager
from barnabas.testing.sim import DiskFault
from barnabas.wire.errors import ErrorCode
from tests.server.calm import Session, calm
from tests.server.storage.damaging import NO_SCRUB, restart_after
from tests.server.storage.observing import ROLLING, everything, said
from tests.server.storage.replicated import create_replicated, in_cluster, log_of
from tests.sim.replica_faults import PATH, in_trio

pytestmark = pytest.mark.simulated

VALUES = [b"%d" % number * 600 for number in range(4)]
# These tests are about a log's own recovery. A start that can't restore the journal stops instead.
DIRECT = {"barnabas.disk.route": "segments"}


def leader_of(cluster, topic: str) -> int:
    return cluster.active.store.image.topics.partition(topic, 0).leader if cluster.active else -1


@pytest.mark.slow
@pytest.mark.parametrize("end", ["stop", "kill"])
@pytest.mark.parametrize("skip", [0, 2, 5])
def test_a_partition_that_cannot_be_opened_is_served_once_it_can(end, skip, caplog) -> None:
    async def scenario(s: Session) -> None:
        await s.create("t", **ROLLING)
        await s.create("other")
        for value in VALUES:
            await s.produce("t", s.batch(value))
        rules = s.node.host.disk.faults.rules
        s.hang_up()
        await s.node.stop() if end == "stop" else s.node.kill()
        rules.append(DiskFault("read", errno.EIO, "/t-0/", skip=skip, times=-1))
        assert await s.node.start()
        for _ in range(2):
            assert (await s.fetch("t")).error_code == ErrorCode.KAFKA_STORAGE_ERROR
            assert not (await s.produce("other", s.batch(b"x"))).error_code
            await s.sleep(3_000)
        rules.clear()
        await s.sleep(3_000)
        assert await everything(s, "t") == VALUES

    calm(scenario, DIRECT)
    assert "/data/t-0/" in said(caplog, "can't read t-0")[0]


def test_a_start_that_cannot_read_a_partition_of_the_journal_keeps_the_journal() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        await s.produce("t", s.batch(b"kept"))
        rules = s.node.host.disk.faults.rules
        s.hang_up()
        s.node.kill()
        rules.append(DiskFault("read", errno.EIO, "/t-0/", times=-1))
        with pytest.raises(OSError, match=r"/data/t-0/partition\.metadata"):
            await s.node.start()
        s.node.kill()
        rules.clear()
        assert await s.node.start()
        assert await s.values("t") == [b"kept"]

    calm(scenario)


def test_a_stop_is_not_clean_while_a_recovery_is_unfinished() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        await s.produce("t", s.batch(b"kept"))
        await s.restart()
        rules, node = s.node.host.disk.faults.rules, s.node.node
        rules.append(DiskFault("read", errno.EIO, "/t-0/", times=-1))
        assert (await s.fetch("t")).error_code == ErrorCode.KAFKA_STORAGE_ERROR
        await s.restart()
        assert node.not_clean == ["/data: some are unchecked"]
        rules.clear()
        await s.sleep(3_000)
        assert await s.values("t") == [b"kept"]

    calm(scenario)


def test_a_manifest_that_cannot_be_read_is_written_later(caplog) -> None:
    async def scenario(s: Session) -> None:
        await s.create("t", **ROLLING)
        s.node.host.disk.faults.rules.append(DiskFault("read", errno.EIO, "/t-0/", times=-1))
        for value in VALUES:
            assert not (await s.produce("t", s.batch(value))).error_code
        await s.sleep(1_000)
        s.node.host.disk.faults.rules.clear()
        await s.restart("power")
        assert await everything(s, "t") == VALUES

    calm(scenario)
    assert said(caplog, "can't read t-0")


@pytest.mark.slow
def test_a_leader_that_cannot_open_its_log_hands_over() -> None:
    async def scenario(cluster, s: Session) -> None:
        await create_replicated(cluster, s, "t")
        await s.produce("t", s.batch(b"kept"))
        s.hang_up()
        for machine in cluster.machines:
            machine.kill()
        rules = cluster[1].host.disk.faults.rules
        rules.append(DiskFault("read", errno.EIO, "/t-0/leader-epoch", times=-1))
        rules.append(DiskFault("read", errno.EIO, "/t-0/partition.metadata", times=-1))
        for machine in cluster.machines:
            machine.start()
        assert await cluster.until(lambda: leader_of(cluster, "t") in (2, 3), 60)
        await asyncio.sleep(5)
        assert leader_of(cluster, "t") in (2, 3)
        rules.clear()
        await cluster.healthy()
        assert log_of(cluster[1], "t").end_offset == 1
        assert not cluster.violations

    in_cluster(scenario, DIRECT)


@pytest.mark.slow
@pytest.mark.parametrize("skip", [0, 3, 6, "memory"])
def test_a_truncation_that_cannot_read_begins_again(skip, caplog, monkeypatch) -> None:
    def stop_halfway(log, *_) -> None:
        monkeypatch.undo()
        log.segments.clear()
        raise MemoryError

    async def scenario(cluster, s: Session) -> None:
        await create_replicated(cluster, s, "t")
        await s.produce("t", s.batch(b"common"))
        cluster.isolate(cluster[1])
        await s.produce("t", s.batch(b"diverged", b"too"), acks=1)
        assert await cluster.until(lambda: leader_of(cluster, "t") in (2, 3))
        await asyncio.sleep(1)
        other = Session(cluster.world, cluster[leader_of(cluster, "t")])
        assert (await other.produce("t", s.batch(b"new"), topic_id=s.ids["t"])).base_offset == 1
        other.hang_up()
        first, rules = log_of(cluster[1], "t"), cluster[1].host.disk.faults.rules
        if skip == "memory":
            monkeypatch.setattr(manager, "truncate_to", stop_halfway)
        else:
            rules.append(DiskFault("read", errno.EIO, "/t-0/0", skip=skip, times=-1))
        cluster.world.network.heal()
        assert await cluster.until(lambda: first.offline is not None)
        await asyncio.sleep(5)
        rules.clear()
        await cluster.healthy()
        assert log_of(cluster[1], "t").end_offset == 2
        assert not cluster.violations

    in_cluster(scenario, {})
    assert said(caplog, "can't read t-0")
    assert not said(caplog, "offline")


@pytest.mark.slow
def test_a_repair_that_cannot_read_begins_again(caplog) -> None:
    def harm(trio, node) -> None:
        trio.shorten(node, 9)
        trio.disk(node).faults.rules.append(DiskFault("read", errno.EIO, ".log.cleaned"))

    async def scenario(trio) -> None:
        await trio.create()
        await trio.write(20)
        await restart_after(trio, 1, harm)
        await trio.healed()

    in_trio(scenario, NO_SCRUB)
    assert PATH in said(caplog, "can't read")[0]
    assert not said(caplog, "offline")
