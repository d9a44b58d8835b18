"""Caches recently read parts of offset indexes, because sequential readers need the next entries.

A fetch response should end at a batch boundary. Without the cache, finding one takes two or three
reads of the index, and each read costs as much as all the other work for that partition. A *window*
is the cached part of one index.
"""

from typing import Final

from barnabas.ports import File
from barnabas.server.log import offset_index
from barnabas.server.log.errors import WouldBlock
from barnabas.server.log.lookup import WHOLE, pread_nowait

WINDOW_BYTES: Final = 1000 * offset_index.WIDTH
"""The size of a window. It covers four megabytes of a log, or a gigabyte if the batches are large.

It is kept small because `HostFile.pread_nowait` makes an extra check of the page cache before a
larger read.
"""
WINDOWS_MAX: Final = 128
"""The most windows that a node keeps for all its logs. They take a megabyte."""


class _Window:
    """Consecutive entries of the index `file`, which end at its byte `stop`."""

    __slots__ = ("data", "file", "first", "last", "stop")

    def __init__(self, file: File, data: bytes, start: int) -> None:
        self.file = file
        self.data = data
        self.stop = start + len(data)
        #: The log positions in the first and the last entry. `first` is 0 for a window at the start
        #: of the index, which also serves the positions before its first entry.
        self.first = offset_index.position_at(data, 0) if start else 0
        self.last = offset_index.position_at(data, len(data) - offset_index.WIDTH)


class IndexWindows:
    """The cached windows of a node, at most one for each index. Used on the event loop only.

    A window cannot go stale, because written entries never change while their file is open. Code
    that truncates or replaces an index first drops it from the file pool (`Segment.forget`).
    """

    __slots__ = ("_windows",)

    def __init__(self) -> None:
        self._windows: dict[str, _Window] = {}

    def __len__(self) -> int:
        return len(self._windows)

    def position(self, index: File, nbytes: int, target: int) -> int:
        """The highest indexed log position at or below `target`, or 0 if there is none.

        `nbytes` is the size of the index. Raises `WouldBlock` and `OSError`.
        """
        if nbytes < offset_index.WIDTH:
            return 0
        window = self._windows.get(index.path)
        if (
            window is None
            or window.file is not index
            or target < window.first
            or (target >= window.last and window.stop < nbytes)
        ):
            window = self._load(index, nbytes, target)
        return offset_index.position_in(window.data, target)

    def _load(self, index: File, nbytes: int, target: int) -> _Window:
        windows = self._windows
        start = offset_index.entry_before(index, nbytes, target, pread_nowait)
        data = index.pread_nowait(min(WINDOW_BYTES, nbytes - start), start)
        # The page cache lacks part of the window, but may still have the page with the entry.
        if data is None:
            data = pread_nowait(index, min(WHOLE + offset_index.WIDTH, nbytes - start), start)
        if len(data) < offset_index.WIDTH:
            raise WouldBlock  # the file is truncated: the full lookup reports that
        windows.pop(index.path, None)
        if len(windows) >= WINDOWS_MAX:
            del windows[next(iter(windows))]
        windows[index.path] = window = _Window(index, data, start)
        return window
