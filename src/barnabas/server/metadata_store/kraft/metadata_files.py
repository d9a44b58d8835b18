"""Reads and writes the files of `__cluster_metadata-0` other than its segments.

These are quorum-state (the epoch and the vote), committed-offset and the snapshots. A crash never
leaves a partial write that is taken for a complete one. Every function here blocks, so run it on
the executor.
"""

import re
import struct
from collections.abc import Iterable
from contextlib import closing, suppress
from typing import NamedTuple

from barnabas.ports import Buffer, Disk
from barnabas.server.log import names
from barnabas.server.log.checkpoints import read_file, replace_file
from barnabas.server.log.strays import free_stray_path
from barnabas.server.metadata_store.raft.election import (
    ElectionState,
    decode_election,
    encode_election,
)
from barnabas.server.metadata_store.raft.types import OffsetAndEpoch

QUORUM_STATE = "quorum-state"
COMMITTED_OFFSET = "committed-offset"
DAMAGED_FILES = "damaged"
CHECKPOINT = ".checkpoint"
PART = ".checkpoint.part"
MAX_QUORUM_STATE_BYTES = 1 << 20
MAX_SNAPSHOT_BYTES = 1 << 30
"""The largest snapshot that is read into memory, enough for some ten million partitions."""

_COPY_BYTES = 1 << 20
_OFFSET_TWICE = struct.Struct(">qq")
_MAX_TIMESTAMP = struct.Struct(">35xq")  # reads the max timestamp of a batch header
_SNAPSHOT = re.compile(r"(\d{20})-(\d{10})\.checkpoint\Z")
BOOTSTRAP_SNAPSHOT = OffsetAndEpoch(0, 0)
"""The id of the snapshot that `barnabas format` writes for a dynamic quorum. It holds the first
voters, and no metadata.
"""


class SnapshotFile(NamedTuple):
    """A complete snapshot on disk: its exclusive end offset and epoch, and its size in bytes."""

    id: OffsetAndEpoch
    size: int
    written_ms: int
    """The timestamp of its first batch, by which retention judges its age."""


def snapshot_name(snapshot: OffsetAndEpoch) -> str:
    """A snapshot's file name: `<20-digit end offset>-<10-digit epoch>.checkpoint`."""
    return f"{snapshot.offset:020d}-{snapshot.epoch:010d}{CHECKPOINT}"


def read_quorum_state(disk: Disk, directory: str) -> ElectionState | None:
    """Read quorum-state; None if the file is missing. Raises QuorumError, LogDamaged, OSError."""
    data = read_file(disk, f"{directory}/{QUORUM_STATE}", MAX_QUORUM_STATE_BYTES)
    return None if data is None else decode_election(data)


def write_quorum_state(
    disk: Disk,
    directory: str,
    state: ElectionState,
    kraft_version: int,
    voter_ids: Iterable[int],
) -> None:
    """Replace quorum-state durably.

    Once another node has seen a vote or an epoch, this node must not forget it in a crash.
    """
    content = encode_election(state, kraft_version=kraft_version, voter_ids=list(voter_ids))
    replace_file(disk, f"{directory}/{QUORUM_STATE}", content)


def read_committed_offset(disk: Disk, directory: str) -> int:
    """An offset below which this log once had committed, durable records; 0 if none is known.

    Recovery truncates a log at its first bad batch. If that leaves the log shorter than this
    offset, the cause was damage and not just a torn last write.
    """
    path = f"{directory}/{COMMITTED_OFFSET}"
    if not disk.exists(path) or _size(disk, path) != _OFFSET_TWICE.size:
        return 0
    offset, inverted = _OFFSET_TWICE.unpack(read_file(disk, path) or b"")
    return int(offset) if offset == ~inverted else 0


def write_committed_offset(disk: Disk, directory: str, offset: int) -> None:
    """Write the offset for `read_committed_offset`.

    The file is not synced, because an older value is still true. The offset is stored twice, once
    inverted, so that a torn write is recognised and ignored.
    """
    file = disk.open(f"{directory}/{COMMITTED_OFFSET}", create=True)
    try:
        file.pwritev([_OFFSET_TWICE.pack(offset, ~offset)], 0)
    finally:
        file.close()


def set_aside(disk: Disk, directory: str) -> str:
    """Move a damaged log's files into a subdirectory, and return its path.

    quorum-state stays, because the node must still remember its epoch and its vote. If the
    subdirectory exists from earlier damage, it is first renamed to a `-stray` folder.
    """
    aside = f"{directory}/{DAMAGED_FILES}"
    if disk.exists(aside):
        disk.rename(aside, free_stray_path(disk, directory))
        disk.sync_dir(directory.rpartition("/")[0])
    disk.make_dirs(aside)
    for name in disk.list_dir(directory):
        if name not in (QUORUM_STATE, DAMAGED_FILES):
            disk.rename(f"{directory}/{name}", f"{aside}/{name}")
    disk.sync_dir(aside)
    disk.sync_dir(directory)
    return aside


def keep_copy(disk: Disk, directory: str, unique: bytes) -> str:
    """Copy the files to a `-stray` directory next to this one, and return its path."""
    home = directory.rpartition("/")[0]
    target = f"{home}/{names.marked_name(names.METADATA_TOPIC, 0, unique, names.STRAY_DIR)}"
    disk.make_dirs(target)
    for name in disk.list_dir(directory):
        with (
            suppress(FileNotFoundError, IsADirectoryError),
            closing(disk.open(f"{directory}/{name}")) as source,
            closing(disk.open(f"{target}/{name}", create=True)) as copy,
        ):
            for position in range(0, source.size(), _COPY_BYTES):
                copy.pwritev([source.pread(_COPY_BYTES, position)], position)
            copy.sync()
    disk.sync_dir(target)
    disk.sync_dir(home)
    return target


def tidy_snapshots(disk: Disk, directory: str) -> list[SnapshotFile]:
    """Remove partly written or deleted snapshots. Returns the complete ones, oldest first."""
    found = []
    changed = False
    for name in disk.list_dir(directory):
        if name.endswith((PART, names.KRAFT_SNAPSHOT_DELETED)):
            disk.unlink(f"{directory}/{name}")
            changed = True
            continue
        match = _SNAPSHOT.match(name)
        if match is not None:
            snapshot = OffsetAndEpoch(int(match[1]), int(match[2]))
            found.append(_describe(disk, f"{directory}/{name}", snapshot))
    if changed:
        disk.sync_dir(directory)
    return sorted(found)


def read_snapshot_file(disk: Disk, directory: str, snapshot: OffsetAndEpoch) -> bytes:
    """Read a whole snapshot. Raises LogDamaged if it exceeds MAX_SNAPSHOT_BYTES, and OSError."""
    path = f"{directory}/{snapshot_name(snapshot)}"
    data = read_file(disk, path, MAX_SNAPSHOT_BYTES)
    if data is None:
        raise FileNotFoundError(path)
    return data


def read_snapshot_slice(
    disk: Disk, directory: str, snapshot: OffsetAndEpoch, position: int, max_bytes: int
) -> bytes:
    """Read up to `max_bytes` of a snapshot from `position`, for a replica that downloads it."""
    file = disk.open(f"{directory}/{snapshot_name(snapshot)}")
    try:
        return file.pread(max_bytes, position)
    finally:
        file.close()


def write_snapshot_file(
    disk: Disk, directory: str, snapshot: OffsetAndEpoch, batches: Iterable[Buffer], unique: str
) -> SnapshotFile:
    """Write a snapshot under a temporary name, sync it, rename it, and sync the directory.

    In this order, a file named `.checkpoint` is always complete, and it survives a crash once this
    function returns. Only then may the log that it covers be deleted.
    """
    final = f"{directory}/{snapshot_name(snapshot)}"
    part = f"{final.removesuffix(CHECKPOINT)}-{unique}{PART}"
    file = disk.open(part, create=True)
    size = 0
    try:
        for batch in batches:
            size += file.pwritev([batch], size)
        file.sync()
    finally:
        file.close()
    disk.rename(part, final)
    disk.sync_dir(directory)
    return _describe(disk, final, snapshot)


def remove_snapshots(disk: Disk, directory: str, snapshots: Iterable[OffsetAndEpoch]) -> None:
    """Delete snapshots. A crash may leave `.deleted` files, which the next start removes."""
    paths = [f"{directory}/{snapshot_name(snapshot)}" for snapshot in snapshots]
    for path in paths:
        if disk.exists(path):
            disk.rename(path, path + ".deleted")
    for path in paths:
        disk.unlink(path + ".deleted")


def drop_segments_behind(disk: Disk, directory: str) -> None:
    """Remove every segment of a log that the newest snapshot is ahead of.

    This is safe to repeat after a crash, because the snapshot is still ahead of the remaining
    segments.
    """
    for name in reversed(disk.list_dir(directory)):
        if names.parse_file(name) is not None or name == names.LEADER_EPOCHS:
            disk.unlink(f"{directory}/{name}")
    disk.sync_dir(directory)


def _describe(disk: Disk, path: str, snapshot: OffsetAndEpoch) -> SnapshotFile:
    """Read a snapshot file's size and timestamp.

    A file that is too short for a batch header is useless, and counts as very old.
    """
    with closing(disk.open(path)) as file:
        start = file.pread(_MAX_TIMESTAMP.size, 0)
        (written_ms,) = _MAX_TIMESTAMP.unpack(start.ljust(_MAX_TIMESTAMP.size, b"\0"))
        return SnapshotFile(snapshot, file.size(), written_ms)


def _size(disk: Disk, path: str) -> int:
    file = disk.open(path)
    try:
        return file.size()
    finally:
        file.close()
