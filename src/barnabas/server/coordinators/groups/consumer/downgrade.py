"""Online downgrade of a consumer group that has only classic members left (KIP-848)."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from barnabas.server.coordinators.core.effects import Effects, Now
from barnabas.server.coordinators.groups.classic.group import ClassicGroup, ClassicGroupState
from barnabas.server.coordinators.groups.classic.member import ClassicMember, Protocol
from barnabas.server.coordinators.groups.classic.rebalance import prepare
from barnabas.server.coordinators.groups.classic.records import write_generation
from barnabas.server.coordinators.groups.classic.timers import SessionTimer
from barnabas.server.coordinators.groups.consumer.embedded import version_of, write_assignment
from barnabas.server.coordinators.groups.consumer.group import CONSUMER, ConsumerGroup
from barnabas.server.coordinators.groups.consumer.member import ConsumerMember, Partitions, in_order
from barnabas.server.coordinators.groups.consumer.records import write_group_tombstones
from barnabas.server.coordinators.groups.consumer.timers import cancel_timers
from barnabas.wire.errors import ProtocolError

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.state import GroupsState


def may_downgrade(
    state: GroupsState,
    group: ConsumerGroup,
    leaving: Sequence[ConsumerMember],
    joining: int = 0,
) -> bool:
    """Whether the group becomes classic when these members leave.

    `joining` is the number of classic members that replace them.
    """
    left = len(group.members) - len(leaving) + joining
    return (
        group.only_classics_without(leaving)
        and left > 0
        and state.settings.consumer.downgrade
        and left <= state.settings.max_size
    )


def downgrade(
    state: GroupsState,
    group: ConsumerGroup,
    leaving: Sequence[ConsumerMember],
    effects: Effects,
    now: Now,
    *,
    joining: ConsumerMember | None = None,
    rebalance: bool = True,
) -> None:
    """Replace the consumer group with a classic group whose generation is the current group epoch.

    `joining` is a classic member that replaces the leaving static member and takes over its
    assignment. Its records are already in `effects`.

    With `rebalance`, the members must rejoin. Until they do, each is assigned every partition that
    it may still be using, so that another upgrade cannot give those partitions to other members.
    Without `rebalance`, each member is assigned its target.

    The group in memory keeps all protocols of each member. Its record has only the selected
    protocol.
    """
    gone = {member.member_id for member in leaving}
    places = {
        each: joining.member_id if joining is not None and each in gone else each
        for each in group.members
    }
    write_group_tombstones(effects, group.group_id, places.values(), group.resolved)
    classic = ClassicGroup(group.group_id, now.wall)
    classic.generation, classic.protocol_type = group.epoch, CONSUMER
    staying = [member for member in group.members.values() if member.member_id not in gone]
    for member in [*staying, *([joining] if joining is not None else [])]:
        classic.add(_classic(member))
        timer = SessionTimer(group.group_id, member.member_id)
        effects.set_timer(
            timer, now.monotonic + classic.members[member.member_id].session_timeout_ms
        )
    classic.protocol = classic.select_protocol()
    classic.note_subscriptions()
    sources = {new: old for old, new in places.items()}
    for member_id, each in classic.members.items():
        source = sources[member_id]
        theirs = _held(group.members[source]) if rebalance else group.target_of(source)
        classic.assign(each, _assignment(state, each.metadata(classic.protocol), theirs))
    classic.move_to(ClassicGroupState.STABLE, now.wall)
    write_generation(
        effects, classic, {m.member_id: m.assignment for m in classic.members.values()}
    )
    state.downgraded = effects.records[-1], classic
    for member_id in group.members:
        cancel_timers(effects, group.group_id, member_id)
    if rebalance:
        prepare(state, classic, effects, now)


def _classic(member: ConsumerMember) -> ClassicMember:
    assert member.classic is not None
    protocols = tuple(Protocol(p.name, p.metadata) for p in member.classic.protocols)
    return ClassicMember(
        member.member_id,
        member.instance_id,
        member.client_id,
        member.client_host,
        member.rebalance_timeout_ms,
        member.classic.session_timeout_ms,
        protocols,
    )


def _held(member: ConsumerMember) -> Partitions:
    """The partitions that a member owns or is still revoking."""
    return {
        topic: in_order([*member.assigned.get(topic, ()), *member.revoking.get(topic, ())])
        for topic in dict.fromkeys([*member.assigned, *member.revoking])
    }


def _assignment(state: GroupsState, subscription: bytes, partitions: Partitions) -> bytes:
    """Encode an assignment in the version of the member's subscription."""
    try:
        version = version_of(subscription)
    except ProtocolError:
        version = 0
    return write_assignment(state.topics, partitions, version)
