"""Metrics from the cluster's metadata: the quorum, the controller, and this broker's replicas."""

from collections.abc import Container, Iterator

from barnabas.metrics.prometheus import gauge, head
from barnabas.placement.replicas import is_under_replicated
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.context import NodeContext
from barnabas.server.controller.controller import Controller
from barnabas.server.controller.topics import offline_replicas
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.image.partition import NO_LEADER
from barnabas.server.metadata.replica_defaults import MIN_ISR, min_isr_of
from barnabas.server.metadata_store.kraft.metadata_log import MetadataLog
from barnabas.server.metadata_store.store import MetadataStore
from barnabas.server.replicas.partition_table import Partitions
from barnabas.wire.balancer import BalancerStatus
from barnabas.wire.partitions import TopicPartition


def _raft(metadata: MetadataLog) -> Iterator[str]:
    name = "kafka_server_raft_metrics"
    yield head(f"{name}_current_state_info", "gauge", "This node's Raft state, in the label.")
    yield f'{name}_current_state_info{{state="{metadata.state}"}} 1\n'
    yield gauge(
        f"{name}_current_leader",
        "The id of the quorum's leader, or -1 if none is known.",
        metadata.leader_id,
    )
    yield gauge(
        f"{name}_current_epoch", "The quorum's current leader epoch.", metadata.leader_epoch
    )
    yield gauge(
        f"{name}_high_watermark", "The high watermark of the metadata log.", metadata.high_watermark
    )
    yield gauge(
        f"{name}_log_end_offset", "The end offset of the metadata log.", metadata.end_offset
    )
    yield gauge(
        f"{name}_number_of_voters",
        "The number of voters in the quorum.",
        len(metadata.voters.voters),
    )


def quorum(metadata: MetadataStore, now_ms: int) -> Iterator[str]:
    """Yield the metrics of this node's copy of the metadata. `now_ms` is wall-clock time."""
    if isinstance(metadata, MetadataLog):
        yield from _raft(metadata)
    applied = metadata.image.provenance
    lag = max(0, now_ms - applied.timestamp_ms)
    name = "kafka_server_broker_metadata_metrics"
    about = "The last applied metadata record"
    yield gauge(f"{name}_last_applied_record_offset", f"{about}: its offset.", applied.offset)
    yield gauge(
        f"{name}_last_applied_record_timestamp",
        f"{about}: its timestamp in ms.",
        applied.timestamp_ms,
    )
    yield gauge(f"{name}_last_applied_record_lag_ms", f"{about}: its age in ms.", lag)
    name = "kafka_controller_kafkacontroller"
    active = metadata.active
    yield gauge(f"{name}_activecontrollercount", "1 on the active controller.", int(active))
    yield gauge(f"{name}_lastappliedrecordoffset", f"{about}: its offset.", applied.offset)
    yield gauge(
        f"{name}_lastcommittedrecordoffset",
        "The last committed offset of the metadata log.",
        metadata.high_watermark - 1,
    )
    yield gauge(
        f"{name}_lastappliedrecordtimestamp", f"{about}: its timestamp in ms.", applied.timestamp_ms
    )
    yield gauge(f"{name}_lastappliedrecordlagms", f"{about}: its age in ms.", lag)


def controller(image: MetadataImage) -> Iterator[str]:
    """Yield the controller's cluster-wide counts of brokers, topics and partitions."""
    brokers = image.cluster.brokers.values()
    fenced = sum(1 for broker in brokers if broker.fenced)
    partitions = offline = imbalanced = 0
    for topic in list(image.topics.by_id.values()):
        for partition in topic.partitions.values():
            partitions += 1
            offline += partition.leader == NO_LEADER
            imbalanced += partition.leader != partition.replicas[0]
            yield ""
    name = "kafka_controller_kafkacontroller"
    yield gauge(f"{name}_activebrokercount", "Brokers that are not fenced.", len(brokers) - fenced)
    yield gauge(f"{name}_fencedbrokercount", "Brokers that are fenced.", fenced)
    yield gauge(f"{name}_globaltopiccount", "Topics in the cluster.", len(image.topics.by_id))
    yield gauge(f"{name}_globalpartitioncount", "Partitions in the cluster.", partitions)
    yield gauge(f"{name}_offlinepartitionscount", "Partitions without a leader.", offline)
    yield gauge(
        f"{name}_preferredreplicaimbalancecount",
        "Partitions that are not led by their first replica.",
        imbalanced,
    )


def controller_events(role: Controller) -> Iterator[str]:
    """Yield the counts of fencings and elections since this node's controller started."""
    name = "kafka_controller_kafkacontroller"
    yield gauge(
        f"{name}_timedoutbrokerheartbeatcount",
        "Brokers fenced because their session timed out.",
        role.timed_out_heartbeats,
    )
    yield gauge(
        f"{name}_newactivecontrollerscount",
        "Active controllers that this node has seen.",
        role.new_active_controllers,
    )
    for metric, text, count in (
        ("uncleanleaderelections", "Leaders elected from outside the ISR.", role.unclean_elections),
        (
            "electionfromeligibleleaderreplicas",
            "Leaders elected from the eligible leader replicas (ELR).",
            role.elr_elections,
        ),
    ):
        full = f"kafka_controller_controllerstats_{metric}_total"
        yield head(full, "counter", text)
        yield f"{full} {count}\n"


def balancer(role: Controller) -> Iterator[str]:
    """Yield what the balancer is doing. All values are 0 except on the active controller."""
    status = (role.balancer.status() if role.balancer else None) or BalancerStatus("")
    name = "barnabas_balancer"
    yield head(f"{name}_state", "gauge", "1 for the balancer's state, on the active controller.")
    for state in ("off", "idle", "waiting", "moving"):
        yield f'{name}_state{{state="{state}"}} {int(state == status.state)}\n'
    yield head(f"{name}_move_progress", "gauge", "The fraction that a running move has copied.")
    for each in status.moves:
        labels = f'topic="{each.topic}",partition="{each.partition}",reason="{each.reason}"'
        yield f"{name}_move_progress{{{labels}}} {each.copied / (each.size or 1):.3f}\n"
    yield gauge(
        f"{name}_partitions_left",
        "Partitions that the balancer has yet to change.",
        status.partitions_left,
    )
    yield gauge(f"{name}_bytes_left", "Bytes that the balancer has yet to copy.", status.bytes_left)
    yield gauge(f"{name}_problems", "Findings that the balancer cannot mend.", len(status.problems))


def replicas(
    node: NodeContext, opened: Partitions, broken: Container[TopicPartition]
) -> Iterator[str]:
    """Yield the counts of partitions that this broker hosts or leads, by their state."""
    node_id, image = node.node_id, node.image
    default_least = node.config.get_int(MIN_ISR)
    own = leading = under = offline = at_min = below_min = moving = 0
    for topic in list(image.topics.by_id.values()):
        for index, partition in topic.partitions.items():
            yield ""
            if node_id not in partition.replicas:
                continue
            own += 1
            lost = node_id in offline_replicas(image.cluster, partition)
            offline += lost or (topic.name, index) in broken
            if partition.leader != node_id:
                continue
            leading += 1
            in_sync = len(partition.isr)
            under += is_under_replicated(partition, partition.isr)
            hosted = opened.opened(topic.name, index) if partition.adding_replicas else None
            # This is the same rule as for acks=all.
            least = min_isr_of(image, topic.name, partition, default_least)
            needed = min(hosted.min_insync_replicas if hosted else least, len(partition.replicas))
            at_min += in_sync == needed
            below_min += in_sync < needed
            moving += bool(partition.adding_replicas or partition.removing_replicas)
    name = "kafka_server_replicamanager"
    yield gauge(f"{name}_partitioncount", "Partitions with a replica on this broker.", own)
    yield gauge(f"{name}_leadercount", "Partitions that this broker leads.", leading)
    yield gauge(
        f"{name}_offlinereplicacount",
        "Replicas on this broker whose log or log directory has failed.",
        offline,
    )
    yield gauge(
        f"{name}_underreplicatedpartitions",
        "Partitions led by this broker that have a replica out of sync, other than a move's new one.",
        under,
    )
    yield gauge(
        f"{name}_atminisrpartitioncount",
        "Partitions led by this broker whose ISR has exactly the minimum size.",
        at_min,
    )
    yield gauge(
        f"{name}_underminisrpartitioncount",
        "Partitions led by this broker whose ISR is below the minimum size.",
        below_min,
    )
    yield gauge(
        f"{name}_reassigningpartitions",
        "Partitions led by this broker that are being reassigned.",
        moving,
    )
    producers = 0
    for hosted in opened:
        producers += len(hosted.log.producers.producers)
        yield ""
    yield gauge(f"{name}_produceridcount", "Producer ids known to open logs.", producers)


def open_transactions(opened: Partitions) -> Iterator[str]:
    """Yield the last stable offset of each partition in which an open transaction holds it back.

    Only partitions that this broker leads are included. Consumers with read_committed wait at this
    offset, so an offset that does not move reveals a hanging transaction. Kafka instead counts the
    transactions that have been open for too long. That count relies on the records' timestamps,
    which a producer may set to any time.
    """
    name = "barnabas_open_transaction_offset"
    yield head(name, "gauge", "The last stable offset, while a transaction holds it back.")
    for hosted in opened:
        if hosted.error() or (stable := hosted.last_stable_offset) >= hosted.replica.high_watermark:
            yield ""
        else:
            yield f'{name}{{topic="{hosted.topic}",partition="{hosted.index}"}} {stable}\n'


def broker_state(config: BrokerConfig, cluster_id: str, version: str, state: int) -> Iterator[str]:
    """Yield the broker's state, in Kafka's numbers, and its version, ids and ack mode."""
    yield gauge(
        "kafka_server_kafkaserver_brokerstate",
        "The node's state: 1 is starting, 3 is running, 7 is stopping.",
        state,
    )
    roles = ",".join(sorted(config.process_roles))
    yield head(
        "barnabas_info", "gauge", "The node's version, ids, ack mode and roles, in the labels."
    )
    yield (
        f'barnabas_info{{version="{version}",node_id="{config.node_id}",'
        f'cluster_id="{cluster_id}",ack_mode="{config.ack_mode}",roles="{roles}"}} 1\n'
    )
