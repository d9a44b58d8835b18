"""Change capture from MySQL and MariaDB under kills, restarts, a failover and a large transaction."""

import os
import random
import subprocess
import threading
from contextlib import suppress
from pathlib import Path

import psycopg2
import pymysql
import pytest

from barnabas.connect.errors import Unavailable
from tests.connect.connectors.sql_checks import AUTO, UPSERT
from tests.connect.workers import unique
from tests.interop import outside
from tests.interop.connect import capturing
from tests.interop.connect.databases import Postgres
from tests.interop.connect.processes import WorkerProcess
from tests.interop.kafka import HOST
from tests.interop.mysql.servers import Database, MariaDb, MySql
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.interop,
    pytest.mark.release,
    pytest.mark.parametrize("kind", [MySql, MariaDb]),
]
QUICK_REBALANCE = {
    "session.timeout.ms": "3000",
    "heartbeat.interval.ms": "500",
    "scheduled.rebalance.max.delay.ms": "0",
    "consumer.session.timeout.ms": "3000",
    "consumer.heartbeat.interval.ms": "500",
}


def write(db, chance, done):
    while not done.wait(0.02):
        a, b, n = chance.randrange(300), chance.randrange(300), chance.randrange(10**6)
        choices = (
            f"REPLACE INTO t (id, n) VALUES ({a}, {n}), ({b}, {n})",
            f"UPDATE t SET n = {n} WHERE id BETWEEN {a} AND {a + 20}",
            # With IGNORE, pt-online-schema-change's own trigger would lose the row on MariaDB.
            f"UPDATE t SET id = {b} WHERE id = {a}",
            f"DELETE FROM t WHERE id = {a}",
        )
        with suppress(pymysql.Error):
            db.run(
                "BEGIN", *chance.sample(choices, 3), chance.choice(("COMMIT", "COMMIT", "ROLLBACK"))
            )


def change_online(db, alteration):
    outside.PERCONA_TOOLKIT.need()
    options = "--no-version-check", "--recursion-method=none", "--chunk-size=20", "--execute"
    table = f"h={HOST},P={db.server.port},u=root,D={db.name},t=t"
    command = ["pt-online-schema-change", *options, "--alter", alteration, table]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert "Successfully altered" in done.stdout, done


def test_a_copy_in_postgresql_ends_equal_under_kills_and_online_schema_changes(
    kind, address, tmp_path, seed
):
    chance, done, group = random.Random(seed), threading.Event(), unique("kills")

    def new_worker():
        return WorkerProcess("ours", address, group, tmp_path, **QUICK_REBALANCE).ready()

    def copied():
        with suppress(psycopg2.ProgrammingError):
            return copy.run("SELECT id, n FROM t ORDER BY id")
        return []

    with kind() as server, Postgres() as postgres:
        db, copy = Database(server), capturing.Database(postgres)
        db.run(
            "CREATE TABLE t (id int PRIMARY KEY, n int, pin text DEFAULT (REVERSE('terces')))",
            "CREATE TABLE s (id text, type text, data text)",
        )
        db.run("INSERT INTO t (id, n) VALUES (-1, 0)")
        source = server.capture(
            db.name, signal_data_collection=f"{db.name}.s", incremental_snapshot_chunk_size="9"
        )
        source["column.exclude.list"] = f"{db.name}.t.pin"
        sink = {
            "connector.class": "JdbcSink",
            "connection.url": postgres.url(copy.name),
            **AUTO,
            **UPSERT,
        }
        sink |= {"topics": f"{db.name}.{db.name}.t", "table.name.format": "t", "transforms": "u"}
        sink["transforms.u.type"] = "io.debezium.transforms.ExtractNewRecordState"
        writer = threading.Thread(target=write, args=(db, random.Random(seed), done))
        writer.start()
        try:
            for number in range(1, 6):
                with new_worker() as worker:  # killed at the end of the block
                    if number == 1:
                        worker.create("source", source | capturing.JSON)
                        worker.create("sink", sink | capturing.JSON)
                    signal = f'{{"data-collections": ["{db.name}.t"]}}'
                    db.run(
                        f"INSERT INTO s VALUES ('', 'execute-snapshot', '{signal}')", "FLUSH LOGS"
                    )
                    change_online(db, f"ADD o{number} int")
                    db.run(
                        f"ALTER TABLE t ADD c{number} int AFTER id",
                        f"UPDATE t SET n = {number} WHERE id = -1",
                    )
                    eventually(lambda n=number: (-1, n) in copied())
                    if number in (2, 3, 4):
                        (server.stop if number == 3 else server.kill)()
                        server.start()
                    done.wait(chance.random())
        finally:
            done.set()
            writer.join()
        with new_worker():
            db.run("UPDATE t SET n = -1 WHERE id = -1")
            eventually(lambda: (-1, -1) in copied())
            eventually(lambda: copied() == db.run("SELECT id, n FROM t ORDER BY id"))
        assert len(copied()) > 20
        assert db.run("SELECT DISTINCT pin FROM t") == [("secret",)]
        for events in capturing.topics(address, f"{db.name}|{group}").values():
            assert not any(b':"secret"' in (each.value or b"") for each in events)


def test_capture_resumes_inside_a_transaction_on_a_promoted_replica(kind):
    with (
        kind() as primary,
        kind("--server-id=2", "--log-slave-updates", "--log-bin=other") as replica,
    ):
        if kind is MySql:
            source = f"SOURCE_HOST='{HOST}', SOURCE_PORT={primary.port}, SOURCE_USER='root'"
            replica.run(
                f"CHANGE REPLICATION SOURCE TO {source}, SOURCE_AUTO_POSITION=1", "START REPLICA"
            )
        else:
            source = f"MASTER_HOST='{HOST}', MASTER_PORT={primary.port}, MASTER_USER='root'"
            replica.run(f"CHANGE MASTER TO {source}, MASTER_USE_GTID=slave_pos", "START SLAVE")
        db = Database(primary)
        db.run("CREATE TABLE t (id int PRIMARY KEY)")
        with db.capture(max_batch_size="1") as source:
            db.read(source)
            db.run("BEGIN", *(f"INSERT INTO t VALUES ({n})" for n in range(5)), "COMMIT")
            records, offsets = eventually(source.poll), source.commit()
            tables = f"SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = '{db.name}'"
            eventually(lambda: replica.run(tables) and replica.run(f"SELECT * FROM {db.name}.t"))
            primary.kill()
            with pytest.raises(Unavailable):
                eventually(lambda: source.poll() and False)
        db.server = replica
        db.run("STOP REPLICA", "INSERT INTO t VALUES (5)")
        with db.capture(offsets) as source:
            assert [each.key["id"] for each in records + db.read(source)] == list(range(6))


def own_memory_mb():
    """Without the child processes, because the database server is one of them."""
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 1e6


def test_a_transaction_of_a_million_rows_takes_no_more_memory_than_a_small_one(kind):
    def peak_with(rows):
        digits = " UNION ".join(f"SELECT {n} n" for n in range(10))
        tables = ", ".join(f"({digits}) d{n}" for n in range(len(str(rows)) - 1))
        db.run(f"INSERT INTO t (note) SELECT REPEAT('x', 50) FROM {tables}")
        peak = 0
        while rows:
            rows -= len(eventually(source.task.poll)) - 1  # the last is the offset
            peak = max(peak, own_memory_mb())
        return peak

    with kind() as server:
        db = Database(server)
        db.run("CREATE TABLE t (id serial PRIMARY KEY, note text)")
        with db.capture() as source:
            db.read(source)
            small = peak_with(100_000)
            assert peak_with(1_000_000) < small + 15
