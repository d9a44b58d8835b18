"""`Syncer`: syncs the logs' segment files, and advances their durable offsets.

It is used on the event loop only. The syncs run on the executor in *rounds*. Each log directory runs
one round at a time, which covers everything that its logs had written to their segments when it
began. So syncs batch themselves: the slower the disk, the more appends share one.

A log's state is in its `SyncState`:

```
state    fields      leaves the state when
synced   none        the writer reports a write to a segment (`stored`)
dirty    unsynced    a sync is needed (`want`)
queued   queued      a round begins and includes the log (`start`)
syncing  syncing     the round ends; its durable offset rises
```

A log can be written, and queued again, while it is syncing. A sync is needed in these cases:

- Batches have bypassed the log directory's journal, and the log is in synced mode
  (`barnabas.ack.mode`) or has reached `flush.messages` or `flush.ms`.
- A segment was rolled. Its indexes and producer snapshot are then made durable too.
- A caller waits for a flush, for example before a checkpoint or before a journal file is reused.

Batches that went through the journal (`journaling.py`) are made durable by the journal's sync, so
writing them to a segment queues nothing. But `Log.durable_offset` must not pass a write that
bypassed the journal and is still unsynced, since a power cut could leave a hole there.
`SyncState.gaps` counts those writes, and the journal's progress counts only while it is 0.

A failed sync is never retried, because the kernel may have dropped the pages. It takes the log
directory offline.
"""

from collections import defaultdict
from collections.abc import Callable
from functools import partial
from typing import Any, Final, TypeVar, final

from barnabas.metrics.timers import Times
from barnabas.ports import Clock, Executor, File
from barnabas.server.config.log_config import MAX_LONG
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.log.pending import Pending
from barnabas.server.datapath.log.tail import Ends
from barnabas.server.datapath.state.pace import SYNC_QUEUE_MS, Pace
from barnabas.server.log import names
from barnabas.server.log.disk_costs import DiskCosts
from barnabas.server.log.errors import Exhausted, StorageError
from barnabas.server.log.files import FilePool
from barnabas.server.log.flush import replay_bytes
from barnabas.server.log.held_time import HeldTime
from barnabas.server.log.rounds import SyncPlan, sync_round
from barnabas.server.log.route_trials import RouteTrials

BACKGROUND_SYNC_BYTES: Final = 256 << 10
"""Roughly how much `sync_all` syncs in one round while it is not behind. A log is never split."""
FILE_COST_BYTES: Final = 32 << 10
"""The fixed cost of syncing one file, expressed in bytes so that it counts in `BACKGROUND_SYNC_BYTES`."""
BACKGROUND_NS: Final = 100_000_000
"""The most disk time for one round of background syncs. Producers' syncs may wait that long."""
UNSYNCED_BYTES: Final = 8 << 20
"""A log is synced once it has this many journaled bytes, because a round can't split a log."""
WIDE_LOGS: Final = 8
WIDE_BYTES: Final = 512 << 10
"""A round is *wide* if it and the last one have more logs than this, with fewer bytes than this for each.

Such a round is cheap because one commit of the file system covers all the new sizes. A file that grew
again meanwhile would need another write and a commit of its own. So new batches wait in memory.
"""
HOLDING_NS: Final = 25_000_000
"""A sync of over `BACKGROUND_SYNC_BYTES` counts as holding producers back if it takes longer than
this. A smaller one may take `SLOW_NS`, which is normal on a hard disk.
"""
SLOW_NS: Final = 100_000_000

OnFailure = Callable[[str, OSError], None]
Due = Callable[[float], float | None]
T = TypeVar("T")


@final
class DiskQueue:
    """The rounds of one log directory, and what they show about its disk."""

    def __init__(self, now_ms: int) -> None:
        self.logs: list[Log] = []
        self.running = False
        #: The number of rounds that have begun.
        self.rounds = 0
        #: The number of logs whose writes had to wait for the last round.
        self.deferred = 0
        self.costs = DiskCosts()
        self.trials = RouteTrials()
        #: How fast the logs that this node leads in synced mode get synced. Their producers wait for
        #: it as for a follower, or one sync could take so long that the disk seems to hang.
        self.pace = Pace(now_ms, SYNC_QUEUE_MS)
        #: The time in which the disk has held producers back.
        self.held = HeldTime()


@final
class _Sync:
    """One job of `Syncer.submit`. As compiled closures, its two steps would form a reference cycle."""

    def __init__(
        self,
        job: Callable[[], object],
        done: Callable[[Any, BaseException | None], None],
        now_ns: Callable[[], int],
        disk: DiskQueue,
        nfiles: int,
        nbytes: int,
        awaited: int,
    ) -> None:
        self._job, self.done, self._now_ns, self.disk = job, done, now_ns, disk
        self.nfiles, self.nbytes, self.awaited = nfiles, nbytes, awaited
        self.began_ns, self.returned_ns = now_ns(), 0

    def __call__(self) -> object:
        called_ns, result = self._now_ns(), self._job()
        if (end_ns := self._now_ns()) > called_ns:
            self.returned_ns = end_ns
        return result


@final
class Syncer:
    """Syncs the logs of a node in rounds.

    It calls `fail(directory, error)` if a sync fails, and `resume()` when a wide round has ended.
    """

    def __init__(
        self,
        pool: FilePool,
        executor: Executor,
        clock: Clock,
        fail: OnFailure,
        resume: Callable[[], None],
    ) -> None:
        self._pool = pool
        self._executor = executor
        self._clock = clock
        self._now_ns: Callable[[], int] = clock.monotonic_ns
        self.fail = fail
        self._resume = resume
        #: The queue of each log directory, by its path.
        self.disks = defaultdict[str, DiskQueue](lambda: DiskQueue(clock.monotonic_ms()))
        #: The writes and syncs that are on an executor, oldest first.
        self.jobs: dict[object, None] = {}
        #: How many files have been synced since the start, including journal files.
        self.synced_files = 0
        self.times = Times()
        self.on_round: Callable[[], None] = lambda: None
        """Called after each round, since requests that wait for the disk's `pace` may go on."""
        self.on_rolled: Callable[[Log, int], None] = lambda *_: None
        """Called with a log whose closed segments have become durable, and their total size."""
        #: The work that logs in synced mode have added to a recovery, until `on_replay` resets it.
        self.replay_bytes = 0
        self.on_replay: Callable[[], None] = lambda: None
        """Called after each round, to look at `replay_bytes`."""
        self.on_slow: Callable[[int], None] = lambda _: None
        """Called with the duration, in milliseconds, of a sync that took more than `SLOW_NS`."""

    def stored(self, log: Log, pieces: list[Pending]) -> None:
        """Record that the writer has put `pieces` into the log's segments, and queue a sync if due."""
        state, config = log.sync, log.config
        for piece in pieces:
            state.new_names |= piece.new
            state.unsynced_bytes += (nbytes := piece.end_position - piece.position)
            if not piece.journaled and _sets_pace(log):
                self.disks[log.directory].pace.backlog += nbytes
            if log.syncs:
                log.files.replay_bytes += (work := replay_bytes(nbytes, len(piece.batches)))
                self.replay_bytes += work
            if piece.last:
                state.rolled.append(piece)
            if not state.unsynced or state.unsynced[-1] is not piece.segment:
                state.unsynced.append(piece.segment)
        if state.rolled or state.flushes or (log.syncs and state.unsynced_bytes > UNSYNCED_BYTES):
            self.want(log)
        if pieces[-1].journaled:
            return
        state.gaps += 1
        if log.syncs or log.written_offset - log.durable_offset >= config.flush_messages:
            self.want(log)
        elif config.flush_ms < MAX_LONG and state.timer is None:
            state.timer = self._clock.call_later(config.flush_ms, partial(self._flush_due, log))

    def sync_all(self, ends: Ends, due: Due, done: Callable[[], None]) -> None:
        """Sync each log up to its offset in `ends`, and call `done` once all are synced or offline.

        The batches must already be in the segments. No producer waits for these syncs, but
        producers do wait for the journal's syncs, which queue behind these at the device. So only a
        few logs are synced at a time. `due` gets the share of the logs that are synced, and returns
        the share that should be. A round takes as many more as that needs, up to `BACKGROUND_NS`. If
        `due` returns None, all are needed at once.
        """
        _SyncAll(self, ends, due, done).go_on()

    def want(self, log: Log) -> None:
        """Queue a log for the next round."""
        if not log.sync.queued:
            log.sync.queued = True
            self.disks[log.directory].logs.append(log)

    def start(self) -> None:
        """Begin a round on each disk. If one is running, the next begins by itself when that ends."""
        for directory, disk in list(self.disks.items()):
            if disk.logs and not disk.running:
                self._begin(directory, disk)

    def _begin(self, directory: str, disk: DiskQueue) -> None:
        wide = len(disk.logs) + disk.deferred > WIDE_LOGS and _is_wide(disk)
        plans, nbytes = self._plans(disk, wide)
        if not plans:
            return
        disk.running = True
        disk.rounds += 1
        awaited = [plan.log for plan in plans if plan.gaps and plan.log.syncs]
        disk.deferred = len(awaited) if wide else 0
        for log in awaited:
            log.sync.defers = wide
        files: dict[str, File] = {}
        for plan in plans:
            try:
                for path in plan.paths:
                    files[path] = self._pool.pin(path)
            except Exhausted:
                continue  # the job opens the rest, since it can wait for descriptors
            except OSError as error:
                self.fail(plan.log.directory, error)
        left = [plan for plan in plans if plan.log.offline is None]
        job = partial(sync_round, self._pool.disk, left, files)
        done = partial(self._synced, disk, plans, files)
        self.submit(self._executor, directory, max(1, len(files)), nbytes, job, done, len(awaited))

    def submit(
        self,
        executor: Executor,
        directory: str,
        nfiles: int,
        nbytes: int,
        job: Callable[[], T],
        done: Callable[[T | None, BaseException | None], None],
        awaited: int = 0,
    ) -> None:
        """Run a job that syncs `nbytes` in `nfiles` files, or in the journal if that is 0.

        It counts in the disk's costs and in the metrics. Writes to `awaited` logs wait for it.
        """
        sync = _Sync(job, done, self._now_ns, self.disks[directory], nfiles, nbytes, awaited)
        sync.disk.costs.began(sync.began_ns)
        self.jobs[sync] = None
        executor.submit(sync, partial(self._ended, sync))

    def _ended(self, sync: _Sync, result: object, error: BaseException | None) -> None:
        del self.jobs[sync]
        disk, nfiles, nbytes, awaited = sync.disk, sync.nfiles, sync.nbytes, sync.awaited
        now_ns, began_ns = self._now_ns(), sync.began_ns
        self.times.add(took_ns := now_ns - began_ns)
        # `took_ns` includes the delay of a busy event loop, and `disk_ns` does not. That delay is a
        # cost only for writes straight to the segments, whose files cause the loop's work.
        disk_ns = (sync.returned_ns or now_ns) - began_ns
        cost_ns = took_ns if awaited and nfiles else disk_ns
        disk.costs.ended(began_ns + cost_ns, cost_ns, nbytes, nfiles)
        slow = disk_ns > (HOLDING_NS if nbytes > BACKGROUND_SYNC_BYTES else SLOW_NS)
        disk.trials.synced(now_ns, nbytes, awaited, not nfiles, took_ns, slow)
        if awaited and slow:
            disk.held.add(now_ns // 1_000_000, disk_ns // 1_000_000)
        if took_ns > SLOW_NS:
            self.on_slow(took_ns // 1_000_000)
        self.synced_files += nfiles or 1
        sync.done(result, error)

    def _flush_due(self, log: Log) -> None:
        log.sync.timer = None
        if log.offline is None:
            self.want(log)
            self.start()

    def _plans(self, disk: DiskQueue, wide: bool) -> tuple[list[SyncPlan], int]:
        """Plan the syncs of queued logs, up to the limit on open files. Also returns their bytes."""
        plans: list[SyncPlan] = []
        nfiles, nbytes, now_ms = 0, 0, self._clock.monotonic_ms()
        max_files = max(1, self._pool.limit // (2 * len(self.disks)))
        waiting, disk.logs = disk.logs, []
        if wide:
            # Sync half of the logs at a time, so that the other half can be written meanwhile.
            max_files = min(max_files, (len(waiting) + disk.deferred + 1) // 2)
        for at, log in enumerate(waiting):
            if nfiles >= max_files:
                disk.logs = waiting[at:] + disk.logs
                break
            log.sync.queued = False
            if log.offline is None and (log.sync.unsynced or log.sync.new_names):
                nbytes += log.sync.unsynced_bytes
                disk.pace.sent(log.sync.unsynced_bytes, _sets_pace(log), now_ms)
                plan = _plan(log, max_files - nfiles)
                log.sync.syncing = True
                plans.append(plan)
                nfiles += len(plan.paths)
                if log.sync.unsynced:
                    self.want(log)  # its remaining segments go into a later round
                else:
                    plan.gaps = log.sync.gaps
        return plans, nbytes

    def _synced(
        self,
        disk: DiskQueue,
        plans: list[SyncPlan],
        files: dict[str, File],
        failed: dict[str, OSError] | None,
        error: BaseException | None,
    ) -> None:
        """Apply the results of a round, run the callbacks, and begin the next round.

        `running` stays set until every log has its result, so no callback can begin a round early.
        """
        self._pool.unpin(files)
        if error is not None:
            raise error  # not an OSError, so this is a bug
        for directory, os_error in (failed or {}).items():
            self.fail(directory, os_error)
        if disk.deferred:
            self._resume()
        for plan in plans:
            plan.log.sync.syncing = plan.log.sync.defers = False
            if plan.log.offline is None and _made_durable(plan) and plan.rolled:
                self.on_rolled(plan.log, sum(p.segment.size for p in plan.rolled))
            plan.log.sync.call_released()
        for plan in plans:
            if plan.log.sync.flushes:
                _call_flushed(plan.log)
        disk.pace.copied(self._clock.monotonic_ms())
        disk.pace.backlog = sum(log.sync.unsynced_bytes for log in disk.logs if _sets_pace(log))
        self.on_round()
        disk.running = False
        self.start()
        for plan in plans:
            if plan.log.on_progress is not None:
                plan.log.on_progress()
        self.on_replay()


def _is_wide(disk: DiskQueue) -> bool:
    sizes = [log.sync.unsynced_bytes for log in disk.logs if log.sync.gaps and log.syncs]
    return len(sizes) + disk.deferred > WIDE_LOGS and sum(sizes) < len(sizes) * WIDE_BYTES


def _sets_pace(log: Log) -> bool:
    """Whether producers on this node wait for the log's syncs."""
    return log.syncs and not log.follower


def _plan(log: Log, max_files: int) -> SyncPlan:
    """Plan the sync of a log's unsynced segments, and remove them from its `SyncState`.

    If they have more than `max_files` files, only the oldest segments are taken, but at least one.
    A log that rolled many times while the disk was stalled must not open all their files together.
    """
    state = log.sync
    state.unsynced_bytes, state.period = 0, -1
    if state.timer is not None:
        state.timer.cancel()
        state.timer = None
    if len(state.unsynced) == 1 and not state.rolled:
        segment = state.unsynced.pop()
        path, offset, position = segment.path + names.LOG, log.stored_offset, segment.size
        plan = SyncPlan(log, offset, position, segment.base_offset, [path], [], state.new_names)
        state.new_names = False
        return plan
    rolled = {piece.segment: piece for piece in state.rolled}
    paths: list[str] = []
    count = 0
    for segment in state.unsynced:
        more = [segment.path + names.LOG]
        if segment in rolled:
            more += [segment.path + names.OFFSET_INDEX, segment.path + names.TIME_INDEX]
            if segment.has_txns:
                more.append(segment.path + names.TXN_INDEX)
        if count and len(paths) + len(more) > max_files:
            break
        paths += more
        count += 1
    taken, state.unsynced = state.unsynced[:count], state.unsynced[count:]
    last = taken[-1] if taken else log.segments[-1]
    offset = rolled[last].end_offset if state.unsynced else log.stored_offset
    pieces = [piece for piece in state.rolled if piece.end_offset <= offset]
    state.rolled = state.rolled[len(pieces) :]
    plan = SyncPlan(log, offset, last.size, last.base_offset, paths, pieces, state.new_names)
    state.new_names = False
    return plan


def _made_durable(plan: SyncPlan) -> bool:
    """Record a finished sync in its log. Returns False if that has taken the log offline."""
    log = plan.log
    log.sync.gaps -= plan.gaps
    if not log.mark_synced(plan.offset, log.sync.gaps):
        return False
    if plan.base > log.files.settled_base:
        log.files.settled_base = plan.base
    if plan.offset not in log.files.marks:
        log.files.mark(plan.offset, plan.base, plan.position)
    if plan.rolled:
        log.files.add_snapshots([piece.next_base for piece in plan.rolled])
    return True


def _call_flushed(log: Log) -> None:
    """Call the flush callbacks whose offset is synced. `Log.fail` has called those of a failed log."""
    flushes, synced = log.sync.flushes, log.synced_offset
    log.sync.flushes = [wait for wait in flushes if wait[0] > synced]
    for offset, done in flushes:
        if offset <= synced:
            done(None)


@final
class _SyncAll:
    """One call of `Syncer.sync_all`. As closures, its two steps would form a reference cycle."""

    def __init__(self, syncer: Syncer, ends: Ends, due: Due, done: Callable[[], None]) -> None:
        self._syncer = syncer
        self._left = list(ends.items())
        self._count = len(ends)
        self._due = due
        self._done = done
        self._waiting = 0

    def go_on(self) -> None:
        """Sync the next few logs, or finish."""
        budget, spent_ns = BACKGROUND_SYNC_BYTES, 0.0
        due = self._due(1 - len(self._left) / max(1, self._count))
        while self._left:
            if due is not None:
                behind = len(self._left) > self._count * (1 - due)
                if spent_ns >= BACKGROUND_NS or not (budget > 0 or behind):
                    break
            log, offset = self._left.pop()
            if log.offline is None and log.synced_offset < offset:
                self._waiting += 1
                budget -= FILE_COST_BYTES + log.sync.unsynced_bytes
                costs = self._syncer.disks[log.directory].costs
                spent_ns += costs.time_ns(1, log.sync.unsynced_bytes)
                log.sync.flushes.append((offset, self._synced))
                self._syncer.want(log)
        if self._waiting:
            self._syncer.start()
        else:
            self._done()

    def _synced(self, _: StorageError | None) -> None:
        self._waiting -= 1
        if not self._waiting:
            self.go_on()
