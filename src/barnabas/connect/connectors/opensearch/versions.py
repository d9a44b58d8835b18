"""Tells a repeated record from a real conflict of versions.

A document's version is the offset of its record. After a restart the server therefore refuses the
repeated records that a later one has replaced, which is right. But it refuses new records in the same
way if the version is from elsewhere: from a topic that was deleted, from the key's earlier partition,
or from another writer. To ignore those would lose them.

The partition itself decides. A record that version N blocks is only repeated if the record at offset
N has the same id. So it waits until the task has read that far, and no commit passes it meanwhile.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Final, NamedTuple

from barnabas.connect.connector import Offsets
from barnabas.connect.connectors.opensearch.documents import Write
from barnabas.wire.partitions import TopicPartition

MAX_WAITING: Final = 100_000
"""Bounds memory when a whole topic is read again. Further records count as repeated."""
_CURRENT: Final = re.compile(r"current version \[(\d+)\] is higher[^\[]*\[\d+\]$")


class Blocked(NamedTuple):
    """A write without its content, and the version that the server has."""

    write: Write
    version: int


def current_version(reason: str) -> int | None:
    """The version that the server's message about a conflict names."""
    found = _CURRENT.search(reason)
    return int(found[1]) if found else None


class Versions:
    """The blocked records that wait, by partition and by the version that blocks them."""

    def __init__(self) -> None:
        self._waiting: dict[TopicPartition, dict[int, list[Blocked]]] = {}
        self._count = 0

    def wait(self, write: Write, version: int) -> None:
        """Keep a refused write until the offset `version` is read."""
        if self._count < MAX_WAITING and write.record.origin is not None:
            light = replace(write, record=write.record.replace(value=None), lines=b"")
            waiting = self._waiting.setdefault(write.record.origin, {})
            waiting.setdefault(version, []).append(Blocked(light, version))
            self._count += 1

    def conflicts(self, sent: Iterable[Write]) -> Iterator[Blocked]:
        """The waiting records that the writes at their versions' offsets don't explain."""
        for write in sent if self._count else ():
            origin, offset = write.record.origin, write.record.offset
            if origin in self._waiting and offset is not None:
                for blocked in self._waiting[origin].pop(offset, ()):
                    self._count -= 1
                    if (blocked.write.index, blocked.write.id) != (write.index, write.id):
                        yield blocked

    def safe(self, positions: Offsets) -> Offsets:
        """The offsets to commit, once everything below `positions` is sent.

        An offset that was passed without a write was compacted away, so a later record has its key.
        """
        held = {}
        for name, waiting in self._waiting.items():
            for version in [each for each in waiting if each < positions.get(name, 0)]:
                self._count -= len(waiting.pop(version))
            if waiting and name in positions:
                held[name] = min(first.write.record.offset or 0 for first, *_ in waiting.values())
        return {**positions, **held}

    def forget(self, partitions: Iterable[TopicPartition]) -> None:
        """Another task reads these partitions now."""
        for name in partitions:
            self._count -= sum(map(len, self._waiting.pop(name, {}).values()))
