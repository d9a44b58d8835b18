"""Holds back partial updates whose row is missing from the target table.

Change capture leaves a large value out of an update that did not change it, and the sink keeps the
stored value. If the table has no such row, the update can't be written. This module calls such an
update an orphan.

After a crash an orphan is usually harmless. The sink is reading records again, and the delete that
removed the row comes later in the topic. An orphan therefore waits for a delete, a TRUNCATE or a
complete row with its key. Meanwhile the committed offset does not move past it. It is reported as a
bad record only if no such record arrives.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from barnabas.connect.connector import Offsets, SinkContext
from barnabas.connect.connectors.exact.rows import missing_value
from barnabas.connect.connectors.exact.tables import Change
from barnabas.connect.records import Record
from barnabas.wire.partitions import TopicPartition

QUIET_MS: Final = 5000
"""If an orphan's partition has had no record for this long, no delete is expected any more."""
_LONGEST_MS: Final = 120_000
_MOST_KEYS: Final = 50_000


class _Waiting(NamedTuple):
    since_ms: int
    records: list[Record]


class Orphans:
    """The orphans that are waiting, by table and key, oldest first."""

    def __init__(self) -> None:
        self._waiting: dict[tuple[str, object], _Waiting] = {}
        self._written_ms: dict[TopicPartition | None, int] = {}

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def note(self, changes: Sequence[Change], unwritten: Sequence[Change], now_ms: int) -> None:
        """Record the outcome of a committed transaction.

        `unwritten` has those of the `changes` that found no row, which become orphans. A delete, a
        TRUNCATE or a complete row resolves the earlier orphans that it supersedes.
        """
        lacking = set(map(id, unwritten))
        for change in changes if lacking or self._waiting else ():
            key, self._written_ms[change.batch.origin] = (change.table, change.identity), now_ms
            if id(change) in lacking:
                waiting = self._waiting.setdefault(key, _Waiting(now_ms, []))
                # A retried write passes the same record again, so avoid adding it twice.
                record = change.batch.record(change.at)
                if all(
                    (r.origin, r.offset) != (record.origin, record.offset) for r in waiting.records
                ):
                    waiting.records.append(record)
            elif change.action == "truncate":
                self._waiting = {k: v for k, v in self._waiting.items() if k[0] != change.table}
            elif change.action != "patch":
                self._waiting.pop(key, None)

    def report_overdue(self, context: SinkContext, now_ms: int) -> None:
        """Report the orphans that have waited too long as bad records.

        Call it only when the sink has written every record that it received, because a buffered
        record could still resolve an orphan.
        """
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
        """Stop waiting for these records, and for all records of these partitions."""
        gone = set(map(id, records))
        self._waiting = {
            key: each
            for key, each in self._waiting.items()
            if id(each.records[0]) not in gone and each.records[0].origin not in partitions
        }

    def safe(self, offsets: Offsets) -> Offsets:
        """Return the offsets that are safe to commit, which never pass a waiting orphan."""
        safe = dict(offsets)
        for _, (first, *_) in self._waiting.values():
            if first.origin is not None and first.origin in safe:
                safe[first.origin] = min(safe[first.origin], first.offset or 0)
        return safe
