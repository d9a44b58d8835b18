"""A connector keeps its form of output, whoever ran it; a new one under a Java name has Java's."""

import asyncio
import json
import re
from unittest.mock import AsyncMock, Mock

import pytest

from barnabas.connect import Record, forms
from barnabas.connect.change_events import TRUNCATE_HEADER
from barnabas.connect.plugins import Plugins
from barnabas.connect.runtime import config_store, form_migration, output_forms
from barnabas.connect.runtime.connector_config import load
from barnabas.connect.runtime.worker_config import WorkerConfig
from barnabas.connect.testing import SinkHarness
from barnabas.sync import Admin
from tests.connect.connectors.sql_checks import sql
from tests.connect.workers import LocalWorker, distributed, produce, unique
from tests.support.paths import REPOSITORY
from tests.support.topics import create_topic
from tests.support.waiting import eventually

OFFSET = (
    json.dumps(["c", {"protocol": "1", "table": "t"}], separators=(",", ":")),
    '{"incrementing":0}',
)


@pytest.fixture
def source(tmp_path):
    url = f"jdbc:sqlite:{tmp_path}/db"
    sql(url, "CREATE TABLE t (id integer PRIMARY KEY)", "INSERT INTO t VALUES (1)")
    config = {"name": "c", "connector.class": "JdbcSource", "connection.url": url}
    return config | {"mode": "incrementing", "topic.prefix": unique("p")}


def test_built_in_plugins_know_the_forms_only_through_their_tables():
    folder = REPOSITORY / "src/barnabas/connect"
    parts = ("connectors", "converters", "transforms")
    texts = {path: path.read_text() for part in parts for path in (folder / part).rglob("*.py")}
    direct = re.compile(
        r"java_form|OUTPUT_FORM|earlier_form|java_default=(?!forms)|[=!]= (JAVA|BARNABAS|.java.)|\.form [=!]="
    )
    assert [path.name for path, text in texts.items() if direct.search(text)] == []
    code = "".join(texts.values()) + (folder / "changes.py").read_text()
    for table in forms._Table.__subclasses__():
        rows = [f".{name}" for name, row in vars(table).items() if isinstance(row, forms._Only)]
        assert [each for each in (*rows, *table.java_defaults) if each not in code] == []


def test_the_migration_does_not_grow_and_has_one_caller():
    inspected = "IcebergSink MirrorConnector ObjectStoreSink PostgresSource SqlSink SqlSource"
    assert sorted(form_migration._TRACES) == inspected.split()
    paths = (REPOSITORY / "src/barnabas/connect").rglob("*.py")
    users = [
        each.name for each in paths if re.search("(?m)^from .*form_migration", each.read_text())
    ]
    assert users == ["output_forms.py"]


def form_in(worker, config=None):
    name = config["name"] if config else "c"
    with worker:
        if config:
            worker.create(name, config)
        worker.wait_for(name, "RUNNING")
        if config and config.get("mode") != "bulk":
            eventually(lambda: worker.offsets(name))
        tasks = f"/connectors/{name}/tasks"
        return eventually(lambda: worker.ask("GET", tasks)[1][0]["config"].get("output.form"))


def test_the_output_form_defaults_by_class_name_and_keeps_the_last_choice(standalone, source):
    assert (
        form_in(standalone(), source | {"name": "d", "connector.class": "SqlSource"}) == "barnabas"
    )
    changes = ({}, {}, {"output.form": "Barnabas"}, {})
    assert [form_in(standalone(), source | c) for c in changes] == ["java"] * 2 + ["barnabas"] * 2


def test_the_output_form_is_detected_from_the_offsets_file(standalone, source, tmp_path):
    (tmp_path / "offsets").write_text(json.dumps({OFFSET[0]: json.loads(OFFSET[1])}))
    assert form_in(standalone(), source) == "barnabas"
    head = (
        b"\xac\xed\0\5sr\0\x11java.util.HashMapthresholdxp" + bytes(8) + b"w\x08" + (1).to_bytes(8)
    )
    arrays = (b"uq" + len(text).to_bytes(8) + text.encode() for text in OFFSET)
    (tmp_path / "offsets").write_bytes(head + b"".join(arrays))
    form_in(standalone(), source | {"name": "rewrites-the-file"})
    assert form_in(standalone(), source) == "java"


def test_the_output_form_of_a_source_without_offsets_is_detected_from_its_topic(
    standalone, source, address
):
    source |= {"mode": "bulk"}
    assert form_in(standalone(), source | {"name": "first"}) == "java"
    produce(address, source["topic.prefix"] + "t", [b"{}"])
    assert form_in(standalone(), source) == "barnabas"
    assert form_in(standalone(), source | {"name": "first"}) == "java"


def test_a_source_whose_offsets_file_is_gone_warns_of_the_form(
    standalone, source, tmp_path, caplog
):
    for named, warns in (({}, False), ({}, True), ({"output.form": "barnabas"}, False)):
        caplog.clear()
        form_in(standalone(), source | named)
        assert ("set output.form=barnabas to keep it" in caplog.text) == warns
        (tmp_path / "offsets").unlink()


@pytest.mark.slow
@pytest.mark.parametrize("stopped", [False, True])
@pytest.mark.parametrize(
    ("task", "form"), [("barnabas:SqlSource", "barnabas"), ("io.confluent.JdbcSourceTask", "java")]
)
def test_the_output_form_is_detected_from_task_configs_in_the_config_topic(
    address, source, stopped, task, form
):
    group, stored = unique("g"), source | {"task.class": task, "tables": '["t"]'}
    entries = [
        config_store.connector_record("c", source),
        *config_store.task_records("c", [stored]),
    ]
    keys, values = zip(*entries, *config_store.task_records("c", []) * stopped, strict=True)
    create_topic(address, f"{group}-config", configs={"cleanup.policy": "compact"})
    produce(address, f"{group}-config", list(values), keys=list(keys))
    assert form_in(LocalWorker(address, distributed(group))) == form


def test_a_sinks_output_form_is_detected_from_commits_without_the_workers_folder(
    standalone, address, tmp_path
):
    topic, old = unique("t"), unique("old")
    schema = {"type": "struct", "fields": [{"field": "n", "type": "int32"}]}
    produce(address, topic, [json.dumps({"schema": schema, "payload": {"n": 1}}).encode()])
    sink = {
        "name": topic,
        "connector.class": "JdbcSinkConnector",
        "topics": topic,
        "auto.create": "true",
    }
    sink["connection.url"] = f"jdbc:sqlite:{tmp_path}/db"
    for _ in range(2):
        assert form_in(standalone(), sink) == "java"
        (tmp_path / "offsets").unlink()
    with Admin(bootstrap_servers=address) as admin:
        admin.alter_consumer_group_offsets(f"connect-{old}", {(topic, 0): 1})
    assert form_in(standalone(), sink | {"name": old}) == "barnabas"


def test_a_connector_that_has_run_says_once_what_can_now_stop_it(
    standalone, source, tmp_path, caplog
):
    def notices(config):
        caplog.clear()
        assert form_in(standalone(), config) == "java"
        return caplog.text.count("It can now stop at")

    assert [notices(source), notices(source)] == [0, 0]
    stored = json.loads((tmp_path / "offsets").read_text())
    earlier = {key: value for key, value in stored.items() if "losses" not in key}
    (tmp_path / "offsets").write_text(json.dumps(earlier))
    assert [notices(source | more) for more in ({"output.form": "java"}, {}, {})] == [0, 1, 0]


@pytest.mark.parametrize(
    ("name", "has_notice"),
    [
        *((name, True) for name in ("PostgresConnector", "MariaDbConnector", "JdbcSinkConnector")),
        *((name, True) for name in ("IcebergSinkConnector", "S3SinkConnector", "OpenSearchSink")),
        *((name, False) for name in ("SqlSink", "PostgresSource", "FileStreamSink")),
    ],
)
def test_only_classes_that_dropped_data_have_a_notice(name, has_notice):
    name = f"io.debezium.connector.postgresql.{name}" if name == "PostgresConnector" else name
    # A worker loads a connector that has only one form with the native one.
    form = "barnabas" if name == "OpenSearchSink" else None
    spec = load({"connector.class": name}, WorkerConfig({}), Plugins(), form=form)
    assert bool(form_migration.new_stops(spec)) == has_notice


@pytest.mark.parametrize(
    ("asked", "stops"),
    [({}, 2), ({"delete.enabled": False}, 1), ({"output.form": "java"}, 0)],
    ids=str,
)
def test_debeziums_sink_skips_deletes_and_truncates_only_if_asked(tmp_path, asked, stops):
    config = {"connection.url": f"jdbc:sqlite:{tmp_path}/db", "topics": "t"}
    config |= {"insert.mode": "upsert", "primary.key.mode": "record_key"}
    sql(config["connection.url"], "CREATE TABLE t (id int PRIMARY KEY)")
    with SinkHarness("io.debezium.connector.jdbc.JdbcSinkConnector", config | asked) as sink:
        sink.put(
            [Record("t", None, {"id": 1}), Record("t", None, headers=[(TRUNCATE_HEADER, True)])]
        )
    assert len(sink.reported) == stops


@pytest.mark.parametrize("name", ["mysql.MySql", "mariadb.MariaDb", "postgresql.Postgres"])
@pytest.mark.parametrize("history", ["new", "has run", "lossy"])
def test_only_capture_that_asks_for_it_keeps_debeziums_losses(name, history):
    safe = {"snapshot.on.schema.change": True}
    lossy = {"snapshot.on.schema.change": False}
    if "Postgres" not in name:
        safe |= {"zero.date.handling.mode": "fail", "cascade.handling.mode": "fail"}
        lossy |= {"zero.date.handling.mode": "null", "cascade.handling.mode": "warn"}
    config = {"name": "c", "connector.class": f"io.debezium.connector.{name}Connector"}
    config |= {"output.form": "java"} if history == "lossy" else {}
    stored = {"c": [({}, {"pos": 4})] * (history == "has run"), output_forms.RECORDS: []}
    offsets = Mock(
        read=AsyncMock(side_effect=lambda owner, _: stored[owner]),
        write=AsyncMock(side_effect=lambda owner, _, pairs: stored[owner].extend(pairs)),
    )
    for _start in range(2):
        spec = load(config, WorkerConfig({}), Plugins())
        kept = asyncio.run(output_forms.kept_defaults(Mock(offsets=offsets), spec))
        task = load(config | kept, WorkerConfig({}), Plugins()).config
        assert {key: task[key] for key in safe} == (lossy if history == "lossy" else safe)
        stored["c"] = [({}, {"pos": 9})]
