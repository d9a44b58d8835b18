"""Consumer groups' view of the cluster's topics, and the hash that detects changes to them."""

from collections.abc import Iterable, Sequence, Set
from struct import Struct
from typing import Final, NamedTuple, Protocol

from xxhash import xxh3_64_intdigest

_MAGIC: Final = b"\x00"
_INT: Final = Struct("<i")
_HASH: Final = Struct("<Q")


class TopicMetadataView(NamedTuple):
    """A topic's name, id and number of partitions."""

    name: str
    topic_id: bytes
    partitions: int


class Topics(Protocol):
    """A read-only view of the topics in the committed cluster metadata."""

    @property
    def version(self) -> int:
        """The offset of the last metadata record, which increases with every change."""

    def by_name(self, name: str) -> TopicMetadataView | None:
        """The topic with this name, or None."""

    def by_id(self, topic_id: bytes) -> TopicMetadataView | None:
        """The topic with this id, or None."""

    def names(self) -> Set[str]:
        """The names of all topics."""

    def racks(self, topic_id: bytes, partition: int) -> Sequence[str]:
        """The rack of each of a partition's replicas. Replicas with no known rack are left out."""


class NoTopics:
    """The `Topics` of a cluster that has no topics."""

    version = -1

    def by_name(self, name: str) -> TopicMetadataView | None:
        """Return None, because no topic exists."""
        del name
        return None

    def by_id(self, topic_id: bytes) -> TopicMetadataView | None:
        """Return None, because no topic exists."""
        del topic_id
        return None

    def names(self) -> Set[str]:
        """Return an empty set."""
        return frozenset()

    def racks(self, topic_id: bytes, partition: int) -> Sequence[str]:
        """Return no racks."""
        del topic_id, partition
        return ()


def intersect_names(topics: Set[str], names: Set[str]) -> set[str]:
    """Intersect two sets of topic names by iterating over the smaller one.

    A member may subscribe to any number of topics that do not exist, and those must not slow down
    other members' joins.
    """
    if len(names) > len(topics):
        return {name for name in topics if name in names}
    return {name for name in names if name in topics}


class TopicHashes:
    """Computes Kafka's metadata hash (KIP-1101) of a group's topics, and caches each topic's hash.

    The caller must call `forget` for each topic that changes.
    """

    __slots__ = ("_known", "_topics")

    def __init__(self, topics: Topics) -> None:
        self._topics = topics
        self._known: dict[str, int] = {}

    def forget(self, names: Iterable[str]) -> None:
        """Drop the cached hashes of topics that changed."""
        for name in names:
            self._known.pop(name, None)

    def of_group(self, names: Iterable[str]) -> int:
        """The combined hash of the named topics that exist, as a signed number; 0 if none exists."""
        existing = [topic for name in names if (topic := self._topics.by_name(name)) is not None]
        existing.sort(key=_key)
        out = bytearray()
        for topic in existing:
            out += _HASH.pack(self._of_topic(topic))
        return _signed(xxh3_64_intdigest(bytes(out))) if out else 0

    def _of_topic(self, topic: TopicMetadataView) -> int:
        known = self._known.get(topic.name)
        if known is None:
            known = self._known[topic.name] = topic_hash(self._topics, topic)
        return known


def topic_hash(topics: Topics, topic: TopicMetadataView) -> int:
    """The hash of one topic: its id, name, partitions and their racks."""
    out = bytearray(_MAGIC)
    out += topic.topic_id[7::-1] + topic.topic_id[:7:-1]
    out += _text(topic.name)
    out += _INT.pack(topic.partitions)
    for partition in range(topic.partitions):
        out += _INT.pack(partition)
        for rack in sorted(topics.racks(topic.topic_id, partition), key=_utf16):
            text = _text(rack)
            out += text[-_INT.size :] + text
    return xxh3_64_intdigest(bytes(out))


def _text(text: str) -> bytes:
    units = text.encode("utf-16-le", "surrogatepass")
    return units + _INT.pack(len(units) // 2)


def _utf16(text: str) -> bytes:
    """A sort key that orders strings by UTF-16 code units, as Java does."""
    return text.encode("utf-16-be", "surrogatepass")


def _key(topic: TopicMetadataView) -> bytes:
    return _utf16(topic.name)


def _signed(value: int) -> int:
    return value - (1 << 64) if value >> 63 else value
