"""Migration between the protocols, offline and online, in both directions."""

from typing import Any

import pytest

from barnabas.server.coordinators.groups.classic.group import ClassicGroupState
from barnabas.server.coordinators.groups.consumer.embedded import read_assignment
from barnabas.server.coordinators.groups.consumer.member import MemberState
from barnabas.server.coordinators.groups.settings import ConsumerGroupSettings
from barnabas.wire.errors import ErrorCode
from tests.server.coordinators.groups.consumer_harness import ConsumerHarness, World
from tests.server.coordinators.groups.migration_harness import (
    MigrationHarness,
    assignment,
    mixed,
    subscription,
)

# -- offline -------------------------------------------------------------------------------------


def test_an_empty_classic_group_becomes_a_consumer_group() -> None:
    harness = ConsumerHarness()
    [member] = harness.stable()
    harness.leave((member, None))
    before = len(harness.log)
    assert harness.start("a").member_epoch == 2
    assert harness.written(before)[0] == "-GroupMetadata"
    harness.reload()
    assert list(harness.consumers().members) == ["a"]


def test_an_empty_consumer_group_becomes_a_classic_one() -> None:
    harness = ConsumerHarness()
    harness.settle("a")
    harness.beat("a", -1)
    before = len(harness.log)
    [member] = harness.stable()
    assert "-ConsumerGroupMetadata" in harness.written(before)
    assert harness.group().state is ClassicGroupState.STABLE
    harness.reload()
    assert list(harness.group().members) == [member]


def test_a_refused_new_classic_group_leaves_the_consumer_group_there() -> None:
    harness = ConsumerHarness()
    harness.settle("a")
    harness.beat("a", -1)
    harness.refuse = ErrorCode.COORDINATOR_NOT_AVAILABLE
    harness.join()
    assert harness.consumers().epoch == 3


# -- online, up ----------------------------------------------------------------------------------


def test_the_first_member_of_the_new_protocol_converts_the_group() -> None:
    """The generation becomes the group epoch; members are kept as classic members."""
    harness = MigrationHarness()
    harness.classic()
    answer = harness.start("new")
    assert answer.error_code == ErrorCode.NONE
    group = harness.consumers()
    assert group.classics == 2
    assert group.epoch == harness.generation + 1
    assert harness.held(harness.owner) == [0, 1, 2, 3, 4, 5]
    assert set(harness.member(harness.owner).assigned[World.id_of("t")].values()) == {
        harness.generation
    }
    harness.reload()
    assert harness.consumers().members.keys() == {harness.owner, harness.idle, "new"}
    assert harness.consumers().classics == 2


def test_a_version_0_join_uses_its_session_timeout_as_the_sync_deadline() -> None:
    harness = MigrationHarness()
    harness.start("new")
    joined = harness.join(protocols={"range": subscription(["t"])}, version=0, rebalance_ms=-1)
    harness.advance(5_000)
    assert joined.response.member_id in harness.consumers().members


def test_an_upgrade_makes_waiting_members_rejoin() -> None:
    harness = MigrationHarness()
    harness.classic()
    waiting = harness.join(harness.owner, protocols=harness.meta)
    assert not waiting.done
    harness.start("new")
    assert waiting.response is not None
    assert waiting.response.error_code == ErrorCode.REBALANCE_IN_PROGRESS


def test_an_upgrade_during_a_rebalance_leaves_no_partition_without_a_reader() -> None:
    """The static member that causes it reads what the classic one before it read."""
    harness = ConsumerHarness()
    meta = {"range": subscription(["t"])}
    harness.join(instance="i", protocols=meta)
    harness.advance(0)
    assert harness.group().state is ClassicGroupState.COMPLETING
    harness.note("new", harness.start("new", instance_id="i"))
    harness.live("new")
    assert harness.held("new") == [0, 1, 2, 3, 4, 5]


def test_a_refused_upgrade_leaves_requests_waiting() -> None:
    harness = MigrationHarness()
    harness.classic()
    waiting = harness.join(harness.owner, protocols=harness.meta)
    harness.refuse = ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert harness.start("new").error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert not waiting.done
    assert harness.join(harness.idle, protocols=harness.meta).done
    assert waiting.response.error_code == ErrorCode.NONE


@pytest.mark.parametrize(
    ("consumer", "options"),
    [
        (ConsumerGroupSettings(upgrade=False), {}),
        (ConsumerGroupSettings(max_size=1), {}),
        (ConsumerGroupSettings(), {"metadata": b"\0"}),
        (ConsumerGroupSettings(), {"given": assignment({"t": [0]}, b"custom")}),
    ],
    ids=["policy", "size", "malformed", "custom"],
)
def test_a_group_that_cannot_be_upgraded_returns_group_id_not_found(
    consumer: ConsumerGroupSettings, options: dict[str, Any]
) -> None:
    harness = MigrationHarness(consumer=consumer)
    harness.classic(**options)
    assert harness.start("new").error_code == ErrorCode.GROUP_ID_NOT_FOUND
    assert harness.group().state is ClassicGroupState.STABLE


def test_classic_members_are_reconciled_through_joins() -> None:
    """Heartbeats say when to join again; SyncGroup brings the assignment."""
    harness = MigrationHarness()
    harness.classic()
    harness.start("new")
    assert harness.heartbeat(harness.owner, harness.generation) == ErrorCode.REBALANCE_IN_PROGRESS
    joined = harness.rejoin(harness.owner, {"t": list(range(6))})
    assert (joined.error_code, joined.leader, joined.members) == (0, "", [])
    assert (joined.protocol_type, joined.protocol_name) == ("consumer", "range")
    assert joined.generation_id == harness.generation  # it has to give up some first
    assert harness.assigned(harness.sync(harness.owner, joined.generation_id)) == {"t": [0, 1]}
    assert harness.member(harness.owner).state is MemberState.UNREVOKED
    assert harness.heartbeat(harness.owner, harness.generation) == ErrorCode.REBALANCE_IN_PROGRESS
    joined = harness.rejoin(harness.owner, {"t": [0, 1]})
    assert joined.generation_id == harness.consumers().epoch
    assert harness.assigned(harness.sync(harness.owner, joined.generation_id)) == {"t": [0, 1]}
    assert harness.heartbeat(harness.owner, joined.generation_id) == ErrorCode.NONE
    joined = harness.rejoin(harness.idle, {})
    assert len(harness.assigned(harness.sync(harness.idle, joined.generation_id))["t"]) == 2
    harness.live("new")
    assert len(harness.held("new")) == 2


def test_a_classic_member_waits_for_partitions_that_others_still_own() -> None:
    harness = MigrationHarness()
    harness.classic()
    harness.start("new")
    joined = harness.rejoin(harness.idle, {})
    harness.sync(harness.idle, joined.generation_id)
    assert harness.member(harness.idle).state is MemberState.UNRELEASED
    assert harness.heartbeat(harness.idle, joined.generation_id) == ErrorCode.NONE
    harness.rejoin(harness.owner, {"t": list(range(6))})
    harness.rejoin(harness.owner, {"t": [0, 1]})
    assert harness.heartbeat(harness.idle, joined.generation_id) == ErrorCode.REBALANCE_IN_PROGRESS


def test_errors_of_classic_members() -> None:
    """22 for another epoch, 25 for a member of the new protocol or none, 23 for other protocols."""
    harness = MigrationHarness()
    harness.classic()
    harness.start("new")
    assert harness.heartbeat(harness.owner, 99) == ErrorCode.ILLEGAL_GENERATION
    assert harness.heartbeat("new", harness.member("new").epoch) == ErrorCode.UNKNOWN_MEMBER_ID
    assert harness.heartbeat("nobody", 1) == ErrorCode.UNKNOWN_MEMBER_ID
    sync = harness.sync(harness.owner, harness.generation, protocol="other").response
    assert sync.error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    sync = harness.sync(harness.owner, harness.generation).response
    assert sync.error_code == ErrorCode.REBALANCE_IN_PROGRESS
    other = harness.join(protocols={"magic": subscription(["t"])}).response
    assert other.error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    broken = harness.join(harness.owner, protocols={"range": b"\0"}).response
    assert (broken.error_code, broken.member_id) == (ErrorCode.UNKNOWN_SERVER_ERROR, "")


def test_a_new_classic_member_is_given_an_id_first() -> None:
    harness = MigrationHarness()
    harness.classic()
    harness.start("new")
    first = harness.join(protocols=harness.meta).response
    assert first.error_code == ErrorCode.MEMBER_ID_REQUIRED
    assert (
        harness.join(first.member_id, protocols=harness.meta).response.error_code == ErrorCode.NONE
    )
    assert harness.consumers().classics == 3


def test_no_classic_member_where_migration_is_disabled() -> None:
    harness = ConsumerHarness(
        consumer=ConsumerGroupSettings(mixed=False, upgrade=False, downgrade=False)
    )
    harness.settle("a")
    joined = harness.join("x", protocols={"range": subscription(["t"])}).response
    assert joined.error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL


def test_a_classic_member_that_does_not_join_again_in_time_is_fenced() -> None:
    harness = MigrationHarness()
    harness.classic()
    harness.start("new")
    for _ in range(6):
        harness.heartbeat(harness.owner, harness.generation)
        harness.heartbeat(harness.idle, harness.generation)
        harness.live("new", rounds=1)
        harness.advance(5_001)
    assert list(harness.consumers().members) == ["new"]


def test_a_classic_member_that_does_not_sync_in_time_is_fenced() -> None:
    harness = MigrationHarness()
    harness.classic()
    harness.start("new")
    joined = harness.rejoin(harness.idle, {})
    for _ in range(6):
        harness.heartbeat(harness.idle, joined.generation_id)
        harness.live("new", rounds=1)
        harness.advance(5_001)
    assert harness.idle not in harness.consumers().members


def test_a_classic_member_becomes_one_of_the_new_protocol() -> None:
    """A rolling restart of static members: the same instance, another protocol."""
    harness = MigrationHarness()
    harness.classic()
    harness.start("new")
    joined = harness.join(instance="i", protocols=harness.meta).response
    assert joined.error_code == ErrorCode.NONE
    answer = harness.start("fresh", instance_id="i")
    assert answer.error_code == ErrorCode.NONE
    assert harness.member("fresh").classic is None
    assert harness.consumers().static_ids == {"i": "fresh"}
    assert joined.member_id not in harness.consumers().members


# -- online, down --------------------------------------------------------------------------------


def test_the_group_downgrades_when_its_last_kip_848_member_leaves() -> None:
    harness = mixed()
    epoch = harness.consumers().epoch
    before = len(harness.log)
    harness.beat("new", -1)
    assert harness.written(before)[-1] == "GroupMetadata"
    assert harness.written(before)[-2] == "-ConsumerGroupMetadata"
    group = harness.group()
    assert (group.generation, list(group.members)) == (epoch, [harness.owner, harness.idle])
    assert group.state is ClassicGroupState.PREPARING
    one = harness.join(harness.owner, protocols=harness.meta)
    harness.join(harness.idle, protocols=harness.meta)
    assert one.response.generation_id == epoch + 1


def test_a_downgrade_assigns_no_partition_twice() -> None:
    """A member that was about to get a partition must rejoin first."""
    harness = MigrationHarness()
    harness.classic()
    harness.note("new", harness.start("new"))
    joined = harness.rejoin(harness.idle, {})
    assert harness.member(harness.idle).state is MemberState.UNRELEASED
    assert joined.generation_id == harness.consumers().epoch
    harness.beat("new", -1)  # the owner still has everything
    sync = harness.sync(harness.idle, joined.generation_id).response
    assert (sync.error_code, sync.assignment) == (ErrorCode.REBALANCE_IN_PROGRESS, b"")


@pytest.mark.parametrize("crash", [False, True])
def test_an_upgrade_soon_after_a_downgrade_assigns_no_partition_twice(crash: bool) -> None:
    """The owner has missed both changes, and still reads the first new member's target."""
    harness = MigrationHarness()
    harness.classic()
    harness.start("new")
    harness.beat("new", -1)
    if crash:
        harness.reload()
    harness.start("newer")
    assert (harness.held(harness.owner), harness.held("newer")) == ([0, 1, 2, 3, 4, 5], [])
    harness.rejoin(harness.owner, {})
    harness.beat("newer", owned={})
    assert len(harness.held("newer")) == 2


def test_a_downgraded_group_knows_all_protocols_of_its_members() -> None:
    harness = MigrationHarness()
    both = {"range": subscription(["t"]), "roundrobin": subscription(["t"])}
    harness.classic()
    harness.note("new", harness.start("new"))
    for member in (harness.owner, harness.idle):
        harness.join(member, protocols=both)
    harness.beat("new", -1)
    other = harness.join(protocols={"roundrobin": subscription(["t"])}).response
    assert other.error_code == ErrorCode.MEMBER_ID_REQUIRED
    harness.reload()
    assert len(harness.group().subscribed or ()) == 1
    assert harness.group().is_subscribed("t")


def test_a_downgrade_cut_short_by_a_crash_still_rebalances() -> None:
    """The log has only the downgrade, so the last new member's partitions are unassigned."""
    harness = mixed()
    harness.beat("new", -1)
    harness.reload()
    assert (
        harness.heartbeat(harness.owner, harness.group().generation)
        == ErrorCode.REBALANCE_IN_PROGRESS
    )
    joined = [
        harness.join(each, protocols={"range": subscription(["t"])})
        for each in (harness.owner, harness.idle)
    ]
    generation = joined[0].response.generation_id
    harness.sync(harness.owner, generation, {harness.owner: assignment({"t": [0]})})
    harness.reload()
    assert harness.group().state is ClassicGroupState.STABLE, "once is enough"


def test_a_refused_downgrade_leaves_the_consumer_group_there() -> None:
    harness = mixed()
    epoch = harness.consumers().epoch
    harness.refuse = ErrorCode.COORDINATOR_NOT_AVAILABLE
    harness.beat("new", -1)
    assert harness.consumers().epoch == epoch
    harness.beat("new", -1)
    assert list(harness.group().members) == [harness.owner, harness.idle]
    assert harness.group().state is ClassicGroupState.PREPARING


def test_the_group_downgrades_when_its_last_kip_848_member_is_fenced() -> None:
    harness = mixed()
    for _ in range(5):
        harness.advance(9_500)
        for member in (harness.owner, harness.idle):
            if harness.shard.state.consumer("g") is not None:
                harness.heartbeat(member, harness.member(member).epoch)
    assert harness.group().state is ClassicGroupState.PREPARING


def test_no_downgrade_where_it_is_disabled() -> None:
    harness = mixed(consumer=ConsumerGroupSettings(downgrade=False, assignment_ms=0))
    harness.beat("new", -1)
    assert harness.consumers().classics == 2


def test_no_downgrade_to_a_group_that_would_be_too_large() -> None:
    harness = mixed()
    harness.shard.state.settings = ConsumerHarness(max_size=1).settings
    harness.beat("new", -1)
    assert harness.consumers().classics == 2


def test_a_static_member_replaced_by_a_classic_one_downgrades_the_group() -> None:
    """No rebalance while the assignment is up to date: the newcomer takes over what was there."""
    harness = ConsumerHarness()
    harness.settle("a", instance_id="i")
    harness.beat("a", -2, instance_id="i")
    joined = harness.join(instance="i", protocols={"range": subscription(["t"])}).response
    assert joined.error_code == ErrorCode.NONE
    group = harness.group()
    assert group.static_ids == {"i": joined.member_id}
    assert (group.state, joined.generation_id) == (ClassicGroupState.STABLE, group.generation)
    sync = harness.sync(joined.member_id, joined.generation_id, instance="i").response
    found = read_assignment(bytes(sync.assignment))
    assert [list(each.partitions) for each in found.assigned_partitions] == [[0, 1, 2, 3, 4, 5]]
    harness.advance(0)
    assert group.state is ClassicGroupState.STABLE
    harness.reload()
    assert list(harness.group().members) == [joined.member_id]


def test_a_downgrade_with_a_stale_assignment_rebalances() -> None:
    harness = ConsumerHarness()
    harness.settle("a", instance_id="i")
    harness.beat("a", -2, instance_id="i")
    harness.join(instance="i", protocols={"range": subscription(["u"])})
    harness.advance(0)
    assert harness.group().state is ClassicGroupState.PREPARING


def test_a_static_member_that_downgrades_the_group_gets_no_unreleased_partition() -> None:
    """Its predecessor was still waiting for a revocation, so all members must rejoin."""
    harness = MigrationHarness()
    harness.classic()
    harness.start("s", instance_id="i")
    assert harness.member("s").state is MemberState.UNRELEASED
    epoch = harness.consumers().assignment_epoch
    joined = harness.join(instance="i", protocols=harness.meta).response
    assert (joined.error_code, joined.generation_id) == (ErrorCode.NONE, epoch)
    sync = harness.sync(joined.member_id, joined.generation_id, instance="i").response
    assert (bool(sync.error_code), sync.assignment) == (True, b"")
    assert harness.group().state is ClassicGroupState.PREPARING


def test_a_member_waiting_for_a_static_member_that_downgrades_is_not_forgotten() -> None:
    """What the newcomer is not to have any more gets another reader."""
    harness = ConsumerHarness()
    harness.settle("s", instance_id="i")
    meta = {"range": subscription(["t"])}
    waits = harness.join(protocols=meta).response.member_id
    generation = harness.join(waits, protocols=meta).response.generation_id
    harness.sync(waits, generation)
    assert harness.member(waits).state is MemberState.UNRELEASED
    assert harness.join(instance="i", protocols=meta).response.error_code == ErrorCode.NONE
    assert harness.heartbeat(waits, harness.group().generation) == ErrorCode.REBALANCE_IN_PROGRESS


def test_members_of_both_protocols_leave_by_leave_group() -> None:
    """LeaveGroup names members of either kind; an administrator removes by instance."""
    harness = mixed()
    harness.start("s", instance_id="i")
    codes = harness.leave((harness.owner, None), ("", "i"), ("x", None), ("", "none"), ("y", "i"))
    assert codes == [0, 0, 25, 25, 82]
    assert harness.consumers().members.keys() == {harness.idle, "new"}
