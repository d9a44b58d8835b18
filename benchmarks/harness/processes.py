"""What Linux says about a measured process and its descendants."""

import contextlib
import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path


def _read(path: Path) -> str:
    """Empty if the process or thread has ended."""
    with contextlib.suppress(OSError):
        return path.read_text()
    return ""


def _threads(pid: int) -> list[Path]:
    with contextlib.suppress(OSError):
        return list(Path(f"/proc/{pid}/task").iterdir())
    return []


def _family(pid: int) -> Iterator[Path]:
    yield Path(f"/proc/{pid}")
    for thread in _threads(pid):
        for child in _read(thread / "children").split():
            yield from _family(int(child))


def _cpu_seconds(folder: Path) -> float:
    user_and_system = _read(folder / "stat").rpartition(")")[2].split()[11:13]
    return sum(map(int, user_and_system)) / os.sysconf("SC_CLK_TCK")


def cpu_seconds(pid: int) -> float:
    """User and system time so far. A light round takes only a few of the ticks that /proc counts."""
    seconds = 0.0
    for each in _family(pid):
        with contextlib.suppress(OSError):
            seconds += time.clock_gettime(~int(each.name) << 3 | 2)  # as clock_getcpuclockid(3)
    return seconds


def compiler_seconds(pid: int) -> float:
    """The CPU time of a JVM's just-in-time compilers; 0 for other programs."""
    return sum(_cpu_seconds(each) for each in _threads(pid) if "Compiler" in _read(each / "comm"))


def resident_mb(pid: int) -> float:
    """Resident memory now."""
    pages = sum(int(n) for each in _family(pid) for n in _read(each / "statm").split()[1:2])
    return pages * os.sysconf("SC_PAGE_SIZE") / 1e6


def connections(pid: int) -> int:
    """Established TCP connections. One that has both ends in these processes counts once."""
    held = set()
    for descriptor in (each for process in _family(pid) for each in process.glob("fd/*")):
        with contextlib.suppress(OSError):
            held.add(os.readlink(descriptor))
    tables = (_read(Path(f"/proc/{pid}/net/{name}")) for name in ("tcp", "tcp6"))
    rows = (line.split() for table in tables for line in table.splitlines())
    return len({frozenset(r[1:3]) for r in rows if r[3] == "01" and f"socket:[{r[9]}]" in held})


def per_cpu_second(count: int, seconds: float) -> float:
    """A rate. A tiny round counts as one clock tick."""
    return count / max(seconds, 1 / os.sysconf("SC_CLK_TCK"))


@contextlib.contextmanager
def stopped(pid: int) -> Iterator[None]:
    """Keep a process from running, so that a backlog builds up in front of it."""
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)
