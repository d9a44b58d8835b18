"""Debezium and our connector capture the same generated tables and changes, and send the same."""

import json
import random
import re
from contextlib import closing, suppress

import psycopg2
import pytest

from barnabas.connect.plugins import Plugins
from barnabas.connect.runtime.connector_config import load
from barnabas.connect.runtime.worker_config import WorkerConfig
from tests.connect.workers import LocalWorker, distributed, read_topic, unique
from tests.interop import outside
from tests.interop.connect.capturing import JSON, Database, topics
from tests.interop.connect.column_types import PRELUDE, history
from tests.interop.connect.databases import Postgres
from tests.interop.connect.processes import WorkerProcess
from tests.support.sets import in_release
from tests.support.waiting import eventually

pytestmark = pytest.mark.interop

UNWRAP = "transforms=u transforms.u.type=io.debezium.transforms.ExtractNewRecordState"
LOSSY = JSON | {"output.form": "java"}
CONFIGS = {
    "defaults": "",
    "texts": """decimal.handling.mode=string interval.handling.mode=string binary.handling.mode=hex
        time.precision.mode=isostring hstore.handling.mode=map include.unknown.datatypes=true
        provide.transaction.metadata=true skipped.operations=none heartbeat.interval.ms=3600000
        field.name.adjustment.mode=avro schema.name.adjustment.mode=avro topic.delimiter=_
        message.prefix.exclude.list=in.* value.converter.replace.null.with.default=false""",
    "unwrapped": f"""{UNWRAP} transforms.u.delete.tombstone.handling.mode=rewrite
        transforms.u.add.fields=op,table,source.snapshot transforms.u.add.headers=db,op
        decimal.handling.mode=double time.precision.mode=connect
        skipped.operations=none""",
    "masks": r"""column.mask.with.3.chars=.*\.secret column.truncate.to.2.chars=.*\.long
        column.mask.hash.SHA-256.with.salt.x=.*\.mail,.*t1\.1.k.*
        column.exclude.list=.*\.c1 column.clear.list=.*t1\.1.k.* tombstones.on.delete=false
        time.precision.mode=microseconds money.fraction.digits=3 extended.headers.enabled=false
        field.name.adjustment.mode=avro_unicode schema.name.adjustment.mode=avro_unicode
        topic.naming.strategy=io.debezium.schema.DefaultTopicNamingStrategy
        datatype.propagate.source.type=.*\.(int.|serial|time.*|bool|_text|mood|price)
        snapshot.select.statement.overrides=public.t0
        snapshot.select.statement.overrides.public.t0=select*from"t0"where(id>1)""",
    "routed": f"""{UNWRAP} transforms=r,u transforms.r.type=io.debezium.transforms.ByLogicalTableRouter
        transforms.r.topic.regex=(.*)[.]t([0-9]) transforms.r.topic.replacement=$1.routed$2
        time.precision.mode=adaptive_time_microseconds skip.messages.without.change=true""",
    "tombstones": f"""{UNWRAP} transforms.u.delete.tombstone.handling.mode=rewrite-with-tombstone
        transforms.u.add.headers=op,table transforms.u.replace.null.with.default=false
        value.converter.schemas.enable=false value.converter.decimal.format=NUMERIC""",
    "outbox": """transforms=o transforms.o.type=io.debezium.transforms.outbox.EventRouter
        table.include.list=public.outbox,public.zz transforms.o.route.topic.replacement=PREFIX.${routedByValue}
        transforms.o.table.expand.json.payload=true transforms.o.table.fields.additional.placement=type:header,n:envelope
        predicates=p predicates.p.type=org.apache.kafka.connect.transforms.predicates.TopicNameMatches
        predicates.p.pattern=.*outbox transforms.o.predicate=p""",
}
PLUGINS = Plugins()
TIMES = {"ts_ms", "ts_us", "ts_ns"}


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as server:
        yield server


@pytest.fixture(scope="module")
def debezium(java, local_address, tmp_path_factory):  # noqa: ARG001
    with java_worker(local_address, unique("java"), tmp_path_factory.mktemp("java")) as worker:
        yield worker.ready()


def java_worker(address, group, folder):
    return WorkerProcess("java", address, group, folder, jars=outside.JAVA_CONNECTORS)


def comparable(event, prefix):
    """All of a record but the connector's version and clock, and where its own slot began."""
    key, text = (data and data.decode().replace(prefix, "P") for data in (event.key, event.value))
    value = text and json.loads(text)
    payload = value and value.get("payload", value)
    if isinstance(payload, dict):
        payload |= dict.fromkeys(payload.keys() & TIMES, 0)
        if source := payload.get("source"):
            own = {"version", "sequence"}
            if payload["op"] == "r" or source["txId"] is None:
                own |= {*TIMES, "lsn", "txId"}
            source |= {name: type(source[name]).__name__ for name in own}
    headers = [
        (n, "runId" in n or (v and v.decode().replace(prefix, "P"))) for n, v in event.headers
    ]
    return key, value, headers


def captured(server, address, workers, name, seed):
    """What each worker sends, by topic."""
    db, (before, after) = Database(server), history(random.Random(f"{name}{seed}"))
    sides = {f"{side}{db.name[3:]}": worker for side, worker in workers.items()}

    def reach(count):
        for prefix, worker in sides.items():
            eventually(
                lambda p=prefix, w=worker: (
                    w.wait_for(p, "RUNNING")
                    and [len(events) for events in topics(address, f"{p}.*zz").values()] == [count]
                )
            )

    db.run(*PRELUDE, *before, "CREATE TABLE zz AS SELECT 1 n")
    db.run("CREATE PUBLICATION dbz_publication FOR ALL TABLES")
    try:
        for prefix, worker in sides.items():
            config = server.capture(
                db.name, topic_prefix=prefix, slot_name=prefix, poll_interval_ms="20"
            )
            settings = CONFIGS[name].replace("PREFIX", prefix).split()
            worker.create(prefix, config | LOSSY | dict(each.split("=", 1) for each in settings))
        reach(1)
        db.run(*after, "INSERT INTO zz VALUES (2)")
        reach(2)
    finally:
        for prefix, worker in sides.items():
            worker.ask("DELETE", f"/connectors/{prefix}")
        with suppress(psycopg2.OperationalError):  # those in use are dropped after the next run
            db.run(
                "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active"
            )
    # How many heartbeats there are, and whether the last END was sent, depends on timing.
    limits = {"__debezium-heartbeat_P": 1, "P_transaction": 40}
    return [
        {
            (topic := own.replace(prefix, "P")): [
                comparable(e, prefix) for e in events[: limits.get(topic)]
            ]
            for own, events in topics(address, prefix).items()
        }
        for prefix in sides
    ]


@pytest.mark.in_ci("defaults-0")
@pytest.mark.parametrize("seed", [0, *in_release(1, 2)])
@pytest.mark.parametrize("name", CONFIGS)
def test_the_records_are_debeziums(postgres, address, debezium, standalone, name, seed):
    with standalone() as worker:
        ours, theirs = captured(postgres, address, {"ours": worker, "java": debezium}, name, seed)
    assert ours.keys() == theirs.keys()
    for topic, events in theirs.items():
        for got, expected in zip(ours[topic], events, strict=True):
            assert got == expected, topic


@pytest.mark.release
@pytest.mark.parametrize(
    "name", ["Postgres", "MirrorSource", "MirrorCheckpoint", "MirrorHeartbeat"]
)
def test_every_setting_of_java_is_known_and_takes_its_default(debezium, postgres, name):
    base = (
        postgres.capture("x")
        if name == "Postgres"
        else {"source.cluster.bootstrap.servers": "127.0.0.1:1", "output.form": "java"}
    )
    defined = debezium.ask("GET", f"/connector-plugins/{name}/config")[1]
    for each in (d for d in defined if not re.search(r"^(ssl|sasl)\.|\(|^connector\.", d["name"])):
        config = {each["name"]: each["default_value"] or "x", **base, "name": "n"}
        spec = load(config | {"connector.class": name}, WorkerConfig({}), PLUGINS, validate=True)
        assert spec.unknown == []
        assert not (each["default_value"] and spec.problems)


@pytest.mark.release
@pytest.mark.usefixtures("java")
def test_our_worker_resumes_where_javas_stopped(postgres, address, tmp_path):
    fill = "INSERT INTO t SELECT generate_series({}, {})".format
    with Database(postgres) as db, closing(psycopg2.connect(db.dsn)) as slow:
        group, topic = unique("both"), f"{db.name}.public.t"
        db.run("CREATE TABLE t (id serial PRIMARY KEY, n numeric NOT NULL DEFAULT 100)", fill(0, 9))
        with java_worker(address, group, tmp_path) as java:
            java.ready().create("capture", postgres.capture(db.name, max_batch_size="20") | JSON)
            read_topic(address, topic, 10)
            slow.cursor().execute(fill(10, 19))  # before Java's offset in the log, but open
            db.run(fill(20, 2999))
            eventually(lambda: any("lsn_proc" in at["offset"] for at in java.offsets("capture")))
            java.stop()
        slow.commit()
        db.run(fill(3000, 3009))
        with LocalWorker(address, distributed(group)):
            eventually(lambda: b":3009}" in topics(address, topic)[topic][-1].key)
    values = [json.loads(event.value) for event in topics(address, topic)[topic]]
    rows = [value["payload"]["after"] for value in values]
    assert {row["id"] for row in rows} == set(range(3010))
    assert len(rows) <= 3011  # Debezium's last event may be repeated
    assert all(value["schema"] == values[0]["schema"] for value in values)
    assert all(row["n"] == rows[0]["n"] for row in rows)
