"""Authorization and local checks of config requests, before they go to the controller."""

import re
from collections.abc import Callable, Iterable, Sequence
from copy import copy
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeVar

from barnabas.security.operations import Operation
from barnabas.server.controller.forwarding import forward
from barnabas.server.handlers.common.store_conversion import check_declaration
from barnabas.server.metadata.controller.configs import check_request
from barnabas.server.metadata.controller.decision import Decision
from barnabas.server.metadata.controller.placement import CORDONED_LOG_DIRS
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.image.configs import (
    BROKER,
    BROKER_LOGGER,
    CLIENT_METRICS,
    GROUP,
    TOPIC,
)
from barnabas.server.requests.chunking import decide_in_parts
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.incremental_alter_configs_request import (
    AlterConfigsResource as IncrementalResource,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

KNOWN_TYPES: Final = frozenset({TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP})


def unknown_type(resource_type: int) -> KafkaError:
    """The error for an unknown resource type."""
    return KafkaError(ErrorCode.INVALID_REQUEST, f"Unknown resource type {resource_type}.")


def refusal(
    broker: Broker, request: Request, operation: Operation, resource_type: int, name: str
) -> KafkaError | None:
    """Return the error if the principal may not do `operation` on a resource's configs, or None."""
    if resource_type == TOPIC:
        allowed = broker.allowed.topic(request, operation, name)
        code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
    elif resource_type == GROUP:
        allowed = broker.allowed.group(request, operation, name)
        code = ErrorCode.GROUP_AUTHORIZATION_FAILED
    else:
        allowed = broker.allowed.cluster(request, operation)
        code = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
    return None if allowed else KafkaError(code, "Authorization failed.")


class Resource(Protocol):
    """A resource of an AlterConfigs or an IncrementalAlterConfigs request."""

    resource_type: int
    resource_name: str
    configs: list[Any]


R = TypeVar("R", bound=Resource)
Answer = TypeVar("Answer")


async def for_controller(
    broker: Broker,
    request: Request,
    resources: Sequence[R],
    change_levels: Callable[[R], None] | None,
    make: Callable[[int, str | None, int, str], Answer],
) -> tuple[list[R], list[Answer | None]]:
    """Check each resource locally, and pick out the resources that the controller must decide on.

    Returns those resources, and a list with one entry for each resource of the request. An entry is
    this node's result, built by `make`, or None if the controller decides.

    Logger levels are local to this node. `change_levels` applies them, and is None for an API that
    cannot change them.
    """
    left: list[R] = []
    settled: list[Answer | None] = []
    again = await broker.slices.repeated((r.resource_type, r.resource_name) for r in resources)
    async for each in broker.slices.each(resources):
        answer: Answer | None
        try:
            if (each.resource_type, each.resource_name) in again:
                raise KafkaError(
                    ErrorCode.INVALID_REQUEST, "Each resource must appear at most once."
                )
            _check(broker, request, each, incremental=change_levels is not None)
            if each.resource_type == TOPIC and request.origin is None:
                await check_declaration(broker, each)
            if each.resource_type == BROKER_LOGGER and change_levels is not None:
                change_levels(each)
                answer = make(ErrorCode.NONE, None, each.resource_type, each.resource_name)
            else:
                left.append(each)
                answer = None
        except KafkaError as error:
            answer = make(error.code, error.message, each.resource_type, each.resource_name)
        settled.append(answer)
    return left, settled


def _for_controller(request: Request) -> bool:
    """Whether the request was sent to this node as a controller.

    The listener alone does not show this: on ZooKeeper, forwarded requests arrive on a broker
    listener.
    """
    return request.connection.on_controller or request.origin is not None


def _check(broker: Broker, request: Request, resource: Resource, *, incremental: bool) -> None:
    kind, name = resource.resource_type, resource.resource_name
    on_controller = _for_controller(request)
    if kind not in KNOWN_TYPES or (kind == BROKER_LOGGER and not incremental):
        if on_controller and incremental:
            raise KafkaError(ErrorCode.UNSUPPORTED_VERSION, f"Unknown resource type {kind}.")
        raise unknown_type(kind)
    check_request(resource)
    operation = Operation.ALTER_CONFIGS
    if kind == BROKER_LOGGER:
        if on_controller:
            operation = Operation.CLUSTER_ACTION
    elif (
        kind == BROKER
        and name
        and not on_controller
        and not _only_cordons_fenced_broker(broker, resource)
    ):
        check_node_id(broker, name)
    error = refusal(broker, request, operation, kind, name)
    if error is not None:
        raise KafkaError(error.code, error.message)  # `error` would refer to its own frame
    if kind == BROKER_LOGGER:
        check_node_id(broker, name)


def _only_cordons_fenced_broker(broker: Broker, resource: Resource) -> bool:
    """Whether the change only cordons or uncordons all log directories of a broker that is down."""
    brokers = broker.image.cluster.brokers.values()
    return (
        isinstance(resource, IncrementalResource)
        and any(each.fenced and str(each.id) == resource.resource_name for each in brokers)
        and all(
            c.name == CORDONED_LOG_DIRS and c.value in ("*", "", None) for c in resource.configs
        )
    )


def check_node_id(broker: Broker, name: str) -> None:
    """Raise INVALID_REQUEST unless `name` is the id of this node."""
    if not re.fullmatch(r"[+-]?[0-9]{1,100}", name):
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"'{name}' is not a node id.")
    if int(name) != broker.node_id:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST, f"This is node {broker.node_id}, not node {name}."
        )


async def in_order(
    broker: Broker, settled: Sequence[Answer | None], answers: Iterable[Answer]
) -> list[Answer]:
    """Merge the local and the controller's results, in the order of the request.

    The list `settled` has this node's results. Each None in it is replaced by the next of the
    controller's results, which are in `answers`.
    """
    rest = iter(answers)
    return await broker.slices.map(lambda answer: next(rest) if answer is None else answer, settled)


async def _forward(
    broker: Broker,
    request: Request,
    message: Any,
    change: Callable[[Sequence[Any], MetadataImage], Decision[Any]],
) -> list[Any] | None:
    """Forward the resources to the active controller, and return their results in order.

    Broker configs are validated here first, because only this node can make some of those checks.
    Returns None if this node has become the active controller meanwhile.
    """
    resources, found = message.resources, {}
    async for each in broker.slices.each(resources):
        if each.resource_type == BROKER:
            (answer,) = change([each], broker.image).response.responses
            if answer.error_code:
                found[each.resource_type, each.resource_name] = answer
    rest = copy(message)
    rest.resources = [r for r in resources if (r.resource_type, r.resource_name) not in found]
    if rest.resources:
        response = await forward(broker.context, broker.controller, request, rest)
        if response is None:
            return None
        found |= {(r.resource_type, r.resource_name): r for r in response.responses}
    try:
        return [found[r.resource_type, r.resource_name] for r in resources]
    except KeyError:
        raise KafkaError(
            ErrorCode.UNKNOWN_SERVER_ERROR, "The controller's response lacks a requested resource."
        ) from None


async def decide(
    broker: Broker,
    request: Request,
    message: Any,
    change: Callable[[Sequence[R], MetadataImage], Decision[Any]],
    count: Callable[[Sequence[R], MetadataImage], int],
    make: Callable[[int, str | None, int, str], Answer],
) -> list[Answer]:
    """Have the active controller decide on the resources of `message`. Returns results in order."""
    resources: Sequence[R] = message.resources
    if not resources:
        return []

    def refuse(part: Sequence[R], error: KafkaError) -> list[Answer]:
        return [make(error.code, error.message, r.resource_type, r.resource_name) for r in part]

    def one_list(part: Sequence[R], image: MetadataImage) -> Decision[list[Answer]]:
        decision = change(part, image)
        return decision._replace(response=decision.response.responses)

    if not (broker.metadata.active or _for_controller(request)):
        try:
            forwarded = await _forward(broker, request, message, change)
        except KafkaError as error:
            return refuse(resources, error)
        if forwarded is not None:
            return forwarded
    answers = await decide_in_parts(
        broker.context,
        resources,
        one_list,
        name=lambda each: (each.resource_type, each.resource_name),
        weigh=lambda each: len(each.configs) or 1,
        refuse=refuse,
        count=count,
    )
    return await broker.slices.join(answers)
