"""Opens a partition's directory as a `Log`, after a clean stop or after a crash.

By this time the log directory's journal of recent small batches has been copied into the segments
(`journal_restore.py`), so they hold everything that survived.

The *manifest* is a file in the partition's directory that lists the segments which the log must
have, each with its minimum size and the CRC of its first batch (`manifest.py`). It shows whether a
segment was lost, cut short or replaced.

Two offsets decide how the segments are treated:

- Below the *recovery point*, batches, index entries, leader epochs and aborted transactions were
  all synced before the point was checkpointed (`flush.py`). They are trusted without being read.
- Below `keep_below`, records are known to have been on disk. It is the highest of the recovery
  point, the checkpointed high watermark, and the last base offset in the manifest. The high
  watermark does not count after a crash in page-cache mode (`barnabas.ack.mode`), which commits
  records without syncing them.

`open_log` takes these steps:

1. It reads the topic id, the leader epochs and the manifest.
2. It finishes or undoes interrupted deletions and compactions (`startup_cleanup.py`), and sets
   aside the segments that don't belong to the log (`strays.py`).
3. It finds the end of the log. After a clean stop it reads only the batch headers after the last
   index entry, and checks the whole last segment if they look wrong. After a crash it verifies the
   CRC and offsets of every batch from the last index entry below the recovery point on, and
   rebuilds their index entries (`rebuild.py`). A segment without an index is always checked in
   full.
4. It checks that no segment is missing or cut short (`joining.py`).
5. It drops leader epochs beyond the end, and adds those that it found in the batches.
6. It rebuilds the producer state and the transaction indexes (`producer_recovery.py`).
7. It syncs what it has checked, because after a crash of the process those bytes may be only in the
   page cache. The recovery point then moves to the end of the log.

What an invalid batch in step 3 means depends on its offset:

- At or above `keep_below` it is taken for a torn write. The later segments are set aside, and the log
  is truncated there. In synced mode that loses no committed record, because a synced batch cannot
  be torn and nothing after an unsynced batch counts as durable.
- Below `keep_below` it is corruption, and the records after it may be the only copy. So the valid
  batches and segments that follow are kept, and the lost range is listed in `Log.damage` for repair
  from other replicas. If no valid batch resumes at or below `keep_below`, the log is truncated at
  the invalid one, and `Log.expected_end` shows whether committed records are missing.

`keep_below`, the manifest and step 4 apply only if the caller passes `Expected`.

Everything here blocks and runs on the executor. It builds a new `Log` and shares no state with open
ones. It is safe to repeat after an interruption.
"""

from collections.abc import Callable
from contextlib import closing, suppress
from typing import Final, NamedTuple

from barnabas.ports import Disk
from barnabas.server.config.log_config import LogConfig
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.state.epochs import LeaderEpochs
from barnabas.server.log import names, offset_index, time_index
from barnabas.server.log.checkpoints import Unsynced, decode_partition_metadata, read_file
from barnabas.server.log.damage import Damage, SegmentCheck
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.files import FilePool
from barnabas.server.log.joining import find_gaps, find_surplus, restore_first, set_aside_foreign
from barnabas.server.log.late_records import RUNS_PER_PERIOD
from barnabas.server.log.lookup import pread_blocking
from barnabas.server.log.manifest import Listed, discard_manifest, read_manifest
from barnabas.server.log.producer_recovery import recover_producers
from barnabas.server.log.rebuild import Recovered, first_timestamp, recover_segment
from barnabas.server.log.scan import headers
from barnabas.server.log.segment import Segment, create_files, read_fingerprint, walk
from barnabas.server.log.startup_cleanup import list_segments, remove_leftovers
from barnabas.server.log.strays import set_aside_segments
from barnabas.server.log.tier_state import TierState, attach_remote_part, read_tier_state
from barnabas.telemetry import get_logger

DAY_MS: Final = 86400000
REWRITTEN_BYTES: Final = 1 << 20
"""The size of each write with which recovery rewrites bytes that may not be synced."""
SURPLUS: Final = (
    "the log had dropped them, so they are most likely outdated. Copying over an older copy "
    "without --delete leaves such files"
)


class Expected(NamedTuple):
    """What the checkpoints say a partition's log must contain."""

    #: Records below this offset were committed, and must be on disk.
    committed: int
    #: Compaction may have left gaps below this offset.
    compacted_below: int
    #: True after a crash in page-cache mode. A power cut may then have lost the end of one segment
    #: but kept the next.
    unsynced: bool


def open_log(
    topic: str,
    partition: int,
    path: str,
    config: LogConfig,
    *,
    pool: FilePool,
    now_ms: Callable[[], int],
    pick_jitter: Callable[[int], int],
    clean: bool,
    recovery_point: int = 0,
    log_start: int = 0,
    high_watermark: int = 0,
    producer_expiration_ms: int = DAY_MS,
    expected: Expected | None = None,
    start_is_listed: bool = False,
    shared: Unsynced | None = None,
) -> Log:
    """Open the log in the directory `path`, which must exist.

    `clean` is true if the log directory was stopped cleanly. `recovery_point`, `log_start` and
    `high_watermark` come from the checkpoint files, and are 0 without an entry. `start_is_listed`
    is true if `log_start` has an entry. `pool` is handed to the log but not used here, so this may
    run on any thread. After a crash, the caller first syncs the directory. With `shared`, it must
    sync that before it uses the log.

    Raises `LogDamaged` for broken checkpoint files, and `OSError`.
    """
    opening = _Opening(pool.disk, path, config, clean, recovery_point, log_start)
    log = Log(topic, partition, path, config, pool=pool, now_ms=now_ms, pick_jitter=pick_jitter)
    opening.load_small_files(log)
    if expected is not None:
        opening.expect(expected)
        log_start = opening.log_start
    opening.load_segments()
    end = opening.open_active()
    if expected is not None:
        log.integrity.damage = opening.find_damage(expected, end)
        log.integrity.expected_end = max(expected.committed, *opening.manifest, 0)
    tier = opening.tier_state(start_is_listed)
    log_start = log_start if tier is None else max(log_start, tier.start)
    opening.settle_epochs(log, end)
    log.adopt_segments(opening.segments)
    log.opened(max(log_start, log.bases[0]), end, high_watermark)
    if tier is not None:
        attach_remote_part(log, tier._replace(start=log_start))
    log.integrity.checkpointed_start = (
        log_start if log_start > log.bases[0] or log_start == end else 0
    )
    log.integrity.unconfirmed = end > log.bases[0]
    unsynced = shared or Unsynced()
    recover_producers(
        log,
        opening.snapshots,
        opening.recovered,
        opening.manifest,
        clean=clean and not opening.recovered,
        trusted=min(recovery_point, end),
        expiration_ms=producer_expiration_ms,
        unsynced=unsynced,
    )
    opening.find_late_records(log, unsynced)
    opening.list_unsynced(log, max(recovery_point, high_watermark), unsynced)
    if shared is None:
        unsynced.sync(pool.disk)
    log.start(*opening.active)
    return log


class _Opening:
    """The state of one `open_log`."""

    def __init__(
        self,
        disk: Disk,
        path: str,
        config: LogConfig,
        clean: bool,
        recovery_point: int,
        log_start: int,
    ) -> None:
        self.disk = disk
        self.path = path
        self.config = config
        self.clean = clean
        self.recovery_point = recovery_point
        self.log_start = log_start
        self.segments: list[Segment] = []
        self.snapshots: list[int] = []
        self.recovered: list[Recovered] = []
        self.epochs = LeaderEpochs()
        self.new_names = False
        self.tiered = False
        self.manifest: dict[int, Listed] = {}
        self.compacted_below = names.MAX_LONG
        self.unsynced = False
        self.keep_below = 0
        """Bad bytes below this offset are corruption, not a torn write at the end of the log."""
        self.active = (0, 0, -1, -1)
        """The arguments for `Log.start`."""

    def load_small_files(self, log: Log) -> None:
        """Read `partition.metadata` and `leader-epoch-checkpoint`."""
        data = read_file(self.disk, f"{self.path}/{names.PARTITION_METADATA}")
        if data is not None:
            log.files.topic_id = decode_partition_metadata(data)
        data = read_file(self.disk, f"{self.path}/{names.LEADER_EPOCHS}")
        if data:
            try:
                self.epochs = LeaderEpochs.decode(data.decode())
            except ValueError as error:
                raise LogDamaged(f"{self.path}/{names.LEADER_EPOCHS}: {error}") from error
            log.files.epochs_written = self.epochs.encode()

    def expect(self, expected: Expected) -> None:
        """Read the manifest, and work out which offsets must be on disk."""
        self.manifest = read_manifest(self.disk, self.path)
        self.compacted_below, self.unsynced = expected.compacted_below, expected.unsynced
        self.keep_below = max(expected.committed, self.recovery_point, *self.manifest)
        self.log_start = max([self.log_start, *(each.log_start for each in self.manifest.values())])
        set_aside_foreign(self.disk, self.path, self.manifest)

    def find_damage(self, expected: Expected, end: int) -> list[Damage]:
        """List the gaps between segments, and the bad bytes that recovery skipped within them."""
        disk, segments = self.disk, self.segments
        last = segments[-1]
        known = self.manifest.get(last.base_offset, Listed()).fingerprint
        lost_head = known and read_fingerprint(disk, last) != known
        if lost_head or max(self.manifest, default=0) > last.base_offset:
            # The manifest lists records at the end of the log that are lost. They may be fetched
            # again into segments with other base offsets, so the manifest must go.
            discard_manifest(disk, self.path)
        else:
            last.fingerprint = known
        found = find_gaps(disk, segments, self.manifest, expected.compacted_below)
        limits = [*(segment.base_offset for segment in segments[1:]), end]
        holed = {done.segment for done in self.recovered if done.has_holes}
        for segment, limit in zip(segments, limits, strict=True):
            if segment in holed:
                base = segment.base_offset
                lacks = any(each.base == base and each.end == limit for each in found)
                found = [each for each in found if each.base != base]
                found += SegmentCheck(disk, segment, segment.size, limit, lacks_tail=lacks).run()
        return sorted(each for each in found if each.end > self.log_start)

    def load_segments(self) -> None:
        """List the segments, and check those that need it. An empty log gets an empty segment."""
        present = remove_leftovers(self.disk, self.path)
        self.tiered = names.TIER_STATE in present
        self.segments, self.snapshots, files = list_segments(self.path, present)
        end = self.recovery_point if self.clean else None
        surplus = find_surplus(self.disk, self.segments, self.manifest, self.compacted_below, end)
        if surplus:
            set_aside_segments(self.disk, self.path, surplus, SURPLUS)
            self.segments = [each for each in self.segments if each not in surplus]
        for at, segment in enumerate(self.segments):
            behind = self.segments[at + 1].base_offset if at + 1 < len(self.segments) else None
            # The comparison is >= because a segment that ends at the recovery point may still have
            # been active at that checkpoint. Its last time index entry was then written later.
            unsafe = not self.clean and (behind is None or behind >= self.recovery_point)
            # A segment that lacks an index is checked in full. A crash during its deletion may have
            # left only the `.log` file and one index.
            there = files[segment.base_offset]
            whole = not {names.OFFSET_INDEX, names.TIME_INDEX} <= there
            spares = not unsafe and names.OFFSET_INDEX in there
            if (unsafe or whole) and self._recover(at, trust=not whole, spares=spares):
                break
        if self.segments:
            self._set_aside_below_start()
        if self.segments:
            base = self.segments[0].base_offset
            first = restore_first(self.disk, self.path, self.manifest, base, self.log_start)
            self.segments[:0] = [] if first is None else [first]
        if not self.segments:
            segment = Segment(self.path, self.log_start)
            create_files(self.disk, segment)
            self.segments.append(segment)
            self.new_names = True

    def open_active(self) -> int:
        """Find the end of the last segment, and return the log end offset."""
        segment = self.segments[-1]
        for done in self.recovered:
            if done.segment is segment:
                self.active = done.start_arguments()
                return done.next_offset
        try:
            return self._read_tail(segment)
        except LogDamaged:
            # The segment is invalid despite a clean stop or recovery point: check all of it.
            self._recover(len(self.segments) - 1, trust=False)
            self.active = self.recovered[-1].start_arguments()
            return self.recovered[-1].next_offset

    def tier_state(self, start_is_listed: bool) -> TierState | None:
        """Read `barnabas.tier`, or return None for a log without records in the object store.

        If the file is lost or damaged, the log start and leader epoch checkpoints replace it,
        because they hold the same facts.
        """
        fallback = None
        if start_is_listed and (self.tiered or self.config.remote_storage):
            fallback = TierState(self.log_start, self.epochs.entries())
        if self.tiered:
            return read_tier_state(self.disk, self.path, fallback)
        return fallback if self.log_start < self.segments[0].base_offset else None

    def settle_epochs(self, log: Log, end: int) -> None:
        """Add the leader epochs found in the checked batches, and drop those outside the log."""
        if not self.clean and self.epochs.latest_start >= self.recovery_point:
            # The newest epoch may have had no records, and have been dropped since it was
            # checkpointed (`Log.drop_empty_epoch`). Remove it. The loop below restores it if a
            # batch has it.
            self.epochs.truncate_from_end(self.epochs.latest_start)
        for done in self.recovered:
            for epoch, start in done.epochs:
                if epoch > self.epochs.latest:
                    self.epochs.assign(epoch, start)
        # After a clean stop, keep an epoch that begins exactly at the end. It belongs to a leader
        # that has not appended yet.
        self.epochs.truncate_from_end(end + 1 if self.clean else end)
        self.epochs.truncate_from_start(max(self.log_start, self.segments[0].base_offset))
        log.adopt_epochs(self.epochs)

    def find_late_records(self, log: Log, unsynced: Unsynced) -> None:
        """Read the list of late records, and add those of which a crash may have lost the note.

        They are above the recovery point, and arrived before their file was last modified.
        """
        path, late = f"{self.path}/{names.LATE_RECORDS}", log.late
        late.adopt((read_file(self.disk, path) or b"").decode(errors="replace"))
        late.stored_text = late.text
        expiry_ms, point = self.config.expiry_ms, self.recovery_point
        for done in self.recovered if expiry_ms >= 0 and not self.clean else ():
            segment = done.segment
            written_ms = self.disk.modified_ms(segment.path + names.LOG)
            # A recent timestamp keeps the segment anyway, which spares ordinary logs this read.
            if written_ms - segment.max_timestamp <= expiry_ms // RUNS_PER_PERIOD:
                continue
            start = _position_before(self.disk, segment, point)
            with closing(self.disk.open(segment.path + names.LOG)) as file, suppress(LogDamaged):
                for _, batch in headers(file, start, done.end):
                    is_late = 0 <= batch.base_timestamp < written_ms - expiry_ms
                    if is_late and batch.next_offset > point:
                        late.note(batch.base_offset, batch.next_offset, written_ms, expiry_ms)
        if not late.is_stored:
            unsynced.replacements[path], late.stored_text = late.text.encode(), late.text

    def list_unsynced(self, log: Log, synced_below: int, unsynced: Unsynced) -> None:
        """Add the epochs and the checked segments, which may be only in the page cache.

        Batches from the offset `synced_below` on are first written again. If their earlier sync
        failed, they can be readable although no later sync would write them (`ports.File.sync`).
        There are few of them, because the high watermark is checkpointed every few seconds.
        """
        for done in self.recovered:
            if done.next_offset > synced_below:
                _write_again(self.disk, done.segment, synced_below, done.end)
            unsynced.files += done.paths(self.disk)
        text = log.epochs.encode()
        if changed := text != log.files.epochs_written:
            unsynced.replacements[f"{self.path}/{names.LEADER_EPOCHS}"] = text.encode()
            log.files.epochs_written = text
        if changed or self.recovered or self.new_names:
            unsynced.directories.append(self.path)

    def _recover(self, at: int, *, trust: bool, spares: bool = False) -> bool:
        """Check and repair the segment `self.segments[at]`.

        Returns True if the log ends in this segment because of a torn write. The later segments are
        then set aside. With `trust`, the index entries below the recovery point may be kept.

        `spares` is true if the segment is durable and lacks only its time index. It is then never
        truncated, because the records after any damage are worth more than the index.
        """
        segment = self.segments[at]
        done = recover_segment(
            self.disk,
            segment,
            self.config.index_interval_bytes,
            trusted=self.recovery_point if trust else None,
            keep_below=self.keep_below,
            known_epochs=self.epochs,
            dense=segment is self.segments[-1] and segment.base_offset >= self.compacted_below,
        )
        damaged = done.end < done.file_size
        if damaged and spares:
            self.disk.open(segment.path + names.TIME_INDEX, create=True).close()
            return False
        if damaged and done.next_offset < self.keep_below and at + 1 < len(self.segments):
            # The bad bytes are among committed records. Keep the next segment if it continues those
            # records. Listing this segment's old size in the manifest makes `find_gaps` report the
            # loss.
            damaged = self.segments[at + 1].base_offset > self.keep_below
            self.manifest.setdefault(segment.base_offset, Listed(done.file_size))
            self.manifest = dict(sorted(self.manifest.items()))
        elif self.unsynced and at + 1 < len(self.segments):
            lost_from = max(self.keep_below, self.compacted_below)
            damaged |= lost_from <= done.next_offset < self.segments[at + 1].base_offset
        if damaged:
            get_logger("barnabas.server").warning(
                "%s is truncated from offset %d to its end, where a write was incomplete: %d bytes "
                "are removed",
                self.path,
                done.next_offset,
                done.file_size - done.end,
            )
            # The later segments go first. If this segment were truncated first, a crash would
            # leave a log that looks intact but has a hole.
            why = "they follow an incomplete write"
            set_aside_segments(self.disk, self.path, self.segments[:at:-1], why)
            del self.segments[at + 1 :]
        done.write(self.disk)
        self.recovered.append(done)
        return damaged

    def _read_tail(self, segment: Segment) -> int:
        """Read the batch headers after the last index entry, and return the log end offset.

        Raises `LogDamaged` if they do not fit the file, its index or the recovery point.
        """
        pool = FilePool(self.disk, 4)
        try:
            segment.load_sizes(pool)
            base = segment.base_offset
            log = pool.get(segment.path + names.LOG)
            index = pool.get(segment.path + names.OFFSET_INDEX)
            times = pool.get(segment.path + names.TIME_INDEX)
            _, index_position = offset_index.last(index, segment.offset_bytes, base, pread_blocking)
            stamp, stamp_offset = time_index.last(times, segment.time_bytes, base, pread_blocking)
            if segment.offset_bytes and (index_position >= segment.size):
                raise LogDamaged(f"{segment.path}: index points behind the log")
            if segment.offset_bytes > offset_index.WIDTH and index_position == 0:
                raise LogDamaged(f"{segment.path}: index ends in zeros")
            segment.max_timestamp, segment.max_timestamp_offset = stamp, stamp_offset
            end, position = base, index_position
            for place in walk(log, index_position, segment.size, pread_blocking):
                end, position = place[2] + 1, place[0] + place[3]
                if place[4] > segment.max_timestamp:
                    segment.max_timestamp, segment.max_timestamp_offset = place[4], place[2]
            if position != segment.size:
                raise LogDamaged(f"{segment.path}: ends within a batch")
            if self.keep_below and self.clean and 0 < self.recovery_point != end:
                raise LogDamaged(f"{segment.path}: does not end where it did at the stop")
            self.active = (segment.size, index_position, stamp, first_timestamp(log, segment.size))
            return end
        finally:
            pool.close()

    def _set_aside_below_start(self) -> None:
        """Set aside the segments below the log start, unless retention may delete them.

        The start comes from a checkpoint, which knows a folder only by its name. After a clean stop
        the folder's manifest has the same start, or else the files were put back. A log that ends
        below its start begins again there.
        """
        segments, start = self.segments, self.log_start
        if start <= segments[0].base_offset:
            return
        end = self.open_active() if start > segments[-1].base_offset else names.MAX_LONG
        own = max((each.log_start for each in self.manifest.values()), default=start)
        put_back = self.clean and (own < start or segments[0].base_offset not in self.manifest)
        if end >= start and not (put_back and self.manifest):
            return
        limits = [*(each.base_offset for each in segments[1:]), end]
        below = [each for each, limit in zip(segments, limits, strict=True) if limit <= start]
        why = f"the offsets below {start} were deleted, but not from these files"
        if len(below) == len(segments):
            discard_manifest(self.disk, self.path)
            self.manifest = {}
            self.epochs.clear()
            self.new_names = True
            # Move the newest first, so that after a crash the log still ends below its start.
            below.reverse()
        elif segments[len(below)].base_offset < start:
            text = "%s: %s. Those in its first segment are not served"
            get_logger("barnabas.server").warning(text, self.path, why)
        set_aside_segments(self.disk, self.path, below, why)
        self.segments = [each for each in segments if each not in below]
        self.recovered = [done for done in self.recovered if done.segment not in below]


def _position_before(disk: Disk, segment: Segment, offset: int) -> int:
    """The file position of the last indexed batch at or before `offset`."""
    with closing(disk.open(segment.path + names.OFFSET_INDEX)) as index:
        base = segment.base_offset
        return offset_index.lookup(index, index.size(), base, offset, pread_blocking)[1]


def _write_again(disk: Disk, segment: Segment, offset: int, end: int) -> None:
    """Rewrite a segment's bytes in place, from about `offset` up to the file position `end`.

    That makes the pages dirty, so that the next sync writes them to the device.
    """
    start = _position_before(disk, segment, offset)
    with closing(disk.open(segment.path + names.LOG)) as file:
        for position in range(start, end, REWRITTEN_BYTES):
            file.pwritev([file.pread(min(REWRITTEN_BYTES, end - position), position)], position)
