"""Reads the recent offset commits from `__consumer_offsets`.

OffsetFetch returns a group's offsets, but not the transactions that committed them. A backup needs
to know that, because it must drop the offsets of the transactions that it leaves out (see
`cut.py`). So the backup reads the part of the log that was written while it was deciding which
transactions to keep.
"""

import struct
from collections.abc import Mapping
from typing import Final

from barnabas.backup.cut import OffsetKey, Piece, Position
from barnabas.backup.manifest import BackupError
from barnabas.backup.source import (
    INFLATE_LIMIT,
    ClusterChanged,
    PartitionReader,
    checked_batches,
    follows_gap,
    marker_kind,
)
from barnabas.records.control import ControlType
from barnabas.records.record import Record, read_records
from barnabas.wire.errors import ProtocolError
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.primitives import read_uvarint

CONSUMER_OFFSETS: Final = "__consumer_offsets"
_OFFSET_COMMIT_KEYS: Final = (b"\0\0", b"\0\1")
_LAST_VALUE_VERSION: Final = 4


def apply(positions: dict[OffsetKey, Position], commits: Mapping[OffsetKey, Position]) -> None:
    """Add `commits` to `positions`. For each key the later record of the log wins."""
    for key, position in commits.items():
        positions[key] = max(position, positions.get(key, position))


async def read_commits(
    source: PartitionReader, name: TopicPartition, offsets: range, settled: int
) -> tuple[dict[OffsetKey, Position], list[Piece]]:
    """Read the range `offsets` of one partition of `__consumer_offsets`.

    Returns the commits that were in force at the offset `settled`, and a `Piece` for each
    transaction that committed later or is still open. Commits outside transactions are ignored from
    `settled` on.

    Raises `ClusterChanged` and `BackupError`.
    """
    positions: dict[OffsetKey, Position] = {}
    pieces: list[Piece] = []
    pending: dict[int, tuple[int, dict[OffsetKey, Position]]] = {}
    offset = offsets.start
    while offset < offsets.stop:
        fetched = await source.fetch(name, offset)
        if fetched is None:
            raise ClusterChanged(f"{name[0]}-{name[1]} was truncated")
        for at, header in checked_batches(name, fetched.data, offset):
            if offset >= offsets.stop:
                break
            if follows_gap(header, offset):
                raise ClusterChanged(f"compaction overtook the copy of {name[0]}-{name[1]}")
            offset, producer = header.next_offset, header.producer_id
            if not header.is_control:
                commits = _commits(read_records(fetched.data, at, limit=INFLATE_LIMIT))
                if header.is_transactional:
                    pending.setdefault(producer, (header.base_offset, {}))[1].update(commits)
                elif header.base_offset < settled:
                    apply(positions, commits)
            elif (kind := marker_kind(fetched.data, at)) is not None and producer in pending:
                first, commits = pending.pop(producer)
                if kind is ControlType.COMMIT and header.base_offset < settled:
                    apply(positions, commits)
                elif kind is ControlType.COMMIT:
                    pieces.append(Piece(producer, name, first, header.base_offset, commits))
    pieces += (Piece(p, name, first, None, commits) for p, (first, commits) in pending.items())
    return positions, pieces


def _commits(records: list[Record]) -> dict[OffsetKey, Position]:
    found: dict[OffsetKey, Position] = {}
    for record in records:
        if record.key is not None and record.key.startswith(_OFFSET_COMMIT_KEYS):
            try:
                group, at = _string(record.key, 2)
                topic, at = _string(record.key, at)
                (partition,) = struct.unpack_from(">i", record.key, at)
                found[group, topic, partition] = _position(record)
            except (struct.error, ValueError, IndexError, ProtocolError) as error:
                raise BackupError(
                    f"Cannot read the commit at offset {record.offset} of {CONSUMER_OFFSETS}: {error}."
                ) from None
    return found


def _position(record: Record) -> Position:
    value = record.value
    if value is None:
        return Position(record.offset, -1, "")
    version, offset = struct.unpack_from(">hq", value)
    if not 0 <= version <= _LAST_VALUE_VERSION:
        raise ValueError(f"its version is {version}")
    at = 14 if version >= 3 else 10  # version 3 adds the leader epoch, version 4 is flexible
    if version < 4:
        return Position(record.offset, offset, _string(value, at)[0])
    length, at = read_uvarint(value, at)
    return Position(record.offset, offset, value[at : at + length - 1].decode())


def _string(data: bytes, at: int) -> tuple[str, int]:
    end = at + 2 + max(struct.unpack_from(">h", data, at)[0], 0)
    return data[at + 2 : end].decode(), end
