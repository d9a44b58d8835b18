"""ConsumerGroupHeartbeat: one test for each rule."""

from typing import Any

import pytest

from barnabas.server.coordinators.groups.consumer.group import GroupState
from barnabas.server.coordinators.groups.consumer.member import LEFT_TEMPORARILY, MemberState
from barnabas.server.coordinators.groups.settings import ConsumerGroupSettings
from barnabas.wire.errors import ErrorCode
from tests.server.coordinators.groups.consumer_harness import ConsumerHarness, World

INVALID = ErrorCode.INVALID_REQUEST
FIRST: dict[str, Any] = {
    "subscribed_topic_names": ["t"],
    "rebalance_timeout_ms": 30_000,
    "owned": {},
}


@pytest.mark.parametrize(
    ("member", "epoch", "fields", "code"),
    [
        ("", 0, FIRST, INVALID),
        ("", 1, {"version": 0}, INVALID),
        ("", -1, {"version": 0}, INVALID),
        ("m", 0, {**FIRST, "group": ""}, INVALID),
        ("m", 0, {**FIRST, "instance_id": ""}, INVALID),
        ("m", 0, {**FIRST, "rack_id": ""}, INVALID),
        ("m", 0, {**FIRST, "rebalance_timeout_ms": -1}, INVALID),
        ("m", 0, {**FIRST, "owned": {"t": [0]}}, INVALID),
        ("m", 0, {**FIRST, "owned": None}, INVALID),
        ("m", 0, {**FIRST, "subscribed_topic_names": None}, INVALID),
        ("m", -2, {}, INVALID),
        ("m", -3, {}, INVALID),
        ("m", 0, {**FIRST, "server_assignor": "magic"}, ErrorCode.UNSUPPORTED_ASSIGNOR),
        ("m", 0, {**FIRST, "subscribed_topic_regex": "("}, ErrorCode.INVALID_REGULAR_EXPRESSION),
        (
            "m",
            0,
            {**FIRST, "subscribed_topic_regex": "(?=a)"},
            ErrorCode.INVALID_REGULAR_EXPRESSION,
        ),
    ],
)
def test_request_checks(member: str, epoch: int, fields: dict[str, Any], code: ErrorCode) -> None:
    """Request checks; nothing is written."""
    harness = ConsumerHarness()
    assert harness.error(member, epoch, **fields) == code
    assert not harness.log


def test_version_0_gives_an_id_to_a_member_without_one() -> None:
    harness = ConsumerHarness()
    assert harness.beat("", 0, version=0, **FIRST).member_id == "id0"


def test_the_first_member_gets_all_partitions_in_epoch_2() -> None:
    """A new group starts at epoch 1: its first bump, and so the first member epoch, is 2."""
    harness = ConsumerHarness()
    answer = harness.start("a")
    assert (answer.member_epoch, answer.heartbeat_interval_ms) == (2, 5_000)
    assert harness.named(answer) == {"t": [0, 1, 2, 3, 4, 5]}
    assert harness.consumers().state is GroupState.STABLE
    assert harness.written(0) == [
        "ConsumerGroupMemberMetadata",
        "ConsumerGroupMetadata",
        "ConsumerGroupTargetAssignmentMember",
        "ConsumerGroupTargetAssignmentMetadata",
        "ConsumerGroupCurrentMemberAssignment",
    ]


def test_an_unchanged_heartbeat_writes_nothing_and_gets_no_assignment() -> None:
    """Null fields mean unchanged. The assignment is sent only on a change or a full request."""
    harness = ConsumerHarness()
    harness.start("a")
    before = len(harness.log)
    assert harness.beat("a").assignment is None
    full = harness.beat("a", subscribed_topic_names=["t"], rebalance_timeout_ms=30_000, owned={})
    assert harness.named(full) == {"t": [0, 1, 2, 3, 4, 5]}
    assert len(harness.log) == before


def test_a_second_member_gets_its_share_after_the_first_gave_it_up() -> None:
    """Reconciliation: revoke first; epochs never exceed the target's."""
    harness = ConsumerHarness()
    harness.note("a", harness.start("a"))
    joined = harness.start("b")
    assert (joined.member_epoch, harness.named(joined)) == (3, {})
    assert harness.member("b").state is MemberState.UNRELEASED
    reported = harness.beat("a", owned={"t": range(6)})
    assert (reported.member_epoch, harness.named(reported)) == (2, {"t": [0, 1, 2]})
    assert harness.member("a").state is MemberState.UNREVOKED
    assert harness.consumers().state is GroupState.RECONCILING
    assert harness.beat("b", owned={}).assignment is None  # still with the first one
    done = harness.beat("a", owned={"t": [0, 1, 2]})
    assert done.member_epoch == 3
    assert harness.named(harness.beat("b", owned={})) == {"t": [3, 4, 5]}
    assert harness.consumers().state is GroupState.STABLE


def test_omitting_owned_partitions_does_not_release_them() -> None:
    harness = ConsumerHarness()
    harness.start("a")
    harness.start("b")
    harness.beat("a", owned={"t": range(6)})
    assert harness.beat("a").member_epoch == 2
    assert harness.member("a").state is MemberState.UNREVOKED


def test_kept_partitions_keep_their_epoch_and_added_ones_get_the_target_s() -> None:
    """KIP-1251: assignment epochs of partitions."""
    harness = ConsumerHarness()
    harness.settle("a", "b")
    harness.beat("b", -1)
    harness.live("a")
    epochs = harness.member("a").assigned[World.id_of("t")]
    assert epochs == {0: 2, 1: 2, 2: 2, 3: 4, 4: 4, 5: 4}


@pytest.mark.parametrize(("epoch", "owned"), [(9, {}), (1, {"t": [0]}), (2, {"t": [5]}), (2, None)])
def test_an_epoch_that_is_not_the_member_s_is_fenced(epoch: int, owned: Any) -> None:
    """Fencing; the previous epoch only with no more than is assigned."""
    harness = ConsumerHarness()
    harness.settle("a", "b")
    assert (harness.member("a").epoch, harness.member("a").previous_epoch) == (3, 2)
    assert harness.error("a", epoch, owned=owned) == ErrorCode.FENCED_MEMBER_EPOCH


def test_the_previous_epoch_is_accepted_if_no_extra_partitions_are_owned() -> None:
    """The member lost a response."""
    harness = ConsumerHarness()
    harness.settle("a", "b")
    assert harness.beat("a", 2, owned={"t": [0, 1]}).member_epoch == 3


def test_leaving_bumps_the_group_and_frees_the_partitions() -> None:
    harness = ConsumerHarness()
    harness.settle("a", "b")
    before = len(harness.log)
    answer = harness.beat("b", -1)
    assert (answer.member_id, answer.member_epoch) == ("b", -1)
    assert harness.written(before) == [
        "-ConsumerGroupCurrentMemberAssignment",
        "-ConsumerGroupTargetAssignmentMember",
        "-ConsumerGroupMemberMetadata",
        "ConsumerGroupMetadata",
    ]
    assert harness.consumers().epoch == 4
    harness.live("a")
    assert harness.held("a") == [0, 1, 2, 3, 4, 5]


def test_unknown_groups_and_members() -> None:
    """69 for a group that is not there or of another kind, 25 for a member."""
    harness = ConsumerHarness()
    assert harness.error("m", 1) == ErrorCode.GROUP_ID_NOT_FOUND
    assert harness.error("m", -1) == ErrorCode.GROUP_ID_NOT_FOUND
    harness.start("a")
    assert harness.error("m", 1) == ErrorCode.UNKNOWN_MEMBER_ID
    assert harness.error("m", -1) == ErrorCode.UNKNOWN_MEMBER_ID


def test_a_group_of_another_type_is_not_found() -> None:
    harness = ConsumerHarness()
    harness.new_member(kind="connect", group="w")
    assert harness.error("m", 0, **FIRST, group="w") == ErrorCode.GROUP_ID_NOT_FOUND


def test_a_full_group_accepts_only_its_members() -> None:
    harness = ConsumerHarness(consumer=ConsumerGroupSettings(max_size=1))
    harness.start("a")
    assert harness.start("b").error_code == ErrorCode.GROUP_MAX_SIZE_REACHED
    assert harness.start("a").error_code == ErrorCode.NONE


# -- static members ------------------------------------------------------------------------------


def test_a_static_member_that_left_temporarily_keeps_its_assignment() -> None:
    """Epoch -2: the assignment is kept; its epochs are 0 (4.3); a new id takes it over."""
    harness = ConsumerHarness()
    harness.settle("a", instance_id="i")
    harness.settle("b")
    harness.live("a", "b")
    before = len(harness.log)
    assert harness.beat("a", LEFT_TEMPORARILY, instance_id="i").member_epoch == LEFT_TEMPORARILY
    assert harness.written(before) == ["ConsumerGroupCurrentMemberAssignment"]
    assert set(harness.member("a").assigned[World.id_of("t")].values()) == {0}
    group_epoch = harness.consumers().epoch
    before = len(harness.log)
    answer = harness.start("a2", instance_id="i")
    assert harness.named(answer) == {"t": [0, 1, 2]}
    assert harness.consumers().epoch == group_epoch
    assert harness.written(before)[:6] == [
        "-ConsumerGroupCurrentMemberAssignment",
        "-ConsumerGroupTargetAssignmentMember",
        "-ConsumerGroupMemberMetadata",
        "ConsumerGroupMemberMetadata",
        "ConsumerGroupTargetAssignmentMember",
        "ConsumerGroupCurrentMemberAssignment",
    ]
    assert harness.error("a", 3, instance_id="i") == ErrorCode.FENCED_INSTANCE_ID


def test_joining_with_an_instance_id_in_use_fails_as_unreleased() -> None:
    harness = ConsumerHarness()
    harness.settle("a", instance_id="i")
    assert harness.start("a2", instance_id="i").error_code == ErrorCode.UNRELEASED_INSTANCE_ID


def test_an_unknown_instance_is_refused() -> None:
    harness = ConsumerHarness()
    harness.settle("a")
    assert harness.error("a", 2, instance_id="i") == ErrorCode.UNKNOWN_MEMBER_ID


def test_a_static_member_that_does_not_rejoin_is_fenced() -> None:
    harness = ConsumerHarness()
    harness.settle("a", instance_id="i")
    harness.beat("a", LEFT_TEMPORARILY, instance_id="i")
    harness.advance(45_001)
    assert not harness.consumers().members


# -- deadlines -----------------------------------------------------------------------------------


def test_a_silent_member_is_fenced_when_its_session_ends() -> None:
    harness = ConsumerHarness()
    harness.settle("a", "b")
    harness.advance(30_000)
    harness.live("a")
    harness.advance(15_001)
    assert list(harness.consumers().members) == ["a"]


def test_a_member_that_does_not_revoke_in_time_is_fenced() -> None:
    """The rebalance time-out of the member."""
    harness = ConsumerHarness()
    harness.settle("a")
    harness.start("b")
    harness.beat("a", owned={"t": range(6)})
    for _ in range(6):
        harness.advance(5_001)
        harness.error("a", owned={"t": range(6)})
        harness.live("b", rounds=1)
    assert list(harness.consumers().members) == ["b"]
    assert harness.held("b") == [0, 1, 2, 3, 4, 5]


def test_a_temporary_leave_cancels_the_revocation_deadline() -> None:
    """After a load, too: Kafka then takes it out after its rebalance time-out."""
    harness = ConsumerHarness()
    harness.settle("a", instance_id="i")
    harness.start("b")
    harness.beat("a", instance_id="i", owned={"t": range(6)})
    assert harness.member("a").state is MemberState.UNREVOKED
    harness.beat("a", LEFT_TEMPORARILY, instance_id="i")
    harness.reload()
    harness.advance(44_999)
    assert "a" in harness.consumers().members
    harness.advance(1)
    assert "a" not in harness.consumers().members


def test_fencing_is_retried_after_a_failed_write() -> None:
    """Its partitions must not be lost because there were too few replicas at that moment."""
    harness = ConsumerHarness()
    harness.settle("a")
    for _ in range(3):
        harness.refuse = ErrorCode.COORDINATOR_NOT_AVAILABLE
        harness.advance(45_499)
        assert list(harness.consumers().members) == ["a"]
        harness.reload()
    harness.refuse = ErrorCode.COORDINATOR_NOT_AVAILABLE
    harness.advance(45_500)
    assert not harness.consumers().members


def test_a_heartbeat_whose_write_fails_restarts_the_session() -> None:
    harness = ConsumerHarness()
    harness.settle("a")
    harness.advance(40_000)
    harness.topic("t", 8)
    harness.refuse = ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert harness.error("a", owned={"t": range(6)}) == ErrorCode.COORDINATOR_NOT_AVAILABLE
    harness.advance(44_999)
    assert harness.consumers().members
    harness.advance(1)
    assert not harness.consumers().members


def test_deadlines_restart_after_a_load() -> None:
    harness = ConsumerHarness()
    harness.settle("a")
    harness.start("b")
    harness.beat("a", owned={"t": range(6)})
    harness.advance(29_000)
    harness.reload()
    harness.advance(29_000)
    assert set(harness.consumers().members) == {"a", "b"}
    harness.advance(1_001)
    assert set(harness.consumers().members) == {"b"}


# -- epochs of groups ----------------------------------------------------------------------------


def test_changed_topics_bump_the_group_with_the_next_heartbeat() -> None:
    """Partitions added, topic created, topic deleted: the metadata hash is another one."""
    harness = ConsumerHarness()
    harness.settle("a", topics=["t", "later"])
    assert harness.consumers().epoch == 2
    harness.topic("t", 8)
    assert harness.named(harness.beat("a", owned={"t": range(6)})) == {"t": list(range(8))}
    harness.topic("later", 1)
    harness.beat("a", owned={"t": range(8)})
    assert harness.held("a", "later") == [0]
    harness.topic("t", None)
    harness.live("a")
    assert (harness.held("a"), harness.held("a", "later")) == ([], [0])
    assert harness.consumers().epoch == 5


def test_unsubscribed_topics_do_not_bump_the_epoch() -> None:
    harness = ConsumerHarness()
    harness.settle("a")
    harness.topic("other", 3)
    harness.live("a")
    assert harness.consumers().epoch == 2


def test_another_subscription_bumps_the_group_and_revokes() -> None:
    harness = ConsumerHarness({"t": 2, "u": 2})
    harness.settle("a", topics=["t", "u"])
    answer = harness.beat("a", subscribed_topic_names=["u"], owned={"t": [0, 1], "u": [0, 1]})
    assert harness.named(answer) == {"u": [0, 1]}
    assert harness.consumers().epoch == 3


def test_an_assignment_is_kept_for_its_interval() -> None:
    """KIP-1263: a member that joins meanwhile waits in the current assignment epoch."""
    harness = ConsumerHarness(consumer=ConsumerGroupSettings())
    harness.start("a")
    harness.advance(999)
    answer = harness.start("b")
    assert (answer.member_epoch, harness.named(answer)) == (2, {})
    assert harness.consumers().state is GroupState.ASSIGNING
    assert harness.consumers().assignment_epoch == 2
    harness.advance(1)
    harness.beat("b", owned={})
    assert harness.consumers().assignment_epoch == 3


def test_the_group_config_overrides_the_assignment_interval() -> None:
    harness = ConsumerHarness(consumer=ConsumerGroupSettings())
    harness.configs["g"] = {"consumer.assignment.interval.ms": 0}
    harness.start("a")
    harness.start("b")
    assert harness.consumers().assignment_epoch == 3


def test_the_group_config_overrides_session_timeout_and_heartbeat_interval() -> None:
    harness = ConsumerHarness()
    harness.configs["g"] = {
        "consumer.session.timeout.ms": 50_000,
        "consumer.heartbeat.interval.ms": 7_000,
    }
    assert harness.start("a").heartbeat_interval_ms == 7_000
    harness.advance(49_999)
    assert harness.consumers().members
    harness.advance(2)
    assert not harness.consumers().members


def test_the_assignor_that_most_members_prefer() -> None:
    harness = ConsumerHarness({"t": 4, "u": 3})
    for member in "abc":
        harness.start(member, ["t", "u"], server_assignor="range" if member != "a" else "uniform")
    harness.live(*"abc")
    assert [harness.held(m) for m in "abc"] == [[0, 1], [2], [3]]
    assert [harness.held(m, "u") for m in "abc"] == [[0], [1], [2]]


def test_a_restarted_member_rejoins_with_its_former_assignment() -> None:
    """Epoch 0 of a known member is a rejoin."""
    harness = ConsumerHarness()
    harness.settle("a", "b")
    answer = harness.start("a")
    assert (answer.member_epoch, harness.named(answer)) == (3, {"t": [0, 1, 2]})


def test_an_unknown_member_state_fences_the_member_until_it_rejoins() -> None:
    harness = ConsumerHarness()
    harness.settle("a")
    group = harness.consumers()
    group.put(harness.member("a")._replace(state=MemberState(7), previous_epoch=1))
    assert harness.error("a", owned={"t": range(6)}) == ErrorCode.FENCED_MEMBER_EPOCH
    assert harness.start("a").error_code == ErrorCode.NONE


def test_a_refused_write_leaves_no_group() -> None:
    harness = ConsumerHarness()
    harness.refuse = ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert harness.start("a").error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert harness.shard.state.consumer("g") is None


def test_a_reloaded_group_is_the_same() -> None:
    harness = ConsumerHarness({"t": 6, "u": 3})
    harness.settle("a", "b", topics=["t", "u"], rack_id="r", server_assignor="range")
    harness.start("c", ["u"], instance_id="i")
    harness.beat("a", owned=harness.owned["a"])
    before = harness.consumers()
    harness.reload()
    after = harness.consumers()
    assert after.members == before.members
    assert (after.epoch, after.metadata_hash) == (before.epoch, before.metadata_hash)
    assert after.targets.of == before.targets.of
    assert after.assignment_epoch == before.assignment_epoch
    assert after.assignment_ms == before.assignment_ms
    assert after.names == before.names
    assert after.static_ids == before.static_ids
    for topic, count in harness.world.topics.items():
        for number in range(count):
            topic_id = World.id_of(topic)
            assert after.is_free(topic_id, number) == before.is_free(topic_id, number)
