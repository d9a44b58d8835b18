"""What the warehouse sinks share: buffering, table names, primary keys and deletes."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Final, NamedTuple

from barnabas.connect.changes import NULL_VALUES, TRUNCATE, ChangePolicy
from barnabas.connect.config import Config, Setting
from barnabas.connect.connector import Context, Offsets, Sink, SinkContext
from barnabas.connect.connectors.exact.adjustments import ADJUSTMENTS, Adjustments
from barnabas.connect.connectors.exact.orphans import Orphans
from barnabas.connect.connectors.exact.rows import RowRules, TableOwners
from barnabas.connect.connectors.exact.tables import Change
from barnabas.connect.connectors.object_store import estimated_bytes
from barnabas.connect.errors import ConfigError, DataError
from barnabas.connect.records import Batch, batched
from barnabas.host.clock import monotonic_ms
from barnabas.wire.partitions import TopicPartition

MAX_BUFFER_BYTES: Final = 128 << 20


def table_settings(linger_ms: int) -> tuple[Setting, ...]:
    """The settings of a `WarehouseSink`, named as those of the JDBC sink."""
    return (
        Setting("table.name.format", default="${topic}", doc="The table of a topic."),
        Setting("insert.mode", default="insert", doc="How to write.", choices=("insert", "upsert")),
        Setting(
            "pk.mode",
            default="none",
            doc="Where the primary key comes from.",
            choices=("none", "record_key", "record_value"),
        ),
        Setting("pk.fields", "list", (), "Its columns; all fields of the record's key if unset."),
        Setting("delete.enabled", "boolean", False, "Whether a tombstone deletes its row."),
        TRUNCATE,
        NULL_VALUES,
        ADJUSTMENTS,
        Setting("batch.size", "int", 100_000, "Write at this many records.", minimum=1),
        Setting(
            "linger.ms", "long", linger_ms, "Write records that have waited so long.", minimum=0
        ),
    )


class WarehouseSink(Sink):
    """Buffers batches and hands them to `write`."""

    follows_truncates = True

    def __init__(self, config: Config, context: SinkContext) -> None:
        super().__init__(config, context)
        self._batches: list[Batch] = []
        self._count = self._bytes = 0
        self._since = 0.0
        self.orphans = Orphans()
        self.adjustments = Adjustments(config[ADJUSTMENTS.name], context.log)
        self._owners = TableOwners(
            config,
            context,
            lambda topic: (WarehouseSink.table_of(self, topic), self.table_id(topic)),
        )
        self.rules = RowRules(
            config["insert.mode"], config["pk.mode"], config["pk.fields"], wraps=True
        )

    def change_policy(self) -> ChangePolicy:
        """See `Sink`."""
        return ChangePolicy(
            keyed=self.rules.keyed,
            deletes=self.config["delete.enabled"],
            skips_deletes=self.config[NULL_VALUES.name] == "ignore",
            truncates=self.config[TRUNCATE.name],
            topics=self.config["topics"],
            table_of=self.table_of,
        )

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Upserts and deletes need a key."""
        del context
        upsert, mode = config["insert.mode"] == "upsert", config["pk.mode"]
        if upsert and mode == "none":
            raise ConfigError("pk.mode", "must be record_key or record_value for upserts")
        if mode == "record_value" and not config["pk.fields"]:
            raise ConfigError("pk.fields", "is required with pk.mode=record_value")
        if config["delete.enabled"] and not (upsert and mode == "record_key"):
            raise ConfigError("delete.enabled", "needs insert.mode=upsert and pk.mode=record_key")

    def write(self, batches: Sequence[Batch]) -> None:
        """Store batches durably. They are in the order in which they came."""
        raise NotImplementedError

    def table_of(self, topic: str) -> str:
        """The name of a topic's table."""
        name: str = self.config["table.name.format"].replace("${topic}", topic)
        return name

    def table_id(self, topic: str) -> str:
        """The name of a topic's table, in the form in which the target compares names."""
        return self.table_of(topic)

    def put(self, batch: Batch) -> None:
        """Write before buffering, so that a `put` that is repeated adds its batch only once."""
        self._owners.check(batch.topic, self.rules)
        if self._is_full():
            self.flush()
        if not self._batches:
            self._since = time.monotonic()
        self._batches.append(batch)
        self._count += len(batch)
        self._bytes += estimated_bytes(batch.values)
        if self._is_full():
            self.context.request_commit()

    def _is_full(self) -> bool:
        return self._count >= self.config["batch.size"] or self._bytes >= MAX_BUFFER_BYTES

    def tick(self) -> None:
        """A commit flushes."""
        if not self._batches:
            self.orphans.report_overdue(self.context, monotonic_ms())
        elif (time.monotonic() - self._since) * 1000 >= self.config["linger.ms"]:
            self.context.request_commit()

    def flush(self) -> None:
        """Write the buffer."""
        if self._batches:
            self.write(self._batches)
        self._batches, self._count, self._bytes = [], 0, 0
        self.orphans.report_overdue(self.context, monotonic_ms())

    def pre_commit(self, offsets: Offsets) -> Offsets:
        """Not past a record that is neither written nor reported."""
        return self.orphans.safe(offsets)

    def close(self, partitions: Sequence[TopicPartition]) -> None:
        """Drop their batches."""
        self._batches = [batch for batch in self._batches if batch.origin not in partitions]
        self.orphans.forget((), partitions)


def unstored(batches: Iterable[Batch], stored: Offsets) -> Iterator[Batch]:
    """The batches without the records before the `stored` offsets."""
    for batch in batches:
        first = stored.get(batch.origin, 0) if batch.origin else 0
        if batch.offsets[0] >= first:
            yield batch
        elif batch.offsets[-1] >= first:
            yield from batched((r for r in batch if (r.offset or 0) >= first), merge_nulls=True)


def next_offsets(batches: Iterable[Batch]) -> dict[TopicPartition, int]:
    """The offset after the last record of each partition."""
    return {batch.origin: batch.offsets[-1] + 1 for batch in batches if batch.origin and batch}


class MissingRow(DataError):
    """A patch has no row to change."""


class Net(NamedTuple):
    """What consecutive changes to one table come to, to be applied in the order of these fields."""

    truncate: bool
    key: tuple[str, ...]
    removed: list[Change]
    """The rows with these keys go."""
    rows: list[Change]
    patches: list[Change]
    """Each sets some columns of a stored row, which must exist."""


def net_changes(changes: Sequence[Change]) -> Iterator[Net]:
    """An upsert replaces its row, so of each key only the last change counts. Raises `MissingRow`."""
    for (truncate, key), run in groupby(changes, _group):
        if truncate or not key:
            yield Net(truncate, (), [], [] if truncate else list(run), [])
            continue
        last: dict[object, Change] = {}
        lacking: set[object] = set()
        for change in run:
            before = last.pop(identity := change.identity, None)
            if before is None or change.action != "patch":
                last[identity] = change
                lacking.discard(identity)
            elif before.action == "delete":
                last[identity] = before
                lacking.add(identity)
            else:
                last[identity] = _patched(before, change)
        if lacking:
            raise MissingRow
        removed = [change for change in last.values() if change.action != "patch"]
        rows = [change for change in removed if change.action != "delete"]
        patches = [change for change in last.values() if change.action == "patch"]
        yield Net(False, key, removed, rows, patches)


def _group(change: Change) -> tuple[bool, tuple[str, ...]]:
    action = change.action
    return action == "truncate", () if action == "insert" else change.columns[: change.key_size]


def _patched(before: Change, patch: Change) -> Change:
    row = dict(zip(before.columns + patch.columns, before.values + patch.values, strict=True))
    return before._replace(columns=tuple(row), values=tuple(row.values()))


def columns_of(changes: Sequence[Change]) -> Mapping[str, Sequence[object]]:
    """The values of changes by column; None where a change lacks one."""
    shapes = dict.fromkeys(change.columns for change in changes)
    if len(shapes) == 1:
        return dict(
            zip(changes[0].columns, zip(*[c.values for c in changes], strict=True), strict=True)
        )
    rows = [dict(zip(change.columns, change.values, strict=True)) for change in changes]
    names = dict.fromkeys(name for shape in shapes for name in shape)
    return {name: [row.get(name) for row in rows] for name in names}


def keys_of(net: Net, changes: Sequence[Change]) -> Mapping[str, Sequence[object]]:
    """The keys of changes by column."""
    return {name: [change.values[at] for change in changes] for at, name in enumerate(net.key)}


class Transactions:
    """The part of a `Target` that commits changes together with the offsets behind them.

    Changes wait until `commit`. Every transaction has all changes of its partitions up to its
    offsets, so a crash between two of them neither loses nor repeats a record. Only upserts, which
    can be repeated, are stored ahead of the offsets, while one of `orphans` waits.
    """

    def __init__(self, context: SinkContext, orphans: Orphans) -> None:
        self._context, self._orphans = context, orphans
        self._pending: list[Change] = []

    def transact(self, changes: Sequence[Change], offsets: Offsets) -> None:
        """One transaction. Raises `DataError`, and stores nothing, if a row is refused."""
        raise NotImplementedError

    def write(self, changes: list[Change]) -> None:
        """See `Target`."""
        self._pending += changes

    def commit(self, end: Offsets | None = None) -> None:
        """Store what is waiting, and then the offsets `end`. If a row is refused, each half is tried
        by itself."""
        parts, self._pending = [self._pending], []
        while parts:
            part = parts.pop()
            offsets = {} if parts or not end else dict(end)
            if not offsets:
                offsets = {
                    c.batch.origin: c.batch.offsets[c.at] + 1 for c in part if c.batch.origin
                }
            self._context.flush_reports()
            safe = self._orphans.safe(offsets)
            try:
                if offsets:
                    self.transact(part, safe)
            except DataError as error:
                if len(part) > 1:
                    parts += [part[len(part) // 2 :], part[: len(part) // 2]]
                    continue
                if isinstance(error, MissingRow):
                    self._orphans.note(part, part, monotonic_ms())
                else:
                    self._context.report(part[0].batch.record(part[0].at), error)
                parts = parts or [[]]
            else:
                self._orphans.note(part, (), monotonic_ms())
                if self._orphans.safe(offsets) != safe:
                    parts = parts or [[]]
