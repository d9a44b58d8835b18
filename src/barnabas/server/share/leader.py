"""`ShareLeader`: drives one `SharePartition` with its log, its share coordinator and timers.

A *run* is a range of consecutive offsets in the same state. A *worker* is a client that reports why
it releases a record. A record is *given up* if its delivery stops without any client having
accepted it. `partition.py` has the details.

`SharePartition` only makes decisions. A `ShareLeader` does the I/O for it, and is in one of three
states:

  state   | fields               | it ends when
  ------- | -------------------- | --------------------------------------------------------------
  loading | `partition` is None  | the state has been read from the share coordinator
  serving | `partition` is set   | it closes, or a session attaches while it is idle (a new load)
  closed  | `error` is set       | never; the next fetch creates a new `ShareLeader`

It closes when this broker stops leading the partition, when the share coordinator fences it or
fails permanently, or when it is idle and no session uses it. It is *idle* if no record is locked
and no write is in progress.

Every change to the partition is followed by `_changed`, which starts the work that is due. That is
a task that writes changes to the share coordinator, a task that writes dead letters, and a timer
for the next lock expiry or end of a delay. There is at most one of each.

Loading also checks that the stored state still fits the log. After an unclean election the log may
have lost records that were delivered, and new records will get their offsets. Their old state must
be dropped, or the new records would count as finished.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from barnabas.client.errors import error_code
from barnabas.properties import reset_duration_ms
from barnabas.server.coordinators.core.effects import Now
from barnabas.server.coordinators.share.apis import INITIALIZE, READ, SUMMARY, WRITE
from barnabas.server.coordinators.share.ranges import NO_OFFSET, from_batches, to_batches
from barnabas.server.log.errors import OffsetOutOfRange
from barnabas.server.log.read import bytes_between
from barnabas.server.scheduling.signal import Signal
from barnabas.server.share.given_up_log import GivenUpLog
from barnabas.server.share.partition import (
    ALONE,
    FAILED,
    POSTPONED,
    RELEASE,
    RENEW,
    Acknowledgement,
    Acquired,
    BatchOffsets,
    Changes,
    SharePartition,
    runs_alone,
)
from barnabas.server.share.reading import LogReader, Slice
from barnabas.server.share.state_client import TRANSIENT
from barnabas.telemetry import get_logger
from barnabas.wire.backoff import backoff_ms
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages import initialize_share_group_state_request as initialize_request
from barnabas.wire.messages import read_share_group_state_request as read_request
from barnabas.wire.messages import read_share_group_state_summary_request as summary_request
from barnabas.wire.messages import write_share_group_state_request as write_request
from barnabas.wire.share_tags import GivenUp, HeldBack, encode_given_up, retried_topic

if TYPE_CHECKING:
    from barnabas.ports import Timer
    from barnabas.server.context import NodeContext
    from barnabas.server.coordinators.share.apis import R, StateApi
    from barnabas.server.coordinators.share.shard import ShareKey
    from barnabas.server.datapath.replicas.fetch_sessions import PartitionKey
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.share.dead_letters import DeadLetterWriter
    from barnabas.server.share.settings import DeliverySettings
    from barnabas.server.share.state_client import StateClient
    from barnabas.wire.message import Message
    from barnabas.wire.messages import read_share_group_state_response as read_response

log = get_logger("barnabas.server")

IN_FLIGHT_MAX: Final = 1_000_000
"""Limits the memory of all share partitions of a node, counted as runs plus locked records.

An error text that waits for its dead letter counts as one run for every `RUN_BYTES` bytes.
"""
RUN_BYTES: Final = 250
CROWDED_LOCKS: Final = 20
"""The limit on record locks of each share partition while the node is above `IN_FLIGHT_MAX`."""
MIN_READ_BYTES: Final = 16 * 1024
WARN_MS: Final = 60_000
LATEST_KEPT: Final = 1_000
_ON_THE_WIRE: Final = {FAILED: RELEASE, POSTPONED: RELEASE, ALONE: RENEW}
UNUSED_DEAD_LETTER_RETRIES: Final = 100
"""How many failed dead-letter writes close a share partition that no session uses.

The writes resume at the group's next fetch. Without this limit they could go on for ever, because a
leader is not notified when the group is deleted.
"""
_FENCED: Final = (ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.FENCED_STATE_EPOCH)


class GivenUpIn(NamedTuple):
    """The share partition in which a record was given up, and whether it gets a dead letter."""

    group_id: str
    topic: str
    partition: int
    dead_letter: bool


@dataclass(slots=True)
class ShareCounters:
    """A node's totals over all share partitions, for its limits and metrics. Most count offsets."""

    in_flight: int = 0
    weight: int = 0
    """The current total that `IN_FLIGHT_MAX` limits."""
    given_up: int = 0
    dropped: int = 0
    """Offsets that were given up without a dead letter."""
    acquired: int = 0
    expired: int = 0
    deleted: int = 0
    """Offsets that were deleted from the log before their group had finished them."""
    dead_letters: int = 0
    failed_dead_letter_writes: int = 0
    acknowledged: Counter[int] = field(default_factory=Counter)
    """Acknowledged offsets, by the type of the acknowledgement."""
    latest: dict[GivenUpIn, tuple[int, int]] = field(default_factory=dict)
    """For each share partition, the offset that it last gave up and the monotonic time of that.

    The oldest entry comes first.
    """

    def note_latest(self, source: GivenUpIn, offset: int, now_ms: int) -> None:
        """Record a given-up offset in `latest`, which keeps the newest `LATEST_KEPT` entries."""
        self.latest.pop(source, None)
        self.latest[source] = offset, now_ms
        if len(self.latest) > LATEST_KEPT:
            del self.latest[next(iter(self.latest))]


class LeaderParts(NamedTuple):
    """The services and counters that all `ShareLeader`s of a node share."""

    node: NodeContext
    reader: Callable[[HostedPartition], LogReader]
    state: StateClient
    dead_letters: DeadLetterWriter
    counters: ShareCounters
    settings: Callable[[str], DeliverySettings]
    """Returns the current settings for a group id."""
    on_close: Callable[[ShareLeader], None]


class Waiter(Protocol):
    """A ShareFetch that waits for records."""

    min_bytes: int

    def wake(self) -> None:
        """Check for records again."""


class Delivery(NamedTuple):
    """The result of an acquisition: the acquired offsets, and the complete batches that hold them.

    `alone` says that the worker must run the record while it runs nothing else.
    """

    acquired: list[Acquired]
    records: bytes
    alone: bool = False
    last_attempts: Sequence[Acquired] = ()


class ShareLeader:
    """Serves one share partition on the broker that leads it.

    It exists while a session uses it or it has unfinished work. Once `error` is set it is closed
    permanently, and the next fetch creates a new one, which loads the state from the share
    coordinator.
    """

    def __init__(self, parts: LeaderParts, key: ShareKey, hosted: HostedPartition) -> None:
        self._parts = parts
        self._node = parts.node
        self.key = key
        self.hosted = hosted
        self.error = ErrorCode.NONE
        self.partition: SharePartition | None = None
        """The delivery state, or None while that is being loaded."""
        self.sessions = 0
        self.has_workers = False
        self.waiters: dict[Waiter, None] = {}
        self._reader = parts.reader(hosted)
        self._leader_epoch = hosted.replica.leader_epoch
        self._state_epoch = -1
        self._saved = Signal(parts.node.clock)
        self._writing = self._archiving = False
        self._stalled = False
        """Whether the last attempt to write dead letters failed."""
        self._timer: Timer | None = None
        self._timer_ms = 0
        self._in_flight = self._weight = 0
        self._full_since: tuple[int, int] = (-1, 0)
        """The offset at which the limits last blocked new records, and since when (monotonic ms).
        """
        self._quiet_until_ms: dict[str, int] = {}
        self._given_up_log = GivenUpLog(self._node.clock)
        self._record_bytes = 1_024
        """The average size of a record in the last read."""
        self._batch_bytes = 0
        hosted.watch(self, (hosted.topic, hosted.index))
        self._node.spawn(self._load())

    def __str__(self) -> str:
        return f"share group {self.key.group_id!r}, {self.hosted.topic}-{self.hosted.index}"

    # -- members ---------------------------------------------------------------------------------

    def attach(self) -> None:
        """Count a session that starts to use this share partition.

        If the partition is idle, its state is loaded again. The group may have been reset or
        recreated since the last load, and a leader is not notified of that.
        """
        self.sessions += 1
        if self._is_idle(but_for_dead_letters=self._stalled):
            self.partition = None
            self._node.spawn(self._load())

    def detach(self) -> None:
        """Stop counting a session. If no session is left, the leader closes as soon as it is idle."""
        self.sessions -= 1
        self._changed()

    def next_offset(self, worker_id: str | None = None) -> int | None:
        """The offset at which the next acquisition would read, or None if nothing can be acquired.

        With `worker_id` the result is for that worker. Without it, the result is for any member.
        """
        partition = self._current()
        if partition is None:
            return None
        now, upper = self._now(), self._upper(partition)
        log_start = self.hosted.log.earliest_offset
        if log_start > partition.start:
            partition.log_start_moved(log_start, now)
            self._changed()
        offset = partition.next_offset(now, worker_id)
        if offset is None and partition.end < upper:
            self._note_full(partition, now.monotonic)
        return offset if offset is not None and offset < upper else None

    def held_back(self) -> HeldBack | None:
        """The reason why a worker got no records although some are due, or None if none are due."""
        if (partition := self._current()) is None:
            return HeldBack.NOT_READY
        reason = partition.held_back(has_new=partition.end < self._upper(partition))
        if reason is HeldBack.DEAD_LETTERS and not self._stalled:
            return HeldBack.LOCKS
        is_crowded = self._parts.counters.weight > IN_FLIGHT_MAX
        return (
            HeldBack.CROWDED
            if is_crowded and reason in (HeldBack.LOCKS, HeldBack.DELAYS)
            else reason
        )

    def _note_full(self, partition: SharePartition, now_ms: int) -> None:
        """Log a warning if new records have been blocked by the limits for longer than a lock
        lasts.
        """
        end, since_ms = self._full_since
        if end != partition.end:
            self._full_since = partition.end, now_ms
        elif now_ms - since_ms > partition.settings.lock_ms:
            text = (
                "records from offset %d on wait until earlier ones finish: the first is %d, %d are "
                "locked, and %d ranges are delayed. These limits are for each partition"
            )
            self._warn(text, end, partition.start, partition.locks, len(partition.runs.delayed))

    def waiting_bytes(self) -> int | None:
        """Estimate how many bytes could be fetched. None means that the caller should not wait."""
        offset = self.next_offset()
        if offset is None or self.partition is None:
            return 0
        try:
            return bytes_between(self.hosted.log, offset, self._upper(self.partition))
        except KafkaError, OSError:
            return None

    async def read(
        self, max_records: int, max_bytes: int, worker_id: str | None, *, at_least_one: bool
    ) -> Read | None:
        """Read batches from `next_offset` on, to pass to `acquire`. Raises `KafkaError`.

        Returns None if no records are available.
        """
        offset, partition = self.next_offset(worker_id), self.partition
        if offset is None or partition is None:
            return None
        wanted = min(max_records, partition.settings.max_locks) * self._record_bytes
        # The wanted records may begin and end in the middle of a batch.
        wanted += 2 * self._batch_bytes
        try:
            found = await self._reader.read(
                offset,
                self._upper(partition),
                min(max_bytes, wanted + wanted // 4 + MIN_READ_BYTES),
                at_least_one=at_least_one,
                aborted=partition.settings.committed_only,
            )
        except OffsetOutOfRange:
            return None  # retention deleted the offset while the read waited for the disk
        if not found.batches:
            return None
        position, last = found.batches[-1]
        offsets = last.next_offset - found.batches[0][1].base_offset
        self._record_bytes = (position + last.size) // max(1, offsets) + 1
        self._batch_bytes = min(last.size, max_records * self._record_bytes)
        return Read(partition, offset, found)

    def acquire(
        self, member_id: str, read: Read, max_records: int, *, strict: bool, worker: bool
    ) -> Delivery:
        """Lock the records of `read` that are still available, for the member `member_id`."""
        partition, offset, found = read
        if partition is not self._current():
            return Delivery([], b"")
        batches = (
            BatchOffsets(h.base_offset, h.last_offset, found.is_deliverable(h))
            for _, h in found.batches
        )
        strict = strict or self._parts.counters.weight > IN_FLIGHT_MAX
        acquired = partition.acquire(
            member_id, offset, batches, max_records, self._now(), strict=strict, worker=worker
        )
        self._parts.counters.acquired += sum(each.last - each.first + 1 for each in acquired)
        self._changed()
        alone = bool(acquired) and runs_alone(partition.run_at(acquired[0].first))
        last_attempts = partition.last_attempts(acquired) if worker else ()
        return Delivery(acquired, _batches_of(found, acquired), alone, last_attempts)

    def acknowledge(self, member_id: str, verdicts: Sequence[Acknowledgement]) -> int:
        """Apply a member's acknowledgements. Raises `KafkaError`.

        Returns the number of the write that will store them, to pass to `saved`.
        """
        partition = self._current()
        if partition is None:
            raise KafkaError(
                self.error or ErrorCode.INVALID_RECORD_STATE, "No records are acquired."
            )
        now = self._now()
        try:
            self._parts.counters.expired += partition.expire(now)
            partition.acknowledge(member_id, verdicts, now)
        finally:
            self._changed()
        for first, last, verdict, *_ in verdicts:
            self._parts.counters.acknowledged[_ON_THE_WIRE.get(verdict, verdict)] += (
                last - first + 1
            )
        self.wake()
        return partition.needed_write

    async def saved(self, partition: SharePartition, write: int, timeout_ms: int) -> ErrorCode:
        """Wait until write number `write` of `partition` is stored with the share coordinator.

        Returns NONE, or the error that ended the wait. After an error the write may still succeed.
        """
        await self._saved.until(lambda: partition.saved >= write or bool(self.error), timeout_ms)
        if partition.saved >= write:
            return ErrorCode.NONE
        return self.error or ErrorCode.REQUEST_TIMED_OUT

    def release(self, member_id: str, *, failed: bool) -> None:
        """Release all records that a member holds. See `SharePartition.release_member`."""
        if (partition := self._current()) is not None:
            partition.release_member(member_id, self._now(), failed=failed)
            self._changed()

    def wake(self, *, also_patient: bool = True) -> None:
        """Wake waiting fetches if records are available.

        Of the fetches whose `min_bytes` is at most 1, only the one that has waited longest is
        woken. It wakes the next one when it finishes, if records are left. Fetches with a higher
        `min_bytes` are all woken, unless `also_patient` is False, and each checks whether there is
        enough for it.
        """
        if not self.waiters or self.next_offset() is None:
            return
        woken = [each for each in self.waiters if also_patient and each.min_bytes > 1]
        eager = next((each for each in self.waiters if each.min_bytes <= 1), None)
        for waiter in woken if eager is None else (eager, *woken):
            del self.waiters[waiter]
            waiter.wake()

    # -- the partition ---------------------------------------------------------------------------

    def notify(self, key: PartitionKey) -> None:
        """React to a change of the log or its leadership (`replicas.partition.Watcher`)."""
        del key
        epoch = self.hosted.replica.leader_epoch
        # If the leader epoch has risen by more than one, another broker may have led in between.
        if self.hosted.error() or epoch > self._leader_epoch + 1:
            self.close(self.hosted.error() or ErrorCode.NOT_LEADER_OR_FOLLOWER)
            return
        self._leader_epoch = epoch
        self.wake()

    def close(self, error: ErrorCode) -> None:
        """Stop serving; waiting requests get `error`."""
        if self.error:
            return
        self.error = error
        self.hosted.unwatch(self, (self.hosted.topic, self.hosted.index))
        if self._timer is not None:
            self._timer.cancel()
        self._parts.counters.in_flight -= self._in_flight
        self._parts.counters.weight -= self._weight
        self._parts.on_close(self)
        self._saved.fire()
        for waiter in self.waiters:
            waiter.wake()

    def _warn(self, text: str, *arguments: object) -> None:
        """Log a warning, but each `text` at most once in `WARN_MS`."""
        now_ms = self._node.clock.monotonic_ms()
        if now_ms >= self._quiet_until_ms.get(text, now_ms):
            self._quiet_until_ms[text] = now_ms + WARN_MS
            log.warning("%s: %s", self, text % arguments)

    def _now(self) -> Now:
        return Now(self._node.checked_clock.wall_ms(), self._node.clock.monotonic_ms())

    def _upper(self, partition: SharePartition) -> int:
        if partition.settings.committed_only:
            return self.hosted.last_stable_offset
        return self.hosted.replica.high_watermark

    def _settings(self) -> DeliverySettings:
        settings = self._parts.settings(self.key.group_id).for_topic(
            retried_topic(self.hosted.topic)
        )
        return settings.for_workers() if self.has_workers else settings

    def _current(self) -> SharePartition | None:
        """The partition, updated with the group's current settings. None while loading or closed."""
        if self.error or self.partition is None:
            return None
        settings = self._settings()
        if self._parts.counters.weight > IN_FLIGHT_MAX:
            settings = settings._replace(max_locks=CROWDED_LOCKS, max_runs=4 * CROWDED_LOCKS)
        self.partition.settings, self.partition.has_workers = settings, self.has_workers
        return self.partition

    def _is_idle(self, *, but_for_dead_letters: bool = False) -> bool:
        """Whether no record is locked and no write is in progress, so that the state can be
        dropped.

        With `but_for_dead_letters`, unfinished dead-letter writes are ignored.
        """
        partition = self.partition
        if partition is None or self.error or self._writing:
            return False
        return (but_for_dead_letters or not self._archiving) and not partition.has_locks

    def _changed(self) -> None:
        """Update the counters after a change, and start the writes and the timer that are now
        needed.

        If the partition is idle and has no session, this closes it.
        """
        partition = self.partition
        if partition is None or self.error:
            return
        in_flight = partition.end - partition.start
        weight = len(partition.runs) + partition.locks + partition.runs.error_bytes // RUN_BYTES
        self._parts.counters.in_flight += in_flight - self._in_flight
        self._parts.counters.weight += weight - self._weight
        self._in_flight, self._weight = in_flight, weight
        if not self._writing and partition.needed_write > partition.saved:
            self._writing = True
            self._node.spawn(self._write_changes(partition))
        if not self._archiving and partition.archiving():
            self._archiving = True
            self._node.spawn(self._write_dead_letters(partition))
        if not self.sessions and self._is_idle():
            self.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)
            return
        now = self._now()
        at_ms = partition.next_deadline(now)
        if at_ms is not None and (self._timer is None or at_ms < self._timer_ms):
            if self._timer is not None:
                self._timer.cancel()
            self._timer_ms = at_ms
            self._timer = self._node.clock.call_later(max(0, at_ms - now.monotonic), self._expire)

    def _expire(self) -> None:
        self._timer = None
        if (partition := self._current()) is not None:
            self._parts.counters.expired += partition.expire(self._now())
            self._changed()
            self.wake()

    # -- the share coordinator -------------------------------------------------------------------

    async def _load(self) -> None:
        try:
            partition = await self._read_state()
        except KafkaError as error:
            self._fail(error)
            return
        if not self.error:
            self.partition = partition
            self._changed()
            self.wake()

    async def _call_while_loading(self, api: StateApi[R], part: Message) -> R:
        while self.sessions and not self.error:
            result = await self._parts.state.call(api, self.key, part)
            if result.error_code not in TRANSIENT:
                _raise_for(result.error_code, result.error_message)
                return result
        raise KafkaError(ErrorCode.NOT_LEADER_OR_FOLLOWER)

    async def _read_state(self) -> SharePartition:
        index, epoch = self.key.partition, self._leader_epoch
        inherited = False
        # Get the stored leader epoch with a SUMMARY request first, because a READ request replaces
        # the stored epoch with ours.
        if epoch > 0:
            asked = summary_request.PartitionData(index, epoch)
            stored_epoch = (await self._call_while_loading(SUMMARY, asked)).leader_epoch
            inherited = stored_epoch < epoch
            if 0 <= stored_epoch < self._unclean_epoch():
                await self._rewind_if_diverged(stored_epoch)
        result = await self._call_while_loading(READ, read_request.PartitionData(index, epoch))
        self._state_epoch = result.state_epoch
        settings, start = self._settings(), result.start_offset
        ranges = from_batches(result.state_batches)
        if start == NO_OFFSET:
            # Store the start before any delivery, or the next leader might choose a later one.
            start = await first_offset(self.hosted, self._reader, settings, self._now())
            await self._write(Changes(0, start, 0, []))
        elif inherited and _reached(result) > self.hosted.log.end_offset:
            start, ranges = min(start, self.hosted.replica.epoch_start_offset), []
            await self._rewind(start)
        elif start > self.hosted.log.end_offset:
            self._warn("nothing is delivered until the log reaches the start offset %d", start)
        return SharePartition(settings, start, ranges, self._now())

    def _unclean_epoch(self) -> int:
        """The leader epoch of the partition's latest unclean election, or -1."""
        topic = self._node.image.topics.by_id.get(self.key.topic_id)
        return -1 if topic is None else topic.partitions[self.key.partition].unclean_epoch

    async def _rewind_if_diverged(self, stored_epoch: int) -> None:
        """Rewind if the stored state covers offsets that an unclean election has replaced.

        State that was stored in the leader epoch `stored_epoch` cannot describe records of later
        epochs. So if the state covers offsets that belong to a later epoch in this log, it
        describes records that were lost.

        The READ request here carries `stored_epoch` instead of the current epoch, so the share
        coordinator keeps the old epoch. If the load is interrupted, the next load therefore repeats
        the check.
        """
        asked = read_request.PartitionData(self.key.partition, stored_epoch)
        result = await self._call_while_loading(READ, asked)
        self._state_epoch = result.state_epoch
        own = self.hosted.log
        later = (start for epoch, start in own.epochs.entries() if epoch > stored_epoch)
        diverged = next(later, own.end_offset)
        # Offsets below the log start need no rewind: their records and their epochs are deleted
        # anyway.
        if _reached(result) > max(diverged, own.earliest_offset):
            await self._rewind(min(result.start_offset, diverged))

    async def _rewind(self, start: int) -> None:
        """Restart delivery at `start`, because the log has lost offsets that new records will
        reuse.

        This initializes the share partition again, which is the only way to move the stored start
        offset back.
        """
        text = "the log has lost records that were delivered; delivery restarts at offset %d"
        self._warn(text, start)
        part = initialize_request.PartitionData(self.key.partition, self._state_epoch, start)
        await self._call_while_loading(INITIALIZE, part)

    async def _write(self, changes: Changes) -> None:
        """Store changes with the share coordinator, and retry until that succeeds.

        Raises `KafkaError` after a permanent error, or once this leader is closed.
        """
        batches = to_batches(changes.ranges, write_request.StateBatch)
        while not self.error:
            part = write_request.PartitionData(
                self.key.partition,
                self._state_epoch,
                self._leader_epoch,
                changes.start,
                changes.complete,
                batches,
            )
            part.unknown_tags = encode_given_up(changes.given_up)
            result = await self._parts.state.call(WRITE, self.key, part)
            if result.error_code not in TRANSIENT:
                _raise_for(result.error_code, result.error_message)
                return
        raise KafkaError(self.error)

    async def _write_changes(self, partition: SharePartition) -> None:
        try:
            while (changes := partition.take_changes()) is not None:
                self._report(changes.given_up, partition.settings)
                await self._write(changes)
                partition.saved = changes.number
                self._saved.fire()
                self._changed()
                self.wake()
        except KafkaError as error:
            self._fail(error)
        self._writing = False
        self._changed()

    def _report(self, given_up: Sequence[GivenUp], settings: DeliverySettings) -> None:
        """Count every offset that was given up, and log it within the limits of `GivenUpLog`.

        This runs before the write that stores the decision, so that a crash cannot hide a lost
        record.
        """
        counters = self._parts.counters
        found: dict[tuple[str, bool], list[range]] = {}
        for _, first, last, cause, has_letter in given_up:
            count = last - first + 1
            counters.given_up += count
            counters.dropped += 0 if has_letter else count
            if cause == "deleted":
                counters.deleted += count
                text = "%d offsets below %d were deleted from the topic before they were accepted"
                self._warn(text, count, last + 1)
            source = GivenUpIn(
                self.key.group_id[:255], self.hosted.topic, self.hosted.index, has_letter
            )
            counters.note_latest(source, last, self._node.clock.monotonic_ms())
            found.setdefault((cause, has_letter), []).append(range(first, last + 1))
        for (cause, has_letter), ranges in found.items():
            fate = f"see {settings.dead_letter_topic}" if has_letter else "there is no dead letter"
            self._given_up_log.note(self, ranges, cause, fate)

    def _fail(self, error: KafkaError) -> None:
        if error.code is ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
            log.error("%s: the share coordinator refuses this node; add it to super.users", self)
        log.debug("%s is closed: %s", self, error)
        if error.code in _FENCED or error.code is ErrorCode.NOT_LEADER_OR_FOLLOWER:
            self.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        elif error.code is ErrorCode.KAFKA_STORAGE_ERROR:
            self.close(error.code)
        else:
            self.close(ErrorCode.UNKNOWN_SERVER_ERROR)

    # -- dead letters ----------------------------------------------------------------------------

    async def _write_dead_letters(self, partition: SharePartition) -> None:
        node, counters = self._node, self._parts.counters
        failures = 0
        while self._current() is partition and (ranges := partition.archiving()):
            # Write no dead letters if they were turned off meanwhile, or if this is the dead-letter
            # topic itself. Dead letters that were written back to this topic would be delivered to
            # this group again, without end.
            if partition.settings.dead_letter_topic in ("", self.hosted.topic):
                if partition.settings.dead_letter_topic:
                    text = "offset %d failed in the group's own dead letter topic, and stays there"
                    self._warn(text, ranges[0].first)
                for first, last, _ in ranges:
                    partition.archive(first, last)
                continue
            try:
                offsets = await self._parts.dead_letters.write(
                    self.key.group_id, self.hosted, self._reader, ranges, partition
                )
            except KafkaError as error:
                counters.failed_dead_letter_writes += 1
                self._stalled = True
                if failures >= 3:
                    text = "offset %d waits for its dead letter, and will stall the partition: %s"
                    self._warn(text, ranges[0].first, error)
                unused = not self.sessions and self._is_idle(but_for_dead_letters=True)
                if unused and failures >= UNUSED_DEAD_LETTER_RETRIES:
                    self.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)
                await node.published.wait(backoff_ms(failures, 100, 5_000, node.ports.random.below))
                failures += 1
                continue
            failures, self._stalled = 0, False
            counters.dead_letters += len(offsets)
            for first, last, _ in ranges:
                if first <= offsets[-1]:
                    partition.archive(first, min(last, offsets[-1]))
            self._changed()
            self.wake()
        self._archiving = self._stalled = False
        self._changed()
        self.wake()


class Read(NamedTuple):
    """The batches that `ShareLeader.read` has read for `partition`, beginning at `offset`."""

    partition: SharePartition
    offset: int
    found: Slice


async def first_offset(
    hosted: HostedPartition, reader: LogReader, settings: DeliverySettings, now: Now
) -> int:
    """The offset at which a group starts in a partition that has no start offset yet."""
    if settings.offset_reset == "earliest":
        return hosted.log.earliest_offset
    end = hosted.last_stable_offset if settings.committed_only else hosted.replica.high_watermark
    duration_ms = reset_duration_ms(settings.offset_reset)
    if duration_ms is None:
        return end
    found = await reader.offset_at(max(0, now.wall - duration_ms))
    return end if found is None else min(end, found)


def _reached(state: read_response.PartitionResult) -> int:
    """The offset after the last one that the stored state covers."""
    return max([state.start_offset, *(each.last_offset + 1 for each in state.state_batches)])


def _raise_for(code: int, message: str | None) -> None:
    if code:
        raise KafkaError(error_code(code), message)


def _batches_of(found: Slice, acquired: Sequence[Acquired]) -> bytes:
    """The batches that hold an acquired offset."""
    view, pieces, at = memoryview(found.data), [], 0
    for position, header in found.batches:
        while at < len(acquired) and acquired[at].last < header.base_offset:
            at += 1
        if at == len(acquired):
            break
        if acquired[at].first <= header.last_offset:
            pieces.append(view[position : position + header.size])
    return b"".join(pieces)
