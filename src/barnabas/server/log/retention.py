"""Retention: selects the segments to delete, and deletes them.

A segment expires by its newest timestamp. Unless the topic has `barnabas.strict.retention`, it is
still kept for a record that arrived late (`late_records.py`), and for a queue's unfinished job
(`share/queue_retention.py`). `retention.bytes` and DeleteRecords make no such exceptions.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import TypeAlias

from barnabas.server.config.log_config import LogConfig
from barnabas.server.datapath.log.log import Log
from barnabas.server.log import names
from barnabas.server.log.checked_clock import CheckedClock
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.lookup import pread_blocking
from barnabas.server.log.segment import Segment, confirm_max_timestamp, load_max_timestamp

IsFinished: TypeAlias = Callable[[int], bool]
"""Whether all jobs of a log below an offset are known to be finished."""
AskQueues: TypeAlias = Callable[[Log, Callable[[], None]], IsFinished]
"""Returns a log's `IsFinished`.

If that says no because it has yet to ask the queues, the callback is called when it knows.
"""


class Deletion:
    """The disk work for segments that were taken out of a log: first `mark`, later `remove`.

    `base` is the base offset of the log's first remaining segment.
    """

    __slots__ = ("_directory", "_disk", "_paths", "_snapshots", "base")

    def __init__(self, log: Log, segments: list[Segment], snapshots: list[int]) -> None:
        self._disk = log.disk
        self._directory = log.path
        self._paths = [segment.path for segment in segments]
        self._snapshots = snapshots
        self.base = log.bases[0]

    def mark(self) -> None:
        """Rename the segments' files to `.deleted`, and delete their producer snapshots. Blocks.

        The oldest segment goes first, and each is durable before the next, so a crash never leaves
        a gap between segments.

        Within a segment the `.log` file goes first. A start removes an index without a log, but
        would recover a log without an index. If there is a transaction index, the `.log` file's
        rename is synced first. Otherwise a power cut could bring the records back without the index
        that says which of them were aborted.
        """
        disk = self._disk
        for path in self._paths:
            if disk.exists(path + names.TXN_INDEX) and disk.exists(path + names.LOG):
                disk.rename(path + names.LOG, path + names.LOG + names.DELETED)
                disk.sync_dir(self._directory)
            for suffix in names.SEGMENT_SUFFIXES:
                if disk.exists(path + suffix):
                    disk.rename(path + suffix, path + suffix + names.DELETED)
            disk.sync_dir(self._directory)
        for offset in self._snapshots:
            disk.unlink(f"{self._directory}/{names.offset_name(offset)}{names.SNAPSHOT}")

    def remove(self) -> None:
        """Unlink the marked files. Blocks; harmless when the partition was deleted meanwhile."""
        for path in self._paths:
            for suffix in names.SEGMENT_SUFFIXES:
                self._disk.unlink(path + suffix + names.DELETED)


def delete_old_segments(
    log: Log,
    now_ms: int,
    high_watermark: int,
    clock: CheckedClock | None = None,
    finished: IsFinished | None = None,
) -> tuple[Deletion | None, bool]:
    """Take the segments that are past retention out of `log`, and move its log start.

    Returns the `Deletion` to carry out on disk, or None, and whether the log was rolled. It is
    rolled if the active segment is past retention too. A later call deletes that segment, once the
    roll is durable.

    A segment is deleted only when the writer has finished with it. After a roll, its indexes may
    still need a sync even if its batches are durable.
    """
    if log.tiered_start >= 0:
        due = max(0, log.segment_index(log.removable_below))
    else:
        due = count_due(log, log.config, now_ms, high_watermark, clock, finished)
    rolled = (due == len(log.segments) or _is_prolonged(log, now_ms)) and not _active_is_empty(log)
    due = min(due, len(log.segments) - 1)
    if rolled:
        log.roll()
    while due and (
        log.bases[due] > log.durable_offset or log.bases[due - 1] >= log.files.settled_base
    ):
        due -= 1
    return (drop_segments(log, due) if due else None), rolled


def _is_prolonged(log: Log, now_ms: int) -> bool:
    """Whether the active segment's first record has expired, and stays for later, late records.

    Their timestamps may never reach `segment.ms`, so a trickle of them would keep it until it is full.
    """
    active, expiry_ms = log.segments[-1], log.config.expiry_ms
    if not (log.late.text and 0 <= expiry_ms < now_ms - active.max_timestamp):
        return False
    first = range(active.base_offset, active.base_offset + 1)
    return not log.late.keeps(first, now_ms, log.now_ms(), expiry_ms)


def drop_segments(log: Log, count: int) -> Deletion:
    """Take the first `count` segments out of the log (never the active one)."""
    gone = log.segments[:count]
    del log.segments[:count]
    del log.bases[:count]
    for segment in gone:
        segment.forget(log.pool)
    log.files.marks.clear()
    start = log.bases[0]
    log.raise_local_start(start)
    log.producers.log_start_moved(log.log_start_offset)
    log.epochs.truncate_from_start(log.earliest_offset)
    log.late.forget_below(log.earliest_offset)
    snapshots = [offset for offset in log.files.snapshots if offset < start]
    log.files.snapshots = log.files.snapshots[len(snapshots) :]
    log.start_moved()
    return Deletion(log, gone, snapshots)


def count_due(
    log: Log,
    config: LogConfig,
    now_ms: int,
    high_watermark: int,
    clock: CheckedClock | None = None,
    finished: IsFinished | None = None,
) -> int:
    """How many of the oldest segments may be deleted by size, age or log start. Raises `OSError`.

    `clock` may be keeping `now_ms` behind the wall clock after a suspicious jump. A segment then
    still expires if this node has itself seen it go unmodified for `retention.ms`.
    """
    deletes = "delete" in config.cleanup_policy
    excess = log.size() - config.retention_bytes if config.retention_bytes >= 0 else -1
    rules: list[Callable[[int, Segment], bool]] = [
        lambda at, _: at + 1 < len(log.bases) and log.bases[at + 1] <= log.log_start_offset
    ]
    if deletes and excess > 0:
        sizes = [0]
        for segment in log.segments:
            sizes.append(sizes[-1] + segment.size)
        rules.append(lambda at, _: excess >= sizes[at + 1])
    if deletes and config.retention_ms >= 0:
        held = clock if clock is not None and clock.compared and clock.held_back_ms() else None

        def expired(at: int, segment: Segment) -> bool:
            at_ms = now_ms
            if held is not None and _rested_ms(log, segment, held) > config.retention_ms:
                at_ms = held.wall_ms()
            return _expired(log, segment, at_ms, config.retention_ms) and not is_spared(
                log, config, range(segment.base_offset, _end_of(log, at)), at_ms, finished
            )

        rules.append(expired)
    longest = 0
    for rule in rules:
        count = 0
        for at, segment in enumerate(log.segments):
            last_and_empty = at + 1 == len(log.segments) and _active_is_empty(log)
            if high_watermark < _end_of(log, at) or last_and_empty or not rule(at, segment):
                break
            count += 1
        longest = max(longest, count)
    return longest


def is_spared(
    log: Log, config: LogConfig, offsets: range, now_ms: int, finished: IsFinished | None
) -> bool:
    """Whether records whose timestamps have expired must still be kept."""
    return not config.strict_retention and (
        log.late.keeps(offsets, now_ms, log.now_ms(), config.retention_ms)
        or (finished is not None and not finished(offsets.stop))
    )


def _end_of(log: Log, at: int) -> int:
    return log.bases[at + 1] if at + 1 < len(log.bases) else log.end_offset


def _active_is_empty(log: Log) -> bool:
    return not log.segments[-1].size and log.written_offset <= log.bases[-1]


def _rested_ms(log: Log, segment: Segment, clock: CheckedClock) -> int:
    """How long the segment has certainly gone unmodified, whichever clock is right."""
    if segment is log.segments[-1] and log.stored_offset < log.end_offset:
        return 0
    try:
        return clock.seen_since_ms(log.disk.modified_ms(segment.file(names.LOG)))
    except FileNotFoundError:  # it is being created or renamed
        return 0


def _expired(log: Log, segment: Segment, now_ms: int, retention_ms: int) -> bool:
    stamp = load_max_timestamp(segment, log.pool, pread_blocking)
    if now_ms - stamp > retention_ms and segment.base_offset < log.files.settled_base:
        with suppress(LogDamaged):  # otherwise a damaged segment would stop retention for ever
            stamp = confirm_max_timestamp(segment, log.pool, pread_blocking)
    if stamp < 0:
        if segment is log.segments[-1] and log.stored_offset < log.end_offset:
            return False  # its newest records are still in memory, so the file's time is too old
        stamp = log.disk.modified_ms(segment.file(names.LOG))
    return now_ms - stamp > retention_ms


def raise_log_start(log: Log, offset: int) -> bool:
    """Make records below `offset` unreadable, for DeleteRecords or to follow the leader.

    The next retention run deletes whole segments below it. Returns whether the log start moved.
    """
    offset = min(offset, log.end_offset)
    if offset <= log.earliest_offset:
        return False
    log.raise_start(offset)
    log.producers.log_start_moved(offset)
    log.epochs.truncate_from_start(offset)
    log.start_moved()
    return True
