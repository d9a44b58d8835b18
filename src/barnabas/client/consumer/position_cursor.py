"""Advances a partition's position record by record, without a lock or Python code per record."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import compress, repeat
from operator import length_hint
from typing import TypeVar

T = TypeVar("T")


class PositionCursor:
    """The position within one batch: `start` before its first record, `end` after its last.

    The cursor has an iterator with one item, a ticket, for each record. Returning a record takes a
    ticket, which is atomic in CPython. Another thread stops the cursor by taking all remaining
    tickets, so both threads agree on which records were returned.
    """

    __slots__ = ("_end", "_offsets", "_start", "_tickets", "_withdrawn")

    def __init__(self, start: int, offsets: Sequence[int], end: int) -> None:
        self._start = start
        self._offsets = offsets
        self._end = end
        self._tickets = repeat(True, len(offsets))
        self._withdrawn: list[bool] = []

    def admit(self, events: Iterable[T]) -> Iterator[T]:
        """Wrap `events` so that each one advances the position, until `shut` is called.

        An event that fails to decode takes no ticket, so it does not advance the position.
        """
        return compress(events, self._tickets)

    def passed(self) -> int:
        """How many events were returned. Must not run concurrently with `shut`."""
        return len(self._offsets) - length_hint(self._tickets) - len(self._withdrawn)

    def shut(self) -> None:
        """Stop returning events, by taking all remaining tickets.

        Taking and counting them is one atomic step. If it were two, a Ctrl-C in between would count
        the remaining events as returned.
        """
        self._withdrawn.extend(self._tickets)

    def behind(self, count: int) -> int:
        """The position after `count` events."""
        if count == 0:
            return self._start
        return self._offsets[count] if count < len(self._offsets) else self._end
