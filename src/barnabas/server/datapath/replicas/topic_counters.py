"""Counters of records, bytes and requests for each topic, since the node started."""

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
    """The counters of one topic. The data path increments the fields directly."""

    __slots__ = FIELDS

    def __init__(self) -> None:
        self.events_in = 0
        self.bytes_in = 0
        self.bytes_out = 0
        #: Bytes of batches that were refused as too large for the topic.
        self.bytes_rejected = 0
        #: The number of partitions in Produce requests and Fetch responses, and how many of them
        #: failed.
        self.produces = 0
        self.failed_produces = 0
        self.fetches = 0
        self.failed_fetches = 0
        #: Bytes received from leaders and sent to followers. `bytes_in` and `bytes_out` exclude
        #: them.
        self.replication_bytes_in = 0
        self.replication_bytes_out = 0

    def add(self, other: TopicCounters) -> None:
        """Add the counts of `other` to these."""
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
