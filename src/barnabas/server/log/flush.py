"""Makes a log's indexes, producer snapshot and epochs durable, so its recovery point can move.

Apart from `LogManager.truncate`, which waits for it, only this module writes the epochs of an open
log. So older content never replaces newer.

Everything below the recovery point is on disk. For a log whose data is durable, the steps are, in
order: sync the index files, write a producer snapshot, write the epochs. Then the recovery point may
be checkpointed. A clean stop also writes the last time index entry and a snapshot at the log's end.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from barnabas.ports import Disk, File
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.state.producer_entry import encode_snapshot
from barnabas.server.log import names
from barnabas.server.log.checkpoints import write_temporary
from barnabas.server.log.producer_log import snapshot_path, stray_snapshots
from barnabas.server.log.segment import Segment

SNAPSHOT_EVERY_BYTES: Final = 16 << 20
"""A checkpoint takes a producer snapshot when so much was appended since the last one: recovery
replays no more headers than that."""


def settle_together(disk: Disk, some: Sequence[Flush]) -> None:
    """Perform these flushes. Blocks. Raises `OSError`.

    Contents are synced together before they get their names, and so are the names: a few commits of
    the file system for any number of logs. Up to five files of each are open at once.
    """
    files: list[File] = []
    try:
        new = [path for one in some for path in one.write(disk, files)]
        disk.sync_files(files)
    finally:
        for file in files:
            file.close()
    for path in new:
        disk.rename(path + names.TEMPORARY, path)
    directories = [path.rpartition("/")[0] for path in new]
    directories += [one.partition_path for one in some if one.has_names]
    for directory in dict.fromkeys(directories):
        disk.sync_dir(directory)
    for one in some:
        one.drop_strays(disk)


class Flush:
    """The work for one log, fixed on the event loop; `settle_together` does it, `done` records it."""

    def __init__(self, log: Log, *, closing: bool) -> None:
        segment = log.segments[-1]
        self._log = log
        self._segment: Segment = segment
        synced = closing or log.config.ack_mode == "synced"
        self.offset = log.end_offset if synced else log.durable_offset
        self._time_entry = log.closing_time_entry() if closing else b""
        self._snapshot: bytes | None = None
        if synced and self._needs_snapshot(closing):
            self._snapshot = encode_snapshot(log.producers.producers.values())
        text = log.epochs.encode()
        self._epochs = text if text != log.epochs_written else None
        taken = [*log.snapshots, self.offset] if self._snapshot is not None else log.snapshots
        # Between two rolls only the newest snapshot is of use; at a stop Kafka's rule holds.
        self._strays = stray_snapshots(taken, log.bases) if self._snapshot is not None else []
        self._clean_indexes = log.recovery_point >= self.offset and not self._time_entry

    @property
    def directory(self) -> str:
        """Path of the log directory."""
        return self._log.path.rpartition("/")[0]

    @property
    def partition_path(self) -> str:
        """Path of the partition's directory."""
        return self._log.path

    @property
    def has_names(self) -> bool:
        """Whether a file may be new and its name unsynced: a segment's first aborted transaction
        creates one.
        """
        return self._segment.has_txns and not self._clean_indexes

    @property
    def needed(self) -> bool:
        """Whether there is anything to do."""
        if self._log.offline is not None or self._log.durable_offset < self.offset:
            return False  # the directory failed, or the log was cut meanwhile
        return not (self._clean_indexes and self._snapshot is None and self._epochs is None)

    def write(self, disk: Disk, files: list[File]) -> list[str]:
        """Write what is new, and add the open files, which are to be synced. Returns the paths
        whose contents were written under temporary names.
        """
        log, path = self._log, self._segment.path
        if not self._clean_indexes:
            files.append(disk.open(path + names.OFFSET_INDEX, create=True))
            files.append(disk.open(path + names.TIME_INDEX, create=True))
            if self._time_entry:
                files[-1].pwritev([self._time_entry], self._segment.time_bytes)
            if self._segment.has_txns:
                files.append(disk.open(path + names.TXN_INDEX, create=True))
        new: dict[str, bytes] = {}
        if self._snapshot is not None:
            new[snapshot_path(log.path, self.offset)] = self._snapshot
        if self._epochs is not None:
            new[f"{log.path}/{names.LEADER_EPOCHS}"] = self._epochs.encode()
        files += (write_temporary(disk, target, content) for target, content in new.items())
        return list(new)

    def drop_strays(self, disk: Disk) -> None:
        """Remove producer snapshots that the new one replaces."""
        for offset in self._strays:
            disk.unlink(snapshot_path(self._log.path, offset))

    def done(self) -> None:
        """Advance the recovery point, once everything is durable."""
        log = self._log
        log.recovery_point = max(log.recovery_point, self.offset)
        self._segment.time_bytes += len(self._time_entry)
        if self._epochs is not None:
            log.epochs_written = self._epochs
        if self._snapshot is not None:
            log.snapshots = [at for at in log.snapshots if at not in self._strays]
            log.snapshots.append(self.offset)
            log.snapshot_position = (self._segment.base_offset, self._segment.size)

    def _needs_snapshot(self, closing: bool) -> bool:
        log = self._log
        if self.offset in log.snapshots or self.offset <= log.log_start_offset:
            return False
        if closing:
            # Without producers and without any snapshot an empty one is redundant. (A roll that is
            # not durable yet will bring one.)
            rolling = log.durable_offset < self.offset and len(log.bases) > 1
            return rolling or bool(log.producers.producers or log.snapshots)
        base, position = log.snapshot_position
        if base != self._segment.base_offset:
            position = 0  # at its base there is the one of the roll
        return self._segment.size - position >= SNAPSHOT_EVERY_BYTES
