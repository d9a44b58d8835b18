"""A classic member, rule by rule (Kafka's AbstractCoordinator and ConsumerCoordinator)."""

import pytest

from barnabas.client.errors import ClientError
from barnabas.client.membership.classic import Phase
from barnabas.client.membership.events import (
    Assign,
    CommitResponseReceived,
    CoordinatorFound,
    CoordinatorRefused,
    Describe,
    Fail,
    FindCoordinator,
    Leave,
    Lose,
    Released,
    Revoke,
    Send,
    Subscribed,
    Tick,
    Topics,
)
from barnabas.client.membership.protocol import (
    decode_assignment,
    decode_sticky,
    decode_subscription,
    encode_assignment,
)
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.heartbeat_request import HeartbeatRequest
from barnabas.wire.messages.heartbeat_response import HeartbeatResponse
from barnabas.wire.messages.join_group_request import JoinGroupRequest
from barnabas.wire.messages.join_group_response import JoinGroupResponse
from barnabas.wire.messages.leave_group_request import LeaveGroupRequest
from barnabas.wire.messages.sync_group_request import SyncGroupRequest
from barnabas.wire.messages.sync_group_response import SyncGroupResponse
from tests.client.membership.harness import (
    Harness,
    classic,
    join_error,
    joined,
    parts,
    stable,
    sync_error,
    synced,
)

LOST_COORDINATOR = [ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE]


def beat(harness: Harness, code: ErrorCode = ErrorCode.NONE) -> None:
    """Wait for the next heartbeat and answer it."""
    harness.wait()
    token, _ = harness.sent(HeartbeatRequest)
    harness.answer(token, HeartbeatResponse(error_code=code))


# -- joining ---------------------------------------------------------------------------------------


def test_the_first_join_lists_the_members_protocols() -> None:
    harness = classic("range", "cooperative-sticky", topics=("u", "t"))
    _, request = harness.sent(JoinGroupRequest)
    assert (request.group_id, request.member_id, request.protocol_type) == ("g", "", "consumer")
    assert (request.session_timeout_ms, request.rebalance_timeout_ms) == (45_000, 300_000)
    assert [each.name for each in request.protocols] == ["range", "cooperative-sticky"]
    said = decode_subscription(request.protocols[0].metadata)
    assert (said.topics, said.owned, said.generation) == (("t", "u"), (), -1)
    # The coordinator holds the answer back until the others are there: longer than they may take.
    send = harness.only(Send)
    assert send.waits
    assert send.timeout_ms == 305_000


def test_member_id_required_rejoins_at_once_with_that_id() -> None:
    harness = classic("range")
    join_error(harness, ErrorCode.MEMBER_ID_REQUIRED, "m-1")
    assert harness.sent(JoinGroupRequest)[1].member_id == "m-1"


def test_an_unknown_member_joins_as_a_new_one() -> None:
    harness = classic("range")
    join_error(harness, ErrorCode.MEMBER_ID_REQUIRED, "m-1")
    join_error(harness, ErrorCode.UNKNOWN_MEMBER_ID)
    assert harness.sent(JoinGroupRequest)[1].member_id == ""


@pytest.mark.parametrize("code", LOST_COORDINATOR)
def test_join_at_the_wrong_node_rediscovers_the_coordinator(code: ErrorCode) -> None:
    harness = classic("range")
    join_error(harness, code)
    assert harness.effects == [FindCoordinator(100)]
    harness(CoordinatorFound(), after_ms=100)
    harness.sent(JoinGroupRequest)


@pytest.mark.parametrize(
    "code", [ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.REBALANCE_IN_PROGRESS]
)
def test_join_tries_again_after_a_pause(code: ErrorCode) -> None:
    harness = classic("range")
    join_error(harness, code)
    assert harness.effects == []
    assert harness(Tick(), after_ms=99) == []
    harness(Tick(), after_ms=1)
    harness.sent(JoinGroupRequest)


@pytest.mark.parametrize(
    "code",
    [
        ErrorCode.INCONSISTENT_GROUP_PROTOCOL,
        ErrorCode.INVALID_SESSION_TIMEOUT,
        ErrorCode.INVALID_GROUP_ID,
        ErrorCode.GROUP_AUTHORIZATION_FAILED,
        ErrorCode.GROUP_MAX_SIZE_REACHED,
        ErrorCode.FENCED_INSTANCE_ID,
        ErrorCode.UNSUPPORTED_VERSION,
        ErrorCode.UNKNOWN_SERVER_ERROR,
    ],
)
def test_a_fatal_join_error_fails_the_member(code: ErrorCode) -> None:
    harness = classic("range")
    join_error(harness, code)
    error = harness.only(Fail).error
    assert isinstance(error, KafkaError)
    assert error.code == code
    assert harness(Tick(), after_ms=1_000_000) == []


def test_a_lost_connection_rediscovers_the_coordinator_with_growing_backoff() -> None:
    harness = classic("range")
    for pause in (100, 200, 400, 800, 1_000, 1_000):
        token, _ = harness.sent(JoinGroupRequest)
        harness.lose_connection(token)
        assert harness.effects == [FindCoordinator(pause)]
        harness(CoordinatorFound(), after_ms=pause)


def test_a_refused_coordinator_lookup_fails_the_member() -> None:
    harness = classic("range")
    error = KafkaError(ErrorCode.GROUP_AUTHORIZATION_FAILED)
    assert harness(CoordinatorRefused(error)) == [Fail(error)]


def test_a_response_to_an_earlier_join_is_ignored() -> None:
    harness = classic("range")
    token, _ = harness.sent(JoinGroupRequest)
    harness.lose_connection(token)
    assert harness.answer(token, JoinGroupResponse(generation_id=9, member_id="m")) == []
    assert harness.core.generation == -1


def test_another_protocol_type_or_assignor_is_refused() -> None:
    for kind, name in (("connect", "range"), ("consumer", "mine")):
        harness = classic("range")
        token, _ = harness.sent(JoinGroupRequest)
        harness.answer(
            token,
            JoinGroupResponse(
                generation_id=1, protocol_type=kind, protocol_name=name, leader="x", member_id="m"
            ),
        )
        harness.only(Fail)


# -- leading ---------------------------------------------------------------------------------------


def lead(*, skip: bool = False) -> Harness:
    harness = classic("range")
    if not skip:
        joined(harness, leader="m")
        return harness
    token, _ = harness.sent(JoinGroupRequest)
    harness.answer(
        token,
        JoinGroupResponse(
            generation_id=1,
            protocol_type="consumer",
            protocol_name="range",
            leader="m",
            member_id="m",
            skip_assignment=True,
        ),
    )
    return harness


def test_a_follower_syncs_without_an_assignment() -> None:
    harness = classic("range")
    joined(harness)
    _, request = harness.sent(SyncGroupRequest)
    assert (request.generation_id, request.member_id, request.protocol_name) == (1, "m", "range")
    assert request.assignments == []


def test_the_leader_looks_up_everybodys_topics_and_assigns() -> None:
    harness = lead()
    assert harness.effects == [Describe(frozenset({"t", "u"}))]
    harness(Topics({"t": 3, "u": 1, "other": 5}, {}))
    _, request = harness.sent(SyncGroupRequest)
    found = {e.member_id: decode_assignment(e.assignment) for e in request.assignments}
    assert found == {"m": parts(0, 1), "n": parts(2) | {("u", 0)}}


def test_a_returning_static_leader_skips_the_assignment() -> None:
    harness = lead(skip=True)
    assert harness.sent(SyncGroupRequest)[1].assignments == []


@pytest.mark.parametrize(
    ("after", "again"), [({"t": 3}, False), ({"t": 4}, True), ({"t": 3, "u": 1}, True)]
)
def test_the_leader_rejoins_when_topics_change(after: dict[str, int], again: bool) -> None:
    harness = lead()
    harness(Topics({"t": 3}, {}))
    synced(harness)
    harness(Topics(after, {}))
    assert (
        any(
            isinstance(e, Send) and isinstance(e.request, JoinGroupRequest) for e in harness.effects
        )
        == again
    )


def test_a_follower_does_not_rejoin_when_topics_change() -> None:
    harness = stable()
    assert harness(Topics({"t": 4}, {})) == []


def test_the_leader_heartbeats_while_it_looks_topics_up() -> None:
    harness = lead()
    harness(Tick(), after_ms=3_000)
    harness.sent(HeartbeatRequest)


# -- syncing ---------------------------------------------------------------------------------------


def test_a_sync_response_assigns_its_partitions() -> None:
    harness = classic("range")
    joined(harness)
    synced(harness, 0, 2)
    assert harness.effects == [Assign(parts(0, 2))]
    assert harness.core.commits_as == ("m", 1)


def test_sync_in_another_rebalance_joins_again_with_the_same_id() -> None:
    harness = classic("range")
    joined(harness)
    sync_error(harness, ErrorCode.REBALANCE_IN_PROGRESS)
    assert harness.sent(JoinGroupRequest)[1].member_id == "m"


@pytest.mark.parametrize(
    ("code", "member"), [(ErrorCode.UNKNOWN_MEMBER_ID, ""), (ErrorCode.ILLEGAL_GENERATION, "m")]
)
def test_sync_in_an_old_generation_rejoins(code: ErrorCode, member: str) -> None:
    harness = classic("range")
    joined(harness)
    sync_error(harness, code)
    assert harness.sent(JoinGroupRequest)[1].member_id == member


@pytest.mark.parametrize("code", LOST_COORDINATOR)
def test_sync_at_the_wrong_node_rediscovers_the_coordinator(code: ErrorCode) -> None:
    harness = classic("range")
    joined(harness)
    sync_error(harness, code)
    assert harness.effects == [FindCoordinator(100)]


@pytest.mark.parametrize(
    "code",
    [
        ErrorCode.FENCED_INSTANCE_ID,
        ErrorCode.GROUP_AUTHORIZATION_FAILED,
        ErrorCode.UNKNOWN_SERVER_ERROR,
    ],
)
def test_a_fatal_sync_error_fails_the_member(code: ErrorCode) -> None:
    harness = classic("range")
    joined(harness)
    sync_error(harness, code)
    harness.only(Fail)


def test_another_protocol_in_sync_is_refused() -> None:
    harness = classic("range")
    joined(harness)
    token, _ = harness.sent(SyncGroupRequest)
    harness.answer(token, SyncGroupResponse(protocol_type="consumer", protocol_name="sticky"))
    harness.only(Fail)


def test_a_broken_assignment_is_an_error() -> None:
    harness = classic("range")
    joined(harness)
    token, _ = harness.sent(SyncGroupRequest)
    harness.answer(token, SyncGroupResponse(assignment=b""))
    error = harness.only(Fail).error
    assert isinstance(error, ClientError)
    assert "group 'g': the assignment is damaged" in str(error)


def test_an_assignment_outside_the_subscription_joins_again() -> None:
    harness = classic("range")
    joined(harness)
    token, _ = harness.sent(SyncGroupRequest)
    harness(Subscribed(frozenset({"u"})))
    harness.answer(token, SyncGroupResponse(assignment=encode_assignment(parts(0))))
    assert not harness.has(Assign)
    said = harness.sent(JoinGroupRequest)[1].protocols[0].metadata
    assert decode_subscription(said).topics == ("u",)


# -- heartbeats ------------------------------------------------------------------------------------


def test_heartbeats_come_at_their_interval_one_at_a_time() -> None:
    harness = stable(0)
    assert harness(Tick(), after_ms=2_999) == []
    harness(Tick(), after_ms=1)
    token, request = harness.sent(HeartbeatRequest)
    assert (request.generation_id, request.member_id) == (1, "m")
    assert harness(Tick(), after_ms=60_000) == []
    harness.answer(token, HeartbeatResponse())
    assert harness(Tick(), after_ms=2_999) == []
    harness(Tick(), after_ms=1)
    harness.sent(HeartbeatRequest)


def test_a_rebalance_makes_an_eager_member_revoke_all_partitions_first() -> None:
    harness = stable(0, 1)
    beat(harness, ErrorCode.REBALANCE_IN_PROGRESS)
    assert harness.effects == [Revoke(parts(0, 1))]
    assert harness.core.commits_as == ("m", 1)  # it may still commit
    harness(Tick(), after_ms=3_000)
    token, _ = harness.sent(HeartbeatRequest)  # and stays alive, however long it takes
    harness.answer(token, HeartbeatResponse(error_code=ErrorCode.REBALANCE_IN_PROGRESS))
    assert harness.effects == []
    harness(Released())
    said = decode_subscription(harness.sent(JoinGroupRequest)[1].protocols[0].metadata)
    assert said.owned == ()
    joined(harness, 2)
    synced(harness, 1)
    assert harness.effects == [Assign(parts(1))]


@pytest.mark.parametrize(
    ("code", "member"), [(ErrorCode.UNKNOWN_MEMBER_ID, ""), (ErrorCode.ILLEGAL_GENERATION, "m")]
)
def test_a_member_that_was_dropped_has_lost_its_partitions(code: ErrorCode, member: str) -> None:
    harness = stable(0, 1)
    beat(harness, code)
    assert harness.effects[0] == Lose(parts(0, 1))
    assert harness.sent(JoinGroupRequest)[1].member_id == member
    assert harness.core.commits_as == ("", -1)


def test_a_member_dropped_during_a_revocation_rejoins_when_it_finishes() -> None:
    harness = stable(0, 1)
    beat(harness, ErrorCode.REBALANCE_IN_PROGRESS)
    beat(harness, ErrorCode.UNKNOWN_MEMBER_ID)
    assert harness.effects == [Lose(parts(0, 1))]
    harness(Released())
    assert harness.sent(JoinGroupRequest)[1].member_id == ""


@pytest.mark.parametrize("code", LOST_COORDINATOR)
def test_a_coordinator_that_moved_is_found_and_the_partitions_stay(code: ErrorCode) -> None:
    harness = stable(0)
    beat(harness, code)
    assert harness.effects == [FindCoordinator(100)]
    harness(CoordinatorFound(), after_ms=100)
    assert harness.sent(HeartbeatRequest)[1].generation_id == 1
    assert harness.core.owned == parts(0)


@pytest.mark.parametrize(
    "code", [ErrorCode.FENCED_INSTANCE_ID, ErrorCode.GROUP_AUTHORIZATION_FAILED]
)
def test_a_fenced_member_reports_an_error(code: ErrorCode) -> None:
    harness = stable(0, instance="i")
    beat(harness, code)
    assert harness.effects[0] == Lose(parts(0))
    harness.only(Fail)


def test_a_late_response_of_an_earlier_generation_is_ignored() -> None:
    harness = stable(0)
    harness(Tick(), after_ms=3_000)
    token, _ = harness.sent(HeartbeatRequest)
    harness(Subscribed(frozenset({"t", "u"})))
    harness(Released())
    joined(harness, 2)
    harness.answer(token, HeartbeatResponse(error_code=ErrorCode.ILLEGAL_GENERATION))
    assert harness.core.phase is Phase.SYNCING
    assert harness.core.generation == 2


# -- cooperative members ---------------------------------------------------------------------------


def test_a_cooperative_member_keeps_its_partitions_and_lists_them_in_its_join() -> None:
    harness = stable(0, 1, strategy="cooperative-sticky")
    beat(harness, ErrorCode.REBALANCE_IN_PROGRESS)
    said = decode_subscription(harness.sent(JoinGroupRequest)[1].protocols[0].metadata)
    assert (sorted(said.owned), said.generation) == (sorted(parts(0, 1)), 1)
    assert not harness.has(Revoke)


def test_a_cooperative_member_revokes_moved_partitions_and_rejoins() -> None:
    harness = stable(0, 1, strategy="cooperative-sticky")
    beat(harness, ErrorCode.REBALANCE_IN_PROGRESS)
    joined(harness, 2)
    synced(harness, 0, 2)
    assert harness.effects == [Revoke(parts(1)), Assign(parts(2))]
    assert harness(Tick(), after_ms=10) == []  # not before that is done
    harness(Released())
    said = decode_subscription(harness.sent(JoinGroupRequest)[1].protocols[0].metadata)
    assert sorted(said.owned) == sorted(parts(0, 2))


def test_a_cooperative_member_revokes_unsubscribed_topics() -> None:
    harness = stable(0, strategy="cooperative-sticky")
    harness(Subscribed(frozenset({"u"})))
    assert harness.effects == [Revoke(parts(0))]
    harness(Released())
    harness.sent(JoinGroupRequest)


def test_losing_the_generation_also_loses_partitions_being_revoked() -> None:
    harness = stable(0, 1, strategy="cooperative-sticky")
    beat(harness, ErrorCode.REBALANCE_IN_PROGRESS)
    joined(harness, 2)
    synced(harness, 0)
    beat(harness, ErrorCode.UNKNOWN_MEMBER_ID)
    assert harness.effects == [Lose(parts(0, 1))]


def test_one_eager_assignor_makes_the_member_eager() -> None:
    assert not classic("cooperative-sticky", "range").core.cooperative
    assert classic("cooperative-sticky").core.cooperative


def test_sticky_reports_its_last_assignment_after_revoking_it() -> None:
    harness = stable(0, 1, strategy="sticky")
    beat(harness, ErrorCode.REBALANCE_IN_PROGRESS)
    harness(Released())
    said = decode_subscription(harness.sent(JoinGroupRequest)[1].protocols[0].metadata)
    assert said.owned == ()
    assert decode_sticky(said.user_data) == ((("t", 0), ("t", 1)), 1)


# -- commits and the end ---------------------------------------------------------------------------


def test_commit_errors_are_handled_like_heartbeat_errors() -> None:
    harness = stable(0)
    assert (
        harness(CommitResponseReceived(ErrorCode.ILLEGAL_GENERATION, 0)) == []
    )  # of an earlier generation
    harness(CommitResponseReceived(ErrorCode.UNKNOWN_MEMBER_ID, 1))
    assert harness.effects[0] == Lose(parts(0))
    harness = stable(0)
    harness(CommitResponseReceived(ErrorCode.REBALANCE_IN_PROGRESS, 1))
    assert harness.effects == [Revoke(parts(0))]
    harness = stable(0, instance="i")
    harness(CommitResponseReceived(ErrorCode.FENCED_INSTANCE_ID, 1))
    harness.only(Fail)
    harness = stable(0)
    harness(CommitResponseReceived(ErrorCode.NOT_COORDINATOR, 1))
    harness.only(FindCoordinator)


def test_a_dynamic_member_leaves_a_static_one_stays() -> None:
    harness = stable(0)
    harness(Leave(stay=False))
    assert [each.member_id for each in harness.sent(LeaveGroupRequest)[1].members] == ["m"]
    assert harness(Tick(), after_ms=60_000) == []
    harness = stable(0, instance="i")
    assert harness(Leave(stay=True)) == []


def test_a_static_member_sends_its_instance_id_in_every_request() -> None:
    harness = classic("range", instance="i")
    assert harness.sent(JoinGroupRequest)[1].group_instance_id == "i"
    joined(harness)
    assert harness.sent(SyncGroupRequest)[1].group_instance_id == "i"
    synced(harness, 0)
    harness.wait()
    assert harness.sent(HeartbeatRequest)[1].group_instance_id == "i"
