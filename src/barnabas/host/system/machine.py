"""The resource usage of this process."""

import os
import sys
import time

from barnabas.host.system import memory
from barnabas.host.system.descriptors import descriptor_limits
from barnabas.ports import Usage
from barnabas.records.kernels import COMPILED

_UNKNOWN = -1


class HostMachine:
    """The `ports.Machine` of this process. It reads /proc, so macOS and Windows report less."""

    __slots__ = ()

    compiled_kernels = COMPILED

    def usage(self) -> Usage:
        """The current resource usage. Takes about 0.1 ms, plus 0.3 µs for each open file."""
        virtual, resident = memory_in_use()
        threads, started_ms = _stat()
        read, written = _disk()
        return Usage(
            cpu_ns=time.process_time_ns(),
            resident_bytes=resident,
            virtual_bytes=virtual,
            open_files=_open_files(),
            max_files=descriptor_limits()[0],
            threads=threads,
            started_ms=started_ms,
            read_bytes=read,
            written_bytes=written,
        )

    def loop_cpu_ns(self) -> int:
        """Processor time of the calling thread."""
        return time.thread_time_ns()

    def resize(self, data: bytearray, size: int) -> None:
        """See `ports.Machine.resize`."""
        memory.resize(data, size)

    def relax_gc(self, begins: bool) -> None:
        """See `ports.Machine.relax_gc`."""
        memory.relax_gc(begins)


def _read(path: str) -> str:
    if sys.platform != "linux":
        return ""
    try:
        with open(path, encoding="ascii") as file:
            return file.read()
    except OSError:
        return ""


def memory_in_use() -> tuple[int, int]:
    """The process's (virtual, resident) bytes. On macOS, the resident size is the peak so far."""
    if sys.platform == "win32":
        return _memory_on_windows()
    pages = _read("/proc/self/statm").split()
    if pages:
        size = os.sysconf("SC_PAGE_SIZE")
        return int(pages[0]) * size, int(pages[1]) * size
    import resource

    largest = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return _UNKNOWN, largest if sys.platform == "darwin" else largest * 1024


if sys.platform == "win32":

    def _memory_on_windows() -> tuple[int, int]:
        import ctypes

        # PROCESS_MEMORY_COUNTERS: two 32-bit fields, then eight sizes.
        class Counters(ctypes.Structure):
            _fields_ = (("head", ctypes.c_uint32 * 2), ("sizes", ctypes.c_size_t * 8))

        found, this_process = Counters(), ctypes.c_void_p(-1)
        ask = ctypes.windll.kernel32.K32GetProcessMemoryInfo
        if not ask(this_process, ctypes.byref(found), ctypes.sizeof(found)):
            return _UNKNOWN, _UNKNOWN
        return found.sizes[6], found.sizes[1]


def _stat() -> tuple[int, int]:
    """The process's number of threads, and its start time in milliseconds since the epoch."""
    # Split after the last ")", because the program's name may contain spaces and parentheses.
    fields = _read("/proc/self/stat").rpartition(")")[2].split()
    booted = [line for line in _read("/proc/stat").splitlines() if line.startswith("btime ")]
    if not fields or not booted:
        return _UNKNOWN, _UNKNOWN
    ticks = int(fields[19])
    return int(fields[17]), int(booted[0].split()[1]) * 1000 + ticks * 1000 // os.sysconf(
        "SC_CLK_TCK"
    )


def _open_files() -> int:
    for folder in () if sys.platform == "win32" else ("/proc/self/fd", "/dev/fd"):
        try:
            return len(os.listdir(folder)) - 1  # the listing itself uses one descriptor
        except OSError:
            continue
    return _UNKNOWN


def _disk() -> tuple[int, int]:
    """The bytes that this process has (read from, written to) block devices."""
    counts = dict(line.split(": ", 1) for line in _read("/proc/self/io").splitlines())
    return int(counts.get("read_bytes", _UNKNOWN)), int(counts.get("write_bytes", _UNKNOWN))
