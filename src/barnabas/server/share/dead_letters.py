"""Writes dead-letter records for records that were rejected or ran out of attempts (KIP-1191).

A record stays in the state "archiving" until its dead-letter record is committed, however long that
takes. If the leader changes in between, the new leader writes the dead-letter record again. It can
therefore be duplicated, but not lost.
"""

import asyncio
from collections.abc import Sequence
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final

from barnabas.client.errors import ClientError, error_code
from barnabas.records.batch import crc_valid
from barnabas.records.builder import NewRecord, build_batch, split_points
from barnabas.records.errors import CorruptRecord, InflateLimit
from barnabas.records.record import Record, read_records
from barnabas.server.metadata.image.configs import TOPIC
from barnabas.server.replicas.append import append_own
from barnabas.server.replicas.batch_checks import INFLATED_BYTES
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.create_topics_request import (
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from barnabas.wire.messages.create_topics_response import CreateTopicsResponse
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from barnabas.wire.messages.produce_response import ProduceResponse

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.controller.channel import ControllerChannel
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.metadata.image.topics import Topic
    from barnabas.server.replicas.partition_table import Partitions
    from barnabas.server.replicas.peers import BrokerPeers
    from barnabas.server.share.partition import Acquired, SharePartition
    from barnabas.server.share.reading import LogReader
    from barnabas.server.share.runs import Run
    from barnabas.server.share.settings import DeliverySettings

HEADER_PREFIX: Final = "__dlq.errors."
ENABLED: Final = "errors.deadletterqueue.group.enable"
NAME_PREFIX: Final = "errors.deadletterqueue.topic.name.prefix"
AUTO_CREATE: Final = "errors.deadletterqueue.auto.create.topics.enable"
DEAD_LETTERS_PER_WRITE: Final = 500
READ_BYTES: Final = 256 * 1024
TIMEOUT_MS: Final = 10_000
REJECTED: Final = "Offset rejected by client."
EXHAUSTED: Final = "Offset delivery count exceeded the threshold."
_ERROR_HEADERS: Final = ("exception.class.name", "exception.message", "exception.stacktrace")
GONE: Final = " The record is no longer in its topic."


class _Commit:
    """Waits for a local append to be committed (`replicas.partition.Waiter`)."""

    def __init__(self, deadline_ms: int) -> None:
        self.deadline_ms = deadline_ms
        self.outcome: asyncio.Future[ErrorCode] = asyncio.get_running_loop().create_future()

    def reached(self, hosted: HostedPartition, error: ErrorCode) -> None:
        del hosted
        if not self.outcome.done():
            self.outcome.set_result(error)


class DeadLetterWriter:
    """Produces dead-letter records with acks=all, whichever broker leads the dead-letter topic."""

    def __init__(
        self,
        node: NodeContext,
        partitions: Partitions,
        peers: BrokerPeers,
        channel: ControllerChannel,
    ) -> None:
        self._node = node
        self._partitions = partitions
        self._peers = peers
        self._channel = channel
        self._decoding = asyncio.Lock()
        """Lets only one batch be decompressed at a time, which bounds the memory."""

    async def write(
        self,
        group_id: str,
        source: HostedPartition,
        reader: LogReader,
        ranges: Sequence[Acquired],
        partition: SharePartition,
    ) -> list[int]:
        """Write one batch of dead-letter records for the first offsets of `ranges`.

        Returns the offsets that it has covered. The caller repeats the call for the rest.

        Raises `KafkaError`, with a message that tells the operator what to do.
        """
        settings = partition.settings
        topic = await self._topic(settings.dead_letter_topic)
        waiting = (offset for first, last, _ in ranges for offset in range(first, last + 1))
        offsets = list(islice(waiting, DEAD_LETTERS_PER_WRITE))
        records: dict[int, Record] = {}
        if settings.copy_record:
            offsets, records = await self._read(source, reader, offsets)
        letter = partial(_letter, group_id, source, settings, self._node.checked_clock.wall_ms())
        letters = [letter(each, partition.run_at(each), records.get(each)) for each in offsets]
        overrides = self._node.image.configs.of(TOPIC, topic.name)
        limit = int(
            overrides.get("max.message.bytes") or self._node.config.get_int("message.max.bytes")
        )
        count = split_points(letters, limit)[1]
        index = source.index % len(topic.partitions)
        error = await self._produce(topic, index, build_batch(letters[:count]))
        if error is ErrorCode.MESSAGE_TOO_LARGE:
            raise KafkaError(error, f"raise max.message.bytes of {topic.name}")
        if error:
            raise KafkaError(error, f"{topic.name}-{index} did not take the write")
        return offsets[:count]

    async def _topic(self, name: str) -> Topic:
        """Return the dead-letter topic, after creating it if configured. Raises `KafkaError`.

        The topic must have the configured name prefix, and must be enabled for dead letters. The
        node writes with its own permissions, so without these checks a group config would be enough
        to write to any topic.
        """
        node = self._node
        prefix = str(node.config.value(NAME_PREFIX) or "")
        if name.startswith("__") or not name.startswith(prefix):
            text = f"the name {name} must start with {NAME_PREFIX}={prefix}, and not with __"
            raise KafkaError(ErrorCode.INVALID_CONFIG, text)
        if name not in node.image.topics.by_name and node.config.get_bool(AUTO_CREATE):
            wanted = CreatableTopic(name, -1, -1, configs=[CreatableTopicConfig(ENABLED, "true")])
            request = CreateTopicsRequest([wanted], validate_only=False)
            made = (await self._channel.send(request, CreateTopicsResponse)).topics[0]
            if made.error_code not in (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS):
                raise KafkaError(error_code(made.error_code), made.error_message)
            await node.published.until(lambda: name in node.image.topics.by_name, TIMEOUT_MS)
        topic = node.image.topics.by_name.get(name)
        if topic is None:
            raise KafkaError(
                ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"create {name} with {ENABLED}=true"
            )
        overrides = node.image.configs.of(TOPIC, name)
        if overrides.get(ENABLED, "").strip().lower() != "true":
            raise KafkaError(ErrorCode.INVALID_CONFIG, f"set {ENABLED}=true on {name}")
        if "compact" in overrides.get(
            "cleanup.policy", str(node.config.value("log.cleanup.policy"))
        ):
            text = f"set cleanup.policy=delete on {name}; compaction would remove dead letters"
            raise KafkaError(ErrorCode.INVALID_CONFIG, text)
        return topic

    async def _read(
        self, source: HostedPartition, reader: LogReader, offsets: list[int]
    ) -> tuple[list[int], dict[int, Record]]:
        """Read the original records for as many of the leading `offsets` as one read covers.

        Returns the covered offsets, and the records by offset. If a record is no longer in the log,
        its offset is covered but has no record.
        """
        log_start = source.log.earliest_offset
        if offsets[0] < log_start:
            return [each for each in offsets if each < log_start], {}
        upper = source.replica.high_watermark
        found = await reader.read(offsets[0], upper, READ_BYTES, at_least_one=True)
        if not found.batches:
            raise KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE, "the record cannot be read yet")
        records: dict[int, Record] = {}
        wanted, end, size = set(offsets), 0, 0
        for position, header in found.batches:
            end = header.next_offset
            if header.is_control or not any(header.base_offset <= each < end for each in offsets):
                continue
            with reader.reporting(header.base_offset):
                if not crc_valid(found.data, position, header.size):
                    raise CorruptRecord("a batch has a wrong checksum")
            for record in await self._decode(source, found.data, position):
                if record.offset in wanted:
                    records[record.offset] = record
                    size += len(record.key or b"") + len(record.value or b"")
            if size >= READ_BYTES:
                break
        return [each for each in offsets if each < end], records

    async def _decode(self, source: HostedPartition, data: bytes, position: int) -> list[Record]:
        limit = max(INFLATED_BYTES, source.config.max_message_bytes)
        try:
            async with self._decoding:
                return await self._node.executor.run(
                    partial(read_records, data, position, limit=limit)
                )
        except InflateLimit as error:
            text = (
                f"a batch inflates to over {limit} bytes; raise max.message.bytes of {source.topic}"
            )
            raise KafkaError(ErrorCode.MESSAGE_TOO_LARGE, text) from error
        except CorruptRecord as error:
            text = f"the producer sent a malformed batch ({error}); turn off copying to go on"
            raise KafkaError(ErrorCode.INVALID_RECORD, text) from error

    async def _produce(self, topic: Topic, index: int, batch: bytearray) -> ErrorCode:
        leader = topic.partitions[index].leader
        if leader < 0:
            return ErrorCode.LEADER_NOT_AVAILABLE
        if leader == self._node.node_id:
            return await self._append(topic.name, index, batch)
        data = TopicProduceData(topic.name, topic.id, [PartitionProduceData(index, batch)])
        request = ProduceRequest(None, -1, TIMEOUT_MS, [data])
        try:
            peer = self._peers.shared_peer(leader, "dead-letters")
            response = await peer.request(request, ProduceResponse, timeout_ms=2 * TIMEOUT_MS)
        except ClientError:
            return ErrorCode.NETWORK_EXCEPTION
        codes = [p.error_code for t in response.responses for p in t.partition_responses]
        return error_code(codes[0]) if codes else ErrorCode.UNKNOWN_SERVER_ERROR

    async def _append(self, name: str, index: int, batch: bytearray) -> ErrorCode:
        hosted = await self._partitions.open(name, index)
        if isinstance(hosted, ErrorCode):
            return hosted
        if hosted.config.events_partitions:
            return ErrorCode.INVALID_RECORD  # as from a Produce to another broker
        if hosted.log.volume.usable < hosted.log.volume.reserve:
            # Dead letters must not use the free disk space that is reserved for the node's internal
            # records.
            return ErrorCode.KAFKA_STORAGE_ERROR
        appended = append_own(hosted, batch)
        if appended.error:
            return appended.error
        commit = _Commit(self._node.clock.monotonic_ms() + TIMEOUT_MS)
        hosted.wait_committed(appended.end_offset, commit)
        return await commit.outcome


def _letter(
    group_id: str,
    source: HostedPartition,
    settings: DeliverySettings,
    now_ms: int,
    offset: int,
    run: Run,
    record: Record | None,
) -> NewRecord:
    """Build the dead-letter record for one offset.

    It has Kafka's dead-letter headers. If the client reported an error with its acknowledgement,
    that is added under the header names that `Consumer.process` uses.
    """
    message = EXHAUSTED if run.attempts >= settings.delivery_limit else REJECTED
    reason = {
        "topic": source.topic,
        "partition": source.index,
        "offset": offset,
        "group": group_id,
        "delivery.count": run.deliveries,
        "message": message + GONE if settings.copy_record and record is None else message,
    }
    if run.excused:
        reason["attempts"] = run.attempts
    if run.error:
        parts = zip(_ERROR_HEADERS, run.error.decode(errors="ignore").split("\0", 2), strict=False)
        reason.update((name, text) for name, text in parts if text)
    kept = []
    if record is not None and settings.copy_headers:
        kept = [each for each in record.headers if not each[0].startswith(HEADER_PREFIX)]
        reason["timestamp"] = record.timestamp
    headers = (
        *kept,
        *((HEADER_PREFIX + name, str(text).encode()) for name, text in reason.items()),
    )
    key, value = (None, None) if record is None else (record.key, record.value)
    return key, value, now_ms, headers
