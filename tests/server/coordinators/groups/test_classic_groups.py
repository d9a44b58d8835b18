"""Classic groups, rule by rule."""

import pytest

from barnabas.server.coordinators.groups.classic.group import ClassicGroupState
from barnabas.wire.errors import ErrorCode
from tests.server.coordinators.groups.harness import Harness, codes

# -- joining -------------------------------------------------------------------------------------


def test_a_dynamic_member_rejoins_with_its_assigned_id() -> None:
    d = Harness()
    first = d.join(client="app").response
    assert first.error_code == ErrorCode.MEMBER_ID_REQUIRED
    assert first.member_id == "app-id0"
    assert d.group().members == {}
    second = d.join("app-id0", client="app")
    d.advance(0)
    assert second.response.error_code == ErrorCode.NONE
    assert second.response.generation_id == 1
    assert second.response.leader == second.response.member_id == "app-id0"
    assert [m.member_id for m in second.response.members] == ["app-id0"]
    assert second.response.protocol_name == "range"


def test_before_version_4_a_member_joins_without_an_id() -> None:
    d = Harness()
    ticket = d.join(version=3)
    d.advance(0)
    assert ticket.response.error_code == ErrorCode.NONE


def test_an_id_that_is_not_used_expires_with_its_session() -> None:
    d = Harness()
    ticket = d.join()
    d.advance(10_000)
    assert d.group().pending_ids == {}
    late = d.join(ticket.response.member_id)
    assert codes(late) == [ErrorCode.UNKNOWN_MEMBER_ID]


@pytest.mark.parametrize("session_ms", [5_999, 1_800_001])
def test_session_timeouts_have_bounds(session_ms: int) -> None:
    assert codes(Harness().join(session_ms=session_ms)) == [ErrorCode.INVALID_SESSION_TIMEOUT]


def test_a_member_of_an_unknown_group_is_unknown() -> None:
    d = Harness()
    assert codes(d.join("somebody")) == [ErrorCode.UNKNOWN_MEMBER_ID]
    assert d.heartbeat("somebody", 1) == ErrorCode.UNKNOWN_MEMBER_ID
    assert codes(d.sync("somebody", 1)) == [ErrorCode.UNKNOWN_MEMBER_ID]
    assert d.leave(("somebody", None)) == [ErrorCode.UNKNOWN_MEMBER_ID]


def test_inconsistent_group_protocols_are_refused() -> None:
    d = Harness()
    assert (
        codes(d.join(protocols={}), d.join(kind="")) == [ErrorCode.INCONSISTENT_GROUP_PROTOCOL] * 2
    )
    d.stable()
    assert (
        codes(d.join(kind="connect"), d.join(protocols={"other": b""}))
        == [ErrorCode.INCONSISTENT_GROUP_PROTOCOL] * 2
    )


def test_the_protocol_with_most_votes_among_those_common_to_all_is_taken() -> None:
    d = Harness(initial_rebalance_delay_ms=1_000)
    options = [
        {"a": b"", "b": b"1", "c": b""},
        {"b": b"2", "a": b""},
        {"b": b"3", "a": b"", "c": b""},
    ]
    tickets = [d.new_member(protocols=each)[1] for each in options]
    d.advance(60_000)
    assert {ticket.response.protocol_name for ticket in tickets} == {"b"}
    assert [m.metadata for m in tickets[0].response.members] == [b"1", b"2", b"3"]


def test_a_full_group_refuses_new_members() -> None:
    d = Harness(max_size=2)
    d.stable(2)
    full = d.join()
    assert codes(full) == [ErrorCode.GROUP_MAX_SIZE_REACHED]
    assert full.response.member_id == ""


def test_the_first_rebalance_waits_while_members_keep_coming() -> None:
    d = Harness(initial_rebalance_delay_ms=3_000)
    _, first = d.new_member(rebalance_ms=10_000)
    d.advance(2_000)
    _, second = d.new_member(rebalance_ms=10_000)
    d.advance(1_000)
    assert not first.done
    d.advance(3_000)
    assert (first.response.generation_id, second.response.generation_id) == (1, 1)
    assert len(first.response.members) == 2
    assert second.response.members == []


def test_the_first_rebalance_waits_no_longer_than_the_rebalance_timeout() -> None:
    d = Harness(initial_rebalance_delay_ms=3_000)
    tickets = [d.new_member(rebalance_ms=8_000)[1]]
    for _ in range(7):
        d.advance(1_000)
        tickets.append(d.new_member(rebalance_ms=8_000)[1])
    d.advance(1_000)
    assert all(ticket.done for ticket in tickets)


# -- rebalances ----------------------------------------------------------------------------------


def test_a_new_member_makes_the_others_join_again() -> None:
    d = Harness()
    (leader,) = d.stable()
    member, ticket = d.new_member()
    assert d.group().state is ClassicGroupState.PREPARING
    assert d.heartbeat(leader, 1) == ErrorCode.REBALANCE_IN_PROGRESS
    assert codes(d.sync(leader, 1)) == [ErrorCode.REBALANCE_IN_PROGRESS]
    again = d.join(leader)
    assert again.response.generation_id == ticket.response.generation_id == 2
    assert again.response.leader == leader
    assert {m.member_id for m in again.response.members} == {leader, member}
    assert d.heartbeat(leader, 1) == ErrorCode.ILLEGAL_GENERATION
    assert d.heartbeat(leader, 2) == ErrorCode.NONE


def test_a_member_that_does_not_rejoin_in_time_is_removed() -> None:
    d = Harness()
    leader, other = d.stable(2, session_ms=60_000)
    ticket = d.join(leader, session_ms=60_000)
    d.advance(29_999)
    assert not ticket.done
    d.advance(1)
    assert [m.member_id for m in ticket.response.members] == [leader]
    assert d.heartbeat(other, 2) == ErrorCode.UNKNOWN_MEMBER_ID


def test_a_leader_that_does_not_rejoin_is_replaced() -> None:
    d = Harness()
    leader, other = d.stable(2, session_ms=60_000)
    d.new_member(session_ms=60_000)
    ticket = d.join(other, session_ms=60_000)
    d.advance(30_000)
    assert leader not in d.group().members
    assert ticket.response.leader in d.group().members


def test_a_member_that_does_not_sync_is_removed() -> None:
    d = Harness()
    leader, other = d.stable(2, session_ms=60_000)
    d.join(leader, session_ms=60_000)
    d.join(other, session_ms=60_000)
    d.sync(leader, d.group().generation, {})
    d.advance(30_000)
    assert list(d.group().members) == [leader]
    assert d.group().state is ClassicGroupState.PREPARING


def test_a_second_rebalance_fails_waiting_sync_requests() -> None:
    d = Harness()
    leader, other = d.stable(2)
    d.join(leader)
    d.join(other)
    waiting = d.sync(other, d.group().generation)
    assert not waiting.done
    d.new_member()
    assert codes(waiting) == [ErrorCode.REBALANCE_IN_PROGRESS]


def test_a_repeated_join_returns_the_current_generation() -> None:
    d = Harness()
    leader, other = d.stable(2)
    generation = d.group().generation
    same = d.join(other)
    assert same.response.generation_id == generation
    assert same.response.members == []
    assert d.group().state is ClassicGroupState.STABLE
    d.join(other, protocols={"range": b"other topics"})
    assert d.group().state is ClassicGroupState.PREPARING
    d.join(leader)
    assert d.group().state is ClassicGroupState.COMPLETING
    twice = d.join(leader)
    assert twice.response.generation_id == generation + 1
    assert len(twice.response.members) == 2
    assert d.group().state is ClassicGroupState.COMPLETING


def test_a_rejoining_leader_triggers_a_rebalance() -> None:
    d = Harness()
    (leader,) = d.stable()
    assert d.join(leader).response.generation_id == 2


def test_members_without_an_assignment_get_an_empty_one() -> None:
    d = Harness()
    leader, other = d.stable(2)
    d.join(leader)
    d.join(other)
    waiting = d.sync(other, d.group().generation)
    d.sync(leader, d.group().generation, {leader: b"all"})
    assert waiting.response.assignment == b""
    assert codes(waiting) == [ErrorCode.NONE]


def test_sync_checks_generation_and_protocol() -> None:
    d = Harness()
    (leader,) = d.stable()
    assert codes(d.sync(leader, 0), d.sync(leader, 1, protocol="sticky")) == [
        ErrorCode.ILLEGAL_GENERATION,
        ErrorCode.INCONSISTENT_GROUP_PROTOCOL,
    ]
    assert d.sync(leader, 1).response.assignment == leader.encode()


def test_an_assignment_that_the_log_refuses_starts_another_rebalance() -> None:
    d = Harness()
    leader, other = d.stable(2)
    d.join(leader)
    d.join(other)
    waiting = d.sync(other, d.group().generation)
    d.refuse = ErrorCode.UNKNOWN_SERVER_ERROR
    ticket = d.sync(leader, d.group().generation, {leader: b"x"})
    assert codes(ticket, waiting) == [ErrorCode.UNKNOWN_SERVER_ERROR] * 2
    assert d.group().state is ClassicGroupState.PREPARING


def test_a_new_group_that_the_log_refuses_is_forgotten() -> None:
    d = Harness()
    d.refuse = ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert codes(d.join()) == [ErrorCode.COORDINATOR_NOT_AVAILABLE]
    assert d.shard.state.groups == {}


# -- staying and leaving -------------------------------------------------------------------------


def test_heartbeats_keep_a_session() -> None:
    d = Harness()
    (leader,) = d.stable()
    for _ in range(5):
        d.advance(9_000)
        assert d.heartbeat(leader, 1) == ErrorCode.NONE
    d.advance(10_000)
    assert d.heartbeat(leader, 1) == ErrorCode.UNKNOWN_MEMBER_ID


def test_a_group_is_empty_after_its_last_member_leaves_and_after_a_reload() -> None:
    d = Harness()
    (leader,) = d.stable()
    assert d.leave((leader, None)) == [ErrorCode.NONE]
    assert (d.group().state, d.group().generation) == (ClassicGroupState.EMPTY, 2)
    d.reload()
    assert (d.group().state, d.group().generation) == (ClassicGroupState.EMPTY, 2)
    assert codes(d.join(leader)) == [ErrorCode.UNKNOWN_MEMBER_ID]


def test_leaving_starts_a_rebalance() -> None:
    d = Harness()
    leader, other = d.stable(2)
    assert d.leave((other, None), ("nobody", None)) == [
        ErrorCode.NONE,
        ErrorCode.UNKNOWN_MEMBER_ID,
    ]
    assert d.heartbeat(leader, d.group().generation) == ErrorCode.REBALANCE_IN_PROGRESS


def test_removing_a_member_fails_its_waiting_request() -> None:
    d = Harness()
    leader, other = d.stable(2)
    waiting = d.join(other, protocols={"range": b"x"})
    assert not waiting.done
    d.leave((other, None))
    assert codes(waiting) == [ErrorCode.UNKNOWN_MEMBER_ID]
    assert d.join(leader).done


def test_a_pending_member_may_leave() -> None:
    d = Harness()
    (leader,) = d.stable()
    pending = d.join().response.member_id
    again = d.join(leader)
    assert not again.done, "somebody is on the way"
    assert d.leave((pending, None)) == [ErrorCode.NONE]
    assert again.done


def test_a_new_member_whose_client_is_gone_does_not_block_for_ever() -> None:
    d = Harness()
    (leader,) = d.stable(session_ms=1_000_000, rebalance_ms=1_000_000)
    member, _ = d.new_member(session_ms=1_000_000, rebalance_ms=1_000_000)
    d.advance(300_000)
    assert member not in d.group().members
    assert d.join(leader, session_ms=1_000_000).done


# -- static members ------------------------------------------------------------------------------


def static_pair(d: Harness) -> tuple[str, str]:
    """Two static members, a and b, in a stable group: their ids, the leader's first."""
    one = d.join(instance="a")
    two = d.join(instance="b")
    d.advance(0)
    if not two.done or one.response.generation_id != two.response.generation_id:
        one = d.join(one.response.member_id, instance="a")
    leader, other = one.response.member_id, two.response.member_id
    generation = d.group().generation
    d.sync(other, generation, instance="b")
    d.sync(leader, generation, {leader: b"A", other: b"B"}, instance="a")
    assert d.group().state is ClassicGroupState.STABLE
    return leader, other


def test_a_rejoining_static_member_keeps_its_assignment_without_a_rebalance() -> None:
    d = Harness()
    leader, other = static_pair(d)
    generation = d.group().generation
    back = d.join(instance="b").response
    assert (back.error_code, back.generation_id) == (ErrorCode.NONE, generation)
    assert back.member_id != other
    assert d.sync(back.member_id, generation, instance="b").response.assignment == b"B"
    assert d.heartbeat(other, generation, instance="b") == ErrorCode.FENCED_INSTANCE_ID
    assert d.heartbeat(leader, generation, instance="a") == ErrorCode.NONE
    d.reload()
    assert d.heartbeat(back.member_id, generation, instance="b") == ErrorCode.NONE


def test_a_static_member_keeps_its_old_id_when_writing_the_new_one_fails() -> None:
    d = Harness()
    leader, other = static_pair(d)
    generation = d.group().generation
    d.refuse = ErrorCode.COORDINATOR_NOT_AVAILABLE
    for instance in ("a", "b"):
        d.refuse = ErrorCode.COORDINATOR_NOT_AVAILABLE
        back = d.join(instance=instance, protocols={"range": b"meta", "new": b""})
        assert codes(back) == [ErrorCode.COORDINATOR_NOT_AVAILABLE]
    assert set(d.group().members) == {leader, other}
    assert d.group().leader_id == leader
    assert d.heartbeat(other, generation, instance="b") == ErrorCode.NONE
    assert d.sync(other, generation, instance="b").response.assignment == b"B"
    assert codes(d.join(instance="c", protocols={"new": b""})) == [
        ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    ]
    back = d.join(instance="b")
    assert codes(back) == [ErrorCode.NONE]
    d.reload()
    assert set(d.group().members) == {leader, back.response.member_id}


def test_a_rejoining_static_leader_need_not_assign() -> None:
    d = Harness()
    leader, _ = static_pair(d)
    back = d.join(instance="a").response
    assert back.skip_assignment
    assert back.leader == back.member_id
    assert len(back.members) == 2
    old = d.join(instance="a", version=8).response
    assert not old.skip_assignment
    assert old.leader == back.member_id != old.member_id
    assert old.members == []
    assert leader not in d.group().members


def test_a_static_member_with_another_protocol_causes_a_rebalance() -> None:
    d = Harness()
    static_pair(d)
    d.join(instance="b", protocols={"sticky": b"", "range": b""})
    assert d.group().state is ClassicGroupState.STABLE
    d.leave(("", "a"))
    assert d.group().state is ClassicGroupState.PREPARING


def test_a_waiting_request_of_the_old_member_id_is_fenced() -> None:
    d = Harness()
    _, other = static_pair(d)
    waiting = d.join(other, instance="b", protocols={"range": b"new"})
    assert not waiting.done
    d.join(instance="b")
    assert codes(waiting) == [ErrorCode.FENCED_INSTANCE_ID]
    assert codes(d.join(other, instance="b")) == [ErrorCode.FENCED_INSTANCE_ID]
    assert codes(d.join("x", instance="unknown")) == [ErrorCode.UNKNOWN_MEMBER_ID]


def test_static_members_stay_when_they_miss_a_rebalance() -> None:
    d = Harness()
    leader, other = static_pair(d)
    ticket = d.join(leader, instance="a", rebalance_ms=5_000)
    d.heartbeat(other, d.group().generation, instance="b")
    d.advance(9_000)
    d.heartbeat(other, d.group().generation, instance="b")
    d.advance(9_000)
    d.heartbeat(other, d.group().generation, instance="b")
    d.advance(9_000)
    d.heartbeat(other, d.group().generation, instance="b")
    d.advance(9_000)
    assert ticket.done
    assert set(d.group().members) == {leader, other}


def test_an_administrator_removes_a_static_member_by_its_instance() -> None:
    d = Harness()
    _, other = static_pair(d)
    assert d.leave(("", "b"), ("", "c"), ("x", "a")) == [
        ErrorCode.NONE,
        ErrorCode.UNKNOWN_MEMBER_ID,
        ErrorCode.FENCED_INSTANCE_ID,
    ]
    assert other not in d.group().members


# -- the log -------------------------------------------------------------------------------------


def test_a_reload_keeps_a_group_stable_and_restarts_its_sessions() -> None:
    d = Harness()
    leader, other = d.stable(2)
    generation = d.group().generation
    before = d.group()
    d.advance(9_000)
    d.reload()
    after = d.group()
    assert after.state is ClassicGroupState.STABLE
    assert (after.generation, after.protocol, after.leader_id) == (generation, "range", leader)
    assert list(after.members) == list(before.members)
    d.advance(9_999)
    assert d.heartbeat(leader, generation) == ErrorCode.NONE
    assert d.sync(other, generation).response.assignment == other.encode()
    d.advance(10_001)
    assert d.group().state is ClassicGroupState.EMPTY


def test_a_rebalance_under_way_is_forgotten_by_a_reload() -> None:
    d = Harness()
    (leader,) = d.stable()
    d.new_member()
    d.reload()
    assert d.heartbeat(leader, 1) == ErrorCode.NONE


def test_a_group_that_is_too_large_after_a_reload_has_to_shrink() -> None:
    d = Harness()
    d.stable(3)
    d.settings = type(d.settings)(max_size=2, initial_rebalance_delay_ms=0)
    d.reload()
    assert d.group().state is ClassicGroupState.PREPARING
    members = list(d.group().members)
    tickets = [d.join(each) for each in members]
    assert codes(*[p for p in tickets if p.done and p.response.error_code]) == [
        ErrorCode.GROUP_MAX_SIZE_REACHED
    ]


def test_unload_returns_all_waiting_requests() -> None:
    d = Harness()
    leader, other = d.stable(2)
    joining = d.join(other, protocols={"range": b"x"})
    assert d.shard.unload() == [joining]
    assert d.shard.unload() == []
    assert leader in d.group().members
