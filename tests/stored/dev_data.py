"""Archives a project that `barnabas dev` has run, with its `.barnabas/`: dev_data COMMIT

A source copies the lines of `in.jsonl` to a topic. A sink inserts them into SQLite, a Streams
application counts them, and a worker prints them as jobs. All have handled `FIRST`, and the registry
has one schema. None of them could hide a repeat.
"""

import json
import shutil
import sqlite3
import sys
from contextlib import closing, suppress

from barnabas.serialization import RegistryClient, Schema
from tests.launch.dev.running import Dev
from tests.stored.archives import new_archive
from tests.support.ports import free_port
from tests.support.waiting import eventually

FIRST = [1, 2, 3]
SCHEMA = '{"type":"record","name":"Order","fields":[{"name":"n","type":"int"}]}'
FILES = {
    "barnabas.yaml": """
brokers:
  default: {configs: {log.retention.ms: -1}}
topics:
  orders: {partitions: 1, replication_factor: 1, configs: {retention.ms: -1}}
queues:
  orders: {group: invoices, attempts: 3, delay_ms: 100, dead_letters: dlq.invoices}
connectors:
  read: {connector.class: FileStreamSource, file: in.jsonl, topic: orders}
  write:
    connector.class: SqlSink
    connection.url: {file: url.txt}
    topics: orders
    auto: {create: true}
programs:
  count: barnabas streams run count.py --application-id count
  invoices: {command: python invoices.py, env: {WORD: invoice}, watch: [url.txt]}
""",
    "url.txt": "jdbc:sqlite:shop.db",
    "count.py": """
from barnabas.serialization import Json, String
from barnabas.streams import StreamsBuilder

builder = StreamsBuilder()
orders = builder.stream("orders", key=String(), value=Json())
counts = orders.group_by(lambda *_: "all", name="all").count(store="n", caching=False)
counts.to_stream().foreach(lambda _, count: print("counted", count))
topology = builder.build()
""",
    "invoices.py": """
import json, os
from barnabas.sync import ShareConsumer

with ShareConsumer("orders", group_id="invoices", bootstrap_servers=os.environ["BARNABAS_BOOTSTRAP"]) as queue:
    queue.process(lambda job: print(os.environ["WORD"], json.loads(job.value)["n"]), concurrency=1)
""",
}


def start(dev):
    """Start on free ports, and return a client of the registry."""
    ports = {name: free_port() for name in ("console", "registry", "gateway", "connect")}
    dev.start(*(f"--{name}-port={port}" for name, port in ports.items()))
    assert dev.address
    return RegistryClient(f"http://localhost:{ports['registry']}")


def rows(dev):
    with closing(sqlite3.connect(dev.folder / "shop.db")) as db, suppress(sqlite3.OperationalError):
        return [n for (n,) in db.execute("SELECT n FROM orders")]
    return []


def add_orders(dev, numbers):
    """Append lines, and wait until the last has reached every part. Order n is the nth."""
    with (dev.folder / "in.jsonl").open("a") as file:
        file.writelines(json.dumps({"n": n}) + "\n" for n in numbers)
    dev.shows(f"invoice {numbers[-1]}$")
    dev.shows(f"counted {numbers[-1]}$")
    eventually(lambda: numbers[-1] in rows(dev), lambda: dev.output)


def write(commit):
    with new_archive(f"dev-{commit}") as directory:
        with Dev(directory) as dev:
            for name, text in {**FILES, "in.jsonl": ""}.items():
                dev.write(name, text)
            start(dev).register("orders-value", Schema(SCHEMA, "AVRO"))
            add_orders(dev, FIRST)
            assert dev.stop() == 0
        (directory / "output.txt").unlink()
        shutil.rmtree(directory / "__pycache__", ignore_errors=True)


if __name__ == "__main__":
    write(*sys.argv[1:])
