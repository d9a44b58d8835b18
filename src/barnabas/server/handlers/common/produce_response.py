"""Builds the Produce responses that the compiled data path does not.

These are responses with errors, and responses to unusual requests that only the general codec
could decode.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from barnabas.server.datapath.handlers.produce_request import FLEXIBLE_FROM
from barnabas.server.replicas.append import Appended
from barnabas.server.requests.responses import encode_response, send
from barnabas.wire import uuids
from barnabas.wire.errors import ErrorCode
from barnabas.wire.limits import SLICE
from barnabas.wire.messages.produce_response import (
    BatchIndexAndErrorMessage,
    LeaderIdAndEpoch,
    NodeEndpoint,
    PartitionProduceResponse,
    ProduceResponse,
    TopicProduceResponse,
)

if TYPE_CHECKING:
    from barnabas.server.datapath.handlers.delayed_produce import DelayedProduce
    from barnabas.server.datapath.network.request import Payload
    from barnabas.server.datapath.replicas.produced_batch import ProducedBatch

#: The event loop's cost of reading one KiB of a request that is then refused for its size.
REFUSED_KIB_NS: Final = 400
LEADER_HINTS_FROM: Final = 10
TOO_LARGE: Final = (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE)


def respond_in_full(produce: DelayedProduce) -> Payload | None:
    """Build and return the encoded response.

    For a request with many batches this returns None, and a task builds and sends the response in
    time slices.
    """
    request, response = produce.request, _Response(produce)
    if len(produce.batches) > SLICE:
        produce.broker.spawn(_respond_in_slices(produce, response), request)
        return None
    for key, batch in _places(produce):
        response.add(key, batch)
    return encode_response(request, response.message(), request.api_version >= FLEXIBLE_FROM)


async def respond_after_throttle(produce: DelayedProduce) -> None:
    """Respond to an oversized request after a delay that grows with its size.

    The connection is charged for the time spent reading the request, so that a client that repeats
    it cannot stall other clients.
    """
    throttle, request = produce.broker.cpu_throttle, produce.request
    throttle.charge(request.connection, (request.size >> 10) * REFUSED_KIB_NS)
    for batch in produce.batches:
        batch.replace(b"")
    request.connection.give_up_frame(request)
    await throttle.wait(request.connection)
    if (payload := respond_in_full(produce)) is not None:
        request.respond(payload)


async def _respond_in_slices(produce: DelayedProduce, response: _Response) -> None:
    broker, request = produce.broker, produce.request
    async for key, batch in broker.slices.each(_places(produce)):
        response.add(key, batch)
    limiter = broker.response_limiter(request)
    await send(limiter, request, response.message(), request.api_version >= FLEXIBLE_FROM)


def _places(produce: DelayedProduce) -> Iterator[tuple[str | bytes, ProducedBatch]]:
    return ((topic.key, batch) for topic in produce.produced.topics for batch in topic.batches)


class _Response:
    """Collects the results of the partitions, grouped by topic name or topic id."""

    def __init__(self, produce: DelayedProduce) -> None:
        self._produce = produce
        self._topics: dict[str | bytes, list[PartitionProduceResponse]] = {}
        self._leaders: set[int] = set()

    def add(self, key: str | bytes, batch: ProducedBatch) -> None:
        """Add the result for one partition. `key` is the name or id of its topic."""
        produce, appended = self._produce, batch.refusal
        if produce.late and batch.hosted in produce.late:
            appended = Appended(produce.late[batch.hosted])
        elif appended is None:
            appended = Appended(
                ErrorCode.NONE, batch.base_offset, batch.append_time, batch.log_start
            )
        response = PartitionProduceResponse(
            batch.index,
            appended.error,
            appended.base_offset,
            appended.append_time,
            appended.log_start,
            [BatchIndexAndErrorMessage(i, text) for i, text in appended.record_errors],
            appended.message,
        )
        self._topics.setdefault(key, []).append(response)
        if (
            appended.error is ErrorCode.NOT_LEADER_OR_FOLLOWER
            and produce.request.api_version >= LEADER_HINTS_FROM
        ):
            topics = produce.broker.image.topics
            topic = topics.by_name.get(key) if isinstance(key, str) else topics.by_id.get(key)
            partition = None if topic is None else topics.partition(topic.name, batch.index)
            if partition is not None:
                response.current_leader = LeaderIdAndEpoch(partition.leader, partition.leader_epoch)
                self._leaders.add(partition.leader)

    def message(self) -> ProduceResponse:
        """Build the response from the results that were added."""
        produce, leaders = self._produce, self._leaders
        nodes = produce.broker.nodes(produce.request.connection) if leaders else ()
        return ProduceResponse(
            responses=[
                TopicProduceResponse(key, uuids.ZERO, partitions)
                if isinstance(key, str)
                else TopicProduceResponse("", key, partitions)
                for key, partitions in self._topics.items()
            ],
            node_endpoints=[
                NodeEndpoint(n.id, n.host, n.port, n.rack) for n in nodes if n.id in leaders
            ],
            throttle_time_ms=produce.throttle_ms,
        )
