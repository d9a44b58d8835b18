"""DescribeConfigs (key 32), versions 1-4; broker and controller listeners.

v1 adds synonyms, v3 adds each config's type and documentation, and v4 is flexible. The
documentation of supported configs is Barnabas's text. For all other configs it is null.

Errors for each resource: UNKNOWN_TOPIC_OR_PARTITION, INVALID_TOPIC_EXCEPTION, INVALID_REQUEST
(another broker's id, or an unknown resource type), TOPIC_AUTHORIZATION_FAILED,
CLUSTER_AUTHORIZATION_FAILED, GROUP_AUTHORIZATION_FAILED, THROTTLING_QUOTA_EXCEEDED (see
`EXTRA_BYTES`).
"""

from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

from barnabas.security.operations import Operation
from barnabas.server.config import describe
from barnabas.server.coordinators.core.allowance import text_bytes
from barnabas.server.handlers.common import log_levels
from barnabas.server.handlers.common.config_access import (
    KNOWN_TYPES,
    check_node_id,
    refusal,
    unknown_type,
)
from barnabas.server.metadata.controller.topic_names import check_topic_name
from barnabas.server.metadata.image.configs import (
    BROKER,
    BROKER_LOGGER,
    CLIENT_METRICS,
    GROUP,
    TOPIC,
)
from barnabas.server.metadata.replica_defaults import broker_defaults, topic_defaults
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.limits import SLICE
from barnabas.wire.messages.describe_configs_request import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
)
from barnabas.wire.messages.describe_configs_response import (
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    DescribeConfigsResult,
    DescribeConfigsSynonym,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

#: Requests for up to this many resources (40 kB of response each) bypass the response limiter,
#: which lets only one large response be built at a time (`requests/response_limiter.py`).
FEW: Final = 10
#: How many config results are cached and shared within one response.
CACHED_RESULTS: Final = 1_000
#: Limits the size of a response. The first description of each topic, and of each resource that has
#: stored configs, is free. All other descriptions together may take this many bytes. Without the
#: limit a response would be unbounded, because any name is a valid group, and a resource can be
#: repeated with different config keys.
EXTRA_BYTES: Final = 8 << 20
#: The size of a config or synonym without its strings.
ENTRY_BYTES: Final = 16
#: How many broker configs are computed between checks of the time slice.
BROKER_AT_ONCE: Final = 4

UNSET_MESSAGE: Final = ""
"""The error message that Kafka sends when it has none: the schema's default, not null."""


async def handle(
    broker: Broker, request: Request, message: DescribeConfigsRequest
) -> DescribeConfigsResponse | None:
    """Describe each resource's effective configs and their sources. Duplicates get one result."""
    # As in Kafka, one unknown type fails the whole request.
    slices = broker.slices
    _, unknown = await slices.split(lambda r: r.resource_type in KNOWN_TYPES, message.resources)
    if unknown:
        failure = unknown_type(unknown[0].resource_type)

        def refuse(resource: DescribeConfigsResource) -> DescribeConfigsResult:
            return DescribeConfigsResult(
                failure.code, failure.message, resource.resource_type, resource.resource_name
            )

        return DescribeConfigsResponse(results=await slices.map(refuse, message.resources))
    distinct: dict[Any, DescribeConfigsResource] = {}
    async for each in slices.each(message.resources):
        keys = frozenset(each.configuration_keys or ())
        distinct[each.resource_type, each.resource_name, keys] = each
    large = len(distinct) > FEW or any(_is_whole_node(each) for each in distinct.values())
    if large and not await broker.response_limiter(request).begin(request, None):
        return None
    # Most configs have the same value for all resources, so those resources share one result
    # object.
    result = lru_cache(CACHED_RESULTS)(_result)
    results = []
    described: dict[tuple[int, str], None] = {}
    extra_left = EXTRA_BYTES
    # Describing a topic takes half a millisecond, so check the time slice after each resource.
    async for resource in slices.each(distinct.values(), at_once=1):
        key = resource.resource_type, resource.resource_name
        extra = key in described or not _is_bounded(broker, *key)
        if extra and extra_left <= 0:
            broker.too_many_configs.note()
            code = ErrorCode.THROTTLING_QUOTA_EXCEEDED
            results.append(DescribeConfigsResult(code, "Ask for fewer resources at once.", *key))
            continue
        results.append(await _describe(broker, request, message, resource, result))
        if extra:
            extra_left -= sum(map(_size, results[-1].configs))
        else:
            described[key] = None
    return DescribeConfigsResponse(results=results)


def _is_bounded(broker: Broker, kind: int, name: str) -> bool:
    """Whether the resource is a topic or has stored configs.

    The cluster has a limited number of these, whereas a client can invent any number of group
    names.
    """
    return kind == TOPIC or (kind, name) in broker.image.configs.resources


def _size(config: DescribeConfigsResourceResult) -> int:
    own = ENTRY_BYTES + len(config.name) + text_bytes(config.value or "")
    others = sum(ENTRY_BYTES + len(s.name) + text_bytes(s.value or "") for s in config.synonyms)
    return own + others + len(config.documentation or "")


def _is_whole_node(resource: DescribeConfigsResource) -> bool:
    return resource.resource_type == BROKER and not resource.configuration_keys


async def _describe(
    broker: Broker,
    request: Request,
    message: DescribeConfigsRequest,
    resource: DescribeConfigsResource,
    result: Callable[[describe.Entry, bool, str | None], DescribeConfigsResourceResult],
) -> DescribeConfigsResult:
    kind, name = resource.resource_type, resource.resource_name
    error = refusal(broker, request, Operation.DESCRIBE_CONFIGS, kind, name)
    try:
        if error is not None:
            raise KafkaError(error.code, error.message)  # `error` would refer to its own frame
        entries = _entries(broker, resource)
    except KafkaError as refused:
        unset = refused.code is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        text = UNSET_MESSAGE if unset else refused.message
        return DescribeConfigsResult(refused.code, text, kind, name)
    texts = _texts(kind) if message.include_documentation else {}
    # Kafka sends empty documentation for a logger (the schema's default), not null.
    none = "" if kind == BROKER_LOGGER else None
    at_once = BROKER_AT_ONCE if kind == BROKER else 2 * SLICE
    configs = [
        result(entry, message.include_synonyms, texts.get(entry.name, none))
        async for entry in broker.slices.each(entries, at_once=at_once)
    ]
    return DescribeConfigsResult(ErrorCode.NONE, UNSET_MESSAGE, kind, name, configs)


def _entries(broker: Broker, resource: DescribeConfigsResource) -> Iterable[describe.Entry]:
    name, keys = resource.resource_name, resource.configuration_keys
    configs = broker.image.configs
    match resource.resource_type:
        case kind if kind == TOPIC:
            check_topic_name(name)
            if name not in broker.image.topics.by_name:
                raise KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
            entries = describe.describe_topic(broker.config, configs.of(TOPIC, name), keys)
            partitions = broker.image.topics.by_name[name].partitions.values()
            return describe.with_defaults(entries, topic_defaults(broker.image, name, partitions))
        case kind if kind == BROKER:
            if not name:
                return describe.describe_cluster(broker.config, keys)
            check_node_id(broker, name)
            return describe.with_defaults(
                describe.describe_broker(broker.config, keys), broker_defaults(broker.image)
            )
        case kind if kind == BROKER_LOGGER:
            check_node_id(broker, name)
            return describe.describe_loggers(log_levels.levels(), keys)
        case kind if kind == GROUP:
            _check_name(name)
            return describe.describe_group(broker.config, configs.of(GROUP, name), keys)
        case _:
            _check_name(name)
            return describe.describe_client_metrics(configs.of(CLIENT_METRICS, name), keys)


def _check_name(name: str) -> None:
    if not name:
        raise KafkaError(ErrorCode.INVALID_REQUEST, "A name is needed.")


def _texts(resource_type: int) -> Mapping[str, str]:
    from barnabas.server.config import descriptions  # imported late: clients rarely want it

    return {TOPIC: descriptions.TOPIC, BROKER: descriptions.BROKER}.get(resource_type, {})


def _result(
    entry: describe.Entry, include_synonyms: bool, documentation: str | None
) -> DescribeConfigsResourceResult:
    synonyms: Iterable[describe.Synonym] = entry.synonyms if include_synonyms else ()
    return DescribeConfigsResourceResult(
        entry.name,
        entry.value,
        entry.read_only,
        entry.source,
        entry.sensitive,
        [DescribeConfigsSynonym(s.name, s.value, s.source) for s in synonyms],
        entry.type_id,
        documentation,
    )
