"""`Indexer`: decides which batches of the active segment get index entries, and encodes them.

As in Kafka, a batch gets an offset index entry once `index.interval.bytes` have been appended since
the last entry. It gets a time index entry too if the segment's largest timestamp has risen since.
"""

from typing import final

from barnabas.server.config.log_config import LogConfig
from barnabas.server.datapath.log.pending import Pending
from barnabas.server.log import offset_index, time_index
from barnabas.server.log.segment import Segment


@final
class Indexer:
    """The state of the active segment's two indexes, including entries that are not written yet."""

    __slots__ = (
        "_interval",
        "_last_timestamp",
        "_max_offsets",
        "_max_times",
        "_offsets",
        "_times",
        "due",
        "fresh_offsets",
        "fresh_times",
    )

    def __init__(self) -> None:
        #: The first batch that begins after this position of the segment gets an entry.
        self.due = 0
        #: How many of the last entries in each index belong to batches that are not written yet.
        self.fresh_offsets = self.fresh_times = 0
        #: The topic's `index.interval.bytes`.
        self._interval = 0
        #: The number of entries in the offset index, and in the time index.
        self._offsets = self._times = 0
        #: The number of entries that fit into `segment.index.bytes`, for each of the two.
        self._max_offsets = self._max_times = 0
        #: The timestamp of the last time index entry, or -1 if there is none.
        self._last_timestamp = -1

    def configure(self, config: LogConfig) -> None:
        """Adopt the topic's configs."""
        self._interval = config.index_interval_bytes
        self._max_offsets = offset_index.max_entries(config.segment_index_bytes)
        self._max_times = time_index.max_entries(config.segment_index_bytes)

    def start(self, segment: Segment, last_position: int, last_timestamp: int) -> None:
        """Continue the indexes of `segment`, whose last entries have this position and timestamp."""
        self.due = last_position + self._interval
        self._offsets = segment.offset_bytes // offset_index.WIDTH
        self._times = segment.time_bytes // time_index.WIDTH
        self._last_timestamp = last_timestamp

    @property
    def full(self) -> bool:
        """Whether an index has no space for another entry, so that the segment must be rolled."""
        return self._offsets >= self._max_offsets or self._times >= self._max_times

    def add(self, piece: Pending, last: int, position: int) -> None:
        """Add to `piece` the entries for the batch at `position`, whose last offset is `last`."""
        piece.offset_entries += offset_index.ENTRY.pack(last - piece.segment.base_offset, position)
        self._offsets += 1
        self.fresh_offsets += 1
        if entry := self.time_entry(piece.segment):
            piece.time_entries += entry
            self._times += 1
            self.fresh_times += 1
        self.due = position + self._interval

    def move_fresh(self, piece: Pending, later: Pending) -> None:
        """Move the entries of the unwritten batches from `piece` to the empty piece `later`."""
        offsets = len(piece.offset_entries) - self.fresh_offsets * offset_index.WIDTH
        times = len(piece.time_entries) - self.fresh_times * time_index.WIDTH
        later.offset_entries += piece.offset_entries[offsets:]
        later.time_entries += piece.time_entries[times:]
        del piece.offset_entries[offsets:], piece.time_entries[times:]

    def time_entry(self, segment: Segment) -> bytes:
        """The entry for the segment's largest timestamp, or empty if it was returned before."""
        if segment.max_timestamp <= self._last_timestamp:
            return b""
        self._last_timestamp = segment.max_timestamp
        relative = segment.max_timestamp_offset - segment.base_offset
        return time_index.ENTRY.pack(segment.max_timestamp, relative)
