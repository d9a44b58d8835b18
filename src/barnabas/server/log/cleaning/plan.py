"""The input and the results of a cleaning, which is one compaction pass over one log.

They are plain values, because another process may do the work.
"""

from typing import NamedTuple


class CleanableSegment(NamedTuple):
    """A segment that may be cleaned: its base offset, and the sizes of its data and indexes."""

    base: int
    size: int
    offset_bytes: int
    time_bytes: int
    has_txns: bool


class LastRecord(NamedTuple):
    """Identifies the batch that holds an active producer's state. Compaction keeps its header.

    That batch is the producer's last data batch, which ends at `data_offset`. If `data_offset` is
    -1, it is a transaction marker with the producer epoch `epoch`.
    """

    data_offset: int
    epoch: int


class CleaningPlan(NamedTuple):
    """Everything that the worker needs to clean one log.

    The log is dirty, that is not compacted yet, from the offset `first_dirty` on.
    `first_uncleanable` is the base offset of the first segment that must not be touched. Sizes are
    in bytes, and times in milliseconds.
    """

    directory: str
    sources: tuple[CleanableSegment, ...]
    """All segments below `first_uncleanable`."""
    later_txns: tuple[int, ...]
    """Bases of the later segments that have a transaction index."""
    first_dirty: int
    first_uncleanable: int
    now_ms: int
    last_records: dict[int, LastRecord]
    """The last batch of each active producer, by producer id."""
    segment_bytes: int
    segment_index_bytes: int
    index_interval_bytes: int
    delete_retention_ms: int
    map_bytes: int
    """The memory limit for the map from key to offset."""
    load_factor: float
    """How full the map may get."""
    read_bytes: int
    """The size of one read from a segment."""
    held_back_ms: int = 0
    """How far the time for deleting lags behind `now_ms` (`CheckedClock.held_back_ms`).

    Existing delete horizons are compared with `now_ms - held_back_ms`. New ones count from
    `now_ms`.
    """
    keeps_deletes: bool = False
    """If true, no tombstone or transaction marker is removed, because a replica may lack it."""


class CleanedGroup(NamedTuple):
    """A finished, synced `.cleaned` segment that is to replace the segments at `bases`."""

    bases: tuple[int, ...]
    size: int
    offset_bytes: int
    time_bytes: int
    has_txns: bool
    max_timestamp: int
    max_timestamp_offset: int


class Summary(NamedTuple):
    """The result of a whole cleaning. The log remains dirty from `end_offset` on."""

    end_offset: int
    bytes_read: int
    bytes_written: int
    batches_kept_broken: int
    """How many batches were kept unchanged because their records cannot be read."""
    map_used: float
    """The fraction of `map_bytes` that the keys took."""
