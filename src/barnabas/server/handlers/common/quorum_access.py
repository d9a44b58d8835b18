"""Access to the KRaft quorum, shared by the handlers of the Raft APIs."""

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
    """Return the node's KRaft metadata log.

    Raises `KafkaError` if the sender may not do `operation` on the cluster, or if the cluster has
    no KRaft quorum.
    """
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
    """Pass another voter's request to the Raft state machine, and return its response.

    If the request is refused, `refusal` builds the response from the error code.
    """
    try:
        return await quorum_of(broker, request, Operation.CLUSTER_ACTION).reads.answer(make_event)
    except KafkaError as error:
        return refusal(error.code)
