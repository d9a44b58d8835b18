"""Phrases that the messages of nodes, operations and commands share."""

from collections.abc import Iterable
from typing import Final

#: What a node does not do while it runs on a copy of a directory, and how to end that.
PAUSED: Final = (
    "backups to the original's location are refused, and tiered storage writes and deletes nothing in "
    "the original's store"
)
IF_MOVED: Final = "If the node was only moved, run `barnabas adopt node --data {}` and restart it. That ends both."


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


def duration(ms: int) -> str:
    """Format a duration for a message, such as `90 s`, `5 min`, `36 h` or `30 days`."""
    for unit, size_ms in (("days", 86_400_000), ("h", 3_600_000), ("min", 60_000)):
        if ms >= 2 * size_ms:
            return f"{round(ms / size_ms)} {unit}"
    return f"{round(ms / 1000)} s"
