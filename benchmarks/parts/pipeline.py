"""pgbench's transactions through change capture and the SQL sink, beside Debezium's connectors."""

import json
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial

import psycopg2

from barnabas.admin import NewTopic
from barnabas.sync import Producer
from benchmarks.harness import processes
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.parts.connect import (
    JSON,
    JVM,
    PLAIN_JSON,
    capture_round,
    converters,
    create_connector,
    delete_connector,
)
from benchmarks.registry import registry
from benchmarks.targets import Target, make_node, running, wait
from tests.connect.connectors.sql_checks import sql
from tests.connect.workers import unique
from tests.interop import outside
from tests.interop.connect.databases import Postgres
from tests.interop.connect.processes import WorkerProcess
from tests.interop.kafka import HOST

JARS = {"postgres": outside.JAVA_CONNECTORS, "jdbc": outside.JAVA_SINKS}
TRANSACTIONS = 1500
PACED_PER_SECOND = 100
EQUAL_POLL_MS = 100
"""Debezium waits for its `poll.interval.ms` in two places, so this is half of capture's `gather.ms`."""
ROWS = 20_000
UNIT = "rows per CPU-second"
TABLES = {
    "pgbench_history": "id, tid, bid, aid, delta, mtime, filler",
    "pgbench_branches": "bid, bbalance, filler",
    "pgbench_tellers": "tid, bid, tbalance, filler",
    "pgbench_accounts": "aid, bid, abalance, filler",
}
STREAMS = """
SELECT pid FROM pg_stat_replication JOIN pg_replication_slots ON pid = active_pid
WHERE slot_name = '{}' AND state = 'streaming'"""
DELAYS = """
SELECT percentile_cont(ARRAY[0.5, 0.99]) WITHIN GROUP (ORDER BY extract(epoch FROM copied - mtime))
FROM pgbench_history WHERE id > {}"""


def _worker(run: Run, target: Target, kind: str, connector: str) -> WorkerProcess:
    """A worker in a group of its own, with Kafka's default intervals instead of the tests'."""
    intervals = {"offset_flush_interval_ms": "60000", "heartbeat_interval_ms": "3000"}
    intervals["session_timeout_ms"] = "60000"  # a backlog is written while the worker stands still
    return WorkerProcess(
        kind, target.address, unique(kind), run.folder, JVM, JARS[connector], **intervals
    )


def _await_rows(server: Postgres, database: str, table: str, count: int) -> None:
    def has_all() -> bool:
        cursor.execute(f"SELECT count(*) >= {count} FROM {table}")
        return bool(cursor.fetchone()[0])

    with closing(psycopg2.connect(server.url(database).removeprefix("jdbc:"))) as connection:
        connection.autocommit, cursor = True, connection.cursor()
        wait(has_all, 0.1)


class Pipeline:
    """Two databases that begin equal, and the two workers that keep them so."""

    def __init__(self, server: Postgres, workers: Sequence[WorkerProcess]) -> None:
        self.server, self.workers, self.transactions = server, workers, 0
        self.pids = [each.process.pid for each in workers]
        self.source, self.copy = server.database(), server.database()
        for name in (self.source, self.copy):
            self._pgbench(name, "--initialize")
            sql(server.url(name), "ALTER TABLE pgbench_history ADD id serial PRIMARY KEY")
        sql(server.url(self.source), f"ALTER DATABASE {self.source} SET timezone = UTC")
        copied = "copied timestamp DEFAULT timezone('UTC', clock_timestamp())"
        sql(server.url(self.copy), f"ALTER TABLE pgbench_history ADD {copied}")

    def _pgbench(self, database: str, *options: str) -> None:
        login = ("-h", HOST, "-p", str(self.server.port), "-U", "postgres")
        command = [self.server.bin / "pgbench", *login, *options, database]
        subprocess.run(command, check=True, capture_output=True)

    def start(self, target: Target, formats: Mapping[str, str]) -> None:
        """Create the connectors, whose configs are the same on all sides but for the converters."""
        topics = [f"{self.source}.public.{table}" for table in TABLES]
        with target.admin() as admin:
            admin.create_topics([NewTopic(topic, 3, 1) for topic in topics])
        sink = {
            "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector",
            "topics": ",".join(topics),
            "connection.url": self.server.url(self.copy),
            "connection.username": "postgres",
            "connection.password": "-",
            "insert.mode": "upsert",
            "primary.key.mode": "record_key",
            "collection.name.format": "${source.table}",
            "use.reduction.buffer": "true",
        }
        source = self.server.capture(self.source, snapshot_mode="no_data")
        for worker, config in zip(self.workers, (source, sink), strict=True):
            create_connector(worker.ready(), self.source, {**config, **formats})
        self._capture = {**source, **formats}
        wait(lambda: sql(self.server.url(self.source), STREAMS.format(self.source)), 0.5)

    def poll_every(self, interval_ms: int) -> None:
        """Restart the source with this `poll.interval.ms`, and wait until it copies again."""
        url, streams = self.server.url(self.source), STREAMS.format(self.source)
        before = sql(url, streams)
        config = self._capture | {"poll.interval.ms": str(interval_ms)}
        create_connector(self.workers[0], self.source, config)
        wait(lambda: (now := sql(url, streams)) and now != before, 0.5)
        self.round([], PACED_PER_SECOND)

    def _is_copied(self, table: str) -> bool:
        digest = f"SELECT count(*), sum(hash_record_extended(({TABLES[table]}), 0)) FROM {table}"
        return bool(
            sql(self.server.url(self.source), digest) == sql(self.server.url(self.copy), digest)
        )

    def round(self, options: Sequence[str], count: int) -> Values:
        """Run transactions, and wait until the copy equals the source."""
        before = list(map(processes.cpu_seconds, self.pids))
        self._pgbench(self.source, "--no-vacuum", f"--transactions={count}", *options)
        self.transactions += count
        _await_rows(self.server, self.copy, "pgbench_history", self.transactions)
        for table in TABLES:
            wait(partial(self._is_copied, table))
        capture, sink = (
            processes.cpu_seconds(p) - at for p, at in zip(self.pids, before, strict=True)
        )
        rate = partial(processes.per_cpu_second, count * len(TABLES))
        median, p99 = sql(self.server.url(self.copy), DELAYS.format(self.transactions - count))[0][
            0
        ]
        return {
            "rate": rate(capture + sink),
            "capture": rate(capture),
            "sink": rate(sink),
            "median": 1000 * median,
            "p99": 1000 * p99,
            "memory": sum(map(processes.resident_mb, self.pids)),
        }

    def side(self, *options: str) -> Side:
        """`options` are pgbench's."""
        return Side(
            partial(self.round, options), lambda: sum(map(processes.compiler_seconds, self.pids))
        )


def _pipelines(run: Run, target: Target, server: Postgres, avro: Mapping[str, str]) -> None:
    with ExitStack() as stack:
        pipelines, with_schemas = {}, converters(JSON, {"schemas.enable": "true"})
        for name, kind, formats in (
            ("Barnabas, Avro", "ours", avro),
            ("Barnabas, JSON", "ours", with_schemas),
            ("Java, JSON", "java", with_schemas),
        ):
            workers = [stack.enter_context(_worker(run, target, kind, each)) for each in JARS]
            pipelines[name] = Pipeline(server, workers)
            pipelines[name].start(target, formats)
        figures = [
            Figure("flat out: both workers", UNIT),
            *(Figure(f"flat out: {key}", UNIT, key) for key in ("capture", "sink")),
            Figure("memory of both workers", "MB", "memory", lower_is_better=True),
        ]
        sides = {name: each.side() for name, each in pipelines.items()}
        run.compare(figures, sides, Work(TRANSACTIONS, warm_up_seconds=200))
        paced = f"{PACED_PER_SECOND} transactions a second"
        sides = {name: each.side(f"--rate={PACED_PER_SECOND}") for name, each in pipelines.items()}
        # The rounds above have warmed the workers up.
        work = Work(2 * PACED_PER_SECOND, warm_up_seconds=0)
        run.compare(_paced_figures(paced), sides, work)
        pipelines["Java, JSON"].poll_every(EQUAL_POLL_MS)
        run.compare(_paced_figures(f"{paced}, at equal delay")[:2], sides, work)


def _paced_figures(title: str) -> list[Figure]:
    return [
        Figure(f"{title}: both workers", UNIT),
        Figure(f"{title}: median delay", "ms", "median", lower_is_better=True),
        Figure(f"{title}: p99 delay", "ms", "p99", lower_is_better=True),
    ]


@contextmanager
def _backlogs(
    target: Target, worker: WorkerProcess, server: Postgres, batch_bytes: int
) -> Iterator[Side]:
    """A sink that stays up. Each round's records are written while its worker stands still."""
    name, topic, pid = server.database(), target.topic(12, empty=True).name, worker.process.pid
    sql(server.url(name), "CREATE TABLE t (id int PRIMARY KEY, n bigint, note text, paid bool)")
    config = {"connector.class": "JdbcSink", "connection.url": server.url(name), "topics": topic}
    create_connector(worker, name, config | PLAIN_JSON | {"table.name.format": "t"})
    worker.wait_for(name, "RUNNING")

    def one_round(count: int) -> Values:
        sql(server.url(name), "DELETE FROM t")
        with (
            processes.stopped(pid),
            Producer(
                bootstrap_servers=target.address, batch_size=batch_bytes, linger_ms=1000
            ) as producer,
        ):
            for n in range(count):
                row = {"id": n, "n": n * n, "note": f"{n:032}", "paid": True}
                producer.send(topic, json.dumps(row).encode(), partition=n % 12)
            before = processes.cpu_seconds(pid)
        _await_rows(server, name, "t", count)
        return {"rate": processes.per_cpu_second(count, processes.cpu_seconds(pid) - before)}

    yield Side(one_round)
    delete_connector(worker, name)


def _own_ratios(run: Run, target: Target, server: Postgres, avro: Mapping[str, str]) -> None:
    with _worker(run, target, "ours", "postgres") as worker:
        capture = partial(capture_round, target, worker.ready(), server)
        run.compare(
            [Figure("capture with Avro ÷ with JSON", UNIT, "log")],
            {"Avro": Side(partial(capture, avro)), "JSON": Side(partial(capture, PLAIN_JSON))},
            Work(ROWS, warm_up_seconds=10, warm_up_count=ROWS // 4),
        )
        backlogs = partial(_backlogs, target, worker, server)
        with backlogs(1) as single, backlogs(1 << 16) as full:
            run.compare(
                [Figure("SQL sink: single records ÷ full batches", UNIT)],
                {"single records": single, "full batches": full},
                Work(ROWS, warm_up_seconds=10),
            )


def measure(run: Run) -> None:
    """The whole pipeline beside Java's, and then what Avro and small batches cost us."""
    source, sink = (
        next(jars.need().glob(f"libs/debezium-connector-{name}-*.jar")).stem.rpartition("-")[2]
        for name, jars in JARS.items()
    )
    run.result.conditions.peer = f"Debezium {source}, with the JDBC sink of {sink}"
    with (
        Postgres() as server,
        running(make_node("barnabas", run.folder)) as target,
        registry(target.address, "GET /subjects") as (_, url, _),
    ):
        avro = converters("io.confluent.connect.avro.AvroConverter", {"schema.registry.url": url})
        _pipelines(run, target, server, avro)
        _own_ratios(run, target, server, avro)
