"""A region of a file that `sendfile` passes to a socket without a copy in this process."""

import errno
import os
from typing import Final

from barnabas.host.files.optional_calls import REFUSED

SPANS_MAX: Final = 128
"""The most spans (open file regions) in the whole process. `limit_spans` may lower it.

Each span holds a file descriptor, and one Fetch may cover hundreds of partitions. Clients must
never use up the descriptors that the logs need.
"""

_free_slots = [None] * SPANS_MAX
"""The free slots for spans. Each open span takes one item out of this list.

It needs no lock, because a list's `pop` and `append` are atomic.
"""


def limit_spans(count: int) -> None:
    """Allow at most `count` spans to be open. Call it before any span is opened."""
    _free_slots[:] = [None] * count


class HostFileRegion:
    """The `ports.Span` for a range of a real file.

    It holds a duplicate of the file's descriptor, which is closed when the object is freed.
    """

    __slots__ = ("_descriptor", "_n", "_position")

    def __init__(self, descriptor: int, n: int, position: int) -> None:
        """Raises `OSError` if too many spans are open, or if the process is out of descriptors."""
        self._descriptor = -1
        self._n = n
        self._position = position
        try:
            _free_slots.pop()
        except IndexError:
            raise OSError(errno.EMFILE, "too many spans are open") from None
        try:
            self._descriptor = os.dup(descriptor)
        except OSError:
            _free_slots.append(None)
            raise

    def __del__(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
            _free_slots.append(None)

    def __len__(self) -> int:
        return self._n

    def read(self, start: int) -> bytes:
        """Read from `start` to the span's end. Raises `EOFError` if the file was truncated."""
        data = os.pread(self._descriptor, self._n - start, self._position + start)
        if start + len(data) < self._n:
            raise EOFError(f"the file ends {self._n - start - len(data)} bytes too early")
        return data

    def send(self, descriptor: int) -> int:
        """Send as much as a non-blocking socket accepts. Returns the number of bytes."""
        sent = 0
        try:
            while sent < self._n and (
                count := os.sendfile(
                    descriptor, self._descriptor, self._position + sent, self._n - sent
                )
            ):
                sent += count
        except BlockingIOError:
            pass
        except OSError as error:
            # If sendfile is not available, the caller reads and writes the remaining bytes.
            if error.errno not in REFUSED:
                raise
        return sent
