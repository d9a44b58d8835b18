"""A partition's acknowledgements: each completes exactly when its offset is reached."""

import asyncio
from collections.abc import Callable

import pytest

from barnabas.server.config.log_config import LogConfig
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.replicas.partition import FEW_READERS, HostedPartition
from barnabas.server.datapath.replicas.topic_counters import TopicCounters
from barnabas.server.datapath.state.replica import Replica
from barnabas.server.log.errors import StorageError
from barnabas.server.log.local_replica import LocalReplicas
from barnabas.server.replicas.partition_table import Partitions
from barnabas.testing.sim import SimDisk
from barnabas.wire.errors import ErrorCode, KafkaError
from tests.server.log.world import TOPIC_ID, World, append


class Told:
    """`Waiter` that remembers what it hears."""

    def __init__(self, deadline_ms: int = 1000) -> None:
        self.deadline_ms = deadline_ms
        self.heard: list[ErrorCode] = []

    def reached(self, hosted: HostedPartition, error: ErrorCode) -> None:
        """Note it."""
        del hosted
        self.heard.append(error)


def led(**config: object) -> tuple[World, Log, HostedPartition]:
    """A partition that this node leads alone."""
    world = World(SimDisk(), LogConfig(**config))  # type: ignore[arg-type]
    log = world.open()
    replica = Replica(1, "t", TOPIC_ID, 0)
    hosted = HostedPartition(replica, log, TopicCounters(), validate_all=False)
    hosted.lead(1, 0, 0, (1,), (1,))
    return world, log, hosted


@pytest.mark.parametrize("mode", ["synced", "page-cache"])
def test_a_waiter_completes_at_its_offset_and_not_before(mode: str) -> None:
    world, log, hosted = led(ack_mode=mode)
    append(log, [b"a"])
    first, second = Told(), Told()
    hosted.wait_committed(1, first)
    world.step()  # written
    append(log, [b"b"])
    hosted.wait_committed(2, second)
    early = [ErrorCode.NONE] if mode == "page-cache" else []
    assert (first.heard, second.heard) == (early, [])
    while not first.heard:
        world.step()
    assert second.heard == []
    world.settle()
    assert first.heard == second.heard == [ErrorCode.NONE]


class Reader:
    """`Watcher` that remembers whether the producer had been answered."""

    def __init__(self, producer: Told) -> None:
        self._producer = producer
        self.came_second: list[bool] = []

    def notify(self, key: object) -> None:
        """Note it."""
        del key
        self.came_second.append(bool(self._producer.heard))


@pytest.mark.parametrize("count", [1, FEW_READERS, FEW_READERS + 1])
def test_readers_are_woken_before_the_producer_only_if_they_are_few(count: int) -> None:
    world, log, hosted = led()
    producer = Told()
    readers = [Reader(producer) for _ in range(count)]
    for reader in readers:
        hosted.watch(reader, ("t", 0))
    append(log, [b"a"])
    hosted.wait_committed(1, producer)
    world.settle()
    assert [reader.came_second for reader in readers] == [[count > FEW_READERS]] * count


def test_local_acknowledgements_do_not_wait_for_the_sync() -> None:
    world, log, hosted = led()
    append(log, [b"a"])
    written, committed = Told(), Told()
    hosted.wait_local(1, written)
    hosted.wait_committed(1, committed)
    assert written.heard == []
    world.step()
    assert (written.heard, committed.heard) == ([ErrorCode.NONE], [])
    world.settle()
    assert committed.heard == [ErrorCode.NONE]


def test_one_waiter_times_out_and_others_keep_waiting() -> None:
    world, log, hosted = led()
    append(log, [b"a"])
    hasty, patient = Told(deadline_ms=10), Told(deadline_ms=20)
    hosted.wait_committed(1, hasty)
    hosted.wait_committed(1, patient)
    hosted.expire(9)
    assert hasty.heard == []
    hosted.expire(10)
    assert (hasty.heard, patient.heard) == ([ErrorCode.REQUEST_TIMED_OUT], [])
    world.settle()
    assert hasty.heard == [ErrorCode.REQUEST_TIMED_OUT]
    assert patient.heard == [ErrorCode.NONE]


@pytest.mark.parametrize("wait", [HostedPartition.wait_committed, HostedPartition.wait_local])
def test_a_sweep_visits_only_partitions_with_waiters(
    wait: Callable[[HostedPartition, int, Told], None],
) -> None:
    _, log, hosted = led()

    async def load(_) -> HostedPartition:
        return hosted

    partitions = Partitions(LocalReplicas(), lambda *_: ErrorCode.NONE, load)
    asyncio.run(partitions.open("t", 0))
    append(log, [b"a"])
    for deadline_ms in (10, 20):  # also after it was forgotten
        assert not hosted.awaited
        told = Told(deadline_ms)
        wait(hosted, 1, told)
        partitions.expire(deadline_ms - 1)
        assert told.heard == []
        partitions.expire(deadline_ms)
        assert told.heard == [ErrorCode.REQUEST_TIMED_OUT]
        partitions.expire(deadline_ms + 1)


def test_all_waiters_fail_when_a_partition_is_gone() -> None:
    _, log, hosted = led()
    append(log, [b"a"])
    waiting = [Told(), Told()]
    hosted.wait_local(1, waiting[0])
    hosted.wait_committed(1, waiting[1])
    hosted.stop(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    assert [each.heard for each in waiting] == [[ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]] * 2
    assert not hosted.waiting


def test_an_open_failure_of_a_deleted_partition_is_not_cached() -> None:
    """The topic was deleted, and may be there anew before the former opening ends."""

    async def main() -> None:
        loop = asyncio.get_running_loop()
        loading: list[asyncio.Future[HostedPartition]] = []

        async def load(_) -> HostedPartition:
            loading.append(loop.create_future())
            return await loading[-1]

        replicas = LocalReplicas()
        partitions = Partitions(replicas, lambda *_: ErrorCode.NONE, load)
        first = loop.create_task(partitions.open("t", 0))
        await asyncio.sleep(0)
        replicas.get(("t", 0)).leave()
        loading[0].set_exception(KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION))
        assert await first == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert partitions.get("t", 0) is None, "to be opened"
        second = loop.create_task(partitions.open("t", 0))
        await asyncio.sleep(0)
        loading[1].set_exception(StorageError())
        assert await second == ErrorCode.KAFKA_STORAGE_ERROR
        assert partitions.get("t", 0) == ErrorCode.KAFKA_STORAGE_ERROR, "for good"

    asyncio.run(main())
