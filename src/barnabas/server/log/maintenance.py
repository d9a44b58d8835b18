"""Background work on the logs: recovery, retention, checkpoints, and the clean stop.

Work over many logs is done a few logs at a time, so that ten thousand partitions delay no request.

A clean stop lets the next start skip recovery. It takes these steps:

1. Recover the logs that are still unchecked since a crash, for up to `RECOVER_AT_STOP_MS`.
2. Sync each open log's batches into its segments, then its indexes, producer snapshot and leader
   epochs (`flush.py`).
3. In each directory, write the checkpoints and each log's list of segments (`manifest.py`). Remove
   the journal (`journal.py`), whose batches are now all in the segments.
4. Write the clean-shutdown marker. It comes last, so a stop that is interrupted looks like a crash.
   A directory gets no marker if it has failed, or still has unchecked logs.

A directory with a broken log keeps its journal and gets no marker, so that the
next start recovers that log.
"""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from barnabas.ports import Timer
from barnabas.server.datapath.log.access import Work
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.log.syncer import BACKGROUND_NS
from barnabas.server.log import names
from barnabas.server.log.disk_costs import LEAST_FILE_NS
from barnabas.server.log.errors import StorageError
from barnabas.server.log.flush import Flush, is_worth_a_flush, run_flushes
from barnabas.server.log.journal_restore import remove_journal
from barnabas.server.log.manager import LogManager
from barnabas.server.log.manifest import discard_manifest
from barnabas.server.log.manifest_writer import ManifestWriter
from barnabas.server.log.retention import Deletion, delete_old_segments
from barnabas.wire.partitions import TopicPartition

SLICE: Final = 32
"""How many logs are handled before the event loop gets control back."""

ROLLED_BYTES: Final = 256 << 20
"""Recovery points are checkpointed early once this many bytes of segments have been closed.

That limits how much a start after a crash has to read, whatever the configured interval is.
"""

REPLAY_BYTES: Final = 640 << 20
"""The same for active segments in synced mode, in the unit of `flush.replay_bytes`.

A load on many partitions can write for minutes without closing a segment.
"""

EARLY_PAUSE: Final = 20
"""On a disk with few IOPS, a checkpoint for `REPLAY_BYTES` is put off. The time since the last one
must be this many times the extra time that its syncs would take, compared with a fast disk.
"""

FULL_RETENTION_MS: Final = 5_000
"""The interval of retention on a full volume."""

FLUSH_BATCH_LOGS: Final = 16
"""How many logs are flushed together, which opens up to 80 files.

A low limit on open files reduces the number.
"""

FLUSH_FILES: Final = 4
"""A flush usually syncs a segment, its two indexes and a producer snapshot."""

RECOVER_AT_STOP_MS: Final = 10_000
"""How long a stop keeps recovering logs from an earlier crash, so that it can be a clean stop."""


class Intervals:
    """The intervals of the periodic work, in milliseconds. Each is one of Kafka's broker configs."""

    __slots__ = (
        "high_watermark_checkpoint",
        "initial_delay",
        "log_start_checkpoint",
        "producer_expiration_check",
        "recovery_checkpoint",
        "retention_check",
    )

    def __init__(
        self,
        *,
        retention_check: int = 300000,
        initial_delay: int = 30000,
        recovery_checkpoint: int = 60000,
        log_start_checkpoint: int = 60000,
        high_watermark_checkpoint: int = 5000,
        producer_expiration_check: int = 600000,
    ) -> None:
        self.retention_check = retention_check
        self.initial_delay = initial_delay
        self.recovery_checkpoint = recovery_checkpoint
        self.log_start_checkpoint = log_start_checkpoint
        self.high_watermark_checkpoint = high_watermark_checkpoint
        self.producer_expiration_check = producer_expiration_check


class LogMaintenance:
    """Runs the periodic work of a `LogManager`, and its clean stop.

    Call `start` after `LogManager.load`.
    """

    def __init__(self, manager: LogManager, intervals: Intervals | None = None) -> None:
        self._manager = manager
        self._intervals = intervals or Intervals()
        self._manifests = ManifestWriter(manager)
        self._timers: dict[str, Timer] = {}
        self.spoiled: dict[str, str] = {}
        """The directories that must not get a clean-shutdown marker: the reason, by path."""
        self.not_clean: list[str] = []
        """After `stop`: a message for each directory that got no clean-shutdown marker."""
        self._settling = False
        self._checkpointed_ns = manager.clock.monotonic_ns()
        self._after_settling: Callable[[], None] | None = None
        self._all_due: Callable[[], None] | None = None
        """A `checkpoint_all` that waits for the running checkpoint, which may cover only some logs."""
        self._retain_again: dict[Log, int] = {}
        self._rolled: dict[TopicPartition, int] = {}
        """For each log, the size of the segments closed since recovery points were checkpointed."""

    def start(self) -> None:
        """Begin background recovery, remove leftover `-delete` directories, and start the timers."""
        manager, every = self._manager, self._intervals
        for home in manager.live:
            for path in home.doomed:
                manager.remove_later(home, path, 0)
        if manager.disk.flushes_drive:
            manager.to_recover = iter(manager.unrecovered())
        self._recover_next(list(reversed(manager.unrecovered())))
        self._repeat("retention", every.initial_delay, every.retention_check, self.retain_all)
        self._again("recovery points", every.recovery_checkpoint, self.checkpoint_all)
        self._again("log starts", every.log_start_checkpoint, self._checkpoint_starts)
        self._again("high watermarks", every.high_watermark_checkpoint, self._checkpoint_marks)
        manager.writer.syncer.on_rolled = self._note_rolled
        manager.writer.syncer.on_replay = self._limit_replay
        self._again("full volumes", FULL_RETENTION_MS, self._retain_if_full)
        self._again("producers", every.producer_expiration_check, self._expire_producers)

    def stop(self, broker_epoch: int, done: Callable[[], None]) -> None:
        """Stop cleanly, as the module describes, then release the locks and call `done`.

        Appends must have stopped. `broker_epoch` goes into the clean-shutdown markers.
        """
        self._manager.stopping = True
        self._manifests.stop()
        until_ms = self._manager.clock.monotonic_ms() + RECOVER_AT_STOP_MS
        left = self._manager.unrecovered() if self._timers else []
        stop = partial(self._recover_rest, left, until_ms, partial(self._stop, broker_epoch, done))
        if self._settling:  # wait for the running checkpoint, which writes the same files
            self._after_settling = partial(self._manager.checkpoints.when_idle, stop)
        else:
            self._manager.checkpoints.when_idle(stop)

    def _recover_rest(
        self, left: list[TopicPartition], until_ms: int, then: Callable[[], None]
    ) -> None:
        manager = self._manager
        if not left or manager.clock.monotonic_ms() >= until_ms:
            then()
            return
        topic, number = left.pop()
        go_on = partial(self._recover_rest, left, until_ms, then)

        def opened(*_: object) -> None:
            manager.clock.call_later(0, go_on)

        manager.open(topic, number, manager.config_for(topic), opened)

    def _stop(self, broker_epoch: int, done: Callable[[], None]) -> None:
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()
        manager = self._manager
        salvaging = any(
            manager.logs[key].sync.held for key in manager.replicas.broken if key in manager.logs
        )
        if salvaging or any(map(_finishes_roll, manager.logs.values())):
            manager.clock.call_later(1, partial(self._stop, broker_epoch, done))
            return
        unclean = {manager.homes[key].path: "some are unchecked" for key in manager.unrecovered()}
        unclean |= self.spoiled

        keep_journal: set[str] = set()

        def closed(failed: set[str]) -> None:
            for key in manager.replicas.broken:
                keep_journal.add(path := manager.homes[key].path)
                unclean[path] = "{}-{} is offline for a broken invariant".format(*key)
            for home in manager.live:
                manager.writer.abandon(home.path, OSError("the node has stopped"))
            manager.executor.submit(partial(finish, failed), finished)

        def finish(failed: set[str]) -> None:
            for home in manager.live:
                try:
                    opened = filter(manager.logs.__contains__, home.partitions)
                    self._manifests.write_all(manager.logs[key] for key in opened)
                    manager.checkpoints.write_all(home)
                    if home.path not in keep_journal:
                        remove_journal(manager.disk, home.path)
                    if home.path not in unclean and home.path not in failed:
                        home.mark_clean(broker_epoch)
                except OSError as error:
                    home.offline = error

        def finished(_: None, error: BaseException | None) -> None:
            for home in manager.directories:
                reason = error or home.offline or unclean.get(home.path)
                if reason:
                    self.not_clean.append(f"{home.path}: {reason}")
            manager.pool.close()
            for home in manager.directories:
                home.unlock()
            done()

        self._settle(list(manager.logs.values()), closing=True, done=closed)

    def retain_all(self) -> None:
        """Start a retention run over all partitions, opening those that are not open."""
        self._retain(list(self._manager.homes)[::-1])

    def _retain_if_full(self) -> None:
        """Run retention early on full volumes, so that a shorter retention frees space soon."""
        homes = self._manager.homes
        if any(home.volume.full for home in self._manager.live):
            self._retain([key for key, home in homes.items() if home.volume.full][::-1])

    def checkpoint_all(self, done: Callable[[], None] | None = None) -> None:
        """Advance the recovery points of all open logs, and checkpoint them.

        In synced mode a recovery point moves to the log's current end. In page-cache mode it moves
        only as far as a roll or a `flush.*` config has made the log durable.
        """
        self._all_due = partial(self.checkpoint_all, done) if self._settling else None
        self._checkpoint(self._manager.logs.values(), done)

    def _note_rolled(self, log: Log, nbytes: int) -> None:
        self._manifests.refresh([log])
        key, logs = (log.topic, log.partition), self._manager.logs
        self._rolled[key] = self._rolled.get(key, 0) + nbytes
        if sum(self._rolled.values()) >= ROLLED_BYTES:
            self._checkpoint(logs[each] for each in self._rolled if each in logs)

    def _limit_replay(self) -> None:
        syncer, logs = self._manager.writer.syncer, self._manager.logs
        if syncer.replay_bytes >= REPLAY_BYTES and not self._settling:
            syncer.replay_bytes = 0
            some = [
                log for key, log in logs.items() if key in self._rolled or is_worth_a_flush(log)
            ]
            slower_ns = sum(
                syncer.disks[log.directory].costs.file_ns - LEAST_FILE_NS for log in some
            )
            since_ns = self._manager.clock.monotonic_ns() - self._checkpointed_ns
            if since_ns >= EARLY_PAUSE * FLUSH_FILES * slower_ns:
                self._checkpoint(some)

    def _checkpoint(self, some: Iterable[Log], done: Callable[[], None] | None = None) -> None:
        """Move the recovery points of some logs, and checkpoint those of all."""
        if self._settling or self._manager.stopping:
            return
        self._settling, self._checkpointed_ns = True, self._manager.clock.monotonic_ns()
        left = list(some)[::-1]
        self._rolled.clear()
        self._checkpoint_next(left, done)

    def _checkpoint_next(self, left: list[Log], done: Callable[[], None] | None) -> None:
        if self._after_settling is not None:
            self._settling = False
            self._after_settling()
        elif logs := self._next_to_settle(left):
            self._settle(logs, closing=False, done=lambda _: self._checkpoint_next(left, done))
        else:
            self._settling = False
            self._manager.checkpoints.write(names.RECOVERY_POINTS, done)
            if self._all_due is not None:
                self._all_due()

    def _next_to_settle(self, left: list[Log]) -> list[Log]:
        """Take as many logs from `left` as a disk can flush without holding producers up."""
        logs: list[Log] = []
        disks, spent_ns = self._manager.writer.syncer.disks, 0.0
        while left and spent_ns < BACKGROUND_NS:
            log = left.pop()
            usable = log.offline is None and log.access.allows(Work.CHECKPOINT)
            if usable and (log.recovery_point < _settled(log) or not log.late.is_stored):
                logs.append(log)
                spent_ns += disks[log.directory].costs.time_ns(FLUSH_FILES, log.sync.unsynced_bytes)
        return logs

    def retain(self, log: Log, high_watermark: int | None = None) -> None:
        """Apply retention to one log. Nothing at or above the high watermark is deleted."""
        manager = self._manager
        if log.offline is not None or not log.access.allows(Work.RETAIN) or self._manager.stopping:
            return
        mark = log.high_watermark if high_watermark is None else high_watermark
        if log.files.disk_base < log.bases[0]:
            # Segments must disappear oldest first on disk too, so wait until the previous deletion
            # has renamed its files.
            self._retain_again[log] = mark
            return
        try:
            clock = manager.checked_clock
            finished = manager.ask_queues(log, partial(self.retain, log, high_watermark))
            deletion, rolled = delete_old_segments(log, clock.deletion_ms(), mark, clock, finished)
        except OSError as error:
            manager.read_failed(log, error)
            return
        if deletion is not None:
            self._delete(log, deletion)
        if rolled:
            manager.writer.flush(log, lambda error: None if error else self.retain(log, mark))

    def _delete(self, log: Log, deletion: Deletion) -> None:
        manager = self._manager
        home = manager.homes[log.topic, log.partition]

        def marked(_: None, error: BaseException | None) -> None:
            manager.writer.unhold(log)
            again = self._retain_again.pop(log, None)
            if isinstance(error, OSError):
                manager.failed(home, error)
                return
            log.files.disk_base = deletion.base
            self._manifests.refresh([log])
            manager.delete_later(home, log.config.file_delete_delay_ms, deletion.remove)
            if again is not None:
                self.retain(log, again)

        def mark() -> None:
            discard_manifest(manager.disk, log.path)
            deletion.mark()

        manager.writer.hold(log)
        manager.executor.submit(mark, marked)

    def _retain(self, left: list[TopicPartition]) -> None:
        """Apply retention to up to `SLICE` of the partitions in `left`, and schedule the rest."""
        manager = self._manager
        for _ in range(SLICE):
            if not left or self._manager.stopping:
                return
            topic, number = left.pop()
            log = manager.logs.get((topic, number))
            if log is not None:
                self.retain(log)
                continue

            def opened(log: Log | None, _: Exception | None) -> None:
                if log is not None:
                    self.retain(log)
                # Continue from a timer. `open` may call back synchronously, and a direct call could
                # then recurse thousands of frames deep.
                manager.clock.call_later(0, lambda: self._retain(left))

            manager.open(topic, number, manager.config_for(topic), opened)
            return
        manager.clock.call_later(1, lambda: self._retain(left))

    def _recover_next(self, left: list[TopicPartition]) -> None:
        """Open the unclean partitions one after another."""
        if left and not self._manager.stopping:
            topic, number = left.pop()
            config = self._manager.config_for(topic)

            def go_on(*_: object) -> None:
                # Continue from a timer. `open` may fail synchronously for every remaining log, and
                # a direct call would then recurse as many times.
                self._manager.clock.call_later(0, lambda: self._recover_next(left))

            self._manager.open(topic, number, config, go_on)

    def _settle(self, logs: list[Log], *, closing: bool, done: Callable[[set[str]], None]) -> None:
        """Sync the batches of `logs`, and then carry out a `Flush` for each.

        `done` receives the paths of the log directories that failed.
        """
        manager = self._manager
        failed: set[str] = set()
        waiting = len(logs)
        # Create each `Flush` before the batches are synced, so that the sync covers its offset.
        work = [Flush(log, closing=closing) for log in logs]
        for log in logs:
            manager.writer.hold(log)

        def flushed(_: StorageError | None) -> None:
            nonlocal waiting
            waiting -= 1
            if waiting <= 0:
                todo = [one for one in work if one.needed]
                manager.executor.submit(partial(_run, manager, todo), ended)

        def ended(
            result: tuple[list[Flush], dict[str, OSError]] | None, error: BaseException | None
        ) -> None:
            if error is not None:
                raise error
            settled, errors = result if result is not None else ([], {})
            for one in settled:
                one.done()
            for log in logs:
                manager.writer.unhold(log)
            for path, os_error in errors.items():
                failed.add(path)
                for home in manager.directories:
                    if home.path == path:
                        manager.failed(home, os_error)
            done(failed)

        if not logs:
            done(failed)
        for log in logs:
            if closing or log.config.ack_mode == "synced" or log.journaled:
                manager.writer.flush(log, flushed)
            else:
                flushed(None)

    def _checkpoint_starts(self) -> None:
        self._manager.checkpoints.write(names.LOG_STARTS)

    def _checkpoint_marks(self) -> None:
        self._manager.checkpoints.write(names.HIGH_WATERMARKS)
        logs = self._manager.logs.values()
        self._manifests.refresh(logs, 8 * SLICE)
        # A recovery can't find late records again that are only in the object store.
        if tiered := [log for log in logs if log.tiered_start >= 0 and not log.late.is_stored]:
            rolled = (log for log in logs if (log.topic, log.partition) in self._rolled)
            self._checkpoint(dict.fromkeys([*tiered, *rolled]))

    def _expire_producers(self) -> None:
        now = self._manager.checked_clock.deletion_ms()
        for log in self._manager.logs.values():
            if log.access.serves:  # a truncation changes the producer state on another thread
                log.producers.stamp(log.now_ms(), copied=log.follower)
                log.producers.expire(now, self._manager.producer_expiration_ms)

    def _again(self, name: str, interval: int, action: Callable[[], None]) -> None:
        self._repeat(name, interval, interval, action)

    def _repeat(self, name: str, delay: int, interval: int, action: Callable[[], None]) -> None:
        def run() -> None:
            if not self._manager.stopping:
                self._repeat(name, interval, interval, action)
                action()

        self._timers[name] = self._manager.clock.call_later(delay, run)


def _finishes_roll(log: Log) -> bool:
    """Whether a job is still finishing a roll of a log whose records are all synced.

    A flush would not wait for that job, but the stop must, because the job still writes files.
    """
    state = log.sync
    at_rest = log.offline is None and log.synced_offset >= log.end_offset and not log.appender.dirty
    return at_rest and (state.busy or state.syncing or bool(state.rolled))


def _settled(log: Log) -> int:
    """The offset to which a periodic checkpoint can advance a log's recovery point."""
    return log.end_offset if log.config.ack_mode == "synced" else log.durable_offset


def _run(manager: LogManager, work: Iterable[Flush]) -> tuple[list[Flush], dict[str, OSError]]:
    """Run the flushes on the executor. Returns the finished ones and each directory's first error."""
    settled: list[Flush] = []
    errors: dict[str, OSError] = {}
    by_directory: dict[str, list[Flush]] = {}
    at_once = min(FLUSH_BATCH_LOGS, max(1, manager.pool.limit // 16))
    for one in work:
        by_directory.setdefault(one.directory, []).append(one)
    for directory, theirs in by_directory.items():
        for at in range(0, len(theirs), at_once):
            some = theirs[at : at + at_once]
            try:
                run_flushes(manager.disk, some)
            except OSError as error:
                errors[directory] = error
                break
            settled += some
    return settled, errors
