"""`Journal`: writes, syncs and reuses the journal of one log directory.

Syncing 100 files can cost 10 times as much as one. So the writer puts the batches of all
logs in a directory into one journal frame, which needs one write and one sync. The segments get the
same bytes later. After a crash, the journal is copied into the segments before any log is opened.
`server/log/journal.py` defines the format.

A journal has two files that are used alternately. Each file goes through these states:

| state    | fields                  | how it ends                                              |
|----------|-------------------------|----------------------------------------------------------|
| free     | `written` is empty      | the other file is full, and `append` switches files      |
| filling  | it is `_files[0]`       | it is full (`_filled`), and the other file is free       |
| retiring | `retiring`              | its batches are in their segments, and are synced there  |
| voiding  | `_to_void`, then a job  | its first frame is synced with the generation `VOID`     |

A file's first frame is a header, which records the file's generation and how much of the file is
synced. The generation is a number in every frame that rises with each switch of files. It separates
new frames from those left over from the file's last use. If a file only has batches of logs that
are not synced (page-cache mode), it is free as soon as the segments have them.

Invariants:

* A file is overwritten only when no log depends on it any more. While the other is not free, the
  one that is being filled grows towards its capacity, in step with the other's syncs (`ahead`).
* A journal sync raises a log's `durable_offset` only if the log has no unsynced write that bypassed
  the journal (`SyncState.gaps`). Otherwise a power cut could leave a hole below that offset.
* Entries name positions in segment files. So the journal is emptied (`clear`) before a log is
  truncated, repaired, moved or deleted.
* At most one job runs on the executor (`_busy`). A sync covers all frames written before it, so a
  slower disk gets more frames for each sync.

Kafka and the releases of Barnabas that have no journal would not restore it. So an empty directory
next to the files, the *guard* (`names.JOURNAL_GUARD`), makes them refuse the log directory.
`names.LARGE_JOURNAL_GUARDS` do that for later releases, once a file is larger than they read.

All methods run on the event loop.
"""

from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from errno import EDQUOT, ENOSPC
from functools import partial
from typing import Final, final

from barnabas.ports import Buffer, Disk, Executor, File
from barnabas.server.datapath.log.syncer import Syncer
from barnabas.server.datapath.log.tail import Ends, Store
from barnabas.server.datapath.log.volume import Volume
from barnabas.server.log import names
from barnabas.server.log.errors import Exhausted
from barnabas.server.log.files import FilePool
from barnabas.server.log.journal import (
    EMPTY_FRAME_BYTES,
    GROWTH,
    VOID,
    encode_frame,
    first_frame,
)

LEAST_BYTES: Final = 16 << 20
FAST_BYTES: Final = 64 << 20
FILL_NS: Final = 1_000_000_000
"""A file should be quick to sync, and to restore after a crash. So it is full at `LEAST_BYTES`, or
under a fast load after `FILL_NS` or at `FAST_BYTES`.

A file that is never synced (page-cache mode) is full after `FILL_NS` at any size. Its pages are then
overwritten many times before the kernel writes them, so few of its bytes reach the disk.
"""
LASTS: Final = 8
"""Reusing a file costs a sync of every log in it. So a file stays in use for this many times as
long as those syncs take, unless it reaches its capacity first.
"""
RETIRED_AT: Final = 0.7
"""A retiring file should be free when this share of the other file is filled."""
HEAD_START: Final = 0.5
"""The share of a file's capacity that may fill before any of the retiring file is emptied."""

_PAGE: Final = bytes(4096)

Cleared = Callable[[OSError | None], None]


def make_files(disk: Disk, directory: str) -> None:
    """Create the journal's files if they are missing, and sync them. Raises `OSError`.

    This blocks unless both exist. They must be durable before the guard directory is created, so
    that a start that finds the guard knows that a missing or short file is damage.
    """
    paths = [f"{directory}/{name}" for name in names.JOURNALS]
    if not (paths := [path for path in paths if not disk.exists(path)]):
        return
    try:
        for path in paths:
            with closing(disk.open(path, create=True)) as file:
                file.pwritev(first_frame(), 0)
                file.sync()
        disk.sync_dir(directory)
    except OSError:
        for path in paths:
            disk.unlink(path)
        raise


def _erase(file: File) -> None:
    file.pwritev(first_frame(), 0)
    # Sync before truncating. Otherwise a crash could leave a file that is shorter than the size in
    # its old first frame, and so looks damaged.
    file.sync()
    file.truncate(EMPTY_FRAME_BYTES)


@final
class _JournalFile:
    """One of the journal's two files, and the logs that depend on it.

    `written` has the end offset of each log's batches in this file. `durable` has the same for the
    logs that rely on the journal's syncs.
    """

    def __init__(self, path: str) -> None:
        self.path = path
        self.generation = VOID
        self.end = self.size = self.synced = self.synced_size = 0
        self.growth = GROWTH
        self.named = False
        """Whether a job has synced the directory for this file, which makes the guard durable."""
        self.written: Ends = {}
        self.durable: Ends = {}
        self.retiring = False

    def free(self) -> None:
        """Mark the file as reusable, because no log depends on it any more."""
        self.written, self.durable, self.retiring = {}, {}, False
        self.end = self.synced = 0
        self.growth = GROWTH


@final
class Journal:
    """The journal of one log directory. Each of its two files holds up to `capacity` bytes.

    The syncs run on `executor`, which must have no other jobs that could delay them. `on_free`
    is called when there may be more room.
    """

    def __init__(
        self,
        directory: str,
        capacity: int,
        volume: Volume,
        generation: int,
        pool: FilePool,
        executor: Executor,
        syncer: Syncer,
        store: Store,
        on_free: Callable[[], None],
        now_ns: Callable[[], int],
    ) -> None:
        self._directory = directory
        self._largest = capacity
        self._volume = volume
        self._pool = pool
        self._executor = executor
        self._syncer = syncer
        self._store = store
        self._on_free = on_free
        self._now_ns = now_ns
        #: When the file that is being filled got its first frame.
        self._began_ns = 0
        #: The share of the retiring file's logs that are synced.
        self._emptied = 0.0
        #: The first of the two files is the one that is being filled.
        self._files = [_JournalFile(f"{directory}/{name}") for name in names.JOURNALS]
        self._generation = generation
        self._unsynced: Ends = {}
        self._unsynced_files: dict[_JournalFile, None] = {}
        self._busy = False
        #: The number of syncs that have begun.
        self.syncs = 0
        self._to_void: _JournalFile | None = None
        self._to_clear: list[Cleared] = []
        self._empty = True
        self._error: OSError | None = None
        #: The number of offline logs whose batches are still being saved, and what waits for them.
        self._holds = 0
        self._after_holds: list[Callable[[], None]] = []

    @property
    def retiring(self) -> bool:
        """Whether the other file is on its way to be free, so that `on_free` will be called."""
        return self._files[1].retiring and not self._to_clear and self._error is None

    def fits(self, size: int) -> bool:
        """Whether the file that is being filled takes a frame whose entries have `size` bytes."""
        file = self._files[0]
        end: int = (file.end or EMPTY_FRAME_BYTES) + EMPTY_FRAME_BYTES + size
        return end <= self._capacity(file)

    @property
    def ahead(self) -> bool:
        """Whether one file fills faster than the other is emptied. Ask only while that is `retiring`.

        New batches then wait for the next few syncs, instead of waiting for all of them at the end.
        """
        file = self._files[0]
        return file.end > self._capacity(file) * (HEAD_START + (1 - HEAD_START) * self._emptied)

    def emptying_ns(self) -> int:
        """The estimated disk time to sync all logs in the journal, not counting their bytes."""
        logs = max(len(self._files[0].durable), len(self._files[1].durable))
        return int(logs * self._syncer.disks[self._directory].costs.file_ns)

    def _capacity(self, file: _JournalFile) -> int:
        """A file may grow to an eighth of the reserve, or of the free space beyond the reserve."""
        volume = self._volume
        space = max(volume.reserve, volume.usable - volume.reserve)
        return min(self._largest, max(file.size, space // 8))

    def append(self, entries: list[Buffer], size: int, written: Ends, durable: Ends) -> bool:
        """Write one frame. Returns False if the journal is full or being cleared. Raises `OSError`.

        `entries` has `size` bytes. Afterwards the logs are written up to the offsets in `written`.
        After the next `sync` they are durable up to the offsets in `durable`.
        """
        if self._to_clear:
            return False
        file, other = self._files
        nbytes = EMPTY_FRAME_BYTES + size
        end = file.end + nbytes
        full = (end > LEAST_BYTES and self._filled(end) >= 1) or (
            not file.durable and self._now_ns() - self._began_ns >= FILL_NS
        )
        if (full and file.end and not other.written) or not self.fits(size):
            if other.written or EMPTY_FRAME_BYTES + nbytes > self._capacity(other):
                return False
            self._retire(file)
            self._files.reverse()
            self._generation += 1
            file, other = self._files
        if not file.size:
            make_files(self._pool.disk, self._directory)
            self._pool.disk.make_dirs(f"{self._directory}/{names.JOURNAL_GUARD}")
        buffers = encode_frame(
            entries, nbytes, self._generation, other.synced, file.synced, gathered=True
        )
        end = file.end + nbytes
        if not file.end:
            file.generation, self._began_ns = self._generation, self._now_ns()
            buffers[:0] = first_frame(file.generation, file.synced_size)
            end += EMPTY_FRAME_BYTES
        self._empty = False
        if end > file.size:
            self._grow(file, buffers, end)
        else:
            # To overwrite part of a page that has left the cache, the kernel would first read it.
            buffers.append(_PAGE[: min(-end % len(_PAGE), file.size - end)])
            self._pool.get(file.path).pwritev(buffers, file.end)
        file.end = end
        file.written.update(written)
        if durable:
            file.durable.update(durable)
            self._unsynced.update(durable)
            self._unsynced_files[file] = None
        return True

    def _grow(self, file: _JournalFile, buffers: Sequence[Buffer], end: int) -> None:
        """Write a frame that extends the file, with zeros after it to preallocate space.

        If the disk is full, the zeros are left out, because a restart needs the remaining space.
        """
        opened = self._pool.get(file.path)
        size = min(end + file.growth * (1 if end <= LEAST_BYTES else 4), self._capacity(file))
        for limit, guard in names.LARGE_JOURNAL_GUARDS.items():
            if end <= limit:
                size = min(size, limit)
            elif file.size <= limit:
                self._pool.disk.make_dirs(f"{self._directory}/{guard}")
                file.named = False
        # Even if the write fails, the file may hold this frame, so `clear` has to erase it.
        file.size = max(file.size, EMPTY_FRAME_BYTES)
        try:
            opened.pwritev([*buffers, bytes(size - end)], file.end)
        except OSError as error:
            if error.errno not in (ENOSPC, EDQUOT):
                raise
            size, file.growth = end, 0
            opened.truncate(end)
            opened.pwritev(buffers, file.end)
        file.size = size

    def sync(self) -> None:
        """Start a sync of the new frames. If a job is running, the sync starts when that job ends."""
        if self._unsynced and not self._busy and self._error is None:
            self.syncs += 1
            ends, self._unsynced = self._unsynced, {}
            files, self._unsynced_files = (
                {file: (file.end, file.size) for file in self._unsynced_files},
                {},
            )
            self._run(list(files), partial(self._synced, files, ends), logs=len(ends))

    def clear(self, done: Cleared) -> None:
        """Empty the journal, so that a crash replays nothing.

        Calls `done(None)` once the segments have all its batches and the files are durably empty.
        """
        if self._empty or self._error is not None:
            done(self._error)
            return
        self._to_clear.append(done)
        for file in self._files:
            self._retire(file)
        self._go_on()

    def abandon(self, error: OSError) -> None:
        """Start no more work. The files are left as they are, since they may hold the only copy."""
        self._error = error
        self._answer_clears()
        self._on_free()

    @property
    def abandoned(self) -> bool:
        """Whether `abandon` was called."""
        return self._error is not None

    def hold(self) -> None:
        """Free no file until `unhold`. Without a hold, a file does not wait for an offline log."""
        self._holds += 1

    def unhold(self) -> None:
        """End one `hold`."""
        self._holds -= 1
        waiting, self._after_holds = self._after_holds, []
        for then in waiting:
            then()

    def _synced(self, files: dict[_JournalFile, tuple[int, int]], ends: Ends) -> None:
        """Record the synced size in each file's first frame, and raise the logs' durable offsets."""
        for file, (end, size) in files.items():
            file.synced = end
            if size > file.synced_size and self._error is None:
                try:
                    self._pool.get(file.path).pwritev(first_frame(file.generation, size), 0)
                    file.synced_size = size
                except Exhausted:
                    continue  # the old, smaller size in the first frame is still a valid minimum
                except OSError as error:
                    self._syncer.fail(self._directory, error)
        for log, offset in ends.items():
            rose = log.offline is None and log.mark_journaled(offset, log.sync.gaps)
            if rose and log.on_progress is not None:
                log.on_progress()

    def _retire(self, file: _JournalFile) -> None:
        """Have a file's batches written to their segments and synced, so that it can be reused."""
        if file.written and not file.retiring:
            file.retiring, self._emptied = True, 0.0
            retired = partial(self._retired, file)
            self._store(
                file.written, partial(self._syncer.sync_all, file.durable, self._share_due, retired)
            )

    def _retired(self, file: _JournalFile) -> None:
        """The end of `_retire`. It may put itself off, so as a closure it would be a cycle."""
        if self._holds:
            self._after_holds.append(partial(self._retired, file))
            return
        if file.durable and not self._to_clear:
            # Mark the file as empty first. Otherwise it would look damaged after a crash, once it
            # is partly overwritten.
            self._to_void = file
        else:
            self._free(file)
        self._go_on()

    def _free(self, file: _JournalFile) -> None:
        file.free()
        self._on_free()

    def _share_due(self, done: float) -> float | None:
        """How much of a retiring file's syncs should be done, so that it is free in good time."""
        self._emptied = done
        self._on_free()
        return None if self._to_clear else self._filled(self._files[0].end) / RETIRED_AT

    def _filled(self, end: int) -> float:
        """How full the file that is being filled is with `end` bytes, where 1 is full."""
        age_ns = self._now_ns() - self._began_ns
        filled = max(end / FAST_BYTES, min(end / LEAST_BYTES, age_ns / FILL_NS))
        if emptying_ns := self.emptying_ns():
            filled = min(filled, age_ns / (LASTS * emptying_ns))
        return max(filled, end / max(1, self._capacity(self._files[0])))

    def _go_on(self) -> None:
        """Start the next job, if none is running: void a retired file, sync, or finish a `clear`."""
        if self._to_void is not None and not self._busy and self._error is None:
            file, self._to_void = self._to_void, None
            file.generation = VOID
            self._run(
                [file], partial(self._free, file), lambda each: each.pwritev(first_frame(), 0)
            )
        self.sync()
        if self._to_clear and not (self._busy or any(file.written for file in self._files)):
            used = [file for file in self._files if file.size]
            self._run(used, self._cleared, _erase)

    def _cleared(self) -> None:
        self._generation += 1
        for file in self._files:
            file.end = file.size = file.synced = file.synced_size = 0
        self._empty = True
        self._answer_clears()

    def _answer_clears(self) -> None:
        waiting, self._to_clear = self._to_clear, []
        for done in waiting:
            done(self._error)

    def _run(
        self,
        files: list[_JournalFile],
        then: Callable[[], None],
        change: Callable[[File], object] | None = None,
        logs: int = 0,
    ) -> None:
        """Apply `change` to `files` and sync them on the executor, and then call `then`.

        Writes to `logs` logs wait for that. A failure takes the directory offline.
        """
        pool, opened = self._pool, dict[str, File]()
        paths, new_names = [file.path for file in files], False
        nbytes = 0

        def job() -> None:
            for path in paths:
                each = opened.get(path) or pool.disk.open(path)
                try:
                    if change is not None:
                        change(each)
                    each.sync()
                finally:
                    if path not in opened:
                        each.close()
            if new_names:
                pool.disk.sync_dir(self._directory)

        def ended(_: None, error: BaseException | None) -> None:
            self._busy = False
            pool.unpin(opened)
            if isinstance(error, OSError):
                self._syncer.fail(self._directory, error)
            elif error is not None:
                raise error
            else:
                then()
                self._go_on()

        for file in files:
            # If the file cannot be opened here, the job tries again. It can wait for a file
            # descriptor, and reports any other error.
            with suppress(OSError):
                opened[file.path] = pool.pin(file.path)
            nbytes += file.end - file.synced
            new_names, file.named = new_names or not file.named, True
        self._busy = True
        self._syncer.submit(self._executor, self._directory, 0, nbytes, job, ended, logs)
