"""Checks that a group gives each partition one owner at a time, and that generations only rise.

One overlap is legal. A member that was evicted from the group (a *zombie*) goes on using its
partitions until it finds out, although the group has already reassigned them.
"""

from collections.abc import Collection
from typing import NamedTuple

from barnabas.testing.checkers.events import (
    Assigned,
    Committed,
    Crashed,
    Event,
    Lost,
    NamedPartition,
    Revoked,
)
from barnabas.testing.checkers.history import Violation


class _Tenure(NamedTuple):
    """The period in which one member owned a partition."""

    client: str
    begun: int
    ended: float
    zombie: bool
    """Whether the period ended because the owner learnt of its eviction, or was killed.

    It is also true if the owner revoked the partition when it may already have been evicted.
    """
    generation: int | None

    def is_stale_beside(self, other: _Tenure) -> bool:
        """Whether this owner is a zombie whose assignment is from an older generation than
        `other`'s.

        A member may act on its assignment only after it was evicted. Its period then begins after
        that of the partition's new owner.
        """
        mine, theirs = self.generation, other.generation
        return self.zombie and mine is not None and theirs is not None and mine < theirs


def check_ownership(events: list[Event]) -> list[Violation]:
    """Find partitions with two owners, and generations that went back.

    `events` must be sorted by time.
    """
    return [*_in_generation(events), *_in_time(events)]


def _in_generation(events: list[Event]) -> list[Violation]:
    """Check that a partition has one owner in each generation, and that generations never fall."""
    found = []
    held: dict[tuple[str, str], set[NamedPartition]] = {}
    owners: dict[tuple[str, int, NamedPartition], str] = {}
    latest: dict[tuple[str, str], int] = {}
    for event in events:
        match event:
            case Assigned():
                member = (event.group, event.client)
                mine = held.setdefault(member, set())
                mine.update(event.partitions)
                if event.generation is None:
                    continue
                if event.generation < latest.get(member, -1):
                    text = f"{event.client} in {event.generation} after {latest[member]}"
                    found.append(Violation("generation", text))
                latest[member] = event.generation
                for place in sorted(mine):
                    key = (event.group, event.generation, place)
                    owner = owners.setdefault(key, event.client)
                    if owner != event.client:
                        text = f"{place} in {event.generation}: {owner} and {event.client}"
                        found.append(Violation("owned twice", text))
            case Revoked() | Lost():
                held.get((event.group, event.client), set()).difference_update(event.partitions)
                if isinstance(event, Revoked):
                    _release(owners, event.client, set(event.partitions))
            case Crashed():
                for (_, client), mine in held.items():
                    if client == event.client:
                        _release(owners, client, mine)
                        mine.clear()
    return found


def _release(
    owners: dict[tuple[str, int, NamedPartition], str],
    client: str,
    places: Collection[NamedPartition],
) -> None:
    """Forget that `client` owns the partitions `places`, in every generation.

    Another client may then get them in the same generation. That happens when a static member
    restarts, which needs no rebalance.
    """
    for key in [key for key, owner in owners.items() if owner == client and key[2] in places]:
        del owners[key]


def _in_time(events: list[Event]) -> list[Violation]:
    """Check that a partition is reassigned only after its owner revoked it or was evicted."""
    found = []
    for (_, place), tenures in _tenures(events).items():
        tenures.sort(key=lambda tenure: tenure.begun)
        open_ones: list[_Tenure] = []
        for tenure in tenures:
            open_ones = [one for one in open_ones if one.ended > tenure.begun]
            for other in open_ones:
                excused = other.zombie or tenure.is_stale_beside(other)
                if other.client != tenure.client and not excused:
                    text = f"{place}: given to {tenure.client}, {other.client} has it still"
                    found.append(Violation("owned twice", text))
            open_ones.append(tenure)
    return found


def _tenures(events: list[Event]) -> dict[tuple[str, NamedPartition], list[_Tenure]]:
    """Return the periods of ownership, by group and partition.

    A member may revoke a partition before it learns that it had been evicted. So each period that a
    member has ended stays in the dict `unsure`, until a later commit or assignment proves that the
    member is still in the group.
    """
    found: dict[tuple[str, NamedPartition], list[_Tenure]] = {}
    open_ones: dict[tuple[str, str, NamedPartition], Assigned] = {}
    unsure: dict[tuple[str, str], list[tuple[NamedPartition, int]]] = {}
    generations: dict[tuple[str, str], int] = {}
    newest: dict[str, int] = {}

    def end(group: str, client: str, place: NamedPartition, at: float, *, zombie: bool) -> None:
        begun = open_ones.pop((group, client, place), None)
        if begun is not None:
            mine = found.setdefault((group, place), [])
            unsure.setdefault((group, client), []).append((place, len(mine)))
            mine.append(_Tenure(client, begun.at, at, zombie, begun.generation))

    def is_member(group: str, client: str, generation: int | None) -> None:
        """Record proof that the client is still a member. An old generation proves nothing."""
        known = generations.get((group, client), -1)
        newest[group] = max(newest.get(group, -1), generation or 0)
        if generation is None or known < generation == newest[group]:
            unsure.pop((group, client), None)
            generations[group, client] = known if generation is None else generation

    def evict(group: str, client: str) -> None:
        """Record an eviction, and mark the client as a zombie in its periods in `unsure`."""
        for place, index in unsure.pop((group, client), ()):
            tenures = found[group, place]
            tenures[index] = tenures[index]._replace(zombie=True)

    for event in events:
        match event:
            case Assigned():
                is_member(event.group, event.client, event.generation)
                for place in event.partitions:
                    open_ones.setdefault((event.group, event.client, place), event)
            case Committed():
                is_member(event.group, event.client, None)
            case Revoked() | Lost():
                for place in event.partitions:
                    zombie = isinstance(event, Lost)
                    end(event.group, event.client, place, event.at, zombie=zombie)
                if isinstance(event, Lost):
                    evict(event.group, event.client)
            case Crashed():
                for group, client, place in list(open_ones):
                    if client == event.client:
                        end(group, client, place, event.at, zombie=True)
    for group, client, place in list(open_ones):
        end(group, client, place, float("inf"), zombie=False)
    return found
