"""Debezium's JDBC sink and ours get the same generated changes, and must leave the same tables."""

import random

import pytest

from barnabas.connect import Record, Schema
from barnabas.connect.testing import SinkHarness
from tests.connect.connectors.sql_checks import sql
from tests.connect.connectors.targets import SqlTarget
from tests.interop.connect.databases import MariaDb, Postgres
from tests.interop.recording import HERE, Recording
from tests.interop.sinks.peers import enveloped, in_java, random_fields, random_row

pytestmark = pytest.mark.interop
RECORDING = Recording(
    "jdbc-sink", *(HERE / "sinks" / name for name in ("pom.xml", "SinkPeers.java"))
)
live = RECORDING.fixture()

KEY = {"id": Schema.INT32, "region": Schema.STRING}
SOURCE = Schema.struct(dict.fromkeys(("schema", "table"), Schema.STRING))
UPSERT = {"insert.mode": "upsert", "primary.key.mode": "record_key"}
CONFLUENTS = {"pk.mode": "kafka", "pk.fields": "id", "db.timezone": "Asia/Tokyo"}
CONFIGS = {
    "shop_public_orders": UPSERT | CONFLUENTS | {"delete.enabled": "true"},
    "public_orders": UPSERT
    | {"collection.name.format": "${source.schema}_${source.table}", "truncate.enabled": "true"},
    "history": {"collection.name.format": "history", "field.exclude.list": "big"} | CONFLUENTS,
    "places": {
        "table.name.format": "places",
        "insert.mode": "upsert",
        "primary.key.mode": "record_value",
        "primary.key.fields": "id",
    },
}
COLUMNS = """
SELECT column_name, data_type, character_maximum_length, numeric_precision, numeric_scale,
  datetime_precision, is_nullable, coalesce(column_default, 'NULL') <> 'NULL'
FROM information_schema.columns WHERE table_name = '{}' AND table_schema IN ('public', '{}')
ORDER BY ordinal_position"""


def shown(values):
    """A row as text, which a recording can hold."""
    return repr([bytes(each) if isinstance(each, memoryview) else each for each in values])


def changes(chance, without):
    """Half-way, a TRUNCATE comes and the table gains its optional columns."""
    fields = {name: each for name, each in random_fields(chance).items() if name != without}
    first = {name: each for name, each in fields.items() if not each.optional}
    for at in range(24):
        now = first if at < 14 else fields
        row = Schema.struct(now | KEY, name="shop.Value", optional=True)
        parts = {"before": row, "after": row, "source": SOURCE, "op": Schema.STRING}
        op = {0: "r", 8: "t", 14: "c"}.get(at) or chance.choice("ccuud")
        key = None if op == "t" else {"id": chance.randrange(12), "region": "eu"}
        event = {"before": None, "after": None, "source": {"schema": "public", "table": "orders"}}
        event |= {
            "op": op,
            "before" if op == "d" else "after": key and random_row(now, chance) | key,
        }
        schemas = Schema.struct(parts, name="shop.Envelope"), key and Schema.struct(KEY)
        yield Record("shop.public.orders", event, key, *schemas)
        if op == "d":
            yield Record("shop.public.orders", None, key, None, schemas[1])


@pytest.mark.parametrize(
    ("kind", "user"),
    [(Postgres, "postgres"), pytest.param(MariaDb, "root", marks=pytest.mark.release)],
)
def test_tables_columns_and_rows_are_those_of_debeziums_sink(kind, user, seed):
    # Debezium's statement for JSON is valid in MySQL, but not in MariaDB.
    records = list(changes(random.Random(seed), "doc" if kind is MariaDb else None))
    sent = [
        {
            "topic": each.topic,
            "key": enveloped(each.key_schema, each.key),
            "value": enveloped(each.value_schema, each.value),
        }
        for each in records
    ]
    common = {"connection.username": user, "connection.password": "-", "schema.evolution": "basic"}
    common |= {f"connection.pool.{name}": "1" for name in ("min_size", "acquire_increment")}
    with kind() as server:
        javas, ours = server.database(), server.database()

        def config(database, table):
            return common | CONFIGS[table] | {"connection.url": server.url(database)}

        def stored(database, table):
            rows = SqlTarget(url := server.url(database)).rows(table)
            rows.sort(key=lambda row: (row["id"], str(row["whole"]), str(row["uid"]), str(row)))
            cells = [cell for row in rows for cell in row.items()]
            return [*map(shown, [*sql(url, COLUMNS.format(table, database)), *cells])]

        def ask():
            in_java(("jdbc", sent, config(javas, table)) for table in CONFIGS)
            return {table: stored(javas, table) for table in CONFIGS}

        theirs = RECORDING.answer((kind.__name__, sent, common, CONFIGS, COLUMNS), ask)
        for table in CONFIGS:
            name, topics = "io.debezium.connector.jdbc.JdbcSinkConnector", records[0].topic
            with SinkHarness(
                name, config(ours, table) | {"topics": topics, "output.form": "java"}
            ) as sink:
                sink.put(records)
            assert not sink.reported
            pairs = zip(stored(ours, table), theirs[table], strict=True)
            assert not [pair for pair in pairs if pair[0] != pair[1]], table
