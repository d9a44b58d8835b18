"""Drives `programs/Sustained.java`, whose producers and consumer stay up as long as their cluster.

Each line of its input is a rate, which begins a new phase once all earlier writes have ended. It
prints a `Tick` ten times a second, and `Totals` after the end of its input.
"""

import contextlib
import subprocess
import threading
import time
from collections.abc import Iterator, Mapping

import msgspec

from benchmarks.harness.rounds import Values
from benchmarks.parts.keyed import java_program
from tests.interop.kafka import ToolError
from tests.support.waiting import eventually

FLAT_OUT, PAUSE = 0, -1


class Tick(msgspec.Struct, tag=True):
    """The writes that ended between two times, in seconds since the epoch."""

    phase: int
    began: float
    ended: float
    from_due_ms: float
    """The longest wait since a record was due, also of a write that failed."""
    from_send_ms: float
    """The same since the call of `send`."""
    latencies: dict[float, int]
    """Acknowledged records, by their milliseconds since they were due."""

    @property
    def acked(self) -> int:
        """The number of acknowledged records."""
        return sum(self.latencies.values())


class Totals(msgspec.Struct, tag=True):
    """Counts over the clients' whole life. Those of reads are for the retained topic."""

    acked: list[int]
    """For each partition; those of the retained topic come first."""
    errors: dict[str, int]
    read: int
    read_twice: int
    unread: int
    """Acknowledged records that the consumer never got."""


def acked_rate(ticks: list[Tick], began: float, ended: float) -> float:
    """Records per second. A tick that lies partly in the interval counts in proportion."""
    records = 0.0
    for tick in ticks:
        if (overlap := min(ended, tick.ended) - max(began, tick.began)) > 0:
            records += tick.acked * overlap / (tick.ended - tick.began)
    return records / (ended - began)


class Clients:
    """The running program, and what it has printed."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.ticks: list[Tick] = []
        self.pid = process.pid
        self._process, self._phase = process, 0
        self._totals: Totals | None = None
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def set_rate(self, rate: int) -> float:
        """Begin a phase, and return the time at which it began."""
        self._phase += 1
        print(rate, file=self._process.stdin, flush=True)
        eventually(lambda: self._last_tick().phase == self._phase, "the writes of a phase to end")
        return next(tick.began for tick in self.ticks if tick.phase == self._phase)

    def round(self, ms: int) -> Values:
        """Watch the current phase for a while."""
        began = time.time()
        time.sleep(ms / 1000)
        ended = time.time()
        eventually(lambda: self._last_tick().ended >= ended, "the clients' next report")
        return {"rate": acked_rate(self.ticks, began, ended), "seconds": ended - began}

    def finish(self) -> Totals:
        """Wait for the last writes and for the consumer. The program then ends."""
        self._process.stdin.close()
        self._reader.join()
        if self._totals is None:
            raise ToolError("the load generator has failed")
        return self._totals

    def _last_tick(self) -> Tick:
        if not self._reader.is_alive():
            raise ToolError("the load generator has failed")
        return self.ticks[-1] if self.ticks else Tick(0, 0, 0, 0, 0, {})

    def _read(self) -> None:
        for line in self._process.stdout:
            report = msgspec.json.decode(line, type=Tick | Totals)
            if isinstance(report, Tick):
                self.ticks.append(report)
            else:
                self._totals = report


@contextlib.contextmanager
def clients(job: Mapping[str, object]) -> Iterator[Clients]:
    """Start the program, paused. Names with a dot are the producers' settings."""
    command = [*java_program("Sustained.java"), *(f"{name}={value}" for name, value in job.items())]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as it:
        try:
            yield Clients(it)
        finally:
            it.kill()
