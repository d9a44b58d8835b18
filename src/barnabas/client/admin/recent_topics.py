"""The topics that an Admin has just created. Brokers and coordinators each learn of them later."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from barnabas.ports import Clock

PROPAGATION_MS: Final = 10_000
"""For so long, "unknown topic" means "not yet". After it, someone else may have deleted the topic."""


class RecentTopic(NamedTuple):
    """What the controller has confirmed. `partitions` is -1 if it did not give the number."""

    name: str
    partitions: int
    id: bytes | None = None


class RecentTopics:
    """Tells a broker that lags from a topic that does not exist."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._topics: dict[object, tuple[RecentTopic, int]] = {}

    def add(self, topics: Iterable[RecentTopic]) -> None:
        """These topics were created, or got more partitions."""
        now = self._clock.monotonic_ms()
        self._topics = {key: entry for key, entry in self._topics.items() if entry[1] > now}
        for topic in topics:
            for key in (topic.name, topic.id or topic.name):
                self._topics[key] = topic, now + PROPAGATION_MS

    def forget(self, topics: Collection[str | bytes]) -> None:
        """These topics are being deleted, by name or by id."""
        names = {self._topics[key][0].name for key in topics if key in self._topics}
        self._topics = {key: e for key, e in self._topics.items() if e[0].name not in names}

    def __contains__(self, item: object) -> bool:
        """`item` is that of a call: a name, an id, a partition, a replica or a config resource."""
        match item:
            case (str(name), int(index), *_):
                entry = self._topics.get(name)
            case _:
                entry, index = self._topics.get(getattr(item, "name", item)), 0
        if entry is None or entry[1] <= self._clock.monotonic_ms():
            return False
        return entry[0].partitions < 0 or 0 <= index < entry[0].partitions
