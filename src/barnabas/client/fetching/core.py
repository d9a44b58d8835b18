"""The consumer's fetch logic, without sockets and clocks.

`FetchCore` keeps a position for each partition. `wanted` lists the partitions to fetch, `received`
takes a response, and `take_batch` returns its batches one at a time. A partition is in one of these
states:

| state       | represented by                  | ends when                                   |
|-------------|---------------------------------|---------------------------------------------|
| wanted      | none of the others              | a response has records or an error          |
| buffered    | `chunk` holds the batches       | the last batch is taken                     |
| backing off | `paused_until_ms` is after now  | that time is reached                        |
| paused      | `paused` (a `chunk` is kept)    | the caller resumes it                       |
| invalid     | an entry in `out_of_range`      | the caller sets a new position with `add`   |

A position advances only when a batch is taken, so records that were never taken are fetched again
after a failure. Control batches are hidden from the application but advance the position, as do
aborted records under read_committed (KIP-98). A buffered partition is not fetched, which limits
memory to one response per partition. A response counts only if it is for the current position,
because a seek may have happened while the request was in flight.

A position is validated by every fetch, with no separate OffsetForLeaderEpoch request. The fetch
carries the leader epoch of the last batch taken, and the leader reports where its log diverges from
that epoch (KIP-320, KIP-595). A position becomes invalid in three ways:

- Truncation: the log diverges below the position, so records that were already read are gone. If it
  diverges at or above the position, nothing was lost, and only the epoch is lowered.
- OFFSET_OUT_OF_RANGE from the leader. The same error from a follower only sends the next fetch to
  the leader, because the follower may be lagging.
- The topic's id has changed, so the topic was deleted and created again.

With `reset_out_of_range`, an invalid position is put in `out_of_range` for the caller to reset.
Without it, the partition backs off, and `take_batch` raises OFFSET_OUT_OF_RANGE.

Other errors make the partition back off for `PAUSE_MS`. If they suggest a change of leader, the
topic is added to `stale_topics`, whose metadata the caller refreshes. Errors that are not retriable
are also raised by `take_batch`, after all buffered batches have been taken.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple, TypeVar

from barnabas.client.config import FetchConfig
from barnabas.client.errors import ClientError, broker_error, error_code
from barnabas.records.batch import BatchHeader, crc_valid, iter_batches
from barnabas.records.errors import CorruptRecord
from barnabas.records.record import Record, read_payload, read_records
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.fetch_response import AbortedTransaction, PartitionData
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.primitives import Buffer
from barnabas.wire.uuids import ZERO

MAX_MARKER_BYTES: Final = 65_536
PAUSE_MS: Final = 100
"""How long a partition backs off after an error, before it is fetched again."""
NO_EPOCH: Final = -1
T = TypeVar("T")


class Lost(NamedTuple):
    """An invalid position: out of range, truncated, or in a topic that was recreated."""

    position: int
    cut_to: int = -1
    """The offset at which a leader election truncated records that were already read, or -1."""
    recreated: bool = False
    """Whether the topic was deleted and created again. `cut_to` is 0 then."""


class FetchedRecords(NamedTuple):
    """The decoded records of one batch, in order. There is at least one."""

    topic: str
    partition: int
    records: list[Record]
    time_type: str
    """"CreateTime" or "LogAppendTime"."""


class FetchedBatch(NamedTuple):
    """A batch as it was fetched. Its records are not yet decoded or checked.

    The batch starts at byte `at` of `data`. `first` is the offset from which its records are
    wanted, which may be in the middle of the batch. `visible` is False for transaction markers and
    aborted records, which the application does not get, although the position moves past them.
    """

    topic: str
    partition: int
    data: Buffer
    at: int
    header: BatchHeader
    first: int
    visible: bool

    @property
    def time_type(self) -> str:
        """ "CreateTime" or "LogAppendTime"."""
        return "LogAppendTime" if self.header.log_append_time else "CreateTime"

    @property
    def intact(self) -> bool:
        """Whether the batch matches its CRC."""
        return crc_valid(self.data, self.at, self.header.size)

    def read(self, limit: int, decode: Callable[[bytes, int], T]) -> T:
        """Check and decompress the batch, and return `decode(record bytes, record count)`.

        The bytes include any records before `first`. `limit` is the most bytes that they may
        decompress to. Raises `ClientError` for damaged data.
        """
        try:
            if not self.intact:
                raise CorruptRecord("the batch does not match its CRC")
            payload = read_payload(self.data, self.at, self.header, limit=limit)
            return decode(payload, self.header.records_count)
        except CorruptRecord as error:
            raise _corrupt((self.topic, self.partition), self.header.base_offset, error) from error


class _Chunk:
    """The batches of one partition from one response that have not been taken yet."""

    __slots__ = ("aborted", "batches", "came_ms", "data", "open_aborts")

    def __init__(self, data: Buffer, aborted: Sequence[AbortedTransaction], now: int) -> None:
        self.data = data
        self.came_ms = now
        self.batches = deque(iter_batches(data))
        self.aborted = deque(sorted((entry.first_offset, entry.producer_id) for entry in aborted))
        self.open_aborts: set[int] = set()


class _Assigned:
    """The fetch state of one partition."""

    __slots__ = (
        "chunk",
        "epoch",
        "high_watermark",
        "last_stable",
        "log_start",
        "moved",
        "paused",
        "paused_until_ms",
        "position",
        "replica",
        "replica_until_ms",
        "topic_id",
    )

    def __init__(self, position: int, epoch: int = NO_EPOCH) -> None:
        self.position = position
        self.epoch = epoch
        """The leader epoch of the record before `position`."""
        self.chunk: _Chunk | None = None
        self.high_watermark = -1
        self.last_stable = -1
        self.log_start = -1
        self.moved = False
        """Whether a response has named a new leader, and no fetch has succeeded after that."""
        self.paused_until_ms = 0
        self.paused = False
        self.replica = -1
        self.replica_until_ms = 0
        self.topic_id = ZERO
        """The id of the topic that `position` belongs to. It is zero until it is known."""


class FetchCore:
    """Positions and fetched data of a set of partitions. Times are monotonic milliseconds."""

    def __init__(self, config: FetchConfig) -> None:
        self._config = config
        self._assigned: dict[TopicPartition, _Assigned] = {}
        self._ready: deque[TopicPartition] = deque()
        self._failures: deque[Exception] = deque()
        self.stale_topics: set[str] = set()
        self.out_of_range: dict[TopicPartition, Lost] = {}
        """The partitions whose position is invalid. Used only with `reset_out_of_range`."""
        self.skipped = False
        """Whether `take` has moved a position without returning records. The caller clears it."""

    def assign(self, positions: dict[TopicPartition, int]) -> None:
        """Read these partitions from these offsets; forget all others."""
        self._assigned = {name: _Assigned(offset) for name, offset in positions.items()}
        self._ready.clear()

    def add(
        self, name: TopicPartition, position: int, epoch: int = NO_EPOCH, topic_id: bytes = ZERO
    ) -> None:
        """Start reading a partition at `position`, or seek to it if the partition is already read.

        Buffered batches are discarded, but a paused partition stays paused. `epoch` is the leader
        epoch of the record before the position, if known. `topic_id` is the id of the topic that
        the position belongs to. By default it is the id that the topic has at the next fetch.
        """
        before = self._assigned.get(name)
        self._assigned[name] = state = _Assigned(position, epoch)
        state.topic_id = topic_id
        if before is not None:
            state.paused = before.paused
            state.high_watermark = before.high_watermark
            state.last_stable = before.last_stable
            state.log_start = before.log_start
        self.out_of_range.pop(name, None)

    def drop(self, name: TopicPartition) -> None:
        """Stop reading this partition."""
        self._assigned.pop(name, None)
        self.out_of_range.pop(name, None)

    def pause(self, name: TopicPartition, paused: bool) -> None:
        """Stop or resume fetching and returning this partition."""
        state = self._assigned.get(name)
        if state is not None:
            state.paused = paused
            if state.chunk is not None and not paused:
                self._ready.append(name)

    def same_topic(self, name: TopicPartition, topic_id: bytes, now: int) -> bool:
        """Whether the partition's position belongs to the topic with this id.

        If not, the topic was recreated, and the position is reported as invalid.
        """
        state = self._assigned[name]
        if state.topic_id == ZERO:
            state.topic_id = topic_id
        if topic_id in (ZERO, state.topic_id):
            return True
        if self._config.reset_out_of_range:
            self.out_of_range[name] = Lost(state.position, 0, recreated=True)
        else:
            state.paused_until_ms = now + PAUSE_MS
            what = f"{name[0]} was deleted and created again; offset {state.position} is of the old one"
            self._failures.append(KafkaError(ErrorCode.OFFSET_OUT_OF_RANGE, what))
        return False

    def replica(self, name: TopicPartition, now: int) -> int:
        """Return the replica to read from, as chosen by the leader (KIP-392), or -1 if none."""
        state = self._assigned.get(name)
        if state is None or state.replica_until_ms <= now:
            return -1
        return state.replica

    def positions(self) -> dict[TopicPartition, int]:
        """The next offset of every assigned partition."""
        return {name: state.position for name, state in self._assigned.items()}

    def epoch(self, name: TopicPartition) -> int:
        """Return the leader epoch of the last record before the position, or -1 if unknown."""
        return self._assigned[name].epoch

    def high_watermark(self, name: TopicPartition) -> int:
        """Return the high watermark in the last response, or -1 before the first response."""
        return self._assigned[name].high_watermark

    def readable_end(self, name: TopicPartition) -> int:
        """The high watermark, or the last stable offset under read_committed; -1 if unknown."""
        state = self._assigned.get(name)
        if state is None:
            return -1
        return state.last_stable if self._config.read_committed else state.high_watermark

    def wanted(self, now: int) -> list[tuple[TopicPartition, int]]:
        """Return the partitions that should be fetched now, each with its fetch offset."""
        return [
            (name, state.position)
            for name, state in self._assigned.items()
            if state.chunk is None
            and not state.paused
            and state.paused_until_ms <= now
            and name not in self.out_of_range
        ]

    @property
    def partition_bytes(self) -> int:
        """The most bytes to request from one partition."""
        share = self._config.shared_fetch_bytes // max(len(self._assigned), 1)
        return max(self._config.max_partition_fetch_bytes, share)

    def waiting(self, now: int) -> bool:
        """Whether a partition is backing off, and will need a fetch when the backoff ends."""
        return any(
            state.chunk is None and not state.paused and state.paused_until_ms > now
            for state in self._assigned.values()
        )

    @property
    def has_data(self) -> bool:
        """Whether `take` has a batch to return or an error to raise."""
        return bool(self._ready or self._failures)

    # -- data in --

    def received(
        self,
        name: TopicPartition,
        asked_offset: int,
        data: PartitionData,
        now: int,
        *,
        moved: bool = False,
    ) -> None:
        """Apply one partition's part of a response to a fetch from `asked_offset`.

        `moved` is true if the response named a leader that was not known yet (KIP-951). The
        partition can then be fetched from that leader without a backoff.
        """
        state = self._assigned.get(name)
        if state is None or state.position != asked_offset or state.chunk is not None:
            return  # stale: the partition was dropped or repositioned since the request
        code = error_code(data.error_code)
        followed = state.replica_until_ms > now and state.replica >= 0
        if code == ErrorCode.OFFSET_OUT_OF_RANGE and followed:
            state.replica_until_ms = 0  # the follower may be lagging: fetch from the leader
            return
        if code == ErrorCode.OFFSET_OUT_OF_RANGE and self._config.reset_out_of_range:
            self.out_of_range[name] = Lost(state.position)
            return
        if data.preferred_read_replica >= 0:
            state.replica = data.preferred_read_replica
            state.replica_until_ms = now + self._config.replica_max_age_ms
        if code != ErrorCode.NONE:
            if moved and not state.moved:  # only the first redirect skips the backoff
                state.moved, state.replica_until_ms = True, 0
            else:
                self._refused(name, state, code, now)
            return
        state.moved = False
        # The log diverges at or after the position, so no record that was read is lost. Continue
        # with a lower epoch.
        if data.diverging_epoch.end_offset >= state.position:
            state.epoch = min(data.diverging_epoch.epoch, max(state.epoch - 1, NO_EPOCH))
            return
        if data.diverging_epoch.end_offset >= 0:
            self._cut_back(name, state, data.diverging_epoch.end_offset, now)
            return
        state.high_watermark = data.high_watermark
        state.last_stable = data.last_stable_offset
        state.log_start = data.log_start_offset
        if data.records is None or not len(data.records):
            return
        try:
            chunk = _Chunk(data.records, data.aborted_transactions or (), now)
            if not chunk.batches:
                raise CorruptRecord(f"{len(data.records)} bytes without a whole batch")
        except CorruptRecord as error:
            state.paused_until_ms = now + PAUSE_MS
            self._failures.append(_corrupt(name, asked_offset, error))
            return
        state.chunk = chunk
        self._ready.append(name)

    def _cut_back(self, name: TopicPartition, state: _Assigned, end: int, now: int) -> None:
        if self._config.reset_out_of_range:
            self.out_of_range[name] = Lost(state.position, end)
            return
        state.paused_until_ms = now + PAUSE_MS
        what = f"{name[0]}-{name[1]} at offset {state.position}: the log was cut back to {end}"
        self._failures.append(KafkaError(ErrorCode.OFFSET_OUT_OF_RANGE, what))

    def _refused(self, name: TopicPartition, state: _Assigned, code: ErrorCode, now: int) -> None:
        state.paused_until_ms = now + PAUSE_MS
        state.replica_until_ms = 0
        if code.refreshes_metadata or code == ErrorCode.UNKNOWN_LEADER_EPOCH:
            self.stale_topics.add(name[0])
        if not code.retriable:
            self._failures.append(
                broker_error(code, f"{name[0]}-{name[1]} at offset {state.position}", "Read")
            )

    def fails(self, error: Exception) -> None:
        """Queue an error for `take` and `take_batch` to raise."""
        self._failures.append(error)

    def postpone(self, names: Iterable[TopicPartition], until_ms: int) -> None:
        """Back off these partitions until `until_ms`, because the fetch from their node failed."""
        for name in names:
            if (state := self._assigned.get(name)) is not None:
                state.paused_until_ms = until_ms
                state.replica_until_ms = 0

    # -- records out --

    def take(self) -> FetchedRecords | None:
        """Return the decoded records of the next batch, or None if none are buffered.

        Raises `KafkaError` for a partition that can't be read, and `ClientError` for damaged data.
        """
        while (batch := self.take_batch()) is not None:
            if not batch.visible:
                self.skipped = True
                continue
            try:
                records = self._records(batch)
            except ClientError:
                # Move back to the damaged batch, so that the next fetch reports the error again.
                self.add((batch.topic, batch.partition), batch.first)
                raise
            if records:
                return FetchedRecords(batch.topic, batch.partition, records, batch.time_type)
            self.skipped = True
        return None

    def _records(self, batch: FetchedBatch) -> list[Record]:
        header, name = batch.header, (batch.topic, batch.partition)
        try:
            if not batch.intact:
                raise CorruptRecord("the batch does not match its CRC")
            limit = self._config.max_inflated_batch_bytes
            records = read_records(batch.data, batch.at, limit=limit)
        except CorruptRecord as error:
            raise _corrupt(name, header.base_offset, error) from error
        if header.base_offset < batch.first:
            records = [record for record in records if record.offset >= batch.first]
        return records

    def take_batch(self) -> FetchedBatch | None:
        """Return the next batch undecoded and advance the position, or None if none is buffered.

        Raises `KafkaError` for a partition that can't be read, and `ClientError` for damaged data.
        """
        while self._ready:
            name = self._ready[0]
            state = self._assigned.get(name)
            if state is None or state.chunk is None or state.paused:
                self._ready.popleft()
                continue
            chunk = state.chunk
            at, header = chunk.batches.popleft()
            if not chunk.batches:
                state.chunk = None
                self._ready.popleft()
            if header.last_offset < state.position:
                continue
            first = state.position
            try:
                visible = self._visible(chunk, at, header)
            except CorruptRecord as error:
                state.chunk = None
                state.paused_until_ms = chunk.came_ms + PAUSE_MS
                self._failures.append(_corrupt(name, header.base_offset, error))
                continue
            state.position, state.epoch = header.next_offset, header.leader_epoch
            return FetchedBatch(*name, chunk.data, at, header, first, visible)
        if self._failures:
            raise self._failures.popleft()
        return None

    def _visible(self, chunk: _Chunk, pos: int, header: BatchHeader) -> bool:
        """Whether the application should get a batch's records.

        Call it for each batch in order, because it tracks which producers have an aborted
        transaction open.
        """
        if header.is_control and not crc_valid(chunk.data, pos, header.size):
            raise CorruptRecord("the batch does not match its CRC")
        if self._config.read_committed:
            while chunk.aborted and chunk.aborted[0][0] <= header.last_offset:
                chunk.open_aborts.add(chunk.aborted.popleft()[1])
            if header.is_control:
                if _is_abort(chunk.data, pos):
                    chunk.open_aborts.discard(header.producer_id)
                return False
            return not (header.is_transactional and header.producer_id in chunk.open_aborts)
        return not header.is_control


def _is_abort(data: Buffer, pos: int) -> bool:
    """Whether a control batch is an abort marker. Its key is a version, then the type 0."""
    (marker,) = read_records(data, pos, limit=MAX_MARKER_BYTES)[:1] or (None,)
    return marker is not None and marker.key is not None and marker.key[2:4] == b"\0\0"


def _corrupt(name: TopicPartition, offset: int, error: Exception) -> ClientError:
    return ClientError(f"{name[0]}-{name[1]}: damaged data at offset {offset}: {error}")
