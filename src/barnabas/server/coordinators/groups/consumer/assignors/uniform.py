"""The uniform assignor: it balances partitions evenly, and moves as few as that allows."""

from collections.abc import Iterable, Mapping, Sequence
from typing import TypeAlias

from barnabas.server.coordinators.groups.consumer.assignors.heterogeneous import (
    assign_heterogeneous,
)
from barnabas.server.coordinators.groups.consumer.assignors.spec import Assignment, GroupSpec
from barnabas.server.coordinators.groups.consumer.member import Partitions
from barnabas.server.coordinators.groups.consumer.target_assignment import Targets

_Parts: TypeAlias = dict[bytes, tuple[int, ...]]

_Runs: TypeAlias = list[tuple[bytes, tuple[int, ...]]]
"""Unassigned partitions as (topic id, partitions), in the order in which they are handed out."""


def assign_uniform(group: GroupSpec) -> Assignment:
    """Share partitions evenly; use `assign_heterogeneous` if the subscriptions differ."""
    if not group.members:
        return {}
    return _assign_homogeneous(group) if group.alike else assign_heterogeneous(group)


def _assign_homogeneous(group: GroupSpec) -> Assignment:
    topics = next(iter(group.members.values())).topics
    targets = Targets()
    for member_id, spec in group.members.items():
        targets.put(member_id, spec.target)
    changes = share_evenly(targets.of, targets, topics, group.partitions)
    return {**targets.of, **changes} if topics else {}


def share_evenly(
    member_ids: Iterable[str],
    targets: Targets,
    topics: Sequence[bytes],
    partitions: Mapping[bytes, int],
) -> Assignment:
    """Spread the topics' partitions evenly over the members, and return the targets that change.

    All members must subscribe to exactly these topics. A member that is not in `targets` is new.
    Each member keeps its partitions up to its quota, and the rest go to members that are below
    their quota. The cost is linear in the members and in the partitions that move. Partitions that
    stay cost nothing.
    """
    members = list(member_ids)
    if not topics:
        return {each: {} for each in members if targets.of.get(each) != {}}
    share, extra = divmod(sum(partitions[topic] for topic in topics), len(members))
    runs = [(topic, targets.unassigned(topic, partitions[topic])) for topic in topics]
    subscribed = frozenset(topics)
    stray = any(topic not in subscribed for topic in targets.topics)
    changes: dict[str, _Parts] = {}
    unfilled: list[tuple[_Parts, int]] = []
    sizes = targets.sizes
    left = len(members)
    for member_id in members:
        quota = share + 1 if extra else share
        has = sizes.get(member_id, -1)
        if has == quota and not stray:
            if extra:
                extra -= 1
            left -= 1
            continue
        had = targets.of.get(member_id, {})
        mine, missing = _keep(had, quota, subscribed, runs)
        # The number `extra` is how many more members must get one partition above the even share. A
        # member that is below its quota does without that additional partition, if enough members
        # follow it to take all the additional ones.
        if extra and not (missing and left > extra):
            extra -= 1
        elif extra:
            missing -= 1
        left -= 1
        if missing:
            unfilled.append((mine, missing))
        if missing or has < 0 or mine != had:
            changes[member_id] = mine
    _fill(unfilled, runs)
    return changes


def _keep(
    had: Partitions, quota: int, subscribed: frozenset[bytes], runs: _Runs
) -> tuple[_Parts, int]:
    """Return the partitions that a member keeps, and how many more it needs to reach its quota.

    Its partitions beyond the quota are appended to `runs`.
    """
    mine: _Parts = {}
    for topic, parts in had.items():
        if topic not in subscribed:
            continue
        keep = parts[:quota]
        quota -= len(keep)
        if keep:
            mine[topic] = keep
        if len(keep) < len(parts):
            runs.append((topic, parts[len(keep) :]))
    return mine, quota


def _fill(unfilled: Sequence[tuple[_Parts, int]], runs: _Runs) -> None:
    """Hand out `runs` in order, giving each member in `unfilled` the number that it lacks."""
    at = start = 0
    for mine, missing in unfilled:
        while missing and at < len(runs):
            topic, parts = runs[at]
            taken = parts[start : start + missing]
            missing -= len(taken)
            start += len(taken)
            if taken:
                mine[topic] = tuple(sorted(mine.get(topic, ()) + taken))
            if start >= len(parts):
                at, start = at + 1, 0
