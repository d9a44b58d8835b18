"""Encodes records as objects for the object store sinks: as lines, Avro or Parquet.

A folder of Parquet files is read as one table, and query engines cast or refuse a column whose type
differs between files. The first type that a column gets is therefore saved in the store, and is
used for later files.
"""

import base64
import gzip
import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, TypeAlias

from barnabas.connect import forms
from barnabas.connect.config import Config
from barnabas.connect.connector import Context
from barnabas.connect.connectors.exact.adjustments import Adjustments
from barnabas.connect.connectors.object_values import AvroFile
from barnabas.connect.connectors.partitioners import segment
from barnabas.connect.connectors.stores import Store
from barnabas.connect.converters.json_data import dumps
from barnabas.connect.errors import ConnectError, require
from barnabas.connect.records import Record
from barnabas.records.compression import Codec, compress

PACKINGS: Final[dict[str, Callable[[bytes], bytes]]] = {
    "none": bytes,
    "gzip": lambda data: gzip.compress(data, 6, mtime=0),
    "snappy": lambda data: compress(Codec.SNAPPY, data),
    "zstd": lambda data: compress(Codec.ZSTD, data),
}


@dataclass(frozen=True, slots=True)
class Lines:
    """A format in which each record is encoded separately, and the results are concatenated.

    `line` encodes one record, and raises `DataError` if it can't. `packing` is the compression.
    """

    suffix: str
    line: Callable[[Record], bytes]
    packing: str = "none"
    separator: bytes = b"\n"
    head: bytes = b""
    tail: bytes | None = None
    """The bytes after the last line. None means the separator."""

    def encode(self, lines: Sequence[bytes], _first: Record) -> bytes:
        """Join and compress the lines. The same lines always give the same bytes."""
        tail = self.separator if self.tail is None else self.tail
        data = b"".join((self.head, self.separator.join(lines), tail))
        return PACKINGS[self.packing](data)


@dataclass(frozen=True, slots=True)
class Parquet:
    """The Parquet format, with one row for each record.

    `rows` maps the records to records whose values are the rows to store.
    """

    suffix: str
    codec: str
    rows: Callable[[list[Record]], list[Record]] = list
    label: str = "values"
    """Which part of the records the file holds, if keys, values and headers get separate files."""
    columns: Sequence[str] = ()
    """The columns to write, if they are fixed.

    A column that the rows' schema lacks is filled with nulls, in the type that earlier objects gave
    it.
    """


Format: TypeAlias = Lines | AvroFile | Parquet


class Entry(NamedTuple):
    """A buffered record."""

    record: Record
    stem: str
    """Groups the records: those with the same stem are written to the same objects."""
    lines: list[bytes]
    """The encoded record, once for each format other than Parquet."""
    is_null: bool


class EncodedObjects(NamedTuple):
    """The encoded objects for one group of records: its first entry, and the contents by suffix."""

    first: Entry
    contents: dict[str, bytes]


def json_line(value: object) -> bytes:
    """Encode a value as one line of JSON. Raises `DataError` if that is not possible."""
    return dumps(value).encode(errors="backslashreplace")


def header_list(record: Record) -> list[dict[str, object]]:
    """Return the headers in the JSON layout that Confluent's and Aiven's sinks both use."""
    return [{"key": name, "value": value} for name, value in record.headers]


class Encoder:
    """Encodes a task's buffered records as objects, and keeps Parquet's column types stable."""

    def __init__(
        self,
        store: Store,
        context: Context,
        config: Config,
        adjustments: Adjustments,
        state: str,
        formats: Sequence[Format],
    ) -> None:
        """`state` is the folder in the store where the connector keeps its bookkeeping."""
        self._store, self._context, self._config, self._state = store, context, config, state
        self._adjustments, self._top = adjustments, config["topics.dir"].strip("/")
        self.lines = [each for each in formats if not isinstance(each, Parquet)]
        self.avro = [each for each in formats if isinstance(each, AvroFile)]
        self.tables = [each for each in formats if isinstance(each, Parquet)]
        self._types: dict[str, dict[str, Any]] = {}
        """The column types that this task has written, by the store key where they are saved."""

    def objects(self, entries: list[Entry]) -> list[EncodedObjects]:
        """Encode the entries in every format. A record that one format refuses is left out of all."""
        by_topic: dict[str, list[Entry]] = {}
        for entry in entries:
            by_topic.setdefault(entry.record.topic, []).append(entry)
        return [each for topic, some in by_topic.items() for each in self._objects(topic, some)]

    def _objects(self, topic: str, entries: list[Entry]) -> list[EncodedObjects]:
        tables: list[tuple[Parquet, Any, dict[int, int]]] = []
        for kind in self.tables:
            if entries:
                table, entries = self._table(kind, topic, entries)
                tables.append((kind, table, {id(each): row for row, each in enumerate(entries)}))
        by_stem: dict[str, list[Entry]] = {}
        for entry in entries:
            by_stem.setdefault(entry.stem, []).append(entry)
        made = []
        for some in by_stem.values():
            contents = {
                lines.suffix: lines.encode([each.lines[index] for each in some], some[0].record)
                for index, lines in enumerate(self.lines)
            }
            for kind, table, rows in tables:
                from barnabas.connect.connectors.arrow import parquet_bytes

                part = table if len(some) == len(rows) else table.take([rows[id(e)] for e in some])
                contents[kind.suffix] = parquet_bytes(
                    part, kind.codec, java=forms.ObjectStore(self._config).parquet_through_avro
                )
            made.append(EncodedObjects(some[0], contents))
        return made

    def _table(self, kind: Parquet, topic: str, entries: list[Entry]) -> tuple[Any, list[Entry]]:
        """Convert a topic's entries to one Arrow table, and return it with the entries that fit.

        All entries are converted together before they are split into objects, so that the order of
        the records decides each column's type. New types are saved in the store.
        """
        from barnabas.connect.connectors.arrow import pa, to_table

        key = f"{self._state}/{segment(topic)}.{kind.label}.columns"
        stored = self._stored_types(key)
        known = self._types.get(key) or stored or self._types_in_archive(kind, topic)
        rows = kind.rows([entry.record for entry in entries])
        chosen = (each.rpartition(":") for each in self._config["parquet.column.types"])
        existing = known | stored
        if kind.label == "values":
            existing |= {name: pa.type_for_alias(alias) for name, _, alias in chosen}
        if schema := rows[0].value_schema:
            lacking = (name for name in kind.columns if name not in schema.by_name)
            existing = {name: existing[name] for name in lacking if name in existing}
        table, kept = to_table(
            rows,
            self._context.report,
            existing,
            self._adjustments,
            java=forms.ObjectStore(self._config).parquet_through_avro,
        )
        if kind.columns:
            table = table.select([name for name in kind.columns if name in table.column_names])
        # Parquet can't store rows that have no columns.
        if kept and not table.num_columns:
            table = pa.table({"value": pa.nulls(len(kept))})
        types = {each.name: each.type for each in table.schema if kept and each.type != pa.null()}
        for name in (name for name in types if known.get(name, types[name]) != types[name]):
            self._context.log.warning(
                "the column %r of %s was %s in earlier objects and is %s from offset %s; query "
                "engines may cast or refuse it",
                *(name, topic, known[name], types[name], rows[0].offset),
            )
        self._types[key] = merged = known | stored | types
        if merged != stored:
            packed = base64.b64encode(pa.schema(merged).serialize()).decode()
            shown = {name: str(each) for name, each in merged.items()}
            self._store.write(key, json.dumps({"columns": shown, "arrow": packed}).encode())
        kept_ids = set(map(id, kept))
        return table, [
            entry for entry, row in zip(entries, rows, strict=True) if id(row) in kept_ids
        ]

    def _stored_types(self, key: str) -> dict[str, Any]:
        from barnabas.connect.connectors.arrow import pa

        if (data := self._store.read(key)) is None:
            return {}
        try:
            schema = pa.ipc.read_schema(pa.py_buffer(base64.b64decode(json.loads(data)["arrow"])))
        except ValueError, KeyError, TypeError, OSError:
            raise ConnectError(f"{key} is damaged; delete it to find the types again") from None
        return {field.name: field.type for field in schema}

    def _types_in_archive(self, kind: Parquet, topic: str) -> dict[str, Any]:
        """Read the column types from an existing Parquet object of the topic, if there is one.

        Another connector or an older release may have written objects without saving their types.
        """
        from barnabas.connect.connectors.arrow import pa

        for key in self._store.keys(f"{self._top}/{segment(topic)}".lstrip("/")):
            label = next(
                (each for each in ("keys", "headers") if f".{each}." in key[-24:]), "values"
            )
            if key.endswith(".parquet") and label == kind.label and (data := self._store.read(key)):
                try:
                    schema = require("pyarrow.parquet", "parquet").read_schema(
                        pa.BufferReader(data)
                    )
                except OSError, ValueError:
                    continue
                return {field.name: field.type for field in schema if field.type != pa.null()}
        return {}
