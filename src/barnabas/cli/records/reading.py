"""Runs the consumer of `barnabas consume`, and prints its records.

`print_partitions` reads partitions directly, and `print_as_member` reads as a member of a consumer
group. (Share groups are in `share_reading.py`.)

In a group, a printed batch counts as processed when the next batch is requested. Offsets are
committed every second, before partitions are revoked, and at the end. A crash can therefore repeat
output, but never loses any.
"""

import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from barnabas.cli.common.output import note
from barnabas.cli.common.progress import ProgressBar
from barnabas.cli.records.formats import RecordWriter
from barnabas.client.consumer.blocking import Consumer
from barnabas.client.consumer.last_records import last_records
from barnabas.client.consumer.ranges import pinned
from barnabas.client.consumer.records import Batch
from barnabas.client.consumer.running import RebalanceListener
from barnabas.client.consumer.subscription_state import CommitRefused
from barnabas.client.errors import ClientError
from barnabas.client.positions import Anchor, Start, TimeRange, clamp
from barnabas.host.clock import monotonic_ms, wall_ms
from barnabas.operations.exits import Exit, Failure
from barnabas.records.record import Record
from barnabas.wire.errors import KafkaError
from barnabas.wire.partitions import TopicPartition

Offsets = dict[TopicPartition, int]
SETTINGS: Mapping[str, object] = {"auto.commit.interval.ms": 1_000}
POLL_MS = 200
NEW_PARTITIONS_MS = 2_000
"""How often --follow looks for partitions that were added."""
UNASSIGNED_MS = 6_000
"""How long a group member without partitions waits for some before it may exit.

A KIP-848 coordinator may assign partitions only with the next heartbeat.
"""


class PrintedPart(NamedTuple):
    """The part of a batch that is printed.

    `printed` counts the records in `text`. `passed` counts the records that are consumed from the
    start of the batch, including those that the time range has filtered out.
    """

    text: bytes
    printed: int
    passed: int


class ReadJob:
    """The options of one run of `consume`, and its record count and duration."""

    def __init__(
        self,
        topics: Sequence[str],
        start: Start,
        only: frozenset[int],
        writer: RecordWriter,
        settings: Mapping[str, object],
        *,
        until: Start | None,
        follow: bool,
        limit: int | None,
    ) -> None:
        self.count = 0
        self.took_ms = 0
        self.topics = topics
        self.title = ", ".join(topics)
        self.settings = settings
        self.limit = limit
        self._follow = follow
        now_ms = wall_ms()
        self._start = pinned(start, now_ms)
        self._until = until and pinned(until, now_ms)
        # A group does not filter records by time, because it commits one offset for each partition
        # and so cannot skip single records. With --follow there is no lower bound, because that
        # would hide new records from a producer whose clock is slow.
        self._times = TimeRange()
        if "group.id" not in settings:
            low = None if follow else start.time_ms(now_ms)
            self._times = TimeRange(low, None if until is None else until.time_ms(now_ms))
        self._only = only
        self._writer = writer

    def partitions(self, consumer: Consumer) -> list[TopicPartition]:
        """Return the partitions to read. Raises `Failure` if a requested one does not exist."""
        names = []
        for topic in self.topics:
            there = consumer.partitions_for(topic)
            missing = sorted(self._only - set(there))
            if missing:
                raise Failure(
                    f"Topic {topic} has partitions 0 to {len(there) - 1}, not {missing[0]}.",
                    Exit.NOT_FOUND,
                )
            names += [(topic, index) for index in sorted(self._only or there)]
        return names

    def starts(self, consumer: Consumer, names: Sequence[TopicPartition]) -> Offsets:
        """Return the offset at which reading starts in each partition."""
        ends = consumer.end_offsets(*names)
        wanted = self._offsets(consumer, self._start, ends)
        if self._start.anchor is not Anchor.OFFSET:
            return wanted
        number = self._start.number
        for name, first in consumer.beginning_offsets(*names).items():
            wanted[name] = clamp(number, first, ends[name])
            if wanted[name] != number:
                held = f"offsets {first} to {ends[name] - 1}" if ends[name] > first else "nothing"
                note(f"{name[0]}-{name[1]} holds {held}, not {number}: the nearest is taken")
        return wanted

    def stops(self, consumer: Consumer, names: Sequence[TopicPartition]) -> Offsets:
        """Return the offset at which reading stops in each partition.

        With --follow, the result is empty if there is no --until, or its time is still in the
        future.
        """
        until = self._until
        if self._follow and (until is None or (until.time_ms(wall_ms()) or 0) > wall_ms()):
            return {}
        ends = consumer.end_offsets(*names)
        if until is None or self._times.high is not None:
            return ends
        stops = self._offsets(consumer, until, ends)
        if until.anchor is Anchor.TIME and stops != ends:
            note(
                "the group stops at each partition's first record at or after --until; "
                "records after it stay for the next run, even if their timestamps are earlier"
            )
        return stops if self._follow else {name: min(stops[name], ends[name]) for name in ends}

    def _offsets(self, consumer: Consumer, position: Start, ends: Offsets) -> Offsets:
        time = position.time_ms(wall_ms())
        if time is not None:
            # A partition is missing from the result if it has no record at or after that time.
            found = consumer.offsets_for_times(dict.fromkeys(ends, time))
            return {n: min(found[n].offset, end) if n in found else end for n, end in ends.items()}
        if position.anchor is Anchor.LAST:
            return last_records(self.settings, list(ends), position.number, ends)
        if position.anchor is Anchor.OFFSET:
            return dict.fromkeys(ends, position.number)
        return dict(ends) if position.anchor is Anchor.END else consumer.beginning_offsets(*ends)

    def wanted(self) -> int | None:
        """Return the most records that the next batch should have, or None for no limit."""
        return None if self.limit is None or self._times != TimeRange() else self.limit - self.count

    def cut(self, batch: Batch, end: int | None) -> PrintedPart:
        """Format the batch's records that are below `end`, in the time range and within --max."""
        rows = zip(
            batch.offsets, batch.timestamps, batch.keys, batch.values, batch.headers, strict=True
        )
        records = [Record(*row) for row in rows]
        if end is not None and records[-1].offset >= end:
            records = [record for record in records if record.offset < end]
        passed = len(records)
        if self._times != TimeRange():
            records = [record for record in records if self._times.holds(record.timestamp)]
        if self.limit is not None and len(records) > self.limit - self.count:
            records = records[: self.limit - self.count]
            passed = batch.index(records[-1].offset) + 1
        text = self._writer(batch.topic, batch.partition, batch.timestamp_type, records)
        return PrintedPart(text, len(records), passed)


def print_partitions(job: ReadJob) -> None:
    """Read without a group, until the end offsets, the limit or a KeyboardInterrupt."""
    begun = monotonic_ms()
    with Consumer(job.settings) as consumer:
        names = job.partitions(consumer)
        starts, ends = job.starts(consumer, names), job.stops(consumer, names)
        wanted = [name for name in names if not ends or starts[name] < ends[name]]
        consumer.assign(wanted)
        for name in wanted:
            consumer.seek(name, starts[name])
        total = sum(ends[name] - starts[name] for name in wanted) if ends else None
        title, busy = f"from {job.title}", sys.stdout.isatty()
        with ProgressBar(title, total, monotonic_ms, as_bytes=False, hidden=busy) as bar:
            printer = Printer(consumer, job, names, ends)
            looked_ms = monotonic_ms()
            while wanted and job.count != job.limit and not printer.at_ends():
                bar.advance(printer.turn())
                if not ends and monotonic_ms() - looked_ms >= NEW_PARTITIONS_MS:
                    _read_added(consumer, job, names)
                    looked_ms = monotonic_ms()
    job.took_ms = monotonic_ms() - begun


def _read_added(consumer: Consumer, job: ReadJob, names: list[TopicPartition]) -> None:
    """Read the partitions that `names` lacks from their beginning, and add them to it."""
    with suppress(ClientError, KafkaError, Failure):
        if added := [name for name in job.partitions(consumer) if name not in names]:
            consumer.assign({**dict.fromkeys(names), **consumer.beginning_offsets(*added)})
            names += added


def print_as_member(job: ReadJob) -> None:
    """Like `print_partitions`, but as a member of a consumer group, for its assigned partitions.

    At the end, the printed offsets are committed and the member leaves the group.
    """
    begun = monotonic_ms()
    place = GroupMembership(job)
    consumer = Consumer(job.settings, listener=place)
    try:
        place.consumer = consumer
        names = job.partitions(consumer)
        printer = Printer(consumer, job, names, job.stops(consumer, names))
        consumer.subscribe(list(job.topics))
        try:
            while job.count != job.limit and not (place.settled(consumer) and printer.at_ends()):
                printer.turn()
        finally:
            printer.commit()
    finally:
        consumer.close(finished=False)
    job.took_ms = monotonic_ms() - begun


class Printer:
    """Prints a consumer's batches, and tracks the offset up to which each partition is printed."""

    def __init__(
        self, consumer: Consumer, job: ReadJob, names: Sequence[TopicPartition], ends: Offsets
    ) -> None:
        """`ends` has the offsets at which to stop. It is empty if there are none yet."""
        self._consumer = consumer
        self._job = job
        self._names = names
        self._ends = ends
        self._printed: Offsets = {}

    def at_ends(self) -> bool:
        """Whether every assigned partition has been printed up to its end."""
        self._ends = self._ends or self._job.stops(self._consumer, self._names)
        if not self._ends:
            return False
        with suppress(ValueError):  # a partition has just been revoked
            return all(
                self._consumer.position(name) >= self._ends[name]
                for name in self._consumer.assignment()
                if name in self._ends  # a partition that was added later has no end
            )
        return False

    def turn(self) -> int:
        """Wait up to `POLL_MS` for a batch and print it. Returns the number of records consumed."""
        job, out = self._job, sys.stdout.buffer
        batch = self._consumer.get_batch(job.wanted(), timeout_ms=POLL_MS, merge=True)
        if batch is None:
            return 0
        name = (batch.topic, batch.partition)
        text, count, passed = job.cut(batch, self._ends.get(name))
        before = self._printed.get(name)
        with suppress(ValueError):  # the partition has just been revoked
            self._note(name, batch, passed)
        try:
            out.write(text)
            out.flush()
        except OSError:  # the batch was not printed, so restore the previous offset
            if before is None:
                self._printed.pop(name, None)
            else:
                self._printed[name] = before
            raise
        job.count += count
        return passed

    def _note(self, name: TopicPartition, batch: Batch, count: int) -> None:
        """Record the partition's position after the first `count` records of `batch`.

        If records are left over, the consumer seeks to that position. A partition that has reached
        its end is paused.
        """
        end = self._ends.get(name)
        if count == len(batch):
            self._printed[name] = self._consumer.position(name)
        else:
            stop = batch.offsets[count - 1] + 1 if count else batch.offsets[0]
            if end is not None and self._job.count + count != self._job.limit:
                stop = max(stop, end)  # never move a group back that is already past the end
            self._printed[name] = stop
            self._consumer.seek(name, stop)
        if end is not None and self._printed[name] >= end:
            self._consumer.pause(name)

    def commit(self) -> None:
        """Commit the printed positions of the partitions that this member still owns."""
        held = set(self._consumer.assignment())
        printed = {name: at for name, at in self._printed.items() if name in held}
        if printed:
            # If the commit is refused, another member has taken over and will repeat these records.
            with suppress(CommitRefused):
                self._consumer.commit(printed)


class GroupMembership(RebalanceListener):
    """Tracks whether this member has its assignment, and applies --from to partitions without
    commits.
    """

    def __init__(self, job: ReadJob) -> None:
        self.consumer: Consumer | None = None
        self._job = job
        self._told = False
        self._since_ms = monotonic_ms()

    def settled(self, consumer: Consumer) -> bool:
        """Whether the member has partitions, or has had none assigned for `UNASSIGNED_MS`."""
        if not self._told:
            self._since_ms = monotonic_ms()
            return False
        return bool(consumer.assignment()) or monotonic_ms() - self._since_ms > UNASSIGNED_MS

    def on_assigned(self, partitions: list[TopicPartition]) -> None:
        """Seek to the --from position in the partitions that have no committed offset."""
        consumer = self.consumer
        assert consumer is not None
        committed = consumer.committed(*partitions) if partitions else {}
        new = [name for name in partitions if name not in committed]
        if new:
            starts = self._job.starts(consumer, new)
            for name in new:
                with suppress(ValueError):  # the partition has just been revoked
                    consumer.seek(name, starts[name])
        self._told = True

    def on_revoked(self, partitions: list[TopicPartition]) -> None:
        """Mark the assignment as unknown, because the group is about to rebalance."""
        del partitions
        self._told = False

    def on_lost(self, partitions: list[TopicPartition]) -> None:
        """Mark the assignment as unknown, because this member has to join again."""
        del partitions
        self._told = False
