"""The metrics of Streams, Connect, the registry and backups."""

import re
import sys
import threading

import pytest

from barnabas import sync
from barnabas.backup.create import create_backup
from barnabas.cli.backup import command
from barnabas.metrics import names, serve
from barnabas.registry import topic_store
from barnabas.registry.logins import FixedLogins
from barnabas.registry.server import RegistryThread
from barnabas.streams import KafkaStreams, RecordError, StreamsBuilder, api
from barnabas.testing import Broker
from tests.backup.support import SMALL, backup
from tests.connect.workers import LocalWorker
from tests.metrics.scraping import fill, get, has_all, parsed, scrape, values
from tests.registry.calls import Calls, record
from tests.support.waiting import eventually

ERRORS = tuple(names.TASK_ERROR.descriptions)


def test_streams_reports_its_work_a_blocked_step_and_its_failure(
    settings, topic, tmp_path, monkeypatch
):
    blocked, go_on = threading.Event(), threading.Event()

    def step(_key, value):
        if value == b"last":
            blocked.set()
            go_on.wait(90)
            raise ValueError(value)

    monkeypatch.setattr(api, "METRICS_TIMEOUT_S", 90)
    builder = StreamsBuilder()
    builder.stream(topic).foreach(step)
    app = KafkaStreams(builder.build(), settings, application_id=topic, state_dir=str(tmp_path))
    assert app.metrics().value("client_state") == 0
    fill(settings, topic, [b"x"] * 9)
    app.start()
    try:
        found = "process_total", "records_lag", "client_state", "active_running_tasks"
        eventually(lambda: values(app.metrics(), *found) == (9, 0, 2, 2))
        assert has_all(app.metrics(), names.STREAM_THREAD, names.STATE_UPDATER)
        fill(settings, topic, [b"last"])
        assert blocked.wait(90)
        monkeypatch.setattr(api, "METRICS_TIMEOUT_S", 0.01)
        assert values(app.metrics(), *found) == (None, None, 2, None)
    finally:
        go_on.set()
        with pytest.raises(RecordError):
            app.close()
    assert app.metrics().value("client_state") == 6


def test_connect_reports_its_tasks_until_they_are_deleted(broker, settings, topic, tmp_path):
    sink, dead = f'{topic} "sink"\\', f"{topic}-dead"
    path = f"/connectors/{topic}%20%22sink%22%5C"
    tolerant = {"errors.tolerance": "all", "errors.deadletterqueue.topic.name": dead}
    tolerant["errors.deadletterqueue.topic.replication.factor"] = "1"
    fill(settings, topic, [b"odd", b"odd"])
    offsets = {"offset.storage.file.filename": tmp_path / "offsets"}
    with LocalWorker(broker.bootstrap_servers, offsets) as worker:
        url = f"{worker.url}metrics"
        worker.create("source", {"connector.class": "Counter", "topic": topic, "count": 25})
        config = {"connector.class": "Collector", "topics": topic, **tolerant}
        assert worker.ask("PUT", f"{path}/config", config)[0] == 201
        found = "sink_record_send_total", "records_lag", "task_metrics_status", *ERRORS
        eventually(lambda: values(scrape(url), *found, connector=sink) == (27, 0, 1, 2, 2, 2))
        found = "source_record_write_total", "producer_metrics_record_send_total", *ERRORS
        eventually(lambda: values(scrape(url), *found, connector="source") == (25, 25, 0, 0, 0))
        assert values(scrape(url), "connector_count", "task_count") == (2, 2)
        eventually(
            lambda: values(scrape(url), "connector_metrics_status", status="running") == (2,)
        )

        fill(settings, topic, [b"fatal"])
        status = "kafka_connect_connector_task_metrics_status"
        eventually(lambda: values(scrape(url), status, connector=sink, status="failed") == (1,))
        assert values(scrape(url), status, connector=sink, status="running") == (None,)
        assert worker.ask("DELETE", path)[0] == 204
        eventually(lambda: "sink" not in scrape(url))
        assert values(scrape(url), "connector_count", "task_count") == (1, 1)


def test_connects_metrics_need_its_login(broker, tmp_path):
    (tmp_path / "logins").write_text("prometheus: secret\n")
    own = {"offset.storage.file.filename": tmp_path / "o", "rest.auth.file": tmp_path / "logins"}
    with LocalWorker(broker.bootstrap_servers, own) as worker:
        assert get(f"{worker.url}metrics")[0] == 401
        assert scrape(f"{worker.url}metrics", "prometheus:secret").value("task_count") == 0


def test_the_registry_counts_requests_and_live_versions():
    with RegistryThread(logins=FixedLogins({"w": "1"}, {"r": "2"})) as registry:
        call, url = Calls(registry.url, "w:1"), f"{registry.url}/metrics"
        for subject, schema in [("a", record("x")), ("a", record("x", "y")), ("b", '"int"')]:
            call.register(subject, schema)
        call("DELETE /subjects/b")
        call("GET /schemas/ids/1")
        call.code("GET /subjects/c/versions")
        assert get(url)[0] == 401
        found = scrape(url, "r:2")
        assert values(found, "subjects", "versions", "store_failed") == (1, 2, 0)
        assert [found.value("requests_total", status=f"{n}xx") for n in (2, 4, 5)] == [5, 2, 0]
        assert found.samples == registry.metrics().samples


def test_the_registry_reports_an_unreadable_record(settings, topic):
    config = topic_store.TopicConfig(settings, settings, settings, f"{topic}-schemas")
    key = b'{"keytype":"SCHEMA","subject":"b","version":1,"magic":1}'
    registry = RegistryThread(lambda: topic_store.open_store(config))
    with registry, sync.Producer(settings) as producer:
        producer.send(config.topic, b"{", key=key).result()
        eventually(lambda: registry.metrics().value("store_failed") == 1)
        producer.send(config.topic, None, key=key).result()
        eventually(lambda: registry.metrics().value("store_failed") == 0)


def test_backups_report_each_run_on_the_port_and_in_the_file(tmp_path, monkeypatch):
    file, seen, made = tmp_path / "backup.prom", [], []

    async def scripted(cluster, repository, options):
        seen.append(scrape(re.search(r"http://\S+", sys.stderr.getvalue())[0]))
        if len(seen) > 1:
            raise OSError("the store is away") if len(seen) == 2 else KeyboardInterrupt
        made.append(await create_backup(cluster, repository, options))
        return made[0]

    monkeypatch.setattr(command, "create_backup", scripted)
    with Broker(SMALL) as broker:
        fill({"bootstrap.servers": broker.bootstrap_servers}, "t", [b"x" * 1000])
        options = ["--every", "1ms", "--metrics-listener", 0, "--metrics-file", file]
        backup("create", tmp_path / "b", "-b", broker.bootstrap_servers, *options, code=130)
    ((manifest, copied),) = made
    found = "completed_total", "failed_total", "last_timestamp_seconds"
    time = manifest.time_ms // 1000
    assert [values(each, *found) for each in seen] == [(0, 0, None), (1, 0, time), (1, 1, time)]
    assert values(seen[2], "last_size_bytes", "read_bytes_total") == (manifest.size, copied)
    assert parsed(file.read_text()) == seen[2]
    assert has_all(seen[2], names.BACKUP)


def test_a_listener_that_cannot_be_used_is_a_plain_error(broker, tmp_path):
    start = "create", tmp_path, "-b", broker.bootstrap_servers, "--metrics-listener"
    for wrong in ("host", "70000", ""):
        assert "as in 9405" in backup(*start, wrong, code=2).err
    with serve(port=0) as taken:
        assert "Choose another --metrics-listener" in backup(*start, taken.port, code=None).err
