"""The checks of a rolling restart: whether a node may stop, and whether it has caught up.

`in_sync` considers only this node's replicas. An orchestrator uses it as the readiness probe, and
the failure of one node must not make the others unready.

`can_stop` fails if a stop would cost something that waiting for other nodes can avoid. It only
warns of a cost that waiting cannot avoid, such as that of a topic with one replica, because a
rolling restart would otherwise never end. The metadata shows a broker's failure seconds late, and
never shows a controller's. So it also checks which nodes are alive right now (`roll_call.py`).
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple

from barnabas.placement.availability import Cost, cost_of_stop
from barnabas.placement.replicas import original_replicas
from barnabas.server.metadata.controller.decision import MIN_INSYNC_REPLICAS
from barnabas.server.metadata.replica_defaults import min_isr_of
from barnabas.server.monitoring.health import Check, Stage, readiness
from barnabas.server.monitoring.roll_call import Roll, roll_call

if TYPE_CHECKING:
    from barnabas.server.metadata.image import MetadataImage
    from barnabas.server.node import Node

#: The most out-of-sync replicas that a response lists by name.
MAX_LISTED_REPLICAS = 5
_COSTS = {
    Cost.LAST_COPY: "have one in-sync replica",
    Cost.NO_WRITES: "fall below min.insync.replicas and refuse writes with acks=all",
    Cost.OFFLINE: "be offline",
}


class _Replica(NamedTuple):
    topic: str
    partition: int
    broker: int
    has_leader: bool


def in_sync(node: Node) -> list[Check]:
    """Run the readiness checks, and check that no replica on this node is behind its leader."""
    checks = readiness(node)
    if node.metadata is not None:
        own = node.config.node_id
        behind = [r for r in _out_of_sync(node.metadata.image) if r.broker == own and r.has_leader]
        checks.append(_all_in_sync("own replicas", behind))
    return checks


async def can_stop(node: Node) -> list[Check]:
    """Check what a stop of this node would cost. A node that is not serving can always stop."""
    metadata, own = node.metadata, node.config.first_broker_id
    failed = node.failed is not None and node.failed.done()
    if metadata is None or failed or node.stage is not Stage.RUNNING:
        return [Check("stage", True, "the node is not serving")]
    if metadata.leader_id < 0 or (roll := await roll_call(node.broker)) is None:
        return [Check("metadata", False, "no leader of the quorum is known")]
    return judge_stop(metadata.image, own, roll, node.broker.config.get_int(MIN_INSYNC_REPLICAS))


def judge_stop(image: MetadataImage, own: int, roll: Roll, default_min_isr: int) -> list[Check]:
    """Check the other nodes, and name what the partitions on node `own` would lose."""
    nodes = image.cluster.nodes
    here = set(nodes.brokers_of(own))
    up = {each.id for each in image.cluster.brokers.values() if each.active} - roll.silent - here
    costs: dict[tuple[Cost, bool], dict[str, None]] = {}
    for topic in image.topics.by_id.values():
        for each in topic.partitions.values():
            settled = set(original_replicas(each))
            if not here.isdisjoint((*each.isr, *settled)):
                least = min_isr_of(image, topic.name, each, default_min_isr)
                left, factor = nodes.count(up.intersection(each.isr)), len(settled)
                cost, avoidable = cost_of_stop(left, factor, least), left < factor - 1
                if cost > Cost.LAST_COPY and each.adding_replicas:
                    after = set(each.replicas).difference(each.removing_replicas)
                    avoidable |= cost_of_stop(len(after - here), len(after), least) < cost
                if cost > Cost.LAST_COPY or (cost and avoidable):
                    costs.setdefault((cost, avoidable), {})[topic.name] = None
    brokers, replicas, *voters = others_are_up(image, own, roll)
    if not any(avoidable for _, avoidable in costs):
        brokers, replicas = (c._replace(ok=True, warns=not c.ok) for c in (brokers, replicas))
    checks = [brokers, replicas, *voters]
    if own in roll.voters and len(roll.voters) <= 2 and up and not voters:
        text = (
            "the quorum would have no majority, so no leader could change; three voters avoid that"
        )
        checks.append(Check("cost of a stop", True, text, warns=True))
    for (cost, avoidable), topics in sorted(costs.items(), reverse=True):
        named = ", ".join([*topics][:MAX_LISTED_REPLICAS])
        more = f" and {n} more topics" if (n := len(topics) - MAX_LISTED_REPLICAS) > 0 else ""
        text = f"partitions of {named}{more} would {_COSTS[cost]}"
        text += "" if avoidable else "; they have no replica to spare, so waiting does not help"
        checks.append(Check("cost of a stop", not avoidable, text, warns=True))
    return checks


def others_are_up(image: MetadataImage, own: int, roll: Roll) -> list[Check]:
    """Check the brokers, replicas and voters other than node `own`.

    A broker that has no replicas and is not a voter may be down. It could have been removed, for
    example.
    """
    partitions = (p for topic in image.topics.by_id.values() for p in topic.partitions.values())
    here = set(image.cluster.nodes.brokers_of(own))
    needed = roll.voters.union(*(each.replicas for each in partitions)) - here
    others = [each for each in image.cluster.brokers.values() if each.id not in here]
    away = roll.silent | {each.id for each in others if each.fenced or each.in_controlled_shutdown}
    brokers = {each.id for each in others}
    down = brokers & away & needed
    text = f"down or stopping: {_named(down)}" if down else f"{len(brokers - away)} up"
    behind = [each for each in _out_of_sync(image) if each.broker not in here]
    checks = [Check("other brokers", not down, text), _all_in_sync("their replicas", behind)]
    if own in roll.voters and (missing := roll.voters & away):
        left = len(roll.voters - missing) - 1
        text = f"down or behind: {_named(missing)}; a stop leaves {left} of {len(roll.voters)}"
        checks.append(Check("other voters", 2 * left > len(roll.voters), text, warns=True))
    return checks


def _named(ids: set[int]) -> str:
    return ", ".join(map(str, sorted(ids)))


def _out_of_sync(image: MetadataImage) -> Iterator[_Replica]:
    """Yield the replicas outside their ISR, except those that a reassignment adds, as in Kafka."""
    for topic in image.topics.by_id.values():
        for index, partition in topic.partitions.items():
            for broker in partition.replicas:
                if broker not in partition.isr and broker not in partition.adding_replicas:
                    yield _Replica(topic.name, index, broker, partition.leader >= 0)


def _all_in_sync(name: str, behind: list[_Replica]) -> Check:
    if not behind:
        return Check(name, True, "none is behind")
    named = ", ".join(
        f"{r.topic}-{r.partition} on broker {r.broker}" for r in behind[:MAX_LISTED_REPLICAS]
    )
    return Check(
        name,
        False,
        f"{len(behind)} out of sync: {named}{', …' if behind[MAX_LISTED_REPLICAS:] else ''}",
    )
