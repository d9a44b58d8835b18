"""Makes a log's indexes, producer snapshot and epochs durable, so its recovery point can move.

Recovery trusts everything below the recovery point without reading it, so all of that must be on
disk first. The caller syncs the log's batches. This module then syncs the index files, and writes a
producer snapshot, the leader epoch checkpoint and the list of late records. Only after that may the
new recovery point be checkpointed. At a clean stop it also writes the last time index entry, and a snapshot at the log's
end.

Only this module and `LogManager.truncate` write the epoch checkpoint of an open log, and a
truncation waits for a running flush. So older content never replaces newer content.
"""

from collections.abc import Sequence
from typing import Final

from barnabas.ports import Disk, File
from barnabas.server.datapath.log.log import Log
from barnabas.server.log import names
from barnabas.server.log.checkpoints import write_temporary
from barnabas.server.log.producer_log import snapshot_path, stray_snapshots
from barnabas.server.log.segment import Segment

SNAPSHOT_EVERY_BYTES: Final = 16 << 20
"""A flush takes a producer snapshot once this many bytes were appended since the last one. That
limits how much of the log recovery has to replay.
"""
BATCH_BYTES: Final = 2 << 10
"""Recovery spends as long on each batch as on this many bytes."""
WORTHWHILE_BYTES: Final = 1 << 20
PRODUCER_BYTES: Final = 64 << 10
"""A flush with a snapshot pays if it spares recovery this much, and this much more for each producer."""


def replay_bytes(nbytes: int, batches: int) -> int:
    """The work of recovering some batches, in bytes. Recovery does about 600 MB of it in a second."""
    return nbytes + batches * BATCH_BYTES


def is_worth_a_flush(log: Log) -> bool:
    """Whether recovering the log would take clearly longer than flushing it with a snapshot."""
    return log.files.replay_bytes >= WORTHWHILE_BYTES + PRODUCER_BYTES * len(
        log.producers.producers
    )


def run_flushes(disk: Disk, some: Sequence[Flush]) -> None:
    """Carry out the flushes of several logs together. Blocks. Raises `OSError`.

    All file contents are synced together, then the files are renamed, and then the directories are
    synced. That takes a few file system commits for any number of logs. Up to six files of each
    log are open at the same time.
    """
    files: list[File] = []
    try:
        new = [path for one in some for path in one.write(disk, files)]
        disk.sync_files(files)
    finally:
        for file in files:
            file.close()
    for path in new:
        disk.rename(_staged(path) + names.TEMPORARY, path)
    directories = [path.rpartition("/")[0] for path in new]
    directories += [one.partition_path for one in some if one.has_names]
    disk.sync_dirs(list(dict.fromkeys(directories)))
    for one in some:
        one.drop_strays(disk)


def _staged(path: str) -> str:
    """The name from which a flush derives the temporary file for `path`.

    The next append may roll the log at the flush's offset. The roll's job then writes the same
    snapshot at the same time, so the two must not share a temporary file.
    """
    return path + ".flush" if path.endswith(names.SNAPSHOT) else path


class Flush:
    """The work that lets one log's recovery point advance to `offset`.

    It is created on the event loop, which fixes what is to be written. `run_flushes` does the
    work on the executor, and `done` records the result in the log. `closing` is true at a clean
    stop.
    """

    def __init__(self, log: Log, *, closing: bool) -> None:
        segment = log.segments[-1]
        self._log = log
        self._segment: Segment = segment
        synced = closing or log.config.ack_mode == "synced"
        self.offset = log.end_offset if synced else log.durable_offset
        self._time_entry = log.appender.closing_time_entry() if closing else b""
        self._snapshot: bytes | None = None
        if synced and self._needs_snapshot(closing):
            self._snapshot = log.producers.snapshot(log.now_ms(), copied=log.follower)
            log.files.replay_bytes = 0
        text = log.epochs.encode()
        self._epochs = text if text != log.files.epochs_written else None
        self._late = None if log.late.is_stored else log.late.text
        taken = (
            [*log.files.snapshots, self.offset]
            if self._snapshot is not None
            else log.files.snapshots
        )
        # Of the snapshots within a segment, only the newest is useful. `stray_snapshots` picks the
        # others, by the rule that Kafka applies too.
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
        """Whether the partition's directory must be synced for a new transaction index.

        A segment's first aborted transaction creates that file.
        """
        return self._segment.has_txns and not self._clean_indexes

    @property
    def needed(self) -> bool:
        """Whether there is anything to do."""
        if self._log.offline is not None or self._log.durable_offset < self.offset:
            return False  # the directory failed, or the log was truncated meanwhile
        contents = (self._snapshot, self._epochs, self._late)
        return not self._clean_indexes or any(each is not None for each in contents)

    def write(self, disk: Disk, files: list[File]) -> list[str]:
        """Write the new contents, and add the open files to `files` for the caller to sync.

        Returns the final paths of the files that were written under temporary names.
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
        if self._late is not None:
            new[f"{log.path}/{names.LATE_RECORDS}"] = self._late.encode()
        files += (write_temporary(disk, _staged(target), data) for target, data in new.items())
        return list(new)

    def drop_strays(self, disk: Disk) -> None:
        """Remove producer snapshots that the new one replaces."""
        for offset in self._strays:
            disk.unlink(snapshot_path(self._log.path, offset))

    def done(self) -> None:
        """Advance the recovery point, once everything is durable."""
        log = self._log
        log.raise_recovery_point(self.offset)
        self._segment.time_bytes += len(self._time_entry)
        if self._epochs is not None:
            log.files.epochs_written = self._epochs
        if self._late is not None:
            log.late.stored_text = self._late
        if self._snapshot is not None:
            log.files.snapshots = [at for at in log.files.snapshots if at not in self._strays]
            log.files.add_snapshots([self.offset])
            log.files.snapshot_position = (self._segment.base_offset, self._segment.size)

    def _needs_snapshot(self, closing: bool) -> bool:
        log = self._log
        if self.offset in log.files.snapshots or self.offset <= log.log_start_offset:
            return False
        if closing:
            # A snapshot would be empty and redundant if the log has no producers and no other
            # snapshot. A roll that is not durable yet counts as another snapshot, because the roll
            # will write one.
            rolling = log.durable_offset < self.offset and len(log.bases) > 1
            return rolling or bool(log.producers.producers or log.files.snapshots)
        base, position = log.files.snapshot_position
        if base != self._segment.base_offset:
            position = 0  # the roll took a snapshot at this segment's base
        return self._segment.size - position >= SNAPSHOT_EVERY_BYTES or is_worth_a_flush(log)
