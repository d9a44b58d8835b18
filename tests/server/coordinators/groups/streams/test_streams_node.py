"""Streams groups on a node: topics, offsets, configs, conversions and limits."""

from typing import Any

import pytest

from barnabas.server.coordinators.groups.streams.member import Task, Tasks
from barnabas.server.coordinators.groups.streams.topology import StatusCode
from barnabas.server.metadata.image.configs import TOPIC
from barnabas.server.monitoring.metrics.coordinators import coordinators
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.delete_groups_request import DeleteGroupsRequest
from barnabas.wire.messages.delete_groups_response import DeleteGroupsResponse
from barnabas.wire.messages.leave_group_request import LeaveGroupRequest, MemberIdentity
from barnabas.wire.messages.leave_group_response import LeaveGroupResponse
from barnabas.wire.messages.list_groups_request import ListGroupsRequest
from barnabas.wire.messages.list_groups_response import ListGroupsResponse
from barnabas.wire.messages.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from barnabas.wire.messages.offset_commit_response import OffsetCommitResponse
from barnabas.wire.messages.offset_fetch_request import OffsetFetchRequest, OffsetFetchRequestGroup
from barnabas.wire.messages.offset_fetch_response import OffsetFetchResponse
from barnabas.wire.messages.streams_group_describe_request import StreamsGroupDescribeRequest
from barnabas.wire.messages.streams_group_describe_response import (
    DescribedGroup,
    StreamsGroupDescribeResponse,
)
from barnabas.wire.messages.streams_group_heartbeat_request import (
    Endpoint,
    KeyValue,
    Subtopology,
    TaskOffset,
    Topology,
)
from barnabas.wire.messages.streams_group_heartbeat_response import StreamsGroupHeartbeatResponse
from barnabas.wire.messages.txn_offset_commit_request import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from barnabas.wire.messages.txn_offset_commit_response import TxnOffsetCommitResponse
from tests.server.calm import Session, calm
from tests.server.config.group_requests import configure, find, join
from tests.server.config.levels import alter_node
from tests.server.coordinators.groups.streams.application import (
    REBALANCE_MS,
    given,
    heartbeat,
    statuses,
    word_count,
)
from tests.server.security.authorizers import Given
from tests.server.transacting import Transactor

pytestmark = pytest.mark.simulated

AT_ONCE = {
    "group.streams.initial.rebalance.delay.ms": "0",
    "group.streams.assignment.interval.ms": "0",
    "offsets.topic.num.partitions": "1",
}
ALL = frozenset(Task(name, n) for name in "01" for n in range(2))


async def beat(s: Session, *arguments: Any, **fields: Any) -> StreamsGroupHeartbeatResponse:
    return await s.ask(heartbeat(*arguments, **fields), StreamsGroupHeartbeatResponse)


async def described(s: Session) -> DescribedGroup:
    return (await s.ask(StreamsGroupDescribeRequest(["g"]), StreamsGroupDescribeResponse)).groups[0]


async def listed(s: Session) -> list[tuple[str, str]]:
    groups = (await s.ask(ListGroupsRequest(), ListGroupsResponse)).groups
    return [(each.group_type, each.group_state) for each in groups]


async def commit(s: Session, member: str, epoch: int, partition: int = 0) -> int:
    topic = OffsetCommitRequestTopic(
        "in", s.ids["in"], [OffsetCommitRequestPartition(partition, 7)]
    )
    request = OffsetCommitRequest("g", epoch, member, topics=[topic])
    return (await s.ask(request, OffsetCommitResponse)).topics[0].partitions[0].error_code


async def committed(s: Session) -> list[int]:
    request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup("g", topics=None)])
    topics = (await s.ask(request, OffsetFetchResponse)).groups[0].topics
    return [part.committed_offset for topic in topics for part in topic.partitions]


async def prepared(s: Session) -> None:
    for name in ("in", "g-repartition", "g-changelog"):
        await s.create(name, 2)
    await find(s)


def test_a_group_gets_tasks_once_its_topics_exist() -> None:
    async def scenario(s: Session) -> None:
        await find(s)
        first = await beat(s, "a")
        assert (statuses(first), given(first)) == ([StatusCode.MISSING_SOURCE_TOPICS], Tasks())
        await s.create("in", 2)
        second = await beat(s, "a", first.member_epoch)
        assert statuses(second) == [StatusCode.MISSING_INTERNAL_TOPICS]
        assert await listed(s) == [("streams", "NotReady")]
        metrics = "".join(coordinators(s.broker.coordinators, 0))
        assert 'streams_group_count{state="notready"} 1' in metrics
        await s.sleep(1_000)
        third = await beat(s, "a", second.member_epoch)
        assert (statuses(third), given(third).active) == ([], ALL)
        assert s.broker.image.configs.of(TOPIC, "g-changelog") == {"cleanup.policy": "compact"}
        before = await described(s)
        await s.restart("kill")
        await find(s)
        assert await described(s) == before
        assert before.group_state == "Stable"

    calm(scenario, AT_ONCE)


def test_a_status_reports_why_a_topic_cannot_be_created() -> None:
    async def scenario(s: Session) -> None:
        await s.create("in", 2)
        await find(s)
        topology = word_count()
        topology.subtopologies[1].state_changelog_topics[0].replication_factor = 3
        epoch = (await beat(s, "a", topology=topology)).member_epoch
        await s.sleep(1_000)
        (status,) = (await beat(s, "a", epoch)).status or ()
        assert "creating g-changelog failed" in status.status_detail

    calm(scenario, AT_ONCE)


def test_topics_are_created_and_described_with_the_rights_of_the_client() -> None:
    acls = Given()

    async def scenario(s: Session) -> None:
        await s.create("in", 2)
        await find(s)
        acls.only(["READ:G", "DESCRIBE:T"])
        answer = await beat(s, "a")
        assert answer.status
        assert "not authorized to create" in answer.status[0].status_detail
        await s.sleep(1_000)
        assert "g-changelog" not in s.broker.image.topics.by_name
        acls.only(["READ:G"])
        assert (await described(s)).error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
        acls.only(["READ:G", "CREATE:T"])
        await beat(s, "a", answer.member_epoch)
        await s.sleep(1_000)
        assert "g-changelog" in s.broker.image.topics.by_name

    calm(scenario, AT_ONCE, authorizer=acls)


def test_an_old_epoch_commits_only_for_tasks_that_the_member_has_kept() -> None:
    async def scenario(s: Session) -> None:
        await prepared(s)
        a, b = await beat(s, "a"), await beat(s, "b")
        kept = given(await beat(s, "a", a.member_epoch))
        assert kept.active == {Task("0", 0), Task("1", 0)}
        assert await commit(s, "a", a.member_epoch, 1) == ErrorCode.NONE
        moved = await beat(s, "a", a.member_epoch, kept)
        assert await commit(s, "a", a.member_epoch, 0) == ErrorCode.NONE
        assert await commit(s, "a", a.member_epoch, 1) == ErrorCode.STALE_MEMBER_EPOCH
        await beat(s, "b", -1)
        assert given(await beat(s, "a", moved.member_epoch)).active == ALL
        assert await commit(s, "a", moved.member_epoch, 1) == ErrorCode.STALE_MEMBER_EPOCH
        assert await commit(s, "b", b.member_epoch, 1) == ErrorCode.UNKNOWN_MEMBER_ID
        assert await commit(s, "", -1) == ErrorCode.UNKNOWN_MEMBER_ID

    calm(scenario, AT_ONCE)


@pytest.mark.parametrize(
    ("version", "stale"), [(5, ErrorCode.ILLEGAL_GENERATION), (6, ErrorCode.STALE_MEMBER_EPOCH)]
)
def test_a_transaction_cannot_commit_for_a_task_that_has_moved(version: int, stale: int) -> None:
    async def scenario(s: Session) -> None:
        async def commit_in_transaction(member: str, epoch: int, partition: int) -> int:
            part = TxnOffsetCommitRequestPartition(partition, 7 + partition)
            topic = TxnOffsetCommitRequestTopic("in", s.ids["in"], [part])
            request = TxnOffsetCommitRequest("x", "g", *producer.who, epoch, member, topics=[topic])
            response = await s.ask(request, TxnOffsetCommitResponse, version)
            return response.topics[0].partitions[0].error_code

        await prepared(s)
        producer = Transactor(s)
        await producer.init()
        old, b = (await beat(s, "a")).member_epoch, await beat(s, "b")
        new = (await beat(s, "a", old, given(await beat(s, "a", old)))).member_epoch
        await beat(s, "b", -1)
        assert await commit_in_transaction("a", old, 1) == stale
        assert await commit_in_transaction("a", new + 9, 1) == stale
        assert await commit_in_transaction("b", b.member_epoch, 1) == ErrorCode.UNKNOWN_MEMBER_ID
        assert await commit_in_transaction("a", old, 0) == ErrorCode.NONE
        assert not await producer.end()
        await producer.settled()
        assert await committed(s) == [7]

    calm(scenario, AT_ONCE | {"transaction.state.log.num.partitions": "1"})


def test_a_stopped_application_changes_its_protocol_and_keeps_its_offsets() -> None:
    async def classic(s: Session) -> str:
        return (await join(s, (await join(s)).member_id)).member_id

    async def scenario(s: Session) -> None:
        await prepared(s)
        assert await commit(s, "", -1) == ErrorCode.NONE
        for _ in range(2):
            member = await classic(s)
            assert (await beat(s, "a")).error_code == ErrorCode.GROUP_ID_NOT_FOUND
            await s.ask(
                LeaveGroupRequest("g", members=[MemberIdentity(member)]), LeaveGroupResponse
            )
            assert given(await beat(s, "a")).active == ALL
            assert (await join(s)).error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL
            await s.restart()
            await find(s)
            assert (await listed(s), await committed(s)) == ([("streams", "Stable")], [7])
            await beat(s, "a", -1)
        deleted = await s.ask(DeleteGroupsRequest(["g"]), DeleteGroupsResponse)
        assert deleted.results[0].error_code == ErrorCode.NONE
        assert (await listed(s), await committed(s)) == ([], [])
        assert [
            shard.state.weights.account.total
            for shard in s.broker.coordinators.groups.runtime.shards
        ] == [0]

    calm(scenario, AT_ONCE)


def test_a_member_that_does_not_revoke_in_time_is_removed() -> None:
    async def scenario(s: Session) -> None:
        await prepared(s)
        a, b = await beat(s, "a"), await beat(s, "b")
        await beat(s, "a", a.member_epoch)
        await s.restart()
        await find(s)
        assert (await beat(s, "b", b.member_epoch)).active_tasks is None
        await s.sleep(REBALANCE_MS + 1_000)
        assert given(await beat(s, "b", b.member_epoch)).active == ALL

    calm(scenario, AT_ONCE)


def test_a_request_to_shut_down_lasts_until_the_group_is_empty() -> None:
    async def scenario(s: Session) -> None:
        await prepared(s)
        a, _ = await beat(s, "a"), await beat(s, "b")
        await beat(s, "b", -1, shutdown_application=True)
        assert statuses(await beat(s, "a", a.member_epoch)) == [StatusCode.SHUTDOWN_APPLICATION]
        await beat(s, "a", -1)
        assert statuses(await beat(s, "a")) == []

    calm(scenario, AT_ONCE)


def test_endpoints_are_sent_when_they_change() -> None:
    async def scenario(s: Session) -> None:
        await prepared(s)
        await beat(s, "a", user_endpoint=Endpoint("one", 80))
        b = await beat(s, "b")
        (entry,) = b.partitions_by_user_endpoint or ()
        assert entry.user_endpoint.host == "one"
        assert [(each.topic, each.partitions) for each in entry.active_partitions] == [
            ("in", [0, 1]),
            ("g-repartition", [0, 1]),
        ]
        known = {"endpoint_information_epoch": b.endpoint_information_epoch}
        await s.restart()
        await find(s)
        assert (await beat(s, "b", b.member_epoch, **known)).partitions_by_user_endpoint is None
        await beat(s, "a", -1)
        assert (await beat(s, "b", b.member_epoch, **known)).partitions_by_user_endpoint == []

    calm(scenario, AT_ONCE)


def test_a_task_goes_to_the_member_that_has_its_state_on_disk() -> None:
    async def scenario(s: Session) -> None:
        await prepared(s)
        await beat(s, "a")
        await beat(s, "b", task_offsets=[TaskOffset("1", 0, 5), TaskOffset("none", 0, 5)])
        await s.sleep(3_100)
        b = (await described(s)).members[1]
        assert [(each.subtopology_id, each.partition) for each in b.task_offsets] == [("1", 0)]
        assert b.target_assignment.active_tasks[1].partitions == [0]

    calm(scenario)


def test_topologies_count_against_the_memory_limit() -> None:
    async def scenario(s: Session) -> None:
        await find(s)
        wide = Topology(0, [Subtopology("0", [f"t{n}" for n in range(200)])])
        errors = []
        for number in range(4):
            errors.append((await beat(s, "a", group=f"g{number}", topology=wide)).error_code)
            await beat(s, "a", -1, group=f"g{number}")
        assert errors == [ErrorCode.NONE] * 2 + [ErrorCode.COORDINATOR_NOT_AVAILABLE] * 2
        await s.sleep(601_000)
        assert await listed(s) == []
        wide.subtopologies[0].source_topics *= 101
        assert (await beat(s, "a", topology=wide)).error_code == ErrorCode.INVALID_REQUEST

    calm(scenario, AT_ONCE | {"barnabas.group.members.max.bytes": "1000000"})


@pytest.mark.effect_of(
    "group.streams.heartbeat.interval.ms",
    "group.streams.session.timeout.ms",
    "group.streams.task.offset.interval.ms",
    "group.streams.acceptable.recovery.lag",
    "group.streams.max.size",
)
def test_interval_lag_size_and_session_settings_apply_to_members() -> None:
    async def scenario(s: Session) -> None:
        await prepared(s)
        a = await beat(s, "a")
        assert (a.heartbeat_interval_ms, a.task_offset_interval_ms) == (7_000, 20_000)
        assert a.acceptable_recovery_lag == 5
        assert (await beat(s, "b")).error_code == ErrorCode.GROUP_MAX_SIZE_REACHED
        await s.sleep(49_000)
        assert len((await described(s)).members) == 1
        await s.sleep(2_000)
        assert (await described(s)).group_state == "Empty"

    settings = {
        "heartbeat.interval.ms": "7000",
        "session.timeout.ms": "50000",
        "task.offset.interval.ms": "20000",
        "acceptable.recovery.lag": "5",
        "max.size": "1",
    }
    calm(scenario, {f"group.streams.{name}": value for name, value in settings.items()})


@pytest.mark.effect_of(
    "group.streams.initial.rebalance.delay.ms",
    "group.streams.assignment.interval.ms",
    "runtime:group.streams.assignment.interval.ms",
)
def test_assignments_wait_for_the_delay_and_the_interval() -> None:
    async def scenario(s: Session) -> None:
        await prepared(s)
        assert statuses(await beat(s, "a")) == [StatusCode.ASSIGNMENT_DELAYED]
        await s.restart()
        await find(s)
        await s.sleep(7_000)
        assert (await described(s)).group_state == "Assigning"
        await s.sleep(2_000)
        assert given(await beat(s, "a", 1)).active == ALL
        await s.sleep(2_000)
        assert statuses(await beat(s, "b")) == [StatusCode.ASSIGNMENT_DELAYED]
        await alter_node(s, {"group.streams.assignment.interval.ms": "100"})
        assert statuses(await beat(s, "c")) == []

    delays = {"initial.rebalance.delay.ms": "8000", "assignment.interval.ms": "9000"}
    calm(scenario, {f"group.streams.{name}": value for name, value in delays.items()})


@pytest.mark.effect_of(
    "group.streams.num.standby.replicas", "group.streams.rack.aware.assignment.tags"
)
def test_standby_tasks_go_to_other_zones() -> None:
    async def standbys(s: Session) -> list[int]:
        targets = [member.target_assignment for member in (await described(s)).members]
        return [sum(len(ids.partitions) for ids in each.standby_tasks) for each in targets]

    async def scenario(s: Session) -> None:
        await prepared(s)
        for member, zone in ("ax", "bx", "cx", "dx", "ey"):
            await beat(s, member, client_tags=[KeyValue("zone", zone)])
        assert await standbys(s) == [0, 0, 0, 0, 2]
        assert await configure(s, "streams.num.standby.replicas", "0") == ErrorCode.NONE
        assert statuses(await beat(s, "f")) == [StatusCode.MISSING_CLIENT_TAGS]
        assert not any(await standbys(s))

    settings = {"num.standby.replicas": "1", "rack.aware.assignment.tags": "zone"}
    calm(scenario, AT_ONCE | {f"group.streams.{name}": value for name, value in settings.items()})


@pytest.mark.effect_of(
    "group.streams.min.session.timeout.ms",
    "group.streams.max.session.timeout.ms",
    "group.streams.min.heartbeat.interval.ms",
    "group.streams.max.heartbeat.interval.ms",
    "group.streams.min.assignment.interval.ms",
    "group.streams.max.assignment.interval.ms",
    "group.streams.min.task.offset.interval.ms",
    "group.streams.max.standby.replicas",
)
def test_the_configs_of_a_group_have_limits() -> None:
    limits = {
        "min.session.timeout.ms": 30_000,
        "max.session.timeout.ms": 90_000,
        "min.heartbeat.interval.ms": 100,
        "max.heartbeat.interval.ms": 6_000,
        "min.assignment.interval.ms": 10,
        "max.assignment.interval.ms": 2_000,
        "min.task.offset.interval.ms": 500,
        "max.standby.replicas": 5,
    }

    async def scenario(s: Session) -> None:
        await prepared(s)
        for limit, value in limits.items():
            name = f"streams.{limit[4:]}".replace("standby", "num.standby")
            beyond = value + (1 if limit.startswith("max") else -1)
            assert await configure(s, name, str(beyond)) == ErrorCode.INVALID_CONFIG, name
            assert await configure(s, name, str(value)) == ErrorCode.NONE, name
        assert await configure(s, "streams.assignor.name", "mine") == ErrorCode.INVALID_CONFIG
        a = await beat(s, "a")
        assert (a.heartbeat_interval_ms, a.task_offset_interval_ms) == (6_000, 500)

    calm(scenario, {f"group.streams.{name}": str(value) for name, value in limits.items()})


def test_the_protocol_can_be_switched_off() -> None:
    async def scenario(s: Session) -> None:
        assert (await beat(s, "a")).error_code == ErrorCode.UNSUPPORTED_VERSION
        assert (await described(s)).error_code == ErrorCode.UNSUPPORTED_VERSION

    calm(scenario, {"group.coordinator.rebalance.protocols": "classic,consumer"})
