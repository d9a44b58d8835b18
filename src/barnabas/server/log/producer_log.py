"""Applies a log's batches and markers to `ProducerStates`, and handles `.snapshot` files."""

from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from barnabas.ports import Buffer, Disk
from barnabas.records.batch import (
    CONTROL_BIT,
    LENGTH_OFFSET,
    LOG_OVERHEAD,
    MAGIC_OFFSET,
    BatchHeader,
)
from barnabas.records.control import ControlType, EndMarker, parse_control_key, read_marker
from barnabas.records.errors import CorruptRecord
from barnabas.records.record import read_records
from barnabas.server.datapath.state.producer_entry import (
    CorruptSnapshot,
    ProducerEntry,
    decode_snapshot,
)
from barnabas.server.datapath.state.producers import ProducerStates
from barnabas.server.log import names
from barnabas.server.log.checkpoints import MAX_CHECKPOINT_BYTES, read_file, replace_unsynced
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.txn_index import AbortedTxn

MAX_CONTROL_BYTES: Final = 1 << 20
"""A limit on decompressing a control batch. Only a broken one is compressed at all."""


def track_batch(
    producers: ProducerStates, header: BatchHeader, batch: Buffer, base: int
) -> AbortedTxn | None:
    """Apply a batch that has a producer id, at the offset `base`, to `producers`.

    Returns the transaction that the batch aborts, if any. A control batch changes nothing if
    compaction has emptied it, or if it is not a transaction marker.
    """
    if not header.attributes & CONTROL_BIT:
        producers.append(header, base, header.max_timestamp)
        return None
    marker = end_marker(header, batch)
    if marker is None:
        return None
    end, timestamp = marker
    done = producers.append_marker(
        header.producer_id,
        header.producer_epoch,
        base,
        timestamp,
        commit=end.commit,
        coordinator_epoch=end.coordinator_epoch,
    )
    if done is None or not done.aborted:
        return None
    return AbortedTxn(
        done.producer_id, done.first_offset, done.last_offset, done.last_stable_offset
    )


def end_marker(header: BatchHeader, batch: Buffer) -> tuple[EndMarker, int] | None:
    """The transaction marker in a control batch and its timestamp, or None if it holds none.

    Raises `LogDamaged`.
    """
    if header.records_count == 0:
        return None
    try:
        return _read_marker(bytes(batch[LENGTH_OFFSET:LOG_OVERHEAD]), bytes(batch[MAGIC_OFFSET:]))
    except CorruptRecord as error:
        raise LogDamaged(f"broken control record at {header.base_offset}: {error}") from error


@lru_cache(maxsize=8)
def _read_marker(length: bytes, rest: bytes) -> tuple[EndMarker, int] | None:
    """Parse a control batch from its length field and its bytes from the magic on.

    The offset and leader epoch are left out, because the rest is the same in all partitions of a
    transaction. With the cache, each marker is parsed only once.
    """
    batch = bytes(LENGTH_OFFSET) + length + bytes(MAGIC_OFFSET - LOG_OVERHEAD) + rest
    record = read_records(batch, limit=MAX_CONTROL_BYTES)[0]
    if parse_control_key(record.key) not in (ControlType.ABORT, ControlType.COMMIT):
        return None
    return read_marker(record), record.timestamp


def snapshot_path(directory: str, offset: int) -> str:
    """The path of the producer snapshot that covers everything below `offset`."""
    return f"{directory}/{names.offset_name(offset)}{names.SNAPSHOT}"


def write_snapshot(disk: Disk, directory: str, offset: int, data: bytes) -> None:
    """Write a snapshot file. It is durable once the caller has synced the directory."""
    replace_unsynced(disk, snapshot_path(directory, offset), data)


def read_snapshot(disk: Disk, directory: str, offset: int) -> list[ProducerEntry] | None:
    """Read a snapshot's entries. An unusable one is deleted, as in Kafka, and None is returned."""
    path = snapshot_path(directory, offset)
    try:
        return decode_snapshot(read_file(disk, path, MAX_CHECKPOINT_BYTES) or b"")
    except CorruptSnapshot, LogDamaged:
        disk.unlink(path)
        return None


def newest_snapshot(
    disk: Disk, directory: str, offsets: list[int], end: int
) -> tuple[int, list[ProducerEntry]] | None:
    """The (offset, entries) of the newest usable snapshot at or below `end`, or None.

    Unusable snapshots that it comes across are deleted, and removed from `offsets`.
    """
    for offset in sorted(offsets, reverse=True):
        if offset <= end:
            entries = read_snapshot(disk, directory, offset)
            if entries is not None:
                return offset, entries
            offsets.remove(offset)
    return None


def stray_snapshots(offsets: Iterable[int], bases: Iterable[int]) -> list[int]:
    """The offsets of the snapshots that can be deleted.

    A snapshot is kept if a segment starts at its offset, or if it is the newest and lies in the
    last segment. Kafka deletes the others when it loads a log. Barnabas does too, and also after
    each snapshot that it takes between two rolls.
    """
    known = set(bases)
    strays = sorted(offset for offset in offsets if offset not in known)
    if strays and strays[-1] >= max(known, default=0):
        strays.pop()
    return strays
