"""Builds Debezium's schema change records, which go to the topic named by `topic.prefix`."""

from collections.abc import Callable, Iterator
from typing import Any, Final

from barnabas.connect.config import Config
from barnabas.connect.connectors.capture.notices import struct_named
from barnabas.connect.connectors.capture.selection import Selection
from barnabas.connect.connectors.mysql.columns import Column, Name, TableInfo, quoted
from barnabas.connect.connectors.mysql.connection import pymysql
from barnabas.connect.connectors.mysql.server import ACCESS_DENIED_CODES, Server
from barnabas.connect.connectors.mysql.statements import Statement
from barnabas.connect.connectors.mysql.types import source_type
from barnabas.connect.patterns import topic_name
from barnabas.connect.records import Record
from barnabas.connect.schema import Schema

_TEXT, _NUMBER, _FLAG = (
    each.as_optional() for each in (Schema.STRING, Schema.INT32, Schema.BOOLEAN)
)
_TEXTS: Final = Schema.array(Schema.STRING, optional=True)
_COLUMN: Final = struct_named(
    "schema.Column",
    name=Schema.STRING,
    jdbcType=Schema.INT32,
    nativeType=_NUMBER,
    typeName=Schema.STRING,
    typeExpression=_TEXT,
    charsetName=_TEXT,
    length=_NUMBER,
    scale=_NUMBER,
    position=Schema.INT32,
    optional=_FLAG,
    autoIncremented=_FLAG,
    generated=_FLAG,
    comment=_TEXT,
    defaultValueExpression=_TEXT,
    enumValues=_TEXTS,
)
_TABLE: Final = struct_named(
    "schema.Table",
    defaultCharsetName=_TEXT,
    primaryKeyColumnNames=_TEXTS,
    columns=Schema.array(_COLUMN),
    comment=_TEXT,
)
_CHANGE: Final = struct_named(
    "schema.Change", type=Schema.STRING, id=Schema.STRING, table=_TABLE.as_optional()
)
_JDBC_TYPES: Final = {
    "tinyint": -6,
    "smallint": 5,
    "mediumint": 4,
    "int": 4,
    "bigint": -5,
    "year": 4,
    "bit": -7,
    "float": 6,
    "double": 8,
    "decimal": 3,
    "date": 91,
    "time": 92,
    "datetime": 93,
    "timestamp": 2014,
    "char": 1,
    "enum": 1,
    "set": 1,
    "text": 12,
    "binary": -2,
    "varbinary": -3,
    "bytes": 2004,
}
"""The constants of `java.sql.Types`. A column is looked up by type name, and then by family."""
_OTHER: Final = 1111
_ONLY: Final = "schema.history.internal.store.only.captured.{}.ddl"


def _column(position: int, column: Column) -> dict[str, Any]:
    facts, declared = source_type(column), column.declared
    default = declared.default
    return {
        "name": column.name,
        "jdbcType": _JDBC_TYPES.get(facts["type"].lower())
        or _JDBC_TYPES.get(column.family, _OTHER),
        **dict.fromkeys(("typeName", "typeExpression"), facts["type"]),
        "charsetName": column.charset,
        **{name: int(facts[name]) for name in ("length", "scale") if name in facts},
        "position": position,
        "optional": column.nullable,
        **dict.fromkeys(("autoIncremented", "generated"), declared.automatic),
        "comment": declared.comment,
        "defaultValueExpression": default
        and (default.strip("b'") if column.family == "bit" else default),
        "enumValues": ["'" + each.replace("'", "''") + "'" for each in column.labels] or None,
    }


def _change(kind: str, name: Name, info: TableInfo | None = None) -> dict[str, Any]:
    table = info and {
        "defaultCharsetName": info.charset,
        "primaryKeyColumnNames": list(info.key),
        "columns": [_column(*each) for each in enumerate(info.columns, 1)],
        "comment": info.comment,
    }
    return {"type": kind, "id": f'"{name.database}"."{name.table}"', "table": table}


class SchemaChanges:
    """Builds the records for DDL statements.

    A record describes its table as the catalog has it when the connector reads the statement. If
    the connector is behind, that description may already include later DDL.
    """

    def __init__(
        self, config: Config, server: Server, selection: Selection, connector: str, source: Schema
    ) -> None:
        self._config, self._server, self._selection = config, server, selection
        self._topic = topic_name(config["topic.prefix"])
        self._key = struct_named(f"{connector}.SchemaChangeKey", databaseName=Schema.STRING)
        self._value = struct_named(
            f"{connector}.SchemaChangeValue",
            source=source,
            ts_ms=Schema.INT64,
            databaseName=_TEXT,
            schemaName=_TEXT,
            ddl=_TEXT,
            tableChanges=Schema.array(_CHANGE),
        )

    def _wants(self, database: str, table: str | None = None) -> bool:
        config = self._config
        if not config["include.schema.changes"] or not self._server.is_users(database):
            return False
        if config[_ONLY.format("tables")] and table is not None:
            return self._selection.captures(database, table)
        is_limited = config[_ONLY.format("tables")] or config[_ONLY.format("databases")]
        return not is_limited or self._selection.captures_schema(database)

    def _record(
        self, facts: dict[str, Any], database: str, table: str | None, ddl: str, *changes: object
    ) -> Record:
        source = facts["source"] | {"db": database, "table": table}
        value = {"source": source, "ts_ms": facts["ts_ms"], "databaseName": database, "ddl": ddl}
        key = {"databaseName": database}
        return Record(
            self._topic,
            value | {"tableChanges": list(changes)},
            key,
            self._value,
            self._key,
            partition=0,
        )

    def of_statement(
        self, statement: Statement, text: str, database: str, facts: dict[str, Any]
    ) -> list[Record]:
        """Return the records for one DDL statement, one for each table that it affects.

        `database` is the default database of the session that ran the statement.
        """
        kind, names = statement.kind, [each for each in statement.tables if self._wants(*each)]
        if kind == "database" and self._wants(database := statement.database or database):
            table = "" if text[:5].upper() == "ALTER" else None
            return [self._record(facts, database, table, text)]
        if kind == "index":
            return [self._record(facts, each.database, "", text) for each in names]
        records, listed = [], ",".join(sorted(each.table for each in names))
        for name in names if kind in ("create", "alter", "rename", "drop") else ():
            if kind == "drop":
                ddl = f"DROP TABLE {'IF EXISTS ' * (' IF EXISTS ' in text)}{name.oid}"
                change = _change("DROP", name)
            else:
                ddl = text
                change = _change(
                    "CREATE" if kind == "create" else "ALTER", name, self._server.describe(name)
                )
            records.append(self._record(facts, name.database, listed, ddl, change))
        return records

    def of_snapshot(self, facts: dict[str, Any], warn: Callable[[str], object]) -> Iterator[Record]:
        """Yield the schema change records that Debezium sends at the start of a snapshot.

        They hold the statements that would drop and recreate the databases and tables.
        """
        if not self._config["include.schema.changes"]:
            return
        server, names = self._server, [each for each in self._server.tables() if self._wants(*each)]
        settings = (
            f"{n}={server.variables[n]}" for n in ("character_set_server", "collation_server")
        )
        yield self._record(facts, "", None, f"SET {', '.join(settings)}")
        for name in names:
            yield self._record(
                facts, *name, f"DROP TABLE IF EXISTS {name.oid}", _change("DROP", name)
            )
        for database, charset, collation in server.rows(
            "SELECT SCHEMA_NAME, DEFAULT_CHARACTER_SET_NAME, DEFAULT_COLLATION_NAME"
            " FROM information_schema.SCHEMATA ORDER BY 1"
        ):
            if not (own := [each for each in names if each.database == database]):
                continue
            created = f"CREATE DATABASE {quoted(database)} CHARSET {charset} COLLATE {collation}"
            for ddl in (
                f"DROP DATABASE IF EXISTS {quoted(database)}",
                created,
                f"USE {quoted(database)}",
            ):
                yield self._record(facts, database, None, ddl)
            for name in own:
                try:
                    ((_, ddl, *_),) = server.rows(f"SHOW CREATE TABLE {name.oid}")
                except pymysql.Error as error:
                    if error.args[0] not in (*ACCESS_DENIED_CODES, 1146):
                        raise
                    warn(f"The definition of {name.full_name} is not sent: {error.args[-1]}")
                else:
                    yield self._record(
                        facts, *name, ddl, _change("CREATE", name, server.describe(name))
                    )
