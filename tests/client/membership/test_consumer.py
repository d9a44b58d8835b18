"""A KIP-848 member, rule by rule."""

import pytest

from barnabas.client.membership.consumer import ConsumerMember
from barnabas.client.membership.events import (
    Assign,
    CommitResponseReceived,
    CoordinatorFound,
    Describe,
    Fail,
    FindCoordinator,
    GroupConfig,
    Leave,
    Lose,
    Released,
    Revoke,
    Subscribed,
    Tick,
    Topics,
)
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest
from barnabas.wire.messages.consumer_group_heartbeat_response import (
    Assignment,
    ConsumerGroupHeartbeatResponse,
    TopicPartitions,
)
from tests.client.membership.harness import ID, OTHER_ID, Harness, parts

Request = ConsumerGroupHeartbeatRequest


def begin(instance: str | None = None, rack: str | None = None) -> Harness:
    """A member that has just sent its first heartbeat."""
    config = GroupConfig("g", instance, client_rack=rack, group_remote_assignor="range")
    harness = Harness(ConsumerMember(config, "m"))
    harness(Subscribed(frozenset({"t"})))
    assert harness.effects == [FindCoordinator(0)]
    harness(CoordinatorFound())
    return harness


def hear(
    harness: Harness, epoch: int, *numbers: int, silent: bool = False, topic: bytes = ID
) -> None:
    """Answer the heartbeat that was just sent; `silent`: without an assignment."""
    token, _ = harness.sent(Request)
    target = [TopicPartitions(topic, list(numbers))] if numbers else []
    harness.answer(
        token,
        ConsumerGroupHeartbeatResponse(
            member_id="m",
            member_epoch=epoch,
            heartbeat_interval_ms=5_000,
            assignment=None if silent else Assignment(target),
        ),
    )


def refuse(harness: Harness, code: ErrorCode) -> None:
    token, _ = harness.sent(Request)
    harness.answer(token, ConsumerGroupHeartbeatResponse(error_code=code))


def stable(*numbers: int, instance: str | None = None) -> Harness:
    """A member of epoch 3 that owns these partitions, and has said so."""
    harness = begin(instance)
    hear(harness, 3, *numbers)
    if numbers:
        harness(Topics({}, {ID: "t"}))
    hear(harness, 3, silent=True)
    return harness


def test_the_first_heartbeat_sends_all_fields() -> None:
    harness = begin("i", "rack-1")
    _, request = harness.sent(Request)
    assert (request.group_id, request.member_id, request.member_epoch) == ("g", "m", 0)
    assert (request.instance_id, request.rack_id) == ("i", "rack-1")
    assert (request.rebalance_timeout_ms, request.server_assignor) == (300_000, "range")
    assert (request.subscribed_topic_names, request.topic_partitions) == (["t"], [])


def test_an_assignment_is_applied_and_acknowledged_once_its_topic_ids_resolve() -> None:
    harness = begin()
    hear(harness, 3, 0, 1)
    assert Describe(frozenset({"t"}), frozenset({ID})) in harness.effects
    harness(Topics({}, {ID: "t"}))
    assert Assign(parts(0, 1)) in harness.effects
    _, request = harness.sent(Request)
    assert request.member_epoch == 3
    assert request.topic_partitions is not None
    assert [(e.topic_id, e.partitions) for e in request.topic_partitions] == [(ID, [0, 1])]
    assert request.subscribed_topic_names is None  # not again
    assert request.rebalance_timeout_ms == -1


def test_an_empty_assignment_is_applied() -> None:
    harness = begin()
    hear(harness, 3)
    assert Assign(parts()) in harness.effects


def test_resolved_topics_are_assigned_without_waiting_for_unresolved_ids() -> None:
    harness = stable(0)
    harness.wait()
    token, _ = harness.sent(Request)
    both = Assignment([TopicPartitions(ID, [0, 1]), TopicPartitions(OTHER_ID, [0])])
    harness.answer(token, ConsumerGroupHeartbeatResponse(member_epoch=4, assignment=both))
    assert Assign(parts(1)) in harness.effects
    harness(Topics({}, {OTHER_ID: "u"}))
    assert Assign(frozenset({("u", 0)})) in harness.effects


def test_heartbeats_follow_the_coordinators_interval_and_send_only_changes() -> None:
    harness = stable(0)
    assert harness(Tick(), after_ms=4_999) == []
    harness(Tick(), after_ms=1)
    _, request = harness.sent(Request)
    assert request.topic_partitions is None
    assert request.subscribed_topic_names is None
    assert harness(Tick(), after_ms=60_000) == []  # one at a time


def test_partitions_are_revoked_before_others_are_assigned() -> None:
    harness = stable(0, 1)
    harness.wait()
    hear(harness, 3, 1, 2)
    assert harness.effects == [Revoke(parts(0))]
    # Until that is done they are its own, in every heartbeat.
    assert harness.core.owned == parts(0, 1)
    harness.wait()
    assert harness.sent(Request)[1].topic_partitions is None
    hear(harness, 3, silent=True)
    harness(Released())
    assert Assign(parts(2)) in harness.effects
    _, request = harness.sent(Request)
    assert request.topic_partitions is not None
    assert [e.partitions for e in request.topic_partitions] == [[1, 2]]


def test_a_new_subscription_is_sent_at_once() -> None:
    harness = stable(0)
    harness(Subscribed(frozenset({"t", "u"})))
    assert harness.sent(Request)[1].subscribed_topic_names == ["t", "u"]


@pytest.mark.parametrize("code", [ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.UNKNOWN_MEMBER_ID])
def test_a_fenced_member_loses_its_partitions_and_rejoins(code: ErrorCode) -> None:
    harness = stable(0, 1)
    harness.wait()
    refuse(harness, code)
    assert harness.effects[0] == Lose(parts(0, 1))
    _, request = harness.sent(Request)
    assert (request.member_id, request.member_epoch) == ("m", 0)
    assert (request.subscribed_topic_names, request.topic_partitions) == (["t"], [])
    assert harness.core.commits_as == ("", -1)


def test_a_member_fenced_during_a_revocation_rejoins_when_it_finishes() -> None:
    harness = stable(0, 1)
    harness.wait()
    hear(harness, 3, 1)
    harness.wait()
    refuse(harness, ErrorCode.FENCED_MEMBER_EPOCH)
    assert harness.effects == [Lose(parts(0, 1))]
    assert harness(Tick(), after_ms=60_000) == []
    harness(Released())
    assert harness.sent(Request)[1].member_epoch == 0


@pytest.mark.parametrize("code", [ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE])
def test_a_coordinator_that_moved_is_found_and_gets_all_fields(code: ErrorCode) -> None:
    harness = stable(0)
    harness.wait()
    refuse(harness, code)
    assert harness.effects == [FindCoordinator(100)]
    harness(CoordinatorFound(), after_ms=100)
    _, request = harness.sent(Request)
    assert (request.member_epoch, request.subscribed_topic_names) == (3, ["t"])
    assert request.topic_partitions is not None
    assert request.rebalance_timeout_ms == 300_000


def test_a_full_heartbeat_follows_a_lost_response() -> None:
    harness = stable(0)
    harness.wait()
    harness.lose_connection(harness.sent(Request)[0])
    assert harness.effects == [FindCoordinator(100)]
    harness(CoordinatorFound(), after_ms=100)
    assert harness.sent(Request)[1].subscribed_topic_names == ["t"]


@pytest.mark.parametrize(
    "code", [ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.TOPIC_AUTHORIZATION_FAILED]
)
def test_a_retriable_heartbeat_error_backs_off_and_keeps_the_partitions(code: ErrorCode) -> None:
    harness = stable(0)
    harness.wait()
    refuse(harness, code)
    assert harness.effects == []
    harness(Tick(), after_ms=100)
    harness.sent(Request)
    assert harness.core.owned == parts(0)


@pytest.mark.parametrize(
    "code",
    [
        ErrorCode.GROUP_AUTHORIZATION_FAILED,
        ErrorCode.INVALID_REQUEST,
        ErrorCode.GROUP_MAX_SIZE_REACHED,
        ErrorCode.UNSUPPORTED_ASSIGNOR,
        ErrorCode.UNRELEASED_INSTANCE_ID,
        ErrorCode.FENCED_INSTANCE_ID,
        ErrorCode.UNSUPPORTED_VERSION,
        ErrorCode.GROUP_ID_NOT_FOUND,
    ],
)
def test_a_fatal_heartbeat_error_loses_the_partitions_and_fails_the_member(code: ErrorCode) -> None:
    harness = stable(0, instance="i")
    harness.wait()
    refuse(harness, code)
    assert harness.effects[0] == Lose(parts(0))
    harness.only(Fail)
    assert harness(Tick(), after_ms=60_000) == []


def test_not_coordinator_on_a_commit_rediscovers_the_coordinator() -> None:
    harness = stable(0)
    assert harness(CommitResponseReceived(ErrorCode.STALE_MEMBER_EPOCH, 3)) == []
    assert harness(CommitResponseReceived(ErrorCode.NOT_COORDINATOR, 3)) == [FindCoordinator(100)]


def test_a_commit_carries_the_newest_epoch() -> None:
    harness = stable(0)
    assert harness.core.commits_as == ("m", 3)
    harness.wait()
    hear(harness, 4, silent=True)
    assert harness.core.commits_as == ("m", 4)


@pytest.mark.parametrize(
    ("instance", "stay", "epoch"), [(None, False, -1), ("i", True, -2), ("i", False, -1)]
)
def test_leaving_sends_a_last_heartbeat_with_the_leave_epoch(
    instance: str | None, stay: bool, epoch: int
) -> None:
    harness = stable(0, instance=instance)
    harness(Leave(stay))
    _, request = harness.sent(Request)
    assert (request.member_epoch, request.instance_id) == (epoch, instance)
    assert harness(Tick(), after_ms=60_000) == []
