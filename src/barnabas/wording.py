"""Phrases that the messages of nodes, operations and commands share."""

from collections.abc import Iterable
from typing import Final

#: What a node does not do while it runs on a copy of a directory, and how to end that.
PAUSED: Final = (
    "backups to the original's location are refused, and tiered storage writes and deletes nothing in "
    "the original's store"
)
IF_MOVED: Final = "If the node was only moved, run `barnabas adopt node --data {}` and restart it. That ends both."
_UNITS: Final = (("day", 86_400_000), ("hour", 3_600_000), ("minute", 60_000), ("second", 1000))


def counted(number: int, noun: str) -> str:
    """Format a count with its noun: "1 record", "2 records"."""
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"


def first_few(names: list[str]) -> str:
    """Join the first five names with commas, and add an ellipsis if there are more."""
    shown = ", ".join(names[:5])
    return shown if len(names) <= 5 else f"{shown}, …"


def joined(brokers: Iterable[int]) -> str:
    """Format broker ids as "1,2,3"."""
    return ",".join(map(str, brokers))


def duration(ms: int, *, exact: bool = False) -> str:
    """Format a duration for a message, such as `90 seconds`, `36 hours` or `30 days`.

    A measured one is rounded. A configured one is `exact`, in the largest unit that divides it.
    """
    for unit, size_ms in _UNITS:
        if (ms and not ms % size_ms) if exact else (ms >= 2 * size_ms or unit == "second"):
            number = ms // size_ms if exact else round(ms / size_ms)
            return f"{number:,} {unit}{'' if number == 1 else 's'}"
    return f"{ms:,} ms"
