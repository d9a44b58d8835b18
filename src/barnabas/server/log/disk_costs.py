"""`DiskCosts`: how long background syncs will take on one disk, measured from the node's own syncs.

Background work uses it to take short turns, and the journal to decide how long a file must last.

A rented volume limits bytes and operations separately, and a sync takes as long as the tighter limit
demands. Syncs of the journal and of segments queue behind each other, so none of them says much by
itself. They are added up over a *window* of the disk's busy time instead.

A window proves that neither cost is above its time divided by the count. So any window can lower a
cost. It raises one only if that cost was the limit: the bytes if each file had many, and the files
if the bytes don't explain the time.
"""

from collections import deque
from dataclasses import dataclass
from math import inf
from typing import Final

LEAST_BYTE_NS: Final = 1.0
LEAST_FILE_NS: Final = 400_000.0
"""The initial and lowest costs: those of a fast local disk. Below them, the CPU is the limit."""
WINDOW_NS: Final = 400_000_000
WINDOWS: Final = 9
"""A cost is a median over this many windows, which ignores bursts and other programs' short loads."""
MOST_FILE_NS: Final = 25_000_000.0
"""The cap on the cost of a file. It keeps several files in each turn of background work, without
which no window could measure a lower cost again.
"""
OPERATION_BYTES: Final = 256 << 10
"""The bytes that a cloud volume counts as one I/O operation."""
BULK_BYTES: Final = 4 * OPERATION_BYTES
"""With this many bytes per file, a sync's time is due to its bytes and not its operations."""
QUEUED_NS: Final = 10_000_000
"""If syncs take less than this on average, the disk is not saturated and its speed is unknown."""
EXPLAINED: Final = 2 / 3
"""Bytes were the limit if they account for this share of a window's time."""


@dataclass(slots=True)
class _Window:
    busy_ns: int = 0
    nbytes: int = 0
    journal_syncs: int = 0
    #: The rounds that synced segments: their number, their files and their time.
    rounds: int = 0
    files: int = 0
    rounds_ns: int = 0


class _Cost:
    def __init__(self, least: float) -> None:
        self._least = self._measured = least
        self._recent = deque[tuple[float, bool]](maxlen=WINDOWS)

    def observe(self, seen: float, was_limit: bool) -> float:
        """Add a window's time per byte or per file, and return the new estimate of that cost."""
        self._recent.append((seen, was_limit))
        samples = sorted(each for each, limit in self._recent if limit or not was_limit)
        median = samples[(len(samples) - 1) // 2]
        self._measured = median if was_limit else min(self._measured, median)
        return max(self._least, self._measured)


class DiskCosts:
    """The costs of one log directory's disk. It is pure: times and sizes come in."""

    def __init__(self) -> None:
        self.byte_ns, self.file_ns = LEAST_BYTE_NS, LEAST_FILE_NS
        self._window = _Window()
        self._byte, self._file = _Cost(LEAST_BYTE_NS), _Cost(LEAST_FILE_NS)
        self._running = self._counted_ns = 0

    def time_ns(self, files: int, nbytes: int) -> float:
        """The longest that a sync of `nbytes` in `files` files is expected to occupy the disk."""
        return files * self.file_ns + nbytes * self.byte_ns

    def began(self, now_ns: int) -> None:
        """Note that a sync begins."""
        if not self._running:
            self._counted_ns = now_ns
        self._running += 1

    def ended(self, now_ns: int, took_ns: int, nbytes: int, files: int) -> None:
        """Note that a sync of `nbytes` has ended. `files` is 0 for a sync of the journal."""
        window = self._window
        self._running -= 1
        window.busy_ns += max(0, now_ns - self._counted_ns)
        self._counted_ns = max(now_ns, self._counted_ns)
        window.nbytes += nbytes
        if files:
            window.rounds += 1
            window.files += files
            window.rounds_ns += took_ns
        else:
            window.journal_syncs += 1
        if window.busy_ns >= WINDOW_NS:
            self._window = _Window()
            self._learn(window)

    def _learn(self, window: _Window) -> None:
        syncs = window.files + window.journal_syncs
        # While the journal is in use, segment syncs count as part of the cost per byte.
        for_a_file = OPERATION_BYTES if window.journal_syncs else BULK_BYTES
        bulky = window.nbytes >= window.journal_syncs * BULK_BYTES + window.files * for_a_file
        queued = window.busy_ns >= QUEUED_NS * (window.journal_syncs + window.rounds)
        seen_ns = window.busy_ns / max(1, window.nbytes)
        self.byte_ns = self._byte.observe(seen_ns, bulky and queued)
        # A round with one file measures the disk's latency, not the cost of an additional file.
        wide = window.files >= 2 * window.rounds > 0
        limit = wide and not bulky and self.byte_ns < EXPLAINED * seen_ns
        seen_ns = min(window.rounds_ns / window.files, window.busy_ns / syncs) if wide else inf
        self.file_ns = min(MOST_FILE_NS, self._file.observe(seen_ns, limit))
