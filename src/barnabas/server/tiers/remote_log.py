"""`RemoteLog`: one replica's view of its partition's objects in the store.

A *span* is a range of offsets together with the remote segment that holds it (`layout.py`). A
*visit* is one run of the background work for the partition (`service.py`). A *leader marker* is an
empty object that each new leader writes to the partition's folder.
"""

from collections import Counter

from barnabas.ports import ObjectStore
from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.server.tiers.lanes import Lanes
from barnabas.server.tiers.layout import (
    Listing,
    RemoteSegment,
    Span,
    contiguous,
    covered_until,
    epoch_ranges,
    parse_listing,
    spans_of,
    valid_offsets,
)


class RemoteLog:
    """The last listing of a partition's folder, plus this replica's uploads and deletions since
    then.

    The view may be wrong or out of date, so no deletion is based on it alone.
    """

    def __init__(self, hosted: HostedPartition, folder: str, counts: Counter[str]) -> None:
        self.hosted = hosted
        self.log = hosted.log
        self.name = f"{hosted.topic}-{hosted.index}"
        self.folder = folder
        #: The topic's counters, by the names of their metrics.
        self.counts = counts
        self.listing: Listing = Listing({}, [], [])
        self.listed = False
        #: How many listings in a row showed neither a leader marker nor a segment, although the log
        #: is tiered.
        self.unclaimed_listings = 0
        #: The monotonic times at which the next visit is due, and at which a visit must list the
        #: folder again.
        self.visit_ms = self.relist_ms = 0
        #: The leader epoch for which this replica has written a leader marker.
        self.claimed_epoch = -1
        #: The log start that is saved in the file `barnabas.tier`, and whether that file is being
        #: written.
        self.saved_start = -1
        self.saving = False
        #: The result of the last verification: the value of `Log.replaced` at that time, and the
        #: offset below which the copies were read back. `Log.replaced` increases when compaction, a
        #: truncation or a move replaces the log's files, and that makes the result void.
        self.verified = (-1, 0)
        #: The monotonic time since which closed segments have been waiting for their upload, or
        #: None.
        self.behind_since_ms: int | None = None
        #: The error messages of the last visit and of the last read. They are empty after a
        #: success.
        self.failure = self.read_failure = ""
        self._distrusted: set[str] = set()
        self._spans_of: object = None
        self._spans: tuple[list[Span], list[Span]] = ([], [])

    async def refresh(self, store: ObjectStore, lanes: Lanes) -> None:
        """List the partition's folder again, and update the view. Raises `OSError`."""
        before = set(self.listing.segments)
        listing = await lanes.run(lambda: parse_listing(self.folder, store.list(self.folder)))
        listing.segments.update({k: v for k, v in self.listing.segments.items() if k not in before})
        self._distrusted &= before | listing.segments.keys()
        self.listing, self.listed, self._spans_of = listing, True, None
        unclaimed = self.log.tiered_start >= 0 and listing.leader_epoch < 0
        self.unclaimed_listings = self.unclaimed_listings + 1 if unclaimed else 0

    def add(self, segment: RemoteSegment) -> None:
        """Add a segment that this replica has uploaded."""
        self.listing.segments[segment.stem] = segment
        self._spans_of = None

    def remove(self, segment: RemoteSegment) -> None:
        """Remove a segment that this replica has deleted."""
        self.listing.segments.pop(segment.stem, None)
        self._spans_of = None

    def distrust(self, segment: RemoteSegment) -> None:
        """Mark a segment as damaged or being deleted. It is then read only if there is no other
        copy.
        """
        self._distrusted.add(segment.stem)
        self._spans_of = None

    def is_sound(self, segment: RemoteSegment) -> bool:
        """Whether a segment counts as a copy of its records: it is complete and not distrusted."""
        return segment.complete and segment.stem not in self._distrusted

    def ranges(self) -> dict[int, range]:
        """The offsets of each leader epoch in this replica's log."""
        return epoch_ranges(self.log.epochs.entries(), self.log.earliest_offset)

    def abandoned(self, since_ms: int) -> list[RemoteSegment]:
        """On a leader, find the segments with records that are not in this replica's log.

        A segment counts only if it is complete, and was uploaded in an earlier leader epoch and
        after the time `since_ms`.
        """
        ranges, epoch = self.ranges(), self.hosted.replica.leader_epoch
        return sorted(
            each
            for each in self.listing.segments.values()
            if each.complete and each.writer_epoch < epoch and each.modified_ms > since_ms
            if each.end > self.log.earliest_offset
            and each.end - 1 not in valid_offsets(each, ranges)
        )

    @property
    def sound(self) -> list[Span]:
        """The spans that have a trusted copy in the store."""
        return self._current()[0]

    @property
    def readable(self) -> list[Span]:
        """Like `sound`, but including distrusted segments."""
        return self._current()[1]

    def find(self, offset: int) -> Span | None:
        """The span from which to read `offset`, or None. A trusted copy is preferred."""
        sound, readable = self._current()
        return next(contiguous(sound, offset), None) or next(contiguous(readable, offset), None)

    @property
    def copied_until(self) -> int:
        """The first local offset that has no trusted copy in the store."""
        return covered_until(self.sound, self.log.log_start_offset)

    @property
    def first_missing(self) -> int | None:
        """The first offset of the log that is neither on the disk nor in the listing, or None."""
        reached = covered_until(self.readable, self.log.earliest_offset)
        return reached if reached < self.log.log_start_offset else None

    @property
    def size(self) -> int:
        """The size in bytes of the remote segments that belong to this replica's log."""
        return sum(span.segment.size for span in self.readable)

    def backlog(self) -> list[int]:
        """The sizes of the closed segments that are not copied yet."""
        waiting = self.log.segments[max(0, self.log.segment_index(self.copied_until)) : -1]
        return [max(each.size, each.listed_size) for each in waiting]

    def _current(self) -> tuple[list[Span], list[Span]]:
        log = self.log
        # The epochs are not safe to read now: a truncation may be changing them on another thread.
        if not log.access.serves:
            return [], []
        state = (log.earliest_offset, log.files.replaced, log.latest_epoch, len(log.epochs))
        if state != self._spans_of:
            ranges = self.ranges()
            complete = [each for each in self.listing.segments.values() if each.complete]
            readable = spans_of(complete, ranges)
            sound = (
                spans_of(filter(self.is_sound, complete), ranges) if self._distrusted else readable
            )
            self._spans_of, self._spans = state, (sound, readable)
        return self._spans
