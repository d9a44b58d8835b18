"""Combines log messages about many partitions, so that one cause produces one log line."""

import re
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from barnabas.telemetry import get_logger

if TYPE_CHECKING:
    from barnabas.ports import Clock
    from barnabas.wire.partitions import TopicPartition

log = get_logger("barnabas.server")

#: The most topics that one line names.
NAMED_TOPICS: Final = 5
#: The most partitions whose details one line shows.
DETAILED: Final = 3
#: How long messages are collected before they are logged.
GATHER_MS: Final = 250
_PLURALS: Final = {"{} is": "{} are", "{} has": "{} have", "its minimum": "their minimum"}
_SINGULAR: Final = re.compile("|".join(map(re.escape, _PLURALS)))


def name_partitions(partitions: Iterable[TopicPartition]) -> str:
    """Name partitions for a log line, as in `__consumer_offsets (50 partitions), orders-0`.

    At most `NAMED_TOPICS` topics are named, and the rest are counted.
    """
    topics: dict[str, list[int]] = {}
    for topic, index in sorted(partitions):
        topics.setdefault(topic, []).append(index)
    named = [
        f"{topic}-{indexes[0]}" if len(indexes) == 1 else f"{topic} ({len(indexes)} partitions)"
        for topic, indexes in topics.items()
    ]
    more = len(named) - NAMED_TOPICS
    return ", ".join(named[:NAMED_TOPICS]) + (f" and {more} more topics" if more > 0 else "")


def name_brokers(ids: Iterable[int]) -> str:
    """Name brokers for a log line, as in `broker 2` or `brokers 2 and 3`."""
    *others, last = map(str, sorted(ids))
    return f"brokers {', '.join(others)} and {last}" if others else f"broker {last}"


class Digest:
    """Collects messages for `GATHER_MS`, then logs each one once, with all of its partitions."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._lines: dict[tuple[int, str], dict[TopicPartition, str]] = {}

    def add(self, level: int, text: str, partition: TopicPartition, detail: str = "") -> None:
        """Queue the message `text` for a partition. `{}` in the text stands for the partitions.

        The line also shows the `detail` of the first `DETAILED` partitions.
        """
        if not self._lines:
            self._clock.call_later(GATHER_MS, self.flush)
        self._lines.setdefault((level, text), {})[partition] = detail

    def flush(self) -> None:
        """Log the queued messages now."""
        lines, self._lines = self._lines, {}
        for (level, text), partitions in lines.items():
            several = len({topic for topic, _ in partitions}) > 1
            line = _SINGULAR.sub(lambda word: _PLURALS[word[0]], text) if several else text
            line = line.replace("{}", name_partitions(partitions), 1)
            log.log(level, "%s%s", line, _details(partitions))


def _details(partitions: dict[TopicPartition, str]) -> str:
    given = sorted(item for item in partitions.items() if item[1])
    if len(partitions) == 1:
        return "".join(f": {detail}" for _, detail in given)
    shown = [f"{topic}-{index}: {detail}" for (topic, index), detail in given[:DETAILED]]
    more = f"; and {len(given) - DETAILED} more" if len(given) > DETAILED else ""
    return f" ({'; '.join(shown)}{more})" if shown else ""
