"""Recovers one segment: checks its batches, and repairs its indexes."""

from contextlib import suppress
from typing import Final

from barnabas.ports import Disk, File
from barnabas.server.datapath.state.epochs import LeaderEpochs
from barnabas.server.log import names, offset_index, time_index
from barnabas.server.log.checkpoints import read_file, replace_file, sync_path
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.lookup import pread_blocking
from barnabas.server.log.scan import Scan, batch_is_valid
from barnabas.server.log.segment import Segment, walk

MAX_INDEX_BYTES: Final = 1 << 30


class Recovered:
    """The result of checking a segment. `write` applies it to the segment's files.

    `end` is the position after the last valid batch. `offset_entries` and `time_bytes` are the
    parts of the old indexes that are kept. `mends` is true if index entries that the next start
    would trust have to be rewritten.
    """

    def __init__(
        self,
        segment: Segment,
        scan: Scan,
        offset_entries: bytes,
        time_bytes: int,
        file_size: int,
        *,
        mends: bool,
    ) -> None:
        self.segment = segment
        self.file_size = file_size
        self.end = scan.end
        self.next_offset = scan.next_offset
        self.epochs = scan.epochs
        self.has_holes = scan.has_holes
        self.first_timestamp = scan.first_timestamp
        self._scan = scan
        self._offset_entries = offset_entries
        self._time_bytes = time_bytes
        self._mends = mends

    def write(self, disk: Disk) -> None:
        """Truncate the segment after its last valid batch, and rewrite the untrusted index entries.

        The caller syncs the files. It is safe to repeat after a crash.
        """
        segment, scan = self.segment, self._scan
        scan.add_time_entry()  # the final entry, which a roll or a clean stop would have written
        if self.end < self.file_size:
            _replace_tail(disk, segment.path + names.LOG, self.end, b"")
        segment.size = self.end
        segment.offset_bytes = len(self._offset_entries) + len(scan.offset_entries)
        segment.time_bytes = self._time_bytes + len(scan.time_entries)
        segment.max_timestamp = scan.max_timestamp
        segment.max_timestamp_offset = scan.max_timestamp_offset
        offsets, times = segment.path + names.OFFSET_INDEX, segment.path + names.TIME_INDEX
        if self._mends:
            # The next start assumes that a valid offset index implies a valid time index. So remove
            # the offset index until the time index is durable. After a crash in between, the whole
            # segment is checked again.
            folder = segment.path.rpartition("/")[0]
            disk.unlink(offsets)
            disk.sync_dir(folder)
            _replace_tail(disk, times, self._time_bytes, scan.time_entries)
            sync_path(disk, times)
            disk.sync_dir(folder)
            replace_file(disk, offsets, self._offset_entries + scan.offset_entries)
        else:
            _replace_tail(disk, offsets, len(self._offset_entries), scan.offset_entries)
            _replace_tail(disk, times, self._time_bytes, scan.time_entries)

    def start_arguments(self) -> tuple[int, int, int, int]:
        """The arguments for `Log.start`, if this is the log's last segment."""
        first = self.first_timestamp
        return (
            self.end,
            self._scan.index_position,
            self._scan.time_last,
            -1 if first is None else first,
        )

    def paths(self, disk: Disk) -> list[str]:
        """The files that have to be synced."""
        paths = [self.segment.path + s for s in (names.LOG, names.OFFSET_INDEX, names.TIME_INDEX)]
        txns = self.segment.path + names.TXN_INDEX
        return [*paths, txns] if disk.exists(txns) else paths


def recover_segment(
    disk: Disk,
    segment: Segment,
    interval: int,
    *,
    trusted: int | None,
    keep_below: int = 0,
    dense: bool = False,
    known_epochs: LeaderEpochs | None = None,
) -> Recovered:
    """Check the batches of `segment`, without changing any file.

    Index entries below the offset `trusted` are kept if they are plausible, and if the last of them
    points to a valid batch with the right offset. The check then begins at that batch, and
    otherwise at the start of the file.

    With `trusted=None` no entry is kept. `Recovered.write` then replaces the indexes crash-safely,
    because the next start may trust them. `Scan` describes the other options.
    """
    base = segment.base_offset
    file = disk.open(segment.path + names.LOG)
    try:
        size = file.size()
        kept, time_bytes, position = b"", 0, 0
        stamp, stamp_offset = -1, base
        entries = _sound_entries(disk, segment, trusted or 0, file, size)
        if entries:
            relative, position = offset_index.ENTRY.unpack(entries[-offset_index.WIDTH :])
            times = read_file(disk, segment.path + names.TIME_INDEX, MAX_INDEX_BYTES) or b""
            time_bytes = time_index.valid_prefix(times, relative)
            if time_index.is_torn(times, time_bytes, relative):
                time_bytes = position = 0
            else:
                kept = entries
            if time_bytes:
                last = times[time_bytes - time_index.WIDTH : time_bytes]
                stamp, at = time_index.ENTRY.unpack(last)
                stamp_offset = base + at
        scan = Scan(
            file,
            base,
            interval,
            position=position,
            max_timestamp=stamp,
            max_timestamp_offset=stamp_offset,
            time_last=stamp,
            keep_below=keep_below,
            dense=dense,
            known_epochs=known_epochs,
        )
        if position:
            scan.first_timestamp = first_timestamp(file, size)
        mends = trusted is None or len(entries) > len(kept)
        if trusted and scan.offset_entries:
            mends |= offset_index.ENTRY.unpack_from(scan.offset_entries)[0] < trusted - base
        return Recovered(segment, scan, kept, time_bytes, size, mends=mends)
    finally:
        file.close()


def _sound_entries(disk: Disk, segment: Segment, trusted: int, log: File, size: int) -> bytes:
    """The index entries below `trusted` that are valid, possibly none."""
    limit = trusted - 1 - segment.base_offset
    if limit < 0 or not disk.exists(segment.path + names.TIME_INDEX):
        return b""
    data = read_file(disk, segment.path + names.OFFSET_INDEX, MAX_INDEX_BYTES) or b""
    data = data[: offset_index.valid_prefix(data, limit, size)]
    if not data:
        return b""
    relative, position = offset_index.ENTRY.unpack(data[-offset_index.WIDTH :])
    head = log.pread(27, position)
    last = int.from_bytes(head[:8], "big") + (
        int.from_bytes(head[23:27], "big") if head[16:17] == b"\x02" else 0
    )
    if last != segment.base_offset + relative or not batch_is_valid(log, position, size):
        return b""
    return data


def first_timestamp(file: File, size: int) -> int:
    """The max timestamp of a segment's first batch, or -1 if there is none."""
    # A read or the background check for damage will report this.
    with suppress(LogDamaged):
        for place in walk(file, 0, size, pread_blocking):
            return place[4]
    return -1


def _replace_tail(disk: Disk, path: str, keep: int, data: bytes | bytearray) -> None:
    """Keep the first `keep` bytes of a file, and replace the rest by `data` if it differs."""
    file = disk.open(path, create=True)
    try:
        if file.size() == keep + len(data) and file.pread(len(data), keep) == data:
            return
        file.truncate(keep)
        if data:
            file.pwritev([data], keep)
    finally:
        file.close()
