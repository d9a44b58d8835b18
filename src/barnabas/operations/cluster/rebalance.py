"""Spreads replicas over racks, and evens out each topic's replicas and leaders.

`plan_rebalance` changes nothing. To carry a plan out, call `finish_moves` before making it, and
`run_rebalance` after.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from barnabas.client.admin.api import Admin
from barnabas.client.admin.balancer import balancer_status, interrupt_balancer
from barnabas.client.admin.replicas import ElectionType
from barnabas.client.admin.topic_pages import PartitionDescription
from barnabas.client.cluster import Cluster
from barnabas.client.errors import is_denial
from barnabas.operations.cluster.move_results import Miss
from barnabas.operations.cluster.moves import (
    cancel_moves,
    describe_disks,
    elect,
    layout_of,
    move,
    refuse_hidden_replicas,
    remove_throttles,
    set_throttles,
)
from barnabas.operations.cluster.state import all_assignments, unseen_topics
from barnabas.operations.defaults import read_defaults
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.explain import DENIED
from barnabas.operations.progress import Progress
from barnabas.placement.defaults import Defaults, advice_on, explain
from barnabas.placement.nodes import Nodes
from barnabas.placement.planner import plan
from barnabas.placement.replicas import Assignment
from barnabas.ports import Clock
from barnabas.wire.partitions import TopicPartition
from barnabas.wording import counted, first_few, joined


class RebalanceOptions(NamedTuple):
    """The options of `cluster rebalance` that determine the plan."""

    topics: Sequence[str]
    drain: Collection[int]
    factor: int | None
    by_bytes: bool


class RebalancePlan(NamedTuple):
    """The current state of the partitions, and the target replicas of each."""

    brokers: Sequence[int]
    """The ids of the running brokers."""
    partitions: Mapping[TopicPartition, PartitionDescription]
    targets: Assignment
    sizes: Mapping[TopicPartition, int] | None
    """The size of each partition with `--by bytes`, otherwise None."""
    nodes: Nodes
    defaults: Defaults
    wanted: RebalanceOptions

    @property
    def current(self) -> Assignment:
        """The current replicas of each partition."""
        return {key: each.replicas for key, each in self.partitions.items()}

    @property
    def changes(self) -> dict[TopicPartition, list[int]]:
        """The targets that differ from the current assignment."""
        return {
            key: list(target)
            for key, target in self.targets.items()
            if tuple(target) != self.partitions[key].replicas
        }

    @property
    def elections(self) -> list[TopicPartition]:
        """Partitions that are not led by the first of their target replicas, unless it is barred."""
        return [
            key
            for key, each in self.partitions.items()
            if self.targets[key][0]
            not in (each.leader, *self.defaults.barred(key[0], each.replicas))
        ]


async def _without_balancer(
    cluster: Cluster,
) -> tuple[set[TopicPartition], dict[TopicPartition, PartitionDescription]]:
    """The moving partitions, and all partitions, as if the balancer's moves had not begun."""
    admin, before = Admin.over(cluster), await balancer_status(cluster)
    found = await all_assignments(admin)
    moving, partitions = set(found.moves), found.partitions()
    for status in filter(None, (before, before and await balancer_status(cluster))):
        for each in status.moves:
            moving.discard(key := (each.topic, each.partition))
            if key in partitions:
                partitions[key] = replace(partitions[key], replicas=tuple(each.before))
    return moving, partitions


async def finish_moves(cluster: Cluster, max_moves: int, progress: Progress) -> None:
    """Interrupt the balancer, and wait for any other moves, such as an interrupted run's."""
    admin = Admin.over(cluster)
    await interrupt_balancer(cluster)
    while moving := (await _without_balancer(cluster))[0]:
        await move(admin, cluster.ports.clock, {}, max_moves, moving, progress)
        await remove_throttles(admin, {topic for topic, _ in moving})


async def plan_rebalance(
    cluster: Cluster, wanted: RebalanceOptions, progress: Progress
) -> RebalancePlan:
    """Plan the moves, and warn of what keeps them from being even. Raises `Failure`."""
    admin, (moving, described) = Admin.over(cluster), await _without_balancer(cluster)
    if moving:
        raise Failure(
            f"{counted(len(moving), 'partition')} still moving.",
            hint="--execute waits for them and goes on; --cancel undoes them.",
        )
    members = await admin.describe_cluster()
    brokers, nodes = {each.id: each.rack for each in members.brokers}, Nodes(members.extra_brokers)
    partitions = described
    if wanted.topics:
        names = await admin.describe_topics(wanted.topics)  # raises for an unknown topic
        partitions = {key: each for key, each in described.items() if key[0] in names}
    elif unseen := await unseen_topics(cluster):
        await refuse_hidden_replicas(cluster, wanted.drain)
        progress.note(unseen)
    _check_sources(partitions, set(brokers), wanted)
    racks = {broker: rack for broker, rack in brokers.items() if broker not in wanted.drain}
    if any(racks.values()) and (bare := [b for b, rack in racks.items() if rack is None]):
        progress.note(
            f"broker.rack is not set on broker {joined(bare)}. That counts as one more rack, which "
            "may get a replica of every partition."
        )
    disks = await describe_disks(admin, required=wanted.by_bytes)
    layout = layout_of({key: each.replicas for key, each in described.items()}, racks, disks, nodes)
    defaults = await read_defaults(admin, partitions, progress.note)
    layout = layout._replace(fixed=described.keys() - partitions.keys(), defaults=defaults)
    found = plan(layout, factor=wanted.factor, by_bytes=wanted.by_bytes)
    for key, reason in found.unplaced.items():
        hint = f"Start more {nodes.unit}s, or give a lower --replication-factor."
        raise Failure(reason, hint=advice_on(reason) if key in found.refused else hint)
    for reason in found.barred.values():
        progress.note(f"{reason} So it may get less than its share. {advice_on(reason)}")
    if unspread := [f"{topic}-{index}" for topic, index in found.unspread]:
        progress.note(f"For lack of disk space, replicas stay in one rack: {first_few(unspread)}.")
    for broker, (total, used) in layout.space.items():
        if total > 0 and used > found.marks.evening * total:
            progress.note(
                f"Broker {broker} is {100 * used // total} % full, so it may get less than its share."
            )
    targets = {key: found.changes.get(key, each.replicas) for key, each in partitions.items()}
    return RebalancePlan(
        list(brokers),
        partitions,
        targets,
        layout.sizes if wanted.by_bytes else None,
        nodes,
        defaults,
        wanted,
    )


def _check_sources(
    partitions: Mapping[TopicPartition, PartitionDescription],
    running: set[int],
    wanted: RebalanceOptions,
) -> None:
    holders = {broker for each in partitions.values() for broker in each.replicas}
    for broker in sorted(set(wanted.drain) - holders - running):
        raise Failure(
            f"Broker {broker} is not running and holds no replicas.",
            Exit.NOT_FOUND,
            "`barnabas cluster describe` lists the brokers.",
        )
    for broker in sorted(holders - running - set(wanted.drain)):
        raise Failure(
            f"Broker {broker} holds replicas and is not running.",
            hint=f"Start it, or replace its replicas with --drain {broker}.",
        )
    for (topic, index), each in partitions.items():
        if each.leader < 0:
            raise Failure(
                f"{topic}-{index} has no leader, so it cannot be copied.",
                hint=f"Start one of its brokers ({joined(each.replicas)}), or choose with --topic.",
            )


async def run_rebalance(
    cluster: Cluster, found: RebalancePlan, throttle: int | None, max_moves: int, progress: Progress
) -> None:
    """Carry out a plan, and wait until it is done."""
    admin, wanted = Admin.over(cluster), found.wanted
    if found.changes or found.elections:
        await _execute(admin, cluster.ports.clock, found, throttle, max_moves, progress)
    if throttle is not None and not found.changes:
        # The moves of an interrupted run may have ended since, with its rates still set.
        await remove_throttles(admin, ())
    if wanted.drain or not wanted.topics:
        await interrupt_balancer(cluster, for_good=True)
    for broker in wanted.drain:
        progress.note(
            f"Broker {broker} gets replicas of new topics, and from the balancer, unless it is "
            f"cordoned. To cordon and remove it: barnabas cluster decommission {broker}"
        )


async def _execute(
    admin: Admin,
    clock: Clock,
    found: RebalancePlan,
    throttle: int | None,
    max_moves: int,
    progress: Progress,
) -> None:
    changes = found.changes
    if throttle is not None and changes:
        await set_throttles(admin, found.current, changes, throttle)
    missed: dict[TopicPartition, Miss] = {}
    for step in _rounds(found.current, changes, found.nodes):
        step = {key: target for key, target in step.items() if key not in missed}
        missed |= await move(
            admin, clock, step, max_moves, (), progress, throttled=throttle is not None
        )
    if throttle is not None and changes:
        await remove_throttles(admin, {topic for topic, _ in changes})
    if replaced := [f"{t}-{n}" for (t, n), why in missed.items() if why is Miss.REPLACED]:
        raise Failure(
            f"These partitions do not have the planned replicas: {first_few(sorted(replaced))}.",
            hint="Somebody changed them meanwhile. Run the command again for a new plan.",
        )
    deleted = {topic for topic, _ in missed}
    elections = [key for key in found.elections if key[0] not in deleted]
    elected, failures = await elect(admin, ElectionType.PREFERRED, elections)
    result = f"Deleted meanwhile: {first_few(sorted(deleted))}. The rest" if deleted else "Done"
    moved = counted(sum(topic not in deleted for topic, _ in changes), "partition")
    progress.note(f"{result}: {moved} reassigned, {len(elected)} leaders changed.")
    if failures:
        progress.note(
            f"{len(failures)} preferred leaders are not in sync yet; "
            "`barnabas cluster elect-leaders` hands over to them later."
        )


def _rounds(current: Assignment, changes: Assignment, nodes: Nodes) -> Iterator[Assignment]:
    """Yield the assignments on the way to `changes`, raising a replication factor by one at a time.

    A partition with fewer replicas than min.insync.replicas refuses writes while it gains several.
    """
    while True:
        grown = {}
        for key, target in changes.items():
            now = current.get(key, target)
            new = [each for each in target if each not in now]
            if len(now) < len(target) and len(new) > 1:
                grown[key] = [*now, min(new, key=nodes.surplus([*now, *new]).__contains__)]
        if not grown:
            break
        yield grown
        current = grown
    yield changes


async def run_elections(
    admin: Admin, kind: ElectionType, topics: Sequence[str], only: Sequence[int], progress: Progress
) -> None:
    """Elect the leaders of these topics, or of all. `only` limits that to some partition numbers.

    A leader stays if the preferred one would delete more. Raises `Failure` if an election fails.
    """
    found = await admin.describe_topics(topics or await admin.list_topics(list_internal=True))
    names = [(t.name, n) for t in found.values() for n in only or range(len(t.partitions))]
    known = {(t.name, p.partition): p for t in found.values() for p in t.partitions}
    due = {n: p for n in names if (p := known.get(n)) and p.leader not in (-1, p.replicas[0])}
    defaults, kept = await read_defaults(admin, due, progress.note), {}
    for name, each in due.items():
        if difference := defaults.barred(name[0], [each.leader]).get(each.replicas[0]):
            kept[name] = explain(name[0], each.replicas[0], difference)
    elected, failures = await elect(admin, kind, [name for name in names if name not in kept])
    progress.note(f"{counted(len(elected), 'leader')} changed")
    if kept:
        progress.note(
            f"Warning: {counted(len(kept), 'partition')} skipped. {(reason := min(kept.values()))} "
            f"{advice_on(reason)} "
            "Do that now, because the controller's own elections do not check this."
        )
    for (topic, index), first in failures.items():
        hint = "`barnabas cluster describe` shows brokers that are down or behind."
        raise Failure(
            f"No election for {counted(len(failures), 'partition')}; {topic}-{index}: {first}",
            hint=DENIED if is_denial(first) else hint,
        )


async def cancel_rebalance(cluster: Cluster, topics: Sequence[str]) -> int:
    """Undo the moves of these topics, or of all, and remove throttles. Returns how many there were."""
    admin = Admin.over(cluster)
    moving = await admin.list_partition_reassignments()
    chosen = [key for key in moving if not topics or key[0] in topics]
    await cancel_moves(admin, chosen)
    await interrupt_balancer(cluster, for_good=not topics)
    await remove_throttles(admin, topics or await admin.list_topics(list_internal=True))
    return len(chosen)
