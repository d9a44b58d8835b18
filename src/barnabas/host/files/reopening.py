"""Lets open files be renamed and deleted on a disk that forbids it, as Windows does.

The log relies on the POSIX rule that an open file stays usable whatever happens to its name. For
example, a fetch may be reading a segment while retention deletes it, or while its topic's directory
is renamed. Windows refuses to rename a directory that contains an open file, and to replace an open
file. It also keeps the name of a deleted file until the file is closed. Apache Kafka takes its log
directory offline when that happens.

`ReopeningDisk` tracks every file that it has opened, and keeps one invariant: a path is never
changed while a file at or below it is open. To change a path, it waits for the running calls on
those files, closes the files, and makes the change. Each file is reopened under its new name when
it is next used. A sync through the new handle also covers the writes through the old one, because
both Windows and POSIX systems cache by file.

A file that is deleted or replaced while in use becomes an *orphan*. It is kept under a name that
`list_dir` hides, and is deleted when it is closed. Orphans that a crash leaves behind are deleted
when their directory is next listed.
"""

import errno
import os
import re
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import count
from typing import Final, cast

from barnabas.ports import Buffer, Disk, File

_ORPHAN: Final = re.compile(r"barnabas-orphan-\d+\.deleted")
"""The name of an orphan.

Kafka deletes a file with this name in a partition's directory, and ignores it in a log directory.
"""
_COPY_BYTES: Final = 1 << 20


def _key(path: str) -> str:
    return os.path.normpath(path).replace(os.sep, "/")


class _Held:
    """The base class of objects that keep a file open: `ReopeningFile` and `_Lock`."""

    def __init__(self, name: str) -> None:
        self.name = name
        """The file's current path, normalised by `_key`."""
        self.busy = threading.RLock()
        """The lock that is held during each call on the file, and while its name changes."""

    def suspend(self) -> None:
        """Close the file, because its name is about to change."""
        raise NotImplementedError

    def resume(self) -> None:
        """Called after the attempt to change the name, when `name` is up to date."""


class ReopeningFile(_Held):
    """A `ports.File` that reopens itself after a rename. Calls on it run one at a time."""

    def __init__(self, disk: ReopeningDisk, path: str, file: File) -> None:
        super().__init__(_key(path))
        self.path = path
        self._disk = disk
        self._file: File | None = file
        self._closed = False
        self._failed: OSError | None = None

    def suspend(self) -> None:
        """See `_Held.suspend`."""
        file, self._file = self._file, None
        if file is not None:
            file.close()

    def opened(self) -> File:
        """Return the underlying file, reopening it if necessary. The caller must hold `busy`."""
        if self._closed:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF), self.path)
        if self._file is None:
            self._file = self._disk.inner.open(self.name)
        return self._file

    def size(self) -> int:
        """See `ports.File`."""
        with self.busy:
            return self.opened().size()

    def pread(self, n: int, position: int) -> bytes:
        """See `ports.File`."""
        with self.busy:
            return self.opened().pread(n, position)

    def pread_nowait(self, n: int, position: int) -> None:
        """Always None, because Windows can't report whether a read would wait for the disk."""

    def span_nowait(self, n: int, position: int) -> None:
        """Always None, because a span would keep the file open without the disk tracking it."""

    def pwritev(self, buffers: Sequence[Buffer], position: int) -> int:
        """See `ports.File`."""
        with self.busy:
            return self.opened().pwritev(buffers, position)

    def truncate(self, size: int) -> None:
        """See `ports.File`."""
        with self.busy:
            self.opened().truncate(size)

    def sync(self) -> None:
        """See `ports.File`. A failure is remembered here, since a reopened file would forget it."""
        with self.busy:
            if self._failed is not None:
                raise OSError(self._failed.errno, "an earlier sync of this file failed", self.path)
            file = self.opened()
            try:
                file.sync()
            except OSError as error:
                self._failed = error
                raise

    def close(self) -> None:
        """See `ports.File`."""
        with self.busy:
            self._closed = True
            self.suspend()
        self._disk.forget(self)


class _Lock(_Held):
    """A file lock that is released during a rename, and taken again under the new name."""

    def __init__(self, disk: Disk, path: str) -> None:
        super().__init__(_key(path))
        self._disk = disk
        self._release: Callable[[], None] | None = disk.lock(path)

    def suspend(self) -> None:
        release, self._release = self._release, None
        if release is not None:
            release()

    def resume(self) -> None:
        self._release = self._disk.lock(self.name)


class ReopeningDisk:
    """A `ports.Disk` that provides POSIX rules for open files, even if `inner` has Windows'."""

    def __init__(self, inner: Disk) -> None:
        self.inner = inner
        self._names = threading.RLock()
        """The lock that is held while a file is opened or forgotten, and while a name changes.

        Lock order: take this lock before the `busy` lock of any file.
        """
        self._held: dict[_Held, None] = {}
        self._orphan_numbers = count()
        self.reserved_names = inner.reserved_names
        self.exists, self.is_dir, self.make_dirs = inner.exists, inner.is_dir, inner.make_dirs
        self.sync_dir, self.file_size, self.usage = inner.sync_dir, inner.file_size, inner.usage
        self.modified_ms, self.set_modified_ms = inner.modified_ms, inner.set_modified_ms
        self.file_id, self.changed_ns = inner.file_id, inner.changed_ns
        self.sync_dirs, self.flushes_drive = inner.sync_dirs, inner.flushes_drive
        self.inode_generation, self.free_inodes = inner.inode_generation, inner.free_inodes

    def open(self, path: str, *, create: bool = False) -> ReopeningFile:
        """See `ports.Disk`."""
        with self._names:
            file = ReopeningFile(self, path, self.inner.open(path, create=create))
            self._held[file] = None
            return file

    def lock(self, path: str) -> Callable[[], None]:
        """See `ports.Disk`."""
        with self._names:
            lock = _Lock(self.inner, path)
            self._held[lock] = None

        def release() -> None:
            with self._names:
                lock.suspend()
                self.forget(lock)

        return release

    def forget(self, closed: _Held) -> None:
        """Stop tracking a file that its user has closed. Deletes an orphan that is now unused."""
        with self._names:
            if closed in self._held:
                del self._held[closed]
                if _ORPHAN.fullmatch(closed.name.rpartition("/")[2]):
                    self._delete_if_unused(closed.name)

    def list_dir(self, path: str) -> list[str]:
        """See `ports.Disk`."""
        names = []
        for name in self.inner.list_dir(path):
            if _ORPHAN.fullmatch(name):
                with self._names:
                    # Delete orphans only if we hold a file lock, such as a log directory's `.lock`.
                    # Otherwise another process may own the directory, and be using the orphan.
                    if any(isinstance(each, _Lock) for each in self._held):
                        self._delete_if_unused(f"{path}/{name}")
            else:
                names.append(name)
        return names

    def sync_files(self, files: Sequence[File]) -> None:
        """See `ports.Disk`."""
        first_error: OSError | None = None
        for file in files:
            try:
                file.sync()
            except OSError as error:
                first_error = first_error or error
        if first_error is not None:
            raise first_error

    def rename(self, source: str, target: str) -> None:
        """See `ports.Disk`."""
        with self._names:
            if _key(source) == _key(target) or not self.inner.exists(source):
                self.inner.rename(source, target)
                return
            if replaced := self._at(target):
                # The open target is copied, not moved. If it were moved, a crash before the rename
                # would leave no file under its name.
                self._copy_to_orphan(replaced)
            with self._suspended(self._at(source, below=True)) as moved:
                self.inner.rename(source, target)
                for each in moved:
                    each.name = _key(target) + each.name[len(_key(source)) :]

    def unlink(self, path: str) -> None:
        """See `ports.Disk`."""
        with self._names:
            if self._at(path):
                self.rename(path, self._new_orphan(beside=path))
            else:
                self.inner.unlink(path)

    def remove_tree(self, path: str) -> None:
        """See `ports.Disk`."""
        with self._names:
            if self.inner.is_dir(path):
                for name in dict.fromkeys(each.name for each in self._at(path, below=True)):
                    self.rename(name, self._new_orphan(beside=path))
        # This may take long, so it runs outside `_names`, and other files can be opened meanwhile.
        self.inner.remove_tree(path)

    def _at(self, path: str, *, below: bool = False) -> list[_Held]:
        name = _key(path)
        inside = f"{name}/"
        return [
            each
            for each in self._held
            if each.name == name or (below and each.name.startswith(inside))
        ]

    @contextmanager
    def _suspended(self, held: list[_Held]) -> Iterator[list[_Held]]:
        with ExitStack() as stack:
            for each in held:
                stack.enter_context(each.busy)
                each.suspend()
                stack.callback(each.resume)
            yield held

    def _new_orphan(self, beside: str) -> str:
        folder, slash, _ = _key(beside).rpartition("/")
        names = (f"{folder}{slash}barnabas-orphan-{n}.deleted" for n in self._orphan_numbers)
        return next(name for name in names if not self.inner.exists(name))

    def _copy_to_orphan(self, users: list[_Held]) -> None:
        orphan = self._new_orphan(beside=users[0].name)
        with self._suspended(users), ExitStack() as stack:
            stack.callback((source := self.inner.open(users[0].name)).close)
            stack.callback((copy := self.inner.open(orphan, create=True)).close)
            for position in range(0, source.size(), _COPY_BYTES):
                copy.pwritev([source.pread(_COPY_BYTES, position)], position)
            for each in users:
                each.name = orphan

    def _delete_if_unused(self, orphan: str) -> None:
        if not self._at(orphan):
            with suppress(OSError):  # the next listing tries again
                self.inner.unlink(orphan)

    def close(self) -> None:
        """Close `inner`, which must have a `close` method."""
        cast("ReopeningDisk", self.inner).close()
