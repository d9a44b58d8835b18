"""`PeerReader`: reads a partition's committed batches from its other replicas, leader or not.

It fetches with Kafka's debugging replica id, which Apache Kafka's brokers serve too. Every batch is
verified. It must have a valid checksum, and the leader epoch that the local log has for its offset.

The local log may not know of epochs that began inside a damaged range. In such a range, any epoch
up to the next known one is accepted.
"""

from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.client.errors import ClientError
from barnabas.records.batch import crc_valid, iter_batches
from barnabas.records.errors import CorruptRecord
from barnabas.server.datapath.replicas.fetch_sessions import DEBUG_CONSUMER, REPLICA_STATE_FROM
from barnabas.server.log.damage import IntactBatch
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.fetch_request import (
    FetchPartition,
    FetchRequest,
    FetchTopic,
    ReplicaState,
)
from barnabas.wire.messages.fetch_response import FetchResponse

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.log.log import Log
    from barnabas.server.replicas.peers import BrokerPeers

FETCH_BYTES: Final = 1 << 20
TIMEOUT_MS: Final = 10_000
#: Errors that show that a replica is running but does not have the offsets.
_LACKS: Final = (ErrorCode.CORRUPT_MESSAGE, ErrorCode.OFFSET_OUT_OF_RANGE)


class Copied(NamedTuple):
    """The result of a read: all batches from the requested offset up to `end`.

    `source` is the broker that sent them.
    """

    batches: list[IntactBatch]
    end: int
    source: int


class PeerReader:
    """Reads from the other replicas during one repair attempt.

    A broker that fails to respond is not tried again. With `any_epoch`, the batches' leader epochs
    are not compared with the local log's.
    """

    def __init__(
        self, node: NodeContext, peers: BrokerPeers, log: Log, *, any_epoch: bool = False
    ) -> None:
        self._any_epoch = any_epoch
        self._node = node
        self._peers = peers
        self._log = log
        self._compacted = "compact" in log.config.cleanup_policy
        known = node.image.topics.partition(log.topic, log.partition)
        self._others: list[int] = []
        if known is not None:
            ranked = dict.fromkeys((known.leader, *known.isr, *known.replicas))
            self._others = [r for r in ranked if r in known.replicas and r != node.node_id]
        #: Replicas that are down or sent no usable response. They may still have the missing
        #: batches.
        self.away = {r for r in self._others if not node.image.cluster.active(r)}

    async def read(self, offset: int, stop: int) -> Copied | None:
        """Read some batches from `offset` on, all below `stop`; None if no replica has them.

        On a topic without compaction, a gap in a replica's offsets may mean that it has lost
        records too. So a gap is accepted only if all other replicas have one there.
        """
        gaps: list[Copied] = []
        for broker_id in self._others:
            batches = [] if broker_id in self.away else await self._fetch(broker_id, offset)
            if not batches:
                continue
            below = [batch for batch in batches if batch.last < stop]
            if len(below) < len(batches) and batches[len(below)].base < stop:
                continue  # one of its batches spans `stop`, so its history differs from ours
            copied = Copied(below, below[-1].last + 1 if below else stop, broker_id)
            if self._compacted or batches[0].base <= offset:
                return copied
            gaps.append(copied)
        agreed = gaps and len(gaps) == len(self._others)
        return min(gaps, key=lambda c: c.batches[0].base if c.batches else stop) if agreed else None

    async def _fetch(self, broker_id: int, offset: int) -> list[IntactBatch]:
        log = self._log
        topic = self._node.image.topics.by_name.get(log.topic)
        if topic is None:
            return []
        wanted = FetchPartition(log.partition, fetch_offset=offset, partition_max_bytes=FETCH_BYTES)
        request = FetchRequest(
            max_bytes=FETCH_BYTES, topics=[FetchTopic(log.topic, topic.id, [wanted])]
        )
        try:
            connection = await self._peers.shared_peer(broker_id, "repair").connect()
            version = connection.version(FetchRequest)
            if version >= REPLICA_STATE_FROM:
                request.replica_state = ReplicaState(DEBUG_CONSUMER, -1)
            else:
                request.replica_id = DEBUG_CONSUMER
            response = await connection.request(
                request, FetchResponse, timeout_ms=TIMEOUT_MS, version=version
            )
        except ClientError, KafkaError:
            self.away.add(broker_id)
            return []
        data = next((each for found in response.responses for each in found.partitions), None)
        if data is None or (data.error_code and data.error_code not in _LACKS):
            self.away.add(broker_id)
            return []
        if log.config.remote_storage and not data.records and offset < data.high_watermark:
            self.away.add(broker_id)  # that broker is still waiting for the object store
        return self._verified(memoryview(data.records or b""), offset)

    def _latest(self, offset: int) -> int:
        """The highest leader epoch that the batch at `offset` can have."""
        log = self._log
        ends = (each.end for each in log.integrity.damage if each.start <= offset < each.end)
        return log.epochs.epoch_for_offset(max(ends, default=offset))

    def _verified(self, view: memoryview, offset: int) -> list[IntactBatch]:
        """The verified batches at the start of `view`.

        The list ends before the first invalid batch, and before a gap if the topic is not
        compacted.
        """
        log = self._log
        found: list[IntactBatch] = []
        try:
            for position, header in iter_batches(view):
                base, last, size = header.base_offset, header.last_offset, header.size
                expected = log.epochs.epoch_for_offset(base)
                latest = log.latest_epoch if self._compacted or expected < 0 else self._latest(base)
                # A batch may begin below the requested offset only at the start of the log.
                lowest = log.bases[0] if offset == log.log_start_offset and not found else offset
                if (
                    not (lowest <= base <= last and last >= offset)
                    or (found and base > offset and not self._compacted)
                    or not (self._any_epoch or expected <= header.leader_epoch <= latest)
                    or not crc_valid(view, position, size)
                ):
                    break
                found.append(IntactBatch(base, last, view[position : position + size]))
                offset = last + 1
        except CorruptRecord:
            pass  # keep the batches so far; a later read fetches the rest
        return found
