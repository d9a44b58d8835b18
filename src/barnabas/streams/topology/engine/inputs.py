"""The queue of one input partition, from raw batches to rows that are ready to process.

Records are deserialized a chunk at a time. Each row gets a *sort time* (`place` in the code), by
which the task merges its inputs and advances the watermark. The sort time is the record's
timestamp, with two exceptions:

- On an input topic, `clock_check.py` lowers it for a record from a clock that runs ahead.
- On a repartition topic, the writing task may have put a different one in a header. If the task
  sorts that topic, the records wait in a `Sorter` until the watermark reaches their sort times.

The queue also keeps what the runtime has learned from other tasks' commits (`UpstreamProgress`).
`merge.py` uses that to decide whether the other inputs must wait for this one.

The *watermark* is the event time up to which the input counts as complete (`watermark.py`).
"""

from collections import deque
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Final, NamedTuple

from barnabas.records.record import Headers
from barnabas.serialization.base import Context, Part
from barnabas.streams.topology.batches import InputBatch
from barnabas.streams.topology.config import TimestampExtractor
from barnabas.streams.topology.engine.clock_check import ClockCheck
from barnabas.streams.topology.engine.sorter import Cursor, Sorter, sort_times_of, without_sort_time
from barnabas.streams.topology.engine.task import Task
from barnabas.streams.topology.functions import finished
from barnabas.streams.topology.graph import Node, SourceNode, Step, descendants
from barnabas.streams.topology.rows import Row, offset_of, timestamp_of
from barnabas.streams.topology.serdes import bind
from barnabas.streams.topology.windows import FOREVER, epoch_ms

CHUNK: Final = 500


class UpstreamProgress(NamedTuple):
    """What other tasks' commits reveal about the records that an input has yet to receive."""

    watermark: int
    cap: int = FOREVER
    """The highest time to which the task's other inputs may advance the watermarks downstream.

    Records from this time on may still arrive on this input.
    """
    idle: bool = False
    """Whether the tasks or streams that this input depends on are idle.

    For a repartition topic, these are the tasks that write it. For an input topic, they are the
    streams that it is joined or merged with.
    """
    free: Mapping[str, int] | None = None
    """An offset for each input topic of the task, by name.

    The records before these offsets may be processed without waiting for this input.
    """
    keep_timestamps: Sequence[Node] = ()
    """Users' steps that may change timestamps, but that other tasks have shown to keep them.

    These steps have had no result in this task yet. The watermark normally waits at such a step
    until a first result shows what the step does with timestamps. At these steps it need not wait.
    """


class InputQueue:
    """The raw batches of one topic, and the rows that have been decoded from them.

    `rows[index:]` are ready to be processed. `times` has the sort time of each row.
    """

    def __init__(
        self,
        topic: str,
        node: SourceNode,
        step: Step,
        task: Task,
        sorter: Sorter | None,
        in_order: bool,
    ) -> None:
        config = task.config
        self.topic = topic
        self.node = node
        self.step = step
        self.deferred = {each.name for each in descendants(node)}.intersection(task.deferred)
        """The names of the async and batch steps downstream of this input."""
        self.source = task.watermarks.sources[node]
        self.sorter = sorter
        self.sorts = task.timing.sorts(node)
        self.moves_time = node.writer is None or in_order or self.sorts
        """Whether processing a record advances the source's watermark.

        False for an unsorted repartition topic whose records may be far out of order. Only
        `observe` can advance the watermark of such a topic.
        """
        self.source.follows_records = self.moves_time
        self.rows: list[Row] = []
        self.times: Sequence[int] = ()
        self.index = 0
        self.position: int | None = None
        self.watermark = -1
        self.bound = -1
        """Records of the task's other inputs up to this time need not wait for this one."""
        self.idle = False
        self.free: Mapping[str, int] = {}
        self.read = 0
        """For a sorted topic: all records before this offset are processed or in the sorter."""
        self._capped = self.sorts or not self.moves_time
        self._cap = self.source.cap = self.source.time if self._capped else FOREVER
        self._waits_for_watermark = self.sorts and not in_order
        self._offsets: Sequence[int] = ()
        self._last_offset = -1
        self._task = task
        self._readable = False
        self._extracted = -1
        self._codecs = {
            "key": bind(node.key, config, topic, "key"),
            "value": bind(node.value, config, topic, "value"),
        }
        default = None if node.writer else config.default_timestamp_extractor
        self._extractor = node.timestamp_extractor or default
        self._batches: deque[InputBatch] = deque()
        self._taken = 0
        self._waiting = 0
        self.has_more = False
        """Whether the partition has records that have not been added yet."""
        latest = task.saved.source(task.timing.topic(node)).latest
        self.clock = None if node.writer else ClockCheck(task, topic, self.source, latest)
        self._unplaced: list[Row] = []
        """Rows that have no sort time yet.

        The first is a jump in time, which the clock check can judge only once it has seen more of
        the following records.
        """

    def __len__(self) -> int:
        return len(self.rows) - self.index + len(self._unplaced) + self._waiting

    def needs_input(self) -> bool:
        """Whether the queue cannot provide another row until more records are added."""
        return self.index == len(self.rows) and not self._waiting

    def add(self, batch: InputBatch) -> None:
        """Queue a batch."""
        if not (count := len(batch.offsets)):
            return
        if self.sorter is not None:
            self.sorter.add(batch)
        else:
            self._batches.append(batch)
            self._waiting += count

    def observe(self, progress: UpstreamProgress) -> None:
        """Receive a watermark. It applies to the records that are not yet sorted or processed."""
        earlier = -1 if self.node.writer is None else self.watermark
        self.watermark, self.idle = max(earlier, progress.watermark), progress.idle
        self.bound = self.watermark if self.idle else max(self.watermark, progress.cap)
        self.free = progress.free or self.free
        if self._capped:
            self._cap = max(progress.cap, self.watermark)
            # Earlier records may still wait in the sorter, and an unfinished slice goes on before
            # they get a turn. So only `fill`, which sees them, raises a sorted topic's cap.
            self.source.cap = min(self.source.cap, self._cap) if self.sorts else self._cap

    def fill(self) -> bool:
        """Decode the next chunk if no rows are left, and return whether any row is ready."""
        if self.index == len(self.rows):
            if self.sorter is not None:
                self._take_sorted(self.sorter)
            elif self.clock is not None:
                self._take_checked(self.clock)
            elif self._batches:
                self._take_next()
        ready = self.index < len(self.rows)
        if self.sorts:
            self.source.cap = self.times[self.index] if ready else max(self._cap, self.watermark)
        return ready

    def next_time(self) -> int:
        """Return the sort time of the next ready row, or `FOREVER` if there is none."""
        return self.times[self.index] if self.index < len(self.rows) else FOREVER

    def has_due(self) -> bool:
        """Whether a sorted topic has unprocessed records that need not wait for its watermark."""
        sorter = self.sorter
        return sorter is not None and (
            self.index < len(self.rows) or sorter.has_any_until(self._released_until())
        )

    def index_of_offset(self, offset: int) -> int:
        """Return the index of the next row whose offset is at least `offset`, or `len(rows)`."""
        end = len(self.rows)
        if self._last_offset < offset:
            return end
        return next((n for n in range(self.index, end) if self._offsets[n] >= offset), end)

    def resume_point(self) -> tuple[int, Cursor]:
        """Return where a restart would resume a sorted topic, as an offset and a cursor.

        The offset is the lowest that is unprocessed, or `FOREVER`. The cursor identifies the
        records after that offset that have already been processed.
        """
        assert self.sorter is not None
        last = (self.times[self.index - 1], self._offsets[self.index - 1]) if self.index else None
        first = min([self.sorter.least_offset(), *self._offsets[self.index :]])
        return first, self.sorter.cursor(last)

    def _released_until(self) -> int:
        return self.watermark if self._waits_for_watermark else FOREVER

    def _take_sorted(self, sorter: Sorter) -> None:
        if taken := sorter.take(self._released_until(), CHUNK):
            places, *columns = zip(*taken, strict=True)
            self._decode(*columns)
            self.times, self._last_offset = places, max(self._offsets)
            if self.sorts:
                self.watermark = max(self.watermark, places[-1])
                self.bound = max(self.bound, self.watermark)

    def _take_next(self) -> None:
        batch, span = self._batches[0], slice(self._taken, self._taken + CHUNK)
        offsets, headers = batch.offsets[span], batch.headers[span]
        self._waiting -= len(offsets)
        self._taken += len(offsets)
        if self._taken == len(batch.offsets):
            self._batches.popleft()
            self._taken = 0
        times, places = batch.timestamps[span], None
        if self.node.writer is not None and any(headers):
            places = list(map(min, times, sort_times_of(times, headers)))
            headers = list(map(without_sort_time, headers))
        self._decode(offsets, times, batch.keys[span], batch.values[span], headers)
        self.times, self._last_offset = places or self.times, offsets[-1]

    def _take_checked(self, clock: ClockCheck) -> None:
        while self.index == len(self.rows) and (
            self._batches or (self._unplaced and not self.has_more)
        ):
            rows, self.rows = self._unplaced, []
            if self._batches:
                self._take_next()
            if rows:
                self.rows, self.index = rows + self.rows, 0
                self.times = list(map(timestamp_of, self.rows))
                self._offsets = list(map(offset_of, self.rows))
            self.times = clock.places(self.times, more=self.has_more or bool(self._batches))
            self._unplaced = self.rows[len(self.times) :]
            del self.rows[len(self.times) :]

    def _decode(
        self,
        offsets: Sequence[int],
        times: Sequence[int],
        keys: Sequence[bytes | None],
        values: Sequence[bytes | None],
        headers: Sequence[Headers],
    ) -> None:
        columns: Sequence[Sequence[Any]]
        # Free the old rows first, so that the new rows reuse their memory.
        self.rows, self.index = [], 0
        extracted = self._extracted
        try:
            columns = *self._decoded(keys, values, times, headers), [None] * len(offsets)
        except Exception:
            self._extracted = extracted
            each = map(self._decoded_one, keys, values, times, headers)
            columns = list(zip(*each, strict=True))
        keys_, values_, times_, errors = columns
        self.rows = list(
            zip(offsets, keys_, values_, times_, headers, errors, keys, values, times, strict=True)
        )
        self.times, self._offsets = times_, offsets

    def advice(self) -> str | None:
        """Return advice for a deserialization error, if no record has been readable yet."""
        if self._readable or self._task.saved.stream_time >= 0:
            return None
        return (
            f"No record of {self.topic!r} could be read so far. Check that the serdes of its "
            "source, key= and value=, fit what the topic holds."
        )

    def _decoded_one(
        self, key: bytes | None, value: bytes | None, time: int, headers: Headers
    ) -> Sequence[Any]:
        try:
            (key_,), (value_,), (time_,) = self._decoded([key], [value], [time], [headers])
        except Exception as error:
            return None, None, -1, error
        return key_, value_, time_, None

    def _decoded(
        self,
        raw_keys: Sequence[bytes | None],
        raw_values: Sequence[bytes | None],
        times: Sequence[int],
        headers: Sequence[Headers],
    ) -> tuple[list[Any], list[Any], Sequence[int]]:
        keys, values = (
            self._column("key", raw_keys, headers),
            self._column("value", raw_values, headers),
        )
        self._readable = True
        if self._task.trusts_brokers(self.topic):
            self._task.note_accepted(max(times))
        if self._extractor is not None:
            times = self._extract(self._extractor, keys, values, times)
        elif min(times) < 0:
            raise ValueError("The record has no timestamp. Set a timestamp_extractor")
        if self.node.writer is None:
            self._task.check_timestamp(max(times))
        if self._extractor is not None:
            self._extracted = max(self._extracted, *times)
        return keys, values, times

    def _extract(
        self, extractor: TimestampExtractor, keys: list[Any], values: list[Any], own: Sequence[int]
    ) -> list[int]:
        times: list[int] = []
        latest = self._extracted
        for key, value, timestamp in zip(keys, values, own, strict=True):
            if value is not None:
                time = extractor(key, value, timestamp)
                if type(time) is not int:
                    time = _milliseconds(time)
            else:
                # A tombstone has no value to extract a time from, and its own timestamp could close
                # windows early. So fall back on the latest time seen.
                known = latest if latest >= 0 else self._task.stream_time
                time = self._of_delete(
                    extractor, key, timestamp, known if known >= 0 else timestamp
                )
            if time > latest:
                latest = time
            times.append(time)
        return times

    def _of_delete(self, extractor: TimestampExtractor, key: Any, own: int, fallback: int) -> int:
        try:
            time = _milliseconds(extractor(key, None, own))
        except TypeError, AttributeError, LookupError:
            return fallback
        return fallback if time < 0 and self.node.is_table else time

    def _column(
        self, part: Part, column: Sequence[bytes | None], headers: Sequence[Headers]
    ) -> list[Any]:
        codec = self._codecs[part]
        if codec.serde is not None and any(headers):
            return [
                None
                if data is None
                else codec.serde.deserialize(data, Context(self.topic, part, h))
                for data, h in zip(column, headers, strict=True)
            ]
        return codec.load_all(column)


def _milliseconds(time: object) -> int:
    finished("A timestamp extractor", time)
    if isinstance(time, datetime):
        return epoch_ms(time)
    if not isinstance(time, int):
        raise TypeError(
            f"A timestamp extractor must return int milliseconds or a datetime, not {time!r}"
        )
    return time
