"""A fast parser for the Produce requests that clients usually send, and their success response.

The parser declines any other request. The caller then uses the generated codec, which either
decodes the request or reports what is wrong with it.
"""

from __future__ import annotations

from typing import Final, final

from librt.strings import BytesWriter, write_i16_be, write_i32_be, write_i64_be

from barnabas.records.batch import HEADER_SIZE
from barnabas.server.datapath.protocol import Reader
from barnabas.server.datapath.replicas.produced_batch import ProducedBatch

FLEXIBLE_FROM: Final = 9
IDS_FROM: Final = 13
#: The most partitions that are handled in one step. A larger request is declined, and is then
#: handled in time slices so that it does not block the event loop.
MAX_PARTITIONS: Final = 1024


@final
class ProducedTopic:
    """The batches that a request has for one topic."""

    __slots__ = ("batches", "head", "key")

    def __init__(self, key: str | bytes, head: bytes = b"") -> None:
        #: The topic's name, or from v13 on its id.
        self.key = key
        #: The request's bytes in front of this topic's first partition. The response has the same
        #: bytes there, so `acknowledge` copies them.
        self.head = head
        self.batches: list[ProducedBatch] = []


@final
class Produced:
    """A parsed Produce request."""

    __slots__ = ("acks", "ordinary", "timeout_ms", "topics", "transactional_id")

    def __init__(self, transactional_id: str | None, acks: int, timeout_ms: int) -> None:
        self.transactional_id = transactional_id
        self.acks = acks
        self.timeout_ms = timeout_ms
        self.topics: list[ProducedTopic] = []
        #: Whether `read_produce` parsed the request. If so, it is small enough to handle in one
        #: step, and each of its topics has a `head`.
        self.ordinary = False


def read_produce(frame: bytes, pos: int, version: int) -> Produced | None:
    """Parse the request body at `pos`. Returns None if it is malformed, unusual or very large."""
    reader = Reader(frame, pos, version >= FLEXIBLE_FROM)
    try:
        produced = _read(reader, version >= IDS_FROM)
    except (IndexError, UnicodeDecodeError):
        return None
    topics = produced.topics
    if not topics or reader.pos != len(frame):
        return None
    if len(topics) > 1 and len({each.key for each in topics}) < len(topics):
        return None
    produced.ordinary = True
    return produced


def _read(reader: Reader, by_id: bool) -> Produced:
    frame = reader.data
    produced = Produced(reader.text(), reader.int16(), reader.int32())
    head, partitions = reader.pos, 0
    for _ in range(reader.count()):
        key, count = reader.topic(by_id), reader.count()
        partitions += count
        if not count or partitions > MAX_PARTITIONS:
            raise IndexError
        topic = ProducedTopic(key, frame[head : reader.pos])
        produced.topics.append(topic)
        for _ in range(count):
            index, size = reader.int32(), reader.length()
            if size < HEADER_SIZE:
                raise IndexError
            topic.batches.append(ProducedBatch(index, frame, reader.pos, size))
            reader.pos += size
            reader.no_tags()
        head = reader.pos
        reader.no_tags()
    reader.no_tags()
    return produced


def acknowledge(version: int, correlation_id: int, produced: Produced, throttle_ms: int) -> bytes:
    """Encode the response to a request from `read_produce` in which no partition has failed."""
    tags = b"\0" if version >= FLEXIBLE_FROM else b""
    no_errors = b"\1\0\0" if tags else b"\0\0\0\0\xff\xff" if version == 8 else b""
    out = BytesWriter()
    write_i32_be(out, correlation_id)
    out.write(tags)
    for topic in produced.topics:
        out.write(topic.head)
        for batch in topic.batches:
            write_i32_be(out, batch.index)
            write_i16_be(out, 0)
            write_i64_be(out, batch.base_offset)
            write_i64_be(out, batch.append_time)
            if version >= 5:
                write_i64_be(out, batch.log_start)
            out.write(no_errors)
    out.write(tags)
    write_i32_be(out, throttle_ms)
    out.write(tags)
    return out.getvalue()
