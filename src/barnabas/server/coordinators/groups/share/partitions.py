"""Tracks which partitions of a share group have state in the share coordinator.

That state is in another log, often on another node, so it cannot change atomically with the group.
Each change therefore has two records in the group: the intent, written before the request to the
share coordinator, and the result, written after it. `server/share/offsets.py` sends the requests.

| Function             | Effect on the group's `StatePartitions`           |
|----------------------|---------------------------------------------------|
| `write_initializing` | Adds new partitions to `initializing`             |
| `write_initialized`  | Moves them from `initializing` to `initialized`   |
| `begin_deletion`     | Moves a topic from both of those to `deleting`    |
| `write_deleted`      | Removes the topic from `deleting`                 |

So the share coordinator never has state that the group does not list, even after a crash. A
partition is assigned only once it is in `initialized`.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from barnabas.server.coordinators.groups.share import records
from barnabas.server.coordinators.groups.share.group import (
    NOTHING,
    Assignment,
    ShareGroup,
    StatePartitions,
    find_group,
)
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.server.coordinators.core.effects import Effects
    from barnabas.server.coordinators.groups.state import GroupsState


def write_initializing(
    state: GroupsState,
    group: ShareGroup,
    wanted: Assignment,
    effects: Effects,
    awaited: Iterable[bytes] = (),
) -> None:
    """Record the `wanted` partitions that have no state yet as initialising.

    Topics that were deleted are dropped from the group's list.

    `awaited` has the topics that were created after the group subscribed to them. Such a topic must
    be delivered from offset 0, which is where partitions that are added to an initialised topic
    start. So the topic is recorded as initialised with no partitions, and all its partitions count
    as added, even after a change of coordinator.

    Raises `KafkaError` at the memory limit.
    """
    old = group.partitions
    topics = {t: state.topics.by_id(t) for t in (*old.topic_ids, *wanted)}
    names = {topic_id: facts.name for topic_id, facts in topics.items() if facts is not None}
    new = StatePartitions(
        names,
        _only(_plus(old.initializing, _minus(wanted, old.initialized)), names),
        _only(_plus(old.initialized, dict.fromkeys(awaited, frozenset())), names),
        frozenset(old.deleting & (names.keys() - wanted.keys())),
    )
    if new[1:] != old[1:]:
        known = bool(old.initialized)
        state.offsets.account.allowance.admit(new.weight - old.weight, 0, known=known)
        records.write_partitions(effects, group.group_id, new)


def write_initialized(
    state: GroupsState, group_id: str, done: Assignment, effects: Effects
) -> None:
    """Record that the share coordinator has initialised these partitions."""
    old = find_group(state, group_id).partitions
    left = _minus(old.initializing, done)
    if left != old.initializing:
        initialized = _plus(old.initialized, _minus(old.initializing, left))
        new = old._replace(initializing=left, initialized=initialized)
        records.write_partitions(effects, group_id, new)


def begin_reset(
    state: GroupsState,
    group_id: str,
    wanted: Assignment,
    effects: Effects,
    *,
    only_new: bool = False,
) -> int:
    """Record the intent to reset an empty group's start offsets. The group is created if needed.

    Returns the state epoch to send to the share coordinator, which is the new group epoch. With
    `only_new`, the partitions have no start offsets yet, so the group may have members.
    """
    group = (find_group if only_new else _empty_group)(state, group_id, create=True)
    records.write_epoch(effects, group_id, group.epoch + 1, group.metadata_hash)
    write_initializing(state, group, wanted, effects)
    return group.epoch + 1


def begin_deletion(
    state: GroupsState, group_id: str, topic_ids: Iterable[bytes] | None, effects: Effects
) -> list[bytes]:
    """Mark these topics of an empty group for deletion, or all its topics if `topic_ids` is None.

    Returns the marked topics. Topics that the group does not know are left out.
    """
    old = _empty_group(state, group_id, create=False).partitions
    doomed = set(old.topic_ids)
    if topic_ids is not None:
        doomed.intersection_update(topic_ids)
    if not doomed <= old.deleting:
        kept = old.names.keys() - doomed
        initializing, initialized = _only(old.initializing, kept), _only(old.initialized, kept)
        new = StatePartitions(old.names, initializing, initialized, old.deleting | doomed)
        records.write_partitions(effects, group_id, new)
    return sorted(doomed)


def write_deleted(
    state: GroupsState, group_id: str, topic_ids: Iterable[bytes], effects: Effects
) -> None:
    """Record that the share coordinator has deleted the state of these topics."""
    old = find_group(state, group_id).partitions
    left = old.deleting.difference(topic_ids)
    if left != old.deleting:
        records.write_partitions(effects, group_id, old._replace(deleting=left))


def _empty_group(state: GroupsState, group_id: str, *, create: bool) -> ShareGroup:
    group = find_group(state, group_id, create=create)
    if group.members:
        raise KafkaError(ErrorCode.NON_EMPTY_GROUP, "The group has members; stop them first.")
    return group


def _plus(one: Assignment, other: Assignment) -> Assignment:
    return {**one, **{topic: each | one.get(topic, each) for topic, each in other.items()}}


def _minus(one: Assignment, other: Assignment) -> Assignment:
    left = {topic: each.difference(other.get(topic, ())) for topic, each in one.items()}
    return {topic: each for topic, each in left.items() if each}


def _only(assignment: Assignment, topic_ids: Iterable[bytes]) -> Assignment:
    return {topic: assignment[topic] for topic in topic_ids if topic in assignment} or NOTHING
