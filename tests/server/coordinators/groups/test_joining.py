"""The memory of members that join with large metadata and disconnect is bounded."""

from barnabas.server.coordinators.core.effects import Effects
from barnabas.server.coordinators.groups.classic.joining import (
    MEMBER_BYTES,
    SMALL_MEMBER_BYTES,
    JoiningMembers,
)
from barnabas.wire.errors import ErrorCode
from tests.server.coordinators.groups.harness import FakeTicket, Harness

OLD = 3
"""A version of JoinGroup that needs no id."""


def harness(size: int, *, delay_ms: int = 3_000) -> Harness:
    d = Harness(initial_rebalance_delay_ms=delay_ms)
    d.shard.state.joining = JoiningMembers(size)
    return d


def old_join(d: Harness, size: int, *, gone: bool = False, group: str = "g") -> FakeTicket:
    """Join, then evict members over the limit, as the node does."""
    protocols = {"range": bytes(size)}
    ticket = d.join(group=group, protocols=protocols, version=OLD, connected=lambda: not gone)
    put_out(d)
    return ticket


def put_out(d: Harness) -> None:
    def forget(_: FakeTicket) -> Effects:
        assert surplus is not None
        return d.shard.forget_member(*surplus, d.now)

    while surplus := d.shard.state.joining.evict_one():
        d.run(forget)


def test_disconnected_members_are_evicted_first() -> None:
    d = harness(100_000)
    waits = old_join(d, 30_000)
    for _ in range(10):
        old_join(d, 20_000, gone=True)
    members = list(d.group().members.values())
    assert [len(each.metadata("range")) for each in members] == [30_000, *[20_000] * 3]
    assert not waits.done
    d.advance(6_000)  # newcomers prolong the first rebalance
    assert waits.response.error_code == ErrorCode.NONE


def test_connected_members_are_evicted_only_if_large() -> None:
    d = harness(100_000)
    little = [old_join(d, 1_000) for _ in range(5)]
    much = [old_join(d, SMALL_MEMBER_BYTES) for _ in range(10)]
    assert not any(each.done for each in little)
    gone = [each.response.error_code for each in much if each.done]
    assert gone == [ErrorCode.UNKNOWN_MEMBER_ID] * 6
    assert [each.done for each in much] == [True] * 6 + [False] * 4, "the oldest"
    for _ in range(100):
        little.append(old_join(d, 0))
    assert not any(each.done for each in little), "each costs less than its connection"


def test_a_member_stops_counting_after_sync() -> None:
    d = harness(10 * MEMBER_BYTES, delay_ms=0)
    members = d.stable(20, connected=lambda: False)
    put_out(d)
    assert set(d.group().members) == set(members)
    assert d.shard.state.joining.held == 0


def test_a_member_stops_counting_when_it_leaves_or_is_replaced() -> None:
    d = harness(1 << 20)
    joining = d.shard.state.joining
    member_id, _ = d.new_member()
    for _ in range(3):
        d.join(instance="i")
    d.leave((member_id, None), ("", "i"))
    assert not d.group().members
    assert joining.held == 0


def test_protocol_names_are_freed_when_their_members_leave() -> None:
    d = harness(1 << 20)
    for number in range(10):
        ticket = d.join(protocols={f"p{number}": b"", "range": b""}, version=OLD)
        (member_id,) = d.group().members
        d.leave((member_id, None))
        assert ticket.done
    assert not d.group()._supporters
