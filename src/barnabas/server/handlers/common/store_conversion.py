"""Makes a store of an existing topic, or says why it can't be one.

A store needs its log from offset 0, and only each partition's leader knows where that begins. So a
broker asks the leaders before it passes such a change to the controller.

A writer that opens a store may find an empty topic, which a consumer has created by subscribing. It
*adopts* that topic. The leaders first refuse producers for some seconds, with an error that they
retry. So either a producer's record comes first and the topic stays as it is, or the store does.
"""

from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from barnabas.client.errors import ClientError, error_code
from barnabas.security.acls import CLUSTER_NAME
from barnabas.security.operations import Operation, ResourceType
from barnabas.server.config.topics import store_partitions
from barnabas.server.metadata.controller.configs import incremental_alter_configs
from barnabas.server.metadata.controller.partitions import create_partitions
from barnabas.server.metadata.image.configs import TOPIC
from barnabas.wire.apis import API
from barnabas.wire.errors import ErrorCode, KafkaError, UnsupportedVersion
from barnabas.wire.events import CONFIG, KEEP, Check, EventsRequest, EventsResponse
from barnabas.wire.message import Message
from barnabas.wire.messages import incremental_alter_configs_request as altering
from barnabas.wire.messages.create_partitions_request import (
    CreatePartitionsRequest,
    CreatePartitionsTopic,
)
from barnabas.wire.private_tags import STORE_CHECKED, encode_tag, find_tag

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.metadata.image import Topic

#: How long a leader refuses producers, and how long each step of an adoption may wait.
HOLD_MS: Final = 15_000
STEP_MS: Final = 5_000
#: While a partition is held, this is its `events_partitions`. The next change of a config ends that.
HELD: Final = -1
ADVICE: Final = "Delete it, or list it under event_stores in barnabas.yaml and run: barnabas apply"


def check_partition(broker: Broker, hosted: HostedPartition, check: int) -> None:
    """Answer another broker's `_check_leaders`. Raises `KafkaError`."""
    if error := hosted.error():
        raise KafkaError(error)
    if hosted.config.events_partitions > 0:
        return
    if start := hosted.log.log_start_offset:
        text = (
            f"The records of {hosted.topic}-{hosted.index} below offset {start} were deleted, and an "
            "event store needs its whole log. Delete the topic, or give the store another name."
        )
        raise KafkaError(ErrorCode.INVALID_CONFIG, text)
    if check >= Check.EMPTY and hosted.log.end_offset:
        raise _refusal("It has records.")
    if check == Check.HOLD:
        hosted.update_config(held := replace(hosted.config, events_partitions=HELD))

        def release() -> None:
            if hosted.config is held and not hosted.gone:
                hosted.update_config(replace(held, events_partitions=0))

        broker.clock.call_later(HOLD_MS, release)


async def _check_leaders(broker: Broker, topic: Topic, check: Check) -> None:
    """Raise `KafkaError` unless each of the topic's partitions passes `check`."""
    for index, partition in topic.partitions.items():
        if partition.leader == broker.node_id:
            if isinstance(hosted := await broker.partitions.open(topic.name, index), ErrorCode):
                raise KafkaError(hosted)
            check_partition(broker, hosted, check)
            continue
        request = EventsRequest(topic.id, index)
        request.check = check
        try:
            if partition.leader < 0:
                raise ClientError("there is none")
            with closing(broker.replication.peers.peer(partition.leader, "stores")) as peer:
                response = await peer.request(request, EventsResponse, timeout_ms=STEP_MS)
            _check_result(response)
        except ClientError as error:
            text = f"The leader of {topic.name}-{index} can't be asked about its log: {error}"
            raise KafkaError(ErrorCode.LEADER_NOT_AVAILABLE, text) from None
        except UnsupportedVersion:  # The controller refuses leaders that have no stores at all.
            if check is not Check.WHOLE:
                raise _refusal(f"Broker {partition.leader} is too old to convert it.") from None


async def check_declaration(broker: Broker, resource: Any) -> None:
    """Raise `KafkaError` if a change of configs makes a store of a topic that has lost its start."""
    topic = broker.image.topics.by_name.get(resource.resource_name)
    wanted = {each.name: each.value for each in resource.configs if each.value is not None}
    is_checked = find_tag(resource.unknown_tags, STORE_CHECKED) is not None
    if topic and store_partitions(wanted) and not (is_checked or is_store(broker, topic)):
        await _check_leaders(broker, topic, Check.WHOLE)


def is_store(broker: Broker, topic: Topic) -> bool:
    """Whether the broker's metadata has the topic as a store."""
    return store_partitions(broker.image.configs.of(TOPIC, topic.name)) > 0


async def adopt(broker: Broker, request: Request, topic: Topic, message: EventsRequest) -> None:
    """Make a store of an empty topic, for a user who could have created it. Raises `KafkaError`."""
    name, count, allowed = topic.name, message.new_partitions, broker.allowed
    may_create = allowed.quietly(
        request, Operation.CREATE, ResourceType.CLUSTER, CLUSTER_NAME
    ) or allowed.topic(request, Operation.CREATE, name)
    if not (may_create and allowed.topic(request, Operation.WRITE, name)):
        raise _refusal("To convert it, the user needs Create and Write.")
    own = broker.image.configs.of(TOPIC, name)
    for config in (each for each in KEEP if own.get(each, KEEP[each]).strip() != KEEP[each]):
        raise _refusal(f"It sets {config}={own[config]}, which would delete events.")
    if min(len(each.replicas) for each in topic.partitions.values()) < message.new_replicas:
        raise _refusal(f"It has fewer than {message.new_replicas} replicas.")
    await _check_leaders(broker, topic, Check.EMPTY)
    await _configure(broker, name, min(count, len(topic.partitions)), validate_only=True)
    await _check_leaders(broker, topic, Check.HOLD)
    if count > len(topic.partitions):
        broker.mutations(request, strict_from=0).take(count - len(topic.partitions))
        grow = CreatePartitionsRequest([CreatePartitionsTopic(name, count, None)], STEP_MS)
        _check_result((await _ask_controller(broker, grow, create_partitions)).results[0])
        raise KafkaError(ErrorCode.LEADER_NOT_AVAILABLE, "The new partitions must be checked too.")
    await _configure(broker, name, count, validate_only=False)
    await broker.context.published.until(partial(is_store, broker, topic), STEP_MS)


async def _configure(broker: Broker, name: str, count: int, *, validate_only: bool) -> None:
    configs = [altering.AlterableConfig(k, 0, v) for k, v in (KEEP | {CONFIG: str(count)}).items()]
    resource = altering.AlterConfigsResource(TOPIC, name, configs)
    resource.unknown_tags = encode_tag(STORE_CHECKED)
    change = altering.IncrementalAlterConfigsRequest([resource], validate_only)
    _check_result((await _ask_controller(broker, change, incremental_alter_configs)).responses[0])


async def _ask_controller(broker: Broker, request: Message, decide: Callable[..., Any]) -> Any:
    """Have the controller decide on a request, with this broker's rights."""

    async def attempt() -> Any:
        if broker.metadata.active:
            return await broker.context.submit(
                partial(decide, settings=broker.settings, request=request)
            )
        return await broker.controller.send_remote(request, API[request.API_KEY].response)

    return await broker.controller.retry(attempt, STEP_MS)


def _check_result(result: Any) -> None:
    if result.error_code:
        raise KafkaError(error_code(result.error_code), result.error_message)


def _refusal(why: str) -> KafkaError:
    return KafkaError(ErrorCode.INVALID_CONFIG, f"{why} {ADVICE}")
