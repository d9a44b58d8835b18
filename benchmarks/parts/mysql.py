"""Change capture from MySQL: our worker beside Java's with Debezium, on one Barnabas node."""

from functools import partial

from barnabas.admin import NewTopic, OffsetSpec
from benchmarks.harness import processes
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Values, Work
from benchmarks.parts.connect import (
    JSON,
    both_workers,
    create_connector,
    delete_connector,
    worker_side,
)
from benchmarks.targets import Target, wait
from tests.interop import outside
from tests.interop.connect.processes import WorkerProcess
from tests.interop.mysql.servers import IN_MEMORY, Database, MySql

ROWS = 30_000
COLUMNS = "id int PRIMARY KEY, n bigint, note text, price decimal(9,2), at timestamp(6)"
UNIT = "rows per CPU-second"


def _fill(db: Database, first: int, count: int, rows_per_transaction: int) -> None:
    insert = (
        "INSERT INTO t WITH RECURSIVE s (k) AS (SELECT {} UNION ALL SELECT k + 1 FROM s WHERE k < {})"
        " SELECT k, k, LEFT(SHA2(k, 256), 32), 1.5, NOW(6) FROM s"
    )
    starts = range(first, first + count, rows_per_transaction)
    statements = (insert.format(at, at + rows_per_transaction - 1) for at in starts)
    db.run(f"SET cte_max_recursion_depth = {count + 1}", *statements)


def _round(target: Target, worker: WorkerProcess, server: MySql, count: int) -> Values:
    db, values, pid = Database(server), {}, worker.process.pid
    partition = f"{db.name}.{db.name}.t", 0
    config = server.capture(db.name, include_schema_changes="false") | IN_MEMORY
    for part in ("key", "value"):
        config |= {f"{part}.converter": JSON, f"{part}.converter.schemas.enable": "false"}
    db.run(f"CREATE TABLE t ({COLUMNS})")
    _fill(db, 0, count, count)
    with target.admin() as admin:
        admin.create_topics([NewTopic(partition[0], 1, 1)])

        def has(total: int) -> bool:
            return admin.list_offsets({partition: OffsetSpec.LATEST})[partition].offset >= total

        total = 0
        for phase, rows, begin in (
            ("snapshot", count, partial(create_connector, worker, db.name, config)),
            ("one transaction", count, partial(_fill, db, count, count, count)),
            (
                "a transaction for each row",
                count // 5,
                partial(_fill, db, 2 * count, count // 5, 1),
            ),
        ):
            before, total = processes.cpu_seconds(pid), total + rows
            begin()
            wait(partial(has, total))
            values[phase] = processes.per_cpu_second(rows, processes.cpu_seconds(pid) - before)
    delete_connector(worker, db.name)
    server.run(f"DROP DATABASE {db.name}")
    return values | {"memory": processes.resident_mb(pid)}


def measure(run: Run) -> None:
    """A snapshot of a new table, then inserts from the binary log."""
    jars = outside.DEBEZIUM_FOR_MYSQL
    unsynced = ("--sync-binlog=0", "--innodb-flush-log-at-trx-commit=0")
    with MySql(*unsynced) as server, both_workers(run, jars) as (target, workers):
        jar = next(jars.need().glob("libs/debezium-connector-mysql-*.jar"))
        debezium = jar.stem.rpartition("-")[2]
        run.result.conditions.peer += f", Debezium {debezium}"
        phases = ("snapshot", "one transaction", "a transaction for each row")
        figures = [Figure(phase, UNIT, phase) for phase in phases]
        run.compare(
            [*figures, Figure("memory", "MB", "memory", lower_is_better=True)],
            {
                name: worker_side(it, partial(_round, target, it, server))
                for name, it in workers.items()
            },
            Work(ROWS, warm_up_seconds=60),
        )
