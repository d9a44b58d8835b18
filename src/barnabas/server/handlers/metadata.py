"""Metadata (key 3), versions 0-13; broker listeners.

From v4 on, the request says whether topics may be auto-created. v8-10 have the cluster's authorized
operations, and v9 is flexible. v10 adds topic ids, v12 lookups by id, and v13 a top-level error.

A topic that is being auto-created is reported as unknown, unless the node is configured to wait for
it (`controller/auto_creation.py`).

Errors for each topic: UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_TOPIC_ID, INVALID_TOPIC_EXCEPTION,
TOPIC_AUTHORIZATION_FAILED. Errors for each partition: LEADER_NOT_AVAILABLE, LISTENER_NOT_FOUND. In
v0-5 a missing listener is also reported as LEADER_NOT_AVAILABLE.
"""

from collections.abc import (
    Coroutine,
    Generator,
    Hashable,
    Iterable,
    Iterator,
    Sequence,
    Set,
)
from functools import partial
from typing import TYPE_CHECKING, Any

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.controller.topics import (
    LISTED_AS_INTERNAL,
    leader_or_error,
    offline_replicas,
    unknown_topic,
)
from barnabas.server.metadata.image.topics import Topic, TopicsImage
from barnabas.server.requests.authorization import CLUSTER_NAME, NOT_REQUESTED
from barnabas.server.requests.response_limiter import AT_ONCE
from barnabas.wire import uuids
from barnabas.wire.errors import ErrorCode
from barnabas.wire.limits import SLICE
from barnabas.wire.messages.metadata_request import MetadataRequest, MetadataRequestTopic
from barnabas.wire.messages.metadata_response import (
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


def handle(
    broker: Broker, request: Request, message: MetadataRequest
) -> MetadataResponse | Coroutine[Any, Any, MetadataResponse | None]:
    """Describe the brokers and the requested topics. Null, or an empty list in v0, means all
    topics.
    """
    asked = message.topics or ()
    if _is_large(broker.image.topics, None if _asks_all(request, message) else asked):
        return _in_slices(
            broker, request, message, broker.response_limiter(request).cache_key(request)
        )
    error = _check(request.api_version, {_form(each) for each in asked})
    if error:
        return _refuse(error, [_refusal(error, each) for each in asked])
    to_create: list[str] = []
    results = [each for each in _topics(broker, request, message, to_create) if each is not None]
    if to_create:
        return _after_creation(broker, request, message, to_create)
    return _response(broker, request, message, results)


def _asks_all(request: Request, message: MetadataRequest) -> bool:
    return message.topics is None or (request.api_version == 0 and not message.topics)


def _is_large(topics: TopicsImage, asked: Sequence[MetadataRequestTopic] | None) -> bool:
    """Whether the response must be built in slices. `asked` is None for all topics."""
    if len(topics.by_name if asked is None else asked) > SLICE:
        return True
    left = AT_ONCE
    if asked is None:
        return sum(len(known.partitions) for known in topics.by_name.values()) > left
    for each in asked:
        if each.topic_id != uuids.ZERO:
            found = topics.by_id.get(each.topic_id)
        else:
            found = topics.by_name.get(each.name or "")
        if found is not None:
            left -= len(found.partitions)
    return left < 0


async def _in_slices(
    broker: Broker, request: Request, message: MetadataRequest, cache_key: Hashable
) -> MetadataResponse | None:
    if not await broker.response_limiter(request).begin(request, cache_key):
        return None
    asked, slices = message.topics or (), broker.slices
    forms: set[tuple[bool, bool]] = set()
    await slices.map(lambda topic: forms.add(_form(topic)), asked)
    error = _check(request.api_version, forms)
    if error:
        return _refuse(error, await slices.map(partial(_refusal, error), asked))
    to_create: list[str] = []
    results = await slices.run(_collect(_topics(broker, request, message, to_create)))
    if to_create:
        return await _after_creation(broker, request, message, to_create)
    return _response(broker, request, message, results)


async def _after_creation(
    broker: Broker, request: Request, message: MetadataRequest, to_create: list[str]
) -> MetadataResponse:
    await broker.auto_creation.create(to_create, request)
    topics = _topics(broker, request, message, [])
    return _response(broker, request, message, await broker.slices.run(_collect(topics)))


def _collect(
    topics: Iterator[MetadataResponseTopic | None],
) -> Generator[None, None, list[MetadataResponseTopic]]:
    results = []
    steps = 0
    for topic in topics:
        if topic is not None:
            results.append(topic)
            steps += 1 + len(topic.partitions) % SLICE
        if topic is None or steps >= SLICE:
            steps = 0
            yield
    return results


def _topics(
    broker: Broker, request: Request, message: MetadataRequest, to_create: list[str]
) -> Iterator[MetadataResponseTopic | None]:
    """Yield the result for each topic, and add the names of topics to auto-create to `to_create`.

    After `SLICE` steps without a result this yields None, so that the caller can pause.
    """
    topics: Iterator[MetadataResponseTopic | None]
    if _asks_all(request, message):
        topics = _all_topics(broker, request)
    else:
        topics = _some_topics(broker, request, message, to_create)
    operations = request.api_version >= 8 and message.include_topic_authorized_operations
    for topic in topics:
        if operations and topic is not None and topic.name is not None:
            topic.topic_authorized_operations = broker.allowed.operations(
                request, ResourceType.TOPIC, topic.name
            )
        yield topic


def _response(
    broker: Broker,
    request: Request,
    message: MetadataRequest,
    results: list[MetadataResponseTopic],
) -> MetadataResponse:
    version = request.api_version
    cluster_operations = NOT_REQUESTED
    if 8 <= version <= 10 and message.include_cluster_authorized_operations:
        cluster_operations = 0
        if broker.allowed.cluster(request, Operation.DESCRIBE):
            cluster_operations = broker.allowed.operations(
                request, ResourceType.CLUSTER, CLUSTER_NAME
            )
    return MetadataResponse(
        brokers=[
            MetadataResponseBroker(n.id, n.host, n.port, n.rack)
            for n in broker.nodes_to_list(request.connection)
        ],
        cluster_id=broker.cluster_id,
        controller_id=broker.controller_for_clients(),
        topics=results,
        cluster_authorized_operations=cluster_operations,
    )


def _form(topic: MetadataRequestTopic) -> tuple[bool, bool]:
    """Return whether a requested topic has an id, and whether it has a name."""
    return topic.topic_id != uuids.ZERO, topic.name is not None


def _check(version: int, forms: Set[tuple[bool, bool]]) -> ErrorCode:
    """Return the error that fails the entire request, or NONE.

    `forms` has the (has an id, has a name) pairs of the requested topics. From v12 on, a topic may
    lack a name if any topic has an id, because all names are then ignored.
    """
    by_id = any(has_id for has_id, _ in forms)
    unnamed = any(not has_name for _, has_name in forms)
    if version in (10, 11) and (by_id or unnamed):
        return ErrorCode.INVALID_REQUEST
    return ErrorCode.UNKNOWN_SERVER_ERROR if unnamed and not by_id else ErrorCode.NONE


def _refusal(error: ErrorCode, topic: MetadataRequestTopic) -> MetadataResponseTopic:
    return MetadataResponseTopic(error, topic.name or "", topic.topic_id)


def _refuse(error: ErrorCode, topics: list[MetadataResponseTopic]) -> MetadataResponse:
    """Give every topic the same error. From v13 on it is also the top-level error."""
    return MetadataResponse(topics=topics, error_code=error)


def _all_topics(broker: Broker, request: Request) -> Iterator[MetadataResponseTopic | None]:
    for name, topic in broker.image.topics.by_name.items():
        if broker.allowed.visible(request, name):
            yield from _topic(broker, request, topic)


def _some_topics(
    broker: Broker, request: Request, message: MetadataRequest, to_create: list[str]
) -> Iterator[MetadataResponseTopic | None]:
    topics = broker.image.topics
    requested = message.topics or ()
    names: dict[str, None] = {}
    ids: dict[bytes, None] = {}
    for at, asked in enumerate(requested, 1):
        if asked.topic_id != uuids.ZERO:
            ids[asked.topic_id] = None
        elif asked.name is not None:
            names[asked.name] = None
        if not at % SLICE:
            yield None
    for topic_id in ids:
        known = topics.by_id.get(topic_id)
        if known is None:
            yield MetadataResponseTopic(ErrorCode.UNKNOWN_TOPIC_ID, None, topic_id)
        elif not broker.allowed.topic(request, Operation.DESCRIBE, known.name):
            yield MetadataResponseTopic(ErrorCode.TOPIC_AUTHORIZATION_FAILED, None, topic_id)
        else:
            yield from _topic(broker, request, known)
    if ids:
        return
    missing: list[str] = []
    for name in names:
        if not broker.allowed.topic(request, Operation.DESCRIBE, name):
            yield MetadataResponseTopic(ErrorCode.TOPIC_AUTHORIZATION_FAILED, name)
            continue
        known = topics.by_name.get(name)
        if known is None:
            missing.append(name)
            if not len(missing) % SLICE:
                yield None
        else:
            yield from _topic(broker, request, known)
    yield from _missing(broker, request, missing, to_create, message.allow_auto_topic_creation)


def _missing(
    broker: Broker,
    request: Request,
    names: Iterable[str],
    to_create: list[str],
    allow_creation: bool,
) -> Iterator[MetadataResponseTopic]:
    """Results for unknown names. Those that the client may auto-create are added to `to_create`."""
    create = allow_creation and broker.config.get_bool("auto.create.topics.enable")
    for name in names:
        code = unknown_topic(name)
        if create and code is not ErrorCode.INVALID_TOPIC_EXCEPTION:
            if broker.allowed.cluster(request, Operation.CREATE) or broker.allowed.topic(
                request, Operation.CREATE, name
            ):
                to_create.append(name)
            else:
                code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        yield MetadataResponseTopic(code, name, is_internal=name in LISTED_AS_INTERNAL)


def _topic(
    broker: Broker, request: Request, topic: Topic
) -> Iterator[MetadataResponseTopic | None]:
    """Yield a topic's result. Before it, yield None after every `SLICE` partitions to allow a
    pause.
    """
    listener = request.connection.listener_name
    cluster = broker.image.cluster
    no_listener = (
        ErrorCode.LISTENER_NOT_FOUND if request.api_version >= 6 else ErrorCode.LEADER_NOT_AVAILABLE
    )
    partitions = []
    for number, partition in topic.partitions.items():
        code, leader = leader_or_error(cluster, partition, listener, no_listener)
        partitions.append(
            MetadataResponsePartition(
                code,
                number,
                leader,
                partition.leader_epoch,
                list(partition.replicas),
                list(partition.isr),
                offline_replicas(broker.image.cluster, partition),
            )
        )
        if not len(partitions) % SLICE:
            yield None
    yield MetadataResponseTopic(
        ErrorCode.NONE, topic.name, topic.id, topic.name in LISTED_AS_INTERNAL, partitions
    )
