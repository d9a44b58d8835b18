"""Writes one compacted segment. Its files keep the suffix `.cleaned` until they are swapped in."""

from barnabas.ports import Buffer, Disk, File
from barnabas.server.log import names, offset_index, time_index
from barnabas.server.log.cleaning.plan import CleanedGroup
from barnabas.server.log.cleaning.rewrite import Kept
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.txn_index import AbortedTxn

WRITE_BYTES = 1 << 20
SYNC_BYTES = 8 << 20
"""How many bytes are written between two syncs of the file.

One sync of a whole segment would delay the syncs that producers wait for.
"""


class CleanedSegment:
    """Receives the retained batches in order; `finish` makes them durable."""

    def __init__(self, disk: Disk, directory: str, base: int, interval: int) -> None:
        self._disk = disk
        self._path = f"{directory}/{names.offset_name(base)}"
        self._base = base
        self._interval = interval
        for suffix in names.SEGMENT_SUFFIXES:
            disk.unlink(self._path + suffix + names.CLEANED)
        self._log = disk.open(self._path + names.LOG + names.CLEANED, create=True)
        self._buffers: list[Buffer] = []
        self._written = self._synced = self._size = 0
        self._offset_entries = bytearray()
        self._time_entries = bytearray()
        self._indexed = 0
        self._time_last = self._max_timestamp = -1
        self._max_timestamp_offset = base

    @property
    def size(self) -> int:
        """The bytes added so far."""
        return self._size

    def add(self, kept: Kept) -> None:
        """Buffer a batch, and index it by the same rules as a normal append. Raises `OSError`."""
        relative = kept.last_offset - self._base
        if not 0 <= relative <= offset_index.MAX_RELATIVE:
            raise LogDamaged(f"offset {kept.last_offset} does not fit into {self._path}")
        if kept.max_timestamp > self._max_timestamp:
            self._max_timestamp = kept.max_timestamp
            self._max_timestamp_offset = kept.last_offset
        if self._size - self._indexed > self._interval:
            self._offset_entries += offset_index.ENTRY.pack(relative, self._size)
            self._indexed = self._size
            self._add_time_entry()
        self._buffers.append(kept.data)
        self._size += len(kept.data)

    def flush(self) -> int:
        """Write the buffered batches once they reach `WRITE_BYTES`. Returns the bytes written."""
        waiting = self._size - self._written
        if waiting < WRITE_BYTES:
            return 0
        self._write()
        return waiting

    def finish(self, bases: tuple[int, ...], txns: list[AbortedTxn], when_ms: int) -> CleanedGroup:
        """Write the remaining batches and the indexes, and sync the files but not their directory.

        `bases` are the base offsets of the segments that this one replaces. `when_ms`, the
        modification time of the newest of them, becomes that of the new files.
        """
        self._write()
        self._add_time_entry()
        contents = {
            names.OFFSET_INDEX: bytes(self._offset_entries),
            names.TIME_INDEX: bytes(self._time_entries),
        }
        if txns:
            contents[names.TXN_INDEX] = b"".join(txn.encode() for txn in txns)
        files: list[File] = [self._log]
        try:
            for suffix, data in contents.items():
                file = self._disk.open(self._path + suffix + names.CLEANED, create=True)
                files.append(file)
                file.pwritev([data], 0)
            self._disk.sync_files(files)
        finally:
            for file in files:
                file.close()
        for suffix in (names.LOG, names.OFFSET_INDEX, names.TIME_INDEX):
            self._disk.set_modified_ms(self._path + suffix + names.CLEANED, when_ms)
        return CleanedGroup(
            bases,
            self._size,
            len(self._offset_entries),
            len(self._time_entries),
            bool(txns),
            self._max_timestamp,
            self._max_timestamp_offset,
        )

    def close(self) -> None:
        """Close the log file of an aborted cleaning."""
        self._log.close()

    def _write(self) -> None:
        if self._buffers:
            self._log.pwritev(self._buffers, self._written)
            self._buffers = []
            self._written = self._size
        if self._written - self._synced >= SYNC_BYTES:
            self._log.sync()
            self._synced = self._written

    def _add_time_entry(self) -> None:
        if self._max_timestamp > self._time_last:
            relative = self._max_timestamp_offset - self._base
            self._time_entries += time_index.ENTRY.pack(self._max_timestamp, relative)
            self._time_last = self._max_timestamp
