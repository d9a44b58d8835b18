"""The SQL connectors and change capture, against PostgreSQL and MariaDB."""

import random
import time
from decimal import Decimal

import pyarrow.parquet
import pytest

from barnabas.connect import ConnectError
from barnabas.connect.testing import SinkHarness, SourceHarness
from tests.connect.connectors.sql_checks import AUTO, CHECKS, UPSERT, sql
from tests.interop.connect.databases import MariaDb, Postgres
from tests.interop.connect.processes import WorkerProcess
from tests.interop.kafka import BarnabasProcess
from tests.interop.members import QUICK_GROUPS
from tests.support.waiting import eventually

pytestmark = pytest.mark.interop

JSON = dict.fromkeys(
    ("key.converter", "value.converter"), "org.apache.kafka.connect.json.JsonConverter"
)
UNWRAP = {"transforms": "u", "transforms.u.type": "io.debezium.transforms.ExtractNewRecordState"}
LARGE = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 400) n)"
TYPES = {
    "small": ("smallint", "-3"),
    "big": ("bigint", "4611686018427387904"),
    "ok": ("boolean", "true"),
    "ratio": ("real", "0.1"),
    "weight": ("double precision", "0.30000000000000004"),
    "price": ("numeric(30,2)", "-1234567890123456789012345678.90"),
    "exact": ("numeric", "1.2300"),
    "code": ("varchar(10)", "'007 ö😀'"),
    "padded": ("char(4)", "'a'"),
    "data": ("bytea", "'\\x00ff'"),
    "day": ("date", "'1969-12-31'"),
    "clock": ("time", "'01:02:03.000004'"),
    "at": ("timestamp", "'2024-02-29 01:02:03.000004'"),
    "coarse": ("timestamp(3)", "'1950-02-28 01:02:03.004'"),
    "zoned": ("timestamptz", "'2024-02-29 01:02:03.25+02'"),
    "uid": ("uuid", "'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'"),
    "doc": ("jsonb", """'{"a": [1, null]}'"""),
    "tags": ("text[]", """ARRAY['a,"b\\', NULL, 'NULL', '']"""),
    "numbers": ("integer[]", "'{1,2}'"),
    "mood": ("mood", "'ok'"),
    "absent": ("text", "NULL"),
}
CREATE = (
    "CREATE TYPE mood AS ENUM ('sad', 'ok')",
    f"CREATE TABLE t (id integer PRIMARY KEY, {', '.join(f'{n} {k}' for n, (k, _) in TYPES.items())})",
)


def insert(number):
    return f"INSERT INTO t VALUES ({number}, {', '.join(value for _, value in TYPES.values())})"


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as server:
        yield server


@pytest.fixture(scope="module")
def mariadb():
    with MariaDb() as server:
        yield server


@pytest.mark.release
@pytest.mark.parametrize("check", CHECKS)
@pytest.mark.parametrize("kind", ["postgres", "mariadb"])
def test_the_sql_connector_checks_pass_on_each_database(request, kind, check):
    server = request.getfixturevalue(kind)
    check(server.url(server.database()))


def capture(postgres, database, **more):
    config = postgres.capture(database, output_form="barnabas", **more)
    return SourceHarness(config.pop("connector.class"), config)


def take(source, count):
    records = []
    eventually(lambda: records.extend(source.poll()) or len(records) >= count)
    return records


def restart(source, url):
    source.__exit__()
    eventually(lambda: not sql(url, "SELECT 1 FROM pg_replication_slots WHERE active"))
    source.__enter__()


def summary(records):
    return [(record.value and record.value["op"], record.key["id"]) for record in records]


def test_every_type_arrives_equal_in_a_second_database(postgres):
    name, target = postgres.database(), postgres.url(postgres.database())
    url = postgres.url(name)
    sql(url, *CREATE, insert(1), insert(2))
    sink_config = {"connection.url": target, "table.name.format": "t", **AUTO, **UPSERT, **UNWRAP}
    with capture(postgres, name) as source, SinkHarness("JdbcSink", sink_config) as sink:
        snapshot = take(source, 2)
        sql(
            url,
            insert(3),
            "UPDATE t SET id = 4 WHERE id = 2",
            f"UPDATE t SET absent = {LARGE} WHERE id = 1",
        )
        sql(url, "UPDATE t SET small = 5 WHERE id = 1")
        changes = take(source, 6)
        assert summary(changes) == [("c", 3), ("d", 2), (None, 2), ("c", 4), ("u", 1), ("u", 1)]
        assert changes[0].value["after"] == snapshot[0].value["after"] | {"id": 3}
        assert changes[0].value_schema == snapshot[0].value_schema
        assert changes[-1].value["after"]["absent"] == "__debezium_unavailable_value"
        sink.put(snapshot + changes)
        assert sink.reported == source.reported == []
    assert sql(target, "SELECT * FROM t ORDER BY id") == sql(url, "SELECT * FROM t ORDER BY id")


def test_capture_resumes_exactly_inside_a_transaction_and_confirms_only_what_is_stored(postgres):
    name = postgres.database()
    url = postgres.url(name)
    confirmed = (
        f"SELECT confirmed_flush_lsn - '0/0' FROM pg_replication_slots WHERE slot_name = '{name}'"
    )
    sql(
        url, "CREATE TABLE t (id integer PRIMARY KEY)", "INSERT INTO t SELECT generate_series(1, 6)"
    )
    with capture(postgres, name, max_batch_size="4") as source:
        assert len(source.poll()) == 4
        source.commit()
        sql(url, "DELETE FROM t WHERE id = 1")
        restart(source, url)  # in the snapshot: it is repeated, and the delete still comes
        assert summary(take(source, 7)) == [*(("r", n) for n in range(2, 7)), ("d", 1), (None, 1)]
        source.read()
        source.commit()
        sql(url, "INSERT INTO t SELECT generate_series(10, 29)")
        numbers = []
        while len(numbers) < 20:
            numbers += [record.key["id"] for record in take(source, 1)]
            ((_, offset),) = source.commit()
            if "lsn_tx" in offset:
                assert sql(url, confirmed)[0][0] <= offset["lsn_tx"]
            source.poll()  # never committed
            restart(source, url)
        assert numbers == list(range(10, 30))
        sql(url, "INSERT INTO t VALUES (30)")
        assert summary(take(source, 1)) == [("c", 30)]
        eventually(lambda: source.poll() or "lsn_tx" not in source.commit()[0][1])
        eventually(lambda: sql(url, confirmed)[0][0] >= source.offsets[0][1]["lsn_commit"])
    eventually(lambda: not sql(url, "SELECT 1 FROM pg_replication_slots WHERE active"))
    sql(url, f"SELECT pg_drop_replication_slot('{name}')")
    with pytest.raises(ConnectError, match="is gone"):
        source.__enter__()


def test_lists_choose_tables_and_columns_and_a_bad_value_is_reported(postgres):
    name = postgres.database()
    url = postgres.url(name)
    table = 'CREATE TABLE "A b" (id integer PRIMARY KEY, n numeric(4,1), secret text)'
    sql(url, table, "CREATE TABLE other (id integer)", 'ALTER TABLE "A b" REPLICA IDENTITY FULL')
    lists = {"table_include_list": r"public\.a.*", "column_exclude_list": r".*\.secret"}
    with capture(
        postgres, name, publication_autocreate_mode="filtered", skipped_operations="none", **lists
    ) as source:
        source.read()
        sql(
            url,
            "INSERT INTO other VALUES (1)",
            """INSERT INTO "A b" VALUES (1, 'NaN', ''), (2, 1.5, 's')""",
        )
        sql(url, 'UPDATE "A b" SET n = 2 WHERE id = 2', 'TRUNCATE "A b"')
        _, update, truncate = take(source, 3)
        assert (update.topic, update.key, truncate.value["op"]) == (
            f"{name}.public.A_b",
            {"id": 2},
            "t",
        )
        assert (update.value["before"], update.value["after"]) == tuple(
            {"id": 2, "n": Decimal(n)} for n in ("1.5", "2")
        )
        assert "decimal.handling.mode" in str(source.reported[0][1])


def write_changes(url, chance, added):
    number, other = chance.randrange(300), chance.randrange(300)
    extra = ", extra = id * 2" if added else ""
    sql(
        url,
        f"INSERT INTO t (id, n) SELECT k, 0 FROM generate_series({number}, {number + 20}) k"
        " ON CONFLICT DO NOTHING",
        f"UPDATE t SET n = n + 1, note = md5(random()::text){extra} WHERE id % 11 = {other % 11}",
        f"DELETE FROM t WHERE id BETWEEN {other} AND {other + 5}",
    )


def parquet_sink(folder):
    return {
        "connector.class": "io.confluent.connect.s3.S3SinkConnector",
        "store.url": str(folder),
        "format.class": "io.confluent.connect.s3.format.parquet.ParquetFormat",
        "rotate.schedule.interval.ms": "500",
    }


def parquet_table(folder):
    """The last state of each row in the change log that the Parquet files hold."""
    rows = {}
    for file in sorted(folder.rglob("*.parquet"), key=lambda file: file.name):
        rows |= {row["id"]: row for row in pyarrow.parquet.read_table(file).to_pylist()}
    alive = (row for row in rows.values() if row["__deleted"] == "false")
    return sorted((row["id"], row["n"], row["note"], row.get("extra")) for row in alive)


@pytest.mark.release
def test_tables_end_equal_while_worker_broker_and_database_are_killed(postgres, tmp_path):
    name, chance = postgres.database(), random.Random(1)
    url, target, lake = postgres.url(name), postgres.url(postgres.database()), tmp_path / "lake"
    sql(url, "CREATE TABLE t (id integer PRIMARY KEY, n bigint NOT NULL, note text)")
    sql(url, "INSERT INTO t SELECT k, k, 'first' FROM generate_series(1, 1000) k")
    quick = {"errors.restart.backoff.ms": "100", "errors.restart.backoff.max.ms": "1000", **JSON}
    sink = {"topics": f"{name}.public.t", **UNWRAP, **quick}
    sink |= {
        "consumer.override.session.timeout.ms": "4000",
        "consumer.override.heartbeat.interval.ms": "500",
    }
    copying = {"connector.class": "JdbcSink", "connection.url": target, "table.name.format": "t"}
    storing = parquet_sink(lake) | {"transforms.u.delete.tombstone.handling.mode": "rewrite"}
    everything = "SELECT * FROM t ORDER BY id"

    def work(rounds, added):
        for _ in range(rounds):
            write_changes(url, chance, added)
            time.sleep(0.02)

    def copied():
        exists = sql(target, "SELECT 1 FROM pg_tables WHERE tablename = 't'")
        return exists and sql(target, everything) == sql(url, everything)

    with BarnabasProcess(tmp_path / "node", QUICK_GROUPS) as node:
        settings = ("ours", node.address, "cdc", tmp_path)
        with WorkerProcess(*settings, session_timeout_ms="4000") as worker:
            worker.ready().create("capture", postgres.capture(name) | quick)
            worker.create("copy", sink | copying | AUTO | UPSERT)
            worker.create("lake", sink | storing)
            work(10, False)
            eventually(copied)
            work(10, False)
        work(5, False)  # the worker was killed
        with WorkerProcess(*settings, session_timeout_ms="4000") as worker:
            eventually(copied)
            sql(url, "ALTER TABLE t ADD COLUMN extra integer")
            work(10, True)
            node.kill()
            work(5, True)
            node.start()
            eventually(copied)
            work(10, True)
            postgres.kill()
            postgres.start()
            work(10, True)
            eventually(copied)
            eventually(lambda: parquet_table(lake) == sql(url, everything))
            for each in ("capture", "copy", "lake"):
                worker.wait_for(each, "RUNNING")
