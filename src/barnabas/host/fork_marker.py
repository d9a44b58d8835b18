"""Detects, without a system call, that code is running in a forked child process.

`os.getpid()` can cost as much as all the rest of a producer's `send`. `at_fork` hooks are not
enough, because servers that fork in C don't run them. Instead, Linux is asked to zero one page of
memory in each child (MADV_WIPEONFORK).
"""

import mmap
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

_WIPE_ON_FORK: Final = 18
_NO_ADVICE: Final = 0x7FFF


def fork_marker() -> Sequence[int]:
    """Return memory whose first byte is 1 in this process, and 0 in its forked children.

    Where that is not supported, the byte is always 0. So on reading 0, the caller must compare
    process ids.
    """
    if sys.platform == "linux":
        with suppress(OSError):
            page = mmap.mmap(-1, mmap.PAGESIZE, flags=mmap.MAP_PRIVATE)
            page.madvise(_WIPE_ON_FORK)
            try:
                # Check that `madvise` is real, by making a call that must fail. An emulator may
                # accept every `madvise` call and act on none.
                page.madvise(_NO_ADVICE)
            except OSError:
                page[0] = 1
                return memoryview(page)
    return b"\0"
