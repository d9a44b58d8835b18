"""What the handlers of the quorum's APIs share."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.metadata_store.kraft.metadata_log import MetadataLog
from barnabas.server.metadata_store.raft.events import Event
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


def quorum_of(broker: Broker, request: Request, operation: Operation) -> MetadataLog:
    """The node's KRaft store, if the sender may do `operation` on the cluster. Raises KafkaError."""
    if not broker.allowed.cluster(request, operation):
        raise KafkaError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "Cluster authorization failed.")
    if not isinstance(broker.metadata, MetadataLog):
        raise KafkaError(ErrorCode.UNSUPPORTED_VERSION, "This cluster has no KRaft quorum.")
    return broker.metadata


async def ask_quorum(
    broker: Broker,
    request: Request,
    make_event: Callable[[int], Event],
    refusal: Callable[[int], Message],
) -> Message:
    """Let the quorum answer another voter; `refusal` makes the answer that is only an error code."""
    try:
        return await quorum_of(broker, request, Operation.CLUSTER_ACTION).reads.answer(make_event)
    except KafkaError as error:
        return refusal(error.code)
