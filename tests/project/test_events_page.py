"""What docs/events.md says: its programs and requests, and that a store is a topic to every reader."""

import json
import re
import shlex

import pytest
from cryptography.fernet import Fernet, InvalidToken

from barnabas.events import Conflict
from barnabas.serialization import Json, String
from barnabas.sql import query
from barnabas.streams import KafkaStreams, StreamsBuilder
from barnabas.sync import EventStore
from barnabas.testing import ConnectWorker
from tests.gateway.running import gateway, stored
from tests.support.node import Node, Shell
from tests.support.paths import REPOSITORY

PAGE = (REPOSITORY / "docs" / "events.md").read_text("utf-8")
PROGRAMS = re.findall(r"(?ms)^```python\n(.*?)^```\n\n```text\n(.*?)^```$", PAGE)


@pytest.mark.slow
@pytest.mark.processes
def test_the_page_runs_and_an_erased_name_is_nowhere(tmp_path, capsys):
    node, names = Node(tmp_path / "data"), {}
    try:
        assert len(PROGRAMS) == 2
        for code, shown in PROGRAMS:
            exec(code.replace("localhost:9092", node.address), names)
            assert capsys.readouterr().out == shown
        with gateway(node.address) as web:
            requests = re.findall(r"(?m)^\$ curl (.*)localhost:8082(.*)\n(.*)", PAGE)
            assert len(requests) == 2
            for options, path, shown in requests:
                words = shlex.split(options)
                given = list(zip(words[::2], words[1::2], strict=True))
                headers = dict(text.split(": ") for flag, text in given if flag == "-H")
                body = dict(given).get("-d")
                answer = web.request("POST" if body else "GET", path, body, headers)
                assert answer.body.decode().startswith(shown.removesuffix("…"))
        command = re.search(r"`barnabas (history .*?)`", PAGE)[1]
        assert len(Shell(node.address)(*command.split()).splitlines()) == 2
        (record,) = stored(node.address, "customers")
    finally:
        node.stop()
    with pytest.raises(InvalidToken):
        Fernet(Fernet.generate_key()).decrypt(json.loads(record.value)["name"])
    files = [each.read_bytes() for each in tmp_path.rglob("*") if each.is_file()]
    assert any(names["sealed"].encode() in each for each in files)
    assert not any(b"Ann Lee" in each for each in files)


@pytest.fixture(scope="module")
def address(kafka):
    """The fixture `kafka` with a store, in which one append has lost and one was repeated."""
    address = kafka.bootstrap_servers
    with EventStore("ledger", serializer=Json(), bootstrap_servers=address) as store:
        for _ in range(2):
            store.append("ann", [{"cents": 5}, {"cents": 7}], expected=0, id="first")
        with pytest.raises(Conflict):
            store.append("ann", [{"cents": 1000}], expected=1)
        store.append_all({"ann": (2, [{"cents": -2}]), "bob": (0, [{"cents": 2}])})
        assert [each.value["cents"] for each in store.read("ann")] == [5, 7, -2]
    return address


def test_a_consumer_reads_a_store(address):
    found = [
        (each.offset, each.key, dict(each.headers)["barnabas.version"])
        for each in stored(address, "ledger")
    ]
    assert found == [(0, b"ann", b"1"), (1, b"ann", b"2"), (2, b"ann", b"3"), (3, b"bob", b"1")]


@pytest.mark.slow
def test_streams_reads_a_store(kafka, address, tmp_path):
    kafka.create_topic("ledger-sums")
    builder = StreamsBuilder()
    cents = builder.stream("ledger", key=String(), value=Json()).map_values(lambda e: e["cents"])
    cents.group_by_key().reduce(lambda a, b: a + b).to_stream().to("ledger-sums")
    options = {"application_id": "ledger", "state_dir": str(tmp_path), "stop_when_drained": True}
    with KafkaStreams(builder.build(), bootstrap_servers=address, **options) as streams:
        streams.wait()
    assert {e.key: e.value for e in stored(address, "ledger-sums")} == {b"ann": b"10", b"bob": b"2"}


@pytest.mark.slow
def test_sql_reads_a_store(address):
    sql = "select _key, sum(cents)::int as cents from ledger group by 1 order by 1"
    rows = query(sql, bootstrap_servers=address).to_pylist()
    assert rows == [{"_key": "ann", "cents": 10}, {"_key": "bob", "cents": 2}]


@pytest.mark.slow
def test_a_sink_reads_a_store(address, tmp_path):
    sink = {"connector.class": "FileStreamSink", "topics": "ledger", "file": str(tmp_path / "out")}
    with ConnectWorker(address) as worker:
        worker.add(sink | {"value.converter": "org.apache.kafka.connect.storage.StringConverter"})
        worker.drain()
    lines = (tmp_path / "out").read_text().splitlines()
    assert [json.loads(each)["cents"] for each in lines] == [5, 7, -2, 2]


def test_a_handler_that_reads_anew_stores_a_redelivered_command_once(kafka):
    with EventStore("redelivered", bootstrap_servers=kafka.bootstrap_servers) as store:
        for command_id in ("a", "a", "b", "a"):
            store.append("ann", [b"1"], expected=store.read("ann").version, id=command_id)
        assert [each.id for each in store.read("ann")] == ["a", "b"]
