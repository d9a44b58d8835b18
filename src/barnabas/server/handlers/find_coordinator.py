"""FindCoordinator (key 10), versions 0-6; broker listeners.

A coordinator's internal topic is created by the first request that needs it
(`controller/auto_creation.py`).

v1 adds key types, and v3 is flexible. v4 takes several keys, and returns an error for each
(KIP-699). v5 adds TRANSACTION_ABORTABLE. v6 adds share coordinators (KIP-932), which only brokers
may look up.

Errors: GROUP_AUTHORIZATION_FAILED, TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
CLUSTER_AUTHORIZATION_FAILED, COORDINATOR_NOT_AVAILABLE, INVALID_REQUEST (an unknown key type or a
malformed share key).
"""

import re
from typing import TYPE_CHECKING, Final

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.controller.internal_topics import (
    CONSUMER_OFFSETS,
    SHARE_STATE,
    TRANSACTION_STATE,
)
from barnabas.server.coordinators.core.placement import partition_for
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.find_coordinator_response import (
    Coordinator,
    FindCoordinatorResponse,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker, NodeAddress
    from barnabas.server.datapath.network.request import Request

BATCHED_FROM: Final = 4
SHARE_FROM: Final = 6
#: The form of a share coordinator's key: `<group id>:<topic id>:<partition>`.
_SHARE_KEY: Final = r"(?s).+:[\w-]{22}:-?[0-9]{1,10}"
GROUP, TRANSACTION, SHARE = 0, 1, 2

#: For each key type: the coordinator's topic, the resource type to authorise, and the error if
#: access is denied.
_KINDS: Final = {
    GROUP: (CONSUMER_OFFSETS, ResourceType.GROUP, ErrorCode.GROUP_AUTHORIZATION_FAILED),
    TRANSACTION: (
        TRANSACTION_STATE,
        ResourceType.TRANSACTIONAL_ID,
        ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    ),
}


async def handle(
    broker: Broker, request: Request, message: FindCoordinatorRequest
) -> FindCoordinatorResponse:
    """Find the coordinators of groups, transactional ids or share partitions."""
    tried: set[str] = set()
    if request.api_version >= BATCHED_FROM:
        found = [
            await _find(broker, request, message.key_type, key, tried)
            async for key in broker.slices.each(message.coordinator_keys)
        ]
        return FindCoordinatorResponse(coordinators=found)
    one = await _find(broker, request, message.key_type, message.key, tried)
    return FindCoordinatorResponse(
        error_code=one.error_code,
        error_message=ErrorCode(one.error_code).name,
        node_id=one.node_id,
        host=one.host,
        port=one.port,
    )


async def _find(
    broker: Broker, request: Request, kind: int, key: str, tried: set[str]
) -> Coordinator:
    """Find the coordinator of one key, and create its internal topic if that is missing.

    `tried` holds the internal topics that this request has already tried to create.
    """
    if kind == SHARE and request.api_version >= SHARE_FROM:
        topic = SHARE_STATE
        if not broker.allowed.cluster(request, Operation.CLUSTER_ACTION):
            return _no_coordinator(key, ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
        if not re.fullmatch(_SHARE_KEY, key):
            return _no_coordinator(key, ErrorCode.INVALID_REQUEST)
    elif kind not in _KINDS:
        failure = _no_coordinator(key, ErrorCode.INVALID_REQUEST)
        failure.error_message = "" if kind == SHARE else f"there is no key type {kind}"
        return failure
    else:
        topic, resource, denied = _KINDS[kind]
        if not broker.allowed.resource(request, Operation.DESCRIBE, resource, key):
            return _no_coordinator(key, denied)
    if topic not in broker.image.topics.by_name and topic not in tried:
        tried.add(topic)
        await broker.auto_creation.create_internal(topic)
    node = _leader(broker, request, topic, key)
    if node is None:
        return _no_coordinator(key, ErrorCode.COORDINATOR_NOT_AVAILABLE)
    return Coordinator(key, node.id, node.host, node.port, ErrorCode.NONE)


def _leader(broker: Broker, request: Request, topic: str, key: str) -> NodeAddress | None:
    found = broker.image.topics.by_name.get(topic)
    if found is None:
        return None
    leader = found.partitions[partition_for(key, len(found.partitions))].leader
    nodes = broker.nodes(request.connection)
    return next((node for node in nodes if node.id == leader), None)


def _no_coordinator(key: str, error: ErrorCode) -> Coordinator:
    return Coordinator(key, -1, "", -1, error)
