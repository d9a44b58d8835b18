"""Memory of large frames that is used again, for those who get one after the other."""

from __future__ import annotations

import sys
from collections import deque
from typing import Final

MOST_LENT: Final = 16
"""So many frames are watched; an older one is freed with its last view."""
_TELLS: Final = sys.implementation.name == "cpython"
"""Whether a bytearray refuses to change its size while there is a view of it."""


class Spares:
    """Keeps the memory of frames that were handed out, until nobody has a view of it and the next frame
    takes it. The C library would give such megabytes back to the system, and to get them anew, page by
    page, costs as much as to receive them.

    It holds no more than was in use at the last `take`, and what came since. For one thread; the views
    may be anywhere.
    """

    __slots__ = ("_lent",)

    def __init__(self) -> None:
        self._lent: deque[bytearray] = deque(maxlen=MOST_LENT)

    def __len__(self) -> int:
        """How many frames it holds the memory of."""
        return len(self._lent)

    def lent(self, memory: bytearray) -> None:
        """Views of it (not empty) were handed out, and nothing but views."""
        if _TELLS:
            self._lent.append(memory)

    def take(self) -> bytearray | None:
        """Memory with old bytes in it that nobody looks at, if there is some. Other such is freed."""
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
        """Each is freed with its last view."""
        self._lent.clear()
