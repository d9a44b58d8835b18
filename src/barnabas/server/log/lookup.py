"""Binary search in a file of sorted fixed-width entries, without holding the file in memory.

Lookups are rare, because a log remembers the file positions of recent offsets (`Log.marks`), and a
reader that follows its end needs no others. So indexes are searched on disk, apart from the small
cache in `index_windows.py`. A small file is read whole, and a larger one is probed about a dozen
times.
"""

from collections.abc import Callable
from struct import Struct
from typing import Final, TypeAlias

from barnabas.ports import File
from barnabas.server.log.errors import WouldBlock

Pread: TypeAlias = Callable[[File, int, int], bytes]
"""A read function: (file, length, position) -> bytes. It may raise `WouldBlock` or `OSError`."""

WHOLE: Final = 4096
"""Once the search is narrowed to this many bytes, they are fetched in one read."""


def pread_nowait(file: File, n: int, position: int) -> bytes:
    """Read from the page cache. Raises `WouldBlock` if the bytes are not cached."""
    data = file.pread_nowait(n, position)
    if data is None:
        raise WouldBlock
    return data


def pread_blocking(file: File, n: int, position: int) -> bytes:
    """Read, waiting for the device when needed."""
    return file.pread(n, position)


def search(
    file: File, nbytes: int, width: int, key: Struct, at: int, target: int, pread: Pread
) -> tuple[bytes | None, bytes | None]:
    """Return the last entry with a key <= `target`, and the first entry with a larger key.

    Either is None if there is no such entry. The first `nbytes` of the file are searched. Each
    entry has `width` bytes, with its key at byte `at` in the format `key`. The keys must not
    decrease.
    """
    low, high = narrow(file, nbytes, width, key, at, target, pread)
    # Read one more entry on each side, since either may be part of the result.
    start, stop = max(0, low - 1), min(nbytes // width, high + 1)
    block = pread(file, (stop - start) * width, start * width)
    end = count(block, width, key, at, target) * width
    before = block[end - width : end] if end else None
    after = block[end : end + width]
    return before, after if len(after) == width else None


def narrow(
    file: File, nbytes: int, width: int, key: Struct, at: int, target: int, pread: Pread
) -> tuple[int, int]:
    """Narrow a `search` to a range of at most `WHOLE` bytes. Returns its two entry numbers."""
    low, high = 0, nbytes // width
    step = WHOLE // width
    while high - low > step:
        middle = (low + high) // 2
        (found,) = key.unpack_from(pread(file, width, middle * width), at)
        if found <= target:
            low = middle
        else:
            high = middle
    return low, high


def count(block: bytes, width: int, key: Struct, at: int, target: int) -> int:
    """How many of the entries in `block` have a key <= target."""
    low, high = 0, len(block) // width
    while low < high:
        middle = (low + high) // 2
        if key.unpack_from(block, middle * width + at)[0] <= target:
            low = middle + 1
        else:
            high = middle
    return low


def last_entry(file: File, nbytes: int, width: int, pread: Pread) -> bytes | None:
    """The last whole entry of the first `nbytes`, `None` when there is none."""
    count = nbytes // width
    if not count:
        return None
    entry = pread(file, width, (count - 1) * width)
    return entry if len(entry) == width else None
