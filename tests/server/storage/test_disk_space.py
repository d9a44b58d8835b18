"""A full volume is an ordinary state: writes are refused, and everything else goes on."""

import asyncio
import logging
import threading

import pytest

from barnabas.placement.disks import low_mark
from barnabas.server.datapath.log.volume import reserve_bytes
from barnabas.server.storage.ballast import BALLAST
from barnabas.server.storage.disk_space import DiskSpace
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from barnabas.wire.messages.delete_topics_response import DeleteTopicsResponse
from tests.server.calm import Session, calm
from tests.server.config.group_requests import commit, committed, find
from tests.server.storage.replicated import create_replicated, in_cluster, log_of

pytestmark = pytest.mark.simulated

GIB = 1 << 30
MIB = 1 << 20
LARGE = bytes(100_000)


@pytest.mark.parametrize(
    ("total", "mark", "reserve"),
    [
        (24 * MIB, 24 * MIB // 10, 8 * MIB),
        (200 * MIB, 20 * MIB, 32 * MIB),
        (5 * GIB, GIB // 2, GIB // 4),
        (4096 * GIB, 10 * GIB, GIB // 2),
    ],
)
def test_the_low_mark_and_the_reserve(total: int, mark: int, reserve: int) -> None:
    assert (low_mark(total), reserve_bytes(total)) == (mark, reserve)


def test_each_state_of_a_volume_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "barnabas.server")

    async def scenario(s: Session) -> None:
        disk = s.node.host.disk
        disk.capacity = 50 * MIB  # a tenth is 5 MiB
        await s.sleep(2_000)
        other = disk.open("/other", create=True)
        for left_mib, expected in (
            (10, []),
            (4, ["WARNING"]),
            (5.25, []),
            (1.5, ["ERROR"]),
            (3, ["INFO"]),
            (10, ["INFO"]),
        ):
            caplog.clear()
            other.truncate(other.size() + disk.usage("/")[1] - int(left_mib * MIB))
            await s.sleep(5_000)
            assert [r.levelname for r in caplog.records] == expected, left_mib

    calm(scenario, {"barnabas.disk.reserve.bytes": str(2 * MIB)})


async def flood(s: Session, topic: str) -> int:
    """Write until that is refused; the number of acknowledged batches."""
    for count in range(1000):
        answer = await s.produce(topic, s.batch(LARGE))
        if answer.error_code:
            assert answer.error_code == ErrorCode.KAFKA_STORAGE_ERROR
            assert "disk of broker 1 is full" in (answer.error_message or "")
            return count
    raise AssertionError("never refused")


@pytest.mark.parametrize("stops", [False, True])
def test_a_refusal_between_two_measurements_is_logged(stops: bool, caplog, monkeypatch) -> None:
    async def scenario(s: Session) -> None:
        s.node.host.disk.capacity = 8 * MIB
        await s.create("flood")
        await s.sleep(2_000)
        late, measured, thread = [], DiskSpace._measured, threading.current_thread()

        def hold(*result):
            # Nodes that other tests share are running in other threads of this process.
            return (
                late.append(result) if threading.current_thread() is thread else measured(*result)
            )

        with monkeypatch.context() as patch:
            patch.setattr(DiskSpace, "_measured", hold)
            await flood(s, "flood")
        assert s.node.host.disk.usage("/")[1] > 2 * MIB
        if stops:
            await s.restart("stop")
        else:
            DiskSpace._measured(*late.pop())
            await s.sleep(2_000)
        assert caplog.text.count("is full") == 1
        assert (await s.produce("flood", s.batch(b"fits"))).error_code == ErrorCode.NONE

    calm(scenario, {"barnabas.disk.reserve.bytes": str(2 * MIB)})


@pytest.mark.effect_of("barnabas.disk.reserve.bytes")
def test_a_full_node_reads_commits_restarts_deletes_and_then_writes_again() -> None:
    async def scenario(s: Session) -> None:
        s.node.host.disk.capacity = 8 * MIB
        await s.sleep(2_000)
        await s.create("t")
        await s.create("flood")
        await s.produce("t", s.batch(b"kept"))
        assert 30 < await flood(s, "flood") < 60
        await s.restart("kill")
        await flood(s, "flood")
        assert await s.values("t") == [b"kept"]
        await find(s)
        assert await commit(s, 1) == ErrorCode.NONE
        assert await committed(s) == 1
        request = DeleteTopicsRequest([DeleteTopicState("flood")], timeout_ms=5_000)
        assert not (await s.ask(request, DeleteTopicsResponse)).responses[0].error_code
        await s.sleep(3_000)
        assert (await s.produce("t", s.batch(LARGE))).error_code == ErrorCode.NONE

    calm(scenario, {"barnabas.disk.reserve.bytes": str(2 * MIB)})


@pytest.mark.parametrize("restart", [False, True])
def test_the_ballast_is_released_when_another_process_fills_the_volume(restart: bool) -> None:
    async def scenario(s: Session) -> None:
        disk = s.node.host.disk
        disk.capacity = 24 * MIB
        await s.create("t")
        await s.produce("t", s.batch(b"kept"))
        await find(s)
        await s.sleep(10_000)
        assert disk.exists(f"/data/{BALLAST}")
        disk.open("/other", create=True).truncate(disk.usage("/")[1])
        await (s.restart("kill") if restart else s.sleep(1_500))
        assert await flood(s, "t") == 0
        assert await s.values("t") == [b"kept"]
        await find(s)
        assert await commit(s, 1) == ErrorCode.NONE

    calm(scenario)


@pytest.mark.slow
def test_a_full_follower_pauses_and_catches_up_when_there_is_space() -> None:
    async def scenario(cluster, s: Session) -> None:
        await create_replicated(cluster, s, "t")
        disk = cluster[3].host.disk
        disk.capacity = 3 * MIB
        await asyncio.sleep(2)
        for _ in range(40):
            assert not (await s.produce("t", s.batch(LARGE), acks=1)).error_code
        await asyncio.sleep(5)
        assert cluster[3].up
        assert 0 < log_of(cluster[3], "t").end_offset < 30
        disk.capacity = None
        await asyncio.sleep(3)
        assert log_of(cluster[3], "t").end_offset == 40

    in_cluster(scenario, {})
