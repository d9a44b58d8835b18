"""AssignReplicasToDirs (KIP-858): records which of its broker's log directories holds a replica."""

from barnabas.server.metadata.controller.decision import ControllerSettings, Decision
from barnabas.server.metadata.controller.heartbeat import check_broker_epoch
from barnabas.server.metadata.controller.leadership import begin_change, effective_min_isr
from barnabas.server.metadata.features import MV_DIRECTORY_ASSIGNMENT
from barnabas.server.metadata.image import BrokerRegistration, MetadataImage
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages import assign_replicas_to_dirs_request as requests
from barnabas.wire.messages import assign_replicas_to_dirs_response as responses

Request = requests.AssignReplicasToDirsRequest
Response = responses.AssignReplicasToDirsResponse


def assign_replicas(
    image: MetadataImage, settings: ControllerSettings, request: Request
) -> Decision[Response]:
    """Record the directories of a broker's replicas. A replica in a failed one leaves the ISR.

    Raises KafkaError STALE_BROKER_EPOCH or UNSUPPORTED_VERSION. A single partition can get
    UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION or NOT_LEADER_OR_FOLLOWER.
    """
    if image.features.version < MV_DIRECTORY_ASSIGNMENT:
        raise KafkaError(
            ErrorCode.UNSUPPORTED_VERSION,
            "The cluster's metadata.version is too old for replicas to be assigned to directories.",
        )
    broker = check_broker_epoch(image, request.broker_id, request.broker_epoch)
    records: list[Message] = []
    directories = []
    for directory in request.directories:
        topics = []
        for topic in directory.topics:
            partitions = []
            for partition in topic.partitions:
                index = partition.partition_index
                code = _assign(
                    image, settings, broker, directory.id, topic.topic_id, index, records
                )
                partitions.append(responses.PartitionData(index, code))
            topics.append(responses.TopicData(topic.topic_id, partitions))
        directories.append(responses.DirectoryData(directory.id, topics))
    response = Response(error_code=ErrorCode.NONE, directories=directories)
    # The records need not be atomic. If only some reach the log, the broker sends the assignment
    # again at its next start.
    return Decision(records, response, atomic=False)


def _assign(
    image: MetadataImage,
    settings: ControllerSettings,
    broker: BrokerRegistration,
    directory: bytes,
    topic_id: bytes,
    index: int,
    records: list[Message],
) -> ErrorCode:
    topic = image.topics.by_id.get(topic_id)
    if topic is None:
        return ErrorCode.UNKNOWN_TOPIC_ID
    partition = topic.partitions.get(index)
    if partition is None:
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    if broker.id not in partition.replicas:
        return ErrorCode.NOT_LEADER_OR_FOLLOWER
    offline = not broker.has_online_directory(directory)
    change = begin_change(
        image,
        partition,
        min_isr=effective_min_isr(image, settings, topic),
        gone=(broker.id,) if offline else (),
    )
    change.directories[broker.id] = directory
    if offline:
        change.isr = [replica for replica in partition.isr if replica != broker.id]
    record = change.build(topic_id, index)
    if record is not None:
        records.append(record)
    return ErrorCode.NONE
