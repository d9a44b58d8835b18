"""`FilePool`: a bounded cache of open files. Used on the event loop only.

A file is *pinned* while a job on the executor uses it. A pinned file is never closed, because its
descriptor could be given to another file in the middle of a read.
"""

from collections.abc import Iterable
from itertools import islice
from typing import Final

from barnabas.ports import Disk, File
from barnabas.server.log.errors import Exhausted
from barnabas.server.log.index_windows import IndexWindows

DEFAULT_LIMIT: Final = 512
MIN_LIMIT: Final = 16
"""The smallest limit of a pool. One operation uses up to four files without pinning them, and they
must all stay open.
"""


class FilePool:
    """Keeps files open by path. Above `limit`, it closes the least recently used unpinned ones."""

    def __init__(self, disk: Disk, limit: int = DEFAULT_LIMIT) -> None:
        self.disk = disk
        self.limit = max(limit, MIN_LIMIT)
        self.windows = IndexWindows()
        """Caches recently read parts of the open offset indexes."""
        self._files: dict[str, File] = {}  # least recently used first
        self._pins: dict[str, int] = {}
        self._doomed: dict[str, list[File]] = {}  # dropped while pinned

    def get(self, path: str, *, create: bool = False) -> File:
        """The open file of `path`, opened when needed. Raises `OSError`."""
        files = self._files
        file = files.pop(path, None)
        if file is None:
            if len(files) >= self.limit:
                # Close a tenth of the pool at a time, so that a large working set does not cause a
                # scan of the pool for every file it opens.
                self._evict(max(1, self.limit // 10))
            try:
                file = self.disk.open(path, create=create)
            except Exhausted:
                self.shed()
                file = self.disk.open(path, create=create)
        files[path] = file
        return file

    def pin(self, path: str, *, create: bool = False) -> File:
        """Like `get`, and keeps the file open until `unpin`."""
        file = self.get(path, create=create)
        self._pins[path] = self._pins.get(path, 0) + 1
        return file

    def unpin(self, paths: Iterable[str]) -> None:
        """Undo one `pin` of each of these paths."""
        pins = self._pins
        for path in paths:
            left = pins[path] - 1
            if left:
                pins[path] = left
                continue
            del pins[path]
            for doomed in self._doomed.pop(path, ()):
                doomed.close()

    def drop(self, path: str) -> None:
        """Forget a file that is renamed or removed. It is closed now, or at its last `unpin`."""
        file = self._files.pop(path, None)
        if file is None:
            return
        if path in self._pins:
            self._doomed.setdefault(path, []).append(file)
        else:
            file.close()

    def shed(self) -> None:
        """Close the files that nothing uses, because descriptors have run out."""
        self._evict(len(self._files))

    def close(self) -> None:
        """Close all files, pinned ones at their last `unpin`. The pool can be used again."""
        for path in list(self._files):
            self.drop(path)

    def __len__(self) -> int:
        return len(self._files)

    def _evict(self, count: int) -> None:
        pins = self._pins
        # Keep the newest files: the current operation still uses them.
        oldest = islice(self._files, max(0, len(self._files) - MIN_LIMIT // 2))
        victims = [path for path in oldest if path not in pins]
        for path in victims[:count]:
            self._files.pop(path).close()
