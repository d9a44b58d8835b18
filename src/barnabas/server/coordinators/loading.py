"""Loads a shard by replaying its partition, a few milliseconds at a time.

A *shard* is a coordinator's state machine for one partition of its internal topic. A load runs in
the scheduler's time slices, so that a large partition does not block the event loop.
"""

from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.records.batch import BatchHeader, crc_valid, iter_batches
from barnabas.records.control import ControlType, parse_control_key
from barnabas.records.errors import CorruptRecord
from barnabas.records.record import Columns, iter_columns, read_payload, record_times
from barnabas.server.coordinators.core.effects import BulkShard, Origin, Rows
from barnabas.server.coordinators.core.framing import DamagedRecord, RecordTypes, decode_record
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.read import ColdRead, read
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.ports import Buffer, Clock, Executor
    from barnabas.server.coordinators.core.effects import Shard
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.scheduling.scheduler import SlicedJob

log = get_logger("barnabas.server")

READ_BYTES: Final = 1 << 18
#: How many records are replayed between checks whether the time slice is over. They take about 0.2
#: ms.
RECORDS_AT_ONCE: Final = 50
#: The maximum decompressed size of one batch.
INFLATED_BYTES: Final = 32 << 20
#: A compressed batch above this size is decompressed in a thread, not on the event loop.
INFLATE_HERE_BYTES: Final = 4 << 10


class LoadPorts(NamedTuple):
    """The node's services that a load uses."""

    executor: Executor
    clock: Clock


class DamagedAt(LogDamaged):
    """Raised when the partition cannot be read from `offset` on, so its shard would lack records."""

    def __init__(self, offset: int, reason: str) -> None:
        super().__init__(f"at offset {offset}: {reason}")
        self.offset = offset


async def load_shard(
    hosted: HostedPartition, shard: Shard, types: RecordTypes, ports: LoadPorts, job: SlicedJob
) -> int:
    """Replay the entire partition into `shard`, and return the number of records.

    Records that are intact but cannot be decoded are skipped with a warning, as in Kafka. Raises
    `DamagedAt` if the log is damaged, `KafkaError` if this node stops serving the partition, and
    `OSError`.
    """
    return await _Load(hosted, shard, types, ports, job).run()


class _Load:
    """The state of one `load_shard` call, which runs in the time slices of `job`."""

    def __init__(
        self,
        hosted: HostedPartition,
        shard: Shard,
        types: RecordTypes,
        ports: LoadPorts,
        job: SlicedJob,
    ) -> None:
        self._hosted = hosted
        self._topic = str(hosted.topic)
        self._shard = shard
        self._bulk = shard if isinstance(shard, BulkShard) else None
        self._types = types
        self._ports = ports
        self._job = job

    async def run(self) -> int:
        """Replay all batches, and return the number of records."""
        source = self._hosted.log
        offset, done = source.log_start_offset, 0
        if offset < source.end_offset:
            await self._job.next_slice()
        while offset < source.end_offset:
            if self._hosted.error():
                raise KafkaError(self._hosted.error())
            if source.written_offset < source.end_offset:
                # A transaction marker was just appended and cannot be read until it is written.
                # Wait for that.
                await self._ports.clock.sleep(1)
                await self._job.next_slice()
                continue
            begun = offset
            try:
                data = await self._read(offset)
                for position, header in iter_batches(data):
                    if not crc_valid(data, position, header.size):
                        raise CorruptRecord("a batch has a wrong checksum")
                    overlaps = offset > begun and header.base_offset < offset
                    if overlaps or header.next_offset > source.end_offset:
                        raise CorruptRecord("a batch has a wrong offset")
                    if header.next_offset > offset:
                        done += await self._batch(data, position, header)
                        offset = header.next_offset
            except (CorruptRecord, LogDamaged) as error:
                raise DamagedAt(offset, str(error)) from error
            if offset == begun:
                break  # compaction removed all records between here and the end offset
        return done

    async def _read(self, offset: int) -> Buffer:
        source = self._hosted.log
        found = read(source, offset, READ_BYTES, source.written_offset, at_least_one=True)
        if isinstance(found, ColdRead):
            found = await found.run(self._ports.executor)
            await self._job.next_slice()
        return found.data

    async def _batch(self, data: Buffer, position: int, header: BatchHeader) -> int:
        """Replay a batch, and return its number of records. A damaged batch is skipped entirely."""
        pieces = []
        try:
            for columns in iter_columns(
                await self._payload(data, position, header), header.records_count, RECORDS_AT_ONCE
            ):
                pieces.append(columns)
                if self._job.expired():
                    await self._job.next_slice()
        except CorruptRecord as error:
            log.warning("%s: a batch at %d is left out: %s", self._topic, header.base_offset, error)
            return 0
        for columns in pieces:
            self._replay_piece(header, columns)
            if self._job.expired():
                await self._job.next_slice()
        return sum(len(columns.keys) for columns in pieces)

    async def _payload(self, data: Buffer, position: int, header: BatchHeader) -> bytes:
        """The decompressed records of a batch. Raises `CorruptRecord`."""
        work = partial(read_payload, data, position, header, limit=INFLATED_BYTES)
        if header.codec == 0 or header.size <= INFLATE_HERE_BYTES:
            return work()
        payload = await self._ports.executor.run(work)
        await self._job.next_slice()
        return payload

    def _replay_piece(self, header: BatchHeader, columns: Columns) -> None:
        base = header.base_offset
        rows = Rows(
            columns.keys,
            columns.values,
            [base + delta for delta in columns.offset_deltas],
            record_times(header, columns),
        )
        bulk = None if header.is_control or header.is_transactional else self._bulk
        at, count = 0, len(rows.keys)
        while at < count:
            if bulk is not None:
                at = bulk.replay_rows(rows, at)
                if at == count:
                    return
            self._replay(header, rows, at)
            at += 1

    def _replay(self, header: BatchHeader, rows: Rows, at: int) -> None:
        shard, offset, key = self._shard, rows.offsets[at], rows.keys[at]
        try:
            if header.is_control:
                kind = parse_control_key(key)
                if kind in (ControlType.ABORT, ControlType.COMMIT):
                    commit = kind == ControlType.COMMIT
                    shard.replay_marker(header.producer_id, header.producer_epoch, commit=commit)
                return
            decoded = decode_record(self._types, key, rows.values[at])
            if decoded is None:
                log.warning("%s: the record at %d is of a later release", self._topic, offset)
                return
            producer_id = header.producer_id if header.is_transactional else -1
            origin = Origin(offset, rows.timestamps[at], producer_id, header.producer_epoch)
            shard.replay(decoded, origin)
        except (DamagedRecord, CorruptRecord) as error:
            log.warning("%s: the record at %d is left out: %s", self._topic, offset, error)


def client_error(error: ErrorCode) -> ErrorCode:
    """Translate an error of the coordinator's partition into the error that the client gets."""
    return _CLIENT_ERRORS.get(error, error)


_CLIENT_ERRORS: Final = {
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_ENOUGH_REPLICAS: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.REQUEST_TIMED_OUT: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_LEADER_OR_FOLLOWER: ErrorCode.NOT_COORDINATOR,
    ErrorCode.KAFKA_STORAGE_ERROR: ErrorCode.NOT_COORDINATOR,
    ErrorCode.MESSAGE_TOO_LARGE: ErrorCode.UNKNOWN_SERVER_ERROR,
    ErrorCode.RECORD_LIST_TOO_LARGE: ErrorCode.UNKNOWN_SERVER_ERROR,
}
