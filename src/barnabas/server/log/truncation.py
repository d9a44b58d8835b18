"""Removes the end of a log when a follower has diverged, or all of it when the log starts over.

The functions block, and nothing may write to the log meanwhile. `LogManager.truncate` ensures that.
"""

from collections.abc import Sequence

from barnabas.ports import Disk
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.state.producer_entry import decode_snapshot
from barnabas.server.log import names, offset_index, time_index, txn_index
from barnabas.server.log.checkpoints import read_file, replace_file
from barnabas.server.log.files import FilePool
from barnabas.server.log.lookup import pread_blocking
from barnabas.server.log.manifest import discard_manifest
from barnabas.server.log.producer_log import newest_snapshot, snapshot_path, write_snapshot
from barnabas.server.log.producer_recovery import replay
from barnabas.server.log.rebuild import MAX_INDEX_BYTES, first_timestamp
from barnabas.server.log.recovery import DAY_MS
from barnabas.server.log.segment import Segment, create_files, locate, walk
from barnabas.server.log.tier_state import RemotePart, attach_remote_part, write_tier_state


def truncate_to(log: Log, offset: int, expiration_ms: int = DAY_MS) -> None:
    """Remove all records at or above `offset`. A batch that contains it is removed whole.

    The truncation is durable when this returns. Otherwise, after a crash, newly appended bytes and
    a remainder of the old ones could together look like a valid log. The caller must first lower
    the checkpointed recovery point. Raises `OSError`.
    """
    if offset >= log.end_offset:
        return
    if offset <= log.bases[0] and not log.earliest_offset < offset == log.bases[0]:
        restart_at(log, max(offset, 0))
        return
    disk = log.disk
    discard_manifest(disk, log.path)
    keep = max(1, log.segment_index(offset - 1) + 1)
    for segment in log.segments[keep:]:
        segment.forget(log.pool)
    _remove_segments(disk, log.path, log.segments[keep:])
    del log.segments[keep:]
    del log.bases[keep:]
    active = log.segments[-1]
    active.forget(log.pool)
    end, arguments = _cut(disk, active, offset)
    log.epochs.truncate_from_end(end)
    _store_epochs(log)
    _finish(log, end)
    for snapshot in [at for at in log.files.snapshots if at > end]:
        disk.unlink(snapshot_path(log.path, snapshot))
        log.files.snapshots.remove(snapshot)
    disk.sync_dir(log.path)
    start = log.log_start_offset
    log.producers.truncate(start)
    found = newest_snapshot(disk, log.path, log.files.snapshots, end)
    if found is not None and found[0] >= start:
        start = found[0]
        log.producers.load(found[1], start, log.now_ms(), expiration_ms)
    replay(log, start)
    log.producers.end_offset = end
    log.producers.expire(log.now_ms(), expiration_ms)
    log.start(*arguments)


def end_below(log: Log, offset: int) -> int:
    """The end offset that the log will have after truncation at `offset`. Blocks.

    It is lower than `offset` if that lies within a batch, because batches are removed whole.
    """
    if offset <= log.bases[0]:
        return offset
    segment = log.segments[log.segment_index(offset - 1)]
    pool = FilePool(log.disk, 4)
    try:
        segment.load_sizes(pool)
        file = pool.get(segment.path + names.LOG)
        index = pool.get(segment.path + names.OFFSET_INDEX)
        end, position = offset_index.lookup(
            index, segment.offset_bytes, segment.base_offset, offset - 1, pread_blocking
        )
        for place in walk(file, position, segment.size, pread_blocking):
            if place[2] >= offset:
                break
            end = place[2] + 1
        return end
    finally:
        pool.close()


def _remove_segments(disk: Disk, directory: str, segments: Sequence[Segment]) -> None:
    """Delete segments from the end of a log.

    The last segment goes first, and each deletion is durable before the next, so a crash never
    leaves a hole. Within a segment the `.log` file goes first, because a start removes indexes that
    have none.
    """
    for segment in reversed(segments):
        for path in segment.file_names():
            disk.unlink(path)
        disk.sync_dir(directory)


def restart_at(log: Log, offset: int, remote: RemotePart | None = None) -> None:
    """Replace the whole log by an empty one that starts at `offset`. Raises `OSError`.

    With `remote`, the earlier offsets are in the object store. That fact is made durable before the
    new segment is created. Otherwise a crash would leave a log that treats those offsets as
    deleted.
    """
    disk = log.disk
    discard_manifest(disk, log.path)
    log.integrity.damage = []
    for segment in log.segments:
        segment.forget(log.pool)
    _remove_segments(disk, log.path, log.segments)
    for snapshot in log.files.snapshots:
        disk.unlink(snapshot_path(log.path, snapshot))
    disk.sync_dir(log.path)
    if remote is not None:
        write_snapshot(disk, log.path, offset, remote.producers)
    if remote is not None or log.tiered_start >= 0:
        write_tier_state(disk, log.path, remote and remote.state)
    segment = Segment(log.path, offset)
    create_files(disk, segment)
    disk.sync_dir(log.path)
    log.adopt_segments([segment])
    log.files.snapshots = []
    log.restarted(offset)
    log.producers.truncate(offset)
    log.epochs.clear()
    if remote is not None:
        attach_remote_part(log, remote.state)
        log.files.snapshots = [offset]
        log.producers.load(decode_snapshot(remote.producers), offset, 0, names.MAX_LONG)
    _store_epochs(log)
    _finish(log, offset)
    log.start(0, 0, -1, -1)


def _finish(log: Log, end: int) -> None:
    log.files.rewritten()
    log.integrity.damage = [
        each for each in log.integrity.damage if each.start < end and each.end <= end
    ]
    log.adopt_epochs(log.epochs)
    log.truncated(end)
    log.files.snapshot_position = (-1, 0)


def _store_epochs(log: Log) -> None:
    text = log.epochs.encode()
    if text != log.files.epochs_written:
        replace_file(log.disk, f"{log.path}/{names.LEADER_EPOCHS}", text.encode())
        log.files.epochs_written = text


def _cut(disk: Disk, segment: Segment, offset: int) -> tuple[int, tuple[int, int, int, int]]:
    """Truncate one segment and its indexes. Returns the log end, and arguments for `Log.start`."""
    pool = FilePool(disk, 4)
    base = segment.base_offset
    try:
        segment.load_sizes(pool)
        log = pool.get(segment.path + names.LOG)
        index = pool.get(segment.path + names.OFFSET_INDEX)
        times = pool.get(segment.path + names.TIME_INDEX)
        place = locate(segment, log, index, offset, segment.size, pread_blocking)
        position = segment.size if place is None else place[0]
        log.truncate(position)
        log.sync()
        segment.size, segment.listed_size, segment.fingerprint = position, 0, 0
        # An entry holds its batch's last offset, so the entries to keep are those below `offset`.
        segment.offset_bytes = _entries_below(index.pread(segment.offset_bytes, 0), offset - base)
        index.truncate(segment.offset_bytes)
        stamps = times.pread(segment.time_bytes, 0)
        segment.time_bytes = time_index.valid_prefix(stamps, offset - base - 1)
        times.truncate(segment.time_bytes)
        disk.sync_files([index, times])
        _cut_txns(disk, segment, offset)
        _, index_position = offset_index.last(index, segment.offset_bytes, base, pread_blocking)
        stamp, stamp_offset = time_index.last(times, segment.time_bytes, base, pread_blocking)
        segment.max_timestamp, segment.max_timestamp_offset = stamp, stamp_offset
        end = base
        for found in walk(log, index_position, position, pread_blocking):
            end = found[2] + 1
            if found[4] > segment.max_timestamp:
                segment.max_timestamp, segment.max_timestamp_offset = found[4], found[2]
        return end, (position, index_position, stamp, first_timestamp(log, position))
    finally:
        pool.close()


def _entries_below(data: bytes, limit: int) -> int:
    """Bytes of the offset index entries whose relative offset is below `limit`."""
    end = 0
    for relative, _ in offset_index.ENTRY.iter_unpack(data):
        if relative >= limit:
            break
        end += offset_index.WIDTH
    return end


def _cut_txns(disk: Disk, segment: Segment, offset: int) -> None:
    segment.txn_checksum = None
    if not segment.has_txns:
        return
    path = segment.path + names.TXN_INDEX
    entries = txn_index.decode(read_file(disk, path, MAX_INDEX_BYTES) or b"")
    data = b"".join(txn.encode() for txn in entries if txn.last_offset < offset)
    replace_file(disk, path, data)
