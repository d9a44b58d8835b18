"""The topics that sources and transforms name are those to which they really write."""

import shlex
import sqlite3
import subprocess
import sys
from random import Random

import pytest

from barnabas.connect import Record, connectors, transforms
from barnabas.connect.runtime.used_topics import used_topics
from barnabas.connect.testing import SourceHarness, apply_transforms
from barnabas.operations.apply.claims import covers
from tests.interop.connect import capturing
from tests.interop.connect.databases import Postgres
from tests.interop.mysql import servers
from tests.support.waiting import eventually


def assert_named(config, records):
    """Each record's topic is named, and each name has a record."""
    named = used_topics({"name": "c", **config}).writes
    topics = {record.topic for record in records}
    assert "*" not in named
    assert [t for t in topics if not any(covers(each, t) for each in named)] == []
    assert [each for each in named if not any(covers(each, t) for t in topics)] == []


def harness(config, **options):
    own = {key: value for key, value in config.items() if key != "connector.class"}
    return SourceHarness(config["connector.class"], own, **options)


def read(config, **options):
    with harness(config, **options) as source:
        return eventually(source.read)


def test_sources_of_files(tmp_path):
    (path := tmp_path / "a b.csv").write_text("n\n1\n")
    for name, config in {
        "FileStreamSource": {"file": str(path), "topic": "lines"},
        "LogTailSource": {"files": str(path), "topic": "logs"},
        "FolderSource": {"folder": str(tmp_path), "topic": "in.${file}.v1"},
    }.items():
        config["connector.class"] = name
        assert_named(config, read(config))


@pytest.mark.parametrize("more", [{}, {"query": "select * from t"}])
def test_a_polling_source(tmp_path, more):

    db = sqlite3.connect(tmp_path / "db", autocommit=True)
    db.executescript("create table t (n int); insert into t values (1)")
    db.close()
    config = {"connector.class": "SqlSource", "connection.url": f"sqlite:///{tmp_path / 'db'}"}
    config |= {"mode": "bulk", "topic.prefix": "my db-", **more}
    assert_named(config, read(config))


@pytest.mark.processes
def test_a_tap():
    line = '{"type": "RECORD", "stream": "my users", "record": {"id": 1}}'
    command = shlex.join([sys.executable, "-S", "-c", f"print({line!r})"])
    config = {"connector.class": "SingerSource", "command": "tap", "topic": "tap.${stream}"}
    assert_named(config, read(config, worker={"commands.tap": command}))


NOTICES = {"provide_transaction_metadata": "true", "heartbeat_interval_ms": "1000"}
NAMINGS = [
    {},
    {"topic_delimiter": "-", "topic_transaction": "tx", "heartbeat_topics_prefix": "beat"},
    {"topic_heartbeat_name": "pulse"},
]


def captured(db, config, *statements):
    db.run("CREATE TABLE t (id int PRIMARY KEY)")
    with harness(config) as source:
        records = db.read(source)
        db.run("INSERT INTO t VALUES (1)", *statements)
        records += db.read(source)
        if "heartbeat.interval.ms" in config and config.get("output.form") != "barnabas":
            beats = lambda: [r for r in records if "serverName" in (r.key or ())]  # noqa: E731
            eventually(lambda: records.extend(source.poll()) or beats())
    return records


@pytest.mark.interop
@pytest.mark.release
def test_capture_from_postgresql():
    forms = [*({"output_form": "java"} | each for each in NAMINGS), {"output_form": "barnabas"}]
    with Postgres() as server:
        for more in forms:
            with capturing.Database(server) as db:
                config = server.capture(db.name, **NOTICES, **more)
                message = "SELECT pg_logical_emit_message(true, 'p', '')"
                assert_named(config, captured(db, config, message))


@pytest.mark.interop
@pytest.mark.release
def test_capture_from_mariadb():
    with servers.MariaDb() as server:
        for more in (*(NOTICES | each for each in NAMINGS), {"include_schema_changes": "false"}):
            db = servers.Database(server)
            config = server.capture(db.name, **more)
            assert_named(config, captured(db, config, "ALTER TABLE t ADD n int"))


STEPS = [
    {"type": "RegexRouter", "regex": r"db\.(.*)", "replacement": "r.$1"},
    {"type": "RegexRouter", "regex": "one", "replacement": "two"},
    {"type": "TimestampRouter"},
    {"type": "TimestampRouter", "topic.format": "${timestamp}.${topic}"},
    {"type": "TimestampRouter", "topic.format": "day.${topic}"},
    {"type": "ByLogicalTableRouter", "topic.regex": "(.*)e", "topic.replacement": "$1 all"},
    {"type": "ExtractNewRecordState"},
    {"type": "ExtractNewRecordState", "route.by.field": "aggregatetype"},
    {"type": "EventRouter"},
    {"type": "InsertHeader", "header": "h", "value.literal": "v"},
    {"type": "InsertField$Value", "topic.field": "from"},
]


def change(topic, route):
    row = {"id": "1", "aggregatetype": route, "aggregateid": "k", "payload": "p"}
    value = {"op": "c", "before": None, "after": row, "source": {"table": "t"}, "ts_ms": 5}
    return Record(topic, value, timestamp=5)


def test_generated_chains_of_transforms_write_only_what_they_name(seed):
    draw, known = Random(seed), 0
    for _ in range(60):
        steps = draw.sample(STEPS, draw.randint(1, 2))
        config = {"transforms": ",".join(map(str, range(len(steps))))}
        config |= {f"transforms.{n}.{k}": v for n, s in enumerate(steps) for k, v in s.items()}
        if draw.random() < 0.3:
            config |= {"predicates": "p", "predicates.p.type": "RecordIsTombstone"}
            config |= {"transforms.0.predicate": "p"}
        topic, template = draw.choice([("one", "one"), ("db.table", "db.${file}")])
        named = used_topics({"connector.class": "FolderSource", "topic": template} | config).writes
        if "*" not in named:
            known += 1
            for record in apply_transforms(config, [change(topic, "a"), change(topic, None)]):
                assert any(covers(each, record.topic) for each in named), (config, named)
    assert known > 20


def test_every_built_in_source_and_transform_says_what_it_writes():
    for plugin in (*connectors.BUILT_IN, *transforms.BUILT_IN):
        if plugin.kind in ("source", "transformation"):
            owner = plugin.load().topics_written.__qualname__.partition(".")[0]
            assert owner not in ("Source", "Transform"), plugin.name


@pytest.mark.processes
def test_a_database_source_needs_no_driver_to_name_its_topics():
    code = """
import sys
sys.modules.update(psycopg2=None, pymysql=None, sqlalchemy=None)
from barnabas.connect.runtime.used_topics import used_topics
for name in ("PostgresSource", "MariaDbConnector", "SqlSource"):
    print(*used_topics({"connector.class": name, "topic.prefix": "db"}).writes)
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout == "db.*\ndb.* db\ndb*\n"
