"""`ConnectWorker` and its fixture: a test waits for a sink without sleeping, and sees its errors."""

import json
import threading

import pytest

from barnabas.connect import ConfigError, ConnectError, DataError, RetriableError, Sink, Source
from barnabas.server.controller.topics import INTERNAL_TOPICS
from barnabas.sync import Producer
from barnabas.testing import Broker, ConnectWorker
from barnabas.wire.lineage import OWNERS_TOPIC
from tests.connect.workers import produce
from tests.support.waiting import PATIENCE_S


def to_file(path, **more):
    return {"connector.class": "FileStreamSink", "topics": "lines", "file": path, **more}


def test_each_drain_waits_for_the_records_of_all_partitions_and_tasks(
    fresh_kafka, connect_worker, tmp_path
):
    fresh_kafka.create_topic("lines", 4)
    connect_worker.add(to_file(tmp_path / "out", **{"tasks.max": 2}))
    sent = []
    for turn in range(3):
        for partition in range(3):
            values = [f"{turn}-{partition}-{n}" for n in range(500)]
            produce(
                fresh_kafka.bootstrap_servers, "lines", map(str.encode, values), partition=partition
            )
            sent += values
        connect_worker.drain()
        assert set((tmp_path / "out").read_text().split()) == set(sent)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.yaml", "connector.class: FileStreamSink\ntopics: [lines]\nfile: out"),
        ("a.properties", "connector.class=FileStreamSink\ntopics=lines\nfile=out"),
        ("a.json", json.dumps({"name": "b", "config": to_file("out")})),
    ],
)
def test_a_config_may_be_a_file(fresh_kafka, connect_worker, tmp_path, monkeypatch, name, text):
    monkeypatch.chdir(tmp_path)
    (tmp_path / name).write_text(text)
    produce(fresh_kafka.bootstrap_servers, "lines", [b"tea"])
    connect_worker.add(tmp_path / name)
    connect_worker.drain()
    assert (tmp_path / "out").read_text() == "tea\n"
    assert {each.name for each in tmp_path.iterdir()} == {name, "out"}
    with pytest.raises(ConfigError, match="already has a connector"):
        connect_worker.add(name)


def test_a_sink_that_buffers_writes_at_once(fresh_kafka, connect_worker, tmp_path):
    lake = {"connector.class": "ObjectStoreSink", "store.url": tmp_path, "flush.size": 1000}
    connect_worker.add(lake | {"topics.regex": "ro.*", "value.converter.schemas.enable": False})
    for count in (1, 2):
        produce(fresh_kafka.bootstrap_servers, "rows", [b'{"n":1}'])
        connect_worker.drain()
        assert len(list(tmp_path.rglob("rows*.json"))) == count


def test_a_pattern_skips_internal_topics_that_the_broker_does_not_mark(
    fresh_kafka, connect_worker, tmp_path, monkeypatch
):
    for handler in ("metadata", "describe_topic_partitions"):  # Apache Kafka marks none of ours.
        monkeypatch.setattr(
            f"barnabas.server.handlers.{handler}.LISTED_AS_INTERNAL", INTERNAL_TOPICS
        )
    for topic in (OWNERS_TOPIC, "_webhooks", "lines"):
        produce(fresh_kafka.bootstrap_servers, topic, [topic.encode()])
    config = {"connector.class": "FileStreamSink", "topics.regex": ".*", "file": tmp_path / "out"}
    connect_worker.add(config | {"value.converter": "StringConverter"})
    connect_worker.drain(10)
    assert (tmp_path / "out").read_text() == "lines\n"


def test_transactions_do_not_hold_a_drain_up(fresh_kafka, connect_worker, tmp_path):
    fresh_kafka.create_topic("lines")
    connect_worker.add(to_file(tmp_path / "out"))
    with Producer(bootstrap_servers=fresh_kafka.bootstrap_servers, transactional_id="t") as sender:
        sender.init_transactions()
        for value, end in ((b"kept", sender.commit_transaction), (b"no", sender.abort_transaction)):
            sender.begin_transaction()
            sender.send("lines", value).result()
            end()
        sender.begin_transaction()
        sender.send("lines", b"open").result()
        connect_worker.drain()
        sender.abort_transaction()
    assert (tmp_path / "out").read_text() == "kept\n"


def test_it_works_while_the_test_is_on_a_virtual_clock(tmp_path):
    with (
        Broker(clock="virtual") as broker,
        broker.on_its_clock(),
        ConnectWorker(broker.bootstrap_servers) as worker,
    ):
        broker.create_topic("lines")
        worker.add(to_file(tmp_path / "out"))
        for count in (1, 2):
            produce(broker.bootstrap_servers, "lines", [b"tea"])
            worker.drain()
            assert (tmp_path / "out").read_text() == "tea\n" * count


def test_mistakes_are_named(fresh_kafka, connect_worker, tmp_path):
    with pytest.raises(FileNotFoundError):
        connect_worker.add(tmp_path / "none.yaml")
    with pytest.raises(ConfigError, match="topics: set either"):
        connect_worker.add({"connector.class": "FileStreamSink"})
    fresh_kafka.create_topic("line")
    connect_worker.add(to_file(tmp_path / "out"))
    with pytest.raises(ConnectError, match=r"'lines' does not exist.*'line'"):
        connect_worker.drain()


class Dividing(Sink):
    def put(self, batch):
        return len(batch) / 0


class Undivided(Sink):
    @classmethod
    def task_configs(cls, _config, _context):
        raise ConnectError("no tasks today")


class Busy(Sink):
    def put(self, _batch):
        raise RetriableError("the target is busy")


@pytest.mark.parametrize(
    ("sink", "timeout_s", "error", "text"),
    [
        (Dividing, PATIENCE_S, ZeroDivisionError, "division"),
        (Undivided, PATIENCE_S, ConnectError, "no tasks today"),
        (Busy, 3, TimeoutError, r"within 3 s.\nthe target is busy"),
    ],
)
def test_a_drain_raises_the_real_error_once(fresh_kafka, sink, timeout_s, error, text):
    produce(fresh_kafka.bootstrap_servers, "lines", [b"1"])
    with ConnectWorker(
        fresh_kafka.bootstrap_servers, {"value.converter": "StringConverter"}, plugins=[sink]
    ) as worker:
        worker.add({"connector.class": sink.__name__, "topics": "lines"})
        with pytest.raises(error, match=text):
            worker.drain(timeout_s)


def test_an_error_that_no_call_has_raised_ends_the_block(fresh_kafka):
    polled = threading.Event()

    class Broken(Source):
        def poll(self):
            polled.set()
            raise LookupError("no such feed")

    def run():
        with ConnectWorker(fresh_kafka.bootstrap_servers, plugins=[Broken]) as worker:
            worker.add({"connector.class": "Broken"})
            assert polled.wait(PATIENCE_S)

    with pytest.raises(LookupError, match="no such feed"):
        run()


def test_a_corrected_connector_continues_where_the_failed_one_stopped(
    fresh_kafka, connect_worker, tmp_path
):
    produce(fresh_kafka.bootstrap_servers, "lines", [b"tea", b"caf\xe9"])
    config = to_file(tmp_path / "out", name="menu")
    connect_worker.add(config)
    with pytest.raises(DataError, match="lines-0 at offset 1"):
        connect_worker.drain()
    connect_worker.add(config | {"value.converter.converter.encoding": "latin-1"})
    connect_worker.drain()
    assert (tmp_path / "out").read_text("utf-8") == "tea\ncaf\xe9\n"
