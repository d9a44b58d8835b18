"""Writes snapshots of the committed image, and deletes old ones with the log that they cover.

The steps are ordered so that a crash at any point leaves a snapshot and all of the log after it:

1. Write and sync the new snapshot.
2. Choose the old snapshots that retention allows to be deleted.
3. Flush the log and move its recovery point.
4. Delete those snapshots, and the segments below the oldest one that remains.
"""

import asyncio
from collections.abc import Callable

from barnabas.ports import Ports
from barnabas.server.datapath.log.writer import LogWriter
from barnabas.server.log.errors import Exhausted
from barnabas.server.log.flush import Flush, run_flushes
from barnabas.server.log.retention import Deletion, delete_old_segments
from barnabas.server.metadata.features import EXTRA_BROKERS
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.snapshot import write_snapshot
from barnabas.server.metadata_store.kraft.metadata_files import (
    SnapshotFile,
    remove_snapshots,
    write_snapshot_file,
)
from barnabas.server.metadata_store.kraft.metadata_load import LoadedLog
from barnabas.server.metadata_store.kraft.snapshotter import (
    SnapshotSchedule,
    SnapshotSettings,
    deletable_snapshots,
)
from barnabas.server.metadata_store.raft.types import OffsetAndEpoch


class SnapshotWriter:
    """Writes one snapshot at a time, on the executor.

    `snapshots` lists the complete ones, oldest first.
    """

    def __init__(
        self,
        loaded: LoadedLog,
        settings: SnapshotSettings,
        ports: Ports,
        *,
        writer: LogWriter,
        on_error: Callable[[BaseException], None],
    ) -> None:
        self.snapshots: list[SnapshotFile] = loaded.snapshots
        self._log = loaded.log
        self._settings = settings
        self._history = loaded.history
        self._clock = ports.clock
        self._random = ports.random
        self._executor = ports.executor
        self._disk = ports.disk
        self._writer = writer
        self._on_error = on_error
        self._schedule = SnapshotSchedule(settings, 0, self._clock.monotonic_ms())
        self._had_extra_brokers = EXTRA_BROKERS in loaded.image.features.finalized
        self._writing = False
        self._paused = False
        self._idle = asyncio.Event()
        self._idle.set()

    def committed(self, nbytes: int) -> None:
        """Count `nbytes` of committed batches towards the next snapshot."""
        self._schedule.committed(nbytes)

    def maybe_start(self, image: MetadataImage) -> None:
        """Write a snapshot of the committed `image` if one is due and none is being written."""
        had, self._had_extra_brokers = (
            self._had_extra_brokers,
            EXTRA_BROKERS in image.features.finalized,
        )
        if had and not self._had_extra_brokers:
            # Kafka's controller stops at the record that turned the feature on. It can take over
            # again only from a later snapshot, so make one due.
            self._schedule.committed(self._settings.max_bytes_between)
        if self._writing or self._paused or not self._schedule.due(self._clock.monotonic_ms()):
            return
        snapshot = OffsetAndEpoch(image.provenance.offset + 1, image.provenance.epoch)
        self._schedule.taken(self._clock.monotonic_ms())
        self._writing = True
        self._idle.clear()
        batches = write_snapshot(
            image.records(),
            epoch=snapshot.epoch,
            metadata_version=image.features.version,
            last_contained_timestamp_ms=image.provenance.timestamp_ms,
            now_ms=self._clock.wall_ms(),
            control=self._history.below(snapshot.offset).control_records(),
        )
        unique = str(int.from_bytes(self._random.bytes(8), "big"))
        directory = self._log.path
        self._executor.submit(
            lambda: write_snapshot_file(self._disk, directory, snapshot, batches, unique),
            self._written,
        )

    async def pause(self) -> None:
        """Start no more snapshots until `resume`, and wait for the one in progress."""
        self._paused = True
        await self._idle.wait()

    def resume(self) -> None:
        """Allow snapshots again after `pause`."""
        self._paused = False

    def _written(self, snapshot: SnapshotFile | None, error: BaseException | None) -> None:
        if error is not None or snapshot is None:
            self._end(error)
            return
        self.snapshots.append(snapshot)
        try:
            gone = deletable_snapshots(
                self.snapshots, self._log.size(), self._settings, self._clock.wall_ms()
            )
        except OSError as failure:
            self._end(failure)
            return
        if gone:
            self._writer.flush(self._log, lambda failed: self._settle(gone, failed))
        else:
            self._end(None)

    def _settle(self, gone: list[OffsetAndEpoch], error: BaseException | None) -> None:
        """Move the log's recovery point, and then delete the snapshots in `gone`.

        Only segments below the recovery point may be deleted, because the log writer has finished
        with those.
        """
        if error is not None:
            self._end(error)
            return
        settling = Flush(self._log, closing=False)

        def settled(_: None, error: BaseException | None) -> None:
            if error is not None:
                self._end(error)
                return
            settling.done()
            self._drop(gone)

        if settling.needed:
            self._executor.submit(lambda: run_flushes(self._disk, [settling]), settled)
        else:
            self._drop(gone)

    def _drop(self, gone: list[OffsetAndEpoch]) -> None:
        """Delete the snapshots in `gone`, and the segments below the oldest snapshot that remains.

        A newer snapshot is already durable, so a crash at any point leaves that snapshot and all of
        the log after it.
        """
        self.snapshots[:] = [s for s in self.snapshots if s.id not in gone]
        log = self._log
        oldest = next(s.id for s in self.snapshots if s.id.offset > 0)
        # Stay strictly below the recovery point, because a segment that was rolled exactly there
        # may not be synced yet. It is deleted after the next snapshot.
        start = min(oldest.offset, log.recovery_point - 1)
        log.raise_local_start(start)
        try:
            deletion, _ = delete_old_segments(log, self._clock.wall_ms(), log.high_watermark)
        except OSError as failure:
            self._end(failure)
            return

        def remove() -> None:
            remove_snapshots(self._disk, log.path, gone)
            _remove_segments(deletion)

        self._executor.submit(remove, lambda _, error: self._end(error))

    def _end(self, error: BaseException | None) -> None:
        self._writing = False
        self._idle.set()
        # A lack of resources is not fatal. The next snapshot deletes what this one could not.
        if error is not None and not isinstance(error, Exhausted):
            self._on_error(error)


def _remove_segments(deletion: Deletion | None) -> None:
    # The files can be deleted without a delay. Only this node's readers use them, and those hold
    # them open.
    if deletion is not None:
        deletion.mark()
        deletion.remove()
