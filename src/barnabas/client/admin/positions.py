"""Reads the offsets of groups and partitions, for lags and resets."""

from collections.abc import Iterable

from barnabas.client.admin.basic import BasicAdmin
from barnabas.client.admin.data_loss import partial_results
from barnabas.wire.partitions import TopicPartition

Offsets = dict[TopicPartition, int]


async def is_share_group(admin: BasicAdmin, group: str) -> bool:
    """Whether `group` is a share group. A group that does not exist is not one."""
    return group in await partial_results(admin.describe_share_groups([group]))


async def committed_offsets(admin: BasicAdmin, group: str, *, share: bool | None = None) -> Offsets:
    """Return a group's committed offsets, or a share group's start offsets.

    If `share` is None, the type of the group is looked up.
    """
    if share or (share is None and await is_share_group(admin, group)):
        starts = (await admin.list_share_group_offsets([group]))[group]
        return {n: at.start_offset for n, at in starts.items() if at.start_offset is not None}
    found = (await admin.list_consumer_group_offsets([group]))[group]
    return {name: at.offset for name, at in sorted(found.items()) if at is not None}


async def have_leaders(admin: BasicAdmin, topics: Iterable[str]) -> dict[TopicPartition, bool]:
    """Return whether each partition has a leader. Unknown topics are left out.

    An offset request for a partition without a leader would wait until its timeout.
    """
    found = (await partial_results(admin.describe_topics(sorted(set(topics))))).values()
    return {(t.name, p.partition): p.leader >= 0 for t in found for p in t.partitions}


async def available_offsets(
    admin: BasicAdmin,
    names: Iterable[TopicPartition],
    spec: int,
    timeout_ms: int | None,
    *,
    stable: bool = False,
) -> Offsets:
    """Return the offsets at a time or an `OffsetSpec`. Partitions that fail are left out."""
    wanted = dict.fromkeys(names, spec)
    call = admin.list_offsets(wanted, read_committed=stable, timeout_ms=timeout_ms)
    return {name: at.offset for name, at in (await partial_results(call)).items()}
