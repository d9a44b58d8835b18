"""`LogCleaner`: runs compaction in the background and swaps the new segments into the logs.

A *cleaning* is one compaction pass over one log. The worker (`compactor.py`) writes a new segment
for each *group* of adjacent segments, while the log stays in use. This module, which runs on the
event loop, swaps each finished group in (`swap.py`), oldest first. The cleaner's checkpoint moves
only after the last swap.

A cleaning is abandoned if the log is truncated, moved, repaired or deleted meanwhile, if the disk
runs low, or if the node stops. The groups that were already swapped in stay, and the remaining
`.cleaned` files are deleted.
"""

from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

from barnabas.ports import Bench, Timer, WorkerLost
from barnabas.server.datapath.log.access import Work
from barnabas.server.datapath.log.log import Log
from barnabas.server.log import names
from barnabas.server.log.cleaning import selection
from barnabas.server.log.cleaning.log_state import facts_of, plan_of
from barnabas.server.log.cleaning.plan import CleanedGroup, CleaningPlan, Summary
from barnabas.server.log.cleaning.stats import CleanerStats
from barnabas.server.log.cleaning.swap import Swap, discard
from barnabas.server.log.errors import Exhausted
from barnabas.server.log.local_replica import LocalReplica
from barnabas.server.log.manager import LogManager
from barnabas.server.log.manifest import discard_manifest
from barnabas.server.log.shortage import lacking
from barnabas.telemetry import get_logger
from barnabas.wire.backoff import backoff_ms
from barnabas.wire.partitions import TopicPartition

MIN_READ_BYTES = 64 << 10
logger = get_logger("barnabas.server")

LONGEST_PAUSE_MS = 600_000
"""The pause after a failed cleaning doubles up to this."""
KILLED = ". If it was killed for lack of memory, lower log.cleaner.dedupe.buffer.size"
SPACE_CHECK_MS = 250
SLICE = 16
"""How many logs are examined before the event loop gets control back."""


class CleanerSettings(NamedTuple):
    """Kafka's `log.cleaner.*` configs."""

    threads: int = 1
    """How many logs may be cleaned at the same time."""
    dedupe_buffer_bytes: int = 128 << 20
    """The total memory for the key-to-offset maps of all running cleanings."""
    load_factor: float = 0.9
    io_buffer_bytes: int = 512 << 10
    bytes_per_second: float = float("inf")
    backoff_ms: int = 15000


class Report(NamedTuple):
    """A finished cleaning."""

    key: TopicPartition
    first_dirty: int
    summary: Summary


class _Run:
    """The state of a running cleaning. `groups` are finished and wait to be swapped in."""

    def __init__(self, replica: LocalReplica, log: Log, plan: CleaningPlan, began_ms: int) -> None:
        self.replica = replica
        self.key = replica.key
        self.began_ms = began_ms
        self.log = log
        self.plan = plan
        self.replaced = log.files.replaced
        self.groups: deque[CleanedGroup] = deque()
        self.summary: Summary | None = None
        self.error: BaseException | None = None
        self.swapping = False
        self.ended = False
        self.spoiled = False
        """True once the cleaning is abandoned. No more groups are swapped in."""
        self.cancel: Callable[[], None] = lambda: None


class LogCleaner:
    """Checks for dirty logs every `backoff_ms` and after each cleaning, and cleans the dirtiest.

    Args:
        manager: Owns the logs.
        settings: Returns the current settings. Called for each check.
        open_partition: Called as `open_partition(topic, number, then)` for a partition that is not
            in use. The partition has to be opened because only its replica knows the high
            watermark.
        fully_replicated: While this is false for a partition, its tombstones and transaction
            markers are kept. A replica that missed one would serve deleted keys or aborted records.
        on_cleaned: Called after each successful cleaning.
        on_uncleanable: Called with the error that makes the cleaner skip a log until the node
            restarts.
    """

    def __init__(
        self,
        manager: LogManager,
        settings: Callable[[], CleanerSettings],
        *,
        open_partition: Callable[[str, int, Callable[[], None]], None],
        fully_replicated: Callable[[TopicPartition], bool] = lambda _: True,
        on_cleaned: Callable[[Report], None] = lambda _: None,
        on_uncleanable: Callable[[TopicPartition, BaseException], None] = lambda *_: None,
    ) -> None:
        self._manager = manager
        self._settings = settings
        self._open_partition = open_partition
        self._fully_replicated = fully_replicated
        self._on_cleaned = on_cleaned
        self._on_uncleanable = on_uncleanable
        self.stats = CleanerStats(manager.clock.monotonic_ms())
        #: The running cleanings, by name and not by topic id. A worker process writes by path, so a
        #: topic that is created again under the same name must wait for it.
        self._runs: dict[TopicPartition, _Run] = {}
        self._timer: Timer | None = None
        self._looking = False
        self._stopped: Callable[[], None] | None = None

    def start(self) -> None:
        """Schedule the first check."""
        self._later(self._settings().backoff_ms)

    def stop(self, done: Callable[[], None]) -> None:
        """Cancel running cleanings; call `done` once none of them uses a file."""
        self._stopped = done
        if self._timer is not None:
            self._timer.cancel()
        for run in list(self._runs.values()):
            run.spoiled = True
            run.cancel()
        if not self._runs:
            done()

    def reconfigured(self) -> None:
        """Apply changed settings, which may change the time of the next check."""
        if self._timer is not None and self._stopped is None:
            self._later(self._settings().backoff_ms)

    @property
    def cleaning(self) -> list[TopicPartition]:
        """The logs that are being cleaned."""
        return list(self._runs)

    @property
    def uncleanable(self) -> set[TopicPartition]:
        """The logs that are skipped until the node restarts."""
        return {each.key for each in self._manager.replicas.with_folders() if each.uncleanable}

    def uncleanable_bytes(self) -> dict[TopicPartition, int]:
        """The dirty bytes of the logs marked uncleanable. May read a few bytes of each."""
        found = {}
        for key in self.uncleanable:
            log = self._manager.logs.get(key)
            if log is None or log.offline is not None:
                continue
            try:
                candidate = self._measure(log)
            except OSError:
                continue  # a broken disk is reported by the next write
            found[key] = 0 if candidate is None else candidate.cleanable
        return found

    # -- selection --

    def look(self) -> None:
        """Check all compacted logs, and start the cleanings that are due."""
        if self._looking or self._stopped is not None:
            return
        self._looking = True
        manager = self._manager
        now_ms = manager.clock.monotonic_ms()
        left = [
            each.key
            for each in manager.replicas.with_folders()
            if manager.homes[each.key].offline is None
            and not (each.uncleanable or each.key in self._runs or each.clean_after_ms > now_ms)
        ]
        self._survey(left[::-1], [])

    def _later(self, delay_ms: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._manager.clock.call_later(delay_ms, self.look)

    def _survey(
        self, left: list[TopicPartition], found: list[tuple[Log, selection.Candidate]]
    ) -> None:
        """Measure up to `SLICE` of the logs in `left`, and schedule the rest.

        The candidates collect in `found`. When no log is left, choose the ones to clean.
        """
        manager = self._manager
        for _ in range(SLICE):
            if self._stopped is not None:
                return
            if not left:
                self._looking = False
                self._choose(found)
                return
            topic, number = left.pop()
            log = manager.logs.get((topic, number))
            config = manager.config_for(topic) if log is None else log.config
            if "compact" not in config.cleanup_policy:
                continue
            if log is not None and log.on_progress is not None:
                self._judge(log, found)
                continue

            def opened(key: TopicPartition = (topic, number)) -> None:
                log = manager.logs.get(key)
                if log is not None:
                    self._judge(log, found)
                self._survey(left, found)

            self._open_partition(topic, number, opened)
            return
        manager.clock.call_later(1, lambda: self._survey(left, found))

    def _judge(self, log: Log, found: list[tuple[Log, selection.Candidate]]) -> None:
        """Add the log to `found` if it may be cleaned and has dirty segments."""
        if log.offline is not None or not _may_clean(log):
            return
        try:
            candidate = self._measure(log)
        except OSError as error:
            self._manager.read_failed(log, error)
            return
        if candidate is not None:
            found.append((log, candidate))

    def _measure(self, log: Log) -> selection.Candidate | None:
        if len(log.segments) == 1:
            return None  # the active segment is never cleaned
        key = log.topic, log.partition
        facts = facts_of(log, self._manager.homes[key].cleaner_points.get(key))
        return selection.measure(facts, self._manager.checked_clock.deletion_ms())

    def _choose(self, found: list[tuple[Log, selection.Candidate]]) -> None:
        by_candidate = {id(candidate): log for log, candidate in found}
        candidates = [one for log, one in found if selection.is_ready(one, log.config)]
        self.stats.looked(
            self._manager.clock.monotonic_ms(),
            max((one.ratio for _, one in found), default=0.0),
            max(one.overdue_ms for _, one in found) if candidates else None,
        )
        settings = self._settings()
        while len(self._runs) < settings.threads:
            best = selection.filthiest(candidates)
            if best is None:
                break
            candidates.remove(best)
            self._clean(by_candidate[id(best)], best, settings)
        self._later(settings.backoff_ms)

    # -- one cleaning ----------------------------------------------------------------------------

    def _clean(self, log: Log, candidate: selection.Candidate, settings: CleanerSettings) -> None:
        key, replica = (log.topic, log.partition), self._manager.replicas.owner(log)
        if replica is None or log.offline is not None or not _may_clean(log):
            return
        clock = self._manager.checked_clock
        plan = plan_of(log, candidate, clock.wall_ms())
        # A new segment is written before its sources are deleted, so there must be space for it.
        largest = min(sum(source.size for source in plan.sources), plan.segment_bytes)
        if log.volume.usable - largest < log.volume.replica_floor:
            return
        plan = plan._replace(
            held_back_ms=clock.held_back_ms(),
            keeps_deletes=not self._fully_replicated(key),
            map_bytes=settings.dedupe_buffer_bytes // settings.threads,
            load_factor=settings.load_factor,
            read_bytes=max(settings.io_buffer_bytes // settings.threads // 2, MIN_READ_BYTES),
        )
        run = self._runs[key] = _Run(replica, log, plan, self._manager.clock.monotonic_ms())
        log.access.begin(Work.CLEAN)

        def item(value: CleanedGroup | Summary) -> None:
            if isinstance(value, CleanedGroup):
                run.groups.append(value)
                self._next(run)
            else:
                run.summary = value

        def done(error: BaseException | None) -> None:
            run.ended = True
            run.error = error
            self._next(run)

        run.cancel = self._manager.executor.stream(
            partial(_work, plan), item, done, bytes_per_second=max(settings.bytes_per_second, 1.0)
        )
        self._watch_space(run)

    def _watch_space(self, run: _Run) -> None:
        """Abort a cleaning before its new segments use up the free space that the node reserves."""
        if run.ended:
            return
        if run.log.volume.usable < run.log.volume.replica_floor:
            run.spoiled = True
            run.cancel()
        else:
            self._manager.clock.call_later(SPACE_CHECK_MS, partial(self._watch_space, run))

    def _next(self, run: _Run) -> None:
        """Swap in the next finished group, or end the run if the worker is done and none is left."""
        if run.swapping:
            return
        if run.groups:
            group = run.groups.popleft()
            if self._fits(run, group):
                self._swap(run, group)
                return
            # Skip the later groups too, because their swaps would not be crash-safe. This group's
            # `.cleaned` files stay until the run ends, and a start after a crash discards every
            # `.swap` file whose offset is above that of a `.cleaned` file.
            run.spoiled = True
            run.groups.clear()
        if run.ended:
            self._end(run)

    def _fits(self, run: _Run, group: CleanedGroup) -> bool:
        """Whether the group can be swapped in: the log still has the segments that it replaces."""
        log = run.log
        if run.spoiled or not self._same(run) or group.bases[0] not in log.bases:
            return False
        first = log.bases.index(group.bases[0])
        return tuple(log.bases[first : first + len(group.bases)]) == group.bases

    def _same(self, run: _Run) -> bool:
        """Whether the log is still open and cleanable, and no other work replaced its segments."""
        log = run.log
        return (
            run.replica.log is log
            and log.offline is None
            and _may_clean(log)
            and log.files.replaced == run.replaced
        )

    def _swap(self, run: _Run, group: CleanedGroup) -> None:
        """Run the steps of `Swap`, the blocking ones on the executor.

        `LogWriter.hold` keeps the log from being truncated, renamed or closed between two steps.
        """
        manager, log = self._manager, run.log
        swap = Swap(log, group)
        run.swapping = True
        log.access.begin(Work.SWAP)
        manager.writer.hold(log)

        def promote() -> None:
            discard_manifest(manager.disk, log.path)
            swap.promote()

        def promoted() -> None:
            swap.replace()
            self._step(run, swap.retire, partial(self._rename, run, swap, concluded))

        def concluded() -> None:
            run.replaced = log.files.replaced
            if (home := run.replica.home) is not None:
                manager.delete_later(home, log.config.file_delete_delay_ms, swap.remove)
            self._swapped(run)

        self._step(run, promote, promoted)

    def _rename(self, run: _Run, swap: Swap, concluded: Callable[[], None]) -> None:
        """A step of `_swap` that may repeat. As a closure, it would be a reference cycle."""
        try:
            swap.rename()
        except Exhausted:
            self._step(run, swap.rename_files, partial(self._rename, run, swap, concluded))
        else:
            self._step(run, swap.conclude, concluded)

    def _step(self, run: _Run, job: Callable[[], None], then: Callable[[], None]) -> None:
        """Run `job` on the executor, then `then` on the event loop. A failure abandons the run."""

        def ended(_: None, error: BaseException | None) -> None:
            failure = error
            if failure is None:
                try:
                    then()
                except Exception as failed:  # a run that never ended would hang the node's stop
                    failure = failed
            if failure is not None:
                run.spoiled = True
                self._fail(run, failure)
                self._swapped(run)

        self._manager.executor.submit(job, ended)

    def _swapped(self, run: _Run) -> None:
        run.swapping = False
        run.log.access.end(Work.SWAP)
        self._manager.writer.unhold(run.log)
        self._next(run)

    # -- the end ---------------------------------------------------------------------------------

    def _end(self, run: _Run) -> None:
        """Checkpoint a successful cleaning, or delete the leftover files of an abandoned one."""
        manager = self._manager
        if run.error is None and not run.spoiled and self._same(run) and run.summary is not None:
            home = manager.homes[run.key]
            home.cleaner_points[run.key] = run.summary.end_offset
            took_ms = manager.clock.monotonic_ms() - run.began_ms
            self.stats.cleaned(took_ms, run.summary, self._settings().threads)
            report = Report(run.key, run.plan.first_dirty, run.summary)

            def noted() -> None:
                run.replica.failed_cleanings = 0
                if home.offline is None:
                    self._on_cleaned(report)
                self._over(run, again=True)

            manager.checkpoints.write(names.CLEANER_POINTS, noted)
            return
        if run.error is not None and not run.spoiled and self._same(run) and self._whole(run):
            self._worker_failed(run, run.error)
        directory = run.plan.directory
        manager.executor.submit(
            lambda: discard(manager.disk, directory), lambda *_: self._over(run, again=False)
        )

    def _whole(self, run: _Run) -> bool:
        """Whether the log still has all segments of the plan.

        If retention has deleted one, a failure of the worker is expected and is not reported.
        """
        return all(source.base in run.log.bases for source in run.plan.sources)

    def _worker_failed(self, run: _Run, error: BaseException) -> None:
        """Schedule a retry with backoff, or give up on the log if it is damaged.

        The worker's files are discarded, so its failure leaves the log intact.
        """
        if not (isinstance(error, WorkerLost | OSError) or lacking(error)):
            self._fail(run, error)
            return
        replica, first_ms = run.replica, self._settings().backoff_ms
        pause_ms = backoff_ms(replica.failed_cleanings, first_ms, LONGEST_PAUSE_MS)
        replica.failed_cleanings += 1
        replica.clean_after_ms = self._manager.clock.monotonic_ms() + pause_ms
        if resource := lacking(error):
            why = f"it is out of {resource} ({error})"
        else:
            why = f"{error}{KILLED * isinstance(error, WorkerLost)}"
        text = "compaction of %s-%d has stopped, and is tried again in %d s: %s"
        logger.warning(text, *run.key, pause_ms // 1000, why)

    def _fail(self, run: _Run, error: BaseException) -> None:
        home = run.replica.home
        if isinstance(error, OSError):
            if home is not None:
                self._manager.failed(home, error)
            return
        run.replica.uncleanable = run.replica.log is run.log
        self._on_uncleanable(run.key, error)

    def _over(self, run: _Run, *, again: bool) -> None:
        """Forget a run that has ended. With `again`, check for more work immediately."""
        run.log.access.end(Work.CLEAN)
        del self._runs[run.key]
        if self._stopped is not None:
            if not self._runs:
                self._stopped()
        elif again:
            self._later(0)


def _work(plan: CleaningPlan, bench: Bench) -> Iterator[CleanedGroup | Summary]:
    # Imported here because only the worker needs it, and that is usually another process.
    from barnabas.server.log.cleaning.compactor import clean

    return clean(plan, bench)


def _may_clean(log: Log) -> bool:
    return log.access.allows(Work.CLEAN) and not log.integrity.damage
