"""Remembers the topics that an Admin has just created, which brokers learn of with a delay."""

from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from barnabas.ports import Clock

PROPAGATION_MS: Final = 10_000
"""How long "unknown topic" is retried for a new topic.

After this time the error is believed, because another client may have deleted the topic.
"""


class RecentTopic(NamedTuple):
    """A topic that the controller has confirmed. `partitions` is -1 if it gave no number."""

    name: str
    partitions: int
    id: bytes | None = None


class RecentTopics:
    """The topics created in the last `PROPAGATION_MS`, for which "unknown topic" is retried.

    For these topics the error means that a broker is lagging, not that the topic is missing.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._topics: dict[object, tuple[RecentTopic, int]] = {}

    def add(self, topics: Iterable[RecentTopic]) -> None:
        """Remember topics that were just created or given more partitions."""
        now = self._clock.monotonic_ms()
        self._topics = {key: entry for key, entry in self._topics.items() if entry[1] > now}
        for topic in topics:
            for key in (topic.name, topic.id or topic.name):
                self._topics[key] = topic, now + PROPAGATION_MS

    def forget(self, topics: Collection[str | bytes]) -> None:
        """Forget topics that are being deleted. They are given by name or by id."""
        names = {self._topics[key][0].name for key in topics if key in self._topics}
        self._topics = {key: e for key, e in self._topics.items() if e[0].name not in names}

    def __contains__(self, item: object) -> bool:
        """Whether an item of an admin call refers to a recent topic.

        The item may be a topic's name or id, a partition, a replica or a config resource.
        """
        match item:
            case (str(name), int(index), *_):
                entry = self._topics.get(name)
            case _:
                entry, index = self._topics.get(getattr(item, "name", item)), 0
        if entry is None or entry[1] <= self._clock.monotonic_ms():
            return False
        return entry[0].partitions < 0 or 0 <= index < entry[0].partitions
