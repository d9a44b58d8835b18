"""What the balancer reads from the configs and the metadata, and the plan that it makes of it."""

from collections import OrderedDict
from collections.abc import Collection, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Final, NamedTuple

from barnabas.placement.defaults import Defaults, advice_on
from barnabas.placement.disks import HIGH, Marks, emptiest_disks, space_of
from barnabas.placement.planner import Layout, Plan, Scope, crowding, planning
from barnabas.placement.steps import Steps
from barnabas.server.config import own
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.metadata.balancer.ledger import (
    WHOLE_TOPIC,
    ledger_of,
    named,
    open_brokers,
    running_moves,
)
from barnabas.server.metadata.balancer.reports import Report
from barnabas.server.metadata.controller.store_rules import without_stores
from barnabas.server.metadata.features import REPORTS_LOG_ENDS
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.image.configs import TOPIC
from barnabas.server.metadata.image.partition import Partition
from barnabas.wire.partitions import TopicPartition

MAX_PROBLEMS: Final = 20
_STUCK: Final = (
    "A reassignment of {topic} cannot end without the lost {brokers}. "
    "Run `barnabas cluster rebalance --cancel --topic {topic}`."
)


class Policy(NamedTuple):
    """The balancer's configs."""

    off: str
    """Why the balancer is off, or "" if it is on."""
    delay_ms: int
    lost_ms: int
    rate: int
    excluded: Sequence[str]

    @classmethod
    def of(cls, config: BrokerConfig, image: MetadataImage) -> Policy:
        """Read the configs that apply to the cluster of `image`."""
        enabled, off = config.value(own.BALANCER_ENABLE), ""
        kafkas = [
            b.id for b in image.cluster.brokers.values() if REPORTS_LOG_ENDS not in b.features
        ]
        # Without the balancer, the brokers that a node has gained would stay empty.
        by_default = ledger_of(image).on_by_default or bool(image.cluster.nodes)
        if not (by_default if enabled is None else enabled):
            off = f"{own.BALANCER_ENABLE}=true turns it on"
        elif kafkas:
            off = f"Apache Kafka, or an early release, runs as {named(kafkas)}"
        return cls(
            off,
            config.get_int(own.BALANCER_DELAY_MS),
            config.get_int(own.BALANCER_LOST_MS),
            config.get_int(own.BALANCER_RATE),
            config.get_list(own.BALANCER_EXCLUDE),
        )

    def excludes(self, topic: str) -> bool:
        """Whether the balancer must leave a topic alone."""
        return any(fnmatchcase(topic, pattern) for pattern in self.excluded)


class Census(NamedTuple):
    """What takes a pass over all partitions to find out."""

    holders: set[int]
    """The brokers that have replicas, not counting those that the balancer is adding."""
    users_moves: dict[TopicPartition, Sequence[int]]
    """Users' reassignments, each with the brokers that must be in sync for it to end."""
    partitions: int
    shares_a_node: bool = False
    """Whether a partition has two replicas on one node, which only a downgraded controller allows."""


def take_census(image: MetadataImage) -> Steps[Census]:
    """Count, in steps."""
    holders: set[int] = set()
    moving, ours, shared = {}, running_moves(image), False
    for topic in image.topics.by_id.values():
        for index, each in topic.partitions.items():
            moves = bool(each.adding_replicas or each.removing_replicas)
            if moves and (topic.name, index) in ours:
                holders.update(ours[topic.name, index].before)
            else:
                holders.update(each.replicas)
                if moves:
                    moving[topic.name, index] = _awaited(each)
                elif image.cluster.nodes.surplus(each.replicas):
                    shared = True
            if not index % 64:
                yield
    count = sum(len(t.partitions) for t in image.topics.by_id.values())
    return Census(holders, moving, count, shared)


def _awaited(partition: Partition) -> Sequence[int]:
    """The new replicas of a reassignment or, if it lowers their number, all that remain."""
    if len(partition.adding_replicas) < len(partition.removing_replicas):
        return [each for each in partition.replicas if each not in partition.removing_replicas]
    return partition.adding_replicas


class Change(NamedTuple):
    """What a plan has yet to do for one partition. It is void if the replicas are not `current`."""

    current: tuple[int, ...]
    target: tuple[int, ...]
    reason: str
    size: int

    @property
    def bytes_left(self) -> int:
        return self.size * len(set(self.target).difference(self.current))


class Agenda(NamedTuple):
    """A plan, with its reasons and with what it cannot mend."""

    changes: OrderedDict[TopicPartition, Change]
    problems: list[str]
    marks: Marks
    bytes_left: int
    is_even: bool
    """Whether the evening out that was due has nothing left to do."""


def racks_of(image: MetadataImage, lost: Collection[int]) -> dict[int, str | None]:
    """The rack of each broker that is not lost."""
    return {b.id: b.rack for b in image.cluster.brokers.values() if b.id not in lost}


def full_disks(reports: Mapping[int, Report]) -> list[str]:
    """Describe the disks above the high mark, unless their broker is already relieving one."""
    return [
        f"{disk.path} of broker {broker} is {100 * disk.used // disk.total} % full"
        for broker, report in sorted(reports.items())
        for disk in report.disks
        if disk.used > HIGH * disk.total and not report.local_move
    ]


def defaults_of(image: MetadataImage, reports: Mapping[int, Report]) -> Defaults:
    """The defaults that brokers have reported. Topics' configs are read only if brokers differ."""
    brokers = {broker: each.defaults for broker, each in reports.items()}
    older = without_stores(image)
    if not (alike := Defaults(brokers, {})).differences and not older:
        return alike
    stored = image.configs.resources.items()
    return Defaults(brokers, {name: own for (kind, name), own in stored if kind == TOPIC}, older)


def make_agenda(
    image: MetadataImage, policy: Policy, reports: Mapping[int, Report], lost: Collection[int]
) -> Steps[Agenda]:
    """Plan the repairs or, if there are none, the evening out that is due.

    Repairs come first because they are urgent, and because they ignore the pins: a placement by
    hand may stay uneven, but not on a lost broker or in one rack.
    """
    ledger = ledger_of(image)
    pins, pinned = set(ledger.pins), set[TopicPartition]()
    replicas, sizes, fixed = {}, {}, set[TopicPartition]()
    problems: dict[str, None] = {}
    for topic in image.topics.by_id.values():
        excluded = policy.excludes(topic.name)
        for index, each in topic.partitions.items():
            yield
            key, known = (topic.name, index), [reports[b] for b in each.replicas if b in reports]
            replicas[key] = each.replicas
            listed = max((r.sizes.get((topic.id, index), 0) for r in known), default=0)
            sizes[key] = listed or min((r.usual_size for r in known), default=0)
            if gone := [b for b in _awaited(each) if b in lost]:
                fixed.add(key)
                problems[_STUCK.format(topic=topic.name, brokers=named(gone))] = None
            elif excluded or each.leader < 0 or each.adding_replicas:
                fixed.add(key)
                if gone := [b for b in each.replicas if b in lost]:
                    why = "it is excluded" if excluded else "there is no leader to copy from"
                    problems[f"{topic.name} keeps replicas on the lost {named(gone)}: {why}."] = (
                        None
                    )
            elif key in pins or (topic.name, WHOLE_TOPIC) in pins:
                pinned.add(key)
    racks, scope = racks_of(image, lost), Scope.REPAIR
    closed = racks.keys() - open_brokers(image)
    bare = [broker for broker, rack in racks.items() if rack is None and broker not in closed]
    if bare and any(racks.values()):
        # As a rack of their own, these brokers would get a replica of every partition.
        scope = Scope.DRAIN
        problems[f"Only lost replicas are replaced until broker.rack is set on {named(bare)}."] = (
            None
        )
    space = {broker: space_of(each.disks) for broker, each in reports.items()}
    emptiest = emptiest_disks({broker: each.disks for broker, each in reports.items()})
    overflow = {broker: each.overflow for broker, each in reports.items() if each.overflow}
    nodes = image.cluster.nodes
    layout = Layout(replicas, racks, closed, sizes, space, fixed, {}, emptiest, overflow, nodes)
    layout = layout._replace(defaults=defaults_of(image, reports))
    found, due = (yield from planning(layout, scope)), ""
    if not found.changes:
        problems |= dict.fromkeys(_unmended(found, reports, nodes.unit))
        if scope is Scope.REPAIR and (due := ledger.due):
            layout, scope = layout._replace(fixed=fixed | pinned), Scope.EVEN
            found = yield from planning(layout, scope)
    bars = yield from _hindering_bars(found, layout, scope)
    changes, bytes_left = OrderedDict[TopicPartition, Change](), 0
    for key, target in found.changes.items():
        reason = due or _repair_reason(replicas[key], target, layout)
        changes[key] = Change(replicas[key], tuple(target), reason, sizes[key])
        bytes_left += changes[key].bytes_left
        yield
    is_even = bool(due) and not changes and not bars
    return Agenda(changes, [*bars, *problems][:MAX_PROBLEMS], found.marks, bytes_left, is_even)


def _hindering_bars(found: Plan, layout: Layout, scope: Scope) -> Steps[list[str]]:
    """Return why brokers are barred, if the plan is empty only because they are."""
    if found.changes or not found.barred:
        return []
    free = yield from planning(layout._replace(defaults=Defaults({}, {})), scope)
    return [f"{reason} {advice_on(reason)}" for reason in found.barred.values() if free.changes]


def _repair_reason(current: Sequence[int], target: Sequence[int], layout: Layout) -> str:
    leaving, racks = set(current).difference(target), layout.racks
    if gone := leaving - racks.keys():
        return f"{named(gone)} lost"
    if layout.nodes.surplus(current):
        return "replicas share a node"
    if crowding(target, racks) < crowding(current, racks):
        return "replicas share a rack"
    return "a disk is filling up"


def _unmended(found: Plan, reports: Mapping[int, Report], unit: str) -> list[str]:
    problems = [
        f"{each}, and no move can relieve it. Add a disk or a {unit}, or lower the retention."
        for each in full_disks(reports)
    ]
    if found.unplaced:
        key, first = next(iter(found.unplaced.items()))
        count = len(found.unplaced)
        advice = advice_on(first) if key in found.refused else f"Add a {unit}."
        problems.append(f"Partitions that keep a lost replica: {count}. {first} {advice}")
    if found.unspread:
        problems.append(
            f"Partitions with replicas that share a rack: {len(found.unspread)}, such as those of "
            f"{found.unspread[0][0]}. The other racks need more disk space."
        )
    return problems
