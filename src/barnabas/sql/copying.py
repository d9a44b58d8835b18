"""Fetches the records that a topic's local copy (`Spool`) does not have yet.

It fetches them all at once, or in steps if the query may be able to stop early (see `peeks.py`).
"""

from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from functools import cached_property
from itertools import compress, count
from math import inf
from typing import Final, NamedTuple

from barnabas import Batch
from barnabas.client.consumer.arrow import payload_bytes
from barnabas.client.consumer.last_records import Offsets
from barnabas.client.consumer.ranges import read_ranges, within
from barnabas.client.positions import TimeRange
from barnabas.sql.narrowing import narrowed
from barnabas.sql.spool import Spool, Surroundings
from barnabas.sync import Consumer

Progress = Callable[[str, int, int], None]
"""A progress callback: (topic, offsets read so far, total offsets to read)."""
_BYTES_PER_RECORD: Final = 400
"""A step of N records also ends after N times this many bytes, in case the records are large."""
_NEWEST_OFFSETS: Final = 100
_NEWEST_PARTITIONS: Final = 16
_NEWEST_BYTES: Final = 2 << 20
_AROUND_OFFSETS: Final = 10_000
_AROUND_BYTES: Final = 4 << 20


class Range(NamedTuple):
    """The records that a query reads of a topic, which has the offsets `firsts` up to `ends`."""

    firsts: Offsets
    ends: Offsets
    starts: Offsets
    stops: Offsets
    bounded_starts: Offsets
    """The offsets of the first records in the range that are also within `bounds`."""
    times: TimeRange
    copied: TimeRange
    """The timestamps to store. Later queries may need more than `times`."""
    bounds: TimeRange
    """The timestamps that the query's `where` accepts."""

    @property
    def is_whole(self) -> bool:
        """Whether the positions leave out none of the topic's records."""
        return (self.starts, self.stops, self.times) == (
            self.firsts,
            self.ends,
            TimeRange(),
        )


@dataclass
class Copy:
    """One query's fetch of a topic into `spool`."""

    consumer: Consumer
    spool: Spool
    range: Range
    progress: Progress | None

    def __post_init__(self) -> None:
        self._done, self._total = 0, self._left()

    def _begins(self) -> Offsets:
        positions = self.spool.positions
        return {name: max(at, positions.get(name, 0)) for name, at in self.spool.starts.items()}

    def _left(self) -> int:
        return sum(max(0, self.range.stops[name] - at) for name, at in self._begins().items())

    @property
    def is_complete(self) -> bool:
        """Whether the spool has the whole range."""
        return not self._left()

    @property
    def covered(self) -> int:
        """How many offsets of the range the spool covers."""
        return sum(at - self.spool.starts[name] for name, at in self._begins().items())

    def fetch(self, most: float = inf) -> None:
        """Copy about `most` more records, or by default all that remain."""
        spool, until, bytes_left = self.spool, self._done + most, most * _BYTES_PER_RECORD
        with closing(read_ranges(self.consumer, self._begins(), self.range.stops)) as batches:
            for fetched in batches:
                batch = fetched.cut(0, int(min(max(until - self._done, 1), len(fetched))))
                spool.appending = True
                for part in within(batch, self.range.copied):
                    if wanted := _trimmed(part, spool.bounds):
                        spool.append(wanted)
                spool.positions[spool.topic, batch.partition] = batch.next_offset
                spool.appending = False
                self._done += len(batch)
                if self.progress is not None:
                    self.progress(spool.topic, self._done, self._total)
                if most < inf:
                    bytes_left -= payload_bytes(batch)
                    if self._done >= until or bytes_left <= 0:
                        return
        spool.positions = dict(self.range.stops)

    def sample(self, names: frozenset[str] | None) -> Spool:
        """Return the spool for a query that uses the fields `names`, also before the copy is complete.

        If records remain to be fetched, the column types are widened to fit a few of the topic's
        newest records too, because new fields appear in the newest records. Those also give the
        columns if no record is within the query's bounds. If there are none, the topic's schema does.
        """
        wanted = self.range
        spool = narrowed(self.spool, wanted.bounded_starts, wanted.times, wanted.bounds, names)
        if not self.is_complete or (wanted.bounds != TimeRange() and not spool.schema.fields):
            spool = spool.with_types_of(self._newest)
        return spool if spool.schema.fields else spool.with_types_of_subject()

    def around(self) -> Surroundings:
        """Return the records just before the range, and the topic's newest."""
        spool, wanted = self.spool, self.range
        known = spool.surroundings
        # Reuse the last result, since --watch gets here on each tick while the query can't bind.
        if (
            known
            and known.firsts == wanted.firsts
            and not (known.is_all and known.ends != wanted.ends)
        ):
            return known
        share = max(1, _AROUND_OFFSETS // len(wanted.ends))
        before = {n: max(wanted.firsts[n], at - share) for n, at in wanted.starts.items()}
        last = {n: max(wanted.starts[n], at - share) for n, at in wanted.ends.items()}
        batches, is_all = self._read(before, wanted.starts, _AROUND_BYTES)
        is_all = is_all and before == wanted.firsts
        if wanted.stops != wanted.ends or wanted.times != TimeRange():
            newest, is_complete = self._read(last, wanted.ends, _AROUND_BYTES)
            batches, is_all = batches + newest, is_all and is_complete and last == wanted.starts
        spool.surroundings = Surroundings(batches, is_all, wanted.firsts, wanted.ends)
        return spool.surroundings

    def _read(self, starts: Offsets, stops: Offsets, most_bytes: int) -> tuple[list[Batch], bool]:
        found, size = [], 0
        with closing(read_ranges(self.consumer, starts, stops)) as batches:
            for batch in batches:
                found.append(batch)
                if (size := size + payload_bytes(batch)) >= most_bytes:
                    return found, False
        return found, True

    @cached_property
    def _newest(self) -> list[Batch]:
        begins = self.range.starts if self.is_complete else self._begins()
        unread = [(name, at) for name, at in begins.items() if at < self.range.stops[name]]
        starts = {
            name: max(at, self.range.stops[name] - _NEWEST_OFFSETS)
            for name, at in unread[:_NEWEST_PARTITIONS]
        }
        batches, _ = self._read(starts, self.range.stops, _NEWEST_BYTES)
        return [part for batch in batches for part in within(batch, self.range.times)]


def _trimmed(batch: Batch, bounds: TimeRange) -> Batch | None:
    """Cut off the records outside `bounds` at both ends.

    Those in between stay, because unordered timestamps would split the batch into many tiny ones.
    """
    if bounds == TimeRange():
        return batch
    first, after = (
        next(compress(count(), map(bounds.holds, times)), None)
        for times in (batch.timestamps, reversed(batch.timestamps))
    )
    return None if first is None or after is None else batch.cut(first, len(batch) - after)
