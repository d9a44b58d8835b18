"""Debezium and our connector capture the same generated tables, changes and DDL, and send the same."""

import json
import random
import re

import pytest

from barnabas.connect.plugins import Plugins
from barnabas.connect.runtime.connector_config import load
from barnabas.connect.runtime.worker_config import WorkerConfig
from tests.connect.workers import LocalWorker, distributed, unique
from tests.interop import outside
from tests.interop.connect.capturing import JSON, topics
from tests.interop.connect.processes import WorkerProcess
from tests.interop.mysql.column_types import MYSQL, history
from tests.interop.mysql.servers import IN_MEMORY, Database, MariaDb, MySql
from tests.support.waiting import eventually

pytestmark = [pytest.mark.interop, pytest.mark.release]

LOSSY = JSON | IN_MEMORY | {"output.form": "java"}
CONFIGS = {
    "defaults": "",
    "texts": """decimal.handling.mode=string binary.handling.mode=hex skipped.operations=none
        bigint.unsigned.handling.mode=precise provide.transaction.metadata=true converters=b
        b.type=io.debezium.connector.binlog.converters.TinyIntOneToBooleanConverter
        value.converter.replace.null.with.default=false include.schema.changes=false""",
    "unwrapped": r"""transforms=u transforms.u.type=io.debezium.transforms.ExtractNewRecordState
        transforms.u.add.fields=op,table,source.pos,source.row decimal.handling.mode=double
        column.exclude.list=.*\.c2 message.key.columns=.*t3:id include.schema.changes=false""",
}
TIMES = {"ts_ms", "ts_us", "ts_ns"}


@pytest.fixture(scope="module", params=[MySql, MariaDb])
def server(request):
    """In UTC: elsewhere Debezium's snapshots and defaults shift a TIMESTAMP."""
    with request.param("--default-time-zone=+00:00") as running:
        yield running


def java_worker(address, group, folder):
    jvm = ("-Xmx400m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
    return WorkerProcess("java", address, group, folder, jvm=jvm, jars=outside.DEBEZIUM_FOR_MYSQL)


@pytest.fixture(scope="module")
def debezium(java, local_address, tmp_path_factory):  # noqa: ARG001
    with java_worker(local_address, unique("java"), tmp_path_factory.mktemp("java")) as worker:
        yield worker.ready()


def comparable(event, prefix):
    """All of a record but the connector's version and clock, and how a TIMESTAMP ends in zeros."""

    def text(data):
        return data and re.sub(
            r'(:\d\d(\.\d*[1-9])?)\.?0*Z"', r'\1Z"', data.decode().replace(prefix, "P")
        )

    value = event.value and json.loads(text(event.value))
    if isinstance(payload := value and value["payload"], dict):
        payload |= dict.fromkeys(payload.keys() & TIMES, 0)
        if source := payload.get("source"):
            is_row = payload.get("op") in ("c", "u", "d")
            source |= dict.fromkeys({"version", *(() if is_row else TIMES)})
        for change in payload.get("tableChanges", ()) if source and source["server_id"] else ():
            # Debezium repeats the statement's spelling of types and defaults, and we the catalog's.
            table = change["table"] or {"columns": ()}
            names = ("name", "position", "optional", "jdbcType")
            table["columns"] = [[each[name] for name in names] for each in table["columns"]]
    return text(event.key), value, [(n, "runId" in n or text(v)) for n, v in event.headers]


def differences(ours, theirs, path=""):
    if isinstance(ours, dict) and isinstance(theirs, dict):
        for name in ours.keys() | theirs.keys():
            yield from differences(
                ours.get(name, "absent"), theirs.get(name, "absent"), f"{path}.{name}"
            )
    elif (
        isinstance(ours, list | tuple)
        and isinstance(theirs, list | tuple)
        and len(ours) == len(theirs)
    ):
        for at, pair in enumerate(zip(ours, theirs, strict=True)):
            yield from differences(*pair, f"{path}[{at}]")
    elif ours != theirs:
        yield f"{path}: {ours!r:.150} is in Debezium {theirs!r:.150}"


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("name", CONFIGS)
def test_the_records_are_debeziums(server, address, debezium, standalone, name, seed):
    db = Database(server)
    before, steps = history(random.Random(f"{name}{seed}"), () if db.is_mariadb else MYSQL)
    db.run(*before, "CREATE TABLE zz AS SELECT 0 n")
    settings = dict(each.split("=", 1) for each in CONFIGS[name].split()) | LOSSY
    with standalone() as ours:
        sides = {f"ours{db.name[3:]}": ours, f"java{db.name[3:]}": debezium}
        try:
            for number, (prefix, worker) in enumerate(sides.items(), 100):
                config = server.capture(
                    db.name, topic_prefix=prefix, database_server_id=str(number)
                )
                worker.create(prefix, config | settings | {"poll.interval.ms": "20"})
            for count, statements in enumerate([[], *steps], 1):
                db.run(*statements, *[f"INSERT INTO zz VALUES ({count})"] * (count > 1))
                for prefix, worker in sides.items():
                    eventually(
                        lambda p=prefix, w=worker, n=count: (
                            w.wait_for(p, "RUNNING")
                            and [len(each) for each in topics(address, f"{p}.*zz").values()] == [n]
                        )
                    )
        finally:
            for prefix, worker in sides.items():
                worker.ask("DELETE", f"/connectors/{prefix}")
            server.run(f"DROP DATABASE {db.name}")
    found = [
        {
            topic.replace(prefix, "P"): [comparable(each, prefix) for each in events]
            for topic, events in topics(address, f"^{prefix}").items()
        }
        for prefix in sides
    ]
    for each in found:  # whether the last END and the DROP DATABASE were sent depends on timing
        each["P.transaction"] = each.get("P.transaction", [])[:20]
        each["P"] = [
            r for r in each.get("P", ()) if "DROP DATABASE d" not in r[1]["payload"]["ddl"]
        ]
    assert len(found[1]) > 7
    listed = list(differences(*found))
    assert not listed, "\n".join(listed[:20])


def test_every_setting_of_java_is_known_and_takes_its_default(debezium, server):
    for each in debezium.ask("GET", f"/connector-plugins/{server.connector}/config")[1]:
        if not re.search(r"\(|^connector\.", each["name"]):
            config = {
                each["name"]: each["default_value"] or "x",
                **server.capture("x"),
                "name": "n",
            }
            spec = load(config, WorkerConfig({}), Plugins(), validate=True)
            assert spec.unknown == []
            assert not (each["default_value"] and spec.problems)


@pytest.mark.usefixtures("java")
def test_our_worker_resumes_where_javas_stopped(server, address, tmp_path):
    """Debezium needs no names in the log, so the server gets them only at the change of workers."""
    db, group = Database(server), unique("both")
    topic = f"{db.name}.{db.name}.t"

    def fill(numbers):
        return f"INSERT INTO t (id) VALUES {', '.join(f'({n})' for n in numbers)}"

    def sent():
        return [json.loads(each.value) for each in topics(address, topic).get(topic, ())]

    db.run(
        "CREATE TABLE t (id int PRIMARY KEY, n decimal(5,2) NOT NULL DEFAULT 1)", fill(range(10))
    )
    db.run("SET GLOBAL binlog_row_metadata = MINIMAL")
    with java_worker(address, group, tmp_path) as java:
        java.ready().create(
            "capture", server.capture(db.name, max_batch_size="20") | JSON | IN_MEMORY
        )
        eventually(lambda: len(sent()) == 10)
        db.run(fill(range(10, 3000)))
        eventually(lambda: any("row" in at["offset"] for at in java.offsets("capture")))
        java.stop()
    db.run(fill(range(3000, 3010)), "SET GLOBAL binlog_row_metadata = FULL", fill([3010]))
    with LocalWorker(address, distributed(group)):
        eventually(lambda: sent()[-1]["payload"]["after"]["id"] == 3010)
    values = sent()
    assert [value["payload"]["after"]["id"] for value in values] == list(range(3011))
    assert all(value["schema"] == values[0]["schema"] for value in values)
    server.run(f"DROP DATABASE {db.name}")
