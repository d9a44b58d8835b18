"""Moves a log to another log directory of the same node, while the log is in use.

Segment files only grow, so `FileCopy` copies them into a `-future` directory in repeated passes,
until little is left. Then `LogMove` pauses the writer, so that appends wait in memory, and takes
these steps:

1. Copy the rest, and sync it.
2. Write the checkpoints of the target directory.
3. Rename the copy to the partition's name.
4. Switch the `Log` over to the copy.
5. Rename the original to `-delete`.

Between steps 3 and 5 both directories have the partition's name. They are identical then, so a
start after a crash may keep either.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from barnabas.server.datapath.log.access import Work
from barnabas.server.log import names
from barnabas.server.log.checkpoints import sync_path
from barnabas.server.log.renames import rename_folder

if TYPE_CHECKING:
    from barnabas.ports import Disk
    from barnabas.server.datapath.log.log import Log
    from barnabas.server.log.directory import LogDirectory
    from barnabas.server.log.manager import LogManager

CHUNK_BYTES: Final = 1 << 20
POLL_MS: Final = 2
_CHECKPOINTS: Final = [names.LOG_STARTS, names.HIGH_WATERMARKS, names.RECOVERY_POINTS]


class SourceFailed(Exception):
    """The original could not be read, or has changed. An `OSError` means that the target failed."""


class FileCopy:
    """Copies the files of one partition directory to another, in passes. Every method blocks."""

    def __init__(self, disk: Disk, source: str, target: str) -> None:
        self._disk = disk
        self._source = source
        self.target = target
        self._copied: dict[str, int] = {}
        #: The (name, size) of the files that this pass has yet to finish, in reverse order.
        self._left: list[tuple[str, int]] = []
        #: The base offset of the segment that is being copied.
        self.offset = 0

    def reset(self) -> None:
        """Begin with an empty target."""
        # Keep the directory: after a crash it is the only record of the move.
        self._disk.make_dirs(self.target)
        for name in self._disk.list_dir(self.target):
            self._disk.unlink(f"{self.target}/{name}")
        self._copied.clear()
        self._left = []

    def plan(self, *, final: bool = False) -> int:
        """Begin a pass, and return how many bytes it will copy.

        Only the `final` pass includes the small files that are replaced instead of appended to,
        such as snapshots.
        """
        sizes = self._sizes(final)
        for name in [name for name in self._copied if sizes.get(name, -1) < self._copied[name]]:
            self._disk.unlink(f"{self.target}/{name}")  # deleted by retention
            del self._copied[name]
        self._left = [each for each in sizes.items() if self._copied.get(each[0]) != each[1]]
        self._left.reverse()
        return sum(size - self._copied.get(name, 0) for name, size in self._left)

    @property
    def pass_done(self) -> bool:
        """Whether the target has, durably, everything that `plan` found."""
        return not self._left

    def step(self) -> int:
        """Copy one chunk, and return its size."""
        name, size = self._left[-1]
        position = self._copied.get(name, 0)
        data = self._read(name, min(CHUNK_BYTES, size - position), position)
        path = f"{self.target}/{name}"
        file = self._disk.open(path, create=True)
        try:
            if data:
                file.pwritev([data], position)
        finally:
            file.close()
        self._copied[name] = position + len(data)
        self.offset = names.prefix_offset(name) or self.offset
        if not data or position + len(data) >= size:
            sync_path(self._disk, path)
            self._left.pop()
        return len(data)

    def finish(self) -> None:
        """Copy all that is left. Nothing may write to the source."""
        self.plan(final=True)
        while self._left:
            self.step()
        self._disk.sync_dir(self.target)

    def _sizes(self, final: bool) -> dict[str, int]:
        sizes: dict[str, int] = {}
        try:
            for name in self._disk.list_dir(self._source):
                parsed = names.parse_file(name)
                grows = parsed is not None and parsed[1] in names.SEGMENT_SUFFIXES
                if name.startswith(names.KEY_RUN):
                    grows = not name.endswith(names.TEMPORARY)
                small = parsed is not None or name in (
                    names.LATE_RECORDS,
                    names.LEADER_EPOCHS,
                    names.PARTITION_METADATA,
                    names.TIER_STATE,
                )
                if grows or (final and small):
                    try:
                        sizes[name] = self._disk.file_size(f"{self._source}/{name}")
                    except FileNotFoundError:
                        continue
        except OSError as error:
            raise SourceFailed(str(error)) from error
        return sizes

    def _read(self, name: str, n: int, position: int) -> bytes:
        try:
            file = self._disk.open(f"{self._source}/{name}")
            try:
                return file.pread(n, position)
            finally:
                file.close()
        except FileNotFoundError:
            return b""  # the file was deleted, and the next pass removes its copy
        except OSError as error:
            raise SourceFailed(str(error)) from error


class LogMove:
    """The last stage of a move, which switches the log over to its copy.

    Calls `done(None)` when the log is in `target`. After an error, either the log is still in its
    old directory, or one of the directories is offline.
    """

    def __init__(
        self,
        manager: LogManager,
        log: Log,
        target: LogDirectory,
        copy: FileCopy,
        done: Callable[[BaseException | None], None],
    ) -> None:
        self._manager = manager
        self._log = log
        self._key = (log.topic, log.partition)
        replica = manager.replicas.owner(log)
        assert replica is not None, f"{log.path} is not open"
        self._replica = replica
        self._source = manager.homes[self._key]
        self._target = target
        self._copy = copy
        self._done = done
        self._replaced = log.files.replaced
        self._old_path = log.path
        self._path = f"{target.path}/{log.topic}-{log.partition}"

    def start(self) -> None:
        """Empty the source's journal, wait for other jobs on the log, and then pause the writer."""
        self._log.access.begin(Work.SWITCH)
        self._replica.hold()
        self._manager.writer.clear_journal(
            self._source.path, lambda _: self._when(lambda: not self._log.sync.held, self._pause)
        )

    def _when(self, ready: Callable[[], bool], then: Callable[[], None]) -> None:
        if ready() or self._log.offline is not None:
            then()
        else:
            self._manager.clock.call_later(POLL_MS, lambda: self._when(ready, then))

    def _pause(self) -> None:
        state = self._log.sync
        state.paused = True
        self._when(
            lambda: not (state.busy or state.storing or state.syncing or state.queued),
            self._copy_rest,
        )

    def _copy_rest(self) -> None:
        log = self._log
        if (
            log.offline is not None
            or not log.access.allows(Work.SWITCH)
            or log.files.replaced != self._replaced
        ):
            self._end(SourceFailed("the log changed"), held=False)
            return
        log.sync.busy = True  # so that producers are held back if this takes long
        self._run(self._copy.finish, self._target, self._checkpoint)

    def _checkpoint(self) -> None:
        self._target.partitions[self._key] = self._path
        self._manager.checkpoints.write_each(_CHECKPOINTS, self._name)

    def _name(self) -> None:
        if self._target.offline is not None or self._log.offline is not None:
            self._end(SourceFailed("a log directory is offline"))
            return
        self._run(self._rename(self._target, self._copy.target, self._path), None, self._switch)

    def _switch(self) -> None:
        log, key = self._log, self._key
        log.move_to(self._path, self._target.volume)
        self._replica.moved_to(self._target)
        del self._source.partitions[key]
        self._source.high_watermarks.pop(key, None)
        self._source.recovery_points.pop(key, None)
        self._source.log_starts.pop(key, None)
        if key in self._source.cleaner_points:
            self._target.cleaner_points[key] = self._source.cleaner_points.pop(key)
        self._when(lambda: not log.sync.syncing, self._retire)

    def _retire(self) -> None:
        manager, log, source = self._manager, self._log, self._source
        name = names.marked_name(*self._key, manager.random.bytes(16), names.DELETE_DIR)
        doomed = f"{source.path}/{name}"

        def retired() -> None:
            manager.remove_later(source, doomed, log.config.file_delete_delay_ms)
            self._end(None)

        self._run(self._rename(source, self._old_path, doomed), source, retired)

    def _rename(self, home: LogDirectory, path: str, to: str) -> Callable[[], None]:
        def job() -> None:
            rename_folder(home.disk, path, to)
            home.disk.sync_dir(home.path)

        return job

    def _run(
        self, job: Callable[[], None], home: LogDirectory | None, then: Callable[[], None]
    ) -> None:
        """Run `job` on the executor, and then `then`. If the job fails, `home` goes offline.

        With a `home` of None, both directories go offline. The copy may already have the
        partition's name then, so the original must not change any more either.
        """

        def ended(_: None, error: BaseException | None) -> None:
            if error is None:
                then()
                return
            if isinstance(error, OSError):
                self._manager.failed(home or self._target, error)
                if home is None:
                    self._manager.failed(self._source, error)
            self._end(error)

        self._manager.executor.submit(job, ended)

    def _end(self, error: BaseException | None, *, held: bool = True) -> None:
        log = self._log
        if self._replica.home is not self._target:
            self._target.partitions.pop(self._key, None)
        if held:
            log.sync.busy = False
        log.access.end(Work.SWITCH)
        self._manager.writer.resume(log)
        for waiting in self._replica.release():
            waiting(self._replica.log, None)
        self._done(error)
