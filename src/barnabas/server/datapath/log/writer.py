"""`LogWriter`: writes the appended batches of all logs to disk, in rounds.

An append only marks its log as dirty. Once in an iteration of the event loop, a round (`_drain`)
writes all dirty logs together and starts their syncs. `offsets.py` defines what this moves.

A round writes each log in one of three ways:

| where                      | when                                                           |
|----------------------------|----------------------------------------------------------------|
| journal, on the event loop | that is the cheaper route for the directory (`route.py`)       |
| segment, on the event loop | the journal is not used, and the round has few bytes and logs  |
| segment, on the executor   | the round is large, files must be created, or the disk is slow |

The journal (`journaling.py`) takes the batches of all logs in a directory in one write and one
sync. Rolls and abort markers bypass it, as do topics with `flush.*` configs in page-cache mode.
Small writes are made on the event loop, because that costs less than the switch to another thread.
Batches for many logs gather behind the job that is running. For synced logs that job is a sync
(`sync.defers`), and in page-cache mode it is a write (`Routes.gathering`).

Journaled batches stay in memory, in their log's tail (`tail.py`). The log becomes due (`_due`) for
a write to its segment when enough bytes have accumulated, when its tail is to be evicted, when a
journal file is to be reused, or on `flush`. These writes run on the executor, one job at a time for
each directory. A producer waits for them only if the tails or the journal are full, or if its batch
goes straight to the same log's segment.

Invariants:

* At most one job writes a log's segments (`sync.busy` or `sync.storing`), so its bytes reach the
  files in order. New batches that can't be written meanwhile wait in memory. `admits` tells
  producers to wait when too many do.
* A log's `on_progress` is called after each write, and each sync that makes more of it durable.
  That call completes acknowledgements and wakes readers.
* A failed write or sync takes the log directory offline. Nothing is retried or rolled back, because
  the content of the page cache is unknown after a failed sync.
* A log that goes offline alone, for a broken invariant, loses nothing that was written (`salvage`).

A write that only lacks a resource, such as disk space or a file descriptor, has not failed. If it
ran on the event loop, it is repeated on the executor, which can wait for the resource
(`server/log/shortage.py`).
"""

from collections.abc import Callable
from functools import partial
from typing import Final, final

from librt.strings import BytesWriter

from barnabas.ports import Buffer, Clock, Executor, File
from barnabas.server.datapath.log.held import HeldBatch, held_bytes
from barnabas.server.datapath.log.journaling import Cleared, Journal
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.log.pending import Pending
from barnabas.server.datapath.log.route import Route, Routes
from barnabas.server.datapath.log.syncer import DiskQueue, OnFailure, Syncer
from barnabas.server.datapath.log.tail import Ends, TailCache
from barnabas.server.log import names
from barnabas.server.log.errors import Exhausted, StorageError
from barnabas.server.log.files import FilePool
from barnabas.server.log.journal import CAPACITY, RANDOM_GENERATIONS
from barnabas.server.log.rounds import salvage_log, write_pieces, write_round

INLINE_BYTES: Final = 256 * 1024
"""The most bytes that a round writes to segments on the event loop. More go to the executor."""
INLINE_LOGS: Final = 128
"""The most logs that a round writes on the event loop. Each takes 20 to 30 microseconds."""
LITTLE_BYTES: Final = 4 * 1024
"""A log with at most this many new bytes is written on the event loop even in a large round.

A single record then does not wait for the megabytes that other logs have appended.
"""
PROMPT_BYTES: Final = 64 * 1024
"""An acks=1 write up to this size is not held back while the journal waits to be emptied."""
DUE_LOGS: Final = 32
FEW_DUE_LOGS: Final = 2
"""The most due logs in one job, and the most while nothing is in a hurry for them.

All logs fall due at about the same time. A job competes with the event loop for the GIL, so a long one
delays the records that are produced meanwhile.
"""
COLD_MS: Final = 3
"""A job that takes this long for each due log is reading pages that have left the page cache.

An append to such a page reads it first, and a log has three files. That passes once each log has been
written. Until then the tails may use twice their limit, so that producers do not wait.
"""
SLOW_WRITE_MS: Final = 5
SLOW_BYTES_PER_MS: Final = 32 * 1024
"""The expected speed of writes on the event loop.

A round counts as slow if its writes take `SLOW_WRITE_MS` longer than this speed predicts.
"""
STALLED_MS: Final = 250
"""A journal write that is this late always counts as slow, however much the journal saves."""
COOL_DOWN_MS: Final = 1000
"""After two slow rounds in a row, all rounds go to the executor for this long."""

WAITING_BYTES: Final = 64 << 20
"""The most bytes that may wait in memory for the executor's writes before producers must wait."""

_MS: Final = 1_000_000

Schedule = Callable[[Callable[[], None]], None]
Writes = list[tuple[Log, list[Pending], bool]]
"""For each log: its pieces, and whether a closed segment is synced before the next is created."""
Flushed = Callable[[StorageError | None], None]


@final
class LogWriter:
    """Writes and syncs all logs of a node. Used on the event loop only.

    `schedule` runs a function once, in this or the next iteration of the event loop
    (`loop.call_soon`). `on_failure(directory, error)` must take all logs of that directory offline
    (`Log.fail`). `cache_bytes` is the memory for tails. If it is 0, neither tails nor journals are
    used.
    """

    def __init__(
        self,
        pool: FilePool,
        executor: Executor,
        clock: Clock,
        *,
        schedule: Schedule,
        on_failure: OnFailure,
        cache_bytes: int = 0,
        random_below: Callable[[int], int] = lambda _: 0,
    ) -> None:
        self._pool = pool
        self._disk = pool.disk
        self._executor = executor
        self._now_ns: Callable[[], int] = clock.monotonic_ns
        self._random_below = random_below
        self._schedule = schedule
        self._fail = on_failure
        self._dirty: list[Log] = []
        self._scheduled = False
        self._not_inline_before = -1
        #: The memory of the batches that the executor is writing.
        self._writing_bytes = 0
        #: An upper bound on the memory of those that wait behind them (`admits`).
        self._admitted_bytes = 0
        #: The bytes that may wait in memory for a slow disk.
        self.waiting_max = WAITING_BYTES
        self._capacity_waiters: list[Callable[[], None]] = []
        #: Whether a write has ended since the last round, which may have made room for them.
        self._freed = False
        #: The logs whose journaled batches are due to be written to their segments. `_awaited` has
        #: the callbacks that wait for such writes.
        self._due: dict[Log, None] = {}
        self._awaited: list[tuple[list[tuple[Log, int]], Callable[[], None]]] = []
        self._journals: dict[str, Journal] = {}
        #: The largest size of a journal file. A change affects only journals that are started later.
        self.journal_capacity = CAPACITY
        #: The routes of each log directory.
        self.routes: dict[str, Routes] = {}
        #: True to use the journal wherever that is possible, and False never to use it.
        self.pinned_route: bool | None = None
        self._was_slow = False
        #: How much longer this round's writes on the event loop took than their size explains.
        self._overdue_ms = 0
        self._max_pinned = pool.limit // 4
        self.syncer = Syncer(pool, executor, clock, on_failure, self.wake)
        self.cache = TailCache(cache_bytes, clock, self._store)
        #: The number of rounds of each kind since the start.
        self.inline_rounds = self.executor_rounds = self.journal_rounds = 0

    def dirty(self, log: Log) -> None:
        """Schedule a round for a log that has new bytes.

        A log calls this once each time it changes from clean to dirty (`Log.attach`).
        """
        self._dirty.append(log)
        if not self._scheduled:
            self._scheduled = True
            self._schedule(self._drain)

    def flush(self, log: Log, done: Flushed) -> None:
        """Call `done(None)` once everything appended so far is synced in the log's segments.

        This holds in both ack modes. If the directory fails first, `done` is called with the error.
        """
        if log.offline is not None:
            done(StorageError(f"{log.path} is offline"))
        elif log.synced_offset >= log.end_offset and not (log.appender.dirty or log.sync.rolled):
            done(None)
        else:
            log.sync.flushes.append((log.end_offset, done))
            if log.appender.dirty or log.stored_offset < log.end_offset:
                self._due[log] = None
                self._drain_soon()
            else:
                self.syncer.want(log)
                self.syncer.start()

    def clear_journal(self, directory: str, done: Cleared) -> None:
        """Empty a directory's journal (`Journal.clear`), and then call `done`.

        Journal entries name positions in segment files. So call this before the bytes at such a
        position can change, as in a truncation.
        """
        if directory in self._journals:
            self._journals[directory].clear(done)
        else:
            done(None)

    def abandon(self, directory: str, error: OSError) -> None:
        """Stop all work on a directory's journal. If the directory fails, call this before
        `Log.fail`.
        """
        if directory in self._journals:
            self._journals[directory].abandon(error)

    def salvage(self, log: Log, error: OSError) -> None:
        """Take one log offline, although its directory stays in use.

        The journal may hold the only durable copy of the log's newest batches, and the other logs
        will reuse its files. So those batches are first written to their segment and synced. That
        needs only their position in the file, and none of the log's offsets.
        """
        journal, piece = self._journals.get(log.directory), log.appender.oldest_piece
        if journal is None:
            log.fail(error)
            return
        unsettled = log.segments[max(0, log.segment_index(log.files.settled_base)) :]

        def write() -> None:
            if not journal.abandoned:
                self.hold(log)
                job = partial(salvage_log, self._disk, piece, unsettled)
                self.syncer.submit(self._executor, log.directory, len(unsettled), 0, job, ended)

        def ended(_: None, failure: BaseException | None) -> None:
            if isinstance(failure, OSError):
                self._fail(log.directory, failure)
            elif failure is not None:
                raise failure
            self.unhold(log)
            journal.unhold()
            self._drain_soon()

        journal.hold()
        log.fail(error)
        self.release(log, write)

    def release(self, log: Log, then: Callable[[], None]) -> None:
        """Call `then` once no job on the executor works on the files of `log`.

        The log must take no more appends, because it has failed or is blocked. Its files may be
        truncated, or its directory renamed, only after `then` is called. A job that found a file
        missing would take the whole log directory offline.
        """
        log.sync.released.append(then)
        log.sync.call_released()

    def hold(self, log: Log) -> None:
        """Record that a job on the executor works on the files of `log`, so that `release` waits."""
        log.sync.held += 1

    def unhold(self, log: Log) -> None:
        """End a `hold`."""
        log.sync.held -= 1
        log.sync.call_released()

    def resume(self, log: Log) -> None:
        """Resume the writes of a log whose `sync.paused` was set."""
        log.sync.paused, self._freed = False, True
        log.sync.call_released()
        self._drain_soon()

    def admits(self, nbytes: int) -> bool:
        """Whether a request of `nbytes` may append to logs whose earlier writes have not ended.

        If not, too much waits in memory, and the request should wait (`when_capacity`). The waiting
        batches are counted only when the admitted requests could have reached the limit.
        """
        if self._writing_bytes + self._admitted_bytes > self.waiting_max:
            count = object()
            behind = [log for log in self._dirty if log.sync.busy or log.sync.waits]
            self._admitted_bytes = sum(log.appender.held_bytes(count) for log in behind)
            if self._writing_bytes + self._admitted_bytes > self.waiting_max:
                return False
        self._admitted_bytes += nbytes
        return True

    def when_capacity(self, then: Callable[[], None]) -> None:
        """Call `then` when `admits` may give another answer."""
        self._capacity_waiters.append(then)

    @property
    def idle(self) -> bool:
        """Whether nothing is pending, being written or being synced."""
        return not (self._dirty or self._scheduled or self.syncer.jobs)

    @property
    def oldest_job(self) -> object:
        """An object that identifies the oldest write or sync job on an executor, or None."""
        return next(iter(self.syncer.jobs), None)

    def wake(self) -> None:
        """Give the batches and the requests that wait another chance."""
        self._freed = True
        if self._dirty or self._due or self._capacity_waiters:
            self._drain_soon()

    def _drain_soon(self) -> None:
        if not self._scheduled:
            self._scheduled = True
            self._schedule(self._drain)

    def _drain(self) -> None:
        """Run one round: write all dirty logs that are not still being written, and start the
        syncs.
        """
        self._scheduled = False
        dirty, self._dirty = self._dirty, []
        logs = [log for log in dirty if log.offline is None]
        inline = self._now_ns() // _MS >= self._not_inline_before
        if self._due:
            self._write_due()  # so that `_write` knows whether full tails are about to be freed
        left = logs
        while left:
            directory, synced = left[0].directory, left[0].syncs
            here = [log for log in left if log.directory == directory and log.syncs == synced]
            left = [log for log in left if log.directory != directory or log.syncs != synced]
            if (routes := self.routes.get(directory)) is None:
                routes = self.routes[directory] = Routes()
            route = routes.latest = routes.synced if synced else routes.cached
            self._weigh(here, route)
            self._write(here, routes, route, inline=inline)
        if self._due:
            self._write_due()
        if self._overdue_ms or self._was_slow:
            self._note_time()
        self.syncer.start()
        for log in logs:
            if log.on_progress is not None and not (log.sync.busy or log.sync.waits):
                log.on_progress()
        if self._awaited:
            self._tell_stored()
        if self._capacity_waiters and self._freed:
            waiting, self._capacity_waiters = self._capacity_waiters, []
            for then in waiting:
                then()
        self._freed = False
        # This comes last, because the thread that it wakes cannot begin until it gets the GIL.
        for journal in self._journals.values():
            journal.sync()

    def _weigh(self, logs: list[Log], route: Route) -> None:
        """Have a route weigh the new batches of its logs."""
        directory, synced = logs[0].directory, route.synced
        journal = self._journals.get(directory)
        disk: DiskQueue = self.syncer.disks[directory]
        if not synced:
            syncs = self.inline_rounds + self.executor_rounds + self.journal_rounds
        elif route.journal and journal is not None:
            syncs = journal.syncs
        else:
            syncs = disk.rounds
        route.note_syncs(syncs)
        nbytes, files, rounds = 0, 0, synced and not route.journal
        for log in logs:
            if log.appender.unweighed:
                nbytes += log.appender.unweighed
                log.appender.unweighed = 0
                # Count a log as one file until it is synced, even if that takes several rounds.
                files += log.sync.period < 0 if rounds else log.sync.period != route.period
                log.sync.period = route.period
        route.weigh(nbytes, files, disk.trials.file_bytes)
        wanted: bool | None = self.pinned_route
        if wanted is None and synced:
            wanted = disk.trials.wanted
        if wanted is not None:
            route.take(wanted)

    def _write(self, dirty: list[Log], routes: Routes, route: Route, *, inline: bool) -> None:
        """Write the new batches of one route, as far as running jobs allow."""
        limit = self.cache.limit * (2 if routes.cold and routes.storing else 1)
        journal, room = route.journal and inline, self.cache.size < limit
        # Full tails or a full journal are about to be freed by work that is under way. To write to the
        # segments instead would add a sync of every log, just when the disk is behind.
        full, ahead = journal and not room and routes.storing, False
        active = self._journals.get(dirty[0].directory) if journal else None
        if active is not None and active.retiring:
            full, ahead = full or not active.fits(_entry_bytes(dirty)), active.ahead
        logs: list[Log] = []
        for log in dirty:
            sync = log.sync
            held_back = full or (
                ahead and not (_is_prompt(log) and log.entry_bytes <= PROMPT_BYTES)
            )
            sync.waits = sync.busy or sync.paused or (held_back and not log.appender.bypasses)
            # `wake` schedules a round for those that wait.
            (self._dirty if sync.waits else logs).append(log)
        if logs and journal and room:
            logs = self._write_to_journal(logs)
        if logs:
            self._write_to_segments(logs, routes, inline=inline)

    def _write_to_journal(self, logs: list[Log]) -> list[Log]:
        """Write one frame for logs of one directory. Returns those that could not be journaled."""
        left: list[Log] = []
        head = BytesWriter()
        entries: list[Buffer] = []
        chunks: list[list[HeldBatch]] = []
        written: Ends = {}
        all_sync = True
        for log in logs:
            if (chunk := log.write_entry(head, entries)) is None:
                left.append(log)
            else:
                chunks.append(chunk)
                written[log] = log.end_offset
                all_sync &= log.syncs
        entries.append(head.getvalue())
        durable = written if all_sync else {log: end for log, end in written.items() if log.syncs}
        if written and not self._write_frame(logs[0], entries, chunks, written, durable):
            left += written
        return left

    def _write_frame(
        self,
        first: Log,
        entries: list[Buffer],
        chunks: list[list[HeldBatch]],
        written: Ends,
        durable: Ends,
    ) -> bool:
        """Write one frame. Returns False if the journal is full, or lacks a resource."""
        journal = self._journals.get(first.directory) or self._start_journal(first)
        began_ms, size = self._now_ns() // _MS, 0
        for log in written:
            size += log.entry_bytes
        try:
            if not journal.append(entries, size, written, durable):
                return False
        except Exhausted:
            return False
        except OSError as error:
            self._fail(first.directory, error)
            return True
        late_ms = self._now_ns() // _MS - began_ms - size // SLOW_BYTES_PER_MS
        # Slow writes move the writer to the executor, where it can't use the journal. So a delay
        # counts only if it exceeds the cost of syncing every log, or `STALLED_MS`.
        if late_ms > SLOW_WRITE_MS and late_ms > min(STALLED_MS, journal.emptying_ns() // _MS):
            self._overdue_ms += late_ms
        self.journal_rounds += 1
        for at, log in enumerate(list(written)):
            if log.wrote_entry(chunks[at]):
                self._due[log] = None
        self.cache.add(written, chunks)
        return True

    def _start_journal(self, log: Log) -> Journal:
        executor = self._executor.dedicated()
        generation = RANDOM_GENERATIONS + self._random_below(RANDOM_GENERATIONS)
        journal = Journal(
            log.directory,
            self.journal_capacity,
            log.volume,
            generation,
            self._pool,
            executor,
            self.syncer,
            self._store,
            self.wake,
            self._now_ns,
        )
        self._journals[log.directory] = journal
        return journal

    def _store(self, ends: Ends, then: Callable[[], None]) -> None:
        """Write each log to its segments up to its offset in `ends`, and then call `then`.

        This implements `tail.Store`. It never calls `then` before it returns.
        """
        behind = [(log, end) for log, end in ends.items() if not _is_stored(log, end)]
        self._due.update((log, None) for log, _ in behind)
        self._awaited.append((behind, then))
        self._drain_soon()

    def _tell_stored(self) -> None:
        awaited, self._awaited = self._awaited, []
        for behind, then in awaited:
            while behind and _is_stored(*behind[-1]):
                behind.pop()
            if behind:
                self._awaited.append((behind, then))
            else:
                then()

    def _write_due(self) -> None:
        """Start a job for each directory that has due logs, unless it has one running."""
        for directory, routes in list(self.routes.items()):
            if not routes.storing and (work := self._take_due(directory)):
                routes.storing = True
                ended = partial(self._due_written, routes, work, self._now_ns() // _MS)
                self._submit(self._executor, work, ended, cold=routes.cold)

    def _due_written(self, routes: Routes, work: Writes, began_ms: int) -> None:
        nbytes = sum(pieces[-1].end_position - pieces[0].position for _, pieces, _ in work)
        late_ms = self._now_ns() // _MS - began_ms - nbytes // SLOW_BYTES_PER_MS
        routes.storing, routes.cold = False, late_ms > COLD_MS * max(len(work), FEW_DUE_LOGS)

    def _take_due(self, directory: str) -> Writes:
        """Take the journaled batches of a directory's next few due logs."""
        work: Writes = []
        done: list[Log] = []
        journal = self._journals.get(directory)
        urgent = 4 * self.cache.size > self.cache.limit or (
            journal is not None and journal.retiring
        )
        for log in self._due:
            appender = log.appender
            if log.offline is not None or not appender.pending_bytes:
                done.append(log)
            elif log.directory != directory or not appender.oldest_piece.batches:
                continue  # if it has only fresh batches, a flush waits for them to be journaled
            elif not appender.bypasses:
                piece = appender.take_journaled()
                work.append((log, [piece], False))
                if all(offset <= piece.end_offset for offset, _ in log.sync.flushes):
                    done.append(log)
            elif not appender.dirty:
                work.append((log, appender.take(log.end_offset), _in_order(log)))
                done.append(log)
            if len(work) >= (DUE_LOGS if urgent or log.sync.flushes else FEW_DUE_LOGS):
                break
        for log in done:
            del self._due[log]
        return work

    def _write_to_segments(self, logs: list[Log], routes: Routes, *, inline: bool) -> None:
        small: list[Log] = []
        heavy: list[Log] = []
        total = 0
        for log in logs:
            if log.sync.storing or (log.sync.defers and not _is_prompt(log)):
                log.sync.waits = True
                self._dirty.append(log)
            elif inline and not log.appender.makes_files:
                total += log.appender.pending_bytes
                small.append(log)
            else:
                heavy.append(log)
        # Without syncs, nothing else lets a log's batches add up to a larger write.
        gathers = len(small) > 1 and not logs[0].syncs
        gathered: list[Log] = []
        if gathers or total > INLINE_BYTES or len(small) > INLINE_LOGS:
            for log in [log for log in small if log.appender.pending_bytes > LITTLE_BYTES]:
                (gathered if gathers and _may_gather(log) else heavy).append(log)
            small = [log for log in small if log.appender.pending_bytes <= LITTLE_BYTES]
            if len(small) > INLINE_LOGS:
                heavy += small
                small = []
        if small:
            self._write_inline(small)
        if work := _take(heavy):
            self._submit(self._executor, work)
        if routes.gathering:
            for log in gathered:
                log.sync.waits = True
                self._dirty.append(log)
        elif work := _take(gathered):
            routes.gathering, routes.gatherer = True, routes.gatherer or self._executor.dedicated()
            self._submit(routes.gatherer, work, routes.end_gathering)

    def _write_inline(self, logs: list[Log]) -> None:
        self.inline_rounds += 1
        began_ms, nbytes = self._now_ns() // _MS, 0
        left: Writes = []
        done: Writes = []
        for log in logs:
            if log.offline is not None:
                continue
            pieces = log.appender.take(log.end_offset)
            nbytes += pieces[0].end_position - pieces[0].position + LITTLE_BYTES
            try:
                # `synced` matters only when a segment is rolled, and a roll is never written here.
                write_pieces(self._disk, self._pool.get, pieces, synced=False)
            except Exhausted:
                left.append((log, pieces, _in_order(log)))
            except OSError as error:
                self._fail(log.directory, error)
            else:
                done.append((log, pieces, False))
        self._written(done)
        if left:
            self._submit(self._executor, left)
        self._overdue_ms += self._now_ns() // _MS - began_ms - nbytes // SLOW_BYTES_PER_MS

    def _note_time(self) -> None:
        """Move writes to the executor for a while if two rounds in a row were slow.

        One slow round may only mean that the process was preempted. Two mean that the device
        throttles its writers.
        """
        slow, self._overdue_ms = self._overdue_ms > SLOW_WRITE_MS, 0
        if slow and self._was_slow:
            self._not_inline_before = self._now_ns() // _MS + COOL_DOWN_MS
        self._was_slow = slow and not self._was_slow

    def _submit(
        self,
        executor: Executor,
        work: Writes,
        ended: Callable[[], None] | None = None,
        *,
        cold: bool = False,
    ) -> None:
        """Write pieces on `executor`. `ended` is called before the result is applied."""
        self.executor_rounds += 1
        files: dict[str, File] = {}
        count = object()
        total = 0
        for log, pieces, _ in work:
            if pieces[-1].journaled:
                log.sync.storing = True
            else:
                log.sync.busy = True
                for piece in pieces:
                    total += held_bytes(piece.batches, count)
            if not pieces[0].new and len(files) < self._max_pinned:
                self._pin(pieces[0], files)
        self._writing_bytes += total
        job = object()
        self.syncer.jobs[job] = None

        def wrote(failed: dict[Log, OSError] | None, error: BaseException | None) -> None:
            del self.syncer.jobs[job]
            self._pool.unpin(files)
            if ended is not None:
                ended()
            self._wrote(work, total, failed, error)

        executor.submit(lambda: write_round(self._disk, work, files, cold=cold), wrote)

    def _pin(self, piece: Pending, files: dict[str, File]) -> None:
        """Add the files that a piece is written to, and keep them open."""
        suffixes = [names.LOG]
        if piece.offset_entries:
            suffixes += names.OFFSET_INDEX, names.TIME_INDEX
        try:
            for suffix in suffixes:
                path = piece.segment.path + suffix
                files[path] = self._pool.pin(path)
        except OSError:
            # The job tries again. It can wait for a file descriptor, and reports any other error.
            return

    def _wrote(
        self,
        work: Writes,
        total: int,
        failed: dict[Log, OSError] | None,
        error: BaseException | None,
    ) -> None:
        """Apply the result of a round of `total` bytes that ran on the executor."""
        if error is not None:
            raise error  # not an OSError: a bug of ours
        self._writing_bytes -= total
        for log, os_error in (failed or {}).items():
            self._fail(log.directory, os_error)
        self._written(work)
        for log, _, _ in work:
            log.sync.busy = log.sync.storing = False
            log.sync.call_released()
        self.syncer.start()
        if self._awaited:
            self._tell_stored()
        self.wake()
        for log, _, _ in work:
            if log.on_progress is not None:
                log.on_progress()

    def _written(self, work: Writes) -> None:
        """Record a round's writes. Their batches enter the cache together, as they share requests."""
        keep = self.cache.size < self.cache.limit
        ends: Ends = {}
        chunks: list[list[HeldBatch]] = []
        for log, pieces, _ in work:
            if log.offline is None and (kept := log.wrote(pieces, keep=keep)):
                ends[log] = log.written_offset
                chunks.append(kept)
            if log.offline is None:
                self.syncer.stored(log, pieces)
        if ends:
            self.cache.add(ends, chunks)


def _entry_bytes(logs: list[Log]) -> int:
    nbytes = 0
    for log in logs:
        nbytes += log.entry_bytes
    return nbytes


def _take(logs: list[Log]) -> Writes:
    online = [log for log in logs if log.offline is None]
    return [(log, log.appender.take(log.end_offset), _in_order(log)) for log in online]


def _may_gather(log: Log) -> bool:
    return log.appender.pending_bytes < log.appender.bulk_bytes and not log.sync.flushes


def _is_prompt(log: Log) -> bool:
    return log.sync.prompt_offset > log.written_offset


def _is_stored(log: Log, offset: int) -> bool:
    """Whether a wait for `offset` is over: it is in a segment, or the log failed or was truncated."""
    return log.offline is not None or log.stored_offset >= min(offset, log.written_offset)


def _in_order(log: Log) -> bool:
    """Whether each segment has to be synced before the next one is created.

    The reason is that a journal can restore only a log's last segment.
    """
    return log.syncs or log.journaled
