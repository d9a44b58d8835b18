"""Rebuilds producer state from the newest usable snapshot and the batch headers after it."""

from binascii import crc32

from barnabas.ports import Disk, File
from barnabas.records.batch import CONTROL_BIT, BatchHeader
from barnabas.server.datapath.log.log import Log
from barnabas.server.log import names, txn_index
from barnabas.server.log.checkpoints import Unsynced, read_file, replace_file
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.lookup import pread_blocking
from barnabas.server.log.manifest import Listed
from barnabas.server.log.producer_log import (
    newest_snapshot,
    read_snapshot,
    snapshot_path,
    stray_snapshots,
    track_batch,
)
from barnabas.server.log.rebuild import MAX_INDEX_BYTES, Recovered
from barnabas.server.log.scan import headers
from barnabas.server.log.segment import Segment, locate


def recover_producers(
    log: Log,
    snapshots: list[int],
    recovered: list[Recovered],
    manifest: dict[int, Listed],
    *,
    clean: bool,
    trusted: int,
    expiration_ms: int,
    unsynced: Unsynced,
) -> None:
    """Rebuild `log.producers` up to `log.end_offset`, and repair the transaction indexes.

    `snapshots` are the offsets of the snapshot files, and `recovered` the segments that recovery
    has checked. Index entries are known to be on disk for the aborted transactions that end below
    the offset `trusted`. The snapshot at the end of the log is added to `unsynced`.

    After a clean stop, a log without snapshots has no producers, because the stop would have
    written one. Kafka follows the same rule.
    """
    disk, end = log.disk, log.end_offset
    for offset in [offset for offset in snapshots if offset > end]:
        disk.unlink(snapshot_path(log.path, offset))  # beyond the end of the log
        snapshots.remove(offset)
    if not clean:
        for offset in [offset for offset in snapshots if offset > trusted]:
            if read_snapshot(disk, log.path, offset) is None:
                snapshots.remove(offset)
    log.files.snapshots = snapshots
    log.producers.truncate(end)
    insane = [s for s in log.segments if not _sane(disk, s, manifest.get(s.base_offset, Listed()))]
    if clean and not snapshots and not insane:
        return
    # Replay from here, to cover every aborted transaction whose index entry may be lost.
    begin = end
    if recovered:
        begin = min(begin, max(trusted, recovered[0].segment.base_offset))
    for segment in insane:
        begin = min(begin, segment.base_offset)
    found = newest_snapshot(disk, log.path, snapshots, begin)
    start = log.log_start_offset
    if found is not None and found[0] >= start:
        start = found[0]
        log.producers.load(found[1], start, log.now_ms(), expiration_ms)
    rewritten = {done.segment.base_offset for done in recovered} | {s.base_offset for s in insane}
    for segment in log.segments[: max(0, log.segment_index(start))]:
        if segment.base_offset in rewritten:
            _Replay(log, segment, start, trusted, rewrite=True).finish()
    if found is not None and found[0] == end:
        _Replay(log, log.segments[-1], start, trusted, rewrite=bool(rewritten)).finish()
        return
    for segment in log.segments[max(0, log.segment_index(start)) :]:
        kept = 0 if segment in insane else trusted
        one = _Replay(log, segment, start, kept, rewrite=segment.base_offset in rewritten)
        one.run(snapshot=segment.base_offset > start and segment.base_offset not in snapshots)
    log.producers.end_offset = end
    # Drop expired producers. Compaction may have removed such a producer's last batch. The replay
    # would then have found an older sequence, and the producer's next batch would be refused.
    log.producers.expire(log.now_ms(), expiration_ms)
    if log.producers.producers or snapshots:
        unsynced.replacements |= _take_snapshot(log, end)
    for offset in stray_snapshots(snapshots, log.bases):
        unsynced.obsolete.append(snapshot_path(log.path, offset))
        snapshots.remove(offset)


def replay(log: Log, start: int) -> None:
    """Replay the batch headers from `start` on into the producer state. No file is written."""
    for segment in log.segments[max(0, log.segment_index(start)) :]:
        _Replay(log, segment, start, 0, rewrite=False).run(snapshot=False)


def _take_snapshot(log: Log, offset: int) -> dict[str, bytes]:
    """List a snapshot at `offset`, if one is needed, and return the file for the caller to write."""
    if offset in log.files.snapshots or offset <= log.log_start_offset:
        return {}
    log.files.snapshots.append(offset)
    log.files.snapshots.sort()
    return {snapshot_path(log.path, offset): log.producers.snapshot(log.now_ms())}


def _sane(disk: Disk, segment: Segment, listed: Listed) -> bool:
    """Whether a transaction index is well-formed, and has the checksum that `listed` records."""
    if not segment.has_txns:
        return not listed.txn_bytes
    data = read_file(disk, segment.path + names.TXN_INDEX, MAX_INDEX_BYTES) or b""
    unchanged = crc32(data[: listed.txn_bytes]) == listed.txn_crc
    return unchanged and txn_index.sane(data, segment.base_offset)


def _track(log: Log, header: BatchHeader, batch: bytes) -> txn_index.AbortedTxn | None:
    try:
        return track_batch(log.producers, header, batch, header.base_offset)
    except LogDamaged:
        return None  # an invalid control record with a valid CRC: it never had an effect


class _Replay:
    """Replays one segment into the producer state.

    With `rewrite` it also rebuilds the transaction index, from the offset `trusted` on.
    """

    def __init__(
        self, log: Log, segment: Segment, start: int, trusted: int, *, rewrite: bool
    ) -> None:
        self._log = log
        self._segment = segment
        self._start = start
        self._trusted = trusted
        self._rewrite = rewrite
        self._aborted: list[txn_index.AbortedTxn] = []

    def run(self, *, snapshot: bool) -> None:
        """Replay the segment. With `snapshot`, first write the snapshot that belongs at its base."""
        log, segment = self._log, self._segment
        if snapshot:
            Unsynced(replacements=_take_snapshot(log, segment.base_offset)).sync(log.disk)
        expected = max(self._start, segment.base_offset)
        file = log.disk.open(segment.path + names.LOG)
        try:
            size = file.size()
            for position, header in headers(file, self._begin(file, size), size):
                if header.base_offset > expected:
                    log.producers.gap_end = header.base_offset
                expected = header.next_offset
                if header.producer_id < 0 or header.base_offset < self._start:
                    continue
                batch = b""
                if header.attributes & CONTROL_BIT:
                    batch = file.pread(header.size, position)
                txn = _track(log, header, batch)
                if txn is not None:
                    self._aborted.append(txn)
        except LogDamaged:
            # This is bit rot below the recovery point, where batches are not verified. Reads will
            # report it. The replay of this segment stops here, but the log is not truncated, and
            # the existing entries of the transaction index are kept.
            self._trusted = self._trusted or log.end_offset
        finally:
            file.close()
        if segment is not log.segments[-1]:
            if expected < (following := log.bases[log.segment_index(segment.base_offset) + 1]):
                log.producers.gap_end = following
            # A closed segment's batches were stored by the time of its last change. Those of the
            # active segment count as stored now, because a crash may have lost its newest time.
            log.producers.stamp(log.disk.modified_ms(segment.path + names.LOG))
        self.finish()

    def _begin(self, file: File, size: int) -> int:
        if self._start <= self._segment.base_offset:
            return 0
        index = self._log.disk.open(self._segment.path + names.OFFSET_INDEX)
        try:
            self._segment.offset_bytes = index.size() // 8 * 8
            place = locate(self._segment, file, index, self._start, size, pread_blocking)
        finally:
            index.close()
        return size if place is None else place[0]

    def finish(self) -> None:
        """With `rewrite`, write the transaction index: trusted old entries, then replayed ones."""
        if not self._rewrite:
            return
        segment, disk = self._segment, self._log.disk
        path = segment.path + names.TXN_INDEX
        old = (read_file(disk, path, MAX_INDEX_BYTES) or b"") if segment.has_txns else b""
        limit = max(self._trusted, self._start)
        kept = txn_index.valid_entries(old, segment.base_offset)
        kept = [txn for txn in kept if txn.last_offset < limit]
        last = kept[-1].last_offset if kept else -1
        entries = kept + [txn for txn in self._aborted if txn.last_offset > last]
        data = b"".join(txn.encode() for txn in entries)
        if data == old:
            return
        segment.has_txns = bool(data)
        if not data:
            disk.unlink(path)
            return
        # Replace it atomically, so that a crash cannot lose the entries below the recovery point.
        replace_file(disk, path, data)
