"""An object store in a local folder. It needs no extra.

An object is written to a temporary file, synced, and only then given its name. After a crash it is
therefore either complete or absent. Temporary files are in `.partial/`, which is not a valid start
of a key.
"""

import contextlib
import errno
import os
import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial

from barnabas.host.files.calls import (
    native_path,
    open_descriptor,
    replace,
    sync_data,
    sync_directory,
    when_not_held,
)
from barnabas.ports import Buffer, ObjectInfo

PARTIAL = ".partial"
ABANDONED_AFTER_S = 24 * 3600
"""A temporary file that is unmodified for this long was left by a crash, and is deleted."""
_ATTEMPTS = 10


class FolderStore:
    """The `ports.ObjectStore` for one folder. The first write creates the folder."""

    def __init__(self, path: str, *, private: bool = False) -> None:
        self._url = os.path.abspath(path)
        self._root = native_path(self._url)
        self._mode = 0o700 if private else 0o777
        self._swept = False

    @property
    def url(self) -> str:
        return self._url

    def put(self, key: str, chunks: Iterable[Buffer]) -> None:
        self._write(key, chunks, replace)

    def create(self, key: str, data: Buffer) -> None:
        self._write(key, [data], os.link)

    def get(self, key: str, start: int = 0, length: int | None = None) -> bytes:
        with open(self._path(key), "rb", opener=open_descriptor) as file:
            left = max(os.fstat(file.fileno()).st_size - start, 0)
            file.seek(start)
            return file.read(left if length is None else min(length, left))

    def head(self, key: str) -> ObjectInfo:
        status = os.stat(self._path(key))
        return ObjectInfo(key, status.st_size, status.st_mtime_ns // 1_000_000)

    def list(self, folder: str = "") -> Iterator[ObjectInfo]:
        try:
            with os.scandir(self._path(folder) if folder else self._root) as scan:
                entries = [(entry.name, entry.is_dir()) for entry in scan]
        except FileNotFoundError:
            return
        for name, is_folder in entries:
            key = f"{folder}/{name}" if folder else name
            if not is_folder:
                with contextlib.suppress(FileNotFoundError):  # deleted since the scan
                    yield self.head(key)
            elif key != PARTIAL:
                yield from self.list(key)

    def delete(self, key: str) -> None:
        path = self._path(key)
        with contextlib.suppress(FileNotFoundError):
            when_not_held(lambda: os.unlink(path), path)
        # An earlier call may have removed the file, and then failed to sync.
        with contextlib.suppress(FileNotFoundError):
            sync_directory(os.path.dirname(path))
        # Remove parent folders that are now empty. `rmdir` fails at the first one that is not.
        with contextlib.suppress(OSError):
            while (path := os.path.dirname(path)) != self._root:
                os.rmdir(path)

    def _path(self, key: str) -> str:
        parts = key.split("/")
        if (
            parts[0] == PARTIAL
            or "\0" in key
            or any(part in ("", ".", "..") or os.path.basename(part) != part for part in parts)
        ):
            raise OSError(errno.EINVAL, f"{key!r} is not a valid object key")
        return os.path.join(self._root, *parts)

    def _write(
        self, key: str, chunks: Iterable[Buffer], publish: Callable[[str, str], None]
    ) -> None:
        path = self._path(key)
        temporary = os.path.join(self._partial_folder(), os.urandom(16).hex())
        try:
            opener = partial(open_descriptor, mode=self._mode & 0o666)
            with open(temporary, "xb", opener=opener) as file:
                file.writelines(chunks)
                file.flush()
                sync_data(file.fileno())
                _drop_from_cache(file.fileno())
            for attempts_left in reversed(range(_ATTEMPTS)):
                try:
                    _make_folders(os.path.dirname(path), self._mode)
                    publish(temporary, path)
                    break
                except FileNotFoundError:  # a concurrent delete removed the empty folder
                    if not attempts_left:
                        raise
            sync_directory(os.path.dirname(path))
        finally:
            with contextlib.suppress(FileNotFoundError):
                os.unlink(temporary)

    def _partial_folder(self) -> str:
        """The folder for temporary files. The first call also deletes abandoned files in it."""
        folder = os.path.join(self._root, PARTIAL)
        _make_folders(folder, self._mode)
        if not self._swept:
            self._swept = True
            for name in os.listdir(folder):
                with contextlib.suppress(FileNotFoundError):
                    path = os.path.join(folder, name)
                    if os.stat(path).st_mtime < time.time() - ABANDONED_AFTER_S:
                        os.unlink(path)
        return folder


def _drop_from_cache(descriptor: int) -> None:
    """Evict a written object from the page cache.

    Objects are rarely read, and would push a broker's logs out of the cache.
    """
    if hasattr(os, "posix_fadvise"):
        with contextlib.suppress(OSError):
            os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)


def _make_folders(path: str, mode: int) -> None:
    """Create a folder and its parents, durably."""
    if os.path.isdir(path):
        return
    if os.path.exists(path) and not os.path.isdir(path):
        raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), path)
    _make_folders(os.path.dirname(path), mode)
    with contextlib.suppress(FileExistsError):
        os.mkdir(path, mode)
    sync_directory(os.path.dirname(path))
