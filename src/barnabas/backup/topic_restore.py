"""Restores one topic into a running cluster, through the protocol.

A broker assigns offsets consecutively, so a record gets its old offset only if all earlier offsets
are used up. The restore uses them up in two ways:

- Offsets below the log start are filled with empty records (*filler*), which are then deleted.
- Later offsets that have no committed record are filled with abort markers, which no consumer sees.

An event store has a batch for each append, so its batches are joined, to share requests and syncs.

The offset of each append is checked, in case another producer has written to the partition.
"""

from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import groupby
from typing import Final, NamedTuple

from barnabas.admin import (
    AlterOp,
    ConfigChange,
    ConfigResource,
    NewTopic,
    ResourceType,
)
from barnabas.backup.manifest import (
    NO_RETENTION,
    BackupError,
    Manifest,
    PartitionBackup,
    TopicBackup,
)
from barnabas.backup.pauses import LINEAGE_CONFIGS
from barnabas.backup.repository import Repository
from barnabas.backup.restored_log import Gap, restored_chunks
from barnabas.backup.source import INFLATE_LIMIT, PartitionReader, marker_kind
from barnabas.client.admin.api import Admin
from barnabas.client.cluster import Cluster
from barnabas.client.compacted_topic import Entry, ensure_topic
from barnabas.client.errors import broker_error, only
from barnabas.records import batch
from barnabas.records.batch import BatchHeader, iter_batches, read_header
from barnabas.records.builder import NewRecord, build_batch, record_size_bound
from barnabas.records.compression import Codec
from barnabas.records.control import ControlType
from barnabas.records.record import read_records
from barnabas.wire import events
from barnabas.wire.lineage import LINEAGE_TOPIC
from barnabas.wire.messages.init_producer_id_request import InitProducerIdRequest
from barnabas.wire.messages.init_producer_id_response import InitProducerIdResponse
from barnabas.wire.messages.metadata_request import MetadataRequest, MetadataRequestTopic
from barnabas.wire.messages.metadata_response import MetadataResponse
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from barnabas.wire.messages.produce_response import ProduceResponse
from barnabas.wire.messages.write_txn_markers_request import (
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
)
from barnabas.wire.messages.write_txn_markers_response import WriteTxnMarkersResponse
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.primitives import Buffer

OnGap = Callable[[TopicPartition, Gap], None]

MAX_MARKERS: Final = 5_000_000
"""The most abort markers that a restore writes to fill one partition. Each takes 78 bytes."""
MAX_FILLER: Final = 5_000_000_000
MARKERS_AT_ONCE: Final = 1000
FILLER_AT_ONCE: Final = 50_000
JOINED_BYTES: Final = 256 * 1024
_UNBOUNDED: Final = str(2**63 - 1)
_WHILE_LOADING: Final = {
    **NO_RETENTION,
    "cleanup.policy": "delete",
    "compression.type": "producer",
    "max.message.bytes": str(batch.MAX_INT32),
    "message.timestamp.type": "CreateTime",
    "message.timestamp.before.max.ms": _UNBOUNDED,
    "message.timestamp.after.max.ms": _UNBOUNDED,
    "segment.bytes": str(1 << 30),
}


class TopicPlan(NamedTuple):
    """Says which `topic` of a backup to restore, and with which name and settings.

    With `renumber`, the records get consecutive offsets from 0. With `on_gap`, damaged objects are
    reported to that function and skipped.
    """

    topic: TopicBackup
    name: str
    replication_factor: int
    configs: Mapping[str, str]
    renumber: bool = False
    on_gap: OnGap | None = None

    @property
    def keeps_progress(self) -> bool:
        """Whether the topic keeps its name and offsets, so that groups' offsets stay valid."""
        return self.name == self.topic.name and not self.renumber

    @property
    def is_store(self) -> bool:
        """Whether the topic becomes an event store."""
        return int(self.configs.get(events.CONFIG, 0)) > 0


async def check_plan(admin: Admin, manifest: Manifest, plan: TopicPlan) -> None:
    """Check that the topic can be restored. Raises `BackupError` or `AdminError` if it cannot."""
    if plan.is_store and not plan.renumber and any(each.start for each in plan.topic.partitions):
        raise BackupError(
            f"{plan.name} does not begin at offset 0, as a store must. Add --renumber."
        )
    new = NewTopic(plan.name, len(plan.topic.partitions), plan.replication_factor, plan.configs)
    await admin.create_topics([new], validate_only=True)
    if plan.keeps_progress:
        await _need_stopped_groups(admin, manifest, plan.name)


async def restore_topic(
    cluster: Cluster,
    repository: Repository,
    manifest: Manifest,
    plan: TopicPlan,
    progress: Callable[[int], None],
) -> bytes:
    """Create the topic and fill it. Returns its id.

    The backup is read and verified before the topic is created. Raises `BackupError`,
    `DamagedObject`, `OSError` and the client's errors.
    """
    admin, source, partitions = Admin.over(cluster), PartitionReader(cluster), plan.topic.partitions
    logs = [
        _Log(
            cluster,
            repository,
            each,
            manifest.time_ms,
            None if plan.on_gap is None else partial(plan.on_gap, (plan.topic.name, index)),
        )
        for index, each in enumerate(partitions)
    ]
    for index, log in enumerate(logs):
        await log.survey(progress)
        if not plan.renumber and (log.gaps > MAX_MARKERS or log.partition.start > MAX_FILLER):
            raise BackupError(
                f"{plan.topic.name}-{index} has too many offsets without a record to keep its "
                "offsets in a running cluster. Add --renumber, or restore a node with --data."
            )
    # Check again, because reading the whole backup may have taken a long time.
    await check_plan(admin, manifest, plan)
    # These configs would make the topic refuse the records.
    later = [n for n in plan.configs if n.endswith(".schema.validation") or n == events.CONFIG]
    configs = {name: value for name, value in plan.configs.items() if name not in later}
    loading = NewTopic(plan.name, len(logs), plan.replication_factor, configs | _WHILE_LOADING)
    source.topic_ids[plan.name] = (await admin.create_topics([loading]))[plan.name].id
    try:
        await _until_visible(cluster, plan.name)
        producer_ids = await _producer_id(cluster), await _producer_id(cluster)
        for index, log in enumerate(logs):
            writer = _Writer(source, (plan.name, index), *producer_ids)
            await _fill(admin, writer, log, plan, progress)
        changes = [
            ConfigChange(name, AlterOp.SET, plan.configs[name])
            if name in plan.configs
            else ConfigChange(name, AlterOp.DELETE)
            for name in (*_WHILE_LOADING, *later)
        ]
        await admin.incremental_alter_configs(
            {ConfigResource(ResourceType.TOPIC, plan.name): changes}
        )
    except BaseException as error:
        error.add_note(f"Topic {plan.name} is incomplete. Delete it before you try again.")
        raise
    return source.topic_ids[plan.name]


async def write_entries(
    cluster: Cluster,
    entries: Sequence[Entry],
    topic: str = LINEAGE_TOPIC,
    configs: Mapping[str, str] = LINEAGE_CONFIGS,
) -> None:
    """Append `entries` to a topic: by default to the lineage, which records restores (`pauses.py`).

    The topic is created if needed. Raises `UnusableTopic` and the client's errors.
    """
    await ensure_topic(Admin.over(cluster), topic, 1, None, configs)
    await _until_visible(cluster, topic)
    source, now_ms = PartitionReader(cluster), cluster.ports.clock.wall_ms()
    source.topic_ids[topic] = cluster.metadata.topic_id(topic)
    for at in range(0, len(entries), 1000):
        records = [(*each, now_ms, ()) for each in entries[at : at + 1000]]
        await _produce(source, (topic, 0), build_batch(records))


async def _produce(source: PartitionReader, name: TopicPartition, records: Buffer) -> int:
    """Append a batch, and return its offset."""
    (topic, index), cluster = name, source.cluster
    topic_id = source.topic_ids[topic]
    request = ProduceRequest(
        acks=-1,
        timeout_ms=cluster.config.request_timeout_ms,
        topic_data=[TopicProduceData(topic, topic_id, [PartitionProduceData(index, records)])],
    )

    async def attempt() -> int:
        node = await cluster.leader(topic, index)
        response = await cluster.ask(request, ProduceResponse, node=node)
        result = only(only(response.responses, "Produce").partition_responses, "Produce")
        if result.error_code:
            raise broker_error(result.error_code, f"{topic}-{index}", "Write")
        return result.base_offset

    return await source.retrying(attempt, [topic])


async def _need_stopped_groups(admin: Admin, manifest: Manifest, topic: str) -> None:
    """Raise `BackupError` if a group that read `topic` has members.

    A running group would read the filler and all records again, and its old offsets could not be
    set.
    """
    readers = {each.group for each in manifest.offsets if each.topic == topic}
    readers |= {each.group for each in manifest.shares if each.topic == topic}
    listed = await admin.list_groups() if readers else {}
    running = [
        name
        for name, group in sorted(listed.items())
        if name in readers and group.state not in ("Empty", "Dead", "")
    ]
    if running:
        raise BackupError(
            f"These groups read {topic} and have members: {', '.join(running)}. Stop them, so that "
            "they resume at their restored offsets, or choose another name with --as."
        )


async def _until_visible(cluster: Cluster, topic: str) -> None:
    """Wait until every broker knows the new topic, so that none reports it as deleted."""
    request = MetadataRequest([MetadataRequestTopic(name=topic)], allow_auto_topic_creation=False)

    async def attempt() -> None:
        await cluster.refresh([topic])
        for node in list(cluster.metadata.nodes):
            response = await cluster.ask(request, MetadataResponse, node=node)
            if code := only(response.topics, "Metadata").error_code:
                raise broker_error(code, f"topic {topic}")
        await cluster.refresh([topic])

    await cluster.retrying(attempt)


async def _producer_id(cluster: Cluster) -> int:
    async def attempt() -> int:
        response = await cluster.ask(InitProducerIdRequest(None, 60_000), InitProducerIdResponse)
        if response.error_code:
            raise broker_error(response.error_code, "a producer id")
        return response.producer_id

    return await cluster.retrying(attempt)


class _Log:
    """Reads the committed records from one partition's backup."""

    def __init__(
        self,
        cluster: Cluster,
        repository: Repository,
        partition: PartitionBackup,
        time_ms: int,
        on_gap: Callable[[Gap], None] | None,
    ) -> None:
        self._executor, self._on_gap = cluster.ports.executor, on_gap
        self._repository, self.partition, self.time_ms = repository, partition, time_ms
        self._aborted: set[int] = set()
        """The first offset of each aborted transaction."""
        self.gaps = 0
        """The approximate number of offsets that have no committed record."""

    async def survey(self, progress: Callable[[int], None]) -> None:
        """Read everything once, to find the aborted transactions and count the gaps."""
        pending: dict[int, tuple[int, int]] = {}
        self.gaps = self.partition.end - self.partition.start
        async for data, at, header in self._batches(progress):
            producer = header.producer_id
            if not header.is_control:
                self.gaps -= header.records_count
                if header.is_transactional:
                    first, count = pending.get(producer, (header.base_offset, 0))
                    pending[producer] = (first, count + header.records_count)
            elif (kind := marker_kind(data, at)) is not None and producer in pending:
                first, count = pending.pop(producer)
                if kind is ControlType.ABORT:
                    self._aborted.add(first)
                    self.gaps += count

    async def committed(self, progress: Callable[[int], None]) -> AsyncIterator[Buffer]:
        """Yield the committed records from the log start on, in batches of consecutive offsets.

        Call `survey` first.
        """
        aborting: set[int] = set()
        async for data, at, header in self._batches(progress):
            if header.base_offset in self._aborted:
                aborting.add(header.producer_id)
            if header.is_control:
                if marker_kind(data, at) is not None:
                    aborting.discard(header.producer_id)
            elif not (header.is_transactional and header.producer_id in aborting):
                for each in _dense(data[at : at + header.size], header, self.partition.start):
                    yield each

    async def _batches(
        self, progress: Callable[[int], None]
    ) -> AsyncIterator[tuple[bytes, int, BatchHeader]]:
        chunks = restored_chunks(self._repository, self.partition, self.time_ms, self._on_gap)
        while chunk := await self._executor.run(lambda: next(chunks, None)):
            for at, header in iter_batches(chunk.data):
                yield chunk.data, at, header
            progress(len(chunk.data))


def _dense(data: bytes, header: BatchHeader, start: int) -> Iterator[Buffer]:
    """Yield the records of a stored batch from `start` on, in batches that a producer could send.

    The batch is used unchanged if possible. Otherwise a new batch is built for each run of
    consecutive offsets.
    """
    whole = header.records_count == header.last_offset_delta + 1 and header.base_offset >= start
    if whole and not header.log_append_time and not header.has_delete_horizon:
        yield data
        return
    records = [each for each in read_records(data, limit=INFLATE_LIMIT) if each.offset >= start]
    for _, pairs in groupby(enumerate(records), lambda pair: pair[1].offset - pair[0]):
        run = [record for _, record in pairs]
        yield build_batch(
            [(each.key, each.value, each.timestamp, each.headers) for each in run],
            base_offset=run[0].offset,
            codec=header.codec,
        )


async def _joined(batches: AsyncIterator[Buffer], most: int) -> AsyncIterator[Buffer]:
    """Join adjacent batches into uncompressed ones of up to `most` bytes. None is split."""
    records: list[NewRecord] = []
    start = size = 0
    async for data in batches:
        new = read_records(data, limit=INFLATE_LIMIT) if len(data) < most else []
        more = sum(record_size_bound(each.key, each.value, each.headers) for each in new) or most
        if records and (size + more > most or new[0].offset != start + len(records)):
            yield build_batch(records, base_offset=start)
            records = []
        if batch.HEADER_SIZE + more > most:
            yield data
            continue
        if not records:
            start, size = new[0].offset, batch.HEADER_SIZE
        records += ((each.key, each.value, each.timestamp, each.headers) for each in new)
        size += more
    if records:
        yield build_batch(records, base_offset=start)


async def _fill(
    admin: Admin, writer: _Writer, log: _Log, plan: TopicPlan, progress: Callable[[int], None]
) -> None:
    """Write one partition: first the filler, then the records, with abort markers in the gaps."""
    renumber, batches = plan.renumber, log.committed(progress)
    if plan.is_store:
        most = int(plan.configs.get("max.message.bytes", JOINED_BYTES))
        batches = _joined(batches, min(most, JOINED_BYTES))
    start = 0 if renumber else log.partition.start
    filler: Buffer = b""
    while count := min(start - writer.end, FILLER_AT_ONCE):
        if not filler or count < FILLER_AT_ONCE:
            filler = build_batch([(None, None, log.time_ms, ())] * count, codec=Codec.ZSTD)
        await writer.append(filler)
    if start:
        await admin.delete_records({writer.name: start})
    async for data in batches:
        if not renumber:
            await writer.skip_to(read_header(data).base_offset)
        await writer.append(data)
    if not renumber:
        await writer.skip_to(log.partition.end)


class _Writer:
    """The only writer of a new partition. `end` is the offset that its next append must get."""

    def __init__(
        self,
        source: PartitionReader,
        name: TopicPartition,
        producer_id: int,
        marker_producer_id: int,
    ) -> None:
        self._source, self._cluster, self.name = source, source.cluster, name
        self._producer_id, self._marker_producer_id = producer_id, marker_producer_id
        self._sequence = 0
        self.end = 0

    async def append(self, data: Buffer) -> None:
        """Append a batch once, as an idempotent producer."""
        header = read_header(data)
        own = header._replace(
            base_offset=0,
            leader_epoch=batch.NO_LEADER_EPOCH,
            attributes=header.codec,
            producer_id=self._producer_id,
            producer_epoch=0,
            base_sequence=self._sequence,
        )
        records = bytearray(data)
        batch.HEADER.pack_into(records, 0, *own)
        batch.write_crc(records, 0, len(records))
        self._expect(await _produce(self._source, self.name, records), self.end)
        self.end += header.records_count
        self._sequence = batch.add_to_sequence(self._sequence, header.records_count)

    async def skip_to(self, offset: int) -> None:
        """Use up the offsets below `offset` with abort markers."""
        (topic, index), cluster = self.name, self._cluster
        place = [WritableTxnMarkerTopic(topic, [index])]
        marker = WritableTxnMarker(self._marker_producer_id, 0, False, place, 0)

        async def attempt() -> None:
            # Markers are not idempotent, so the log's end says how many are still needed.
            self.end = (await self._source.offsets([self.name]))[self.name]
            request = WriteTxnMarkersRequest([marker] * min(offset - self.end, MARKERS_AT_ONCE))
            if request.markers:
                node = await cluster.leader(topic, index)
                response = await cluster.ask(request, WriteTxnMarkersResponse, node=node)
                for result in (p for m in response.markers for t in m.topics for p in t.partitions):
                    if result.error_code:
                        raise broker_error(result.error_code, f"a marker in {topic}-{index}")

        while self.end < offset:
            await self._source.retrying(attempt, [topic])
        self._expect(self.end, offset)

    def _expect(self, found: int, wanted: int) -> None:
        if found != wanted:
            raise BackupError(
                f"{self.name[0]}-{self.name[1]} is at offset {found} instead of {wanted}. Another "
                "producer wrote to it, or a leader failed. Stop its producers during the restore."
            )
