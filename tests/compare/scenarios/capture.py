"""SQL and the console's filter, on what our change capture writes while its tables are altered."""

import os
from contextlib import suppress
from datetime import UTC, datetime
from itertools import zip_longest
from typing import NamedTuple

from tests.compare.databases import Database
from tests.compare.processes import Worker
from tests.compare.scenarios.querying import asking
from tests.support.waiting import eventually

COLUMNS = {
    "name": ("varchar(20)", ["'ann'", "'bob'"]),
    "fax": ("varchar(20)", ["'555-0100'", "'555-0199'"]),
    "city": ("varchar(20)", ["'Oslo'", "'Lima'"]),
    "n": ("int", ["9", "10"]),
    "amount": ("decimal(10, 2)", ["12.50", "9.00"]),
    "price": ("varchar(20)", ["'12.50'", "'9.00'"]),
    "day": ("date", ["'2026-01-02'", "'2026-01-03'"]),
}
"""Each column's type, and the literals that rows and queries use."""


class Migration(NamedTuple):
    """The clauses of `ALTER TABLE`, the columns to ask about, and those that rows have afterwards."""

    postgres: str
    mysql: str
    asked: str
    gone: str = ""
    added: str = ""


def _retyped(column, kind):
    using = f"ALTER {column} TYPE {kind} USING {column}::{kind}"
    return Migration(using, f"MODIFY {column} {kind.replace('timestamp', 'datetime')}", column)


def _same(clause, *more, **named):
    return Migration(clause, clause, *more, **named)


MIGRATIONS = {
    "column added": _same("ADD extra int", "extra", added="extra"),
    "column added with a default": _same("ADD extra int NOT NULL DEFAULT 10", "extra", added="extra"),
    "column added in the middle": Migration("ADD extra int", "ADD extra int AFTER name", "city n", added="extra"),
    "column dropped": _same("DROP fax", "fax city n", gone="fax"),
    "last column dropped": _same("DROP day", "day", gone="day"),
    "column renamed": _same("RENAME COLUMN n TO extra", "n extra", gone="n", added="extra"),
    "column made required": Migration("ALTER n SET NOT NULL", "MODIFY n int NOT NULL", "n"),
    "int to bigint": _retyped("n", "bigint"),
    "int to decimal": _retyped("n", "decimal(10, 2)"),
    "int to text": _retyped("n", "varchar(20)"),
    "text to decimal": _retyped("price", "decimal(10, 2)"),
    "decimal to text": _retyped("amount", "varchar(20)"),
    "more decimal places": _retyped("amount", "decimal(12, 4)"),
    "date to timestamp": _retyped("day", "timestamp"),
}  # fmt: skip
CONVERTERS = {
    "avro": "io.confluent.connect.avro.AvroConverter",
    "protobuf": "io.confluent.connect.protobuf.ProtobufConverter",
    "json schema": "io.confluent.connect.json.JsonSchemaConverter",
    "envelope": "org.apache.kafka.connect.json.JsonConverter",
}
ROWS = 3
"""Before a table's migration, and again after it."""


def literals(column):
    return COLUMNS.get(column, COLUMNS["n"])[1]


def config_of(db, number, converter, registry_url):
    own = {"connector.class": "PostgresSource", "database.dbname": db.url.database}
    own |= {"slot.name": f"{db.url.database}_{number}", "publication.name": f"p{number}"}
    # Such a snapshot would add records at a moment that depends on timing.
    own |= {"snapshot.on.schema.change": "false"}
    if db.kind == "mysql":
        own = {"connector.class": "MySqlConnector", "database.include.list": db.url.database}
        own |= {
            "database.server.id": os.getpid() * 10 + number,
            "snapshot.on.schema.change": "false",
        }
    if "confluent" in converter:
        own["value.converter.schema.registry.url"] = registry_url
    return own | {
        "database.hostname": db.url.host,
        "database.port": db.url.port,
        "database.user": db.url.username,
        "topic.prefix": f"c{number}",
        "poll.interval.ms": 1000,  # Configs from Debezium often have it.
        "value.converter": converter,
    }


def insert(db, chance, table, columns, first):
    rows = (
        ", ".join([str(first + n), *(chance.choice(literals(each)) for each in columns)])
        for n in range(ROWS)
    )
    db.run(f"INSERT INTO {table} (id, {', '.join(columns)}) VALUES ({'), ('.join(rows)})")
    stored = db.run(f"SELECT {', '.join(columns)} FROM {table} WHERE id >= {first} ORDER BY id")
    return [dict(zip(columns, row, strict=True)) for row in stored]


def _plain(value):
    """A value without its notation, since a column with several types is text."""
    with suppress(ValueError):
        return float(str(value))
    with suppress(ValueError):
        return datetime.fromisoformat(str(value)).replace(tzinfo=UTC)
    return value


def _forms(value):
    """Without `connect.meta.data`, Protobuf has a time as its days or microseconds since 1970."""
    if isinstance(plain := _plain(value), datetime):
        return plain, plain.timestamp() * 10**6, plain.timestamp() / 86_400
    return (plain,)


def changed_columns(asker, topic, path, stored, migration):
    """The columns in which SQL has other values than the database had when the rows were written."""
    found = asker.session.execute(f'select {path}* from "{topic}" order by _offset').table()
    renamed = {migration.gone: migration.added}
    changed = {
        name
        for theirs, ours in zip_longest(stored, found.to_pylist(), fillvalue={})
        for name, value in theirs.items()
        if _plain(ours.get(name, ours.get(renamed.get(name)))) not in _forms(value)
    }
    return sorted(changed)


def altered_tables(seen, chance, url):
    db = Database(url)
    schema = "public" if db.kind == "postgres" else db.url.database
    tables = {f"t{n}": name for n, name in enumerate(MIGRATIONS)}
    stored = {}
    for table in tables:
        columns = ", ".join(f"{name} {kind}" for name, (kind, _) in COLUMNS.items())
        db.run(f"CREATE TABLE {table} (id int PRIMARY KEY, {columns})")
        stored[table] = insert(db, chance, table, COLUMNS, 0)
    with asking(seen, chance) as asker, Worker(asker.node) as worker:
        paths = {}
        for number, (label, converter) in enumerate(CONVERTERS.items()):
            config = config_of(db, number, converter, asker.node.urls["registry"])
            paths[label] = chance.choice(["after.", ""])
            if not paths[label]:
                config |= {"transforms": "row", "transforms.row.type": "ExtractNewRecordState"}
            asker.node.create(*(f"c{number}.{schema}.{table}" for table in tables))
            worker.create(f"c{number}", config)

        def have(rows):
            failures = list(filter(None, (worker.failure(f"c{n}") for n in range(len(CONVERTERS)))))
            assert not failures, failures
            ends = asker.node.ends(
                f"c{n}.{schema}.{t}" for n in range(len(CONVERTERS)) for t in tables
            )
            return min(ends.values()) >= rows

        eventually(lambda: have(ROWS), worker.warnings, pause=0.2)
        for table, migration in zip(tables, MIGRATIONS.values(), strict=True):
            db.run(f"ALTER TABLE {table} {getattr(migration, db.kind)}")
            columns = [
                each for each in [*COLUMNS, migration.added] if each not in ("", migration.gone)
            ]
            stored[table] += insert(db, chance, table, columns, ROWS)
        eventually(lambda: have(2 * ROWS), worker.warnings, pause=0.2)
        seen.warnings("worker", worker.warnings())
        for number, label in enumerate(CONVERTERS):
            probed = chance.some(tables, 5)  # `queries.py` asks about the same changes.
            for table, name in tables.items():
                topic, place = f"c{number}.{schema}.{table}", f"captured {label}/{name}"
                changed = changed_columns(
                    asker, topic, paths[label], stored[table], MIGRATIONS[name]
                )
                seen.checked(f"{place}/columns unlike the database's", changed, right=[])
                for column in MIGRATIONS[name].asked.split() if table in probed else ():
                    rows, field = stored[table], paths[label] + column
                    is_known = not MIGRATIONS[name].added or all(column in row for row in rows)
                    written = [row.get(column) for row in rows] if is_known else None
                    # Without `connect.meta.data`, Protobuf has a time as a number.
                    written = None if (label, column) == ("protobuf", "day") else written
                    asker.probe(f"{place}/{column}", topic, field, literals(column)[0], written)
