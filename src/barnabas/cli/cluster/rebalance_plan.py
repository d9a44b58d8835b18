"""Plans which replicas move where, so that brokers hold and lead equal shares. Pure.

Replicas stay where they are unless that is uneven. A move never makes a partition span fewer racks.
A share is a number of replicas, or of bytes if the partitions' sizes are given.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import islice
from typing import TypeAlias

from barnabas.wire.partitions import TopicPartition

Assignment: TypeAlias = Mapping[TopicPartition, Sequence[int]]

#: Partitions among which the best one for a change of leader is chosen.
CANDIDATES = 64
#: Two brokers count as even if their bytes differ by no more than this part of the fuller one's.
TOLERANCE = 0.05


def plan(
    current: Assignment,
    racks: Mapping[int, str | None],
    factor: int | None = None,
    *,
    closed: Collection[int] = (),
    sizes: Mapping[TopicPartition, int] | None = None,
    even_out: bool = True,
) -> dict[TopicPartition, list[int]]:
    """The replicas of every partition afterwards, the preferred leader first.

    `racks` has the brokers that are to hold replicas; those of any other broker move away. `factor`
    is the replication factor of all partitions; None keeps each one's. `closed` brokers may keep
    their replicas but get no new ones. With `sizes`, bytes are evened out instead of counts. Without
    `even_out`, only what must move does. Raises ValueError with a sentence when there are too few
    brokers.
    """
    planner = _Planner(current, racks, closed, sizes)
    for key in sorted(current, key=lambda key: (-(sizes or {}).get(key, 0), key)):
        wanted = factor or len(current[key])
        possible = sum(broker not in closed or broker in current[key] for broker in racks)
        if wanted > possible:
            raise ValueError(
                f"{key[0]} needs {wanted} replicas, and {possible} brokers would hold them."
            )
        planner.resize(key, wanted)
    if even_out:
        (planner.even_out_replicas if sizes is None else planner.even_out_bytes)()
        _even_out_leaders(planner.replicas, racks.keys())
    return planner.replicas


class _Planner:
    def __init__(
        self,
        current: Assignment,
        racks: Mapping[int, str | None],
        closed: Collection[int],
        sizes: Mapping[TopicPartition, int] | None,
    ) -> None:
        self.replicas: dict[TopicPartition, list[int]] = {key: [] for key in sorted(current)}
        self._racks = racks
        self._closed = closed
        self._sizes = sizes or {}
        self._load = dict.fromkeys(sorted(racks), 0)
        self._bytes = dict.fromkeys(sorted(racks), 0)
        #: By broker: the partitions that are not empty, as (size, partition), sorted.
        self._by_size: dict[int, list[tuple[int, TopicPartition]]] = {b: [] for b in racks}
        #: By topic and broker: the partitions that it holds.
        self._held: dict[str, dict[int, OrderedDict[TopicPartition, None]]] = defaultdict(
            lambda: {broker: OrderedDict() for broker in self._load}
        )
        for key, replicas in self.replicas.items():
            for broker in current[key]:
                if broker in racks:
                    self._add(key, broker, len(replicas))

    def _add(self, key: TopicPartition, broker: int, position: int) -> None:
        self.replicas[key].insert(position, broker)
        self._held[key[0]][broker][key] = None
        self._load[broker] += 1
        if size := self._sizes.get(key):
            self._bytes[broker] += size
            insort(self._by_size[broker], (size, key))

    def _remove(self, key: TopicPartition, broker: int) -> None:
        self.replicas[key].remove(broker)
        del self._held[key[0]][broker][key]
        self._load[broker] -= 1
        if size := self._sizes.get(key):
            self._bytes[broker] -= size
            del self._by_size[broker][bisect_left(self._by_size[broker], (size, key))]

    def _move(self, key: TopicPartition, source: int, target: int) -> None:
        position = self.replicas[key].index(source)
        self._remove(key, source)
        self._add(key, target, position)

    def _in_rack(self, key: TopicPartition, broker: int) -> int:
        return sum(self._racks[other] == self._racks[broker] for other in self.replicas[key])

    def resize(self, key: TopicPartition, wanted: int) -> None:
        replicas, held = self.replicas[key], self._held[key[0]]

        def burden(broker: int) -> tuple[int, int, int, int]:
            stored = self._bytes[broker] if self._sizes.get(key) else 0
            return self._in_rack(key, broker), stored, len(held[broker]), self._load[broker]

        while len(replicas) > wanted:
            self._remove(key, max(reversed(replicas), key=burden))
        while len(replicas) < wanted:
            free = (b for b in self._load if b not in replicas and b not in self._closed)
            self._add(key, min(free, key=burden), wanted)

    def even_out_bytes(self) -> None:
        """Every step lowers the sum of the squares of the brokers' bytes, so it ends."""
        while any(self._shift(*pair) for pair in self._uneven()) or any(
            self._swap(*pair) for pair in self._uneven()
        ):
            pass

    def _uneven(self) -> Iterator[tuple[int, int, int]]:
        """A fuller broker, an emptier one, and the difference of their bytes."""
        order = sorted(self._bytes, key=self._bytes.__getitem__)
        for source in reversed(order):
            for target in order:
                gap = self._bytes[source] - self._bytes[target]
                if gap > TOLERANCE * self._bytes[source] and target not in self._closed:
                    yield source, target, gap

    def _nearest(self, source: int, target: int, low: int, gap: int) -> TopicPartition | None:
        """A partition that may move, with a size between `low` and `low + gap`, near the middle."""
        held = self._by_size[source]
        first, middle, end = (bisect_left(held, (low + n,)) for n in (1, gap // 2 + 1, gap))
        found = held[:0]
        for side in (range(middle - 1, first - 1, -1), range(middle, end)):
            found += islice(
                (held[n] for n in side if self._may_move(held[n][1], source, target)), 1
            )
        return min(found, key=lambda e: abs(2 * (e[0] - low) - gap))[1] if found else None

    def _shift(self, source: int, target: int, gap: int) -> bool:
        key = self._nearest(source, target, 0, gap)
        if key is not None:
            self._move(key, source, target)
        return key is not None

    def _swap(self, source: int, target: int, gap: int) -> bool:
        """Exchange a large partition for a smaller one, where no single move helps."""
        for size, small in self._by_size[target]:
            if self._may_move(small, target, source):
                large = self._nearest(source, target, size, gap)
                if large is not None:
                    self._move(large, source, target)
                    self._move(small, target, source)
                    return True
        return False

    def even_out_replicas(self) -> None:
        """Within each topic, then over all topics; every move lowers a sum of squares, so it ends."""
        moved = True
        while moved:
            moved = False
            for topic in self._held:
                while self._move_one(topic):
                    moved = True

    def _move_one(self, topic: str) -> bool:
        held, load = self._held[topic], self._load
        order = sorted(load, key=lambda broker: (len(held[broker]), load[broker]))
        for source in reversed(order):
            for target in order:
                surplus = len(held[source]) - len(held[target])
                if surplus < 1:
                    break
                if target in self._closed:
                    continue
                if surplus > 1 or load[source] - load[target] > 1:
                    key = self._movable(held[source], source, target)
                    if key is not None:
                        self._move(key, source, target)
                        return True
        return False

    def _movable(
        self, held: OrderedDict[TopicPartition, None], source: int, target: int
    ) -> TopicPartition | None:
        """Partitions that cannot move go to the end, so that the next search does not repeat them."""
        for _ in range(len(held)):
            key = next(iter(held))
            if self._may_move(key, source, target):
                return key
            held.move_to_end(key)
        return None

    def _may_move(self, key: TopicPartition, source: int, target: int) -> bool:
        if target in self.replicas[key] or target in self._closed:
            return False
        same_rack = self._racks[source] == self._racks[target]
        return same_rack or self._in_rack(key, target) < self._in_rack(key, source)


def _even_out_leaders(replicas: dict[TopicPartition, list[int]], brokers: Collection[int]) -> None:
    """Reorder replicas until no chain of changes leads from a broker to one with two leaders less."""
    leads = Counter(each[0] for each in replicas.values())
    by_topic = Counter((key[0], each[0]) for key, each in replicas.items())
    #: By leader and follower: the partitions.
    edges: dict[tuple[int, int], dict[TopicPartition, None]] = defaultdict(dict)
    for key, each in replicas.items():
        for follower in each[1:]:
            edges[each[0], follower][key] = None

    def hand_over(source: int, target: int) -> None:
        key = max(
            islice(edges[source, target], CANDIDATES),
            key=lambda k: by_topic[k[0], source] - by_topic[k[0], target],
        )
        each = replicas[key]
        for follower in each[1:]:
            del edges[source, follower][key]
        each.remove(target)
        each.insert(0, target)
        for follower in each[1:]:
            edges[target, follower][key] = None
        for broker, change in ((source, -1), (target, 1)):
            leads[broker] += change
            by_topic[key[0], broker] += change

    def chain(start: int) -> list[int] | None:
        paths, seen = deque([[start]]), {start}
        while paths:
            path = paths.popleft()
            if leads[start] - leads[path[-1]] > 1:
                return path
            for broker in sorted(brokers, key=leads.__getitem__):
                if broker not in seen and edges[path[-1], broker]:
                    seen.add(broker)
                    paths.append([*path, broker])
        return None

    while path := next(filter(None, map(chain, sorted(brokers, key=lambda b: -leads[b]))), None):
        for at in range(len(path) - 1, 0, -1):
            hand_over(path[at - 1], path[at])
