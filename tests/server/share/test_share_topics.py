"""Share groups on topics that are transactional, compacted, trimmed, grown, recreated or tiered."""

import asyncio

import pytest

from barnabas.records.builder import build_batch
from barnabas.server.config.own import AUTO_CREATE_WAIT_MS
from barnabas.server.monitoring.metrics.share import share
from barnabas.server.share.leader import ShareLeader
from barnabas.server.share.partition import ACCEPT, REJECT
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages import create_partitions_request as growing
from barnabas.wire.messages import delete_records_request as trimming
from barnabas.wire.messages.create_partitions_response import CreatePartitionsResponse
from barnabas.wire.messages.delete_records_response import DeleteRecordsResponse
from barnabas.wire.messages.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from barnabas.wire.messages.delete_topics_response import DeleteTopicsResponse
from tests.server.calm import Session, calm, records
from tests.server.share.member import DEAD_LETTERS, SMALL, Member, group, progress, queue, reset
from tests.server.transacting import Transactor
from tests.sim.tier_cluster import tiered

pytestmark = pytest.mark.simulated


async def drain(member: Member) -> dict[int, bytes]:
    """Accept all that there is. Returns the values by offset."""
    found = {}
    while taken := await member.fetch(2_000):
        values = {each.offset: each.value for each in records(member.last.records)}
        for first, last, _ in taken:
            found |= {at: values[at] for at in range(first, last + 1) if at in values}
            assert not await member.ack(first, last, ACCEPT)
    assert not member.last.error_code
    return found


@pytest.mark.parametrize(
    ("level", "early", "late"),
    [
        ("read_committed", {2: b"committed"}, {4: b"open"}),
        ("read_uncommitted", {0: b"aborted", 2: b"committed", 4: b"open"}, {}),
    ],
)
def test_transactions_follow_the_isolation_level_and_markers_are_never_delivered(
    level, early, late
):
    async def scenario(s: Session) -> None:
        await s.create("t")
        await group(s, share_isolation_level=level)
        producer = Transactor(s)
        await producer.init()
        for value in (b"aborted", b"committed"):
            assert not await producer.send("t", value)
            assert not await producer.end(commit=value == b"committed")
            await producer.settled()
        assert not await producer.send("t", b"open")
        a = await Member(s).join()
        assert await drain(a) == early
        await producer.end()
        assert await drain(a) == late
        assert await progress(s) == [(6, 0)]

    calm(scenario, SMALL)


def test_holes_of_compaction_do_not_hold_the_start_back():
    async def scenario(s: Session) -> None:
        await s.create(
            "t", cleanup_policy="compact", segment_ms="1000", min_cleanable_dirty_ratio="0"
        )
        for keys in ((b"a", b"b"), (b"c",), (b"a", b"c"), (b"d",)):
            await s.produce("t", bytes(build_batch([(key, key, s.now, ()) for key in keys])))
            await s.sleep(2_000)
        await s.sleep(60_000)
        assert [each.offset for each in records((await s.fetch("t")).records)][:2] == [1, 3]
        await group(s)
        assert await drain(await Member(s).join()) == {1: b"b", 3: b"a", 4: b"c", 5: b"d"}
        assert await progress(s) == [(6, 0)]

    calm(scenario, SMALL)


def test_trimmed_records_are_skipped_and_logged_and_an_acquired_one_is_dead_lettered(caplog):
    async def scenario(s: Session) -> None:
        await s.create("dlq.t", errors_deadletterqueue_group_enable="true")
        a = await queue(s, 5, **DEAD_LETTERS)
        assert await a.fetch(max_records=1, share_acquire_mode=1) == [(0, 0, 1)]
        topic = trimming.DeleteRecordsTopic("t", [trimming.DeleteRecordsPartition(0, 3)])
        await s.ask(trimming.DeleteRecordsRequest([topic], 500), DeleteRecordsResponse)
        assert await drain(a) == {3: b"3", 4: b"4"}
        assert not await a.ack(0, 0, REJECT)
        await s.sleep(1_000)
        (letter,) = records((await s.fetch("dlq.t")).records)
        assert b"no longer in its topic" in dict(letter.headers)["__dlq.errors.message"]
        assert await progress(s) == [(5, 0)]
        metrics = "".join(share(s.broker.shares.sessions))
        for line in ("records_deleted_total 2", "dead_letters_total 1", '{acktype="Accept"} 2'):
            assert f"{line}\n" in metrics

    calm(scenario, SMALL)
    assert "t-0: 2 offsets below 3 were deleted from the topic" in caplog.text


def test_a_group_that_reads_its_own_dead_letter_topic_does_not_loop(caplog):
    async def scenario(s: Session) -> None:
        await s.create("t", errors_deadletterqueue_group_enable="true")
        await group(s, errors_deadletterqueue_topic_name="t")
        await s.produce("t", s.batch(b"job"))
        a = await Member(s).join()
        assert await a.fetch() == [(0, 0, 1)]
        assert not await a.ack(0, 0, REJECT)
        assert await a.fetch(2_000) == []
        assert (await progress(s), await s.values("t")) == ([(1, 0)], [b"job"])

    calm(scenario, {**SMALL, "errors.deadletterqueue.topic.name.prefix": "t"})
    assert "offset 0 failed in the group's own dead letter topic" in caplog.text


def test_state_beyond_the_log_of_a_new_leader_skips_no_new_record(caplog):
    async def scenario(s: Session) -> None:
        a = await queue(s)
        await drain(a)
        await a.leave()
        assert not await reset(s, 10)  # as if offsets 3 to 9 had been accepted, and then lost
        await s.restart("kill")
        await group(s)
        await s.produce("t", s.batch(b"new"))
        assert await drain(await Member(s, "b").join()) == {3: b"new"}
        assert await progress(s) == [(4, 0)]

    calm(scenario, SMALL)
    assert "delivery restarts at offset 3" in caplog.text


@pytest.mark.parametrize(
    ("unclean", "reset_again", "first"), [(True, False, 3), (True, True, 5), (False, False, 5)]
)
def test_records_rewritten_after_an_unclean_election_are_delivered(
    monkeypatch, unclean, reset_again, first
):
    async def scenario(s: Session) -> None:
        a = await queue(s)
        await drain(a)
        await a.leave()
        assert not await reset(s, 5)  # as if offsets 3 and 4 had been accepted, and then lost
        await s.restart("kill")
        await group(s)
        for _ in range(4):
            await s.produce("t", s.batch(b"new"))
        if unclean:
            epoch = s.broker.image.topics.by_name["t"].partitions[0].leader_epoch
            monkeypatch.setattr(ShareLeader, "_unclean_epoch", lambda _: epoch)
        if reset_again:
            assert not await reset(s, 5)
        assert list(await drain(await Member(s, "b").join())) == list(range(first, 7))
        await s.restart("kill")
        await group(s)
        assert await drain(await Member(s, "c").join()) == {}

    calm(scenario, SMALL)


def test_an_added_partition_starts_at_its_first_record_even_with_latest():
    async def scenario(s: Session) -> None:
        a = await queue(s, share_auto_offset_reset="latest")
        assert await a.fetch() == []
        wanted = growing.CreatePartitionsTopic("t", 2, None)
        await s.ask(growing.CreatePartitionsRequest([wanted], 5_000), CreatePartitionsResponse)
        assert not (await s.produce("t", s.batch(b"first"), index=1)).error_code
        await a.join()
        assert await progress(s) == [(3, 0), (0, 1)]

    calm(scenario, SMALL)


def test_a_recreated_topic_starts_afresh_and_the_old_state_is_removed():
    async def scenario(s: Session) -> None:
        a = await queue(s)
        await drain(a)
        waiting = asyncio.ensure_future(a.fetch(20_000))
        await s.sleep(100)
        await s.ask(DeleteTopicsRequest([DeleteTopicState("t")], [], 5_000), DeleteTopicsResponse)
        assert (await waiting, a.last.error_code) == ([], ErrorCode.UNKNOWN_TOPIC_ID)
        new_id = await s.create("t")
        await s.produce("t", s.batch(b"new"))
        await a.leave()
        assert await drain(await Member(s, "b").join()) == {0: b"new"}
        shard = s.broker.coordinators.of("__share_group_state").runtime.shard(0)
        assert [key.topic_id for key in shard.stored] == [new_id]

    calm(scenario, SMALL)


@pytest.mark.parametrize(("start", "first"), [("earliest", 0), ("by_duration:PT1H", 3)])
def test_records_in_tiered_storage_are_delivered_and_dead_lettered(start, first):
    async def scenario(t) -> None:
        await t.create()
        s, values = t.leader, [b"%d" % n * 3_000 for n in range(20)]
        for offset, value in enumerate(values):
            await s.produce("t", s.batch(value, timestamp=s.now - (offset < 3) * 7_200_000))
        await t.offloaded()
        assert t.log(1).log_start_offset > first + 1
        await s.create("dlq.t", errors_deadletterqueue_group_enable="true")
        await group(s, share_auto_offset_reset=start, **DEAD_LETTERS)
        a = await Member(s).join()
        assert await a.fetch(5_000, max_records=1) == [(first, first, 1)]
        assert not await a.ack(first, first, REJECT)
        assert await drain(a) == dict(list(enumerate(values))[first + 1 :])
        assert await s.values("dlq.t") == [values[first]]
        assert await progress(s) == [(20, 0)]

    topics = ("offsets.topic", "share.coordinator.state.topic")
    settings = {f"{each}.replication.factor": "1" for each in topics}
    tiered(scenario, {**SMALL, **settings, AUTO_CREATE_WAIT_MS: "5000"})
