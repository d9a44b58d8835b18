"""Snapshots of a log's state, as input to the selection and to the compactor."""

from barnabas.server.config.log_config import MAX_LONG
from barnabas.server.datapath.log.log import Log
from barnabas.server.log import names
from barnabas.server.log.cleaning.plan import CleanableSegment, CleaningPlan, LastRecord
from barnabas.server.log.cleaning.selection import Candidate, LogState, SegmentState, first_dirty
from barnabas.server.log.lookup import pread_blocking
from barnabas.server.log.segment import Segment, load_first_timestamp, load_max_timestamp


def facts_of(log: Log, checkpoint: int | None) -> LogState:
    """Take a snapshot of the log for `selection`.

    `checkpoint` is the log's entry in `cleaner-offset-checkpoint`. Reads at most a few bytes of
    each segment. Raises `OSError`.
    """
    bare = LogState(
        [SegmentState(segment.base_offset, 0, -1, -1) for segment in log.segments],
        log.log_start_offset,
        log.end_offset,
        _stable(log),
        checkpoint,
        log.config,
    )
    dirty = first_dirty(bare)
    return bare._replace(segments=[_facts(log, at, dirty) for at in range(len(log.segments))])


def plan_of(log: Log, candidate: Candidate, now_ms: int) -> CleaningPlan:
    """The plan for cleaning a log. The caller fills in the fields that `log.cleaner.*` sets."""
    bound = candidate.first_uncleanable
    config = log.config
    last_records = {
        producer_id: LastRecord(entry.batches[-1].last_offset if entry.batches else -1, entry.epoch)
        for producer_id, entry in log.producers.producers.items()
    }
    return CleaningPlan(
        log.path,
        tuple(_source(segment) for segment in log.segments if segment.base_offset < bound),
        tuple(
            segment.base_offset
            for segment in log.segments
            if segment.base_offset >= bound and segment.has_txns
        ),
        candidate.first_dirty,
        bound,
        now_ms,
        last_records,
        config.segment_bytes,
        config.segment_index_bytes,
        config.index_interval_bytes,
        config.delete_retention_ms,
        map_bytes=0,
        load_factor=0.0,
        read_bytes=0,
    )


def _source(segment: Segment) -> CleanableSegment:
    return CleanableSegment(
        segment.base_offset,
        segment.size,
        segment.offset_bytes,
        segment.time_bytes,
        segment.has_txns,
    )


def _stable(log: Log) -> int:
    """The offset below which all records are committed, durable and in closed segments.

    No transaction below it is still open.
    """
    stable = min(log.producers.last_stable_offset(log.high_watermark), log.durable_offset)
    return min(stable, log.files.settled_base)


def _facts(log: Log, at: int, dirty: int) -> SegmentState:
    segment, config = log.segments[at], log.config
    segment.load_sizes(log.pool)
    largest = first = -1
    if at + 1 < len(log.bases) and log.bases[at + 1] > dirty:
        if config.min_compaction_lag_ms > 0:
            largest = load_max_timestamp(segment, log.pool, pread_blocking)
            if largest < 0:
                largest = log.disk.modified_ms(segment.file(names.LOG))
        if config.max_compaction_lag_ms < MAX_LONG:
            first = load_first_timestamp(segment, log.pool, pread_blocking)
    return SegmentState(segment.base_offset, segment.size, largest, first)
