"""Updates that lack a large value, for rows that the table does not have.

They can't be written. After a crash they are harmless: the record is a repeat, and the delete that
removed its row follows. So they wait for that delete, hold back the offset meanwhile, and are bad
records only if it does not come.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from barnabas.connect.connector import Offsets, SinkContext
from barnabas.connect.connectors.exact.rows import missing_value
from barnabas.connect.connectors.exact.tables import Change
from barnabas.connect.records import Record
from barnabas.wire.partitions import TopicPartition

QUIET_MS: Final = 5000
"""No delete follows if the partition has had no record for this long."""
_LONGEST_MS: Final = 120_000
_MOST_KEYS: Final = 50_000


class _Waiting(NamedTuple):
    since_ms: int
    records: list[Record]


class Orphans:
    """By table and key, oldest first."""

    def __init__(self) -> None:
        self._waiting: dict[tuple[str, object], _Waiting] = {}
        self._written_ms: dict[TopicPartition | None, int] = {}

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def note(self, changes: Sequence[Change], unwritten: Sequence[Change], now_ms: int) -> None:
        """Take in a committed transaction. A delete or a whole row settles the earlier updates."""
        lacking = set(map(id, unwritten))
        for change in changes if lacking or self._waiting else ():
            key, self._written_ms[change.batch.origin] = (change.table, change.identity), now_ms
            if id(change) in lacking:
                waiting = self._waiting.setdefault(key, _Waiting(now_ms, []))
                record = change.batch.record(change.at)  # a write that is retried has it again
                if all(
                    (r.origin, r.offset) != (record.origin, record.offset) for r in waiting.records
                ):
                    waiting.records.append(record)
            elif change.action == "truncate":
                self._waiting = {k: v for k, v in self._waiting.items() if k[0] != change.table}
            elif change.action != "patch":
                self._waiting.pop(key, None)

    def report_overdue(self, context: SinkContext, now_ms: int) -> None:
        """Report those that have waited in vain. Every record that the sink got must be written."""
        overdue = self._overdue(now_ms)
        for record in overdue:
            context.report(record, missing_value())
        self.forget(overdue)
        context.unfinished = bool(self)

    def _overdue(self, now_ms: int) -> list[Record]:
        excess = len(self._waiting) - _MOST_KEYS
        return [
            record
            for at, (since_ms, records) in enumerate(self._waiting.values())
            if at < excess
            or now_ms - since_ms >= _LONGEST_MS
            or now_ms - self._written_ms[records[0].origin] >= QUIET_MS
            for record in records
        ]

    def forget(self, records: Sequence[Record], partitions: Sequence[TopicPartition] = ()) -> None:
        """Drop these records, and all of these partitions."""
        gone = set(map(id, records))
        self._waiting = {
            key: each
            for key, each in self._waiting.items()
            if id(each.records[0]) not in gone and each.records[0].origin not in partitions
        }

    def safe(self, offsets: Offsets) -> Offsets:
        """The offsets, but not past a record that waits."""
        safe = dict(offsets)
        for _, (first, *_) in self._waiting.values():
            if first.origin is not None and first.origin in safe:
                safe[first.origin] = min(safe[first.origin], first.offset or 0)
        return safe
