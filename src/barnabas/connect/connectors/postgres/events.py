"""Builds the events for PostgreSQL's tables and for its logical decoding messages. Pure."""

from collections.abc import Callable, Sequence
from typing import Any, Final

from barnabas.connect import forms
from barnabas.connect.config import Config
from barnabas.connect.connectors.capture.events import (
    SNAPSHOT_MARKER_SCHEMA,
    TRANSACTION,
    Key,
    Shape,
    SourceColumn,
    Table,
)
from barnabas.connect.connectors.capture.notices import struct_named
from barnabas.connect.connectors.capture.protection import Protection
from barnabas.connect.connectors.postgres.java_types import source_type
from barnabas.connect.connectors.postgres.pgoutput import Column, Logical, Relation
from barnabas.connect.connectors.postgres.settings import message_topic
from barnabas.connect.connectors.postgres.tables import Attribute
from barnabas.connect.connectors.postgres.types import BINARY, Types
from barnabas.connect.records import Record
from barnabas.connect.schema import Schema

_SIZED_TEXT: Final = (1042, 1043)
"""The type oids of char(n) and varchar(n)."""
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
_JAVA_SOURCE: Final = _SOURCE.with_fields(
    (_SOURCE.by_name | {"snapshot": SNAPSHOT_MARKER_SCHEMA}).items()
)
_MESSAGE_KEY: Final = struct_named("postgresql.MessageKey", prefix=_TEXT)


class RelationTable(Table):
    """Builds the events of one table, with the columns that a `Relation` message lists."""

    def __init__(
        self,
        relation: Relation,
        key: Key,
        config: Config,
        selection: Protection,
        types: Types,
        attributes: Sequence[Attribute] = (),
        warn: Callable[[str], object] = lambda _text: None,
    ) -> None:
        """`attributes` are the table's columns in the catalog, which may be newer than `relation`.

        They supply NOT NULL and the defaults. Raises `ConnectError`.
        """
        self.relation, known = relation, {each.name: each for each in attributes}

        def described(column: Column) -> SourceColumn:
            name, oid, modifier, _ = column
            attribute = known.get(name) or Attribute(0, name, oid, modifier)
            kind, typed = types.captured(oid, modifier), selection.propagates_types
            return SourceColumn(
                name,
                kind,
                attribute.not_null,
                kind and types.default(oid, modifier, kind, attribute.default),
                modifier - 4 if oid in _SIZED_TEXT and modifier > 4 else None,
                source_type(types, oid, modifier, attribute.default) if typed else {},
            )

        columns = list(map(described, relation.columns))
        identified = all(each.identifies for each in relation.columns if each.name in key.names)
        shape = Shape(
            relation.schema, relation.name, columns, key, identified, relation.identity == "f"
        )
        source = _JAVA_SOURCE if forms.Capture(config).debezium_source_block else _SOURCE
        super().__init__(shape, source, config, selection, warn)


class Messages:
    """Builds the events for messages that were written with `pg_logical_emit_message`."""

    def __init__(self, config: Config) -> None:
        self._topic = message_topic(config)
        self._content = BINARY[config["binary.handling.mode"]]
        parts = {"prefix": _TEXT, "content": self._content.schema.as_optional()}
        self._schema = struct_named(
            "postgresql.MessageValue",
            op=Schema.STRING,
            ts_ms=_NUMBER,
            source=_JAVA_SOURCE,
            transaction=TRANSACTION,
            message=struct_named("postgresql.Message", **parts),
        )

    def event(self, message: Logical, facts: dict[str, Any]) -> Record:
        """Return the event for one message. `facts` has the envelope's `source` and timestamps."""
        key = {"prefix": message.prefix}
        body = key | {"content": self._content.parse(f"\\x{message.content.hex()}")}
        value = {"op": "m", "ts_ms": facts["ts_ms"], "source": facts["source"], "message": body}
        return Record(self._topic, value, key, self._schema, _MESSAGE_KEY)
