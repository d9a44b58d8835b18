"""Evens out the brokers' shares of something that partitions have: replicas, or leaderships.

Each topic is evened out first. The totals are then evened out by steps that leave every topic as
even as it was, because one topic usually has most of the traffic.

A direct step from the fullest broker to the emptiest is not always allowed. A leadership, for
example, can pass only to a follower. So the search is for a *chain* of steps, in which each broker
on the way gives one and takes one. These are the augmenting paths of a flow network: when none is
left, no allowed layout is more even. Each chain lowers a sum of squares, so the search ends.

Brokers, topics and partitions are numbered from 0 here. A set of brokers is a bit mask, so that one
operation tests a partition against all brokers.
"""

from bisect import bisect_left, insort
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import islice, pairwise
from typing import Final, NamedTuple, TypeAlias

from barnabas.placement.steps import Steps

#: Two brokers count as even if their bytes differ by at most this fraction of the fuller broker's.
TOLERANCE: Final = 0.05
#: How many brokers, and how many partitions on each side of the ideal size, are tried for a swap.
SWAP_CANDIDATES: Final = 4
#: A search pauses after this many partitions.
SCAN: Final = 64
#: A topic with more replicas than this is worth an `_Index`.
INDEXED_FROM: Final = 300

Chain: TypeAlias = tuple[tuple[int, int, int], ...]
"""Steps, each a partition with the broker that gives it and the broker that takes it."""
Targets: TypeAlias = Callable[[int, int], int]
"""Given a partition and a broker that has it, returns the brokers that may take it instead."""
_Fork: TypeAlias = tuple[Chain, int, int, int]
"""A chain, and its possible next steps: a partition, its broker, and the brokers that may take it."""
_PAUSE: Final[_Fork] = ((), 0, 0, 0)


def members(mask: int) -> Iterator[int]:
    """The brokers in a mask, in ascending order."""
    while mask:
        lowest = mask & -mask
        yield lowest.bit_length() - 1
        mask ^= lowest


def mask_of(brokers: Iterable[int]) -> int:
    """The mask of distinct brokers."""
    return sum([1 << each for each in brokers])


class _Zone(NamedTuple):
    """Brokers that are evened out among each other, and those of them that can take more."""

    brokers: list[int]
    takers: list[int]


class Shares:
    """Which partitions each broker has, with its count and bytes kept up to date.

    `on_move` is called with each step. The methods that even out try partitions in the order in
    which they were added.
    """

    def __init__(
        self,
        brokers: int,
        topics: Sequence[int],
        sizes: Sequence[int],
        on_move: Callable[[int, int, int], None],
    ) -> None:
        self._topics, self._sizes, self._on_move = topics, sizes, on_move
        #: The partitions, by topic and broker. None of the inner dicts is empty.
        self.held: dict[int, dict[int, dict[int, None]]] = {}
        self.totals = [0] * brokers
        self.bytes = [0] * brokers
        #: Grows with every change that is kept.
        self.changes = 0
        #: The racks, and the topics that cannot move between them. This only spares vain searches.
        self.racks: Sequence[int] = ()
        self.confined: set[int] = set()
        self._topics_on: list[dict[int, None]] = [{} for _ in range(brokers)]
        #: The results of `_one_fewer`, for the topics that have not changed since.
        self._fewer: dict[int, dict[int, int]] = {}

    def count(self, partition: int, broker: int) -> int:
        """How many partitions of this partition's topic the broker has."""
        return len(self.held[self._topics[partition]].get(broker, ()))

    def on(self, broker: int, topic: int | None = None) -> list[int]:
        """The broker's partitions, of one topic or of all, in ascending order."""
        if topic is not None:
            return sorted(self.held[topic].get(broker, ()))
        return sorted([p for topic in self._topics_on[broker] for p in self.held[topic][broker]])

    def add(self, partition: int, broker: int) -> None:
        """Count a partition for a broker."""
        topic = self._topics[partition]
        held = self.held.setdefault(topic, {})
        if broker in held:
            held[broker][partition] = None
        else:
            held[broker] = {partition: None}
            self._topics_on[broker][topic] = None
        self._fewer.pop(topic, None)
        self.totals[broker] += 1
        self.bytes[broker] += self._sizes[partition]
        self.changes += 1

    def remove(self, partition: int, broker: int) -> None:
        """Undo `add`."""
        topic = self._topics[partition]
        held = self.held[topic]
        del held[broker][partition]
        if not held[broker]:
            del held[broker], self._topics_on[broker][topic]
        self._fewer.pop(topic, None)
        self.totals[broker] -= 1
        self.bytes[broker] -= self._sizes[partition]

    def move(self, partition: int, source: int, target: int) -> None:
        """Take one step."""
        self.remove(partition, source)
        self.add(partition, target)
        self._on_move(partition, source, target)

    # -- counts ----------------------------------------------------------------------------------

    def even_topics(self, targets: Targets, takers: int) -> Steps[None]:
        """Even out each topic's counts. `takers` includes every broker that `targets` can return."""
        whole, racks = self._zones(takers, by_rack=False), self._zones(takers, by_rack=True)
        for topic, held in self.held.items():
            yield
            if max(map(len, held.values())) > 1:
                counts = [0] * len(self.totals)
                for broker, partitions in held.items():
                    counts[broker] = len(partitions)
                on, search = partial(self.on, topic=topic), partial(self._within, targets, topic)
                for zone in racks if topic in self.confined else whole:
                    if sum(counts) > INDEXED_FROM:
                        yield from self._level_indexed(counts, zone, targets, on)
                    yield from self._level(counts, zone, targets, search)

    def even_totals(self, targets: Targets, takers: int) -> Steps[None]:
        """Even out the total counts. Chains within a topic come last, as they take more steps."""

        def direct(partition: int, source: int) -> int:
            found = targets(partition, source)
            return found and found & self._one_fewer(self._topics[partition], source)

        counts = list(self.totals)
        for zone in self._zones(takers, by_rack=self.held.keys() <= self.confined):
            yield from self._level_indexed(counts, zone, direct, self.on)
            yield from self._level(counts, zone, targets, partial(self._across, targets))

    def _zones(self, takers: int, *, by_rack: bool) -> list[_Zone]:
        masks = self.racks if by_rack else [(1 << len(self.totals)) - 1]
        return [
            _Zone([*members(each)], [*members(each & takers)]) for each in masks if each & takers
        ]

    def _one_fewer(self, topic: int, broker: int) -> int:
        """The brokers that can take from `broker`, and leave the topic as even as it is."""
        held = self.held[topic]
        known, count = self._fewer.setdefault(topic, {}), len(held[broker]) - 1
        if count not in known:
            having = mask_of([b for b, some in held.items() if not count or len(some) == count])
            known[count] = having if count else ~having
        return known[count]

    def _level_indexed(
        self, counts: list[int], zone: _Zone, targets: Targets, on: Callable[[int], list[int]]
    ) -> Steps[None]:
        """Do most of the work with an `_Index`, which is renewed for as long as that pays."""
        while True:
            before = self.changes
            yield from self._level(counts, zone, targets, _Index(self, targets, on).search)
            if self.changes == before:
                return

    def _level(
        self,
        counts: list[int],
        zone: _Zone,
        targets: Targets,
        search: Callable[[int, int], Iterator[_Fork]],
    ) -> Steps[None]:
        """Apply chains from the fullest broker to the emptiest that it reaches, while that helps."""
        takers = zone.takers
        floor = min(map(counts.__getitem__, takers))
        # For each broker that may have to give, the takers that no failed search has ruled out.
        pools = {broker: takers for broker in zone.brokers if counts[broker] > floor + 1}
        ranks = {b: (counts[b] << 32) + self.totals[b] for b in zone.brokers} if pools else {}
        while pools:
            yield
            source = max(pools, key=ranks.__getitem__)
            low = min(map(counts.__getitem__, pools[source]), default=counts[source])
            if counts[source] - low < 2:
                if pools.pop(source) is takers:
                    return
                continue
            emptiest = [each for each in pools[source] if counts[each] == low]
            goal, reached = mask_of(emptiest), 1 << source
            for chain, partition, giver, found in search(source, goal):
                if found & goal:
                    target = min([b for b in emptiest if found >> b & 1], key=ranks.__getitem__)
                    if self._apply((*chain, (partition, giver, target)), targets):
                        for broker, change in ((source, -1), (target, 1)):
                            counts[broker] += change
                            ranks[broker] = (counts[broker] << 32) + self.totals[broker]
                    else:
                        del pools[source]
                    break
                reached |= found
                yield
            else:
                for broker in pools.keys() & members(reached):
                    pools[broker] = [each for each in pools[broker] if reached >> each & 1]

    def _within(self, targets: Targets, topic: int, source: int, _goal: int = 0) -> Iterator[_Fork]:
        """Search breadth first for the brokers that `source` reaches with one topic's partitions."""
        held, seen = self.held[topic], 1 << source
        queue: list[tuple[Chain, int]] = [((), source)]
        for chain, giver in queue:
            for at, partition in enumerate(held[giver], 1):
                if found := targets(partition, giver) & ~seen:
                    seen |= found
                    yield chain, partition, giver, found
                    few = held if len(held) < found.bit_count() else members(found)
                    onward = [b for b in few if found >> b & 1 and b in held]
                    queue += [((*chain, (partition, giver, b)), b) for b in onward]
                if not at % SCAN:
                    yield _PAUSE

    def _across(self, targets: Targets, source: int, _goal: int) -> Iterator[_Fork]:
        """Like `_within`, for all topics. A topic passes only to a broker that has one fewer of it."""
        unseen = (1 << len(self.totals)) - 1 ^ 1 << source
        queue: list[tuple[Chain, int]] = [((), source)]
        searched: dict[tuple[int, int], int] = {}
        for before, start in queue:
            rack = next((each for each in self.racks if each >> start & 1), 0)
            for topic in self._topics_on[start]:
                yield _PAUSE
                level = topic, len(self.held[topic][start])
                if topic in self.confined and not unseen & rack:
                    continue
                if (reached := searched.get(level, 0)) >> start & 1:
                    continue
                ends = unseen & self._one_fewer(topic, start)
                for chain, partition, giver, found in (
                    self._within(targets, topic, start) if ends else ()
                ):
                    searched[level] = reached = reached | found
                    yield before + chain, partition, giver, found & ends
                    unseen &= ~(found & ends)
                    for each in members(found & ends):
                        queue.append(((*before, *chain, (partition, giver, each)), each))

    def allows(self, targets: Targets, partition: int, source: int, target: int) -> bool:
        """Whether a step is possible now."""
        has_it = partition in self.held[self._topics[partition]].get(source, ())
        return has_it and bool(targets(partition, source) >> target & 1)

    def _apply(self, chain: Chain, targets: Targets) -> bool:
        """Take all steps or none. A step can rule out a later one, by using up a disk's space."""
        changes = self.changes
        for at, (partition, source, target) in enumerate(chain):
            if not self.allows(targets, partition, source, target):
                for moved, giver, taker in reversed(chain[:at]):
                    self.move(moved, taker, giver)
                self.changes = changes
                return False
            self.move(partition, source, target)
        return True

    # -- bytes -----------------------------------------------------------------------------------

    def even_bytes(self, targets: Targets, takers: int) -> Steps[None]:
        """Even out the brokers' bytes. Partitions must be numbered in the order of their sizes.

        The fullest broker always goes next, with its largest partition that is left. Steps that
        close at most half of a gap come first, and swaps last, because those move the most data.
        """
        stored, on = self.bytes, []
        for broker in range(len(stored)):
            on.append(self.on(broker))
            yield
        order = list(members(takers))
        for find in (partial(self._shift, 2), partial(self._shift, 1), partial(self._swap, on)):
            left = {broker: some[:] for broker, some in enumerate(on)}
            while left:
                source = max(left, key=stored.__getitem__)
                order.sort(key=lambda broker: (stored[broker], broker))
                limit = (1 - TOLERANCE) * stored[source]
                emptier = order[: bisect_left(order, limit, key=stored.__getitem__)]
                wanted = mask_of(emptier)
                while wanted and left[source] and self._sizes[left[source][-1]]:
                    yield
                    partition = left[source].pop()
                    if not (allowed := targets(partition, source) & wanted):
                        continue
                    chains = find(partition, source, (b for b in emptier if allowed >> b & 1))
                    if chain := next((each for each in chains if self._apply(each, targets)), ()):
                        for moved, giver, taker in chain:
                            del on[giver][bisect_left(on[giver], moved)]
                            insort(on[taker], moved)
                        break
                else:
                    del left[source]

    def _keeps_topic_even(self, partition: int, source: int, target: int) -> bool:
        return self.count(partition, source) > self.count(partition, target)

    def _shift(
        self, parts: int, partition: int, source: int, emptier: Iterable[int]
    ) -> Iterator[Chain]:
        for target in emptier:
            if parts * self._sizes[partition] >= self.bytes[source] - self.bytes[target]:
                return
            if self._keeps_topic_even(partition, source, target):
                yield ((partition, source, target),)

    def _swap(
        self, on: list[list[int]], large: int, source: int, emptier: Iterable[int]
    ) -> Iterator[Chain]:
        sizes, topics = self._sizes, self._topics
        for target in islice(emptier, SWAP_CANDIDATES):
            gap = self.bytes[source] - self.bytes[target]
            pools = [self.on(target, topics[large])]
            pools += [on[target]] if self._keeps_topic_even(large, source, target) else []
            ideal, near = sizes[large] - gap // 2, []
            for pool in pools:
                at = bisect_left(pool, ideal, key=sizes.__getitem__)
                near += pool[max(0, at - SWAP_CANDIDATES) : at + SWAP_CANDIDATES]
            # Two partitions of almost the same size are not worth their copies.
            least = TOLERANCE * sizes[large]
            useful = [each for each in near if least < sizes[large] - sizes[each] < gap - least]
            for _, small in sorted((abs(sizes[each] - ideal), each) for each in useful):
                if topics[small] == topics[large] or self._keeps_topic_even(small, target, source):
                    yield (small, target, source), (large, source, target)


class _Index:
    """Finds chains without scanning a broker's partitions for each one.

    It notes once where each partition could go, and checks a step only when a chain needs it. It
    misses steps that have become possible since, so an exact search must follow.
    """

    def __init__(self, shares: Shares, targets: Targets, on: Callable[[int], list[int]]) -> None:
        self._shares, self._targets, self._on = shares, targets, on
        #: For each broker, the targets of each of its partitions, and of all of them together.
        self._options: dict[int, dict[int, int]] = {}
        self._reach: dict[int, int] = {}
        #: For each giver and taker, the partitions that are left, with the smallest last.
        self._left: dict[tuple[int, int], list[int]] = {}

    def search(self, source: int, goal: int) -> Iterator[_Fork]:
        """Yield a shortest chain to a broker in `goal`, or else all that `source` reaches."""
        while True:
            seen, paths = 1 << source, [[source]]
            for path in paths:
                if path[-1] not in self._reach:
                    yield from self._scan(path[-1])
                found = self._reach[path[-1]] & ~seen
                if found & goal:
                    break
                seen |= found
                paths += [[*path, each] for each in members(found)]
            else:
                yield (), 0, 0, seen
                return
            target = min(members(found & goal), key=self._shares.totals.__getitem__)
            chain = [(self._pick(*pair), *pair) for pair in pairwise([*path, target])]
            if min(chain)[0] >= 0:
                yield tuple(chain[:-1]), chain[-1][0], path[-1], 1 << target
                return
            yield _PAUSE

    def _scan(self, broker: int) -> Iterator[_Fork]:
        options, reach = {}, 0
        for at, partition in enumerate(reversed(self._on(broker))):
            if found := self._targets(partition, broker):
                options[partition] = found
                reach |= found
            if not at % SCAN:
                yield _PAUSE
        self._options[broker], self._reach[broker] = options, reach

    def _pick(self, giver: int, taker: int) -> int:
        """The smallest partition that can still pass between two brokers, or -1."""
        if (left := self._left.get((giver, taker))) is None:
            bit, options = 1 << taker, self._options[giver]
            left = self._left[giver, taker] = [p for p, found in options.items() if found & bit]
        while left and not self._shares.allows(self._targets, left[-1], giver, taker):
            left.pop()
        if not left:
            self._reach[giver] &= ~(1 << taker)
        return left[-1] if left else -1
