"""The consumer's fetch logic, without sockets and clocks.

`FetchCore` keeps a position for each partition. `changes` names those whose state has changed,
so that a round never visits the idle ones. `received` takes a response, and `take_run` returns its
batches in runs (see `runs.py`). A partition is in one of these states:

| state       | represented by                  | ends when                                   |
|-------------|---------------------------------|---------------------------------------------|
| wanted      | none of the others              | a response has records or an error          |
| buffered    | `runs` holds the batches        | the last batch is taken                     |
| backing off | `paused_until_ms` is after now  | that time is reached                        |
| paused      | `paused` (`runs` are kept)      | the caller resumes it                       |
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
Without it, the partition backs off, and `take_run` raises OFFSET_OUT_OF_RANGE.

Other errors make the partition back off for `PAUSE_MS`. If they suggest a change of leader, the
topic is added to `stale_topics`, whose metadata the caller refreshes. Errors that are not retriable
are also raised by `take_run`, after all buffered batches have been taken.
"""

from collections import deque
from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple, final

from barnabas.client.config import FetchConfig
from barnabas.client.errors import ClientError, broker_error, error_code
from barnabas.client.fetching.runs import Run, find_runs
from barnabas.client.fetching.session import Arrived
from barnabas.records.record import Record
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.fetch_response import PartitionData
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.uuids import ZERO

PAUSE_MS: Final = 100
"""How long a partition backs off after an error, before it is fetched again."""
NO_EPOCH: Final = -1
_NEVER: Final = 1 << 60
_new: Final[Any] = tuple.__new__


class Lost(NamedTuple):
    """An invalid position: out of range, truncated, or in a topic that was recreated."""

    position: int
    cut_to: int = -1
    """The offset at which a leader election truncated records that were already read, or -1."""
    recreated: bool = False
    """Whether the topic was deleted and created again. `cut_to` is 0 then."""


class FetchedRecords(NamedTuple):
    """The decoded records of one run, in order. There is at least one."""

    topic: str
    partition: int
    records: list[Record]
    time_type: str
    """"CreateTime" or "LogAppendTime"."""


@final
class FetchState:
    """The fetch state of one partition."""

    def __init__(self, position: int, epoch: int = NO_EPOCH) -> None:
        self.position = position
        self.epoch = epoch
        """The leader epoch of the record before `position`."""
        self.runs: list[Run] = []
        """The runs that were not taken yet. The next one is the last."""
        self.high_watermark = -1
        self.last_stable = -1
        self.moved = False
        """Whether a response has named a new leader, and no fetch has succeeded after that."""
        self.paused_until_ms = 0
        self.paused = False
        self.is_routed = False
        """Whether a node has been chosen to fetch from, and that choice is still valid."""
        self.replica = -1
        self.replica_until_ms = 0
        self.topic_id = ZERO
        """The id of the topic that `position` belongs to. It is zero until it is known."""


@final
class FetchCore:
    """Positions and fetched data of a set of partitions. Times are monotonic milliseconds."""

    def __init__(self, config: FetchConfig) -> None:
        self._config = config
        self._assigned: dict[TopicPartition, FetchState] = {}
        self._ready: deque[TopicPartition] = deque()
        self._changed: dict[TopicPartition, None] = {}
        self._expiry_ms = _NEVER
        """A lower bound on when the next backoff or preferred read replica expires."""
        self._backoff_ms = -_NEVER
        """The time by which every partition's backoff has ended."""
        self.has_reached: Callable[[TopicPartition, int], bool] | None = None
        """Set by a caller that queues runs. It returns whether the application has received a
        partition's records before an offset, so that damage there is reported only after them.
        """
        self._failures: deque[Exception] = deque()
        self.stale_topics: set[str] = set()
        self.out_of_range: dict[TopicPartition, Lost] = {}
        """The partitions whose position is invalid. Used only with `reset_out_of_range`."""
        self.skipped = False
        """Whether `take` has moved a position without returning records. The caller clears it."""
        self.jumped = False
        """Whether a partition was repositioned or resumed. The caller clears it when it fetches."""
        self.found = 0
        """How many offsets the responses have brought. The caller clears it."""
        self.withholds = False
        """Set by the caller while the buffered runs wait for the responses of other nodes."""

    def assign(self, positions: dict[TopicPartition, int]) -> None:
        """Read these partitions from these offsets; forget all others."""
        self.change_all()
        self._assigned = {name: FetchState(offset) for name, offset in positions.items()}
        self.change_all()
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
        self._assigned[name] = state = FetchState(position, epoch)
        state.topic_id, self.jumped = topic_id, True
        if before is not None:
            state.paused = before.paused
            state.high_watermark = before.high_watermark
            state.last_stable = before.last_stable
        self.try_again(name)

    def drop(self, name: TopicPartition) -> None:
        """Stop reading this partition."""
        self._assigned.pop(name, None)
        self.try_again(name)

    def try_again(self, name: TopicPartition) -> None:
        """Forget that the partition's position was found invalid."""
        self.out_of_range.pop(name, None)
        self._changed[name] = None

    def pause(self, name: TopicPartition, paused: bool) -> None:
        """Stop or resume fetching and returning this partition."""
        state = self._assigned.get(name)
        if state is not None:
            self.jumped |= state.paused and not paused
            state.paused = paused
            self._changed[name] = None
            if state.runs and not paused:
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
            self._back_off(name, state, now + PAUSE_MS)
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

    def may_be_behind(self, now: int) -> bool:
        """Whether a wanted partition was not at its end in the last response, or its end is unknown."""
        committed = self._config.read_committed
        for name, state in self._assigned.items():
            end = state.last_stable if committed else state.high_watermark
            if not 0 <= end <= state.position and self.wanted(name, now) is not None:
                return True
        return self.jumped

    def wanted(self, name: TopicPartition, now: int) -> FetchState | None:
        """Return the state of a partition if it should be fetched now."""
        state = self._assigned.get(name)
        if state is None or state.runs or state.paused or state.paused_until_ms > now:
            return None
        return None if self.out_of_range and name in self.out_of_range else state

    def changes(self, now: int) -> dict[TopicPartition, None]:
        """The partitions for which `wanted` or `replica` may have changed since the last call."""
        if now >= self._expiry_ms:
            first, self._expiry_ms = self._expiry_ms, _NEVER
            for name, state in self._assigned.items():
                for until_ms in (state.paused_until_ms, state.replica_until_ms):
                    if until_ms > now:
                        self._expiry_ms = min(self._expiry_ms, until_ms)
                    elif until_ms >= first:
                        self._reroute(name, state)
        changed, self._changed = self._changed, {}
        return changed

    def change_all(self) -> None:
        """Make `changes` name every partition."""
        for name, state in self._assigned.items():
            self._reroute(name, state)

    def _reroute(self, name: TopicPartition, state: FetchState) -> None:
        state.is_routed = False
        self._changed[name] = None

    def _back_off(self, name: TopicPartition, state: FetchState, until_ms: int) -> None:
        state.paused_until_ms = until_ms
        self._expiry_ms = min(self._expiry_ms, until_ms)
        self._backoff_ms = max(self._backoff_ms, until_ms)
        self._reroute(name, state)

    @property
    def partition_bytes(self) -> int:
        """The most bytes to request from one partition."""
        share = self._config.shared_fetch_bytes // max(len(self._assigned), 1)
        return max(self._config.max_partition_fetch_bytes, share)

    def waiting(self, now: int) -> bool:
        """Whether a partition may be backing off, and so need a fetch when the backoff ends."""
        return self._backoff_ms > now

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
        if state is None or state.position != asked_offset or state.runs:
            return  # stale: the partition was dropped or repositioned since the request
        self._reroute(name, state)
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
            self._expiry_ms = min(self._expiry_ms, state.replica_until_ms)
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
        aborted = [(it.first_offset, it.producer_id) for it in data.aborted_transactions or ()]
        end, stable, records = data.high_watermark, data.last_stable_offset, data.records or b""
        self.arrived(
            name, asked_offset, Arrived(name[0], name[1], end, stable, aborted, records), now
        )

    def arrived(self, name: TopicPartition, asked_offset: int, data: Arrived, now: int) -> None:
        """Like `received`, for a result without an error."""
        state = self._assigned.get(name)
        if state is None or state.position != asked_offset or state.runs:
            return
        state.moved = False
        state.high_watermark, state.last_stable = data.high_watermark, data.last_stable
        if not data.records:
            return
        aborted = data.aborted if self._config.read_committed else []
        try:
            find_runs(state.runs, name, data.records, asked_offset, aborted)
        except ClientError as damage:
            # Report the damage only once the good records before it are delivered. Nothing needs to
            # be remembered, because every later fetch finds it again.
            if not state.runs:
                self._back_off(name, state, now + PAUSE_MS)
                if self.has_reached is None or self.has_reached(name, asked_offset):
                    self._failures.append(damage)
        if state.runs:
            self.found += state.runs[-1].next_offset - asked_offset
            state.runs.reverse()
            self._ready.append(name)
            self._changed[name] = None

    def _cut_back(self, name: TopicPartition, state: FetchState, end: int, now: int) -> None:
        if self._config.reset_out_of_range:
            self.out_of_range[name] = Lost(state.position, end)
            return
        self._back_off(name, state, now + PAUSE_MS)
        what = f"{name[0]}-{name[1]} at offset {state.position}: the log was cut back to {end}"
        self._failures.append(KafkaError(ErrorCode.OFFSET_OUT_OF_RANGE, what))

    def _refused(self, name: TopicPartition, state: FetchState, code: ErrorCode, now: int) -> None:
        self._back_off(name, state, now + PAUSE_MS)
        state.replica_until_ms = 0
        if code.refreshes_metadata or code == ErrorCode.UNKNOWN_LEADER_EPOCH:
            self.stale_topics.add(name[0])
        if not code.retriable:
            self._failures.append(
                broker_error(code, f"{name[0]}-{name[1]} at offset {state.position}", "Read")
            )

    def fails(self, error: Exception) -> None:
        """Queue an error for `take` and `take_run` to raise."""
        self._failures.append(error)

    def postpone(self, names: Iterable[TopicPartition], until_ms: int) -> None:
        """Back off these partitions until `until_ms`, because the fetch from their node failed."""
        for name in names:
            if (state := self._assigned.get(name)) is not None:
                self._back_off(name, state, until_ms)
                state.replica_until_ms = 0

    # -- records out --

    def take(self) -> FetchedRecords | None:
        """Return the decoded records of the next run, or None if none are buffered.

        Raises `KafkaError` for a partition that can't be read, and `ClientError` for damaged data.
        """
        while (run := self.take_run()) is not None:
            try:
                unpacked = run.unpack(self._config.max_inflated_batch_bytes)
            except ClientError:
                # Move back to the damaged batch, so that the next fetch reports the error again.
                self.add(run.name, run.first)
                raise
            self.put_back(run.after(unpacked))
            found = unpacked.records
            keys, values, headers = found.strings(True), found.strings(False), found.headers()
            rows = zip(found.offsets(), found.timestamps(), keys, values, headers, strict=True)
            if records := [_new(Record, row) for row in rows if row[0] >= run.first]:
                return FetchedRecords(run.name[0], run.name[1], records, run.time_type)
            self.skipped = True
        return None

    def take_run(self) -> Run | None:
        """Return the next run and advance the position, or return None if none is buffered.

        Raises `KafkaError` for a partition that can't be read, and `ClientError` for damaged data.
        """
        if self.withholds:
            return None
        while self._ready:
            name = self._ready[0]
            state = self._assigned.get(name)
            if state is None or not state.runs or state.paused:
                self._ready.popleft()
                continue
            run = state.runs.pop()
            if not state.runs:
                self._ready.popleft()
                self._changed[name] = None
            state.position, state.epoch = run.next_offset, run.leader_epoch
            return run
        if self._failures:
            raise self._failures.popleft()
        return None

    def put_back(self, rest: Run | None) -> None:
        """Undo `take_run` for the last batches of the run that it has just returned."""
        if rest is not None:
            state = self._assigned[rest.name]
            if not state.runs:
                self._ready.appendleft(rest.name)
            state.runs.append(rest)
            state.position = rest.first
