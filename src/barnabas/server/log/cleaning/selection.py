"""Selects the log to compact next, and the range to compact, by Kafka's rules. Pure."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from barnabas.server.config.log_config import LogConfig


class SegmentState(NamedTuple):
    """The facts about one segment that the selection needs.

    `largest` is its largest timestamp, or its file's modification time if it has none. It is set
    only with a `min.compaction.lag.ms`. `first` is the timestamp of its first batch, and is set
    only with a `max.compaction.lag.ms`. An unset field is -1.
    """

    base: int
    size: int
    largest: int
    first: int


class LogState(NamedTuple):
    """A snapshot of one compacted log.

    `segments` lists all segments, with the active one last. Below the offset `stable`, all records
    are committed and durable, and no transaction is open. `checkpoint` is the offset at which the
    previous cleaning ended.
    """

    segments: Sequence[SegmentState]
    start: int
    end: int
    stable: int
    checkpoint: int | None
    config: LogConfig


class Candidate(NamedTuple):
    """The range of a log that could be compacted, and how urgent that is."""

    first_dirty: int
    first_uncleanable: int
    ratio: float
    """The dirty ratio: `cleanable` divided by all the bytes that a cleaning would read."""
    overdue_ms: int
    """How long its oldest dirty records have waited beyond `max.compaction.lag.ms`."""
    cleanable: int = 0
    """The size of the dirty segments that may be cleaned, in bytes."""


def first_dirty(facts: LogState) -> int:
    """The offset at which the last cleaning ended. If the log lacks that offset, the log start."""
    checkpoint = facts.start if facts.checkpoint is None else facts.checkpoint
    return checkpoint if facts.start <= checkpoint <= facts.end else facts.start


def judge(facts: LogState, now_ms: int) -> Candidate | None:
    """The log as a candidate, `None` when there is nothing to clean or not enough."""
    found = measure(facts, now_ms)
    return found if found is not None and is_ready(found, facts.config) else None


def is_ready(found: Candidate, config: LogConfig) -> bool:
    """Whether a log is dirty enough to clean, or is past its `max.compaction.lag.ms`."""
    return found.overdue_ms > 0 or found.ratio > config.min_cleanable_dirty_ratio


def measure(facts: LogState, now_ms: int) -> Candidate | None:
    """The log's cleanable range, however small. None if there is nothing to clean."""
    dirty = first_dirty(facts)
    segments = facts.segments
    uncleanable = _segment_base(segments, max(dirty, _uncleanable(facts, dirty, now_ms)))
    clean = sum(one.size for one in segments if one.base < dirty)
    cleanable = sum(
        one.size
        for at, one in enumerate(segments[:-1])
        if one.base < uncleanable and segments[at + 1].base > dirty
    )
    if not cleanable:
        return None
    ratio = cleanable / (clean + cleanable)
    return Candidate(dirty, uncleanable, ratio, _waited(facts, dirty, now_ms), cleanable)


def filthiest(candidates: Iterable[Candidate]) -> Candidate | None:
    """The candidate with the highest dirty ratio. In a tie, the first."""
    return max(candidates, key=lambda one: one.ratio, default=None)


def _uncleanable(facts: LogState, dirty: int, now_ms: int) -> int:
    """The first offset that must not be cleaned."""
    bound = min(facts.stable, facts.segments[-1].base)
    lag = facts.config.min_compaction_lag_ms
    if lag > 0:
        for one in _dirty_closed(facts, dirty):
            if one.largest > now_ms - lag:
                return min(bound, one.base)
    return bound


def _waited(facts: LogState, dirty: int, now_ms: int) -> int:
    """How long (ms) the oldest dirty segment is beyond `max.compaction.lag.ms`."""
    until = now_ms - facts.config.max_compaction_lag_ms
    firsts = [one.first for one in _dirty_closed(facts, dirty) if one.first > 0]
    return max(0, until - min(firsts)) if firsts else 0


def _dirty_closed(facts: LogState, dirty: int) -> list[SegmentState]:
    """The dirty segments, except for the active segment."""
    segments = facts.segments
    return [one for at, one in enumerate(segments[:-1]) if segments[at + 1].base > dirty]


def _segment_base(segments: Sequence[SegmentState], offset: int) -> int:
    """The base offset of the segment that holds `offset`. Only whole segments are cleaned."""
    return max((one.base for one in segments if one.base <= offset), default=segments[0].base)
