"""Debezium's change events for one table."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from barnabas.connect.connectors.postgres.pgoutput import UNCHANGED, Cells, Relation
from barnabas.connect.connectors.postgres.types import Types, placeholder
from barnabas.connect.converters.json_data import dumps
from barnabas.connect.errors import DataError
from barnabas.connect.patterns import topic_name
from barnabas.connect.records import Record
from barnabas.connect.schema import Schema

_TEXT, _NUMBER = Schema.STRING.as_optional(), Schema.INT64.as_optional()
_SOURCE: Final = Schema.struct(
    {
        **dict.fromkeys(("version", "connector", "name"), Schema.STRING),
        "ts_ms": Schema.INT64,
        "snapshot": _TEXT,
        "db": Schema.STRING,
        "sequence": _TEXT,
        "ts_us": _NUMBER,
        "ts_ns": _NUMBER,
        "schema": Schema.STRING,
        "table": Schema.STRING,
        "txId": _NUMBER,
        "lsn": _NUMBER,
        "xmin": _NUMBER,
        "origin": _TEXT,
        "origin_lsn": _NUMBER,
    },
    name="io.debezium.connector.postgresql.Source",
    version=1,
)
_TRANSACTION: Final = Schema.struct(
    {"id": Schema.STRING, "total_order": Schema.INT64, "data_collection_order": Schema.INT64},
    name="event.block",
    version=1,
    optional=True,
)


def times(microseconds: int) -> dict[str, int]:
    """The three timestamps of an envelope or its source."""
    return {"ts_ms": microseconds // 1000, "ts_us": microseconds, "ts_ns": microseconds * 1000}


class Table:
    """Columns outside the key are optional: a delete does not have them."""

    def __init__(
        self, relation: Relation, prefix: str, key: Sequence[str], kept: Sequence[str], types: Types
    ) -> None:
        """`key` and `kept` name the columns of the record's key and value."""
        self.relation = relation
        self.topic = topic_name(f"{prefix}.{relation.schema}.{relation.name}")
        kinds = {c.name: types.kind(c.oid, c.modifier) for c in relation.columns}
        self._columns = [
            (index, name, kind.parse, kind.schema)
            for index, (name, kind) in enumerate(kinds.items())
            if name in kept or name in key
        ]
        self._key, self._hidden = list(key), [name for name in key if name not in kept]
        sure = {column.name for column in relation.columns if column.identifies} & set(key)
        schemas = {name: kind.schema.as_optional(name not in sure) for name, kind in kinds.items()}
        self.key_schema = None
        if key:
            self.key_schema = Schema.struct({n: schemas[n] for n in key}, name=f"{self.topic}.Key")
        row = Schema.struct(
            {n: schemas[n] for n in kept}, name=f"{self.topic}.Value", optional=True
        )
        self.value_schema = Schema.struct(
            {
                "before": row,
                "after": row,
                "source": _SOURCE,
                "transaction": _TRANSACTION,
                "op": Schema.STRING,
                **dict.fromkeys(times(0), _NUMBER),
            },
            name=f"{self.topic}.Envelope",
            version=2,
        )

    def row(self, cells: Sequence[Any], old: Cells | None = None) -> dict[str, Any]:
        """The values of a row. Raises `DataError`."""
        row, name = {}, ""
        try:
            for index, name, parse, schema in self._columns:
                text = cells[index]
                if text is UNCHANGED:
                    text = old[index] if old and old[index] is not None else UNCHANGED
                    row[name] = placeholder(schema) if text is UNCHANGED else parse(text)
                else:
                    row[name] = None if text is None else parse(text)
        except (ValueError, ArithmeticError, DataError) as error:
            raise DataError(f"{self.relation.name}.{name} can't be converted: {error}") from None
        return row

    def take_key(self, row: dict[str, Any] | None) -> dict[str, Any] | None:
        """A row's key. Key columns that the value should not have are removed from the row."""
        if row is None or not self._key:
            return None
        key = {name: row[name] for name in self._key}
        for name in self._hidden:
            del row[name]
        return key

    def event(self, op: str, key: Any, before: Any, after: Any, facts: dict[str, Any]) -> Record:
        """`facts` has the envelope's source and times."""
        value = {"before": before, "after": after, "op": op, **facts}
        return Record(self.topic, value, key, self.value_schema, key and self.key_schema)

    def events(
        self, op: str, old: Cells | None, new: Cells | None, facts: dict[str, Any], tombstones: bool
    ) -> list[Record]:
        """A change of the key is a delete, a tombstone and an insert. Raises `DataError`."""
        before, after = old and self.row(old), new and self.row(new, old)
        old_key, key = self.take_key(before or None), self.take_key(after or None)
        moved = op == "u" and old_key not in (None, key) and None not in (old_key or {}).values()
        if op != "d" and not moved:
            return [self.event(op, key, before, after, facts)]
        records = [self.event("d", old_key, before, None, facts)]
        if tombstones and old_key is not None:
            records.append(Record(self.topic, None, old_key, None, self.key_schema))
        if moved:
            for record in records:
                record.headers = [("__debezium.newkey", dumps(key))]
            records.append(self.event("c", key, None, after, facts))
            records[-1].headers = [("__debezium.oldkey", dumps(old_key))]
        return records
