"""Offsets of consumer groups, and what administrators see."""

import pytest

from barnabas.server.coordinators.groups.context import RequestContext
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.delete_groups_response import DeleteGroupsResponse
from barnabas.wire.messages.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from barnabas.wire.messages.offset_delete_request import (
    OffsetDeleteRequest,
    OffsetDeleteRequestPartition,
    OffsetDeleteRequestTopic,
)
from barnabas.wire.messages.offset_fetch_request import OffsetFetchRequestGroup
from barnabas.wire.messages.txn_offset_commit_request import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from tests.server.coordinators.groups.consumer_harness import ConsumerHarness, World
from tests.server.coordinators.groups.migration_harness import mixed


def commit(
    harness: ConsumerHarness,
    member: str,
    epoch: int,
    partition: int = 0,
    *,
    version: int = 9,
    topic: str = "t",
    offset: int = 5,
) -> ErrorCode:
    part = OffsetCommitRequestPartition(partition, offset)
    topics = [OffsetCommitRequestTopic(topic, World.id_of(topic), [part])]
    request = OffsetCommitRequest("g", epoch, member, topics=topics)
    context = RequestContext("c", "/127.0.0.1", version)
    ticket = harness.run(
        lambda ticket: harness.shard.commit_offsets(context, request, ticket, harness.now)
    )
    return ErrorCode(ticket.response.topics[0].partitions[0].error_code)


def commit_in_transaction(
    harness: ConsumerHarness, member: str, epoch: int, topic: str = "t"
) -> ErrorCode:
    parts = [TxnOffsetCommitRequestPartition(0, 5)]
    request = TxnOffsetCommitRequest(
        "x", "g", 1, 0, epoch, member, None, [TxnOffsetCommitRequestTopic(topic, partitions=parts)]
    )
    ticket = harness.run(
        lambda ticket: harness.shard.commit_in_transaction(request, ticket, harness.now)
    )
    return ErrorCode(ticket.response.topics[0].partitions[0].error_code)


def fetch(harness: ConsumerHarness, member: str | None, epoch: int) -> ErrorCode:
    request = OffsetFetchRequestGroup("g", member, epoch, None)
    return ErrorCode(harness.shard.fetch_offsets(request, require_stable=False).error_code)


def test_a_member_commits_and_reads_in_its_epoch() -> None:
    harness = ConsumerHarness()
    harness.settle("a")
    assert commit(harness, "a", 2) == ErrorCode.NONE
    assert fetch(harness, "a", 2) == ErrorCode.NONE
    assert fetch(harness, None, -1) == ErrorCode.NONE


@pytest.mark.parametrize(
    ("member", "epoch", "version", "code"),
    [
        ("a", 3, 9, ErrorCode.STALE_MEMBER_EPOCH),
        ("a", 2, 8, ErrorCode.UNSUPPORTED_VERSION),
        ("b", 2, 9, ErrorCode.UNKNOWN_MEMBER_ID),
        ("", -1, 9, ErrorCode.UNKNOWN_MEMBER_ID),
        ("a", 1, 9, ErrorCode.STALE_MEMBER_EPOCH),
    ],
)
def test_commits_from_invalid_members_are_refused(
    member: str, epoch: int, version: int, code: ErrorCode
) -> None:
    harness = ConsumerHarness()
    harness.settle("a")
    assert commit(harness, member, epoch, version=version) == code


def test_an_old_epoch_may_commit_for_a_partition_owned_since_that_epoch() -> None:
    """KIP-1251: the epoch of the partition, not of the member, decides."""
    harness = ConsumerHarness()
    harness.settle("a", "b")
    assert harness.member("a").epoch == 3
    assert commit(harness, "a", 2, 0) == ErrorCode.NONE
    assert commit(harness, "a", 1, 0) == ErrorCode.STALE_MEMBER_EPOCH
    assert commit(harness, "a", 2, 5) == ErrorCode.STALE_MEMBER_EPOCH
    assert commit(harness, "b", 2, 5) == ErrorCode.STALE_MEMBER_EPOCH


def test_a_member_may_commit_for_a_partition_that_is_being_revoked() -> None:
    harness = ConsumerHarness()
    harness.settle("a", "b")
    harness.start("c")
    harness.beat("a", owned={"t": [0, 1, 2]})
    [revoking] = harness.member("a").revoking[World.id_of("t")]
    assert harness.member("a").epoch == 3
    assert commit(harness, "a", 2, revoking) == ErrorCode.NONE
    assert commit(harness, "a", 1, revoking) == ErrorCode.STALE_MEMBER_EPOCH


def test_one_unowned_partition_fails_the_whole_stale_commit() -> None:
    harness = ConsumerHarness()
    harness.settle("a", "b")
    parts = [OffsetCommitRequestPartition(number, 1) for number in (0, 5)]
    topics = [OffsetCommitRequestTopic("t", World.id_of("t"), parts)]
    request = OffsetCommitRequest("g", 2, "a", topics=topics)
    context = RequestContext("c", "/127.0.0.1", 9)
    ticket = harness.run(
        lambda ticket: harness.shard.commit_offsets(context, request, ticket, harness.now)
    )
    codes = [each.error_code for each in ticket.response.topics[0].partitions]
    assert codes == [ErrorCode.STALE_MEMBER_EPOCH] * 2


def test_classic_members_get_the_classic_error() -> None:
    harness = mixed()
    assert commit(harness, harness.owner, 99) == ErrorCode.ILLEGAL_GENERATION
    assert (
        commit(harness, harness.owner, harness.member(harness.owner).epoch, version=2)
        == ErrorCode.NONE
    )
    assert fetch(harness, harness.owner, 99) == ErrorCode.ILLEGAL_GENERATION


@pytest.mark.parametrize(
    ("member", "epoch", "code"),
    [("a", 9, ErrorCode.STALE_MEMBER_EPOCH), ("b", 2, ErrorCode.UNKNOWN_MEMBER_ID)],
)
def test_fetches_from_invalid_members_are_refused(member: str, epoch: int, code: ErrorCode) -> None:
    harness = ConsumerHarness()
    harness.settle("a")
    assert fetch(harness, member, epoch) == code


def test_commits_in_transactions() -> None:
    """Anonymous ones are taken; a wrong epoch is an illegal generation here."""
    harness = ConsumerHarness()
    harness.settle("a")
    assert commit_in_transaction(harness, "", -1) == ErrorCode.NONE
    assert commit_in_transaction(harness, "a", 2) == ErrorCode.NONE
    assert commit_in_transaction(harness, "a", 9) == ErrorCode.ILLEGAL_GENERATION
    assert commit_in_transaction(harness, "a", 1, topic="gone") == ErrorCode.ILLEGAL_GENERATION
    assert commit_in_transaction(harness, "b", 2) == ErrorCode.UNKNOWN_MEMBER_ID


def test_an_administrator_sets_offsets_of_an_empty_group_only() -> None:
    harness = ConsumerHarness()
    harness.settle("a")
    assert commit(harness, "", -1) == ErrorCode.UNKNOWN_MEMBER_ID
    harness.beat("a", -1)
    assert commit(harness, "", -1) == ErrorCode.NONE


def test_offsets_survive_an_upgrade_and_a_downgrade() -> None:
    harness = ConsumerHarness()
    assert commit(harness, "", -1) == ErrorCode.NONE
    harness.settle("a")
    harness.reload()
    assert harness.shard.state.offsets.get("g", "t", 0) is not None
    harness.beat("a", -1)
    harness.stable()
    assert harness.shard.state.offsets.get("g", "t", 0) is not None


def test_unsubscribed_offsets_expire_and_then_the_empty_group() -> None:
    """Since the commit, also while the group has members."""
    harness = ConsumerHarness({"t": 1, "u": 1}, offsets_retention_ms=60_000, offsets_check_ms=1_000)
    harness.settle("a")
    commit(harness, "a", 2)
    commit(harness, "a", 2, topic="u")
    for _ in range(3):
        harness.advance(30_000)
        harness.live("a", rounds=1)
    offsets = harness.shard.state.offsets
    assert (offsets.get("g", "u", 0), offsets.get("g", "t", 0) is not None) == (None, True)
    harness.beat("a", -1)
    harness.advance(2_000)
    assert harness.shard.state.groups == {}
    assert "-ConsumerGroupMetadata" in harness.written(0)


def test_offsets_of_a_topic_that_is_read_cannot_be_deleted() -> None:
    harness = ConsumerHarness({"t": 1, "u": 1})
    harness.settle("a")
    commit(harness, "a", 2, topic="u")
    part = OffsetDeleteRequestPartition(0)
    topics = [OffsetDeleteRequestTopic(name, [part]) for name in ("t", "u")]
    request = OffsetDeleteRequest("g", topics)
    answer = harness.run(lambda ticket: harness.shard.delete_offsets(request, ticket)).response
    codes = [topic.partitions[0].error_code for topic in answer.topics]
    assert codes == [ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC, ErrorCode.NONE]
    assert harness.shard.state.offsets.get("g", "u", 0) is None


# -- administration ------------------------------------------------------------------------------


def test_list_groups_reports_type_and_state() -> None:
    harness = ConsumerHarness()
    harness.start("a")
    harness.new_member(group="old")
    listed = harness.shard.list_groups([], ["CONSUMER"])
    assert [(g.group_id, g.protocol_type, g.group_state, g.group_type) for g in listed] == [
        ("g", "consumer", "Stable", "consumer")
    ]
    harness.start("b")
    assert [g.group_id for g in harness.shard.list_groups(["reconciling"], [])] == ["g"]


def test_describe_reports_epochs_targets_and_pending_revocations() -> None:
    harness = ConsumerHarness()
    harness.settle("a", rack_id="r", server_assignor="range")
    harness.start("b")
    harness.beat("a", owned={"t": range(6)})
    found = harness.describe_consumer_group("g")
    assert (found.group_state, found.group_epoch, found.assignment_epoch) == ("Reconciling", 3, 3)
    assert found.assignor_name == "range"
    a, b = found.members
    assert (a.member_id, a.member_epoch, a.rack_id, a.member_type) == ("a", 2, "r", 1)
    assert (a.client_id, a.client_host, a.subscribed_topic_names) == ("c", "/127.0.0.1", ["t"])
    held = a.assignment.topic_partitions[0]
    assert (held.topic_name, held.partitions) == ("t", [0, 1, 2, 3, 4, 5])
    assert a.target_assignment.topic_partitions[0].partitions == [0, 1, 2]
    assert b.assignment.topic_partitions == []
    assert b.target_assignment.topic_partitions[0].partitions == [3, 4, 5]


def test_describe_reports_the_protocol_of_each_member() -> None:
    harness = mixed()
    types = {m.member_id: m.member_type for m in harness.describe_consumer_group("g").members}
    assert types == {harness.owner: 0, harness.idle: 0, "new": 1}


def test_describe_does_not_find_groups_of_other_types() -> None:
    harness = ConsumerHarness()
    harness.new_member(group="old")
    for group_id, what in (("old", "is not a consumer group."), ("none", "not found.")):
        found = harness.describe_consumer_group(group_id)
        assert found.error_code == ErrorCode.GROUP_ID_NOT_FOUND
        assert found.error_message == f"Group {group_id} {what}"
    harness.start("a")
    assert harness.shard.describe("g", 6).error_code == ErrorCode.GROUP_ID_NOT_FOUND
    assert harness.shard.describe("g", 5).group_state == "Dead"


def test_only_an_empty_group_can_be_deleted() -> None:
    harness = ConsumerHarness()
    harness.settle("a")
    commit(harness, "a", 2)

    def delete() -> ErrorCode:
        answer = harness.run(
            lambda ticket: harness.shard.delete_group("g", ticket, len(harness.log))
        ).response
        assert isinstance(answer, DeleteGroupsResponse)
        return ErrorCode(answer.results[0].error_code)

    assert delete() == ErrorCode.NON_EMPTY_GROUP
    harness.beat("a", -1)
    before = len(harness.log)
    assert delete() == ErrorCode.NONE
    assert harness.written(before) == [
        "-OffsetCommit",
        "-ConsumerGroupTargetAssignmentMetadata",
        "-ConsumerGroupPartitionMetadata",
        "-ConsumerGroupMetadata",
    ]
    assert delete() == ErrorCode.GROUP_ID_NOT_FOUND
