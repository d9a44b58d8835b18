"""Plans which brokers hold and lead each partition.

The goals are, in order:

1. Each partition keeps its number of replicas, on distinct nodes. None is on a broker or disk that
   is draining.
2. Each partition is spread over the racks. Brokers without a rack together form one.
3. No broker's disks are above the high mark (`disks.py`).
4. Each topic's replicas are even, and so are its preferred leaders.
5. The brokers' totals are even, in partitions or in bytes.
6. Little data moves: a replica moves only for a goal above, and small ones are tried first.
7. A replica that moves joins the lane of the others (`Nodes.lane`).

A step for one goal never sets back an earlier goal. The steps are repeated until none applies, so
a second plan has nothing to do. No goal justifies a step that `defaults.py` forbids.

`_Planner._eligible` alone says which brokers may have a partition's replica. A new placement rule
goes there, and a replica that already breaks it goes into `Layout.evicted`.
"""

from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from enum import IntEnum
from heapq import merge
from itertools import islice
from types import MappingProxyType
from typing import Final, NamedTuple

from barnabas.placement.defaults import Defaults, explain
from barnabas.placement.disks import Marks, Space, marks
from barnabas.placement.nodes import Nodes
from barnabas.placement.replicas import Assignment
from barnabas.placement.shares import Shares, Targets, mask_of, members
from barnabas.placement.steps import Steps, finish
from barnabas.wire.partitions import TopicPartition

_SORTED_AT_ONCE: Final = 1_000


class Scope(IntEnum):
    """How many of the goals a plan pursues. A replica that must move is placed by all of them."""

    DRAIN = 1
    REPAIR = 3
    EVEN = 5


class Layout(NamedTuple):
    """A cluster as the planner sees it."""

    replicas: Assignment
    racks: Mapping[int, str | None]
    """The rack of each broker that should hold replicas. Any other broker is draining."""
    closed: Collection[int] = ()
    """Brokers that may keep their replicas, but get no new ones."""
    sizes: Mapping[TopicPartition, int] = MappingProxyType({})
    space: Mapping[int, Space] = MappingProxyType({})
    """A broker that is not listed counts as having enough."""
    fixed: Container[TopicPartition] = ()
    """Partitions that count towards the totals, but are not changed."""
    evicted: Mapping[TopicPartition, Collection[int]] = MappingProxyType({})
    """Brokers that a partition must leave, because its disk there is draining."""
    emptiest: Mapping[int, Space] = MappingProxyType({})
    """The emptiest disk of each broker that has several. A new replica must fit on one disk."""
    overflow: Mapping[int, Sequence[TopicPartition]] = MappingProxyType({})
    """For a broker with one full disk among several, replicas of which one should leave."""
    nodes: Nodes = Nodes()
    """A node's brokers share its disks, so each one's `space` is that of the whole node."""
    defaults: Defaults = Defaults({}, {})


class Plan(NamedTuple):
    """The planner's result."""

    changes: dict[TopicPartition, list[int]]
    """The new replicas of each partition that changes, with the preferred leader first."""
    unplaced: dict[TopicPartition, str]
    """The partitions that miss the first goal, each with the reason. They lose no replica."""
    unspread: list[TopicPartition]
    """The partitions that miss the second goal, for lack of disk space."""
    marks: Marks
    barred: dict[int, str]
    """The brokers whose defaults bar them from some partition, each with one such reason."""
    refused: set[TopicPartition]
    """The partitions that are in `unplaced` because a broker's defaults bar it."""


def planning(
    layout: Layout, scope: Scope, *, factor: int | None = None, by_bytes: bool = False
) -> Steps[Plan]:
    """Make a plan, in steps.

    `factor` is a new number of replicas for all partitions that are not fixed. With `by_bytes`, the
    totals that are evened out are bytes instead of counts.
    """
    planner = _Planner(layout, factor, by_bytes)
    yield from planner.load()
    yield from planner.place_replicas(scope)
    if scope is not Scope.REPAIR:
        yield from planner.place_leaders(only_vacant=scope is Scope.DRAIN)
    return (yield from planner.result())


def plan(
    layout: Layout, scope: Scope = Scope.EVEN, *, factor: int | None = None, by_bytes: bool = False
) -> Plan:
    """Run `planning` without pauses."""
    return finish(planning(layout, scope, factor=factor, by_bytes=by_bytes))


def crowding(replicas: Iterable[int], racks: Mapping[int, str | None]) -> int:
    """The number of pairs of replicas that share a rack. Draining brokers do not count."""
    used = [racks[each] for each in replicas if each in racks]
    return sum(used.count(rack) - 1 for rack in used) // 2


def next_step(
    replicas: Sequence[int], target: Sequence[int], racks: Mapping[int, str | None], nodes: Nodes
) -> tuple[int, ...]:
    """The replicas after replacing one of them on the way to `target`, which has as many.

    No step puts two replicas on one node. A draining broker goes first. Otherwise the step is the
    one that spreads best over the racks.
    """
    steps = [
        (*(each for each in replicas if each != old), new)
        for old in replicas
        for new in target
        if old not in target and new not in replicas
    ]
    if len(steps) < 2:
        return tuple(target)
    return min(steps, key=lambda s: (-nodes.count(s), len(s - racks.keys()), crowding(s, racks)))


def _alike(values: Sequence[object]) -> list[int]:
    return [mask_of(n for n, other in enumerate(values) if other == each) for each in values]


class _Planner:
    """The layout that is being planned, in the numbers and masks of `shares.py`.

    Partitions are numbered by size. Replicas that must leave are taken out at the start, and
    `result` puts back those that found no other broker.
    """

    def __init__(self, layout: Layout, factor: int | None, by_bytes: bool) -> None:
        self._layout, self._factor, self._by_bytes = layout, factor, by_bytes
        self._ids = ids = sorted(layout.racks)
        self._open = mask_of(n for n, each in enumerate(ids) if each not in layout.closed)
        racks = [layout.racks[each] for each in ids]
        #: For each broker, the brokers of its rack, of its node and of its lane.
        self._rack = _alike(racks)
        self._node = _alike([layout.nodes.of(each) for each in ids])
        self._lane_numbers = [layout.nodes.lane(each) for each in ids]
        self._lane = _alike(self._lane_numbers)
        self._has_nodes = bool(layout.nodes)
        #: For each broker, the bytes that leave it for another of its node. They still count for the
        #: node, because a command may run all these copies at once.
        self._doubled = [0] * len(ids)
        self._has_racks = len(set(racks)) > 1
        self._keys: list[TopicPartition] = []
        self._topics: list[int] = []
        self._sizes: list[int] = []
        self._replicas: list[list[int]] = []
        self._holders: list[int] = []
        self._original: list[int] = []
        #: For each partition, the brokers that may get a replica. It is 0 if the partition is fixed.
        self._allowed: list[int] = []
        self._fixed: set[int] = set()
        #: The brokers that would delete more of a partition, for each partition that has any.
        self._barred: dict[int, int] = {}
        self._reasons: dict[int, str] = {}
        #: The wanted number of replicas, for each partition that has another.
        self._wanted: dict[int, int] = {}
        self._shares = Shares(len(ids), self._topics, self._sizes, self._moved)
        #: The brokers whose space is known. Here `used` counts only other files than replicas.
        self._space: dict[int, Space] = {}
        #: The brokers on which the largest partition would pass the lowest mark.
        self._tight = 0
        #: The number of each partition in `Layout.overflow`, or None if it no longer exists.
        self._offered: dict[TopicPartition, int | None] = {
            key: None for keys in layout.overflow.values() for key in keys
        }
        self._marks = marks(())

    def load(self) -> Steps[None]:
        layout, runs = self._layout, []
        numbers = {broker: n for n, broker in enumerate(self._ids)}
        topics: dict[str, int] = {}
        sized = ((layout.sizes.get(key, 0), key) for key in layout.replicas)
        while run := sorted(islice(sized, _SORTED_AT_ONCE)):
            runs.append(run)
            yield
        for partition, (size, key) in enumerate(merge(*runs)):
            current, evicted = layout.replicas[key], layout.evicted.get(key, ())
            if self._has_nodes:
                staying = (b for b in current if b in numbers and b not in evicted)
                evicted = (*evicted, *layout.nodes.surplus(staying))
            replicas = [numbers[b] for b in current if b in numbers and b not in evicted]
            barred = mask_of(numbers[b] for b in evicted if b in numbers) if evicted else 0
            if key in layout.fixed:
                self._fixed.add(partition)
                barred = self._open
            elif len(replicas) != (wanted := self._factor or len(current)):
                self._wanted[partition] = wanted
            if layout.defaults.bars and key not in layout.fixed:
                barred |= self._bar(partition, key, numbers)
            if key in self._offered:
                self._offered[key] = partition
            self._keys.append(key)
            self._topics.append(topics.setdefault(key[0], len(topics)))
            self._sizes.append(size)
            self._replicas.append(replicas)
            self._holders.append(mask_of(replicas))
            self._allowed.append(self._open & ~barred if barred else self._open)
            for broker in replicas:
                self._shares.add(partition, broker)
            yield
        self._original = self._holders[:]
        for broker, (total, used) in layout.space.items():
            if broker in numbers and total > 0 and self._keys:
                foreign = used - self._stored(numbers[broker])
                self._space[numbers[broker]] = Space(total, foreign)
        self._marks = marks(each.used / each.total for each in self._space.values())
        self._note_space(*self._space)

    def _bar(self, partition: int, key: TopicPartition, numbers: Mapping[int, int]) -> int:
        """Note and return the brokers whose defaults bar them from a partition."""
        found = self._layout.defaults.barred(key[0], self._layout.replicas[key])
        if not (brokers := found.keys() & numbers):
            return 0
        self._reasons |= {b: explain(key[0], b, found[b]) for b in brokers - self._reasons.keys()}
        self._barred[partition] = mask_of(numbers[each] for each in brokers)
        return self._barred[partition]

    def result(self) -> Steps[Plan]:
        found, nodes = Plan({}, {}, [], self._marks, self._reasons, set()), self._layout.nodes
        for partition, key in enumerate(self._keys):
            yield
            if partition in self._fixed:
                continue
            current = self._layout.replicas[key]
            target = [self._ids[each] for each in self._replicas[partition]]
            if wanted := self._wanted.get(partition):
                able = len(target) + len(
                    {self._node[b] for b in members(self._eligible(partition))}
                )
                found.unplaced[key] = (
                    f"{key[0]} needs {wanted} replicas, and {able} {nodes.unit}s would hold them."
                    if able < wanted
                    else f"No other broker has enough free disk space for {key[0]}."
                )
                if objection := self._barred_candidate(partition):
                    found.unplaced[key] = objection
                    found.refused.add(key)
                if set(target) <= set(current):
                    continue
                target += [each for each in current if each not in target]
                target = sorted(target, key=nodes.surplus(target).__contains__)[:wanted]
                if nodes.surplus(target):
                    continue
            elif self._has_racks and self._crowded(partition):
                found.unspread.append(key)
            if partition in self._barred and target != list(current):
                target.sort(key=self._layout.defaults.barred(key[0], current).__contains__)
                if objection := self._layout.defaults.objection(key[0], current, target):
                    found.unplaced[key] = objection
                    found.refused.add(key)
                    continue
            if target != list(current):
                found.changes[key] = target
        return found

    def _barred_candidate(self, partition: int) -> str:
        """Return why a broker that could otherwise take a replica is barred, or "" if none is."""
        key = self._keys[partition]
        for each in members(self._barred.get(partition, 0) & self._open):
            if not self._node[each] & self._holders[partition]:
                barred = self._layout.defaults.barred(key[0], self._layout.replicas[key])
                return explain(key[0], self._ids[each], barred[self._ids[each]])
        return ""

    # -- constraints -----------------------------------------------------------------------------

    def _eligible(self, partition: int, source: int | None = None, gain: int = 0) -> int:
        """The brokers that may get a further replica or, with `source`, that broker's replica.

        A replica moves only to a rack that has at least `gain` fewer of the other replicas.
        """
        holders = self._holders[partition]
        found = self._allowed[partition] & ~holders
        if self._has_nodes:
            for broker in self._replicas[partition]:
                if broker != source:
                    found &= ~self._node[broker]
        if source is None:
            return found
        if partition in self._wanted:
            return 0
        if self._has_racks:
            others = holders ^ 1 << source
            most = (others & self._rack[source]).bit_count() - gain
            if most < 0:
                return 0
            for broker in self._replicas[partition]:
                if (others & self._rack[broker]).bit_count() > most:
                    found &= ~self._rack[broker]
        return found

    def _fitting(self, partition: int, brokers: int, mark: float) -> int:
        """Those of `brokers` that stay within `mark` if they get the partition."""
        if tight := brokers & self._tight:
            size = self._sizes[partition]
            brokers ^= mask_of(b for b in members(tight) if self._fullness(b, size) > mark)
            if self._layout.emptiest:
                new = members(tight & ~self._original[partition])
                brokers &= ~mask_of(b for b in new if self._disk_fullness(b, size) > mark)
        return brokers

    def _disk_fullness(self, broker: int, more: int) -> float:
        disk = self._layout.emptiest.get(self._ids[broker])
        return (disk.used + more) / disk.total if disk else 0

    def _fullness(self, broker: int, more: int = 0) -> float:
        space = self._space.get(broker)
        return (space.used + self._stored(broker) + more) / space.total if space else 0

    def _stored(self, broker: int) -> int:
        """The bytes of the replicas on a broker's node."""
        if not self._has_nodes:
            return self._shares.bytes[broker]
        return sum(self._shares.bytes[b] + self._doubled[b] for b in members(self._node[broker]))

    def _note_space(self, *brokers: int) -> None:
        if self._has_nodes:
            brokers = tuple({b for each in brokers for b in members(self._node[each])})
        for broker in brokers:
            size, mark = self._sizes[-1], self._marks.evening
            tight = self._fullness(broker, size) > mark or self._disk_fullness(broker, size) > mark
            self._tight = self._tight & ~(1 << broker) | tight << broker

    def _targets(self, partition: int, source: int) -> int:
        return self._fitting(partition, self._eligible(partition, source), self._marks.evening)

    def _free_targets(self, partition: int, source: int) -> int:
        """Like `_targets`, for the steps that add no copy to the plan."""
        original = self._original[partition]
        if original == self._holders[partition]:
            return 0
        return self._targets(partition, source) & (original if original >> source & 1 else -1)

    def _lane_of_others(self, partition: int, source: int | None = None) -> int:
        """The lane for a replica to join. It is the highest of the others', as nodes grow upwards."""
        others = [each for each in self._replicas[partition] if each != source]
        return self._lane[max(others, key=self._lane_numbers.__getitem__)] if others else -1

    def _joining_targets(self, partition: int, source: int) -> int:
        """Like `_targets`, for the steps into the lane of the other replicas."""
        return self._targets(partition, source) & self._lane_of_others(partition, source)

    def _lane_targets(self, partition: int, source: int) -> int:
        """Like `_joining_targets`, but a partition's first step may choose a new lane."""
        if self._holders[partition] == self._original[partition] & self._lane[source]:
            return self._targets(partition, source)
        return self._joining_targets(partition, source)

    def _moved(self, partition: int, source: int, target: int) -> None:
        replicas = self._replicas[partition]
        replicas[replicas.index(source)] = target
        self._holders[partition] ^= 1 << source | 1 << target
        for broker, sign in ((source, -1), (target, 1)) if self._has_nodes else ():
            for former in members(self._original[partition] & self._node[broker] & ~(1 << broker)):
                self._doubled[former] += sign * self._sizes[partition]
        self._note_space(source, target)

    # -- goals -----------------------------------------------------------------------------------

    def place_replicas(self, scope: Scope) -> Steps[None]:
        shares, before = self._shares, -1
        if scope >= Scope.REPAIR:
            self._relieve_overflow()
        while shares.changes != before:
            before, resizes = shares.changes, bool(self._wanted)
            for partition in reversed(list(self._wanted)):
                self._resize(partition)
                yield
            if scope >= Scope.REPAIR:
                yield from self._spread_racks()
                yield from self._relieve_disks()
            if self._has_racks:
                yield from self._find_confined()
            if resizes or shares.changes != before:
                yield from self._even_out(shares, self._free_targets, self._open)
            if scope is Scope.EVEN:
                for targets in (
                    (self._joining_targets, self._lane_targets) if self._has_nodes else ()
                ):
                    yield from self._even_out(shares, targets, self._open)
                yield from self._even_out(shares, self._targets, self._open)

    def _find_confined(self) -> Steps[None]:
        """Note the topics whose partitions all have exactly one replica in each rack."""
        racks, confined = sorted(set(self._rack)), set(self._topics)
        for topic, holders in zip(self._topics, self._holders, strict=True):
            if holders.bit_count() != len(racks) or not all(map(holders.__and__, racks)):
                confined.discard(topic)
            yield
        self._shares.racks, self._shares.confined = racks, confined

    def _by_burden(self, partition: int, brokers: int) -> list[int]:
        """Sort brokers from the best to the worst for a replica of the partition."""
        shares, size, holders = self._shares, self._sizes[partition], self._holders[partition]
        held = shares.held.get(self._topics[partition], {})
        totals = shares.bytes if self._by_bytes and size else shares.totals
        lane = self._lane_of_others(partition) if self._has_nodes else -1

        def burden(broker: int) -> tuple[int, float, int, int, int]:
            fullness = self._marks.evening
            if self._tight >> broker & 1:
                more = 0 if holders >> broker & 1 else size
                fullness = max(fullness, self._fullness(broker, more))
            in_rack = (holders & self._rack[broker]).bit_count()
            return in_rack, fullness, ~lane >> broker & 1, len(held.get(broker, ())), totals[broker]

        return sorted(members(brokers), key=burden)

    def _resize(self, partition: int) -> None:
        replicas, wanted = self._replicas[partition], self._wanted[partition]
        while len(replicas) != wanted:
            if len(replicas) > wanted:
                barred = self._holders[partition] & self._barred.get(partition, 0)
                broker = self._by_burden(partition, barred or self._holders[partition])[-1]
                replicas.remove(broker)
                self._shares.remove(partition, broker)
                self._shares.changes += 1
            elif able := self._fitting(partition, self._eligible(partition), self._marks.repair):
                broker = self._by_burden(partition, able)[0]
                replicas.append(broker)
                self._shares.add(partition, broker)
            else:
                return
            self._holders[partition] ^= 1 << broker
            self._note_space(broker)
        del self._wanted[partition]

    def _crowded(self, partition: int) -> int:
        """The brokers whose replica would be better off in another rack."""
        replicas = self._replicas[partition]
        if len({self._rack[each] for each in replicas}) == len(replicas):
            return 0
        return mask_of(each for each in replicas if self._eligible(partition, each, gain=1))

    def _spread_racks(self) -> Steps[None]:
        for partition in range(len(self._keys) if self._has_racks else 0):
            while crowded := self._crowded(partition):
                source = self._by_burden(partition, crowded)[-1]
                better = self._eligible(partition, source, gain=1)
                if not (able := self._fitting(partition, better, self._marks.repair)):
                    break
                self._shares.move(partition, source, self._by_burden(partition, able)[0])
            yield

    def _relieve_disks(self) -> Steps[None]:
        """Move the largest replicas that a disk must lose, and then the smallest that is enough."""
        high, sizes = self._marks.high, self._sizes
        for source in sorted(self._space, key=self._fullness, reverse=True):
            for last in (False, True):
                held = self._shares.on(source) if self._fullness(source) > high else []
                for partition in held if last else reversed(held):
                    yield
                    enough = self._fullness(source, -sizes[partition]) <= high
                    if not sizes[partition] or self._fullness(source) <= high or enough > last:
                        continue
                    if able := self._fitting(partition, self._eligible(partition, source), high):
                        self._shares.move(partition, source, self._by_burden(partition, able)[0])

    def _relieve_overflow(self) -> None:
        """Move one replica for each broker. Its next report says whether that was enough."""
        for source, broker in enumerate(self._ids):
            for key in self._layout.overflow.get(broker, ()):
                if (partition := self._offered[key]) is None:
                    continue
                if source not in self._replicas[partition]:
                    break
                eligible = self._eligible(partition, source) & ~self._node[source]
                if able := self._fitting(partition, eligible, self._marks.high):
                    self._allowed[partition] &= ~(1 << source)
                    self._shares.move(partition, source, self._by_burden(partition, able)[0])
                    break

    def _even_out(self, shares: Shares, targets: Targets, takers: int) -> Steps[None]:
        if not takers:
            return
        yield from shares.even_topics(targets, takers)
        if not self._by_bytes:
            yield from shares.even_totals(targets, takers)
            return
        yield from shares.even_bytes(targets, takers)
        if 0 in self._sizes[:1]:
            sizes = self._sizes
            yield from shares.even_totals(lambda p, b: 0 if sizes[p] else targets(p, b), takers)

    def place_leaders(self, *, only_vacant: bool) -> Steps[None]:
        """Reorder the partitions' replicas, which copies no data.

        With `only_vacant`, a partition keeps its preferred leader unless that replica has left.
        """
        leaders = [each[0] if each else -1 for each in self._replicas]

        def hand_over(partition: int, _source: int, target: int) -> None:
            leaders[partition] = target

        def followers(partition: int, source: int) -> int:
            stays = partition in self._fixed or partition in self._wanted
            able = self._holders[partition] & ~(1 << source | self._barred.get(partition, 0))
            if only_vacant:
                stays = (
                    stays or self._layout.replicas[self._keys[partition]][0] == self._ids[source]
                )
                able &= self._open
            return 0 if stays else able

        shares, before = Shares(len(self._ids), self._topics, self._sizes, hand_over), -1
        for partition, leader in enumerate(leaders):
            if leader >= 0:
                shares.add(partition, leader)
            yield
        takers = mask_of(broker for broker, held in enumerate(self._shares.totals) if held)
        while shares.changes != before:
            before = shares.changes
            yield from self._even_out(shares, followers, takers)
        for replicas, leader in zip(self._replicas, leaders, strict=True):
            replicas.sort(key=leader.__ne__)
            yield
