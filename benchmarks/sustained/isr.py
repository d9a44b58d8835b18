"""Reads the changes of the ISRs from a metadata log, which has the same format on both sides.

Polling would miss a replica that leaves and returns at once, and a broker's counters start again
with its process. The log has every change, with its time.
"""

from collections.abc import Iterator, Sequence

from barnabas.records.batch import iter_batches
from barnabas.records.record import read_records
from barnabas.server.metadata.framing import decode_record
from barnabas.server.metadata.record_types import (
    PartitionChangeRecord,
    PartitionRecord,
    TopicRecord,
)
from barnabas.wire.message import Message
from benchmarks.harness.timeline import IsrChange

MAX_BATCH_BYTES = 8 << 20


def _messages(log: bytes) -> Iterator[tuple[int, Message]]:
    for position, header in iter_batches(log):
        if not header.is_control:
            for record in read_records(log, position, limit=MAX_BATCH_BYTES):
                yield record.timestamp, decode_record(record.value)


def changes(log: bytes, origin: float) -> list[IsrChange]:
    """All changes in a log that begins at offset 0, with times in seconds since `origin`."""
    names: dict[bytes, str] = {}
    isrs: dict[str, set[int]] = {}
    found = []
    for ms, message in _messages(log):
        if isinstance(message, TopicRecord):
            names[message.topic_id] = message.name
        if isinstance(message, PartitionRecord | PartitionChangeRecord) and message.isr is not None:
            partition = f"{names[message.topic_id]}-{message.partition_id}"
            before = set(message.replicas) if partition not in isrs else isrs[partition]
            after = isrs[partition] = set(message.isr)
            at = round(ms / 1000 - origin, 3)
            found += (IsrChange(at, partition, n, n in after) for n in sorted(before ^ after))
    return found


def full_at(history: Sequence[IsrChange], since: float) -> float | None:
    """The first time from `since` on at which no replica was outside its ISR, if there is one."""
    outside, at = 0, since
    for change in history:
        if change.at > at:
            if not outside:
                break
            at = change.at
        outside += -1 if change.joined else 1
    return None if outside else at
