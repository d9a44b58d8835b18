"""Compares a shard's incremental memory count with a recount. Drift would end in false refusals."""

from barnabas.server.coordinators.groups.classic.group import ClassicGroup
from barnabas.server.coordinators.groups.consumer.member import client_bytes_of
from barnabas.server.coordinators.groups.memory_accounting import GroupMemory
from barnabas.server.coordinators.groups.offsets.table import OffsetTable
from barnabas.server.coordinators.groups.state import GroupsState


def check_weights(state: GroupsState) -> None:
    """Of members and of offsets."""
    weights, table = GroupMemory(), OffsetTable()
    for group_id, group in state.groups.items():
        weights.note(group_id, group)
        if isinstance(group, ClassicGroup):
            assert group._members_bytes == sum(m.client_bytes for m in group.members.values())
            continue
        members = group.members.values()
        assert group.client_bytes == sum(map(client_bytes_of, members))
        assert group.targets.total == sum(group.targets.sizes.values())
        held = sum(len(p) for m in members for p in (*m.assigned.values(), *m.revoking.values()))
        assert group._entries == held + sum(len(each.topics) for each in group.resolved.values())
    for group_id in state.offsets.group_ids():
        for topic, partitions in state.offsets.of_group(group_id).items():
            for partition, committed in partitions.items():
                table.put((group_id, topic, partition), committed)
    for producer_id, pending in state.offsets._pending.items():
        for place, committed in pending.items():
            table.put_pending(producer_id, place, committed)
    for kept, fresh in (
        (state.weights.account, weights.account),
        (state.offsets.account, table.account),
    ):
        assert (kept.total, kept.excess) == (fresh.total, fresh.excess)
