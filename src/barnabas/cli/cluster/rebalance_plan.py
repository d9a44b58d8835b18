"""Plans which replicas move where, so that brokers hold and lead equal shares. Pure.

A share is a number of replicas, or a number of bytes if the partitions' sizes are given. The plan
has three steps:

1. Give each partition the wanted number of replicas on the brokers that remain.
2. Move replicas from fuller brokers to emptier ones. A replica moves only if that makes the shares
   more even, and a move never makes a partition span fewer racks.
3. Reorder each partition's replicas to even out the preferred leaders. This copies no data.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import islice
from typing import TypeAlias

from barnabas.wire.partitions import TopicPartition

Assignment: TypeAlias = Mapping[TopicPartition, Sequence[int]]

#: How many partitions are compared when choosing one whose preferred leader should change.
CANDIDATES = 64
#: Two brokers count as even if their bytes differ by at most this fraction of the fuller broker's.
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
    """Return the target replicas of every partition, with the preferred leader first.

    Args:
        current: The current replicas of each partition.
        racks: The rack of each broker that should hold replicas. Replicas on any other broker are
            moved away.
        factor: The replication factor for all partitions. None keeps each partition's own.
        closed: Brokers that may keep their replicas, but get no new ones.
        sizes: The partitions' sizes. If given, bytes are evened out instead of replica counts.
        even_out: If False, only the replicas that have to move are moved.

    Raises:
        ValueError: There are too few brokers. The message is written for the user.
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
    """The assignment that is being planned, with each broker's load kept up to date."""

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
        #: For each broker, a sorted list of (size, partition) for its partitions that are not
        #: empty.
        self._by_size: dict[int, list[tuple[int, TopicPartition]]] = {b: [] for b in racks}
        #: For each topic and broker, the topic's partitions that the broker holds.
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
        """Move and swap replicas until no step makes the brokers' bytes more even.

        The loop terminates, because every step lowers the sum of the squares of the brokers' bytes.
        """
        while any(self._shift(*pair) for pair in self._uneven()) or any(
            self._swap(*pair) for pair in self._uneven()
        ):
            pass

    def _uneven(self) -> Iterator[tuple[int, int, int]]:
        """Yield (fuller broker, emptier broker, difference in bytes) for each pair that is uneven."""
        order = sorted(self._bytes, key=self._bytes.__getitem__)
        for source in reversed(order):
            for target in order:
                gap = self._bytes[source] - self._bytes[target]
                if gap > TOLERANCE * self._bytes[source] and target not in self._closed:
                    yield source, target, gap

    def _nearest(self, source: int, target: int, low: int, gap: int) -> TopicPartition | None:
        """Find a partition that may move from `source` to `target`, or return None.

        Its size must lie between `low` and `low + gap`. The one closest to the middle of that range
        is chosen, because it evens out the two brokers best.
        """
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
        """Try to exchange a large partition on `source` for a smaller one on `target`.

        This is done when no single move helps.
        """
        for size, small in self._by_size[target]:
            if self._may_move(small, target, source):
                large = self._nearest(source, target, size, gap)
                if large is not None:
                    self._move(large, source, target)
                    self._move(small, target, source)
                    return True
        return False

    def even_out_replicas(self) -> None:
        """Even out the replica counts within each topic, and then over all topics.

        The loop terminates, because every move lowers a sum of the squares of the counts.
        """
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
        """Find a partition in `held` that may move from `source` to `target`, or return None.

        Partitions that cannot move are put at the end, so that the next search does not try them
        first.
        """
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
    """Reorder each partition's replicas so that the brokers are preferred leaders equally often.

    A broker can pass a leadership only to a follower of that partition. So this searches for a
    chain of such handovers from one broker to another that leads at least two partitions fewer. It
    repeats until there is no such chain.
    """
    leads = Counter(each[0] for each in replicas.values())
    by_topic = Counter((key[0], each[0]) for key, each in replicas.items())
    #: For each (leader, follower) pair, the partitions that the leader could hand to the follower.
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
