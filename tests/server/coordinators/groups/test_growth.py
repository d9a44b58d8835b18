"""Limits on growth: unused member ids, empty groups and large loads."""

from barnabas.server.coordinators.groups.classic.issued_member_ids import (
    IssuedMemberId,
    IssuedMemberIds,
)
from barnabas.server.coordinators.groups.classic.timers import SessionTimer
from barnabas.server.coordinators.groups.restart import AT_ONCE
from barnabas.server.coordinators.groups.shard import GROUP_BYTES, NEW_GROUPS_BYTES_MAX
from barnabas.wire.errors import ErrorCode
from tests.server.coordinators.groups.committing import commit
from tests.server.coordinators.groups.harness import Harness


def test_an_id_that_was_given_out_long_ago_is_forgotten_unless_it_is_used() -> None:
    d = Harness()
    used, unused = (d.join().response.member_id for _ in range(2))
    d.join(used)
    d.run(lambda _: d.shard.forget_id(IssuedMemberId("g", used), d.now))
    d.run(lambda _: d.shard.forget_id(IssuedMemberId("g", unused), d.now))
    assert list(d.group().members) == [used]
    assert d.group().pending_ids == {}
    assert d.join(unused).response.error_code == ErrorCode.UNKNOWN_MEMBER_ID


def test_the_oldest_issued_ids_are_evicted() -> None:
    given = IssuedMemberIds(count=2, size=20)
    for number in range(3):
        given.add("g", f"m{number}")
    assert _surplus(given) == ["m0"]
    given.add("g" * 10, "m" * 10)
    assert _surplus(given) == ["m1", "m2"]


def test_many_empty_groups_trigger_an_early_expiry() -> None:
    d = Harness()
    commit(d, 1, group="kept")
    for number in range(NEW_GROUPS_BYTES_MAX // GROUP_BYTES):
        group = f"g{number}"
        member_id = d.join(group=group).response.member_id
        if number:
            d.leave((member_id, None), group=group)
    assert len(d.shard.state.groups) > NEW_GROUPS_BYTES_MAX // GROUP_BYTES
    d.advance(1)
    assert set(d.shard.state.groups) == {"kept", "g0"}, "one has offsets, to one somebody comes"


def test_after_a_load_sessions_restart_in_steps() -> None:
    d = Harness()
    members = d.stable(AT_ONCE + 100)
    d.reload()
    assert len(_sessions(d)) < len(members)
    d.advance(0)
    assert _sessions(d) == set(members)
    d.advance(10_000)
    assert d.group().members == {}


def _surplus(given: IssuedMemberIds) -> list[str]:
    taken = []
    while given.too_many:
        taken.append(given.take_oldest().member_id)
    return taken


def _sessions(d: Harness) -> set[str]:
    return {key.member_id for key in d.timers if isinstance(key, SessionTimer)}
