"""MirrorMaker 2's topic names, its binary record formats, and the translation of offsets.

"Upstream" is the source cluster and "downstream" is the target. A "copy" is the target's topic for
one of the source's topics. This module does no I/O.
"""

import struct
from bisect import bisect_left
from dataclasses import dataclass
from operator import attrgetter
from typing import Final, NamedTuple

from barnabas.wire.partitions import TopicPartition

HEARTBEATS: Final = "heartbeats"
MAX_SYNCS: Final = 256
COPY_HEADER: Final = "__barnabas.copy.id"
"""The header of an offset sync that holds the topic id of the copy in which it was measured."""
_UPSTREAM: Final = attrgetter("upstream")


class Copy(NamedTuple):
    """The current state of a copied partition on the target: its topic id and its end offset."""

    id: str
    end: int


@dataclass(frozen=True, slots=True)
class ReplicationPolicy:
    """Names the copies and MirrorMaker's internal topics.

    A copy is named after the source's alias and the topic. With `identity`, it keeps the topic's
    name, unless it is a heartbeats topic.
    """

    source: str
    target: str
    separator: str = "."
    identity: bool = False
    internal_separator: str = "."
    """The separator in the names of MirrorMaker's internal topics."""

    def remote(self, topic: str) -> str:
        """The name of a topic's copy."""
        keeps_name = self.identity and not self.is_heartbeats(topic)
        return topic if keeps_name else f"{self.source}{self.separator}{topic}"

    def is_heartbeats(self, topic: str) -> bool:
        """Return whether a topic is the heartbeats topic or a copy of it."""
        return (topic.rpartition(self.separator)[2] if self.separator else topic) == HEARTBEATS

    def is_cycle(self, topic: str) -> bool:
        """Return whether a topic was copied from the target, so that copying it back would loop."""
        named = bool(self.separator) and (not self.identity or self.is_heartbeats(topic))
        return named and self.target in topic.split(self.separator)[:-1]

    def is_internal(self, topic: str) -> bool:
        """Return whether a topic is internal to Kafka or to MirrorMaker."""
        own = topic.startswith("mm2") and topic.endswith(f"{self.internal_separator}internal")
        return own or topic.startswith(("__", ".")) or topic.endswith(self._checkpoints)

    @property
    def _checkpoints(self) -> str:
        return self.internal_separator.join(("", "checkpoints", "internal"))

    @property
    def checkpoints(self) -> str:
        """The name of the checkpoints topic, which is on the target."""
        return self.source + self._checkpoints

    def offset_syncs(self, location: str) -> str:
        """Return the name of the offset syncs topic on the cluster `location`.

        The name contains the alias of the other cluster.
        """
        other = self.target if location == "source" else self.source
        return self.internal_separator.join(("mm2-offset-syncs", other, "internal"))


def _string(text: str) -> bytes:
    data = text.encode()
    return struct.pack(">h", len(data)) + data


def encode_sync(name: TopicPartition, upstream: int, downstream: int) -> tuple[bytes, bytes]:
    """Encode an offset sync as a record's key and value."""
    return _string(name[0]) + struct.pack(">i", name[1]), struct.pack(">qq", upstream, downstream)


def decode_sync(key: bytes, value: bytes) -> tuple[TopicPartition, int, int]:
    """The reverse of `encode_sync`. Raises `struct.error` or `ValueError`."""
    upstream, downstream = struct.unpack(">qq", value)
    return (key[2:-4].decode(), struct.unpack(">i", key[-4:])[0]), upstream, downstream


def encode_checkpoint(
    group: str, name: TopicPartition, upstream: int, downstream: int, metadata: str
) -> tuple[bytes, bytes]:
    """Encode a checkpoint as a record's key and value. `name` is the partition of the copy."""
    key = _string(group) + _string(name[0]) + struct.pack(">i", name[1])
    return key, struct.pack(">hqq", 0, upstream, downstream) + _string(metadata)


def encode_heartbeat(source: str, target: str, time_ms: int) -> tuple[bytes, bytes]:
    """Encode a heartbeat as a record's key and value."""
    return _string(source) + _string(target), struct.pack(">hq", 0, time_ms)


class _Sync(NamedTuple):
    upstream: int
    downstream: int
    copy_id: str | None = None


class OffsetSyncs:
    """Keeps the recent offset syncs of each partition, and translates offsets with them.

    A sync (upstream, downstream) promises that every source record after `upstream` lands after
    `downstream` in the copy.

    The promise holds only for the copy in which the sync was measured. Old syncs stay in their
    topic when a copy or its cluster is created again, so `translate` checks which copy a sync
    belongs to.
    """

    def __init__(self) -> None:
        self._syncs: dict[TopicPartition, list[_Sync]] = {}

    def add(
        self, name: TopicPartition, upstream: int, downstream: int, copy_id: str | None = None
    ) -> None:
        """Add a sync. Beyond `MAX_SYNCS`, every other sync in the older half is dropped.

        Known syncs at or after the same upstream offset are removed, because the mirror was rewound
        or has measured that offset again.
        """
        syncs = self._syncs.setdefault(name, [])
        del syncs[bisect_left(syncs, upstream, key=_UPSTREAM) :]
        syncs.append(_Sync(upstream, downstream, copy_id))
        if len(syncs) > MAX_SYNCS:
            del syncs[1 : MAX_SYNCS // 2 : 2]

    def translate(self, name: TopicPartition, offset: int, copy: Copy) -> int | None:
        """Return the offset in the copy at which a group that committed `offset` should resume.

        The group may read records twice, but never skips one. Returns None if no sync applies.

        Syncs that Java wrote have no copy id. A sync that points beyond the end of the copy is
        taken to belong to an earlier copy.
        """
        syncs = self._syncs.get(name, [])
        for sync in reversed(syncs[: bisect_left(syncs, offset, key=_UPSTREAM)]):
            if sync.copy_id in (None, copy.id) and sync.downstream < copy.end:
                return sync.downstream + 1
        return None
