"""Who may be in a cluster with extra brokers, so that the rule of `placement/nodes.py` holds.

Controllers place replicas by that rule, and leaders count their ISR by it. So an extra broker may
register only if all brokers and voters know the rule, and afterwards no other broker may. A broker
checks this itself before it registers, because Kafka's controller or an older one would not.

While there are extra brokers, the feature `EXTRA_BROKERS` is finalised. Older controllers refuse
every broker that does not announce a finalised feature, so a downgraded cluster does not start.
"""

from collections.abc import Collection

from barnabas.placement.nodes import release_of
from barnabas.server.metadata.features import EXTRA_BROKERS, MV_CONTROLLER_REGISTRATION
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.record_types import FeatureLevelRecord
from barnabas.wire.message import Message


def releases(image: MetadataImage, voters: Collection[int]) -> dict[int, str | None]:
    """The release of each broker and voter, as `release_of` gives it.

    A voter is left out until it has registered. At a metadata.version where controllers cannot
    register, one that is not also a broker is listed with None.
    """
    cluster, found = image.cluster, dict[int, str | None]()
    for each in sorted({*cluster.brokers, *voters}):
        if registered := cluster.brokers.get(each) or cluster.controllers.get(each):
            found[each] = release_of(registered.incarnation_id)
        elif image.features.version < MV_CONTROLLER_REGISTRATION:
            found[each] = None
    return found


def refusal(image: MetadataImage, voters: Collection[int], broker: int, node: int) -> str:
    """Why a broker of this release may not register as part of `node`, or "" if it may."""
    nodes, former = image.cluster.nodes, image.cluster.brokers.get(broker)
    if former is not None and former.node != node:
        return (
            f"Broker {broker} belongs to node {former.node}, so node {node} cannot use that id. "
            f"Choose another node.id, or run `barnabas cluster decommission {broker}` first."
        )
    if broker == node:
        return ""
    if node in nodes or broker in voters or broker in nodes.values():
        taken = node if node in nodes else broker
        return f"The id {taken} is in use by another node. Choose another node.id."
    if older := [str(each) for each, its in releases(image, voters).items() if its is None]:
        return (
            "A node can run several brokers only if all brokers and voters have registered with "
            f"Barnabas 0.4 or later, and node {', '.join(older)} has not. Apache Kafka or an older "
            "release could keep two replicas on one node. Upgrade or decommission it, or start "
            "with --brokers 1."
        )
    return "" if former else _shared_partition(image, broker, node)


def _shared_partition(image: MetadataImage, broker: int, node: int) -> str:
    """Check the replicas of an unregistered id, as after a restore or a forced unregistration."""
    others = set(image.cluster.nodes.brokers_of(node))
    for topic in image.topics.by_id.values():
        for index, each in topic.partitions.items():
            staying = set(each.replicas).difference(each.removing_replicas)
            if broker in staying and staying & others:
                return (
                    f"With broker {broker}, node {node} would hold two replicas of "
                    f"{topic.name}-{index}. Run `barnabas cluster decommission {broker}` first."
                )
    return ""


def voter_refusal(image: MetadataImage, voter: int) -> str:
    """Why a controller may not become a voter now, or "" if it may."""
    nodes = image.cluster.nodes
    if voter in nodes:
        return f"{voter} is a broker of node {nodes.of(voter)}, and a node has only one vote."
    if nodes and releases(image, [voter]).get(voter) is None:
        return (
            f"Node {voter} has not registered with Barnabas 0.4 or later. A voter must, because "
            "nodes of this cluster run several brokers. Start it with such a release."
        )
    return ""


def feature_records(image: MetadataImage, *, extra_brokers: bool) -> list[Message]:
    """The record that turns `EXTRA_BROKERS` on or off, unless the image already agrees."""
    if extra_brokers == bool(image.features.levels().get(EXTRA_BROKERS)):
        return []
    return [FeatureLevelRecord(name=EXTRA_BROKERS, feature_level=int(extra_brokers))]
