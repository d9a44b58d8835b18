"""A node as the follower of a leader that the test plays, well-behaved or not."""

import pytest

from barnabas.records.batch import CONTROL_BIT, write_crc
from barnabas.server.datapath.log.volume import COST
from barnabas.server.monitoring.metrics.replication import replication
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages import list_offsets_response as listed
from barnabas.wire.messages.alter_partition_request import (
    AlterPartitionRequest,
    BrokerState,
    PartitionData,
    TopicData,
)
from barnabas.wire.messages.alter_partition_response import AlterPartitionResponse
from barnabas.wire.messages.fetch_response import EpochEndOffset, FetchResponse
from tests.server.calm import CONTROLLER_PORT
from tests.server.other_broker import BROKER, SESSION, beside, configure

pytestmark = pytest.mark.simulated

SIZES = {
    "replica.fetch.wait.max.ms": "123",
    "replica.fetch.min.bytes": "7",
    "replica.fetch.max.bytes": "4000",
    "replica.fetch.response.max.bytes": "9000",
}


@pytest.mark.effect_of("replica.fetch.wait.max.ms", "replica.fetch.min.bytes")
@pytest.mark.effect_of("replica.fetch.max.bytes", "replica.fetch.response.max.bytes")
def test_a_follower_fetches_as_configured_and_lists_only_changed_partitions():
    async def scenario(s, other):
        await other.create([2, 1], partitions=20)
        known = set()
        while len(known) < 20:
            asked = await other.next()
            known |= set(asked.offsets)
            other.send(asked, other.batch(0, b"a") if len(known) == 20 else b"")
        request = (await other.next()).message
        assert (request.max_wait_ms, request.min_bytes, request.max_bytes) == (123, 7, 9_000)
        assert (request.session_id, request.replica_state.replica_id) == (SESSION, 1)
        assert request.replica_state.replica_epoch == s.broker.context.broker_epoch
        ((wanted,),) = [topic.partitions for topic in request.topics]
        assert (wanted.partition, wanted.fetch_offset, wanted.last_fetched_epoch) == (0, 1, 0)
        assert wanted.partition_max_bytes == 4_000

    beside(scenario, SIZES)


@pytest.mark.parametrize(("mode", "waits"), [("synced", True), ("page-cache", False)])
def test_a_follower_reports_only_what_it_has_synced(mode, waits):
    async def scenario(s, other):
        await other.create([2, 1], barnabas_ack_mode=mode)
        asked, began = await other.next(), s.now
        s.node.host.disk.faults.stall_us = 1_000_000
        other.send(asked, other.batch(0, b"a"), high_watermark=1)
        asked = await other.next()
        assert asked.offsets == {0: 1}
        assert (asked.at_ms - began >= 1_000) == waits
        assert s.hosted("t").log.durable_offset == waits
        assert await s.values("t") == [b"a"]
        s.node.host.disk.faults.stall_us = 0

    beside(scenario)


def test_a_follower_truncates_and_keeps_its_high_watermark_within_its_log():
    async def scenario(s, other):
        await other.create([2, 1], unclean_leader_election_enable="true")
        three = b"".join(other.batch(offset, b"old") for offset in range(3))
        other.send(await other.next(), three, high_watermark=9)
        asked = await other.next()
        assert s.hosted("t").replica.high_watermark == 3
        other.send(asked, diverging_epoch=EpochEndOffset(0, 1))
        asked = await other.next_about()
        assert asked.offsets == {0: 1}
        other.send(asked, other.batch(1, b"new"), high_watermark=1)
        await other.next()
        assert await s.values("t") == [b"old"]
        assert not s.broker.replication.incomplete_replicas

    beside(scenario)


async def out_of_range(other, latest, earliest):
    """Refuse the next Fetch, and answer ListOffsets with these offsets. Returns the Fetch after."""
    other.send(await other.next(), error_code=ErrorCode.OFFSET_OUT_OF_RANGE)
    while (asked := await other.next()).message.NAME == "ListOffsetsRequest":
        offset = {-1: latest, -2: earliest}[asked.message.topics[0].partitions[0].timestamp]
        found = listed.ListOffsetsPartitionResponse(0, offset=offset)
        asked.answer(listed.ListOffsetsResponse(0, [listed.ListOffsetsTopicResponse("t", [found])]))
    return asked


@pytest.mark.parametrize(("latest", "earliest", "goes_on_at"), [(1, 0, 1), (90, 50, 50)])
def test_a_follower_out_of_range_goes_to_the_leaders_end_or_start(latest, earliest, goes_on_at):
    async def scenario(s, other):
        await other.create([2, 1])
        other.send(await other.next(), other.batch(0, b"a") + other.batch(1, b"b"))
        asked = await out_of_range(other, latest, earliest)
        assert asked.offsets == {0: goes_on_at}
        assert s.hosted("t").log.end_offset == goes_on_at

    beside(scenario)


@pytest.mark.parametrize("route", ["at the end", "across the start", "before damage"])
def test_a_followers_append_is_charged_to_the_free_space(route):
    async def scenario(s, other):
        await other.create([2, 1])
        asked, hosted = await out_of_range(other, 90, 50), s.hosted("t")
        base = 49 if route == "across the start" else 50
        batch, before = other.batch(base, b"a", b"b"), hosted.log.volume.charged
        damaged = other.batch(52, b"c")[:-1] + b"?" if route == "before damage" else b""
        other.send(asked, batch + damaged, log_start_offset=50)
        assert (await other.next_about()).offsets == {0: base + 2}
        assert hosted.log.volume.charged - before == COST * len(batch)
        if route != "before damage":
            assert hosted.counters.replication_bytes_in == len(batch)

    beside(scenario)


def test_a_batch_across_the_log_start_is_not_appended_to_a_full_disk():
    async def scenario(s, other):
        await other.create([2, 1])
        asked, log = await out_of_range(other, 90, 50), s.hosted("t").log
        s.node.host.disk.faults.stall_us = 50_000
        other.send(asked, other.batch(49, b"a", b"b"), log_start_offset=50)
        await s.sleep(20)
        # The disk fills while the log is being restarted at the batch's first offset.
        log.volume.replica_floor = 2**62
        assert (await other.next_about()).offsets == {0: 49}
        s.node.host.disk.faults.stall_us = 0

    beside(scenario)


def changed(batch, position, replacement):
    data = bytearray(batch)
    data[position : position + len(replacement)] = replacement
    write_crc(data, 0, len(data))
    return bytes(data)


BAD = {
    "checksum": lambda other: other.batch(1, b"x")[:-1] + b"?",
    "zeros": lambda _: bytes(100),
    "cut": lambda other: other.batch(1, b"x")[:-3],
    "repeated": lambda other: other.batch(0, b"x"),
    "overlapping": lambda other: other.batch(0, b"x", b"y"),
    "negative offset": lambda other: other.batch(-5, b"x"),
    "last offset": lambda other: other.batch(2**63 - 1, b"x"),
    "negative delta": lambda other: changed(other.batch(1, b"x"), 23, b"\xff\xff\xff\xf0"),
    "later epoch": lambda other: other.batch(1, b"x", epoch=1),
    "no marker": lambda other: changed(
        other.batch(1, b"x", producer_id=1, producer_epoch=0), 22, bytes([CONTROL_BIT | 0x10])
    ),
}


@pytest.mark.effect_of("replica.fetch.backoff.ms")
@pytest.mark.parametrize("kind", BAD)
def test_bad_records_are_not_stored_and_are_fetched_again_after_a_backoff(kind):
    async def scenario(s, other):
        await other.create([2, 1])
        other.send(await other.next(), other.batch(0, b"a"))
        times = []
        for _ in range(8):
            asked = await other.next_about()
            assert asked.offsets == {0: 1}
            times.append(asked.at_ms)
            other.send(asked, BAD[kind](other))
        assert 200 <= times[-1] - times[-2] < 300
        failed = 'failedpartitionscount{clientId="Replica"} 1' in "".join(
            replication(s.broker.replication, s.broker.topic_counters)
        )
        assert failed == (kind not in ("cut", "later epoch"))
        other.send(await other.next_about(), other.batch(1, b"b"), high_watermark=2)
        await other.next()
        assert await s.values("t") == [b"a", b"b"]

    beside(scenario, {"replica.fetch.backoff.ms": "200"})


def test_a_follower_takes_a_batch_that_is_larger_than_its_segments():
    async def scenario(s, other):
        await other.create([2, 1], internal_segment_bytes=100)
        other.send(await other.next(), other.batch(0, bytes(500)), high_watermark=1)
        await other.next()
        assert await s.values("t") == [bytes(500)]

    beside(scenario)


@pytest.mark.effect_of("replica.socket.timeout.ms")
@pytest.mark.parametrize("trouble", ["silence", "session lost", "unknown error", "no frame"])
def test_a_broken_session_begins_again_with_all_partitions(trouble):
    async def scenario(_, other):
        await other.create([2, 1])
        other.send(await other.next())
        asked = await other.next()
        assert (asked.message.session_epoch, asked.offsets) == (1, {})
        if trouble == "no frame":
            asked.transport.write(b"\xff" * 40)
        elif trouble != "silence":
            asked.answer(FetchResponse(error_code=70 if trouble == "session lost" else 9_999))
        again = await other.next()
        assert (again.message.session_epoch, again.offsets) == (0, {0: 0})
        assert again.at_ms - asked.at_ms < 3_000

    beside(scenario, {"replica.socket.timeout.ms": "2000"})


@pytest.mark.effect_of("follower.replication.throttled.rate")
@pytest.mark.effect_of("runtime:follower.replication.throttled.rate")
@pytest.mark.effect_of("topic:follower.replication.throttled.replicas")
def test_a_throttled_follower_that_is_behind_keeps_to_its_rate():
    async def scenario(s, other):
        await other.create([2, 1], follower_replication_throttled_replicas="*")
        await configure(s, BROKER, "1", {"follower.replication.throttled.rate": 10_000})
        alone = PartitionData(0, 0, new_isr_with_epochs=[BrokerState(2, other.epoch)])
        request = AlterPartitionRequest(2, other.epoch, [TopicData(s.ids["t"], [alone])])
        await s.ask(request, AlterPartitionResponse, port=CONTROLLER_PORT)
        assert other.isr() == [2]
        began = s.now
        for offset in range(60):
            other.send(await other.next_about(), other.batch(offset, bytes(10_000)), 1_000)
        assert 40_000 < s.now - began < 70_000
        assert 'partition="0"} 941' in "".join(
            replication(s.broker.replication, s.broker.topic_counters)
        )

    beside(scenario)
