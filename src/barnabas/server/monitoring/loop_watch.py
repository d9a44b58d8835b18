"""Measures how busy the event loop is.

The measurements are taken in the node's *sweep*, the periodic timer callback `Node._sweep`.
"""

from collections.abc import Callable
from typing import Final

from barnabas.metrics.timers import Times

#: `LoopWatch.idle` is a moving average over about this period.
AVERAGE_NS: Final = 60_000_000_000
_MS: Final = 1_000_000


class LoopWatch:
    """Tracks the lag and the idle fraction of the event loop.

    `lag` records how late the sweep's timer fired. Any other work had to wait just as long for the
    event loop.

    `idle` compares the processor time of the event loop's thread with the elapsed time. A call that
    blocks without using the processor, such as a write to a slow disk, counts as idle. It shows in
    `lag` instead.
    """

    __slots__ = ("_cpu_ns", "_due_ns", "_loop_cpu_ns", "_now_ns", "_seen_ns", "idle", "lag")

    def __init__(self, now_ns: Callable[[], int], loop_cpu_ns: Callable[[], int]) -> None:
        self._now_ns = now_ns
        self._loop_cpu_ns = loop_cpu_ns
        self._seen_ns = now_ns()
        self._cpu_ns = loop_cpu_ns()
        self._due_ns: int | None = None
        self.lag = Times()
        #: The fraction of the last minute in which the event loop was idle, from 0 to 1.
        self.idle = 1.0

    def swept(self, next_ms: int) -> int:
        """Record a sweep, and return how many ms late it ran. The next one is due in `next_ms`."""
        now, cpu, lag_ns = self._now_ns(), self._loop_cpu_ns(), 0
        if self._due_ns is not None:
            self.lag.add(lag_ns := max(0, now - self._due_ns))
        self._due_ns = now + next_ms * _MS
        passed = now - self._seen_ns
        if passed > 0:
            idle = max(0.0, 1.0 - (cpu - self._cpu_ns) / passed)
            weight = min(1.0, passed / AVERAGE_NS)
            self.idle += (idle - self.idle) * weight
        self._seen_ns, self._cpu_ns = now, cpu
        return lag_ns // _MS
