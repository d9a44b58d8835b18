"""Checks that committed offsets never go back, and that a new owner resumes from them."""

from bisect import bisect_left
from typing import NamedTuple

from barnabas.testing.checkers.events import (
    Assigned,
    Committed,
    Consumed,
    Ended,
    NamedPartition,
    Unanswered,
)
from barnabas.testing.checkers.facts import Facts, Fate
from barnabas.testing.checkers.history import Violation


class _Commit(NamedTuple):
    """One committed offset. The commit took effect between the times `begun` and `done`."""

    done: int
    begun: int
    offset: int
    client: str


Pending = dict[tuple[str, NamedPartition, int], int]
"""The commits that got no response, by group, partition and offset.

Each value is the time of the first such commit's `Unanswered` event. The commit may take effect at
any later time, even after newer commits.
"""


def check_commits(facts: Facts) -> list[Violation]:
    """Find commits that went back, were lost, or came from a partition's former owner."""
    commits, pending = _commits(facts), _pending(facts)
    return [
        *_check_monotonic(commits, pending),
        *_check_resumed(facts, commits, pending),
        *_check_fenced(facts, commits),
    ]


def _pending(facts: Facts) -> Pending:
    found: Pending = {}
    for event in facts.events:
        if isinstance(event, Unanswered):
            for topic, partition, offset in event.offsets:
                found.setdefault((event.group, NamedPartition(topic, partition), offset), event.at)
    return found


def _commits(facts: Facts) -> dict[tuple[str, NamedPartition], list[_Commit]]:
    """Return the acknowledged commits, by group and partition.

    An offset commit in a transaction counts only once the transaction has committed.
    """
    ended = {
        transaction: at
        for transaction, at in _ends(facts).items()
        if facts.fate(transaction) is Fate.COMMITTED
    }
    found: dict[tuple[str, NamedPartition], list[_Commit]] = {}
    for event in facts.events:
        if not isinstance(event, Committed):
            continue
        done = event.at
        if event.transaction is not None:
            if event.transaction not in ended:
                continue
            done = ended[event.transaction]
        for topic, partition, offset in event.offsets:
            commit = _Commit(done, event.begun, offset, event.client)
            found.setdefault((event.group, NamedPartition(topic, partition)), []).append(commit)
    return found


def _ends(facts: Facts) -> dict[str, int]:
    return {event.transaction: event.at for event in facts.events if isinstance(event, Ended)}


def _check_monotonic(
    commits: dict[tuple[str, NamedPartition], list[_Commit]], pending: Pending
) -> list[Violation]:
    """Check that no commit has a lower offset than one that was acknowledged before it began."""
    found = []
    for (group, place), mine in commits.items():
        ends = sorted(mine)
        done, highest = 0, _Commit(0, 0, -1, "")
        for commit in sorted(mine, key=lambda each: each.begun):
            while done < len(ends) and ends[done].done < commit.begun:
                highest = max(highest, ends[done], key=lambda each: each.offset)
                done += 1
            late = pending.get((group, place, commit.offset), commit.done) < commit.done
            if commit.offset < highest.offset and not late:
                text = f"{commit.client} committed {commit.offset} after {highest.offset}"
                found.append(Violation("commit back", f"{group}, {place}: {text}"))
    return found


def _check_resumed(
    facts: Facts, commits: dict[tuple[str, NamedPartition], list[_Commit]], pending: Pending
) -> list[Violation]:
    """Check that a new owner does not start below the offset committed before its assignment."""
    found = []
    given: dict[tuple[str, str, NamedPartition], int] = {}
    for event in facts.events:
        if isinstance(event, Assigned):
            for place in event.partitions:
                given[event.group, event.client, place] = event.at
        elif isinstance(event, Consumed) and event.group is not None and event.records:
            place = NamedPartition(event.topic, event.partition)
            since = given.pop((event.group, event.client, place), None)
            if since is None:
                continue
            known = commits.get((event.group, place), [])
            floor = max((each.offset for each in known if each.done < since), default=0)
            first = event.records[0][0]
            late = pending.get((event.group, place, first), event.at) < event.at
            if first < floor and not late:
                text = f"{event.client} began at {first}, {floor} was committed"
                found.append(Violation("commit lost", f"{event.group}, {place}: {text}"))
    return found


def _check_fenced(
    facts: Facts, commits: dict[tuple[str, NamedPartition], list[_Commit]]
) -> list[Violation]:
    """Check that no member commits a partition that is already assigned to another member."""
    found = []
    given: dict[tuple[str, NamedPartition], list[tuple[int, str]]] = {}
    for event in facts.events:
        if isinstance(event, Assigned):
            for place in event.partitions:
                given.setdefault((event.group, place), []).append((event.at, event.client))
    for key, mine in commits.items():
        owners = given.get(key, [])
        members = {client for _, client in owners}
        for commit in mine:
            before = bisect_left(owners, (commit.begun, ""))
            owner = owners[before - 1][1] if before else commit.client
            if commit.client in members and owner != commit.client:
                text = f"{commit.client} committed {commit.offset}, it was {owner}'s already"
                found.append(Violation("fenced", f"{key[0]}, {key[1]}: {text}"))
    return found
