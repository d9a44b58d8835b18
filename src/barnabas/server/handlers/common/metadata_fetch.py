"""Fetch on a controller listener, by which voters and observers replicate the metadata log.

See KIP-595 and KIP-1166.
"""

import asyncio
from typing import TYPE_CHECKING, Final

from barnabas.security.operations import Operation
from barnabas.server.handlers.common.quorum_access import quorum_of
from barnabas.server.log.errors import LogDamaged, StorageError
from barnabas.server.metadata_store.kraft.metadata_reads import FetchAnswer, MetadataReads
from barnabas.server.metadata_store.raft.types import METADATA_TOPIC, METADATA_TOPIC_ID, ReplicaKey
from barnabas.server.requests.responses import encode_response
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.fetch_request import FetchPartition, FetchRequest
from barnabas.wire.messages.fetch_response import (
    FetchableTopicResponse,
    FetchResponse,
    NodeEndpoint,
    PartitionData,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

WHOLE_FROM: Final = 7
FLEXIBLE_FROM: Final = 12
IDS_FROM: Final = 13
ENDPOINTS_FROM: Final = 17


async def fetch_metadata(
    broker: Broker, request: Request, message: FetchRequest, replica_id: int
) -> None:
    """Respond to a Fetch of the metadata partition. The request waits while there is nothing new."""
    try:
        response = await _answer(broker, request, message, replica_id)
    except KafkaError as error:
        response = _refused(request.api_version, message, error.code)
    flexible = request.api_version >= FLEXIBLE_FROM
    request.respond(encode_response(request, response, flexible))


def _refused(version: int, message: FetchRequest, code: ErrorCode) -> FetchResponse:
    """Build an error response. Versions without topic ids repeat the error for each partition."""
    response = FetchResponse(error_code=code if version >= WHOLE_FROM else ErrorCode.NONE)
    if version < IDS_FROM:
        response.responses = [
            FetchableTopicResponse(
                topic.topic,
                partitions=[
                    PartitionData(wanted.partition, code, -1, records=b"")
                    for wanted in topic.partitions
                ],
            )
            for topic in message.topics
        ]
    return response


async def _answer(
    broker: Broker, request: Request, message: FetchRequest, replica_id: int
) -> FetchResponse:
    reads = quorum_of(broker, request, Operation.CLUSTER_ACTION).reads
    if message.cluster_id is not None and message.cluster_id != broker.cluster_id:
        raise KafkaError(ErrorCode.INCONSISTENT_CLUSTER_ID)
    by_id = request.api_version >= IDS_FROM
    wanted = _only_partition(message, by_id=by_id)
    if wanted is None or message.max_wait_ms < 0:
        raise KafkaError(ErrorCode.INVALID_REQUEST)
    replica = ReplicaKey(replica_id, wanted.replica_directory_id)
    answer = await _ask(reads, replica, wanted, message.max_bytes)
    if answer.parkable and message.max_wait_ms > 0:
        await _Wait().until_news(broker, request, reads, answer, message.max_wait_ms)
        answer = await _ask(reads, replica, wanted, message.max_bytes)
    topic = FetchableTopicResponse(METADATA_TOPIC, METADATA_TOPIC_ID, partitions=[answer.partition])
    response = FetchResponse(responses=[topic])
    if answer.verdict.error and request.api_version >= ENDPOINTS_FROM:
        name = request.connection.listener_name
        endpoints = sorted(answer.verdict.leader_endpoints, key=lambda e: e.listener != name)
        response.node_endpoints = [
            NodeEndpoint(answer.verdict.leader_id, e.host, e.port, None) for e in endpoints[:1]
        ]
    return response


def _only_partition(message: FetchRequest, *, by_id: bool) -> FetchPartition | None:
    """The metadata partition, if the request asks for it and for nothing else."""
    if len(message.topics) != 1 or len(message.topics[0].partitions) != 1:
        return None
    topic = message.topics[0]
    known = topic.topic_id == METADATA_TOPIC_ID if by_id else topic.topic == METADATA_TOPIC
    wanted = topic.partitions[0]
    return wanted if known and wanted.partition == 0 else None


async def _ask(
    reads: MetadataReads, replica: ReplicaKey, wanted: FetchPartition, max_bytes: int
) -> FetchAnswer:
    try:
        return await reads.fetch(replica, wanted, max_bytes)
    except (OSError, StorageError, LogDamaged) as error:
        raise KafkaError(ErrorCode.KAFKA_STORAGE_ERROR) from error


class _Wait:
    """A fetch that waits for the metadata log to change.

    It implements `Parked` (`datapath/network/request.py`), so the connection can end the wait.
    """

    def __init__(self) -> None:
        self._news: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def hurry(self) -> None:
        """End the wait early."""
        if not self._news.done():
            self._news.set_result(None)

    abandon = hurry

    async def until_news(
        self,
        broker: Broker,
        request: Request,
        reads: MetadataReads,
        answer: FetchAnswer,
        max_wait_ms: int,
    ) -> None:
        """Wait until the metadata log changes, `max_wait_ms` passes, or the client disconnects."""
        wake = self.hurry
        request.connection.parked = self
        reads.watch(answer, wake)
        timer = broker.wait_for_peer(max_wait_ms, wake)
        try:
            await self._news
        finally:
            request.connection.parked = None
            reads.unwatch(wake)
            timer.cancel()
