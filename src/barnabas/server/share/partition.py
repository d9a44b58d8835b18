"""`SharePartition`: the delivery state of one partition's records for one share group.

This module does no I/O.

**States.** Consecutive offsets with the same state form a *run* (`runs.py`). A record that is
ACKNOWLEDGED or ARCHIVED is *finished*, and is never delivered again.

  from      | event                                             | to
  --------- | ------------------------------------------------- | ----------------------------
  AVAILABLE | a member acquires it                              | ACQUIRED
  AVAILABLE | it is a marker, aborted, compacted or deleted     | ARCHIVED
  ACQUIRED  | accepted                                          | ACKNOWLEDGED
  ACQUIRED  | renewed                                           | ACQUIRED, with a new lock
  ACQUIRED  | released or lost, and attempts are left           | AVAILABLE, perhaps delayed
  ACQUIRED  | rejected, or released or lost on its last attempt | ARCHIVING
  ACQUIRED  | the member reports a gap at its offset            | ARCHIVED
  ARCHIVING | its dead-letter record is committed               | ARCHIVED

A group without a dead-letter topic skips ARCHIVING. With `retries_for_ever`, a last attempt is
excused instead, and the record waits for the longest delay.

**Locks.** An acquired record is locked for one member (`Run.owner`) until `Run.until_ms`, and only
that member may acknowledge it. The delivery is *lost* if the lock expires or the member's session
is closed first. Locks are never stored, so a new leader delivers locked records again.

**Attempts.** A record is given up after `delivery_limit` attempts. For ordinary clients every
delivery is an attempt, as in Kafka. A *worker* is a client that reports why it releases a record
(`wire/share_tags.py`). For workers only a failure of the record itself is an attempt. Other
deliveries, such as postponed ones, are *excused* (`Run.excused`).

A worker runs many records at a time. If it dies, any of them may be the cause, so all its lost
deliveries are excused. `Run.crashes` counts such losses in a row, and is used to single out a
record that kills its workers:

- After two losses a record is a *suspect*. A worker gets one suspect at a time, along with its
  other records. Each time a suspect's delivery ends without a loss, a worker may hold one more
  suspect at the same time. This separates the harmful record from its neighbours without stopping
  the partition.
- After four losses a record is delivered by itself, and its worker runs it *alone*. Once the worker
  confirms that with an `ALONE` renewal, a further loss counts as an attempt, and so do the record's
  earlier losses.

**Writes.** A change takes effect in memory immediately, and is collected for the next write to the
share coordinator. Writes are numbered. Each is retried until it succeeds, so nothing is ever rolled
back. A released record is not delivered again, and a dead-letter record is not written, until the
write with that change has succeeded (`Run.write` is at most `saved`).
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from typing import Final, NamedTuple

from barnabas.records.batch import MAX_INT32
from barnabas.server.coordinators.core.effects import Now
from barnabas.server.coordinators.share.ranges import (
    ACKNOWLEDGED,
    ACQUIRED,
    ARCHIVED,
    ARCHIVING,
    AVAILABLE,
    FINISHED,
    STORED_ERROR_BYTES,
    StateRange,
    merge,
)
from barnabas.server.share.runs import Run, Runs
from barnabas.server.share.settings import DeliverySettings
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.share_tags import GivenUp, HeldBack

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
"""Kafka's acknowledgement types.

The negative types below are Barnabas's additions, which a worker selects with tagged fields.
"""
UNSEEN: Final = -1
"""A release of a record that the application never saw. It undoes the acquisition."""
POSTPONED: Final = -2
"""A release with a delay that the worker chooses. It does not count as an attempt."""
FAILED: Final = -3
"""A release after a failure. The redelivery is delayed even if the group configures no delay."""
ALONE: Final = -4
"""A renewal by which a worker confirms that it has begun to run the record alone."""

BATCH_OVERSHOOT: Final = 10_000
"""By how many records an acquisition may exceed the lock limit in order to finish a batch."""
SUSPECT_CRASHES: Final = 2
ALONE_CRASHES: Final = 4
SPARE_RUNS: Final = 2_000
"""By how many runs redeliveries may exceed the limit `DeliverySettings.max_runs`.

This many offsets from the first unfinished one on can always be redelivered, so a full partition
still makes progress.
"""
EXACT_DELAYS: Final = 1_000
"""With more delayed runs than this, workers' delays are rounded up so that neighbours share a run.
"""
STORED_ERRORS: Final = 500
MAX_DELIVERIES: Final = 32_000
"""Excused deliveries do not raise the delivery count beyond this, because it is an int16."""
WORKER_LOST: Final = b"WorkerLost\0The worker died or its lock expired while it ran only this job."


class Acknowledgement(NamedTuple):
    """A member's verdict (an acknowledgement type) on the offsets from `first` to `last`,
    inclusive.
    """

    first: int
    last: int
    verdict: int
    delay_ms: int = 0
    error: bytes = b""


class BatchOffsets(NamedTuple):
    """The offsets of a batch in the log. Markers and aborted records are not `deliverable`."""

    first: int
    last: int
    deliverable: bool = True


class Acquired(NamedTuple):
    """A range of acquired offsets, and their delivery count including this delivery."""

    first: int
    last: int
    deliveries: int


class Changes(NamedTuple):
    """The content of one write to the share coordinator.

    `number` identifies the write. `complete` counts the finished offsets from `start` on.
    """

    number: int
    start: int
    complete: int
    ranges: list[StateRange]
    given_up: Sequence[GivenUp] = ()


class _SuspectAllowance(NamedTuple):
    """Which suspects a worker may get next.

    `free` is how many more it may get. `crashes` is the exact number of losses that they must have.
    """

    crashes: int
    free: int


def parse_acknowledgements(
    batches: Iterable[tuple[int, int, Sequence[int]]], *, may_renew: bool
) -> list[Acknowledgement]:
    """Validate a request's `(first, last, types)` batches, and convert them to acknowledgements.

    Consecutive offsets of a batch that have the same type become one acknowledgement. Raises
    `KafkaError`.
    """
    found: list[Acknowledgement] = []
    for first, last, types in batches:
        if first > last or (found and first <= found[-1].last):
            raise KafkaError(ErrorCode.INVALID_REQUEST, "Acknowledged offsets must ascend.")
        if len(types) not in (1, last - first + 1):
            text = "A range needs one acknowledgement type, or one for each offset."
            raise KafkaError(ErrorCode.INVALID_REQUEST, text)
        if min(types) < GAP or max(types) > (RENEW if may_renew else REJECT):
            text = "Unknown acknowledgement type, or a renewal without IsRenewAck."
            raise KafkaError(ErrorCode.INVALID_REQUEST, text)
        at = first
        for verdict, same in groupby(types):
            end = last if len(types) == 1 else at + len(list(same)) - 1
            found.append(Acknowledgement(at, end, verdict))
            at = end + 1
    return found


class SharePartition:
    """The state machine of one share partition. The module's docstring describes it.

    Invariant: every offset below `start` is finished, and no delivery is recorded for any offset
    from `end` on. `runs` has the state of the offsets in between.

    `settings` may be replaced at any time.
    """

    def __init__(
        self, settings: DeliverySettings, start: int, stored: Iterable[StateRange], now: Now
    ) -> None:
        self.settings = settings
        self.runs = Runs(start)
        self.has_workers = False
        self.saved = 0
        """The number of the last write that succeeded."""
        self._next_write = 1
        self._unsaved: list[StateRange] = []
        self._given_up: list[GivenUp] = []
        self._dirty = False
        self._cleared = 0
        """How many suspects have ended without a loss since a delivery was last lost."""
        for each in merge(stored, start):
            # Offsets between the stored ranges were never acknowledged, so they are available.
            self.runs.append(Run(self.end, each.first - 1))
            run = Run(*each)
            if each.state not in (*FINISHED, ARCHIVING):
                run.state = AVAILABLE
                longest_ms = 1 << each.delay_bits if each.delay_bits else settings.longest_delay_ms
                if each.due_ms > now.wall:
                    run.until_ms = now.monotonic + min(each.due_ms - now.wall, longest_ms)
            self.runs.append(run)
        self._tidy()

    @property
    def start(self) -> int:
        """The first unfinished offset."""
        return self.runs.start

    @property
    def end(self) -> int:
        """The offset after the last one that was delivered."""
        return self.runs.end

    @property
    def locks(self) -> int:
        """How many records are acquired or wait for their dead letter."""
        return self.runs.offsets[ACQUIRED] + self.runs.offsets[ARCHIVING]

    def run_at(self, offset: int) -> Run:
        """The run that contains `offset`, which must be between `start` and `end`."""
        return self.runs.overlapping(offset, offset)[0]

    def last_attempts(self, acquired: Iterable[Acquired]) -> list[Acquired]:
        """The parts of `acquired` that are given up if they fail now."""
        limit = self.settings.delivery_limit
        return [
            Acquired(max(run.first, each.first), min(run.last, each.last), each.deliveries)
            for each in acquired
            if each.deliveries >= limit and not self.settings.retries_for_ever
            for run in self.runs.overlapping(each.first, each.last)
            if run.attempts >= limit
        ]

    # -- acquiring -------------------------------------------------------------------------------

    def next_offset(self, now: Now, worker_id: str | None = None) -> int | None:
        """The offset at which to read the log for the next acquisition, or None if none is
        possible.

        Redeliveries come before new records. With `worker_id`, suspects that this worker may not
        get are skipped.
        """
        self._end_delays(now)
        trial = None
        for run in filter(self._is_ready, self.runs.ready):
            if worker_id is not None and _is_suspect(run):
                trial = trial or self._trial(worker_id)
                if trial.free <= 0 or run.crashes != trial.crashes:
                    continue
            return run.first if self._redelivery_capacity(run) > 0 else None
        return self.end if self.capacity() > 0 else None

    def _trial(self, worker_id: str) -> _SuspectAllowance:
        """Work out which suspects a worker may get next, and how many.

        Suspects with the fewest losses go first, because they are the least likely to kill the
        worker. Suspects that would have to run alone after one more loss are always given one at a
        time.
        """
        held = sum(r.size for r in self.runs.acquired if r.owner == worker_id and _is_suspect(r))
        waiting = (r.crashes for r in self.runs.ready if _is_suspect(r) and self._is_ready(r))
        crashes = min(waiting)
        return _SuspectAllowance(crashes, 1 + self._cleared * (crashes < ALONE_CRASHES - 1) - held)

    def held_back(self, *, has_new: bool) -> HeldBack | None:
        """The reason why a worker gets no records although some are due, or None if none are due.

        `has_new` says whether the log has records from `end` on.
        """
        if has_new and self.capacity() <= 0:
            if self.locks < self.settings.max_locks:
                return HeldBack.DELAYS
            return HeldBack.DEAD_LETTERS if self.runs.archiving else HeldBack.LOCKS
        if any(_is_suspect(run) and self._is_ready(run) for run in self.runs.ready):
            return HeldBack.SUSPECTS
        return HeldBack.NOT_READY if has_new or self.runs.ready else None

    def capacity(self, overshoot: int = 0) -> int:
        """How many new records may be acquired. Unless that is 0, up to `overshoot` is added.

        Kafka counts every offset from the first unfinished one as locked, so one long job stops its
        partition. Barnabas does the same only for groups that use neither workers nor delays. For
        other groups it counts the records that are really locked.
        """
        settings = self.settings
        if self.has_workers or settings.delay_ms:
            free = settings.max_locks - self.locks
            return 0 if free <= 0 else min(free + overshoot, self._free_runs())
        free = settings.max_locks - (self.end - self.start)
        return 0 if free <= 0 else free + overshoot

    def _free_runs(self) -> int:
        """How many more runs fit under `max_runs`, if each locked record ends up as a separate run."""
        return self.settings.max_runs - len(self.runs) - self.locks

    def _redelivery_capacity(self, run: Run) -> int:
        return SPARE_RUNS + max(self._free_runs(), self.start - run.first)

    def acquire(
        self,
        member_id: str,
        read_from: int,
        batches: Iterable[BatchOffsets],
        max_records: int,
        now: Now,
        *,
        strict: bool = False,
        worker: bool = False,
    ) -> list[Acquired]:
        """Lock the available records of `batches` for a member, and return their ranges.

        The batches were read from the log at `read_from`, which `next_offset` returned. Unless
        `strict` is set, a batch is acquired completely even if that exceeds `max_records`. Offsets
        that have no deliverable batch are archived.
        """
        taken: list[Acquired] = []
        left, at, trial = max_records, read_from, None
        for first, last, deliverable in _with_holes(read_from, batches):
            at = max(at, first, self.start)
            if at > last:
                continue
            if not deliverable:
                self._archive_available(at, last)
                self._tidy()
                continue
            new_from = self.end
            new = min(left, self.capacity()) if strict else self.capacity(BATCH_OVERSHOOT)
            limit = new_from - 1 + max(0, new)
            for run in filter(self._is_ready, self.runs.isolate(at, min(last, limit))):
                size = min(run.size, left) if strict else run.size
                if run.first < new_from:
                    size = min(size, self._redelivery_capacity(run))
                if worker and _is_suspect(run):
                    trial = trial or self._trial(member_id)
                    if trial.free <= 0 or run.crashes != trial.crashes:
                        continue
                    size = min(size, trial.free)
                    trial = trial._replace(free=trial.free - size)
                if portion := self._own_delivery(run, min(size, left), worker=worker):
                    size = 0 if taken else min(size, portion)
                if size > 0:
                    self.runs.split(run.first + size)
                    self._lock(run, member_id, taken, now, worker=worker)
                if portion or size <= 0:
                    left = 0
                    break
                left -= size
            if left <= 0 or limit < last:
                break
        self._tidy()
        return taken

    def _lock(
        self, run: Run, member_id: str, taken: list[Acquired], now: Now, *, worker: bool
    ) -> None:
        self.runs.move(run, ACQUIRED, now.monotonic + self.settings.lock_ms)
        run.owner, run.liable = member_id, not worker
        run.deliveries += 1
        if not worker:
            run.crashes = 0
        if taken and taken[-1][1:] == (run.first - 1, run.deliveries):
            taken[-1] = Acquired(taken[-1].first, run.last, run.deliveries)
        else:
            taken.append(Acquired(run.first, run.last, run.deliveries))

    def _own_delivery(self, run: Run, wanted: int, *, worker: bool) -> int:
        """How many records of an available run to deliver by themselves, without any other records.

        Returns 0 if the run can be delivered together with others.
        """
        if worker:
            return int(runs_alone(run))
        # Halve the number of records with each further failure, so that a poison record is finally
        # delivered by itself.
        limit = self.settings.delivery_limit
        halvings = run.attempts - _halve_from_attempt(limit) + 1
        if halvings <= 0:
            return 0
        return 1 if run.attempts >= limit - 1 else max(1, wanted >> halvings)

    def _is_ready(self, run: Run) -> bool:
        """Whether a run can be acquired: it is available, not delayed, and its state is stored."""
        return run.state == AVAILABLE and run.write <= self.saved and not run.until_ms

    def _end_delays(self, now: Now) -> None:
        delayed = self.runs.delayed
        while delayed and delayed[0].until_ms <= now.monotonic:
            self.runs.move(delayed[0], AVAILABLE)

    def log_start_moved(self, log_start: int, now: Now) -> None:
        """Give up the available records that the log no longer has."""
        if log_start > self.start:
            for run in self._archive_available(self.start, log_start - 1):
                self._note(GivenUp(now.wall, run.first, run.last, "deleted", False))
            self._tidy()

    def _archive_available(self, first: int, last: int) -> list[Run]:
        available = [run for run in self.runs.isolate(first, last) if run.state == AVAILABLE]
        for run in available:
            self._finish(run, ARCHIVED)
        return available

    # -- acknowledging ---------------------------------------------------------------------------

    def acknowledge(self, member_id: str, verdicts: Sequence[Acknowledgement], now: Now) -> None:
        """Apply all of a member's acknowledgements, or apply none and raise `KafkaError`.

        Call `expire` first. As in Kafka, acknowledgements of offsets below `start` are ignored,
        because those records are finished.
        """
        for each in verdicts:
            self._check(member_id, each)
        for each in verdicts:
            for run in self.runs.isolate(max(each.first, self.start), each.last):
                if run.state == ACQUIRED:
                    self._apply(run, each, now)
        self._tidy()

    def _apply(self, run: Run, acknowledgement: Acknowledgement, now: Now) -> None:
        _, _, verdict, delay_ms, error = acknowledgement
        if verdict in (ACCEPT, REJECT, RELEASE, FAILED, POSTPONED) and _is_suspect(run):
            self._cleared += run.size
        if verdict in (ACCEPT, GAP):
            self._finish(run, ACKNOWLEDGED if verdict == ACCEPT else ARCHIVED)
        elif verdict in (RENEW, ALONE):
            self.runs.move(run, ACQUIRED, now.monotonic + self.settings.lock_ms)
            run.liable |= verdict == ALONE
        elif verdict == UNSEEN:
            # The acquisition was never stored, so undoing it needs no write.
            self.runs.move(run, AVAILABLE)
            run.owner, run.liable = "", False
            run.deliveries -= 1
        elif verdict == REJECT:
            self._give_up(run, "rejected", now, error)
        elif verdict == POSTPONED:
            # If the record must run alone and the worker has not confirmed that, the worker could
            # not run it. Then undo this delivery, and keep the count of crashes.
            if runs_alone(run) and not run.liable:
                run.deliveries -= 1
            else:
                _excuse(run)
                run.crashes = 0
            self._postpone(run, delay_ms, now)
        elif run.attempts >= self.settings.delivery_limit:
            self._exhausted(run, "failed", now, error)
        else:
            run.crashes = 0
            delay_ms = self.settings.delay_after(run.attempts, back_off=verdict == FAILED)
            if verdict == FAILED:
                self._postpone(run, delay_ms, now, jitter_ms=delay_ms // 4)
            else:
                self._release(run, delay_ms, now)

    def _check(self, member_id: str, each: Acknowledgement) -> None:
        if each.verdict == RENEW and not self.settings.renewable:
            text = "Locks cannot be renewed: the group has share.renew.acknowledge.enable=false."
            raise KafkaError(ErrorCode.INVALID_RECORD_STATE, text)
        if each.last >= self.end:
            code = ErrorCode.INVALID_REQUEST if self.runs else ErrorCode.INVALID_RECORD_STATE
            raise KafkaError(code, f"Offset {each.last} has not been acquired.")
        lost = [each.first] if each.verdict in (RENEW, ALONE) and each.first < self.start else []
        for run in self.runs.overlapping(each.first, each.last):
            held = run.state == ACQUIRED and run.owner == member_id
            if not held and not (each.verdict == GAP and run.state == ARCHIVED):
                lost.append(max(run.first, each.first))
        if lost:
            text = f"The member does not hold offset {lost[0]}; its lock may have expired."
            raise KafkaError(ErrorCode.INVALID_RECORD_STATE, text)

    def release_member(self, member_id: str, now: Now, *, failed: bool) -> None:
        """Release all records that a member holds, as lost deliveries.

        `failed` means that the member did not close its session itself. Only then is the redelivery
        delayed.
        """
        for run in [run for run in self.runs.acquired if run.owner == member_id]:
            self._lose(run, now, delayed=failed)
        self._tidy()

    def expire(self, now: Now) -> int:
        """Release the records whose lock has expired. Returns how many."""
        expired = [run for run in self.runs.acquired if run.until_ms <= now.monotonic]
        count = sum(run.size for run in expired)
        for run in expired:
            self._lose(run, now, delayed=True)
        if expired:
            self._tidy()
        return count

    def next_deadline(self, now: Now) -> int | None:
        """The monotonic time at which the next lock expires or the next delay ends, if there is
        one.
        """
        self._end_delays(now)
        return min((r.until_ms for r in self.runs.acquired + self.runs.delayed[:1]), default=None)

    @property
    def has_locks(self) -> bool:
        """Whether any member holds a record."""
        return bool(self.runs.acquired)

    def _lose(self, run: Run, now: Now, *, delayed: bool) -> None:
        """End a delivery that was never acknowledged, because its lock expired or its session
        ended.

        If a record crashes a worker while it runs alone, its earlier crashes count as attempts too.
        """
        attempts, self._cleared = run.attempts + run.crashes, 0
        if not run.liable:
            _excuse(run)
            run.crashes += not runs_alone(run)
        elif attempts >= self.settings.delivery_limit:
            run.excused = max(0, run.excused - run.crashes)
            self._exhausted(run, "crashed", now, WORKER_LOST if run.crashes else b"")
            return
        self._release(run, self.settings.delay_after(attempts) if delayed else 0, now)

    def _postpone(self, run: Run, delay_ms: int, now: Now, jitter_ms: int = 0) -> None:
        """Release a run with a delay that a worker requested.

        The delay may be lengthened by jitter or by rounding, but is never shortened.
        """
        bits = (delay_ms + delay_ms // 4).bit_length()
        if len(self.runs.delayed) > EXACT_DELAYS:
            delay_ms += -(now.wall + delay_ms) % (1 << max(0, bits - 5))
        else:
            delay_ms += hash((run.first, now.wall)) % (jitter_ms + 1)
        self._release(run, delay_ms, now, bits)

    def _release(self, run: Run, delay_ms: int, now: Now, delay_bits: int = 0) -> None:
        self.runs.move(run, AVAILABLE, delay_ms and now.monotonic + delay_ms)
        run.due_ms, run.delay_bits = delay_ms and now.wall + delay_ms, delay_bits
        self._store(run)

    def _exhausted(self, run: Run, cause: str, now: Now, error: bytes) -> None:
        """End a run's last attempt, which has failed or was lost."""
        if self.settings.retries_for_ever:
            _excuse(run)
            run.crashes = run.crashes if cause == "crashed" else 0
            self._postpone(run, self.settings.max_delay_ms, now)
        else:
            self._give_up(run, cause, now, error)

    def _give_up(self, run: Run, cause: str, now: Now, error: bytes) -> None:
        """Stop delivering a run that was not accepted, and record the cause for the operator.

        The run then waits for its dead letters, or is archived if the group has no dead-letter
        topic. Every rejected or exhausted record passes through here.
        """
        has_letter = bool(self.settings.dead_letter_topic)
        self._note(GivenUp(now.wall, run.first, run.last, cause, has_letter))
        if has_letter:
            self.runs.move(run, ARCHIVING, error=error)
            self._store(run)
        else:
            self._finish(run, ARCHIVED)

    def _note(self, new: GivenUp) -> None:
        old = self._given_up[-1] if self._given_up else None
        if old is not None and old.last_offset + 1 == new.first_offset and old[3:] == new[3:]:
            new = new._replace(first_offset=self._given_up.pop().first_offset)
        self._given_up.append(new)

    def _finish(self, run: Run, state: int) -> None:
        self.runs.move(run, state)
        run.due_ms = run.excused = run.crashes = run.delay_bits = 0
        self._store(run)

    # -- dead letters ----------------------------------------------------------------------------

    def archiving(self) -> list[Acquired]:
        """The records that wait for a dead letter, and whose ARCHIVING state is already stored."""
        return [
            Acquired(run.first, run.last, run.deliveries)
            for run in self.runs.archiving
            if run.write <= self.saved
        ]

    def archive(self, first: int, last: int) -> None:
        """Finish the records from `first` to `last`, after their dead letters have been written."""
        for run in self.runs.isolate(max(first, self.start), last):
            if run.state == ARCHIVING:
                self._finish(run, ARCHIVED)
        self._tidy()

    # -- writing ---------------------------------------------------------------------------------

    @property
    def needed_write(self) -> int:
        """The number of the write after which all changes so far are stored."""
        return self._next_write if self._dirty else self._next_write - 1

    def take_changes(self) -> Changes | None:
        """Take the unsaved changes as the next write, or return None if there are none.

        The caller sets `saved` to the write's number once it has succeeded.
        """
        if not self._dirty:
            return None
        complete = min(MAX_INT32, sum(self.runs.offsets[state] for state in FINISHED))
        ranges = merge(self._unsaved, self.start)
        changes = Changes(self._next_write, self.start, complete, ranges, self._given_up)
        self._next_write += 1
        self._unsaved, self._given_up, self._dirty = [], [], False
        return changes

    def _store(self, run: Run) -> None:
        """Clear a run's owner, and add its state to the next write."""
        run.owner, run.liable, run.write = "", False, self._next_write
        error = run.error[:STORED_ERROR_BYTES] if len(self.runs.archiving) <= STORED_ERRORS else b""
        counts = run.deliveries, run.due_ms, run.excused, run.crashes, run.delay_bits
        self._unsaved.append(StateRange(run.first, run.last, run.state, *counts, error))
        self._dirty = True
        if len(self._unsaved) > 4 * (self.settings.max_locks + BATCH_OVERSHOOT):
            # Changes pile up while the coordinator is unreachable, so compact them.
            self._unsaved = merge(self._unsaved, self.start)

    def _tidy(self) -> None:
        for run in self.runs.tidy():
            self._store(run)


def _is_suspect(run: Run) -> bool:
    return SUSPECT_CRASHES <= run.crashes < ALONE_CRASHES


def runs_alone(run: Run) -> bool:
    """Whether a worker must run each of these records while it runs nothing else."""
    return run.crashes >= ALONE_CRASHES


def _excuse(run: Run) -> None:
    """Exclude the run's current delivery from its attempts."""
    if run.deliveries > MAX_DELIVERIES:
        run.deliveries -= 1
    else:
        run.excused += 1


def _halve_from_attempt(delivery_limit: int) -> int:
    """The attempt count from which an ordinary client gets a run's records in smaller portions."""
    return max(2, (delivery_limit + 1) // 2)


def _with_holes(read_from: int, batches: Iterable[BatchOffsets]) -> Iterator[BatchOffsets]:
    """Yield the batches, and an undeliverable range for each gap that compaction left before one."""
    for batch in batches:
        if batch.first > read_from:
            yield BatchOffsets(read_from, batch.first - 1, deliverable=False)
        yield batch
        read_from = batch.last + 1
