"""What the warehouse sinks share: buffering, table names, primary keys and deletes."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Any, Final

from barnabas.connect.config import Config, Setting
from barnabas.connect.connector import Context, Sink, SinkContext
from barnabas.connect.connectors.object_store import estimated_bytes
from barnabas.connect.errors import ConfigError, DataError
from barnabas.connect.records import Batch, Record, TopicPartition
from barnabas.connect.schema import Schema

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
        Setting("batch.size", "int", 100_000, "Write at this many records.", minimum=1),
        Setting(
            "linger.ms", "long", linger_ms, "Write records that have waited so long.", minimum=0
        ),
    )


@dataclass(slots=True)
class Changes:
    """Consecutive records for one table. Each value is a row with the same schema."""

    records: list[Record]
    """A delete has only the key's columns in its row, and `key` is True."""
    key_columns: tuple[str, ...]


class WarehouseSink(Sink):
    """Buffers batches and hands them to `write`."""

    def __init__(self, config: Config, context: SinkContext) -> None:
        super().__init__(config, context)
        self._batches: list[Batch] = []
        self._count = self._bytes = 0
        self._since = 0.0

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

    def write(self, tables: Mapping[str, list[Batch]]) -> None:
        """Store the batches of each table, durably."""
        raise NotImplementedError

    def put(self, batch: Batch) -> None:
        """Write before buffering, so that a `put` that is repeated adds its batch only once."""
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
        if self._batches and (time.monotonic() - self._since) * 1000 >= self.config["linger.ms"]:
            self.context.request_commit()

    def flush(self) -> None:
        """Write the buffer."""
        tables: dict[str, list[Batch]] = {}
        for batch in self._batches:
            name = self.config["table.name.format"].replace("${topic}", batch.topic)
            tables.setdefault(name, []).append(batch)
        if tables:
            self.write(tables)
        self._batches, self._count, self._bytes = [], 0, 0

    def close(self, partitions: Sequence[TopicPartition]) -> None:
        """Drop their batches."""
        self._batches = [batch for batch in self._batches if batch.origin not in partitions]

    def changes(
        self, batches: list[Batch], stored: Mapping[TopicPartition, int] | None = None
    ) -> Iterator[Changes]:
        """The batches as rows, without the records before the `stored` offsets."""
        pairs = []
        schema: Schema | None = None
        for batch in batches:
            assert batch.origin is not None
            first = (stored or {}).get(batch.origin, 0)
            if batch.value_schema or any(value is not None for value in batch.values):
                schema = batch.value_schema
            row_schema = self._row_schema(schema, batch.key_schema)
            for record, offset in zip(batch, batch.offsets, strict=True):
                try:
                    if offset >= first:
                        pairs.append((self._to_row(record, row_schema), record))
                except DataError as error:
                    self.context.report(record, error)
        for (columns, _), run in groupby(pairs, lambda pair: (pair[0], pair[1].value_schema)):
            yield Changes([record for _, record in run], columns)

    def _row_schema(self, value: Schema | None, key: Schema | None) -> Schema | None:
        if value is None:
            return None
        fields = dict(value.fields) if value.type == "struct" else {"value": value}
        if self.config["pk.mode"] == "record_key":
            names = self.config["pk.fields"]
            if key is not None and key.type == "struct":
                fields = {n: s for n, s in key.fields if not names or n in names} | fields
            elif key is not None and names:
                fields = {names[0]: key} | fields
        return Schema.struct(fields)

    def _to_row(self, record: Record, schema: Schema | None) -> tuple[str, ...]:
        """Make the record's value a row that includes its key. Returns the key's columns."""
        value, mode = record.value, self.config["pk.mode"]
        if value is None and not self.config["delete.enabled"]:
            raise DataError("the value is null; set delete.enabled, or filter tombstones out")
        is_row = isinstance(value, dict) and (record.value_schema or _STRUCT).type == "struct"
        row = value if is_row else {} if value is None else {"value": value}
        key = {} if mode == "none" else self._key(record.key if mode == "record_key" else row)
        if not (row or key):
            raise DataError("the value has no fields")
        if schema is not None and not key.keys() <= schema.by_name.keys():
            schema = None  # the key has no schema, and the value lacks its columns
        record.value, record.value_schema = (key | row | key if key else row), schema
        record.key = value is None
        return tuple(key) if self.config["insert.mode"] == "upsert" else ()

    def _key(self, source: Any) -> dict[str, Any]:
        names = self.config["pk.fields"]
        if not isinstance(source, dict):
            if len(names) != 1:
                raise DataError("the key is not a struct, so pk.fields must name its one column")
            source = {names[0]: source}
        key = {name: source.get(name) for name in names or source}
        for name, value in key.items():
            if value is None or isinstance(value, dict | list):
                raise DataError(f"the key's field {name!r} is missing, null or not a simple value")
        if not key:
            raise DataError("the key has no fields")
        return key

    def arrow_changes(self, changes: Changes, existing: Mapping[str, Any]) -> tuple[Any, Any]:
        """Arrow tables of the keys to delete (None for plain inserts) and of the rows to insert.

        `existing` has the types of the table's columns. Of each key only the last record counts.
        """
        from barnabas.connect.connectors.arrow import pa, to_table

        table, kept = to_table(changes.records, self.context.report, existing)
        if not changes.key_columns or not kept:
            return None, table
        keys = table.select(changes.key_columns)
        values = zip(*(column.to_pylist() for column in keys.columns), strict=True)
        last = sorted({key: index for index, key in enumerate(values)}.values())
        live = [index for index in last if not kept[index].key]
        return keys.take(pa.array(last, pa.int64())), table.take(pa.array(live, pa.int64()))


_STRUCT: Final = Schema("struct")


def next_offsets(batches: list[Batch]) -> dict[TopicPartition, int]:
    """The offset after the last record of each partition."""
    return {batch.origin: batch.offsets[-1] + 1 for batch in batches if batch.origin and batch}
