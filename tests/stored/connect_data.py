"""Runs Connect's workers and sinks and archives what they store: connect_data KIND COMMIT

The kinds are workers, iceberg and forms.
Paths are relative to the working directory, so that an archive opens anywhere.
"""

import os
import sqlite3
import sys
from contextlib import closing
from pathlib import Path

from barnabas.connect.testing import SinkHarness
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.connect.workers import LocalWorker, distributed
from tests.stored.archives import NEVER_EXPIRE, new_archive
from tests.support.waiting import eventually

DISTRIBUTED = {**distributed("workers"), "connector.allowed.paths": "files"}
STANDALONE = {"offset.storage.file.filename": "connect.offsets", "connector.allowed.paths": "files"}
EVENTS = {
    "topics": "events",
    "value.converter": "JsonConverter",
    "value.converter.schemas.enable": "false",
}
SINKS = {
    "duckdb": {"connector.class": "DuckDbSink", "database": "files/lake.duckdb", **EVENTS},
    "objects": {
        "connector.class": "S3SinkConnector",
        "store.url": "files/objects",
        "flush.size": "1",
        **EVENTS,
    },
}
"""These store their offsets with their data."""
FILE_SINK = {"connector.class": "FileStreamSink", "topics": "lines", "file": "files/out.txt"}
ICEBERG = {"iceberg.catalog.uri": "sqlite:///catalog.db", "iceberg.catalog.warehouse": "warehouse"}


def file_source(topic):
    return {"connector.class": "FileStreamSource", "file": f"files/{topic}.txt", "topic": topic}


def add(node, numbers):
    """Give every connector more input."""
    for topic in ("lines", "alone"):
        with Path(f"files/{topic}.txt").open("a") as file:
            file.writelines(f"line {n}\n" for n in numbers)
    with Producer(bootstrap_servers=node.bootstrap_servers) as producer:
        for n in numbers:
            producer.send("events", b'{"n": %d}' % n)


def wait_for_sinks(node, count):
    """Wait until every sink has committed `count` records."""
    groups = [f"connect-{name}" for name in (*SINKS, "write")]
    with Admin(bootstrap_servers=node.bootstrap_servers) as admin:

        def committed():
            found = admin.list_consumer_group_offsets(groups).values()
            return all([at.offset for at in each.values()] >= [count] for each in found)

        eventually(committed)


def write_workers():
    Path("files").mkdir()
    with Broker(NEVER_EXPIRE, directory="node") as node:
        for topic in ("lines", "alone", "events"):
            node.create_topic(topic, 1)
        add(node, range(3))
        with LocalWorker(node.bootstrap_servers, DISTRIBUTED) as worker:
            idle = {**FILE_SINK, "file": "files/paused.txt", "topics": "idle"}
            node.create_topic("idle", 1)
            configs = {"read": file_source("lines"), "write": FILE_SINK, **SINKS}
            for name, config in {**configs, "paused": idle, "deleted": idle}.items():
                worker.create(name, config)
                worker.wait_for(name, "RUNNING")
            worker.ask("DELETE", "/connectors/deleted")
            worker.ask("PUT", "/connectors/paused/pause")
            worker.wait_for("paused", "PAUSED")
            wait_for_sinks(node, 3)
            eventually(lambda: worker.offsets("read"))
        with LocalWorker(node.bootstrap_servers, STANDALONE) as worker:
            worker.create("alone", file_source("alone"))
            eventually(lambda: worker.offsets("alone"))


FORM_WORKERS = {"standalone": STANDALONE, "distributed": DISTRIBUTED}
FORMS = ["java", "barnabas"]


def table_source(name):
    """A source under a Java class name, which does not say in which form it writes."""
    return {
        "connector.class": "io.confluent.connect.jdbc.JdbcSourceConnector",
        "connection.url": "jdbc:sqlite:files/shop.db",
        "mode": "incrementing",
        "topic.prefix": f"{name}-",
    }


def insert(number):
    with closing(sqlite3.connect("files/shop.db")) as database, database:
        database.execute("CREATE TABLE IF NOT EXISTS t (id integer PRIMARY KEY)")
        database.execute("INSERT INTO t VALUES (?)", (number,))


def run_table_source(worker, name, config, last):
    """Run it until it has stored the offset of the row `last`. Returns its form."""
    worker.create(name, table_source(name) | config)
    worker.wait_for(name, "RUNNING")
    eventually(lambda: [e["offset"].get("incrementing") for e in worker.offsets(name)] == [last])
    return worker.ask("GET", f"/connectors/{name}/tasks")[1][0]["config"]["output.form"]


def write_forms():
    """Each kind of worker runs a new source, which gets Java's form, and one with the other form."""
    Path("files").mkdir()
    insert(1)
    with Broker(NEVER_EXPIRE, directory="node") as node:
        for kind, settings in FORM_WORKERS.items():
            with LocalWorker(node.bootstrap_servers, settings) as worker:
                for form, config in zip(FORMS, ({}, {"output.form": "barnabas"}), strict=True):
                    assert run_table_source(worker, f"{kind}-{form}", config, 1) == form
                    # Without the tasks' configs, only the offset store knows the form.
                    worker.ask("DELETE", f"/connectors/{kind}-{form}")


def write_iceberg():
    import pyarrow as pa
    from pyiceberg.catalog.sql import SqlCatalog

    with SinkHarness("IcebergSink", ICEBERG) as sink:
        # The sink would give a table of its own an absolute location.
        catalog = SqlCatalog(sink.task._catalog.name, uri="sqlite:///catalog.db")
        catalog.create_namespace_if_not_exists("default")
        catalog.create_table("default.test", pa.schema({"n": pa.int64()}), "warehouse/test")
        sink.put({"n": n} for n in range(3))
        sink.commit()


if __name__ == "__main__":
    kind, commit = sys.argv[1:]
    with new_archive(f"{kind}-{commit}") as folder:
        os.chdir(folder)
        {"workers": write_workers, "iceberg": write_iceberg, "forms": write_forms}[kind]()
