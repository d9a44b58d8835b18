"""Reuses the buffers of large frames on connections that receive many of them."""

import sys
from collections import deque
from typing import Final

MOST_LENT: Final = 16
"""The most buffers that are tracked for reuse.

Beyond that the oldest is forgotten, and is freed when its last view is released.
"""
_DETECTS_VIEWS: Final = sys.implementation.name == "cpython"
"""Whether we can tell that a bytearray has views: on CPython, resizing it then fails."""


class Spares:
    """Tracks the buffers of delivered frames, and reuses a buffer once no view of it is left.

    Without reuse, the C library would return such large blocks to the system. Mapping them again,
    page by page, costs as much as receiving the data.

    It holds only the buffers that were in use at the last `take`, and those added since. Use it
    from one thread. The views may be held by any thread.
    """

    __slots__ = ("_lent",)

    def __init__(self) -> None:
        self._lent: deque[bytearray] = deque(maxlen=MOST_LENT)

    def __len__(self) -> int:
        """The number of tracked buffers."""
        return len(self._lent)

    def lent(self, memory: bytearray) -> None:
        """Track a non-empty buffer. Other code may hold views of it, but not the buffer itself."""
        if _DETECTS_VIEWS:
            self._lent.append(memory)

    def take(self) -> bytearray | None:
        """Return a buffer that has no views left, or None. Any other unused buffers are freed.

        The buffer still has its old contents.
        """
        found: bytearray | None = None
        for _ in range(len(self._lent)):
            memory = self._lent.popleft()
            try:
                memory.pop()
            except BufferError:
                self._lent.append(memory)
            else:
                found = memory
        return found

    def clear(self) -> None:
        """Stop tracking all buffers. Each is freed when its last view is released."""
        self._lent.clear()
