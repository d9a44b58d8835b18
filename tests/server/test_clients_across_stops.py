"""What a running client relies on holds across a stop of its node."""

import asyncio

import pytest

from barnabas.server.log.names import CLEAN_SHUTDOWN
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages import delete_records_request as deletion
from barnabas.wire.messages import list_offsets_request as listing
from barnabas.wire.messages.delete_records_response import DeleteRecordsResponse
from barnabas.wire.messages.list_offsets_response import ListOffsetsResponse
from tests.server.calm import Session, calm

pytestmark = pytest.mark.simulated


@pytest.mark.parametrize("end", ["stop", "kill", "power"])
@pytest.mark.parametrize("segment_bytes", ["200", "100000"])
def test_each_of_the_last_five_batches_is_recognised(end: str, segment_bytes: str) -> None:
    async def scenario(s: Session) -> None:
        await s.create("t", internal_segment_bytes=segment_bytes)
        identity = await s.identity()
        batches = [s.batch(b"a", b"b", base_sequence=2 * n, **identity) for n in range(7)]
        for each in batches:
            await s.produce("t", each)
        for _ in range(2):
            await s.restart(end)
            answers = [await s.produce("t", each) for each in batches[2:]]
            assert [(a.error_code, a.base_offset) for a in answers] == [
                (0, 2 * n) for n in range(2, 7)
            ]
        assert s.hosted("t").log.end_offset == 14

    calm(scenario)


async def end_offset(s: Session):
    topics = [listing.ListOffsetsTopic("t", [listing.ListOffsetsPartition(0, -1, -1)])]
    answer = await s.ask(listing.ListOffsetsRequest(-1, 0, topics), ListOffsetsResponse)
    return answer.topics[0].partitions[0]


def test_the_end_offset_of_an_only_replica_includes_acknowledged_records() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        await s.produce("t", s.batch(b"first"))
        faults = s.node.host.disk.faults
        faults.stall_us = 300_000
        await s.produce("t", s.batch(b"x"), acks=1)
        assert (await end_offset(s)).offset == 2
        await s.produce("t", s.batch(b"y"), acks=1)
        topics = [deletion.DeleteRecordsTopic("t", [deletion.DeleteRecordsPartition(0, 3)])]
        answer = await s.ask(deletion.DeleteRecordsRequest(topics, 5_000), DeleteRecordsResponse)
        assert answer.topics[0].partitions[0].low_watermark == 3
        faults.stall_us = 10_000_000
        await s.produce("t", s.batch(b"z"), acks=1)
        assert (await end_offset(s)).error_code == ErrorCode.OFFSET_NOT_AVAILABLE
        faults.stall_us = 0

    calm(scenario)


def test_a_stop_right_after_the_start_that_follows_a_crash_is_clean() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t", 40)
        await asyncio.sleep(1)
        await s.restart("kill")
        assert s.node.node.manager.unrecovered()
        assert await s.node.stop()
        assert s.node.host.disk.exists(f"/data/{CLEAN_SHUTDOWN}")
        assert await s.node.start()

    calm(scenario)


def test_a_stop_waits_for_a_roll_that_has_no_records_to_sync() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        await s.produce("t", s.batch(b"x", base_sequence=0, **await s.identity()))
        disk, created = s.node.host.disk, []
        disk.observer = lambda kind, path: created.append(path) if kind == "create" else None
        disk.faults.stall_us, disk.faults.stall_spares = 500_000, ("/data/__", "/data/t-0/leader")
        s.hosted("t").log.roll()
        assert await s.node.stop()
        assert created.count(f"/data/t-0/{1:020d}.snapshot.tmp") == 1
        assert disk.exists(f"/data/{CLEAN_SHUTDOWN}")
        disk.faults.stall_us = 0
        assert await s.node.start()

    calm(scenario)
