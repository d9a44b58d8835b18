"""Decides whether a version conflict is just a replayed record, or a real conflict.

A document's version is the offset of its record. After a restart, the server therefore refuses each
replayed record that a later one has already replaced. That is harmless.

The server refuses new records in the same way if the stored version came from elsewhere: from a
deleted topic, from the key's earlier partition, or from another writer. Ignoring those refusals
would lose records.

The partition's content tells the two cases apart. A record that is blocked by version N waits, and
no offset commit moves past it, until one of these happens:

- The task writes the same document from offset N or later. The record was a replay, or is outdated.
- The record at offset N is for another document. The conflict is real.
- The task has read all that the partition had when the record was refused. The conflict is real:
  offset N held no record to write, and not because compaction preferred a later one.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import Final, NamedTuple

from barnabas.connect.connector import Offsets
from barnabas.connect.connectors.opensearch.documents import Write
from barnabas.telemetry import get_logger
from barnabas.wire.partitions import TopicPartition

_log = get_logger("barnabas.connect")

MAX_WAITING: Final = 100_000
"""The most blocked records that may wait. Any further ones are assumed to be replays, with a warning.

This bounds memory when an entire topic is read again.
"""
_CURRENT: Final = re.compile(r"current version \[(\d+)\] is higher[^\[]*\[\d+\]$")


class Blocked(NamedTuple):
    """A refused write, stripped of its content, and the stored version that blocked it."""

    write: Write
    version: int
    end: int
    """The partition's end offset when the write was refused."""


def current_version(reason: str) -> int | None:
    """Extract the stored version from the server's conflict message. None if it has none."""
    found = _CURRENT.search(reason)
    return int(found[1]) if found else None


class Versions:
    """Holds the blocked records, by partition and by the version that blocks them."""

    def __init__(self) -> None:
        self._waiting: dict[TopicPartition, dict[int, list[Blocked]]] = {}
        self._blockers: dict[tuple[TopicPartition | None, tuple[str, str]], int] = {}
        """The version for which each partition's records of a document wait."""
        self._count = 0
        self._warned: set[TopicPartition] = set()

    def wait(self, write: Write, version: int, end: int | None = None) -> None:
        """Keep a refused write until it is decided, at the latest at the offset `end`."""
        if self._count < MAX_WAITING and write.record.origin is not None:
            light = replace(write, record=write.record.replace(value=None), lines=b"")
            waiting = self._waiting.setdefault(write.record.origin, {})
            waiting.setdefault(version, []).append(Blocked(light, version, end or version + 1))
            self._blockers[write.record.origin, write.place] = version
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

    def _release(
        self, origin: TopicPartition, version: int, place: tuple[str, str] | None = None
    ) -> list[Blocked]:
        """Remove the records that wait for `version`, or only those of the document `place`."""
        waiting, released = self._waiting[origin], []
        for each in waiting.pop(version, ()):
            if place in (None, each.write.place):
                released.append(each)
                self._blockers.pop((origin, each.write.place), None)
            else:
                waiting.setdefault(version, []).append(each)
        self._count -= len(released)
        return released

    def conflicts(self, sent: Iterable[Write]) -> Iterator[Blocked]:
        """Release the records that the writes `sent` decide, and yield the real conflicts."""
        for write in sent if self._count else ():
            origin, offset = write.record.origin, write.record.offset
            if origin in self._waiting and offset is not None:
                if (version := self._blockers.get((origin, write.place), offset)) < offset:
                    self._release(origin, version, write.place)
                yield from (
                    b for b in self._release(origin, offset) if b.write.place != write.place
                )

    def overdue(self, position: Callable[[TopicPartition], int | None]) -> Iterator[Blocked]:
        """Yield the real conflicts, given that everything below each `position` is sent."""
        for name, waiting in self._waiting.items():
            reached = (position(name) or 0) if waiting else 0
            for version in [each for each in waiting if waiting[each][-1].end <= reached]:
                yield from self._release(name, version)

    def safe(self, positions: Offsets) -> Offsets:
        """Return the offsets to commit. Each is held at its partition's first waiting record."""
        held = {
            name: min(first.write.record.offset or 0 for first, *_ in waiting.values())
            for name, waiting in self._waiting.items()
            if waiting and name in positions
        }
        return {**positions, **held}

    def forget(self, partitions: Iterable[TopicPartition]) -> None:
        """Drop the waiting records of revoked partitions."""
        for name in partitions:
            for version in list(self._waiting.get(name, ())):
                self._release(name, version)
