"""Lets events pass one by one without a lock or a line of Python, and can be shut by another thread."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import compress, repeat
from operator import length_hint
from typing import TypeVar

T = TypeVar("T")


class PositionCursor:
    """For events with these `offsets`; the reader stood at `start` before them, and at `end` behind.

    Each event takes a ticket, in one step of the interpreter. Who shuts it takes all that are left, so
    that both know for each event whether it has passed.
    """

    __slots__ = ("_end", "_offsets", "_start", "_tickets", "_withdrawn")

    def __init__(self, start: int, offsets: Sequence[int], end: int) -> None:
        self._start = start
        self._offsets = offsets
        self._end = end
        self._tickets = repeat(True, len(offsets))
        self._withdrawn: list[bool] = []

    def admit(self, events: Iterable[T]) -> Iterator[T]:
        """The events that pass. One that raises while it is made takes no ticket."""
        return compress(events, self._tickets)

    def passed(self) -> int:
        """How many have passed so far; not while somebody else shuts it."""
        return len(self._offsets) - length_hint(self._tickets) - len(self._withdrawn)

    def shut(self) -> None:
        """No more pass. Taken and noted in one step: Ctrl-C in between would count them as passed."""
        self._withdrawn.extend(self._tickets)

    def behind(self, count: int) -> int:
        """The reader's position behind so many events."""
        if count == 0:
            return self._start
        return self._offsets[count] if count < len(self._offsets) else self._end
