"""Share groups on one simulated node, and the effects of their configs."""

import asyncio

import pytest

from barnabas.records.batch import read_header
from barnabas.records.builder import build_batch
from barnabas.server.metadata.image.configs import TOPIC
from barnabas.server.share.partition import ACCEPT, REJECT, RELEASE, RENEW
from barnabas.server.share.state_client import StateClient
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.delete_groups_request import DeleteGroupsRequest
from barnabas.wire.messages.delete_groups_response import DeleteGroupsResponse
from tests.server.calm import Session, calm, records
from tests.server.config.group_requests import configure, find
from tests.server.config.levels import alter_node, alter_topic
from tests.server.share.member import SMALL, Member, progress, queue, reset

pytestmark = pytest.mark.simulated

STATE = "__share_group_state"


def test_progress_survives_a_crash_and_can_be_reset_and_deleted():
    async def scenario(s: Session) -> None:
        assert s.broker.used_shares is None
        a = await queue(s)
        assert await a.fetch() == [(0, 2, 1)]
        assert [r.value for r in records(a.last.records)] == [b"0", b"1", b"2"]
        assert not await a.ack(0, 2, ACCEPT, RELEASE, ACCEPT)
        assert await progress(s) == [(1, 1)]
        await s.restart("power")
        a.session.hang_up()
        a.session_epoch = a.member_epoch = 0
        await a.join()
        assert await a.fetch() == [(1, 1, 2)]
        assert await reset(s, 2) == ErrorCode.NON_EMPTY_GROUP
        await a.leave()
        assert not await reset(s, 2)
        b = await Member(s, "b").join()
        assert await b.fetch() == [(2, 2, 1)]
        await b.leave()
        deleted = await s.ask(DeleteGroupsRequest(["g"]), DeleteGroupsResponse)
        assert (deleted.results[0].error_code, await progress(s)) == (0, [])
        await s.sleep(100)
        assert not s.broker.shares.sessions.leaders

    calm(scenario, SMALL)


def test_latest_is_fixed_at_the_first_fetch_even_if_nothing_is_acknowledged():
    async def scenario(s: Session) -> None:
        a = await queue(s, share_auto_offset_reset="latest")
        assert await a.fetch() == []
        await s.produce("t", s.batch(b"new"))
        await s.restart("kill")
        assert await Member(s).fetch() == [(3, 3, 1)]

    calm(scenario, SMALL)


def test_a_lost_connection_hands_its_records_to_a_waiting_member():
    async def scenario(s: Session) -> None:
        a = await queue(s)
        await a.fetch()
        waiting = asyncio.ensure_future(Member(s, "b").fetch(5_000))
        await s.sleep(100)
        a.session.hang_up()
        assert await waiting == [(0, 2, 2)]

    calm(scenario, SMALL)


@pytest.mark.effect_of(
    "group.share.record.lock.duration.ms",
    "group.share.delivery.count.limit",
    "group.share.partition.max.record.locks",
)
def test_locks_expire_unless_renewed_and_deliveries_are_limited():
    async def scenario(s: Session) -> None:
        a = await queue(s, 101)
        assert await a.fetch(share_acquire_mode=1) == [(0, 99, 1)]
        await s.sleep(19_000)
        assert not await a.ack(99, 99, RENEW)
        assert await a.fetch(2_000, share_acquire_mode=1) == [(0, 98, 2)]
        assert not await a.ack(0, 98, RELEASE)
        assert await progress(s) == [(99, 2)]

    limits = {
        "record.lock.duration.ms": "20000",
        "delivery.count.limit": "2",
        "partition.max.record.locks": "100",
    }
    calm(scenario, {f"group.share.{name}": value for name, value in limits.items()})


def test_a_released_record_waits_longer_each_time():
    async def scenario(s: Session) -> None:
        a = await queue(s, 1, barnabas_share_redelivery_delay_ms="2000")
        await a.fetch()
        for deliveries, delay_ms in ((2, 2_000), (3, 4_000)):
            await a.ack(0, 0, RELEASE)
            assert await a.fetch(delay_ms - 200) == []
            assert await a.fetch(400) == [(0, 0, deliveries)]

    calm(scenario, SMALL)


@pytest.mark.effect_of("topic:errors.deadletterqueue.group.enable")
def test_a_record_is_archived_only_after_its_whole_dead_letter_is_stored():
    async def scenario(s: Session) -> None:
        await s.create("dlq.t")
        a = await queue(
            s,
            1,
            errors_deadletterqueue_topic_name="dlq.t",
            barnabas_share_dead_letter_whole_record="true",
        )
        await s.produce("t", bytes(build_batch([(b"k", b"v", s.now, (("h", b"1"),))])))
        await a.fetch()
        assert not await a.ack(0, 1, ACCEPT, REJECT)
        await s.sleep(20_000)
        assert (await progress(s), await s.values("dlq.t")) == ([(1, 1)], [])
        await alter_topic(s, "dlq.t", {"errors.deadletterqueue.group.enable": "true"})
        await s.sleep(7_000)
        (letter,) = records((await s.fetch("dlq.t")).records)
        assert (letter.key, letter.value, letter.headers[0]) == (b"k", b"v", ("h", b"1"))
        assert dict(letter.headers)["__dlq.errors.offset"] == b"1"
        assert await progress(s) == [(2, 0)]

    calm(scenario, SMALL)


@pytest.mark.effect_of(
    "errors.deadletterqueue.auto.create.topics.enable",
    "runtime:errors.deadletterqueue.auto.create.topics.enable",
    "errors.deadletterqueue.topic.name.prefix",
    "runtime:errors.deadletterqueue.topic.name.prefix",
)
def test_a_dead_letter_topic_is_created_if_that_and_its_name_are_allowed():
    async def scenario(s: Session) -> None:
        a = await queue(s, 1, errors_deadletterqueue_topic_name="failed")
        await a.fetch()
        await a.ack(0, 0, REJECT)
        for name, value in (("auto.create.topics.enable", "true"), ("topic.name.prefix", "f")):
            assert "failed" not in s.broker.image.topics.by_name
            await alter_node(s, {f"errors.deadletterqueue.{name}": value})
            await s.sleep(7_000)
        (letter,) = records((await s.fetch("failed", version=12)).records)
        assert (letter.key, letter.value) == (None, None)

    calm(scenario, SMALL)


@pytest.mark.effect_of(
    "group.share.max.size",
    "group.share.max.share.sessions",
    "group.share.session.timeout.ms",
    "group.share.heartbeat.interval.ms",
)
def test_members_and_sessions_are_limited():
    async def scenario(s: Session) -> None:
        a = await queue(s)
        b = Member(s, "b")
        assert (await a.beat()).heartbeat_interval_ms == 7_000
        await a.fetch()
        await b.fetch()
        assert b.last.error_code == ErrorCode.SHARE_SESSION_LIMIT_REACHED
        await s.sleep(49_000)
        assert (await b.beat()).error_code == ErrorCode.GROUP_MAX_SIZE_REACHED
        await s.sleep(2_000)
        assert not (await b.beat()).error_code

    limits = {
        "max.size": "1",
        "max.share.sessions": "1",
        "session.timeout.ms": "50000",
        "heartbeat.interval.ms": "7000",
    }
    calm(scenario, {f"group.share.{name}": value for name, value in limits.items()})


@pytest.mark.effect_of(
    "group.share.assignment.interval.ms", "runtime:group.share.assignment.interval.ms"
)
def test_assignments_are_an_interval_apart():
    async def scenario(s: Session) -> None:
        await queue(s)
        await s.sleep(2_000)
        b = Member(s, "b")
        assert not (await b.beat()).assignment.topic_partitions
        await alter_node(s, {"group.share.assignment.interval.ms": "0"})
        assert (await b.beat()).assignment.topic_partitions

    calm(scenario, {"group.share.assignment.interval.ms": "15000"})


@pytest.mark.effect_of(
    "group.share.min.assignment.interval.ms",
    "group.share.max.assignment.interval.ms",
    "group.share.min.delivery.count.limit",
    "group.share.max.delivery.count.limit",
    "group.share.min.heartbeat.interval.ms",
    "group.share.max.heartbeat.interval.ms",
    "group.share.min.partition.max.record.locks",
    "group.share.max.partition.max.record.locks",
    "group.share.min.record.lock.duration.ms",
    "group.share.max.record.lock.duration.ms",
    "group.share.min.session.timeout.ms",
    "group.share.max.session.timeout.ms",
)
def test_a_group_config_must_be_within_the_limits_of_the_node():
    bounds = {
        "assignment.interval.ms": (500, 2_000),
        "delivery.count.limit": (3, 7),
        "heartbeat.interval.ms": (4_000, 6_000),
        "partition.max.record.locks": (200, 3_000),
        "record.lock.duration.ms": (2_000, 40_000),
        "session.timeout.ms": (40_000, 50_000),
    }

    async def scenario(s: Session) -> None:
        for name, (low, high) in bounds.items():
            codes = [
                await configure(s, f"share.{name}", str(n)) for n in (low - 1, high + 1, low, high)
            ]
            assert codes == [ErrorCode.INVALID_CONFIG] * 2 + [ErrorCode.NONE] * 2, name

    calm(
        scenario,
        {
            f"group.share.{end}.{name}": str(value)
            for name, pair in bounds.items()
            for end, value in zip(("min", "max"), pair, strict=True)
        },
    )


@pytest.mark.effect_of(
    "share.coordinator.state.topic.num.partitions",
    "share.coordinator.state.topic.segment.bytes",
    "share.coordinator.state.topic.min.isr",
    "share.coordinator.state.topic.compression.codec",
    "share.coordinator.snapshot.update.records.per.snapshot",
    "share.coordinator.state.topic.prune.interval.ms",
    "share.coordinator.cold.partition.snapshot.interval.ms",
)
def test_the_state_topic_is_configured_and_pruned():
    async def scenario(s: Session) -> None:
        a = await queue(s)
        await a.fetch()
        for offset in range(3):
            await a.ack(offset, offset, ACCEPT)
        configs = s.broker.image.configs.of(TOPIC, STATE)
        assert (configs["segment.bytes"], configs["min.insync.replicas"]) == ("2000000", "1")
        assert len(s.broker.image.topics.by_name[STATE].partitions) == 1
        stored = (await s.fetch(STATE, version=12)).records
        assert read_header(stored).codec == 1
        assert [record.key[1] for record in records(stored)] == [0, 1, 1, 0, 1]
        await s.sleep(10_000)
        assert s.hosted(STATE).log.log_start_offset == 5

    settings = {
        "state.topic.segment.bytes": "2000000",
        "state.topic.min.isr": "1",
        "state.topic.compression.codec": "1",
        "snapshot.update.records.per.snapshot": "2",
        "state.topic.prune.interval.ms": "3000",
        "cold.partition.snapshot.interval.ms": "3000",
    }
    calm(
        scenario,
        SMALL | {f"share.coordinator.{name}": value for name, value in settings.items()},
    )


@pytest.mark.effect_of("share.coordinator.write.timeout.ms")
def test_an_acknowledgement_is_not_confirmed_while_the_disk_hangs():
    async def scenario(s: Session) -> None:
        a = await queue(s)
        await a.fetch()
        end = s.hosted(STATE).log.end_offset
        s.node.host.disk.faults.stall_us = 3_000_000
        acknowledging = asyncio.ensure_future(a.ack(0, 2, ACCEPT))
        await s.sleep(2_000)
        assert not acknowledging.done()
        assert s.hosted(STATE).log.end_offset > end + 1, "the write timed out and was repeated"
        s.node.host.disk.faults.stall_us = 0
        assert not await acknowledging

    calm(scenario, SMALL | {"share.coordinator.write.timeout.ms": "500"})


def test_lines_about_given_up_offsets_are_short_and_few(caplog):
    async def scenario(s: Session) -> None:
        a = await queue(s, 500)
        await a.fetch()
        assert not await a.ack(0, 399, *[REJECT, ACCEPT] * 200)
        for offset in range(400, 430):
            assert not await a.ack(offset, offset, REJECT)
        await s.sleep(25_000)
        assert not await a.ack(430, 430, REJECT)
        await s.sleep(36_000)
        await a.join()
        await a.fetch()
        assert not await a.ack(431, 431, REJECT)

    calm(scenario, SMALL)
    lines = [line for line in caplog.messages if "gave up offset" in line]
    assert len(lines) == 6
    assert "16, 18 and 190 more up to 398 (rejected)" in lines[0]
    assert "only counted" in lines[4]
    assert "offset 431 (rejected); there is no dead letter; 27 earlier offsets" in lines[5]


@pytest.mark.parametrize(
    "error", [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.COORDINATOR_NOT_AVAILABLE]
)
def test_a_failed_initialization_is_logged_with_its_error(error, caplog, monkeypatch):
    async def refuse(_self, api, key, _part):
        return api.result(key.partition, error, None)

    async def scenario(s: Session) -> None:
        await s.create("t")
        await find(s)
        a = Member(s)
        for _ in range(3):
            await a.beat()
            await s.sleep(500)

    monkeypatch.setattr(StateClient, "call", refuse)
    calm(scenario, SMALL)
    (line,) = [line for line in caplog.messages if "share group 'g'" in line]
    assert f"does not get t-0 yet: {error.name}" in line
    assert (STATE in line) == (error is ErrorCode.COORDINATOR_NOT_AVAILABLE)
