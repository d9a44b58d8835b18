"""The format of `log-start-offset-checkpoint`, with a checksummed copy of each entry.

One wrong digit in this file would delete records on all replicas, or bring deleted records back. So
each entry has a second line, `#<topic>:<partition> <checksum> <offset>`, which takes precedence if
its checksum is right.

Apache Kafka reads that line as a partition that it does not have, and drops it when it rewrites the
file. So a stale copy cannot override a log start that Kafka has changed.
"""

import re
from binascii import crc32
from collections.abc import Mapping
from typing import Final

from barnabas.server.log.checkpoints import decode_offsets, encode_offsets
from barnabas.server.log.errors import LogDamaged
from barnabas.wire.partitions import TopicPartition

_ENTRY: Final = re.compile(r"^([\w.-]+) (\d{1,10}) (\d{1,19})$", re.ASCII | re.MULTILINE)
_COPY: Final = re.compile(r"#([\w.-]{1,249}):(\d{1,10}) (\d{1,10}) (\d{1,19})", re.ASCII)


def encode_log_starts(starts: Mapping[TopicPartition, int]) -> bytes:
    """Encode the file: Kafka's entries first, and then their checksummed copies."""
    copies = {
        (f"#{topic}:{partition}", _checksum(topic, partition, offset)): offset
        for (topic, partition), offset in starts.items()
    }
    return encode_offsets({**starts, **copies})


def decode_log_starts(data: bytes) -> tuple[dict[TopicPartition, int], bool]:
    """The log starts that can be trusted, and whether the file is damaged."""
    text = data.decode(errors="replace")
    if "#" not in text and ":" not in text:
        try:
            return decode_offsets(data), False
        except LogDamaged:
            return {}, True
    entries = {(topic, int(partition)): int(at) for topic, partition, at in _ENTRY.findall(text)}
    copies = {
        (topic, int(partition)): int(offset)
        for topic, partition, checksum, offset in _COPY.findall(text)
        if int(checksum) == _checksum(topic, int(partition), int(offset))
    }
    # A copy has no matching entry, so an entry's name is damaged. That entry might now name another
    # partition, so trust only the copies.
    if copies.keys() - entries.keys():
        return copies, True
    return entries | copies, entries != copies


def _checksum(topic: str, partition: int, offset: int) -> int:
    """The checksum of an entry. It has 31 bits, because Kafka parses it as a partition number."""
    return crc32(f"{topic} {partition} {offset}".encode()) >> 1
