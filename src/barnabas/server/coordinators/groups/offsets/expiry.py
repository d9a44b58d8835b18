"""Expiry of offsets and of empty groups."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.server.coordinators.core.allowance import text_bytes
from barnabas.server.coordinators.core.effects import Effects, Now
from barnabas.server.coordinators.groups.records.offset_commit_key import OffsetCommitKey
from barnabas.wire.share_tags import REDRIVE_GROUP_PREFIX

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.offsets.table import Committed
    from barnabas.server.coordinators.groups.state import AnyGroup, GroupsState
    from barnabas.wire.partitions import TopicIdPartition

SCANNED_AT_ONCE: Final = 10_000
"""How many groups and offsets one call of `expire` scans. They take a few milliseconds."""
TOMBSTONES_AT_ONCE: Final = 1_000
"""The most offset tombstones that one call of `expire` writes.

The call may exceed this limit with the tombstones that delete the last group that it scans.
"""


class ScanPosition(NamedTuple):
    """Where an expiry scan resumes.

    `group` is an index into `GroupsState.groups`. `kept` is how many offsets of that group were
    already scanned and not deleted.
    """

    group: int = 0
    kept: int = 0


class Released(NamedTuple):
    """The overdue offsets that need not be kept (`coordinators/kept_offsets.py`).

    They are those below their partition's offset in `log_starts`, and those of `groups`.
    """

    log_starts: Mapping[TopicIdPartition, int] = {}
    groups: Collection[str] = ()


def overdue_offsets(
    state: GroupsState, group_id: str, now: Now
) -> Iterator[tuple[str, int, int, int]]:
    """Yield the topic, the partition, the time of last use and the metadata's size of each."""
    if (group := state.groups.get(group_id)) is not None:
        for topic, partition, committed in _offsets(state, group_id, 0):
            if not group.is_subscribed(topic) and _expired(state, group, committed, now):
                since = group.offset_age_begins(committed.commit_ms) or 0
                yield topic, partition, since, text_bytes(committed.metadata)


def expire(
    state: GroupsState, now: Now, begin: ScanPosition, released: Released
) -> tuple[Effects, ScanPosition | None]:
    """Write tombstones for expired offsets and groups, scanning from the position `begin`.

    Returns the effects and the position to resume at, which is None when the scan is complete.
    Changes between two calls shift the positions, so an offset may be scanned twice, or be missed
    until the next scan.
    """
    effects = Effects()
    effects.divisible = True
    names = list(state.groups)
    scanned, kept = 0, begin.kept
    for at in range(begin.group, len(names)):
        budget = min(SCANNED_AT_ONCE - scanned, TOMBSTONES_AT_ONCE - len(effects.records))
        if budget <= 0:
            return effects, ScanPosition(at, kept)
        group = state.groups[names[at]]
        offsets = islice(_offsets(state, group.group_id, kept), budget)
        seen, expired = _expire_some(state, group, offsets, now, released, effects)
        scanned += 1 + seen
        held = state.offsets.count_of(group.group_id)
        if kept + seen < held:
            return effects, ScanPosition(at, kept + seen - expired)
        pending = state.offsets.holds_pending(group.group_id)
        if expired == held and not pending and group.may_expire:
            group.write_tombstones(effects)
        kept = 0
    return effects, None


def _offsets(state: GroupsState, group_id: str, skip: int) -> Iterator[tuple[str, int, Committed]]:
    for topic, partitions in state.offsets.of_group(group_id).items():
        if skip >= len(partitions):
            skip -= len(partitions)
            continue
        for partition, committed in islice(partitions.items(), skip, None):
            yield topic, partition, committed
        skip = 0


def _expire_some(
    state: GroupsState,
    group: AnyGroup,
    offsets: Iterable[tuple[str, int, Committed]],
    now: Now,
    released: Released,
    effects: Effects,
) -> tuple[int, int]:
    """Write tombstones for the expired ones among `offsets`. Returns (scanned, expired) counts."""
    seen = expired = 0
    for topic, partition, committed in offsets:
        seen += 1
        if (
            not group.is_subscribed(topic)
            and _expired(state, group, committed, now)
            and (
                group.group_id in released.groups
                or not _is_kept(state, topic, partition, committed, released)
            )
            and not state.offsets.unstable(group.group_id, topic, partition)
        ):
            expired += 1
            effects.write(OffsetCommitKey(group.group_id, topic, partition), None)
    return seen, expired


def _is_kept(
    state: GroupsState, name: str, index: int, committed: Committed, released: Released
) -> bool:
    """Whether an overdue offset may still point to a record. A commit's own expiry time wins."""
    if not state.settings.keeps_offsets or committed.expire_ms >= 0:
        return False
    topic = state.topics.by_name(name)
    return topic is not None and committed.offset >= released.log_starts.get(
        (topic.topic_id, index), 0
    )


def _expired(state: GroupsState, group: AnyGroup, committed: Committed, now: Now) -> bool:
    since = group.offset_age_begins(committed.commit_ms)
    if since is None or group.group_id.startswith(REDRIVE_GROUP_PREFIX):
        return False
    wall = now.wall - now.held_back
    if committed.expire_ms >= 0:
        return wall >= committed.expire_ms
    return wall - since >= state.settings.offsets_retention_ms
