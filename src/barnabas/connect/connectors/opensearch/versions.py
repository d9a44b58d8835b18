"""Decides whether a version conflict is just a replayed record, or a real conflict.

A document's version is the offset of its record. After a restart, the server therefore refuses each
replayed record that a later one has already replaced. That is harmless.

The server refuses new records in the same way if the stored version came from elsewhere: from a
deleted topic, from the key's earlier partition, or from another writer. Ignoring those refusals
would lose records.

The partition's content tells the two cases apart. A record that is blocked by version N is a replay
only if the record at offset N has the same id. The blocked record therefore waits until the task
has read offset N. No offset commit moves past it in the meantime.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Final, NamedTuple

from barnabas.connect.connector import Offsets
from barnabas.connect.connectors.opensearch.documents import Write
from barnabas.wire.partitions import TopicPartition

_log = logging.getLogger("barnabas.connect")

MAX_WAITING: Final = 100_000
"""The most blocked records that may wait. Any further ones are assumed to be replays, with a warning.

This bounds memory when an entire topic is read again.
"""
_CURRENT: Final = re.compile(r"current version \[(\d+)\] is higher[^\[]*\[\d+\]$")


class Blocked(NamedTuple):
    """A refused write, stripped of its content, and the stored version that blocked it."""

    write: Write
    version: int


def current_version(reason: str) -> int | None:
    """Extract the stored version from the server's conflict message. None if it has none."""
    found = _CURRENT.search(reason)
    return int(found[1]) if found else None


class Versions:
    """Holds the blocked records, by partition and by the version that blocks them."""

    def __init__(self) -> None:
        self._waiting: dict[TopicPartition, dict[int, list[Blocked]]] = {}
        self._count = 0
        self._warned: set[TopicPartition] = set()

    def wait(self, write: Write, version: int) -> None:
        """Keep a refused write until the task has read the record at offset `version`."""
        if self._count < MAX_WAITING and write.record.origin is not None:
            light = replace(write, record=write.record.replace(value=None), lines=b"")
            waiting = self._waiting.setdefault(write.record.origin, {})
            waiting.setdefault(version, []).append(Blocked(light, version))
            self._count += 1
        elif write.record.origin is not None and write.record.origin not in self._warned:
            self._warned.add(write.record.origin)
            _log.warning(
                "%s-%d: too many records have a version conflict to check them all. From offset %s on, "
                "some are skipped as repeats, unchecked. That is right if the topic is being read "
                "again. Otherwise write to a new index.",
                *write.record.origin,
                write.record.offset,
            )

    def conflicts(self, sent: Iterable[Write]) -> Iterator[Blocked]:
        """Release the records that waited for the offsets in `sent`, and yield real conflicts.

        A conflict is real if the write at the blocking offset is for a different document.
        """
        for write in sent if self._count else ():
            origin, offset = write.record.origin, write.record.offset
            if origin in self._waiting and offset is not None:
                for blocked in self._waiting[origin].pop(offset, ()):
                    self._count -= 1
                    if (blocked.write.index, blocked.write.id) != (write.index, write.id):
                        yield blocked

    def safe(self, positions: Offsets) -> Offsets:
        """Return the offsets to commit, given that everything below `positions` is sent.

        A partition's offset is held at its first waiting record. If the task has passed a blocking
        offset N and found no record to write there, compaction has removed that record in favour of
        a later one with the same key. The records that waited for offset N then count as replays.
        """
        held = {}
        for name, waiting in self._waiting.items():
            for version in [each for each in waiting if each < positions.get(name, 0)]:
                self._count -= len(waiting.pop(version))
            if waiting and name in positions:
                held[name] = min(first.write.record.offset or 0 for first, *_ in waiting.values())
        return {**positions, **held}

    def forget(self, partitions: Iterable[TopicPartition]) -> None:
        """Drop the waiting records of revoked partitions."""
        for name in partitions:
            self._count -= sum(map(len, self._waiting.pop(name, {}).values()))
