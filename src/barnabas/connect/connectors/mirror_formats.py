"""MirrorMaker 2's topic names, its binary records, and the translation of offsets. Pure."""

from __future__ import annotations

import struct
from bisect import bisect_left
from dataclasses import dataclass
from operator import attrgetter
from typing import Final, NamedTuple

from barnabas.wire.partitions import TopicPartition

HEARTBEATS: Final = "heartbeats"
MAX_SYNCS: Final = 256
COPY_HEADER: Final = "__barnabas.copy.id"
"""Of an offset sync: the topic id of the copy that it was measured in."""
_UPSTREAM: Final = attrgetter("upstream")


class Copy(NamedTuple):
    """A partition of the target as it is now."""

    id: str
    end: int


@dataclass(frozen=True, slots=True)
class ReplicationPolicy:
    """How copies are named. With `identity` they keep their names, except heartbeats."""

    source: str
    target: str
    separator: str = "."
    identity: bool = False
    internal_separator: str = "."
    """In the names of MirrorMaker's own topics."""

    def remote(self, topic: str) -> str:
        """The name of a topic's copy."""
        keeps_name = self.identity and not self.is_heartbeats(topic)
        return topic if keeps_name else f"{self.source}{self.separator}{topic}"

    def is_heartbeats(self, topic: str) -> bool:
        """Whether it is the heartbeats topic or a copy of it."""
        return (topic.rpartition(self.separator)[2] if self.separator else topic) == HEARTBEATS

    def is_cycle(self, topic: str) -> bool:
        """Whether the topic has come from the target."""
        named = bool(self.separator) and (not self.identity or self.is_heartbeats(topic))
        return named and self.target in topic.split(self.separator)[:-1]

    def is_internal(self, topic: str) -> bool:
        """Whether it belongs to Kafka or to MirrorMaker."""
        own = topic.startswith("mm2") and topic.endswith(f"{self.internal_separator}internal")
        return own or topic.startswith(("__", ".")) or topic.endswith(self._checkpoints)

    @property
    def _checkpoints(self) -> str:
        return self.internal_separator.join(("", "checkpoints", "internal"))

    @property
    def checkpoints(self) -> str:
        """The topic of checkpoints, on the target."""
        return self.source + self._checkpoints

    def offset_syncs(self, location: str) -> str:
        """The topic of offset syncs. It is named after the cluster that it is not on."""
        other = self.target if location == "source" else self.source
        return self.internal_separator.join(("mm2-offset-syncs", other, "internal"))


def _string(text: str) -> bytes:
    data = text.encode()
    return struct.pack(">h", len(data)) + data


def encode_sync(name: TopicPartition, upstream: int, downstream: int) -> tuple[bytes, bytes]:
    """Key and value."""
    return _string(name[0]) + struct.pack(">i", name[1]), struct.pack(">qq", upstream, downstream)


def decode_sync(key: bytes, value: bytes) -> tuple[TopicPartition, int, int]:
    """The reverse of `encode_sync`. Raises `struct.error` or `ValueError`."""
    upstream, downstream = struct.unpack(">qq", value)
    return (key[2:-4].decode(), struct.unpack(">i", key[-4:])[0]), upstream, downstream


def encode_checkpoint(
    group: str, name: TopicPartition, upstream: int, downstream: int, metadata: str
) -> tuple[bytes, bytes]:
    """Key and value; `name` is the copy's."""
    key = _string(group) + _string(name[0]) + struct.pack(">i", name[1])
    return key, struct.pack(">hqq", 0, upstream, downstream) + _string(metadata)


def encode_heartbeat(source: str, target: str, time_ms: int) -> tuple[bytes, bytes]:
    """Key and value."""
    return _string(source) + _string(target), struct.pack(">hq", 0, time_ms)


class _Sync(NamedTuple):
    upstream: int
    downstream: int
    copy_id: str | None = None


class OffsetSyncs:
    """A sync (u, d) says: the copies of all records after offset u are after offset d.

    That holds for one copy only. The syncs stay in their topic when a copy or its cluster is made anew.
    """

    def __init__(self) -> None:
        self._syncs: dict[TopicPartition, list[_Sync]] = {}

    def add(
        self, name: TopicPartition, upstream: int, downstream: int, copy_id: str | None = None
    ) -> None:
        """A sync replaces those at or after its offset: the copy was rewound."""
        syncs = self._syncs.setdefault(name, [])
        del syncs[bisect_left(syncs, upstream, key=_UPSTREAM) :]
        syncs.append(_Sync(upstream, downstream, copy_id))
        if len(syncs) > MAX_SYNCS:
            del syncs[1 : MAX_SYNCS // 2 : 2]

    def translate(self, name: TopicPartition, offset: int, copy: Copy) -> int | None:
        """Where a group that is at `offset` goes on in the copy. It may repeat, but never skips.

        Java's syncs don't name their copy. One that points beyond its end is of another.
        """
        syncs = self._syncs.get(name, [])
        for sync in reversed(syncs[: bisect_left(syncs, offset, key=_UPSTREAM)]):
            if sync.copy_id in (None, copy.id) and sync.downstream < copy.end:
                return sync.downstream + 1
        return None
