"""Makes a disk call that lacks a resource wait for it, instead of failing the log directory.

Running out of space, descriptors or memory does not mean that the disk is broken. A node reaches
its files through `PatientDisk`, so these rules apply everywhere:

* In a job on the executor, the call is repeated until it succeeds. The rest of the node sees only a
  slow disk, and no job has to undo half of its work.
* The event loop must not wait, so there the call raises `Exhausted`. A write then moves to the
  executor, a request gets a retriable error, and periodic work is left for its next run.
* A sync is never repeated, whatever its error, because the kernel may have dropped the pages.

`Shortages` logs which resource is missing, and notifies listeners that can free some or refuse new
work.
"""

import errno
from collections.abc import Callable, Container, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple, TypeVar, cast

from barnabas.ports import Clock, Disk, Executor, File, Machine, Network, Random, Timer
from barnabas.server.datapath.log.patient_file import PatientFile
from barnabas.server.log.errors import DESCRIPTORS, Exhausted, ReadFailed
from barnabas.telemetry import get_logger

logger = get_logger("barnabas.server")

T = TypeVar("T")

SPACE: Final = "disk space"
INODES: Final = "inodes"
NO_INODES: Final = "Too few inodes are left for new partitions"
QUOTA: Final = "disk quota"
FILE_SIZE: Final = "allowed file size (ulimit -f)"
#: On Windows a file cannot be renamed or removed while another program has it open.
HELD_FILE: Final = "access to a file that another program holds"
RESOURCES: Final = {
    errno.EMFILE: "file descriptors (ulimit -n)",
    errno.ENFILE: "the system's file descriptors (fs.file-max)",
    errno.ENOMEM: "memory",
    errno.ENOBUFS: "kernel buffers",
    errno.ENOSPC: SPACE,
    errno.EDQUOT: QUOTA,
    errno.EFBIG: FILE_SIZE,
    errno.EBUSY: HELD_FILE,
}
_OF_A_VOLUME: Final = frozenset({SPACE, INODES, QUOTA, FILE_SIZE})

RETRY_MS: Final = 100
#: Writes are refused once a job has waited this long. Closing idle files often helps sooner.
REFUSE_AFTER_MS: Final = 300
#: A job that has not reported a failure for this long is assumed to have stopped waiting.
WAITING_MS: Final = 500
#: A shortage is over after this long without a failure. That is longer than the pauses between runs
#: of periodic work.
QUIET_MS: Final = 6_000


def lacking(error: BaseException | None) -> str:
    """The resource whose lack explains `error`; empty if there is none."""
    if isinstance(error, MemoryError):
        return RESOURCES[errno.ENOMEM]
    return RESOURCES.get(error.errno or 0, "") if isinstance(error, OSError) else ""


class Shortage(NamedTuple):
    """A resource that is missing, and the last call that has failed for it."""

    resource: str
    error: OSError

    def concerns(self, directory: str) -> bool:
        """Whether the files of a log directory depend on the resource."""
        if self.resource in _OF_A_VOLUME:
            return f"{self.error.filename}/".startswith(f"{directory}/")
        return self.resource != HELD_FILE


class Shortages:
    """Tracks the resources that a node has run out of.

    Only `endure` may be called off the event loop.
    """

    def __init__(self, clock: Clock, executor: Executor, disk: Disk) -> None:
        self._clock = clock
        self._executor = executor
        #: The disk without retries, for work that must fail instead of waiting.
        self.bare_disk = disk
        #: Called for each failed call. A waiting job causes at most one call every `RETRY_MS`.
        self.listeners: list[Callable[[Shortage], None]] = []
        #: The current shortages by resource, each with the time of its last failure.
        self._current: dict[str, tuple[Shortage, int]] = {}
        #: The shortages that jobs wait for, by resource and file, each with its last report's time.
        self._awaited: dict[tuple[str, str], tuple[Shortage, int]] = {}
        self._timer: Timer | None = None
        self._given_up = False

    @property
    def current(self) -> list[Shortage]:
        """The shortages that are not over."""
        return [shortage for shortage, _ in self._current.values()]

    @property
    def awaited(self) -> list[Shortage]:
        """The shortages for which a job has been waiting for `REFUSE_AFTER_MS`."""
        horizon_ms = self._clock.monotonic_ms() - WAITING_MS
        return [shortage for shortage, at_ms in self._awaited.values() if at_ms >= horizon_ms]

    def give_up(self) -> None:
        """Make all calls fail instead of waiting from now on, because the node is stopping."""
        self._given_up = True
        if self._timer is not None:
            self._timer.cancel()

    def endure(
        self,
        error: OSError,
        path: str,
        again: Callable[[], T],
        passing: Container[int] = RESOURCES,
        *,
        reading: bool = False,
    ) -> T:
        """Retry a call on `path` that raised `error`, for as long as its errno is in `passing`.

        `again` repeats the call, and its result is returned. Raises `Exhausted` if the caller
        cannot wait, because it is not a job on the executor or the node is stopping. Any other
        error is raised with the file's name added. With `reading`, a device error is raised as
        `ReadFailed`.
        """
        waited_ms = 0
        while error.errno is not None and error.errno in passing:
            error.filename = error.filename or path
            shortage = Shortage(self._resource(error), error)
            note = partial(self._note, shortage, waited_ms)
            if self._given_up or not self._executor.pause(RETRY_MS, note):
                note()
                raise Exhausted(error.errno, error.strerror, error.filename) from error
            waited_ms += RETRY_MS
            try:
                return again()
            except OSError as next_error:
                error = next_error
        if error.errno is not None:
            error.filename = error.filename or path
            # Two kinds of error do not become `ReadFailed`. A subclass of `OSError` means that the
            # file is missing or forbidden, and EROFS means that earlier writes have failed.
            if reading and type(error) is OSError and error.errno != errno.EROFS:
                raise ReadFailed(error.errno, error.strerror, error.filename) from error
        try:
            raise error
        finally:
            del error  # its traceback refers to this frame, and so to every caller's

    def note(self, error: OSError) -> None:
        """Record a lack of resources in a call that was not made through `PatientDisk`."""
        self._note(Shortage(self._resource(error), error), 0)

    def _resource(self, error: OSError) -> str:
        """Name the missing resource. ENOSPC can mean a lack of either space or inodes."""
        if error.errno == errno.ENOSPC:
            with suppress(OSError):
                directory = str(error.filename).rpartition("/")[0]
                if error.strerror == NO_INODES or not self.bare_disk.free_inodes(directory):
                    return INODES
        return lacking(error)

    def _note(self, shortage: Shortage, waited_ms: int) -> None:
        if self._given_up:
            return
        resource, now_ms = shortage.resource, self._clock.monotonic_ms()
        if resource not in self._current:
            text = (
                "the node is out of %s: %s. Work that needs it waits or is refused until it is back"
            )
            logger.error(text, resource, shortage.error)
        self._current[resource] = shortage, now_ms
        if waited_ms >= REFUSE_AFTER_MS:
            self._awaited[resource, shortage.error.filename] = shortage, now_ms
        if self._timer is None:
            self._timer = self._clock.call_later(QUIET_MS, self._end_quiet_ones)
        for listener in self.listeners:
            listener(shortage)

    def _end_quiet_ones(self) -> None:
        horizon_ms = self._clock.monotonic_ms() - QUIET_MS
        self._awaited = {key: each for key, each in self._awaited.items() if each[1] > horizon_ms}
        for resource in [key for key, (_, at_ms) in self._current.items() if at_ms <= horizon_ms]:
            del self._current[resource]
            logger.info("nothing waits for %s any more", resource)
        self._timer = None
        if self._current:
            oldest_ms = min(at_ms for _, at_ms in self._current.values())
            self._timer = self._clock.call_later(oldest_ms - horizon_ms, self._end_quiet_ones)


class PatientDisk:
    """A `ports.Disk` whose calls wait for missing resources. Each of its errors names the file."""

    def __init__(self, shortages: Shortages) -> None:
        self._disk = shortages.bare_disk
        self._endure = shortages.endure
        self.reserved_names = self._disk.reserved_names
        self.flushes_drive = self._disk.flushes_drive

    def _call(self, path: str, call: Callable[[], T], passing: Container[int] = RESOURCES) -> T:
        try:
            return call()
        except OSError as error:
            return self._endure(error, path, call, passing)

    def _read(self, path: str, call: Callable[[], T]) -> T:
        try:
            return call()
        except OSError as error:
            return self._endure(error, path, call, reading=True)

    def exists(self, path: str) -> bool:
        """Whether a file or directory exists at `path`."""
        return self._read(path, lambda: self._disk.exists(path))

    def is_dir(self, path: str) -> bool:
        """Whether `path` is a directory."""
        return self._read(path, lambda: self._disk.is_dir(path))

    def list_dir(self, path: str) -> list[str]:
        """The names in a directory, sorted."""
        return self._read(path, lambda: self._disk.list_dir(path))

    def make_dirs(self, path: str) -> None:
        """Create a directory and its parents."""
        self._call(path, lambda: self._disk.make_dirs(path))

    def unlink(self, path: str) -> None:
        """Remove a file, if it exists."""
        self._call(path, lambda: self._disk.unlink(path))

    def remove_tree(self, path: str) -> None:
        """Remove a directory and its contents, if it exists."""
        self._call(path, lambda: self._disk.remove_tree(path))

    def file_size(self, path: str) -> int:
        """The length of a file in bytes."""
        return self._read(path, lambda: self._disk.file_size(path))

    def modified_ms(self, path: str) -> int:
        """A file's modification time."""
        return self._read(path, lambda: self._disk.modified_ms(path))

    def set_modified_ms(self, path: str, when_ms: int) -> None:
        """Set a file's modification time."""
        self._call(path, lambda: self._disk.set_modified_ms(path, when_ms))

    def lock(self, path: str) -> Callable[[], None]:
        """Lock a file, and return the function that releases the lock."""
        return self._call(path, lambda: self._disk.lock(path))

    def file_id(self, path: str) -> tuple[int, int]:
        """A file's (device, inode)."""
        return self._call(path, lambda: self._disk.file_id(path))

    def inode_generation(self, path: str) -> int:
        """A number that differs between files that have had the same inode, or 0."""
        return self._call(path, lambda: self._disk.inode_generation(path))

    def changed_ns(self, path: str) -> int:
        """A file's ctime."""
        return self._call(path, lambda: self._disk.changed_ns(path))

    def usage(self, path: str) -> tuple[int, int]:
        """The (total, usable) bytes of the volume that holds `path`."""
        return self._call(path, lambda: self._disk.usage(path))

    def free_inodes(self, path: str) -> int:
        """How many more files the volume can hold, or -1 if it has no limit."""
        return self._call(path, lambda: self._disk.free_inodes(path))

    def rename(self, source: str, target: str) -> None:
        """Rename atomically, replacing `target`."""
        self._call(source, lambda: self._disk.rename(source, target))

    def open(self, path: str, *, create: bool = False) -> File:
        """Open a file whose calls wait for missing resources too."""
        call = partial(self._disk.open, path, create=create)
        file = self._call(path, call) if create else self._read(path, call)
        return PatientFile(file, self._endure)

    def sync_dir(self, path: str) -> None:
        """Sync a directory. Only a lack of descriptors is retried.

        That error comes from opening the directory, so the sync itself has not been tried.
        """
        self._call(path, lambda: self._disk.sync_dir(path), DESCRIPTORS)

    def sync_dirs(self, paths: Sequence[str]) -> None:
        """Sync directories, and retry as `sync_dir` does."""
        self._call(paths[0] if paths else "", lambda: self._disk.sync_dirs(paths), DESCRIPTORS)

    def sync_files(self, files: Sequence[File]) -> None:
        """Sync files. Only a lack of descriptors is retried, as Windows may have to reopen one."""
        bare = [each.bare for each in cast("Sequence[PatientFile]", files)]
        self._call(files[0].path if files else "", lambda: self._disk.sync_files(bare), DESCRIPTORS)


class PatientPorts(NamedTuple):
    """`ports.Ports` with a `PatientDisk`."""

    clock: Clock
    random: Random
    executor: Executor
    disk: Disk
    network: Network
    machine: Machine
