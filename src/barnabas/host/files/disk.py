"""The `ports.Disk` of a real machine: operations on paths and directories."""

import errno
import os
import stat
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import cast

from barnabas.host.files.calls import (
    SHARING_VIOLATION,
    native_path,
    open_descriptor,
    replace,
    sync_directory,
    volume_size,
    when_not_held,
)
from barnabas.host.files.file import HostFile, ScratchPool
from barnabas.host.files.locks import lock_file
from barnabas.host.files.sync import GroupSync, sync_directories
from barnabas.ports import WINDOWS_DEVICES, File

FILE_MODE = 0o644
"""The permissions of new files. Kafka's files get the same under the usual umask."""
FS_IOC_GETVERSION = 0x8008_7601


def _mode(path: str) -> int:
    try:
        return os.stat(native_path(path)).st_mode
    except FileNotFoundError, NotADirectoryError:
        return 0


def exists(path: str) -> bool:
    """Whether `path` exists. Raises `OSError` if that can't be determined.

    `os.path.exists` would return False when the disk fails or a directory is not accessible.
    """
    return _mode(path) != 0


class HostDisk:
    """The machine's file systems, with the operating system's own rules for open files.

    Use `open_disk` to get one that follows the rules of `ports.Disk` on Windows too. Any thread may
    call the methods.
    """

    __slots__ = ("_group_sync", "_scratch")

    reserved_names = WINDOWS_DEVICES if sys.platform == "win32" else frozenset[str]()
    flushes_drive = sys.platform == "darwin"

    def __init__(self, *, sync_threads: int = 4) -> None:
        self._scratch = ScratchPool()
        self._group_sync = GroupSync(sync_threads)

    def open(self, path: str, *, create: bool = False) -> HostFile:
        """Open for reading and writing; `create` makes an empty file when it is absent.

        Raises FileNotFoundError, IsADirectoryError, PermissionError or another OSError.
        """
        flags = os.O_RDWR | (os.O_CREAT if create else 0)
        fd = when_not_held(
            lambda: open_descriptor(path, flags, FILE_MODE), path, (SHARING_VIOLATION,)
        )
        return HostFile(fd, path, self._scratch)

    def exists(self, path: str) -> bool:
        """Whether a file or directory exists at `path`."""
        return exists(path)

    def is_dir(self, path: str) -> bool:
        """Whether `path` is a directory."""
        return stat.S_ISDIR(_mode(path))

    def list_dir(self, path: str) -> list[str]:
        """Names in a directory, sorted."""
        return sorted(os.listdir(native_path(path)))

    def make_dirs(self, path: str) -> None:
        """Create a directory and its parents. Does nothing if it exists.

        Raises `FileExistsError` if the file system ignores case and has a directory whose name
        differs only in case. That directory belongs to another topic or store.
        """
        parent, name = os.path.split(path := native_path(path))
        try:
            os.makedirs(path)
        except FileExistsError:
            if not os.path.isdir(path):
                raise
            if os.path.exists(os.path.join(parent, name.swapcase())):
                names = os.listdir(parent or ".")
                if name not in names and name.lower() in map(str.lower, names):
                    text = "This file system ignores case, and has the name in another spelling"
                    raise FileExistsError(errno.EEXIST, text, path) from None

    def rename(self, source: str, target: str) -> None:
        """Rename atomically, replacing `target`. Durable only after `sync_dir` of the parent."""
        replace(source, target)

    def unlink(self, path: str) -> None:
        """Remove a file. Does nothing if it doesn't exist."""
        try:
            when_not_held(lambda: os.unlink(native_path(path)), path)
        except FileNotFoundError:
            return

    def remove_tree(self, path: str) -> None:
        """Remove a directory and everything in it. Does nothing if it doesn't exist."""
        # Imported late: with its archive modules, it would add 4 ms to every start.
        import shutil

        try:
            when_not_held(lambda: shutil.rmtree(native_path(path)), path)
        except FileNotFoundError:
            if os.path.lexists(native_path(path)):
                # A file inside was deleted concurrently. Remove the rest.
                shutil.rmtree(native_path(path), ignore_errors=True)

    def sync_dir(self, path: str) -> None:
        """Make the directory's entries durable. This does not sync the contents of its files."""
        sync_directory(path)

    def sync_dirs(self, paths: Sequence[str]) -> None:
        """`sync_dir` for all `paths`, as one round."""
        sync_directories(paths)

    def sync_files(self, files: Sequence[File]) -> None:
        """Make the contents of `files` durable. They must have been opened by this disk.

        Raises the first `OSError`; see `GroupSync.sync`. A file whose sync failed can never be
        synced again.
        """
        if files:
            self._group_sync.sync(cast(Sequence[HostFile], files))

    def file_size(self, path: str) -> int:
        """Length of a file in bytes."""
        return os.stat(native_path(path)).st_size

    def modified_ms(self, path: str) -> int:
        """Last modification time, milliseconds since the epoch."""
        return os.stat(native_path(path)).st_mtime_ns // 1_000_000

    def set_modified_ms(self, path: str, when_ms: int) -> None:
        """Set the last modification time; the access time becomes the same."""
        os.utime(native_path(path), ns=(when_ms * 1_000_000, when_ms * 1_000_000))

    def lock(self, path: str) -> Callable[[], None]:
        """Lock `path`, creating it if needed, and return the release function. See `lock_file`."""
        return lock_file(path)

    def file_id(self, path: str) -> tuple[int, int]:
        """The (device, inode) of a file. A hard link has the same id, and a copy has another."""
        status = os.stat(native_path(path))
        # ReFS has 128-bit file ids.
        return status.st_dev, status.st_ino % 2**64

    def inode_generation(self, path: str) -> int:
        """A number that distinguishes files that reuse an inode. 0 if the file system has none."""
        if sys.platform == "linux":
            import fcntl

            with open(path, "rb") as file, suppress(OSError):
                return int.from_bytes(fcntl.ioctl(file, FS_IOC_GETVERSION, bytes(8)), "little")
        return 0

    def changed_ns(self, path: str) -> int:
        """A file's ctime in nanoseconds, which copying never preserves. 0 if there is none."""
        status = os.stat(native_path(path))
        # On Windows, ctime is the creation time, which copying tools do preserve.
        return 0 if sys.platform == "win32" else status.st_ctime_ns

    def usage(self, path: str) -> tuple[int, int]:
        """(total, usable) bytes of the volume that holds `path`."""
        return volume_size(path)

    def free_inodes(self, path: str) -> int:
        """How many more files fit on the volume of the directory `path`. -1 if unlimited."""
        if sys.platform == "win32":
            return -1
        descriptor = os.open(path, os.O_RDONLY)
        try:
            volume = os.fstatvfs(descriptor)
        finally:
            os.close(descriptor)
        return volume.f_favail if volume.f_files else -1

    def close(self) -> None:
        """End the sync threads; idempotent. Files and locks stay open."""
        self._group_sync.close()


def open_disk(*, sync_threads: int = 4) -> HostDisk:
    """Open this machine's `ports.Disk`. Close it after use."""
    disk = HostDisk(sync_threads=sync_threads)
    if sys.platform == "win32":
        from barnabas.host.files.reopening import ReopeningDisk

        return cast(HostDisk, ReopeningDisk(disk))
    return disk
