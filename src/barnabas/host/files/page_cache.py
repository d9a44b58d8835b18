"""Checks whether a range of a file is in the page cache, with cachestat(2) from Linux 6.5."""

import ctypes
import mmap
import sys
from typing import Final

AHEAD_BYTES: Final = 16 << 20
"""How far we assume that the kernel reads ahead of a sequential reader.

It reads twice `read_ahead_kb`. That setting is 128 KiB by default, and 8 MiB on our benchmark
machines.
"""

PAGE: Final = mmap.PAGESIZE

_CACHESTAT: Final = 451  # the system call's number, which is the same on every architecture


class _Range(ctypes.Structure):
    _fields_ = (("position", ctypes.c_uint64), ("n", ctypes.c_uint64))


class _Found(ctypes.Structure):
    _fields_ = (
        ("cached", ctypes.c_uint64),
        ("dirty", ctypes.c_uint64),
        ("written", ctypes.c_uint64),
        ("evicted", ctypes.c_uint64),
        ("evicted_lately", ctypes.c_uint64),
    )


# `PyDLL` keeps the GIL during the call, unlike `CDLL`. The call takes only about a microsecond.
_syscall = ctypes.PyDLL(None).syscall if sys.platform == "linux" else None


def is_warm(fd: int, n: int, position: int, size: int) -> bool:
    """Whether `n` bytes at `position` can be read without disk I/O. True if that is unknown.

    `size` is the file's size. Only three pages are checked: the first and last of the range, and
    the last that the kernel would read ahead. The third page matters because the kernel starts
    read-ahead even with RWF_NOWAIT, and starting it can block the event loop for 2 to 6 ms.
    """
    end = min(position + n, size)
    if end <= position:
        return True
    return (
        _is_cached(fd, min(end + AHEAD_BYTES, size) - 1)
        and _is_cached(fd, position)
        and _is_cached(fd, end - 1)
    )


def is_fully_cached(fd: int, n: int, position: int, size: int) -> bool:
    """Like `is_warm`, but checks every page of the range. False if that is unknown."""
    end = position + n
    cached = _cached_pages(fd, n, position)
    return (
        cached is not None
        and cached > (end - 1) // PAGE - position // PAGE
        and _is_cached(fd, min(end + AHEAD_BYTES, size) - 1)
    )


def cached_until(fd: int, position: int, size: int) -> int:
    """Look ahead from `position`, and return the end of the range in which `is_fully_cached` holds.

    Returns `position` itself if any page that it checks is not cached, or if that is unknown.
    """
    end = min(position + 2 * AHEAD_BYTES, size)
    if end <= position or not is_fully_cached(fd, end - position, position, end):
        return position
    return end if end == size else end - AHEAD_BYTES


def _is_cached(fd: int, position: int) -> bool:
    return _cached_pages(fd, 1, position) != 0


def _cached_pages(fd: int, n: int, position: int) -> int | None:
    """The number of cached pages in a range, or None if the kernel can't report it."""
    if _syscall is None:
        return None
    found = _Found()
    pages = ctypes.byref(_Range(position, n))
    refused = _syscall(_CACHESTAT, fd, pages, ctypes.byref(found), 0)
    return None if refused else found.cached
