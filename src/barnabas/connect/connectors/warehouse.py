"""The common base of the warehouse sinks: DuckDB, Iceberg and dlt.

`WarehouseSink` buffers batches until an offset commit, and then has its subclass write them. It
requests a commit when the buffer is full or `linger.ms` has passed. Offsets are committed only
after the write, so no record is lost.

DuckDB and Iceberg also avoid duplicates. They store the offsets in the same transaction as the rows
(`Transactions`), and skip records that arrive again (`unstored`).

A "patch" is an update that sets only some columns, because change capture left out a large
unchanged value. An "orphan" is a patch whose row does not exist. It holds back its partition's
offset for a while, as `exact/orphans.py` explains.
"""

import time
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache
from itertools import groupby, islice
from typing import Final, NamedTuple

from barnabas.connect.changes import NULL_VALUES, TRUNCATE, ChangePolicy
from barnabas.connect.config import Config, Setting
from barnabas.connect.connector import Context, Offsets, Sink, SinkContext
from barnabas.connect.connectors.exact.adjustments import ADJUSTMENTS, Adjustments
from barnabas.connect.connectors.exact.orphans import Orphans
from barnabas.connect.connectors.exact.rows import RowRules, TableOwners
from barnabas.connect.connectors.exact.tables import Change, Refusal
from barnabas.connect.connectors.object_store import estimated_bytes
from barnabas.connect.errors import BadRecord, ConfigError, DataError
from barnabas.connect.patterns import name_parts
from barnabas.connect.records import Batch, batched
from barnabas.host.clock import monotonic_ms
from barnabas.wire.partitions import TopicPartition

MAX_BUFFER_BYTES: Final = 128 << 20


def table_settings(linger_ms: int) -> tuple[Setting, ...]:
    """Return the settings of a `WarehouseSink`. They have the same names as the JDBC sink's."""
    return (
        Setting(
            "table.name.format",
            default="${topic}",
            doc="The name of the table for a topic's records.",
        ),
        Setting(
            "insert.mode",
            default="insert",
            doc="Whether each record adds a row, or replaces the row with the same key.",
            choices=("insert", "upsert"),
        ),
        Setting(
            "pk.mode",
            default="none",
            doc="Where the primary key comes from.",
            choices=("none", "record_key", "record_value"),
        ),
        Setting(
            "pk.fields",
            "list",
            (),
            "The columns of the primary key. If unset, all fields of the record's key.",
        ),
        Setting("delete.enabled", "boolean", False, "Whether a tombstone deletes its row."),
        TRUNCATE,
        NULL_VALUES,
        ADJUSTMENTS,
        Setting(
            "batch.size",
            "int",
            100_000,
            "Write the buffered records when there are this many.",
            minimum=1,
        ),
        Setting(
            "linger.ms",
            "long",
            linger_ms,
            "Write records that have been buffered for this long.",
            minimum=0,
        ),
    )


class WarehouseSink(Sink):
    """The base of sinks that buffer batches and write them in bulk. Subclasses implement `write`."""

    follows_truncates = True

    def __init__(self, config: Config, context: SinkContext) -> None:
        super().__init__(config, context)
        self._batches: list[Batch] = []
        self._count = self._bytes = 0
        self._since = 0.0
        self._written: dict[TopicPartition, int] = {}
        self._warn_once = cache(context.log.warning)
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
        """Return which upserts, deletes and truncates the config asks the sink to apply."""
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
        """Check that upserts and deletes have a primary key."""
        del context
        upsert, mode = config["insert.mode"] == "upsert", config["pk.mode"]
        if upsert and mode == "none":
            raise ConfigError("pk.mode", "must be record_key or record_value for upserts")
        if mode == "record_value" and not config["pk.fields"]:
            raise ConfigError("pk.fields", "is required with pk.mode=record_value")
        if config["delete.enabled"] and not (upsert and mode == "record_key"):
            raise ConfigError("delete.enabled", "needs insert.mode=upsert and pk.mode=record_key")

    def write(self, batches: Sequence[Batch]) -> None:
        """Store the batches durably. They are in the order in which they arrived."""
        raise NotImplementedError

    def table_of(self, topic: str) -> str:
        """The name of a topic's table."""
        name: str = self.config["table.name.format"].replace("${topic}", topic)
        return name

    def table_parts(self, topic: str) -> list[str]:
        """Split a topic's table name as the SQL sink does: the topic's own dots separate nothing."""
        parts = name_parts(self.config["table.name.format"])
        return [part.replace("${topic}", topic) for part in parts] or [""]

    def keep_table(self, earlier: str, named: str) -> str:
        """Warn that rows still go to a table that a release up to 0.3.0 made, and return it.

        Those releases took all of `table.name.format` for one name.
        """
        self._warn_once(
            "Rows go on to the existing table %s, although table.name.format names %s. To change "
            "that, stop the connector and move the table.",
            *(earlier, named),
        )
        return earlier

    def table_id(self, topic: str) -> str:
        """Return the name of a topic's table, normalised as the target compares names."""
        return self.table_of(topic)

    def put(self, batch: Batch) -> None:
        """Buffer a batch, and request a commit if the buffer is now full.

        A buffer that is already full is written before the batch is added. If that write fails and
        `put` is retried, the batch is still added only once.
        """
        self._owners.check(batch.topic, keyed=self.rules.keyed)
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
        """Request a commit, which writes the buffer, once `linger.ms` has passed."""
        if not self._batches:
            self.orphans.report_overdue(self.context, monotonic_ms())
        elif (time.monotonic() - self._since) * 1000 >= self.config["linger.ms"]:
            self.context.request_commit()

    def flush(self) -> None:
        """Write the buffer."""
        if self._batches:
            self.write(self._batches)
            self._written |= next_offsets(self._batches)
        self._batches, self._count, self._bytes = [], 0, 0
        self.orphans.report_overdue(self.context, monotonic_ms())

    def pre_commit(self, offsets: Offsets) -> Offsets:
        """Hold back the offsets at the first orphan, which is neither written nor reported yet."""
        return self.orphans.safe(offsets)

    def salvage_offsets(self, offsets: Offsets, bad: BadRecord | None) -> Offsets:
        """See `Salvages`. A write that meets a bad record may leave earlier ones unwritten."""
        kept: list[Batch] = []
        for batch in self._batches if bad is not None else ():
            if bad and batch.origin == bad.origin and batch.offsets[-1] >= (bad.offset or 0):
                earlier = islice(batch, bisect_left(batch.offsets, bad.offset or 0))
                kept += batched(earlier, merge_nulls=True)
                break
            kept.append(batch)
        if kept:
            self._batches = kept
            self.flush()
        return self.pre_commit({n: min(at, offsets.get(n, 0)) for n, at in self._written.items()})

    def close(self, partitions: Sequence[TopicPartition]) -> None:
        """Drop the buffered batches and the orphans of revoked partitions."""
        self._batches = [batch for batch in self._batches if batch.origin not in partitions]
        self._written = {name: at for name, at in self._written.items() if name not in partitions}
        self.orphans.forget((), partitions)


def unstored(batches: Iterable[Batch], stored: Offsets) -> Iterator[Batch]:
    """Yield the batches without the records below the `stored` offsets, which the target has."""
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
    """A patch refers to a row that does not exist."""


class NetChange(NamedTuple):
    """The net effect of consecutive changes to one table. Apply its fields in their order here."""

    truncate: bool
    key: tuple[str, ...]
    removed: list[Change]
    """The changes whose keys are deleted from the table, before `rows` are inserted."""
    rows: list[Change]
    patches: list[Change]
    """Updates that set only some columns of a stored row. The row must exist."""


def net_changes(changes: Sequence[Change]) -> Iterator[NetChange]:
    """Reduce a table's changes to their net effects, in order.

    An upsert replaces its row, so only the last change for each key counts. A patch is merged into
    the change before it. Raises `MissingRow` if a patch follows the deletion of its row.
    """
    for (truncate, key), run in groupby(changes, _group):
        if truncate or not key:
            yield NetChange(truncate, (), [], [] if truncate else list(run), [])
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
        yield NetChange(False, key, removed, rows, patches)


def _group(change: Change) -> tuple[bool, tuple[str, ...]]:
    action = change.action
    return action == "truncate", () if action == "insert" else change.columns[: change.key_size]


def _patched(before: Change, patch: Change) -> Change:
    row = dict(zip(before.columns + patch.columns, before.values + patch.values, strict=True))
    return before._replace(columns=tuple(row), values=tuple(row.values()))


def columns_of(changes: Sequence[Change]) -> Mapping[str, Sequence[object]]:
    """Return the changes' values column by column, with None where a change lacks a column."""
    shapes = dict.fromkeys(change.columns for change in changes)
    if len(shapes) == 1:
        return dict(
            zip(changes[0].columns, zip(*[c.values for c in changes], strict=True), strict=True)
        )
    rows = [dict(zip(change.columns, change.values, strict=True)) for change in changes]
    names = dict.fromkeys(name for shape in shapes for name in shape)
    return {name: [row.get(name) for row in rows] for name in names}


def keys_of(net: NetChange, changes: Sequence[Change]) -> Mapping[str, Sequence[object]]:
    """Return the changes' key values column by column."""
    return {name: [change.values[at] for change in changes] for at, name in enumerate(net.key)}


class Transactions:
    """The part of a `Target` that commits changes in one transaction with their Kafka offsets.

    Changes are held until `commit`. A transaction contains every change up to the offsets that it
    stores, so a crash between two transactions neither loses nor repeats a record.

    There is one exception. While an orphan holds back an offset, later upserts are stored ahead of
    that offset. They are safe to repeat.
    """

    def __init__(self, context: SinkContext, orphans: Orphans) -> None:
        self._context, self._orphans = context, orphans
        self._pending: list[Change] = []

    def transact(self, changes: Sequence[Change], offsets: Offsets) -> None:
        """Apply the changes and store the offsets in one transaction.

        Raises `DataError`, and stores nothing, if a row is refused.
        """
        raise NotImplementedError

    def write(self, changes: list[Change]) -> None:
        """Hold the changes until the next `commit`."""
        self._pending += changes

    def refuse(self, refusal: Refusal) -> None:
        """Report a bad record at once, because no offset past it is stored before `commit`."""
        self._context.report(refusal.batch.record(refusal.at), refusal.error)

    def commit(self, end: Offsets | None = None) -> None:
        """Store the pending changes, and finally the offsets `end`.

        If a row is refused, the changes are split in half and each half is tried separately. The
        refused row is isolated in this way, and is then reported or kept as an orphan.
        """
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
