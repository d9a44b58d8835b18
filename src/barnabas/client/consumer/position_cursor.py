"""Advances a partition's position record by record, without a lock or Python code per record."""

from collections.abc import Callable, Iterable, Iterator
from itertools import compress, repeat
from operator import length_hint
from typing import TypeVar

T = TypeVar("T")


class PositionCursor:
    """The position within the `count` records from number `first` on. It begins at `start`.

    `after` returns the position after the record with a given number.

    The cursor has an iterator with one item, a ticket, for each record. Returning a record takes a
    ticket, which is atomic in CPython. Another thread stops the cursor by taking all remaining
    tickets, so both threads agree on which records were returned.
    """

    def __init__(self, start: int, first: int, count: int, after: Callable[[int], int]) -> None:
        self._start = start
        self._first = first
        self._count = count
        self._after = after
        self._tickets = repeat(True, count)
        self._withdrawn: list[bool] = []

    def admit(self, events: Iterable[T]) -> Iterator[T]:
        """Wrap `events` so that each one advances the position, until `shut` is called.

        An event that fails to decode takes no ticket, so it does not advance the position.
        """
        return compress(events, self._tickets)

    def passed(self) -> int:
        """How many events were returned. Must not run concurrently with `shut`."""
        return self._count - length_hint(self._tickets) - len(self._withdrawn)

    def shut(self) -> None:
        """Stop returning events, by taking all remaining tickets.

        Taking and counting them is one atomic step. If it were two, a Ctrl-C in between would count
        the remaining events as returned.
        """
        self._withdrawn.extend(self._tickets)

    def behind(self, count: int) -> int:
        """The position after `count` events."""
        return self._after(self._first + count - 1) if count else self._start
