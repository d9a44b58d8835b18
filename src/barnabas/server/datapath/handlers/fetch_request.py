"""A fast parser for the Fetch requests that clients and brokers usually send.

It declines any other request. The caller then uses the generated codec, which either decodes the
request or reports what is wrong with it.
"""

from __future__ import annotations

from typing import Final, final

from librt.strings import read_i32_be, read_i64_be

from barnabas.server.datapath.protocol import UUID_BYTES, Reader
from barnabas.server.datapath.replicas.fetch_response import FLEXIBLE_FROM, IDS_FROM, SESSIONS_FROM
from barnabas.server.datapath.replicas.fetch_sessions import (
    FINAL_EPOCH,
    NO_SESSION,
    NOT_REPORTED,
    REPLICA_STATE_FROM,
    PartitionKey,
)

#: The most topics and partitions that are parsed in one step. A larger request is declined, and is
#: then decoded in time slices so that it does not block the event loop.
MAX_ELEMENTS: Final = 4096
_REPLICA_STATE_BYTES: Final = 13


@final
class WantedPartition:
    """One partition of a Fetch request. Fields that the request's version lacks keep their
    defaults.
    """

    __slots__ = (
        "high_watermark",
        "index",
        "last_fetched_epoch",
        "leader_epoch",
        "log_start_offset",
        "max_bytes",
        "offset",
        "topic",
    )

    def __init__(self, topic: str | bytes, index: int) -> None:
        #: The topic's name, or from v13 on its id.
        self.topic = topic
        self.index = index
        self.offset = self.max_bytes = 0
        self.leader_epoch = self.last_fetched_epoch = self.log_start_offset = -1
        self.high_watermark = NOT_REPORTED


@final
class WantedFetch:
    """A parsed Fetch request. Fields that its version lacks keep their defaults."""

    __slots__ = (
        "forgotten",
        "isolation_level",
        "lists_topics",
        "max_bytes",
        "max_wait_ms",
        "min_bytes",
        "partitions",
        "rack",
        "replica_epoch",
        "replica_id",
        "session_epoch",
        "session_id",
    )

    def __init__(self) -> None:
        self.replica_id = self.replica_epoch = -1
        self.max_wait_ms = self.min_bytes = self.max_bytes = self.isolation_level = 0
        self.session_id = NO_SESSION
        self.session_epoch = FINAL_EPOCH
        self.lists_topics = False
        self.partitions: list[WantedPartition] = []
        self.forgotten: list[PartitionKey] = []
        self.rack = ""


def read_fetch(frame: bytes, pos: int, version: int) -> WantedFetch | None:
    """Parse the request body at `pos`. Returns None if it is malformed, unusual or very large."""
    reader = Reader(frame, pos, version >= FLEXIBLE_FROM)
    try:
        fetch = _read(reader, version)
    except (IndexError, UnicodeDecodeError):
        return None
    return fetch if reader.pos == len(frame) else None


def _read(reader: Reader, version: int) -> WantedFetch:
    fetch, by_id = WantedFetch(), version >= IDS_FROM
    if version < REPLICA_STATE_FROM:
        fetch.replica_id = reader.int32()
    fetch.max_wait_ms = reader.int32()
    fetch.min_bytes = reader.int32()
    fetch.max_bytes = reader.int32()
    fetch.isolation_level = reader.int8()
    if version >= SESSIONS_FROM:
        fetch.session_id = reader.int32()
        fetch.session_epoch = reader.int32()
    elements = 0
    for _ in range(reader.count()):
        fetch.lists_topics = True
        topic, count = reader.topic(by_id), reader.count()
        elements = _counted(elements, count)
        for _ in range(count):
            fetch.partitions.append(_read_partition(reader, version, topic))
        reader.no_tags()
    for _ in range(reader.count() if version >= SESSIONS_FROM else 0):
        topic, count = reader.topic(by_id), reader.count()
        elements = _counted(elements, count)
        for _ in range(count):
            fetch.forgotten.append((topic, reader.int32()))
        reader.no_tags()
    if version >= 11:
        rack = reader.text()
        if rack is None:
            raise IndexError
        fetch.rack = rack
    tags = reader.uvarint() if reader.flexible else 0
    if tags:
        if tags > 1 or version < REPLICA_STATE_FROM or not _tag(reader, 1, _REPLICA_STATE_BYTES):
            raise IndexError
        fetch.replica_id = reader.int32()
        fetch.replica_epoch = reader.int64()
        reader.no_tags()
    return fetch


def _counted(elements: int, partitions: int) -> int:
    if elements + 1 + partitions > MAX_ELEMENTS:
        raise IndexError
    return elements + 1 + partitions


def _read_partition(reader: Reader, version: int, topic: str | bytes) -> WantedPartition:
    data, at = reader.data, reader.pos
    wanted = WantedPartition(topic, int(read_i32_be(data, at)))
    if version >= 9:
        at += 4
        wanted.leader_epoch = int(read_i32_be(data, at))
    wanted.offset = int(read_i64_be(data, at + 4))
    at += 12
    if version >= 12:
        wanted.last_fetched_epoch = int(read_i32_be(data, at))
        at += 4
    if version >= 5:
        wanted.log_start_offset = int(read_i64_be(data, at))
        at += 8
    wanted.max_bytes = int(read_i32_be(data, at))
    if version < FLEXIBLE_FROM:
        reader.pos = at + 4
        return wanted
    tags, reader.pos = data[at + 4], at + 5
    if tags and version >= 17 and _tag(reader, 0, UUID_BYTES):
        reader.take(UUID_BYTES)  # the follower's directory matters only to the metadata log
        tags -= 1
    if tags and version >= 18 and _tag(reader, 1, 8):
        wanted.high_watermark = reader.int64()
        tags -= 1
    if tags:
        raise IndexError
    return wanted


def _tag(reader: Reader, tag: int, size: int) -> bool:
    """If the next tagged field has this tag and size, move to its content and return True."""
    found = reader.data[reader.pos] == tag and reader.data[reader.pos + 1] == size
    if found:
        reader.pos += 2
    return found
