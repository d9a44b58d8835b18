"""The group coordinator's view of the cluster metadata: topics, and the configs of groups."""

from collections.abc import Iterable, Mapping, Sequence, Set
from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.groups.consumer.topics import TopicMetadataView
from barnabas.server.coordinators.groups.state import ASSIGNMENT_MS, HEARTBEAT_MS, SESSION_MS
from barnabas.server.metadata.image.configs import GROUP
from barnabas.telemetry import get_logger

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.metadata.image.topics import Topic

log = get_logger("barnabas.server")

#: Group config -> the node configs that hold its minimum and maximum. None means that no node
#: config sets that limit.
_CONFIGS: Final[Mapping[str, tuple[str | None, str | None]]] = {
    SESSION_MS: ("group.consumer.min.session.timeout.ms", "group.consumer.max.session.timeout.ms"),
    HEARTBEAT_MS: (
        "group.consumer.min.heartbeat.interval.ms",
        "group.consumer.max.heartbeat.interval.ms",
    ),
    ASSIGNMENT_MS: (
        "group.consumer.min.assignment.interval.ms",
        "group.consumer.max.assignment.interval.ms",
    ),
    "share.session.timeout.ms": (
        "group.share.min.session.timeout.ms",
        "group.share.max.session.timeout.ms",
    ),
    "share.heartbeat.interval.ms": (
        "group.share.min.heartbeat.interval.ms",
        "group.share.max.heartbeat.interval.ms",
    ),
    "share.assignment.interval.ms": (
        "group.share.min.assignment.interval.ms",
        "group.share.max.assignment.interval.ms",
    ),
    "streams.session.timeout.ms": (
        "group.streams.min.session.timeout.ms",
        "group.streams.max.session.timeout.ms",
    ),
    "streams.heartbeat.interval.ms": (
        "group.streams.min.heartbeat.interval.ms",
        "group.streams.max.heartbeat.interval.ms",
    ),
    "streams.assignment.interval.ms": (
        "group.streams.min.assignment.interval.ms",
        "group.streams.max.assignment.interval.ms",
    ),
    "streams.task.offset.interval.ms": ("group.streams.min.task.offset.interval.ms", None),
    "streams.num.standby.replicas": (None, "group.streams.max.standby.replicas"),
    "streams.initial.rebalance.delay.ms": (None, None),
    "streams.acceptable.recovery.lag": (None, None),
}


class ImageTopics:
    """Implements the groups' `Topics` interface over the node's committed metadata."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node

    @property
    def version(self) -> int:
        """The offset of the last metadata record."""
        return self._node.image.provenance.offset

    def by_name(self, name: str) -> TopicMetadataView | None:
        """The topic with this name, or None."""
        return _facts(self._node.image.topics.by_name.get(name))

    def by_id(self, topic_id: bytes) -> TopicMetadataView | None:
        """The topic with this id, or None."""
        return _facts(self._node.image.topics.by_id.get(topic_id))

    def names(self) -> Set[str]:
        """The names of all topics."""
        return self._node.image.topics.by_name.keys()

    def racks(self, topic_id: bytes, partition: int) -> Sequence[str]:
        """The rack of each of a partition's replicas. Brokers without a rack are left out."""
        image = self._node.image
        topic = image.topics.by_id.get(topic_id)
        found = None if topic is None else topic.partitions.get(partition)
        brokers = [image.cluster.brokers.get(r) for r in (found.replicas if found else ())]
        return [b.rack for b in brokers if b is not None and b.rack is not None]


def _facts(topic: Topic | None) -> TopicMetadataView | None:
    return None if topic is None else TopicMetadataView(topic.name, topic.id, len(topic.partitions))


class GroupConfigs:
    """Reads and caches the configs that are set for each group, clamped to the node's limits.

    The limits may have changed since a value was stored. A value outside them is clamped with a
    warning, as in Kafka.
    """

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._known: dict[str, tuple[Mapping[str, str], Mapping[str, int]]] = {}

    def __call__(self, group_id: str) -> Mapping[str, int]:
        """Return the numeric configs that are set for the group, by name."""
        stored = self._node.image.configs.of(GROUP, group_id)
        if not stored:
            self._known.pop(group_id, None)
            return {}
        known = self._known.get(group_id)
        if known is None or known[0] is not stored:
            known = self._known[group_id] = (stored, self._read(group_id, stored))
        return known[1]

    def forget(self, changed: Iterable[tuple[int, str]]) -> None:
        """Drop the cached configs of the groups among these resources, given as (type, name)."""
        for kind, name in changed:
            if kind == GROUP:
                self._known.pop(name, None)

    def _read(self, group_id: str, stored: Mapping[str, str]) -> Mapping[str, int]:
        found = {}
        for name, (lowest, highest) in _CONFIGS.items():
            text = stored.get(name)
            if text is None:
                continue
            try:
                value = int(text)
            except ValueError:
                continue  # another release wrote a value that is not a number; ignore it
            low = self._node.config.get_int(lowest) if lowest else 0
            high = self._node.config.get_int(highest) if highest else value
            found[name] = min(max(value, low), high)
            if found[name] != value:
                log.warning("group %s: %s=%d counts as %d", group_id, name, value, found[name])
        return found
