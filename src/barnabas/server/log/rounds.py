"""The blocking disk calls of the log writer and the syncer.

A *round* is one job that writes, or syncs, many logs together. A *piece* (`Pending`) is the batches
and index entries that are waiting to be written to one segment.

These functions run on the executor, except for small write rounds, which run on the event loop.
They change no state of a `Log`. Everything that they need is fixed when the round begins.
"""

from collections.abc import Callable
from contextlib import ExitStack, closing, suppress

from barnabas.ports import Disk, File
from barnabas.server.datapath.log.held import buffers_of, prefetch
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.log.pending import Pending
from barnabas.server.log import names
from barnabas.server.log.checkpoints import Unsynced
from barnabas.server.log.errors import Exhausted
from barnabas.server.log.producer_log import snapshot_path
from barnabas.server.log.segment import Segment, create_files

Opener = Callable[[str], File]


class SyncPlan:
    """The work that makes one log durable up to `offset`.

    Attributes:
        base: The base offset of the segment in which the synced data ends.
        position: The position of `offset` in that segment.
        paths: The files to sync.
        rolled: The last piece of each segment that was closed, with its producer snapshot.
        new_names: Whether files were created, so that the partition's directory needs a sync.
        gaps: How many of the writes that bypassed the journal (`SyncState.gaps`) it covers.
    """

    __slots__ = (
        "base",
        "gaps",
        "log",
        "new_names",
        "offset",
        "paths",
        "position",
        "rolled",
    )

    def __init__(
        self,
        log: Log,
        offset: int,
        position: int,
        base: int,
        paths: list[str],
        rolled: list[Pending],
        new_names: bool,
    ) -> None:
        self.log = log
        self.offset = offset
        self.position = position
        self.base = base
        self.paths = paths
        self.rolled = rolled
        self.new_names = new_names
        self.gaps = 0


def write_pieces(disk: Disk, opened: Opener, pieces: list[Pending], *, synced: bool) -> None:
    """Write the pieces of one log to its segments and indexes.

    After an `OSError` the log's files cannot be trusted, except after `Exhausted`, when the same
    pieces may be written again.

    With `synced`, a closed segment and its name are made durable before the next segment is
    created. Otherwise a power cut could keep the new segment but lose the old one or its end, and
    recovery cannot tell such a hole from one left by compaction. Page-cache mode accepts that risk,
    as Kafka does.
    """
    for piece in pieces:
        segment = piece.segment
        if piece.new:
            create_files(disk, segment)
        path = segment.path
        log_file = opened(path + names.LOG)
        if piece.journaled:
            prefetch(piece.batches)
        if piece.batches:
            log_file.pwritev(buffers_of(piece.batches), piece.position)
        if piece.offset_entries:
            index = opened(path + names.OFFSET_INDEX)
            index.pwritev([piece.offset_entries], segment.offset_bytes)
        if piece.time_entries:
            index = opened(path + names.TIME_INDEX)
            index.pwritev([piece.time_entries], segment.time_bytes)
        if piece.txn_entries:
            file = disk.open(path + names.TXN_INDEX, create=True)
            with closing(file):
                size = file.size()
                try:
                    file.pwritev([piece.txn_entries], size)
                except Exhausted:
                    file.truncate(size)  # remove partial entries, since the retry appends them all
                    raise
        if piece.last and synced:
            log_file.sync()
            disk.sync_dir(path.rpartition("/")[0])


def write_round(
    disk: Disk, work: list[tuple[Log, list[Pending], bool]], files: dict[str, File], *, cold: bool
) -> dict[Log, OSError]:
    """Write the pieces of all logs in a round, on the executor. Returns the errors, by log.

    `files` are already open. Other files are opened here for one segment at a time, so a log that
    has rolled many times does not need many descriptors. If the files are `cold`, the reads that
    their writes need are begun a little earlier, so that a few of them overlap.
    """
    failed: dict[Log, OSError] = {}
    for at, (log, pieces, synced) in enumerate(work):
        for _, upcoming, _ in work[at : at + 2] if cold else ():
            _begin_reading(upcoming[0], files)
        for piece in pieces:
            error = _write_one(disk, piece, files, synced)
            if error is not None:
                failed[log] = error
                break
    return failed


def _begin_reading(piece: Pending, files: dict[str, File]) -> None:
    """Ask for the last page of each open file. Linux reads a page that is missing in the background."""
    segment = piece.segment
    ends = (piece.position, segment.offset_bytes, segment.time_bytes)
    for suffix, end in zip((names.LOG, names.OFFSET_INDEX, names.TIME_INDEX), ends, strict=True):
        if end and (file := files.get(segment.path + suffix)) is not None:
            with suppress(OSError):  # the write reports it
                file.pread_nowait(1, end - 1)


def _write_one(disk: Disk, piece: Pending, files: dict[str, File], synced: bool) -> OSError | None:
    opened: dict[str, File] = {}

    def open_file(path: str) -> File:
        file = files.get(path) or opened.get(path)
        if file is None:
            file = opened[path] = disk.open(path)
        return file

    try:
        write_pieces(disk, open_file, [piece], synced=synced)
    except OSError as error:
        return error
    finally:
        for file in opened.values():
            file.close()
    return None


def salvage_log(disk: Disk, piece: Pending, segments: list[Segment]) -> None:
    """Write an offline log's journaled batches to their segment, and sync `segments`.

    The index entries are left out, because recovery rebuilds them. Raises `OSError`.
    """
    for segment in segments:
        # The segment may never have been created, or its log may have been moved since.
        with suppress(FileNotFoundError), closing(disk.open(segment.path + names.LOG)) as file:
            if segment is piece.segment and piece.batches and not piece.new:
                file.pwritev(buffers_of(piece.batches), piece.position)
            file.sync()
            disk.sync_dir(segment.path.rpartition("/")[0])


def sync_round(
    disk: Disk,
    plans: list[SyncPlan],
    files: dict[str, File],
) -> dict[str, OSError]:
    """Carry out the plans. Returns the errors, by log directory. A failed sync is never retried.

    `files` are already open, and any others are opened here.
    """
    failed: dict[str, OSError] = {}
    groups: dict[str, list[SyncPlan]] = {}
    for plan in plans:
        groups.setdefault(plan.log.directory, []).append(plan)
    for directory, members in groups.items():
        try:
            with ExitStack() as stack:
                disk.sync_files(
                    [
                        files.get(path) or stack.enter_context(closing(disk.open(path)))
                        for plan in members
                        for path in plan.paths
                    ]
                )
            _close_segments(disk, members)
        except OSError as error:
            failed[directory] = error
    return failed


def _close_segments(disk: Disk, plans: list[SyncPlan]) -> None:
    """Write the producer snapshots of rolled segments, and sync the directories with new files.

    Call this after the segments themselves are synced.
    """
    if plans := [plan for plan in plans if plan.rolled or plan.new_names]:
        rolled = [(plan.log.path, piece) for plan in plans for piece in plan.rolled]
        new = {snapshot_path(path, piece.next_base): piece.snapshot for path, piece in rolled}
        Unsynced(replacements=new, directories=[plan.log.path for plan in plans]).sync(disk)
