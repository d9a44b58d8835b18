"""The spools that a session keeps, and the rule for using one again.

A query must give what it would in a new session. So a spool serves it only if all that the spool
lacks are newer records. It is replaced if the topic, the newest schema or the stored records have
changed in any other way. `narrowing.py` then hides the records that it has beyond the query's range.
"""

import tempfile
from collections.abc import Callable, Mapping
from concurrent.futures import Executor
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial, reduce
from pathlib import Path
from typing import Any, Final, NamedTuple

from barnabas import AdminError
from barnabas.admin import ConfigResource, ResourceType
from barnabas.client.consumer.last_records import Offsets
from barnabas.client.consumer.ranges import offsets_at, pinned
from barnabas.client.positions import Anchor, Start, TimeRange
from barnabas.client.record_formats import RecordDecoder
from barnabas.sql.columns import Columns
from barnabas.sql.compaction import Witnesses
from barnabas.sql.copying import Copy, Progress, Range
from barnabas.sql.spool import Spool
from barnabas.sql.time_bounds import covering
from barnabas.sync import Admin, Consumer

_MAX_SPOOLS: Final = 8
_REMEMBERED_QUERIES: Final = 100
"""A spool keeps the records for a time-bounded query until this many others have used it."""


class Selection(NamedTuple):
    """The topic, range and formats that a spool is copied for."""

    topic: str
    start: Start
    until: Start
    key_format: str
    value_format: str
    omitted: frozenset[str]
    as_written: bool


class Source(NamedTuple):
    """What one query reads of a topic. `fields` are those to decode, or None for all."""

    selection: Selection
    topic_id: bytes
    partitions: list[tuple[str, int]]
    fields: frozenset[str] | None
    sql: str
    now_ms: int
    progress: Progress | None


class _Need(NamedTuple):
    turn: int
    bounds: TimeRange
    starts: Offsets


@dataclass(eq=False)
class _Kept:
    """A spool that the session keeps.

    `stops` and `fetched_ms` are the end offsets and the time of its last fetch. `needs` has the
    range that each recent query needs, by the query's SQL.
    """

    selection: Selection
    columns: Columns
    witnesses: Witnesses | None
    """None if the spool omits the newest records. It is then unknown which keys were replaced."""
    stops: Offsets = field(default_factory=dict)
    fetched_ms: int = 0
    turns: int = 0
    needs: dict[str, _Need] = field(default_factory=dict)

    def move(self, sql: str, wanted: Range) -> None:
        """Let go of the records that no recent query needs."""
        spool, self.turns = self.columns.spool, self.turns + 1
        self.needs[sql] = _Need(self.turns, wanted.bounds, wanted.bounded_starts)
        oldest = self.turns - _REMEMBERED_QUERIES
        self.needs = {text: need for text, need in self.needs.items() if need.turn > oldest}
        if spool.bounds == TimeRange():
            spool.move_starts(wanted.starts)
            return
        needed = reduce(covering, (need.bounds for need in self.needs.values()))
        spool.bounds = spool.bounds._replace(low=needed.low)
        firsts = {n: min(e.starts.get(n, 0) for e in self.needs.values()) for n in wanted.starts}
        spool.move_starts({name: max(at, wanted.starts[name]) for name, at in firsts.items()})


@dataclass
class Spools:
    """The local copies of one session, the least recently used first."""

    admin: Admin
    consumer: Consumer
    settings: Mapping[str, object]
    decoder: RecordDecoder
    directory: Path
    pool: Executor
    _kept: list[_Kept] = field(default_factory=list)

    def columns(self) -> list[Columns]:
        """The typed columns of each spool."""
        return [each.columns for each in self._kept]

    def trim(self, in_use: int) -> None:
        """Delete the oldest spools, if there are too many."""
        for kept in self._kept[: -max(_MAX_SPOOLS, in_use)]:
            self._drop(kept)

    def copy(self, cursor: Any, source: Source, bounds: TimeRange) -> Copy:
        """Return a `Copy` that will fetch what the best spool lacks for a query with these bounds."""
        selection, wanted = source.selection, self._range(source, bounds)
        is_known = any(each.selection.topic == selection.topic for each in self._kept)
        tombstone_ms = self._tombstone_ms(selection.topic) if is_known else None
        if tombstone_ms is not None:
            # Detecting compaction needs the keys, and all records up to the topic's end.
            selection = selection._replace(omitted=selection.omitted - {"_key"})
            wanted = wanted._replace(copied=wanted.copied._replace(high=None))
            bounds = bounds._replace(high=None)
        alike, fields = [each for each in self._kept if each.selection == selection], source.fields
        started = partial(self._started, source, wanted)
        for kept in reversed(alike):
            spool = kept.columns.spool
            if not _serves(spool, source, wanted):
                if spool.bounds.high != bounds.high or (spool.bounds.low is None) != (
                    bounds.low is None
                ):
                    continue  # It is for other queries.
                # Two queries that take turns must not replace each other's spool.
                fields = fields and spool.names and fields | spool.names
            elif tombstone_ms is None:
                return started(kept)
            elif copy := self._uncompacted(cursor, kept, source.now_ms - tombstone_ms, started):
                return copy
            self._drop(kept)
        directory = Path(tempfile.mkdtemp(dir=self.directory))
        topic, formats = selection.topic, (selection.key_format, selection.value_format)
        decoder, omitted = self.decoder.resolving(topic), selection.omitted
        if decoder.newest is not None:
            decoder.newest.as_written = selection.as_written
        spool = Spool(topic, source.topic_id, directory, decoder, *formats, self.pool, omitted)
        spool.names, spool.bounds = fields, bounds
        spool.inferred_for = wanted.starts, wanted.copied
        until = selection.until
        reaches_end = until.anchor is Anchor.END or until.time_ms(0) is not None
        is_open = reaches_end and bounds.high is None and wanted.copied.high is None
        return started(_Kept(selection, Columns(spool), Witnesses() if is_open else None))

    def _range(self, source: Source, bounds: TimeRange) -> Range:
        consumer, now_ms = self.consumer, source.now_ms
        start, until = pinned(source.selection.start, now_ms), source.selection.until
        firsts = consumer.beginning_offsets(*source.partitions)
        stops = ends = consumer.end_offsets(*source.partitions)
        later = starts = offsets_at(consumer, self.settings, start, firsts, ends)
        # For a time limit, read to the end and filter by timestamp.
        if until.time_ms(now_ms) is None:
            stops = offsets_at(consumer, self.settings, until, firsts, ends)
        if bounds.low is not None:
            later = offsets_at(
                consumer, self.settings, Start(Anchor.TIME, bounds.low), starts, ends
            )
        times = TimeRange(start.time_ms(now_ms), until.time_ms(now_ms))
        # Leave newer records out of the copy only if `until` is a fixed time. A relative time such
        # as "-5m" moves forward, so a later query will want the records that are too new for this
        # query.
        copied = times if until.anchor is Anchor.TIME else times._replace(high=None)
        return Range(firsts, ends, starts, stops, later, times, copied, bounds)

    def _started(self, source: Source, wanted: Range, kept: _Kept) -> Copy:
        self._kept = [*(each for each in self._kept if each is not kept), kept]
        kept.stops, kept.fetched_ms, spool = wanted.stops, source.now_ms, kept.columns.spool
        if kept.turns and not spool.lacks_fields:
            spool.names = source.fields
        kept.move(source.sql, wanted)
        return Copy(self.consumer, spool, wanted, source.progress)

    def _tombstone_ms(self, topic: str) -> int | None:
        """Return how long a compacted topic keeps a tombstone. None for others, or if unknown."""
        resource = ConfigResource(ResourceType.TOPIC, topic)
        with suppress(AdminError, KeyError):
            names = "cleanup.policy", "delete.retention.ms"
            policy, retention = map(
                self.admin.describe_configs([resource], names)[resource].get, names
            )
            if policy and retention and "compact" in str(policy.value):
                return int(str(retention.value))
        return None

    def _uncompacted(
        self, cursor: Any, kept: _Kept, expired_ms: int, started: Callable[[_Kept], Copy]
    ) -> Copy | None:
        """Fetch the new records of a compacted topic. Returns None if it has lost stored ones."""
        spool, stops, fetched_ms = kept.columns.spool, kept.stops, kept.fetched_ms
        if kept.witnesses is None or spool.positions != stops:
            return None
        copy = started(kept)
        if fetched_ms <= expired_ms and kept.stops != stops:
            return None  # A tombstone may have come and gone.
        copy.fetch()
        return copy if kept.witnesses.remain(cursor, self.consumer, spool) else None

    def _drop(self, kept: _Kept) -> None:
        self._kept.remove(kept)
        kept.columns.spool.delete()


def _serves(spool: Spool, source: Source, wanted: Range) -> bool:
    fields, starts = source.fields, wanted.bounded_starts
    reached = {name: max(at, spool.positions.get(name, 0)) for name, at in spool.starts.items()}
    # The records between the spool's end and the query's start. A spool is not reused if filling
    # that gap would fetch more than it holds.
    gap = sum(max(0, at - max(reached.get(n, 0), wanted.starts[n])) for n, at in starts.items())
    return not (
        spool.topic_id != source.topic_id
        or spool.has_failed()
        or any(at > wanted.stops.get(name, -1) for name, at in spool.positions.items())
        or any(at > starts.get(name, -1) for name, at in spool.starts.items())
        or covering(spool.bounds, wanted.bounds) != spool.bounds
        or gap > sum(at - spool.starts[name] for name, at in reached.items())
        or (spool.lacks_fields and (fields is None or not fields.issubset(spool.names or ())))
        or (spool.decoder.newest is not None and not spool.decoder.newest.is_current())
    )
