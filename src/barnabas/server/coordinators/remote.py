"""Sends transaction requests to other brokers.

Markers go to partition leaders (WriteTxnMarkers). Partitions to add to a transaction, or to verify,
go to its coordinator (AddPartitionsToTxn).

A broker handles the requests of a connection one at a time. So only one request of each type is in
flight to each broker, and everything that is queued meanwhile is batched into the next request.
"""

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Sequence
from typing import TYPE_CHECKING, Final, Generic, NamedTuple, TypeVar

from barnabas.client.errors import ClientError
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.add_partitions_to_txn_request import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnTransaction,
)
from barnabas.wire.messages.add_partitions_to_txn_response import AddPartitionsToTxnResponse
from barnabas.wire.messages.write_txn_markers_request import (
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
)
from barnabas.wire.messages.write_txn_markers_response import WriteTxnMarkersResponse

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.coordinators.markers import Marker
    from barnabas.server.internode import Peer
    from barnabas.server.replicas.peers import BrokerPeers
    from barnabas.wire.partitions import TopicPartition

T = TypeVar("T")
Errors = dict[tuple[str, int], ErrorCode]

#: No more transactions are added to a request once it has this many partitions.
PARTITIONS_PER_REQUEST: Final = 2_000
_CODES: Final = {int(code): code for code in ErrorCode}


class _Entry(NamedTuple, Generic[T]):
    key: Hashable
    """Identifies this entry in the response. A request has at most one entry for each key."""
    item: T
    places: Sequence[tuple[str, int]]
    result: asyncio.Future[Errors]


class _Batcher(Generic[T]):
    """Batches the items for each broker into requests, with one request in flight per broker.

    `send` makes one request from a list of items, and returns each item's errors by its key.
    """

    def __init__(
        self,
        node: NodeContext,
        peers: BrokerPeers,
        purpose: str,
        send: Callable[[Peer, list[T]], Awaitable[dict[Hashable, Errors]]],
    ) -> None:
        self._node = node
        self._peers = peers
        self._purpose = purpose
        self._send = send
        self._queues: dict[int, list[_Entry[T]]] = {}

    async def ask(
        self, broker_id: int, key: Hashable, item: T, places: Sequence[TopicPartition]
    ) -> Errors:
        """Send `item` in the next request to a broker, and return the result for each of `places`.

        The result is NETWORK_EXCEPTION for a partition that the broker did not respond for.
        """
        entry = _Entry(key, item, places, asyncio.get_running_loop().create_future())
        if broker_id not in self._queues:
            self._queues[broker_id] = []
            self._node.spawn(self._drain(broker_id))
        self._queues[broker_id].append(entry)
        return await entry.result

    async def _drain(self, broker_id: int) -> None:
        try:
            while self._queues[broker_id]:
                batch = self._take(broker_id)
                try:
                    peer = self._peers.shared_peer(broker_id, self._purpose)
                    answers = await self._send(peer, [entry.item for entry in batch])
                except ClientError, KafkaError:
                    answers = {}
                    # Fail the queued entries too, because their partitions may have another leader
                    # by now.
                    batch += self._queues[broker_id]
                    self._queues[broker_id] = []
                for entry in batch:
                    _answer(entry, answers.get(entry.key, {}))
        finally:
            del self._queues[broker_id]

    def _take(self, broker_id: int) -> list[_Entry[T]]:
        batch: dict[Hashable, _Entry[T]] = {}
        later: list[_Entry[T]] = []
        partitions = 0
        for entry in self._queues[broker_id]:
            if entry.key in batch or partitions >= PARTITIONS_PER_REQUEST:
                later.append(entry)
            else:
                batch[entry.key] = entry
                partitions += len(entry.places)
        self._queues[broker_id] = later
        return list(batch.values())


def _answer(entry: _Entry[T], errors: Errors) -> None:
    if not entry.result.done():
        missing = ErrorCode.NETWORK_EXCEPTION
        entry.result.set_result({place: errors.get(place, missing) for place in entry.places})


class RemoteTransactions:
    """Sends this broker's WriteTxnMarkers and AddPartitionsToTxn requests to other brokers."""

    def __init__(self, node: NodeContext, peers: BrokerPeers) -> None:
        self._markers = _Batcher(node, peers, "txn-marker-sender", _send_markers)
        self._additions = _Batcher(node, peers, "add-partitions-manager", _send_additions)

    async def write_markers(
        self, leader: int, marker: Marker, places: Sequence[TopicPartition]
    ) -> Errors:
        """Ask the broker `leader` to write and commit a marker in each of the partitions `places`."""
        topics: dict[str, list[int]] = {}
        for topic, index in places:
            topics.setdefault(topic, []).append(index)
        item = WritableTxnMarker(
            marker.producer_id,
            marker.producer_epoch,
            marker.commit,
            [WritableTxnMarkerTopic(*topic) for topic in topics.items()],
            marker.coordinator_epoch,
            marker.transaction_version,
        )
        return await self._markers.ask(leader, marker.producer_id, item, places)

    async def add_partitions(
        self, coordinator: int, transaction: AddPartitionsToTxnTransaction
    ) -> Errors:
        """Ask the broker `coordinator` to add partitions to a transaction, or to verify them."""
        places = [(topic.name, index) for topic in transaction.topics for index in topic.partitions]
        key = transaction.transactional_id
        return await self._additions.ask(coordinator, key, transaction, places)


async def _send_markers(peer: Peer, markers: list[WritableTxnMarker]) -> dict[Hashable, Errors]:
    response = await peer.request(WriteTxnMarkersRequest(markers), WriteTxnMarkersResponse)
    return {
        marker.producer_id: {
            (topic.name, each.partition_index): _code(each.error_code)
            for topic in marker.topics
            for each in topic.partitions
        }
        for marker in response.markers
    }


async def _send_additions(
    peer: Peer, transactions: list[AddPartitionsToTxnTransaction]
) -> dict[Hashable, Errors]:
    request = AddPartitionsToTxnRequest(transactions=transactions)
    response = await peer.request(request, AddPartitionsToTxnResponse)
    return {
        result.transactional_id: {
            (topic.name, each.partition_index): _code(each.partition_error_code)
            for topic in result.topic_results
            for each in topic.results_by_partition
        }
        for result in response.results_by_transaction
    }


def _code(number: int) -> ErrorCode:
    return _CODES.get(number, ErrorCode.UNKNOWN_SERVER_ERROR)
