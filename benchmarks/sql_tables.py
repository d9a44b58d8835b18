"""What ordinary tables cost the SQL sink and its server together: `python -m benchmarks.sql_tables`.

A round upserts each key twice, so half of its records fire the trigger. The tables take turns.
PYTHONPATH can point it at an earlier release.
"""

import time
from contextlib import ExitStack
from statistics import median

from barnabas.connect import Record
from barnabas.connect.testing import SinkHarness
from benchmarks.harness.processes import cpu_seconds
from tests.connect.connectors.sql_checks import UPSERT, sql
from tests.interop.connect.databases import Postgres, Server
from tests.interop.mysql.servers import MariaDb

KEYS, BATCH, ROUNDS = 10_000, 2000, 5
TABLES = {
    "plain": ("int", False),
    "varchar key": ("varchar(36)", False),
    "char key": ("char(36)", False),
    "updated_at trigger": ("int", True),
    "varchar key and trigger": ("varchar(36)", True),
}
TOUCH = """CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql
AS $$ BEGIN NEW.updated_at = now(); RETURN NEW; END $$"""


def microseconds(server: Server, url: str, sink: SinkHarness, key: str) -> float:
    """Processor time for a record, in one round."""
    sql(url, "TRUNCATE t")
    records = [
        Record("t", {"n": turn, "note": f"item {n}"}, {"id": n if key == "int" else f"k{n:08}"})
        for turn in range(2)
        for n in range(KEYS)
    ]
    sink.put(records[:1])
    before = cpu_seconds(server.process.pid) + time.process_time()
    for at in range(0, len(records), BATCH):
        sink.put(records[at : at + BATCH])
    spent = cpu_seconds(server.process.pid) + time.process_time() - before
    assert sql(url, "SELECT count(*), min(n) FROM t") == [(KEYS, 1)]
    return spent / len(records) * 1e6


def measure(server: Server) -> None:
    """Print each table's median, and its ratio to the plain table's."""
    with ExitStack() as stack:
        sides = {}
        for label, (key, has_trigger) in TABLES.items():
            url, is_postgres = server.url(server.database()), isinstance(server, Postgres)
            columns = f"id {key} PRIMARY KEY, n int, note varchar(40), updated_at timestamp NULL"
            action = "EXECUTE FUNCTION touch()" if is_postgres else "SET NEW.updated_at = now()"
            trigger = f"CREATE TRIGGER touch BEFORE UPDATE ON t FOR EACH ROW {action}"
            sql(
                url, f"CREATE TABLE t ({columns})", *[TOUCH] * is_postgres, *[trigger] * has_trigger
            )
            config = {"connection.url": url, "topics": "t", "db.timezone": "UTC"} | UPSERT
            sides[label] = url, stack.enter_context(SinkHarness("JdbcSink", config)), key
        rounds = [[microseconds(server, *each) for each in sides.values()] for _ in range(ROUNDS)]
    costs = list(map(median, zip(*rounds, strict=True)))
    for label, cost in zip(sides, costs, strict=True):
        print(f"{type(server).__name__:8} {label:24} {cost:6.1f} µs, {cost / costs[0]:.2f} × plain")


if __name__ == "__main__":
    for kind in (Postgres, MariaDb):
        with kind() as running:
            measure(running)
