"""`Ballast`: files that hold back disk space and inodes, for a node to free in an emergency.

A node cannot keep other programs from filling its volume, and cannot see how close it is to a disk
quota. Even then it needs a little space to start and to delete topics. So it deletes its ballast at
each start, when half of the volume's reserve is used, and when a write finds no space.

After such a write, producers are refused until there is space for twice the ballast. Otherwise they
would use up the freed space too.
"""

import errno
from contextlib import closing, suppress
from hashlib import shake_128
from typing import Final

from barnabas.ports import Disk
from barnabas.server.log.creation import INODE_RESERVE
from barnabas.server.log.shortage import QUOTA

BALLAST: Final = "barnabas.ballast"
MAX_BYTES: Final = 16 << 20
MIN_BYTES: Final = 64 << 10
#: The number of empty files that hold back inodes. They are created only when the volume has fewer
#: than `INODES_BELOW` free inodes.
SPARE_FILES: Final = 16
INODES_BELOW: Final = 10_000


class Ballast:
    """The ballast of one locked log directory. Its methods block, and must not run concurrently.

    `disk` must fail instead of waiting for resources. `lacks` names the missing resource from a
    failed write until the ballast has been created again, and is otherwise empty.
    """

    def __init__(self, disk: Disk, directory: str, brokers: int = 1) -> None:
        self._disk = disk
        self._path = f"{directory}/{BALLAST}"
        self._spares = [f"{self._path}.{number}" for number in range(SPARE_FILES)]
        self._present = self._has_spares = False
        #: The size that the ballast file last had, or 0.
        self._size = 0
        self._max_bytes = MAX_BYTES // brokers
        self._brokers = brokers
        self.lacks = ""

    def drop_at_start(self) -> None:
        """Delete the ballast that the previous run left."""
        with suppress(OSError):  # a write will report the error
            if self._disk.exists(self._path):
                self._size = self._disk.file_size(self._path)
                self._disk.unlink(self._path)
            if self._disk.exists(self._spares[0]):
                self._drop_spares()

    def strain(self, resource: str) -> None:
        """Delete the ballast, because a write has failed for lack of `resource`. Raises `OSError`."""
        self.lacks = resource
        self._drop()
        if self._has_spares:
            self._drop_spares()

    def adjust(self, usable: int, reserve: int, inodes: int, *, wanted: bool) -> bool:
        """Create or delete the ballast to suit the free space. Raises `OSError`.

        Returns True if the free space may have changed. `wanted` is true if the volume has little
        space left, or if the node has written enough that it might reach a quota.
        """
        if self._has_spares and 0 <= inodes < INODE_RESERVE // 2:
            self._drop_spares()
        elif not self._has_spares and 4 * INODE_RESERVE < inodes < INODES_BELOW and not self.lacks:
            self._has_spares = True
            for path in self._spares:
                self._disk.open(path, create=True).close()
        if self._present:
            return usable < reserve // 2 and self._drop()
        size = min(reserve // 4 // self._brokers, self._max_bytes)
        if self.lacks:
            size = min(size, self._size or MIN_BYTES)
        if usable <= reserve + 2 * size or not (wanted or self._size or self.lacks):
            return False
        self._make(size)
        return True

    def _make(self, size: int) -> None:
        # Write pseudo-random bytes, because zeros take no space on a compressing file system.
        block = shake_128(BALLAST.encode()).digest(min(size, 1 << 20))
        try:
            with closing(self._disk.open(self._path, create=True)) as file:
                for position in range(0, size * (2 if self.lacks else 1), len(block) or 1):
                    file.pwritev([block], position)
                file.truncate(size)
        except OSError as error:
            self._disk.unlink(self._path)
            if error.errno == errno.EDQUOT and self._size:
                self.lacks = QUOTA
            elif error.errno in (errno.EDQUOT, errno.EFBIG):
                self._max_bytes, self._size = size // 2, min(self._size, size // 2)
            raise
        self._present, self._size, self.lacks = True, size, ""

    def _drop(self) -> bool:
        was_present, self._present = self._present, False
        if was_present:
            self._disk.unlink(self._path)
        return was_present

    def _drop_spares(self) -> None:
        self._has_spares = False
        for path in reversed(self._spares):
            self._disk.unlink(path)
