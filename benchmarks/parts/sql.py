"""`barnabas sql` on a topic beside DuckDB on a file of the same JSON."""

import json
import random
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from importlib.metadata import version
from itertools import islice
from pathlib import Path
from typing import Any

from confluent_kafka import Producer

from benchmarks.harness import processes
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.parts import sql_costs
from benchmarks.parts.sql_costs import QUERY
from benchmarks.targets import make_node, running

Row = dict[str, Any]
PEEK = "select * from {} limit 1"
DUCKDB = (
    "import duckdb, json, sys; duckdb.sql('set enable_progress_bar = false');"
    "print(json.dumps([{'total': total} for _, total in duckdb.sql(sys.argv[1]).fetchall()]))"
)
RECORDS = 2_000_000
BATCH_RECORDS = 100
"""About what a Python program's producer gathers for a partition. Each batch has a cost."""


def _fill(address: str, topic: str, path: Path, records: int) -> float:
    """Write keyed orders of seven fields, one at a time. Returns the sum of their amounts."""
    draw, total = random.Random(1), 0.0
    producer = Producer(
        {"bootstrap.servers": address, "batch.num.messages": BATCH_RECORDS, "linger.ms": 50}
    )
    with path.open("wb") as file:
        for number in range(records):
            order = {
                "id": number,
                "customer": f"customer-{draw.randrange(100_000)}",
                "country": f"C{draw.randrange(40):02}",
                "amount": draw.randrange(2000) / 4,  # quarters add up exactly in any order
                "quantity": draw.randint(1, 9),
                "status": draw.choice(("new", "paid", "shipped")),
                "created": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(1_767_225_600 + number)),
            }
            value = json.dumps(order).encode()
            producer.produce(topic, value, order["customer"])
            file.write(value + b"\n")
            total += order["amount"]
            if number % 50_000 == 0:
                producer.flush()
    producer.flush()
    return total


def _check_totals(expected: float, rows: list[Row]) -> None:
    if (total := sum(row["total"] for row in rows)) != expected:
        raise AssertionError(f"the totals add up to {total}, not {expected}")


def _check_peek(path: Path, rows: list[Row]) -> None:
    [row] = rows
    with path.open("rb") as file:
        order = json.loads(next(islice(file, row["id"], None)))
    if not order.items() <= row.items():
        raise AssertionError(f"the peek shows {row}, not {order}")


def _query(command: list[str], check: Callable[[list[Row]], None], _count: int) -> Values:
    """Run a process to its end. Its memory, with that of its children, is sampled every 20 ms."""
    began, memory = time.monotonic(), 0.0
    with subprocess.Popen([sys.executable, *command], stdout=subprocess.PIPE) as process:
        while process.poll() is None:
            memory = max(memory, processes.resident_mb(process.pid))
            time.sleep(0.02)
        seconds = time.monotonic() - began
        check(json.load(process.stdout))
    return {"seconds": seconds, "memory": memory}


def measure(run: Run) -> None:
    """The time and the memory of a group-by, the time of a peek, and the costs by format."""
    run.result.conditions.peer = f"DuckDB {version('duckdb')}"
    records, path = run.size(RECORDS), run.folder / "orders.ndjson"
    with running(make_node("barnabas", run.folder)) as target:
        topic = target.topic(4, empty=True).name
        check = partial(_check_totals, _fill(target.address, topic, path, records))
        ours = [QUERY.format(f'"{topic}"'), "-o", "json", "-b", target.address]
        commands = {
            "Barnabas": ["-m", "barnabas", "sql", *ours],
            "DuckDB": ["-c", DUCKDB, QUERY.format(f"read_ndjson('{path}')")],
        }
        run.compare(
            [
                Figure(f"{records:,} records: time", "s", "seconds", True),
                Figure(f"{records:,} records: peak memory", "MB", "memory", True),
            ],
            {name: Side(partial(_query, each, check)) for name, each in commands.items()},
            Work(1, warm_up_seconds=30),
        )
        peek = ["-m", "barnabas", "sql", PEEK.format(f'"{topic}"'), *ours[1:]]
        run.compare(
            [Figure(f"{records:,} records: `{PEEK.format('orders')}`", "s", "seconds", True)],
            {"Barnabas": Side(partial(_query, peek, partial(_check_peek, path)))},
            Work(1, warm_up_seconds=5),
        )
        sql_costs.compare(run, target, path)
