"""Inspects this machine's disks, clock and limits for `barnabas doctor`.

To time syncs, it writes one small file in each directory that it inspects, and then removes it.
"""

import contextlib
import os
import socket
import sys
import time
from typing import NamedTuple

from barnabas.host.files.calls import open_descriptor, pwrite, sync_data, volume_size
from barnabas.host.files.locks import is_locked
from barnabas.host.net.binding import bind_server
from barnabas.host.system.descriptors import descriptor_limits

SYNCS = 20
WRITE_BYTES = 4096
CLOCK_SPAN_S = 0.2
_PROBE = ".barnabas-doctor"
_UNSYNCHRONISED = 0x40


class DiskFacts(NamedTuple):
    """What was found out about one log directory.

    If `directory` doesn't exist yet, `exists` is false and `path` is its nearest existing parent.
    """

    directory: str
    path: str
    exists: bool
    kind: str
    """The file system's type, as in /proc/mounts. Empty if unknown."""
    device: int
    total: int
    usable: int
    writable: bool
    in_use: bool
    """Whether another process holds the directory's lock."""
    sync_ms: tuple[float, ...] = ()
    """The duration of each small synced write of the test."""
    newest_ms: int = 0
    """When `meta.properties` was last modified, in ms since the epoch. 0 if it is missing."""
    failure: str = ""


class ClockFacts(NamedTuple):
    """What was found out about the clock.

    `drift_ms` is how much further the wall clock advanced than the monotonic clock during
    `span_ms`.
    """

    wall_ms: int
    drift_ms: float
    span_ms: float
    synchronised: bool | None
    """Whether the kernel considers the clock synchronised. None if unknown."""


class LimitFacts(NamedTuple):
    """The resource limits of this process. -1 means unlimited or unknown."""

    open_files: int
    memory_bytes: int
    cores: int


def look_at_disk(directory: str) -> DiskFacts:
    """Inspect a log directory or, if it doesn't exist yet, its nearest existing parent."""
    path = directory
    while not os.path.isdir(path) and os.path.dirname(path) != path:
        if os.path.exists(path):
            return _failed(directory, f"{path} is not a directory")
        path = os.path.dirname(path)
    try:
        total, usable = volume_size(path)
        device = os.stat(path).st_dev
    except OSError as failure:
        return _failed(directory, failure.strerror or str(failure))
    facts = DiskFacts(
        directory,
        path,
        path == directory,
        file_system(path),
        device,
        total,
        usable,
        writable=os.access(path, os.W_OK | os.X_OK),
        in_use=is_locked(f"{directory}/.lock"),
        newest_ms=_modified_ms(f"{directory}/meta.properties"),
    )
    if not facts.writable:
        return facts
    try:
        return facts._replace(sync_ms=_time_syncs(path))
    except OSError as failure:
        return facts._replace(failure=f"a synced write failed: {failure.strerror}")


def _failed(directory: str, failure: str) -> DiskFacts:
    return DiskFacts(directory, directory, False, "", -1, -1, -1, False, False, failure=failure)


def file_system(path: str) -> str:
    """The type of the file system that holds `path`. Empty if /proc doesn't show it."""
    found = ("", "")
    real = os.path.realpath(path)
    try:
        with open("/proc/self/mounts", encoding="utf-8", errors="surrogateescape") as mounts:
            lines = mounts.read().splitlines()
    except OSError:
        return ""
    for line in lines:
        _, place, kind, *_ = line.split(" ")
        place = place.replace("\\040", " ")
        inside = real == place or real.startswith(place.rstrip("/") + "/")
        if inside and len(place) >= len(found[0]):
            found = (place, kind)
    return found[1]


def _modified_ms(path: str) -> int:
    try:
        return os.stat(path).st_mtime_ns // 1_000_000
    except OSError:
        return 0


def _time_syncs(folder: str) -> tuple[float, ...]:
    """Durations (ms) of small writes, each synced."""
    path = f"{folder}/{_PROBE}-{os.getpid()}"
    descriptor = open_descriptor(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600)
    try:
        took = []
        for number in range(SYNCS):
            began = time.monotonic_ns()
            pwrite(descriptor, b"\0" * WRITE_BYTES, number * WRITE_BYTES)
            sync_data(descriptor)
            took.append((time.monotonic_ns() - began) / 1e6)
        return tuple(took)
    finally:
        os.close(descriptor)
        with contextlib.suppress(OSError):
            os.unlink(path)


def look_at_clock() -> ClockFacts:
    """Compare the wall and monotonic clocks over a short time, and read the kernel's NTP state."""
    wall, steady = time.time_ns(), time.monotonic_ns()
    time.sleep(CLOCK_SPAN_S)
    passed = time.monotonic_ns() - steady
    drift = time.time_ns() - wall - passed
    return ClockFacts(wall // 1_000_000, drift / 1e6, passed / 1e6, _synchronised())


def _synchronised() -> bool | None:
    """Whether adjtimex(2) reports a synchronized clock."""
    import ctypes

    adjtimex = getattr(ctypes.CDLL(None), "adjtimex", None) if sys.platform == "linux" else None
    if adjtimex is None:
        return None
    # A zeroed struct timex. `modes` 0 means read only, and `status` is the sixth member.
    words = (ctypes.c_long * 64)()
    if adjtimex(ctypes.byref(words)) < 0:
        return None
    return not ctypes.c_int.from_buffer(words, 5 * ctypes.sizeof(ctypes.c_long)).value & (
        _UNSYNCHRONISED
    )


def look_at_limits() -> LimitFacts:
    """Read the limit on open files, the cgroup's memory limit and the number of cores.

    For open files it is the hard limit, because a node raises its soft limit to that.
    """
    return LimitFacts(descriptor_limits()[1], _memory_limit(), os.cpu_count() or -1)


def _memory_limit() -> int:
    for path in ("/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"):
        with contextlib.suppress(OSError, ValueError), open(path, encoding="ascii") as file:
            limit = int(file.read())
            return limit if limit < 1 << 60 else -1
    return -1


def cannot_listen(host: str | None, port: int) -> str:
    """Try to listen on a port. Returns the reason if that fails, otherwise an empty string.

    A `host` of None means every address.
    """
    try:
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        family, _, _, _, address = min(found, key=lambda each: each[0] != socket.AF_INET)
        with socket.socket(family, socket.SOCK_STREAM) as probe:
            bind_server(probe, address)
            probe.listen(1)
    except OSError as failure:
        return failure.strerror or str(failure)
    return ""


def resolves(host: str) -> bool:
    """Whether the host name can be resolved on this machine."""
    try:
        return bool(socket.getaddrinfo(host, None, type=socket.SOCK_STREAM))
    except OSError:
        return False
