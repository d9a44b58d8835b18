"""Findings about where replicas are: what a stop would cost, racks, defaults and the balancer.

A command in the advice names exactly the topics of its finding, and never lowers their replicas.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from barnabas.operations.cluster.moves import disks_of, layout_of
from barnabas.operations.doctor.causes import listed_brokers
from barnabas.operations.doctor.findings import Finding, error, note, warning
from barnabas.operations.doctor.survey import ClusterFacts
from barnabas.placement.availability import Cost, cost_of_stop
from barnabas.placement.defaults import Defaults
from barnabas.placement.planner import Layout, Scope, plan
from barnabas.placement.replicas import Assignment

#: The most topics in one finding and its command.
NAMED_TOPICS: Final = 20
USUAL_FACTOR: Final = 3
_FRAGILE: Final = {
    Cost.OFFLINE: "have one replica, so one broker's failure stops them",
    Cost.NO_WRITES: "need all their replicas for min.insync.replicas, so one broker's stop refuses "
    "their writes with acks=all",
}


def rebalance_command(topics: Iterable[str], options: str) -> str:
    """The command that applies `options` to these topics only."""
    return f"barnabas cluster rebalance {''.join(f'--topic {name} ' for name in topics)}{options}"


def judge_placement(seen: ClusterFacts) -> Iterator[Finding]:
    """Yield the findings. A partition that is moving is judged by its target."""
    replicas = seen.assignments.targets()
    racks, nodes = {b.id: b.rack for b in seen.brokers}, seen.nodes
    layout = layout_of(replicas, racks, disks_of(seen.directories), nodes)
    if shared := sorted({topic for (topic, _), each in replicas.items() if nodes.surplus(each)}):
        yield error(
            "nodes",
            f"Two replicas share a node, and so its disks, in partitions of {_named(shared)}.",
            rebalance_command(shared[:NAMED_TOPICS], "--execute"),
        )
    if nodes.count(racks) > 1:
        yield from _fragile(seen, replicas, nodes.count(layout.racks.keys() - layout.closed))
        yield from _few_copies(seen, replicas, nodes.count(layout.racks.keys() - layout.closed))
    if len(set(layout.racks.values())) > 1:
        yield from _racks(layout)
    configs = {b: {each.name: each.value for each in some} for b, some in seen.configs.items()}
    for difference in Defaults(configs, {}).differences:
        yield warning(
            "configuration",
            f"{difference} What a partition keeps or accepts can then depend on which broker leads it.",
            "Give all brokers the same value. `barnabas configs describe broker ID` shows where it is set.",
        )
    if seen.balancer is not None:
        if seen.balancer.state == "moving":
            yield note("balancer", seen.balancer.summary)
        for problem in seen.balancer.problems:
            yield note("balancer", f"cannot mend this: {problem}")


def _named(topics: list[str]) -> str:
    more = len(topics) - NAMED_TOPICS
    return ", ".join(topics[:NAMED_TOPICS]) + (f" and {more} more" if more > 0 else "")


def _fragile(seen: ClusterFacts, replicas: Assignment, nodes: int) -> Iterator[Finding]:
    """Find the topics that cannot spare a replica even when all are in sync."""
    groups: dict[tuple[Cost, int], list[str]] = {}
    for topic in seen.topics:
        if all((topic.name, each.partition) in seen.moves for each in topic.partitions):
            continue  # the advice could contradict a reassignment that is under way
        factors = [len(replicas[topic.name, each.partition]) for each in topic.partitions]
        least = seen.min_isr.get(topic.name, 1)
        if factors and (cost := cost_of_stop(min(factors) - 1, min(factors), least)) in _FRAGILE:
            wanted = max(*factors, least + 1, min(USUAL_FACTOR, nodes))
            groups.setdefault((cost, wanted), []).append(topic.name)
    for (cost, wanted), topics in sorted(groups.items(), reverse=True):
        fix = rebalance_command(topics[:NAMED_TOPICS], f"--replication-factor {wanted} --execute")
        if wanted > nodes:
            fix = f"They need {wanted} replicas, and as many {seen.nodes.unit}s, or a lower min.insync.replicas."
        yield warning(
            "partitions", f"{len(topics)} topics {_FRAGILE[cost]}: {_named(topics)}.", fix
        )


def _few_copies(seen: ClusterFacts, replicas: Assignment, nodes: int) -> Iterator[Finding]:
    """Find the replicated topics that acknowledge with one copy, though the cluster allows more."""
    factors = {
        topic.name: min(len(replicas[topic.name, each.partition]) for each in topic.partitions)
        for topic in seen.topics
        if nodes >= USUAL_FACTOR and topic.partitions and seen.min_isr.get(topic.name) == 1
    }
    if two := [name for name, factor in factors.items() if factor == 2]:
        fix = rebalance_command(
            two[:NAMED_TOPICS], f"--replication-factor {USUAL_FACTOR} --execute"
        )
        yield note(
            "partitions", f"{len(two)} topics have two replicas: {_named(two)}. For three: {fix}"
        )
    if more := [name for name, factor in factors.items() if factor > 2]:
        yield note(
            "partitions",
            f"{len(more)} topics have min.insync.replicas=1, so one disk may hold the only copy of "
            f"an acknowledged record: {_named(more)}.",
        )


def _racks(layout: Layout) -> Iterator[Finding]:
    if bare := [broker for broker, rack in layout.racks.items() if rack is None]:
        text = f"Some brokers have a rack, but not {listed_brokers(bare)}."
        yield warning("racks", text, "Set broker.rack on every broker.")
        return
    degraded = {key for key, each in layout.replicas.items() if each - layout.racks.keys()}
    crowded = plan(layout._replace(space={}, fixed=degraded), Scope.REPAIR).changes
    if topics := sorted({topic for topic, _ in crowded}):
        yield warning(
            "racks",
            f"{len(crowded)} partitions have more replicas in one rack than necessary, so a rack's "
            f"failure costs more: those of {_named(topics)}. The fix also evens out these topics.",
            rebalance_command(topics[:NAMED_TOPICS], "--execute"),
        )
