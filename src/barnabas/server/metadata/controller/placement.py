"""Chooses the brokers for new partitions, striped over racks like Kafka's StripedReplicaPlacer.

- A partition takes its replicas from one rack after another. The first rack is random, and each
  next partition starts one rack further on.
- Within a rack, brokers are taken round robin. Fenced brokers are used only when the unfenced ones
  are used up.
- The leader is never a fenced broker.
- Brokers without a rack together form one rack.

If nodes run several brokers, these rules choose nodes, and `place_on_nodes` a broker on each.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple, TypeVar

from barnabas.placement.nodes import Nodes
from barnabas.server.metadata.image import BrokerRegistration, ClusterImage, MetadataImage
from barnabas.server.metadata.image.configs import BROKER
from barnabas.server.metadata.image.partition import DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED
from barnabas.wire.errors import ErrorCode, KafkaError

RandomBelow = Callable[[int], int]
T = TypeVar("T")
CORDONED_LOG_DIRS = "cordoned.log.dirs"


class UsableBroker(NamedTuple):
    """A broker that may get new replicas."""

    id: int
    rack: str | None
    fenced: bool


def usable_brokers(cluster: ClusterImage) -> list[UsableBroker]:
    """The brokers that may get new replicas.

    They are not in controlled shutdown, and have a directory that is not cordoned (KIP-1066).
    """
    return [
        UsableBroker(b.id, b.rack, b.fenced)
        for b in sorted(cluster.brokers.values())
        if not b.in_controlled_shutdown and _has_uncordoned_directory(b)
    ]


def stopped_brokers(cluster: ClusterImage) -> list[UsableBroker]:
    """The brokers that would be usable but for a controlled shutdown. They count as fenced."""
    return [
        UsableBroker(b.id, b.rack, True)
        for b in sorted(cluster.brokers.values())
        if b.in_controlled_shutdown and _has_uncordoned_directory(b)
    ]


def is_cordoned(image: MetadataImage, broker_id: int) -> bool:
    """Whether the dynamic configs cordon all of a broker's directories.

    The configs are read here because a broker that is down cannot report its cordoned directories.
    """
    return image.configs.of(BROKER, str(broker_id)).get(CORDONED_LOG_DIRS, "").strip() == "*"


def default_directory(cluster: ClusterImage, broker_id: int) -> bytes:
    """The directory id for a new replica. It is known only if the broker has a single directory."""
    broker = cluster.brokers.get(broker_id)
    if broker is None:
        return DIRECTORY_UNASSIGNED
    if not broker.directories:
        return DIRECTORY_MIGRATING
    return broker.directories[0] if len(broker.directories) == 1 else DIRECTORY_UNASSIGNED


def place(
    brokers: Iterable[UsableBroker],
    partitions: int,
    replication_factor: int,
    random_below: RandomBelow,
    unit: str = "broker",
) -> Iterator[list[int]]:
    """Choose the replicas of `partitions` new partitions, each with its preferred leader first.

    Raises KafkaError INVALID_REPLICATION_FACTOR if that many replicas cannot be placed.
    """
    racks = _Racks(brokers, random_below)
    if replication_factor <= 0:
        raise _refused("the replication factor must be larger than zero")
    if racks.unfenced_count == 0:
        raise _refused("all brokers are fenced or have all their log directories cordoned")
    if replication_factor > racks.broker_count:
        raise _refused(
            f"the replication factor {replication_factor} is larger than the number of usable "
            f"{unit}s, {racks.broker_count}; start more {unit}s or ask for fewer replicas"
        )
    return (racks.next_replicas(replication_factor) for _ in range(partitions))


def place_on_nodes(
    brokers: Iterable[UsableBroker],
    nodes: Nodes,
    partitions: int,
    replication_factor: int,
    random_below: RandomBelow,
) -> Iterator[list[int]]:
    """Like `place`, with at most one replica of a partition on each node.

    Nodes with the same usable lanes give a partition the same lane (`Nodes.lane`). It is the one
    whose brokers have so far led, and then held, the fewest of the new partitions.
    """
    if not nodes:
        yield from place(brokers, partitions, replication_factor, random_below)
        return
    usable: dict[int, UsableBroker] = {}
    lanes: dict[int, dict[int, int]] = {}
    for each in sorted(brokers, key=lambda each: each.fenced):
        node = nodes.of(each.id)
        # A fenced broker is used only if its whole node is fenced.
        if usable.setdefault(node, each._replace(id=node)).fenced == each.fenced:
            lanes.setdefault(node, {})[nodes.lane(each.id)] = each.id
    order = sorted({lane for some in lanes.values() for lane in some})
    _shuffle(order, random_below)
    led, held = Counter[int](), Counter[int]()
    for chosen in place(usable.values(), partitions, replication_factor, random_below, nodes.unit):
        replicas: dict[int, int] = {}
        for node in chosen:
            if node not in replicas:
                alike = [each for each in chosen if lanes[each].keys() == lanes[node].keys()]
                options = [[lanes[n][lane] for n in alike] for lane in order if lane in lanes[node]]
                costs = [(0 if replicas else led[o[0]], sum(held[b] for b in o)) for o in options]
                replicas.update(zip(alike, options[costs.index(min(costs))], strict=True))
        led[replicas[chosen[0]]] += 1
        held.update(replicas.values())
        yield [replicas[node] for node in chosen]


def _refused(why: str) -> KafkaError:
    return KafkaError(ErrorCode.INVALID_REPLICATION_FACTOR, f"Cannot place replicas: {why}.")


def _has_uncordoned_directory(broker: BrokerRegistration) -> bool:
    cordoned = broker.cordoned_directories
    return not cordoned or any(d not in cordoned for d in broker.directories)


class _Ring:
    """Hands out brokers round robin, each at most once per partition.

    Here an *epoch* is the placement of one partition. Each new epoch starts one broker further on.
    """

    __slots__ = ("_epoch", "_index", "_offset", "brokers")

    def __init__(self, brokers: list[int], random_below: RandomBelow) -> None:
        self.brokers = brokers
        self._index = 0
        self._offset = random_below(len(brokers)) if brokers else 0
        self._epoch = 0

    def next(self, epoch: int) -> int | None:
        """The next broker for this epoch's partition; None if all have been handed out."""
        if not self.brokers:
            return None
        if epoch != self._epoch:
            self._epoch = epoch
            self._index = 0
            self._offset = (self._offset + 1) % len(self.brokers)
        if self._index >= len(self.brokers):
            return None
        broker = self.brokers[(self._index + self._offset) % len(self.brokers)]
        self._index += 1
        return broker


class _Racks:
    def __init__(self, brokers: Iterable[UsableBroker], random_below: RandomBelow) -> None:
        members: dict[str | None, tuple[list[int], list[int]]] = {}
        for broker in brokers:
            members.setdefault(broker.rack, ([], []))[broker.fenced].append(broker.id)
        self._random_below = random_below
        # None (no rack) sorts first, as in Kafka.
        names = sorted(members, key=lambda name: (name is not None, name or ""))
        self._racks = [
            (
                _Ring(sorted(members[name][0]), random_below),
                _Ring(sorted(members[name][1]), random_below),
            )
            for name in names
        ]
        self.unfenced_count = sum(len(unfenced) for unfenced, _ in members.values())
        self.broker_count = self.unfenced_count + sum(len(f) for _, f in members.values())
        self._offset = random_below(len(names)) if names else 0
        self._epoch = 0

    def next_replicas(self, replication_factor: int) -> list[int]:
        # After as many partitions as there are unfenced brokers, the assignments would start to
        # repeat. So shuffle at that point.
        if self._epoch == self.unfenced_count and self.unfenced_count > 1:
            self._shuffle()
            self._epoch = 0
        self._offset %= len(self._racks)
        leader_rack, leader = self._next_leader()
        replicas = [leader]
        rack = self._offset
        skip = leader_rack
        while len(replicas) < replication_factor:
            # The leader's rack already has a replica, so it is skipped once.
            if rack == skip:
                skip = -1
            else:
                unfenced, fenced = self._racks[rack]
                broker = unfenced.next(self._epoch)
                if broker is None:
                    broker = fenced.next(self._epoch)
                if broker is not None:
                    replicas.append(broker)
            rack = (rack + 1) % len(self._racks)
        self._epoch += 1
        self._offset += 1
        return replicas

    def _next_leader(self) -> tuple[int, int]:
        for step in range(len(self._racks)):
            rack = (self._offset + step) % len(self._racks)
            leader = self._racks[rack][0].next(self._epoch)
            if leader is not None:
                return rack, leader
        raise AssertionError("no unfenced broker left although there are some")

    def _shuffle(self) -> None:
        _shuffle(self._racks, self._random_below)
        for unfenced, fenced in self._racks:
            _shuffle(unfenced.brokers, self._random_below)
            _shuffle(fenced.brokers, self._random_below)


def _shuffle(items: list[T], random_below: RandomBelow) -> None:
    # The Fisher-Yates shuffle, with the caller's source of randomness.
    for i in range(len(items) - 1, 0, -1):
        j = random_below(i + 1)
        items[i], items[j] = items[j], items[i]
