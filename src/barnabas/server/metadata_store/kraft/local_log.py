"""`LocalLog`: this node's copy of the metadata log, with its snapshots and its voter history.

It has its own log writer, file pool and executor, so that a metadata commit never queues behind the
syncs of partition data.
"""

import asyncio
from collections.abc import Callable

from barnabas.ports import Buffer, Executor, Ports, Timer
from barnabas.records.batch import BatchHeader
from barnabas.server.datapath.log.access import Work
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.log.writer import LogWriter
from barnabas.server.log.errors import BrokenInvariant, StorageError
from barnabas.server.log.flush import Flush, run_flushes
from barnabas.server.log.truncation import restart_at, truncate_to
from barnabas.server.metadata_store.kraft.membership import Membership
from barnabas.server.metadata_store.kraft.metadata_files import (
    BOOTSTRAP_SNAPSHOT,
    remove_snapshots,
    write_committed_offset,
    write_snapshot_file,
)
from barnabas.server.metadata_store.kraft.metadata_load import LoadedLog
from barnabas.server.metadata_store.kraft.snapshot_writer import SnapshotWriter
from barnabas.server.metadata_store.kraft.snapshotter import SnapshotSettings
from barnabas.server.metadata_store.raft.types import OffsetAndEpoch
from barnabas.shielding import shield

CHECKPOINT_DELAY_MS = 200


class LocalLog:
    """The metadata log on this node's disk. It implements the quorum's `LogView`.

    `on_error` is called when the disk fails, or when an invariant of the log's offsets is broken.
    """

    def __init__(
        self,
        loaded: LoadedLog,
        settings: SnapshotSettings,
        ports: Ports,
        executor: Executor,
        on_error: Callable[[BaseException], None],
    ) -> None:
        self.log = loaded.log
        self.history = loaded.history
        self.snapshots = loaded.snapshots
        self.executor = executor
        self._ports = ports
        self._on_error = on_error
        self._checkpoint: Timer | None = None
        self._checkpointed = 0
        loop = asyncio.get_running_loop()

        def schedule(callback: Callable[[], None]) -> None:
            loop.call_soon(callback)

        def broken(log: Log, error: BrokenInvariant) -> None:
            log.fail(error)
            loop.call_soon(on_error, error)  # not at once: the quorum may be handling an event

        self._writer = LogWriter(
            self.log.pool,
            executor,
            ports.clock,
            schedule=schedule,
            on_failure=lambda _, error: on_error(error),
        )
        self.log.attach(self._writer.dirty, broken)
        #: Called after a slow sync, with its duration in milliseconds.
        self.on_slow_sync: Callable[[int], None] = lambda _: None
        self._writer.syncer.on_slow = lambda took_ms: self.on_slow_sync(took_ms)
        self.snapshot_writer = SnapshotWriter(
            loaded, settings, ports, writer=self._writer, on_error=on_error
        )

    @property
    def start_offset(self) -> int:
        """The first offset that has not been deleted."""
        return self.log.log_start_offset

    @property
    def end_offset(self) -> int:
        """The offset that the next record will get."""
        return self.log.end_offset

    @property
    def last_epoch(self) -> int:
        """The epoch of the last record. For an empty log it is the snapshot's epoch, or else 0."""
        if self.log.latest_epoch >= 0:
            return self.log.latest_epoch
        latest = self.latest_snapshot
        return 0 if latest is None else latest.epoch

    @property
    def earliest_snapshot(self) -> OffsetAndEpoch | None:
        """The oldest snapshot, not counting the bootstrap snapshot that formatting writes."""
        return next((s.id for s in self.snapshots if s.id != BOOTSTRAP_SNAPSHOT), None)

    @property
    def latest_snapshot(self) -> OffsetAndEpoch | None:
        """The newest snapshot, if there is one."""
        return self.snapshots[-1].id if self.snapshots else None

    def end_offset_for_epoch(self, epoch: int) -> OffsetAndEpoch:
        """The log's newest epoch that is not after `epoch`, and the offset at which it ends."""
        found, end = self.log.epochs.end_offset_for(epoch, self.log.end_offset)
        if found < 0:
            return OffsetAndEpoch(self.log.end_offset, self.last_epoch)
        return OffsetAndEpoch(end, found)

    def append(self, batch: Buffer, header: BatchHeader) -> None:
        """Append a valid batch. Raises StorageError, KafkaError, MetadataError."""
        self.log.append(batch, header)
        if header.is_control:
            self.history.feed(batch)

    async def flush(self) -> None:
        """Wait until everything appended so far is durable. Raises StorageError."""
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def done(error: StorageError | None) -> None:
            if future.done():
                return
            if error is None:
                future.set_result(None)
            else:
                future.set_exception(error)

        self._writer.flush(self.log, done)
        await future

    async def truncate(self, offset: int) -> None:
        """Durably remove the records from `offset` on. Raises StorageError, OSError."""
        await self._exclusively(lambda: truncate_to(self.log, offset))
        self.history.truncate(self.log.end_offset)

    async def install(self, snapshot: OffsetAndEpoch, data: Buffer, members: Membership) -> None:
        """Replace the log and all snapshots by the leader's snapshot.

        The new snapshot is made durable first. After a crash in between, startup finds a snapshot
        that is ahead of the log, and deletes the log. Raises StorageError, OSError.
        """
        disk, path = self._ports.disk, self.log.path
        unique = str(int.from_bytes(self._ports.random.bytes(8), "big"))

        def replace() -> None:
            written = write_snapshot_file(disk, path, snapshot, [data], unique)
            restart_at(self.log, snapshot.offset)
            remove_snapshots(disk, path, [s.id for s in self.snapshots if s.id != snapshot])
            self.snapshots[:] = [written]

        await self._exclusively(replace)
        self.history.restart(members)

    def checkpoint_soon(self) -> None:
        """Schedule a write of the `committed-offset` file, if its offset has advanced.

        The file holds the end of the records that are both committed and synced. The next start
        uses it to notice lost records.
        """
        if self._checkpoint is None and self._safe_offset > self._checkpointed:
            self._checkpoint = self._ports.clock.call_later(CHECKPOINT_DELAY_MS, self._write_offset)

    async def close(self) -> None:
        """Flush the log as for a clean stop, unless it has failed, and close its files."""
        if self._checkpoint is not None:
            self._checkpoint.cancel()
        await self.snapshot_writer.pause()
        try:
            if self.log.offline is None and self.log.access.serves:
                await self.flush()
                pending = Flush(self.log, closing=True)
                if pending.needed:
                    await self.executor.run(lambda: run_flushes(self._ports.disk, [pending]))
                    pending.done()
        finally:
            self.log.pool.close()

    @property
    def _safe_offset(self) -> int:
        return min(self.log.high_watermark, self.log.durable_offset)

    def _write_offset(self) -> None:
        offset = self._checkpointed = self._safe_offset

        def written(_: None, error: BaseException | None) -> None:
            self._checkpoint = None
            if error is not None:
                self._on_error(error)

        disk, path = self._ports.disk, self.log.path
        self.executor.submit(lambda: write_committed_offset(disk, path, offset), written)

    async def _exclusively(self, job: Callable[[], None]) -> None:
        """Run `job` on the executor while nothing else works on the log's files."""
        await self.snapshot_writer.pause()
        self.log.block()
        await self.flush()
        released: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._writer.release(self.log, lambda: released.set_result(None))
        await shield(released)
        self.log.check_online()
        await self.executor.run(job)
        self.log.access.end(Work.TRUNCATE)
        self.snapshot_writer.resume()
