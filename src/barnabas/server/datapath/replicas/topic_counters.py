"""Counters of events, bytes and requests for each topic, since the start."""

from __future__ import annotations

from typing import Final, final

FIELDS: Final = (
    "bytes_in",
    "bytes_out",
    "bytes_rejected",
    "events_in",
    "failed_fetches",
    "failed_produces",
    "fetches",
    "produces",
    "replication_bytes_in",
    "replication_bytes_out",
)


@final
class TopicCounters:
    """Counts of one topic. The data path adds to the fields itself."""

    __slots__ = FIELDS

    def __init__(self) -> None:
        self.events_in = 0
        self.bytes_in = 0
        self.bytes_out = 0
        #: Of batches that were larger than the topic takes.
        self.bytes_rejected = 0
        #: Partitions asked for by Produce and answered by Fetch, and how many of them got an error.
        self.produces = 0
        self.failed_produces = 0
        self.fetches = 0
        self.failed_fetches = 0
        #: Received from leaders and sent to followers; not part of `bytes_in` and `bytes_out`.
        self.replication_bytes_in = 0
        self.replication_bytes_out = 0

    def add(self, other: TopicCounters) -> None:
        """Take over the counts of another."""
        for name in FIELDS:
            setattr(self, name, getattr(self, name) + getattr(other, name))


@final
class TopicTable:
    """The counters of all used topics, and the sum of the deleted ones."""

    __slots__ = ("_topics", "gone")

    def __init__(self) -> None:
        self._topics: dict[str, TopicCounters] = {}
        self.gone = TopicCounters()

    def of(self, topic: str) -> TopicCounters:
        """The counters of a topic."""
        counters = self._topics.get(topic)
        if counters is None:
            counters = self._topics[topic] = TopicCounters()
        return counters

    def forget(self, topic: str) -> None:
        """Move a deleted topic's counts into `gone`, so that totals never decrease."""
        counters = self._topics.pop(topic, None)
        if counters is not None:
            self.gone.add(counters)

    def items(self) -> list[tuple[str, TopicCounters]]:
        """Topics and their counters."""
        return list(self._topics.items())
