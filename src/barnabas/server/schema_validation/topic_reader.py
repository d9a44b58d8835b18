"""Reads the committed records of the registry's topic from its leader, which may be this broker.

Requests to another broker use the inter-broker listener and Kafka's replica id for debugging (-2).
That needs the ClusterAction permission, which brokers have, and no permission on the topic.
"""

from collections import deque
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from barnabas.records.batch import crc_valid, iter_batches
from barnabas.records.control import ControlType, parse_control_key
from barnabas.records.record import CorruptRecord, Record, read_records
from barnabas.server.datapath.replicas.fetch_sessions import DEBUG_CONSUMER, REPLICA_STATE_FROM
from barnabas.server.log.read import ColdRead, read
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages import fetch_request, list_offsets_request
from barnabas.wire.messages.fetch_response import FetchResponse
from barnabas.wire.messages.list_offsets_response import ListOffsetsResponse

if TYPE_CHECKING:
    from barnabas.ports import Buffer, Executor
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.internode import Peer

READ_BYTES: Final = 1 << 18
INFLATED_BYTES: Final = 32 << 20
TIMEOUT_MS: Final = 5_000
LATEST: Final = -1
EARLIEST: Final = -2
_READ_COMMITTED: Final = 1


class Fetched(NamedTuple):
    """The result of one fetch: batches below the last stable offset, and the partition's offsets."""

    data: Buffer
    aborted: list[tuple[int, int]]
    """The first offset and the producer id of each aborted transaction."""
    high_watermark: int
    last_stable: int

    def batches(self) -> Iterator[tuple[int, list[Record]]]:
        """Yield the offset after each batch, and the batch's records. Raises `CorruptRecord`.

        The list of records is empty for control batches and aborted batches.
        """
        pending, aborting = deque(sorted(self.aborted)), set()
        for position, header in iter_batches(self.data):
            if not crc_valid(self.data, position, header.size):
                raise CorruptRecord(f"the batch at {header.base_offset} has a wrong checksum")
            while pending and pending[0][0] <= header.last_offset:
                aborting.add(pending.popleft()[1])
            records = read_records(self.data, position, limit=INFLATED_BYTES)
            if header.is_control:
                if records and parse_control_key(records[0].key) == ControlType.ABORT:
                    aborting.discard(header.producer_id)
                records = []
            elif header.is_transactional and header.producer_id in aborting:
                records = []
            yield header.next_offset, records


class Leader(Protocol):
    """The leader of the registry topic's partition.

    Its methods raise `KafkaError`, `ClientError` or `OSError`.
    """

    async def offset(self, which: int) -> int:
        """The log's start offset for `EARLIEST`, or for `LATEST` its end, including uncommitted
        records.
        """

    async def fetch(self, offset: int) -> Fetched:
        """Fetch some committed batches, from `offset` on."""


class LocalLeader(NamedTuple):
    """The `Leader` for a partition that this broker leads. It reads the local log."""

    hosted: HostedPartition
    executor: Executor

    async def offset(self, which: int) -> int:
        """Return the start or the end offset of the local log."""
        _check(self.hosted.error())
        return self.hosted.log.end_offset if which == LATEST else self.hosted.log.log_start_offset

    async def fetch(self, offset: int) -> Fetched:
        """Read batches from the local log, on the executor if they are not in the page cache."""
        hosted = self.hosted
        _check(hosted.error())
        high_watermark, stable = hosted.replica.high_watermark, hosted.last_stable_offset
        found = read(hosted.log, offset, READ_BYTES, stable, at_least_one=True, aborted=True)
        if isinstance(found, ColdRead):
            found = await found.run(self.executor)
        aborted = [(each.first_offset, each.producer_id) for each in found.aborted or ()]
        return Fetched(found.data, aborted, high_watermark, stable)


class RemoteLeader(NamedTuple):
    """The `Leader` for a partition that another broker leads. It sends requests to that broker."""

    peer: Peer
    topic: str
    topic_id: bytes
    epoch: int

    async def offset(self, which: int) -> int:
        """Get the log's start or end offset with a ListOffsets request."""
        wanted = list_offsets_request.ListOffsetsPartition(0, self.epoch, which)
        request = list_offsets_request.ListOffsetsRequest(
            replica_id=DEBUG_CONSUMER,
            topics=[list_offsets_request.ListOffsetsTopic(self.topic, [wanted])],
        )
        response = await self.peer.request(request, ListOffsetsResponse, timeout_ms=TIMEOUT_MS)
        found = response.topics[0].partitions[0]
        _check(found.error_code)
        return found.offset

    async def fetch(self, offset: int) -> Fetched:
        """Get batches with a read-committed Fetch request."""
        wanted = fetch_request.FetchPartition(
            0, current_leader_epoch=self.epoch, fetch_offset=offset, partition_max_bytes=READ_BYTES
        )
        request = fetch_request.FetchRequest(
            max_bytes=READ_BYTES,
            isolation_level=_READ_COMMITTED,
            topics=[fetch_request.FetchTopic(self.topic, self.topic_id, [wanted])],
        )
        version = (await self.peer.connect()).version(fetch_request.FetchRequest)
        if version >= REPLICA_STATE_FROM:
            request.replica_state = fetch_request.ReplicaState(DEBUG_CONSUMER, -1)
        else:
            request.replica_id = DEBUG_CONSUMER
        response = await self.peer.request(
            request, FetchResponse, timeout_ms=TIMEOUT_MS, version=version
        )
        _check(response.error_code)
        if not response.responses:
            raise KafkaError(ErrorCode.THROTTLING_QUOTA_EXCEEDED)
        found = response.responses[0].partitions[0]
        _check(found.error_code)
        aborted = [(t.first_offset, t.producer_id) for t in found.aborted_transactions or ()]
        stable = found.last_stable_offset
        return Fetched(found.records or b"", aborted, found.high_watermark, stable)


def _check(code: int) -> None:
    if code:
        raise KafkaError(ErrorCode(code))
