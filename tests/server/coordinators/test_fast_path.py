"""Heartbeats and commits that repeat take the fast path, with the same responses."""

from collections.abc import Awaitable, Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from barnabas.server.coordinators import fast_path
from barnabas.server.coordinators.core.effects import Effects
from barnabas.server.coordinators.groups.records.offset_commit_value import OffsetCommitValue
from barnabas.server.coordinators.groups.shard import GroupShard
from barnabas.server.coordinators.loading import client_error
from barnabas.wire import codec
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message
from barnabas.wire.messages.alter_client_quotas_request import (
    AlterClientQuotasRequest,
    EntityData,
    EntryData,
    OpData,
)
from barnabas.wire.messages.alter_client_quotas_response import AlterClientQuotasResponse
from barnabas.wire.messages.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from barnabas.wire.messages.delete_topics_response import DeleteTopicsResponse
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.find_coordinator_response import FindCoordinatorResponse
from barnabas.wire.messages.heartbeat_response import HeartbeatResponse
from barnabas.wire.messages.join_group_request import JoinGroupRequest, JoinGroupRequestProtocol
from barnabas.wire.messages.join_group_response import JoinGroupResponse
from barnabas.wire.messages.leave_group_request import LeaveGroupRequest, MemberIdentity
from barnabas.wire.messages.leave_group_response import LeaveGroupResponse
from barnabas.wire.messages.offset_commit_request import (
    OffsetCommitRequestPartition,
)
from barnabas.wire.messages.offset_commit_response import OffsetCommitResponse
from tests.server.calm import Session, calm
from tests.server.coordinators.repeating import (
    BEAT,
    COMMIT,
    SESSION_MS,
    SETTINGS,
    UNKNOWN_TAG,
    RequestDriver,
)
from tests.server.raw_requests import request
from tests.server.security.authorizers import Switch

pytestmark = pytest.mark.simulated


@pytest.fixture
def with_runtime(monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    """Run a scenario, and count the decisions of the shards."""

    def run(scenario: Callable[[RequestDriver], Awaitable[None]], **options: Any) -> None:
        async def main(s: Session) -> None:
            await s.create("t", 4)
            driver = RequestDriver(s)
            while (await s.ask(FindCoordinatorRequest("g"), FindCoordinatorResponse, 3)).error_code:
                await s.sleep(50)
            for name in ("heartbeat", "commit_offsets"):
                monkeypatch.setattr(GroupShard, name, counted(driver, getattr(GroupShard, name)))
            await scenario(driver)

        calm(main, SETTINGS | options.pop("overrides", {}), **options)

    return run


def counted(driver: RequestDriver, method: Callable[..., Effects]) -> Callable[..., Effects]:
    def decide(*arguments: Any) -> Effects:
        driver.long += 1
        return method(*arguments)

    return decide


AtDesk = Callable[..., None]


@pytest.mark.parametrize("instance_id", [None, "static"])
@pytest.mark.parametrize("version", range(5))
def test_a_heartbeat_gets_the_same_response_on_both_paths(
    with_runtime: AtDesk, version: int, instance_id: str | None
) -> None:
    async def scenario(driver: RequestDriver) -> None:
        await driver.join(instance_id)
        if version < BEAT:
            driver.instance_id = None
        first = await driver.raw(driver.beat(), version)
        assert driver.long == 1
        assert [await driver.raw(driver.beat(), version) for _ in range(3)] == [first] * 3
        assert driver.long == 1

    with_runtime(scenario)


@pytest.mark.parametrize("instance_id", [None, "static"])
@pytest.mark.parametrize("version", range(6, 11))
def test_a_commit_gets_the_same_response_and_record_on_both_paths(
    with_runtime: AtDesk, version: int, instance_id: str | None
) -> None:
    async def scenario(driver: RequestDriver) -> None:
        await driver.join(instance_id)
        if version < COMMIT:
            driver.instance_id = None
        first = await driver.raw(driver.commit(index=1), version)
        expected, kept = await driver.last_record(), driver.kept(1)
        assert driver.long == 1
        for metadata in ("", None):
            assert await driver.raw(driver.commit(metadata=metadata, index=1), version) == first
            assert await driver.last_record() == expected
            assert driver.kept(1) == kept
        for offset, epoch in ((0, -1), (2**63 - 1, 2**31 - 1), (-1, 0), (7, 9)):
            assert await driver.raw(driver.commit(offset, epoch, index=1), version) == first
            assert await driver.fetched(1) == (offset, epoch, "")
        assert driver.long == 1

    with_runtime(scenario)


@pytest.mark.parametrize("version", range(2, 6))
def test_commits_of_old_versions_take_the_normal_path(with_runtime: AtDesk, version: int) -> None:
    async def scenario(driver: RequestDriver) -> None:
        await driver.join()
        for offset in range(3):
            await driver.raw(driver.commit(offset, -1), version)
            assert (await driver.fetched())[0] == offset
        assert driver.long == 3

    with_runtime(scenario)


@pytest.mark.parametrize("version", [7, 9, 10])
def test_commits_that_differ_from_the_cached_one_take_the_normal_path(
    with_runtime: AtDesk, version: int
) -> None:
    async def scenario(driver: RequestDriver) -> None:
        await driver.join()
        await driver.raw(driver.commit(1), version)

        async def long(message: Message, more: bytes = b"") -> bytes:
            before = driver.long
            answer = await driver.raw(message, version, more)
            assert driver.long == before + 1
            return answer

        await long(driver.commit(2, metadata="text"))
        assert await driver.fetched() == (2, 3, "text")
        two = driver.commit(3)
        two.topics[0].partitions.append(OffsetCommitRequestPartition(2, 33))
        await long(two)
        assert [(await driver.fetched(index))[0] for index in (0, 2)] == [3, 33]
        # Bytes behind the message are ignored, whatever they look like.
        for more in (b"\0", b"\0\0", bytes(14), bytes(16), b"\xff" * 14, request(two, version)):
            await long(driver.commit(4), more)
        assert await driver.fetched() == (4, 3, "")
        if version >= 8:
            for offset in (5, 6):
                tagged = driver.commit(offset)
                for each in (tagged, tagged.topics[0], tagged.topics[0].partitions[0]):
                    each.unknown_tags = UNKNOWN_TAG
                    await long(tagged)
                    assert (await driver.fetched())[0] == offset
                    each.unknown_tags = b""
        before = driver.long
        await driver.raw(driver.commit(7), version)
        assert driver.long == before
        assert await driver.fetched() == (7, 3, "")

    with_runtime(scenario)


def test_heartbeats_with_unknown_tags_are_not_cached(with_runtime: AtDesk) -> None:
    async def scenario(driver: RequestDriver) -> None:
        await driver.join()
        for number in range(3):
            beat = driver.beat()
            beat.unknown_tags = UNKNOWN_TAG[:-1] + bytes([number])
            await driver.raw(beat, 4)
        assert not any(driver.groups.known.tables)

    with_runtime(scenario)


def test_oversized_keys_are_not_cached() -> None:
    known = fast_path.KnownRequests()
    table = known.table()
    for size in (fast_path.KEY_BYTES_MAX, fast_path.KEY_BYTES_MAX + 1):
        known.remember(table, bytes(size), SimpleNamespace(home=None))
    assert [len(key) for key in table] == [fast_path.KEY_BYTES_MAX]


async def known(driver: RequestDriver) -> None:
    """The member's heartbeats and commits take the short way from now on."""
    for _ in range(2):
        assert await driver.heartbeat() == ErrorCode.NONE
        assert await driver.committing() == ErrorCode.NONE
    assert driver.long == 2
    driver.long = 0


def test_an_old_generation_is_rejected(with_runtime: AtDesk) -> None:
    async def scenario(driver: RequestDriver) -> None:
        await driver.join()
        await known(driver)
        former = driver.generation
        await driver.join(member_id=driver.member_id)
        assert driver.generation > former
        driver.generation = former
        assert await driver.heartbeat() == ErrorCode.ILLEGAL_GENERATION
        assert await driver.committing(99) == ErrorCode.ILLEGAL_GENERATION
        assert (await driver.fetched())[0] == 5

    with_runtime(scenario)


def test_a_member_that_left_is_rejected(with_runtime: AtDesk) -> None:
    async def scenario(driver: RequestDriver) -> None:
        await driver.join()
        await known(driver)
        leave = LeaveGroupRequest("g", members=[MemberIdentity(driver.member_id)])
        await driver.s.ask(leave, LeaveGroupResponse, 3)
        assert await driver.heartbeat() == ErrorCode.UNKNOWN_MEMBER_ID
        assert await driver.committing(99) == ErrorCode.UNKNOWN_MEMBER_ID

    with_runtime(scenario)


def test_a_static_member_that_was_replaced_is_fenced(with_runtime: AtDesk) -> None:
    async def scenario(driver: RequestDriver) -> None:
        await driver.join("i")
        await known(driver)
        first = driver.member_id, driver.generation
        await driver.join("i")
        assert driver.member_id != first[0]
        driver.member_id, driver.generation = first
        assert await driver.heartbeat() == ErrorCode.FENCED_INSTANCE_ID
        assert await driver.committing(99) == ErrorCode.FENCED_INSTANCE_ID

    with_runtime(scenario)


def test_a_rebalance_is_reported_and_old_generation_commits_continue(with_runtime: AtDesk) -> None:
    async def scenario(driver: RequestDriver) -> None:
        await driver.join()
        await known(driver)
        other = RequestDriver(driver.s)
        joining = JoinGroupRequest(
            "g", SESSION_MS, 60_000, "", None, "consumer", [JoinGroupRequestProtocol("range", b"")]
        )
        joining.member_id = (await driver.s.ask(joining, JoinGroupResponse, 7)).member_id
        other.wire.feed(request(joining, 7))
        await driver.s.sleep(1)
        assert await driver.heartbeat() == ErrorCode.REBALANCE_IN_PROGRESS
        assert await driver.committing(6) == ErrorCode.NONE
        assert (await driver.fetched())[0] == 6

    with_runtime(scenario)


def test_an_unauthorized_member_is_rejected(with_runtime: AtDesk) -> None:
    switch = Switch()

    async def scenario(driver: RequestDriver) -> None:
        await driver.join()
        await known(driver)
        switch.on = False
        assert await driver.heartbeat() == ErrorCode.GROUP_AUTHORIZATION_FAILED
        assert await driver.committing(99) == ErrorCode.GROUP_AUTHORIZATION_FAILED
        switch.on = True
        assert (await driver.fetched())[0] == 5

    with_runtime(scenario, authorizer=switch)


def test_a_deleted_or_recreated_topic_is_noticed(with_runtime: AtDesk) -> None:
    async def scenario(driver: RequestDriver) -> None:
        await driver.join()
        await known(driver)
        delete = DeleteTopicsRequest(topics=[DeleteTopicState("t")], timeout_ms=5_000)
        await driver.s.ask(delete, DeleteTopicsResponse, 6)
        assert await driver.committing() == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        new = await driver.s.create("t", 1)
        for _ in range(2):
            assert await driver.committing(8) == ErrorCode.NONE
            _, value = await driver.last_record()
            assert codec.decode(OffsetCommitValue, 4, value or b"").topic_id == new
        assert driver.long == 1

    with_runtime(scenario)


def test_a_commit_waits_until_it_is_durable(with_runtime: AtDesk) -> None:
    async def scenario(driver: RequestDriver) -> None:
        await driver.join()
        await known(driver)
        hosted, sent = driver.hosted, driver.wire.transport.sent
        start, end = len(sent), hosted.log.end_offset
        driver.wire.feed(request(driver.commit(77), COMMIT))
        assert hosted.log.end_offset == end + 1
        while hosted.replica.high_watermark <= end:
            assert len(sent) == start
            await driver.s.sleep(0)
        assert hosted.log.durable_offset == end + 1
        while len(sent) == start:
            await driver.s.sleep(1)
        await driver.s.restart("power")
        assert (await driver.fetched())[0] == 77

    with_runtime(scenario)


@pytest.mark.parametrize("sign", ["heartbeat", "committing"])
def test_a_heartbeat_or_commit_restarts_the_session(with_runtime: AtDesk, sign: str) -> None:
    async def scenario(driver: RequestDriver) -> None:
        await driver.join()
        await known(driver)
        for _ in range(4):
            await driver.s.sleep(SESSION_MS * 2 // 3)
            assert await getattr(driver, sign)() == ErrorCode.NONE
        assert not driver.long
        await driver.s.sleep(SESSION_MS + 1_000)
        assert await getattr(driver, sign)() == ErrorCode.UNKNOWN_MEMBER_ID

    with_runtime(scenario)


def test_a_waiting_commit_fails_on_timeout_or_when_the_coordinator_stops(
    with_runtime: AtDesk,
) -> None:
    async def scenario(driver: RequestDriver) -> None:
        await driver.join()
        await known(driver)
        runtime, sent = driver.groups.runtime, driver.wire.transport.sent
        ends: list[tuple[Callable[[], None], ErrorCode]] = [
            (lambda: runtime.expire(driver.s.now + (1 << 40)), ErrorCode.COORDINATOR_NOT_AVAILABLE),
            (runtime.stop, ErrorCode.NOT_COORDINATOR),
        ]
        for end, error in ends:
            start = len(sent)
            driver.wire.feed(request(driver.commit(), COMMIT))
            end()
            while len(sent) == start:
                await driver.s.sleep(1)
            answer = codec.decode(OffsetCommitResponse, COMMIT, bytes(sent[start + 8 :]))
            (topic,) = answer.topics
            assert topic.name == "t"
            assert [(p.partition_index, p.error_code) for p in topic.partitions] == [(0, error)]
        assert not driver.long

    with_runtime(scenario)


def test_a_refused_write_gets_the_error_of_the_normal_path(with_runtime: AtDesk) -> None:
    async def scenario(driver: RequestDriver) -> None:
        await driver.join()
        await known(driver)
        log = driver.hosted.log
        log.update_config(replace(log.config, max_message_bytes=70))
        end = log.end_offset
        assert await driver.committing(9) == client_error(ErrorCode.MESSAGE_TOO_LARGE)
        assert log.end_offset == end
        assert driver.long == 1

    with_runtime(scenario)


async def limit(driver: RequestDriver, percent: float) -> None:
    """Everybody may take so much of the loop's time."""
    entry = EntryData([EntityData("client-id", None)], [OpData("request_percentage", percent)])
    await driver.s.ask(AlterClientQuotasRequest([entry]), AlterClientQuotasResponse)


def test_an_unreached_quota_keeps_the_fast_path(with_runtime: AtDesk) -> None:
    async def scenario(driver: RequestDriver) -> None:
        await driver.join()
        await known(driver)
        await limit(driver, 1e9)
        assert await driver.heartbeat() == ErrorCode.NONE
        assert await driver.committing() == ErrorCode.NONE
        assert driver.long == 0

    with_runtime(scenario)


@pytest.mark.parametrize("api", [HeartbeatResponse, OffsetCommitResponse])
def test_the_fast_path_reports_throttling(with_runtime: AtDesk, api: type[Any]) -> None:
    async def scenario(driver: RequestDriver) -> None:
        await driver.join()
        await known(driver)
        await limit(driver, 0.01)
        meter = driver.wire.connection.responses.meter
        assert meter is not None
        meter.begin()
        await driver.s.sleep(100)
        meter.end()
        beats = api is HeartbeatResponse
        version = BEAT if beats else COMMIT
        answer = await driver.raw(driver.beat() if beats else driver.commit(), version)
        response = codec.decode(api, version, answer)
        assert response.throttle_time_ms > 0
        assert codec.encode(response, version) == answer
        assert driver.long == 0

    with_runtime(scenario)


def test_a_compressed_topic_takes_the_normal_path(with_runtime: AtDesk) -> None:
    async def scenario(driver: RequestDriver) -> None:
        await driver.join()
        for _ in range(2):
            assert await driver.committing() == ErrorCode.NONE
        assert driver.long == 2

    with_runtime(scenario, overrides={"offsets.topic.compression.codec": "1"})


def test_the_request_cache_is_bounded(
    with_runtime: AtDesk, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fast_path, "KNOWN_MAX", 3)

    async def scenario(driver: RequestDriver) -> None:
        await driver.join()
        for _ in range(3):
            assert await driver.heartbeat() == ErrorCode.NONE
            for index in range(4):
                await driver.raw(driver.commit(index, index=index), COMMIT)
                assert sum(map(len, driver.groups.known.tables)) <= 3
        assert [(await driver.fetched(index))[0] for index in range(4)] == [0, 1, 2, 3]

    with_runtime(scenario)


def test_responses_to_overlapping_requests_keep_their_order(with_runtime: AtDesk) -> None:
    async def scenario(driver: RequestDriver) -> None:
        await driver.join()
        await known(driver)
        sent, end = driver.wire.transport.sent, driver.hosted.log.end_offset
        start = len(sent)
        frames = [request(driver.commit(1), COMMIT), request(driver.beat(), BEAT)] * 3
        numbered = [f[:8] + at.to_bytes(4, "big") + f[12:] for at, f in enumerate(frames)]
        driver.wire.feed(b"".join(numbered))
        assert driver.hosted.log.end_offset == end + 3
        assert len(sent) == start
        await driver.s.sleep(1_000)
        at, seen = start, []
        while at < len(sent):
            seen.append(int.from_bytes(sent[at + 4 : at + 8], "big"))
            at += 4 + int.from_bytes(sent[at : at + 4], "big")
        assert seen == list(range(6))
        assert not driver.long

    with_runtime(scenario)
