"""CreateTopics: validates new topics, and writes them with their configs and partitions."""

from collections import Counter
from itertools import chain
from typing import Final

from barnabas.placement.steps import STEP, Steps, collect, finish
from barnabas.server.config.describe import ConfigSource
from barnabas.server.metadata.controller.assignments import (
    default_factor,
    manual_partition,
    partition_records,
    pin_topics,
    placed_partitions,
)
from barnabas.server.metadata.controller.config_changes import ConfigChange, ConfigEditor, Operation
from barnabas.server.metadata.controller.decision import (
    Charge,
    ControllerSettings,
    Decision,
    check_new_partitions,
    check_record_count,
    free,
)
from barnabas.server.metadata.controller.store_rules import check_new_store, unfit_brokers
from barnabas.server.metadata.controller.topic_names import (
    METADATA_TOPIC,
    check_collision,
    check_topic_name,
)
from barnabas.server.metadata.image import MetadataImage, Partition
from barnabas.server.metadata.image.configs import BROKER, TOPIC
from barnabas.server.metadata.record_types import TopicRecord
from barnabas.server.metadata.replica_defaults import MIN_ISR, topic_defaults
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages.create_topics_request import CreatableTopic, CreateTopicsRequest
from barnabas.wire.messages.create_topics_response import (
    CreatableTopicConfigs,
    CreatableTopicResult,
    CreateTopicsResponse,
)

#: How many steps (small units of work, see `placement/steps.py`) it takes to check one topic and
#: list its configs. Up to three topics are then created without yielding to the event loop.
TOPIC_STEPS: Final = 7


def create_topics(
    image: MetadataImage,
    settings: ControllerSettings,
    request: CreateTopicsRequest,
    *,
    forwarded: bool = True,
    charge: Charge = free,
) -> Decision[CreateTopicsResponse]:
    """Run `create_topics_in_steps` without pausing."""
    return finish(
        create_topics_in_steps(image, settings, request, forwarded=forwarded, charge=charge)
    )


def create_topics_in_steps(
    image: MetadataImage,
    settings: ControllerSettings,
    request: CreateTopicsRequest,
    *,
    forwarded: bool = True,
    charge: Charge = free,
) -> Steps[Decision[CreateTopicsResponse]]:
    """Create topics in one batch. Each topic succeeds or fails independently.

    The response lists each topic's effective configs. The caller must hide them from a client that
    may not describe them, and set topic_config_error_code to TOPIC_AUTHORIZATION_FAILED. Raises
    KafkaError POLICY_VIOLATION if the whole request is too large.
    """
    check_new_partitions(sum(partitions_asked(topic, settings) for topic in request.topics))
    counts = Counter(topic.name for topic in request.topics)
    unique = [t for t in request.topics if counts[t.name] == 1 and t.name != METADATA_TOPIC]
    records: list[Message] = []
    results: list[CreatableTopicResult] = []
    for topic in unique:
        try:
            accepted = (each.name for each in results if not each.error_code)
            settings.file_names.check(
                topic.name, chain(image.topics.by_name, accepted, [METADATA_TOPIC])
            )
            result, created = yield from _create(image, settings, topic, forwarded, charge)
        except KafkaError as error:
            result = _failed(topic.name, error)
        else:
            records += created
            check_record_count(records)  # fail early if the request is too large
        results.append(result)
        for _ in range(TOPIC_STEPS):
            yield
    for name, count in counts.items():
        if count > 1:
            results.append(_refused(name, "Duplicate topic name."))
        elif name == METADATA_TOPIC:
            results.append(_refused(name, f"Creation of internal topic {name} is prohibited."))
    by_hand = {t.name for t in unique if t.assignments} - {r.name for r in results if r.error_code}
    records += pin_topics(image, by_hand)
    response = CreateTopicsResponse(topics=results)
    return Decision(() if request.validate_only else records, response)


def partitions_asked(topic: CreatableTopic, settings: ControllerSettings) -> int:
    """How many partitions a topic would have."""
    if topic.assignments:
        return len(topic.assignments)
    if topic.num_partitions == -1:
        return settings.num_partitions
    return max(topic.num_partitions, 0)


def _create(
    image: MetadataImage,
    settings: ControllerSettings,
    topic: CreatableTopic,
    forwarded: bool,
    charge: Charge,
) -> Steps[tuple[CreatableTopicResult, list[Message]]]:
    check_topic_name(topic.name)
    if topic.name in image.topics.by_name:
        raise KafkaError(ErrorCode.TOPIC_ALREADY_EXISTS, f"Topic '{topic.name}' already exists.")
    check_collision(image.topics, topic.name)
    configs = _configs(topic)
    editor = ConfigEditor(image, settings, (TOPIC, topic.name), existing=False, forwarded=forwarded)
    config_records = editor.incremental(
        [ConfigChange(name, Operation.SET, value) for name, value in configs.items()]
    )
    partitions = yield from _partitions(image, settings, topic, unfit_brokers(image, configs))
    check_new_store(image, configs, partitions)
    charge(len(partitions))
    topic_id = settings.new_uuid()
    # The records are in Kafka's order: the topic, then its configs, then its partitions.
    records: list[Message] = [
        TopicRecord(name=topic.name, topic_id=topic_id),
        *config_records,
        *(yield from partition_records(image, topic_id, 0, partitions)),
    ]
    result = CreatableTopicResult(
        name=topic.name,
        topic_id=topic_id,
        error_message=None,
        num_partitions=len(partitions),
        replication_factor=len(partitions[0].replicas),
        configs=_effective_configs(image, settings, configs, partitions[0]),
    )
    return result, records


def _configs(topic: CreatableTopic) -> dict[str, str]:
    empty = [config.name for config in topic.configs if config.value is None]
    if empty:
        raise KafkaError(
            ErrorCode.INVALID_CONFIG,
            f"Null value not supported for topic configs: {','.join(empty)}",
        )
    return {config.name: config.value or "" for config in topic.configs}


def _effective_configs(
    image: MetadataImage, settings: ControllerSettings, configs: dict[str, str], first: Partition
) -> list[CreatableTopicConfigs]:
    node = image.configs.of(BROKER, str(settings.node_id))
    entries = settings.schema.topic_entries(configs, node, image.configs.of(BROKER, ""))
    if MIN_ISR in configs or not (least := topic_defaults(image, "", [first]).get(MIN_ISR)):
        return entries
    default = CreatableTopicConfigs(MIN_ISR, least, False, ConfigSource.DEFAULT, False)
    return [default if each.name == MIN_ISR else each for each in entries]


def _partitions(
    image: MetadataImage, settings: ControllerSettings, topic: CreatableTopic, unfit: set[int]
) -> Steps[list[Partition]]:
    if topic.assignments:
        return (yield from _assigned(image, topic))
    if topic.replication_factor < -1 or topic.replication_factor == 0:
        raise KafkaError(
            ErrorCode.INVALID_REPLICATION_FACTOR,
            "Replication factor must be larger than 0, or -1 to use the default value.",
        )
    if topic.num_partitions < -1 or topic.num_partitions == 0:
        raise KafkaError(
            ErrorCode.INVALID_PARTITIONS,
            "The number of partitions must be larger than 0, or -1 to use the default value.",
        )
    count = settings.num_partitions if topic.num_partitions == -1 else topic.num_partitions
    factor = topic.replication_factor
    if factor == -1:
        factor = default_factor(image, settings)
    try:
        return (yield from collect(placed_partitions(image, settings, count, factor, unfit)))
    except KafkaError as error:
        raise KafkaError(
            error.code, f"Unable to replicate the partition {factor} time(s): {error.message}"
        ) from None


def _assigned(image: MetadataImage, topic: CreatableTopic) -> Steps[list[Partition]]:
    if topic.replication_factor != -1 or topic.num_partitions != -1:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            "With a manual partition assignment, replication factor and number of partitions "
            "must both be -1.",
        )
    partitions: dict[int, Partition] = {}
    factor: int | None = None
    for assignment in topic.assignments:
        number = assignment.partition_index
        if number in partitions:
            raise KafkaError(
                ErrorCode.INVALID_REPLICA_ASSIGNMENT,
                f"Found multiple manual partition assignments for partition {number}.",
            )
        partitions[number] = manual_partition(image.cluster, number, assignment.broker_ids, factor)
        factor = len(assignment.broker_ids)
        if not len(partitions) % STEP:
            yield
    if sorted(partitions) != list(range(len(partitions))):
        raise KafkaError(
            ErrorCode.INVALID_REPLICA_ASSIGNMENT,
            "Partitions must be numbered from 0 without a gap.",
        )
    return [partitions[number] for number in range(len(partitions))]


def _failed(name: str, error: KafkaError) -> CreatableTopicResult:
    return CreatableTopicResult(name=name, error_code=error.code, error_message=error.message)


def _refused(name: str, message: str) -> CreatableTopicResult:
    return _failed(name, KafkaError(ErrorCode.INVALID_REQUEST, message))
