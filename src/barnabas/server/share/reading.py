"""Reads a partition's batches from disk or tiered storage, for delivery or for dead letters."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, NamedTuple

from barnabas.records.batch import BatchHeader, iter_batches
from barnabas.records.errors import CorruptRecord
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.read import ColdRead, read
from barnabas.server.log.timestamps import by_timestamp, run_search
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.ports import Executor
    from barnabas.server.coordinators.parts import ShardLogs
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.log.txn_index import AbortedTxn
    from barnabas.server.tiers.service import TieredStorage


class Slice(NamedTuple):
    """The result of one read: the bytes, and the position and header of each complete batch in
    them.
    """

    data: bytes
    batches: list[tuple[int, BatchHeader]]
    aborted: list[AbortedTxn]

    def is_deliverable(self, header: BatchHeader) -> bool:
        """Whether a batch has records for applications: it is not a marker, empty or aborted."""
        if header.is_control or not header.records_count:
            return False
        return not header.is_transactional or not any(
            each.producer_id == header.producer_id
            and each.first_offset <= header.base_offset <= each.last_offset
            for each in self.aborted
        )


class LogReader:
    """Reads one partition, and reports damage and failing disks as Fetch does."""

    def __init__(
        self,
        hosted: HostedPartition,
        logs: ShardLogs,
        executor: Executor,
        tiers: TieredStorage | None,
    ) -> None:
        self._tiers = tiers
        self._hosted = hosted
        self._logs = logs
        self._executor = executor

    async def read(
        self, offset: int, upper: int, max_bytes: int, *, at_least_one: bool, aborted: bool = False
    ) -> Slice:
        """Read batches from `offset` up to `upper`, like `read` in `log/read.py`.

        This waits only if the data is not in the page cache. For records in tiered storage the
        result is empty until they have been downloaded. When the download ends, the partition
        notifies the readers that wait on it. Raises `KafkaError`.
        """
        log = self._hosted.log
        with self.reporting(offset):
            options = {"at_least_one": at_least_one, "aborted": aborted}
            if log.earliest_offset <= offset < log.log_start_offset:
                tiers = self._remote()
                remote = tiers.of(self._hosted)
                found = tiers.reader.read(remote, offset, max_bytes, upper, **options)
            else:
                found = read(log, offset, max_bytes, upper, **options)
            if found is None:
                return Slice(b"", [], [])
            if isinstance(found, ColdRead):
                found = await found.run(self._executor)
            return Slice(found.data, list(iter_batches(found.data)), found.aborted or [])

    async def offset_at(self, timestamp: int) -> int | None:
        """The first offset with this timestamp or a later one. Raises `KafkaError`."""
        log = self._hosted.log
        # Search the local log first. If a segment is deleted from the disk meanwhile, the remote
        # search that follows still covers it.
        with self.reporting(log.log_start_offset):
            found = await run_search(log, self._executor, lambda: by_timestamp(log, timestamp))
        if log.earliest_offset < log.log_start_offset:
            found = await self._remote().search(self._hosted, timestamp, 0, largest=False) or found
        return None if found is None else found.offset

    def _remote(self) -> TieredStorage:
        if self._tiers is None:
            text = "The records are in tiered storage, which is off on this broker."
            raise KafkaError(ErrorCode.KAFKA_STORAGE_ERROR, text)
        return self._tiers

    @contextmanager
    def reporting(self, offset: int) -> Iterator[None]:
        """Report a failure to read at `offset` to the broker, and raise it as a `KafkaError`."""
        try:
            yield
        except (LogDamaged, CorruptRecord) as failure:
            self._logs.on_damage(self._hosted.log, offset)
            raise KafkaError(ErrorCode.CORRUPT_MESSAGE, str(failure)) from failure
        except OSError as failure:
            self._logs.on_failure(self._hosted, failure)
            raise KafkaError(ErrorCode.KAFKA_STORAGE_ERROR) from failure
