"""Each log becomes one flat record, and a Collector's topics read as the same rows."""

import gzip
import json
import os
import re
from random import Random

import pytest
from click.testing import CliRunner
from google.rpc.status_pb2 import Status
from opentelemetry.exporter.otlp.proto.http import Compression
from opentelemetry.exporter.otlp.proto.http.log_exporter import OTLPLogExporter
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceResponse
from opentelemetry.sdk.logs import LoggerProvider
from opentelemetry.sdk.logs.export import BatchLogRecordProcessor
from opentelemetry.sdk.resources import Resource

from barnabas.cli.records import consume
from barnabas.console.records import Browse, Browser, Locate
from barnabas.gateway import limits
from barnabas.serialization import Bytes, Json, otlp, otlp_logs
from barnabas.sql import Session, SqlError
from barnabas.streams import StreamsBuilder
from barnabas.streams.testing import TopologyTestDriver
from tests.gateway.logs import JSON, PROTOBUF, as_json, pairs, request, texts, value
from tests.gateway.running import gateway, stored
from tests.sql.querying import rows, send


@pytest.fixture
def web(broker, topic):
    with gateway(broker.bootstrap_servers, logs_topic=topic) as running:
        yield running


def logged(broker, topic):
    return [json.loads(each.value) for each in stored(broker.bootstrap_servers, topic)]


def test_both_encodings_give_the_same_rows(broker, web, topic, seed):
    draw, logs, expected = Random(seed), [], []
    for _ in range(200):
        (body, body_row), (attributes, attributes_row) = value(draw), pairs(draw)
        trace, time = draw.choice([b"", draw.randbytes(16)]), draw.choice(["time", "observed_time"])
        logs.append(
            {
                "body": body,
                "attributes": attributes,
                "trace_id": trace,
                "span_id": trace[:8],
                "severity_number": 18,
                f"{time}_unix_nano": 1_767_225_600_000_000_001,
            }
        )
        ids = {
            "trace_id": trace.hex() or None,
            "span_id": trace[:8].hex() or None,
            "event_name": None,
        }
        expected.append(
            {
                "time": "2026-01-01T00:00:00.000000001Z",
                "service": "shop",
                "severity": "ERROR2",
                "severity_number": 18,
            }
            | {
                "body": body_row,
                **ids,
                "scope": "app",
                "attributes": attributes_row,
                "resource": {"service.name": "shop"},
            }
        )
    message = request(*logs)
    assert web.post("/v1/logs", message.SerializeToString(), PROTOBUF)[:2] == (200, b"")
    assert web.post(
        "/v1/logs", gzip.compress(as_json(message)), JSON | {"Content-Encoding": "gzip"}
    )[:2] == (200, b"{}")
    assert logged(broker, topic) == expected * 2
    assert otlp_logs(message.SerializeToString()) == otlp_logs(as_json(message)) == expected


def test_pythons_sdk_sends_unchanged(broker, web, topic):
    provider = LoggerProvider(Resource({"service.name": "shop"}), shutdown_on_exit=False)
    exporter = OTLPLogExporter(f"{web.url}/v1/logs", compression=Compression.Gzip, timeout=120)
    provider.add_log_record_processor(BatchLogRecordProcessor(exporter))
    for n in range(1200):
        provider.get_logger("app").emit(body=f"order {n}", attributes={"http.status": n})
    provider.shutdown()
    with Session(bootstrap_servers=broker.bootstrap_servers) as session:
        sql = f'select service, count(time::timestamptz) n, max(attributes."http.status") s from "{topic}" group by 1'
        assert rows(session, sql) == [{"service": "shop", "n": 1200, "s": 1199}]


def test_an_oversized_log_is_refused_alone(broker, web, topic):
    broker.create_topic(topic, 1, configs={"max.message.bytes": "2000"})
    message = texts("a", os.urandom(4000).hex(), "b")
    answer = web.post("/v1/logs", message.SerializeToString(), PROTOBUF)
    assert (
        ExportLogsServiceResponse.FromString(answer.body).partial_success.rejected_log_records == 1
    )
    assert (
        web.post("/v1/logs", as_json(message), JSON).json["partialSuccess"]["rejectedLogRecords"]
        == "1"
    )
    assert [each["body"] for each in logged(broker, topic)] == ["a", "b"] * 2


def test_a_log_without_a_time_or_with_a_cut_character_is_kept(broker, web, topic):
    log = '{"body": {"stringValue": "cut \\ud83d"}, "severityNumber": "SEVERITY_NUMBER_WARN", "traceId": "Abc", "spanId": "00000000000000FF", "more": 1}'
    assert (
        web.post(
            "/v1/logs", f'{{"resourceLogs": [{{"scopeLogs": [{{"logRecords": [{log}]}}]}}]}}', JSON
        ).status
        == 200
    )
    (found,) = logged(broker, topic)
    assert (found["trace_id"], found["span_id"]) == ("Abc", "00000000000000ff")
    assert (found["body"], found["severity"], found["time"] > "2026") == (
        "cut \ufffd",
        "WARN",
        True,
    )


def test_bytes_that_are_not_utf_8_cost_no_log(broker, web, topic, seed):
    """Python's own decoder is the oracle. Every kind of string gets such bytes."""
    draw = Random(seed)
    logs = [{"body": value(draw)[0], "attributes": pairs(draw)[0]} for _ in range(100)]
    logs = [each | {"severity_text": "é", "time_unix_nano": 1, "flags": 1} for each in logs]
    message, bad = request(*logs, service="é"), draw.choice([b"\xe9 ", b"\xff\xfe", b"\xe2\x82"])
    mended = json.dumps(bad.decode(errors="replace"))[1:-1]
    expected = json.loads(json.dumps(otlp_logs(as_json(message))).replace("\\u00e9", mended))
    as_protobuf = message.SerializeToString().replace("é".encode(), bad)
    assert web.post("/v1/logs", as_protobuf, PROTOBUF)[:2] == (200, b"")
    assert web.post("/v1/logs", as_json(message).replace(b"\\u00e9", bad), JSON).json == {}
    assert logged(broker, topic) == expected * 2
    assert otlp_logs(as_protobuf) == expected


@pytest.mark.parametrize("depth", [otlp.MAX_DEPTH + 1, 60])
def test_a_deep_value_is_cut(broker, web, topic, depth):
    """At 60 levels, Google's parser refuses the request."""
    message, expected, given = texts("a", "", "b"), otlp.TOO_DEEP, {"stringValue": "x"}
    as_dict = json.loads(as_json(message))
    deep = message.resource_logs[0].scope_logs[0].log_records[1].body
    for _ in range(depth):
        deep = deep.kvlist_value.values.add(key="k").value
        given = {"kvlistValue": {"values": [{"key": "k", "value": given}]}}
    for _ in range(otlp.MAX_DEPTH):
        expected = {"k": expected}
    as_dict["resourceLogs"][0]["scopeLogs"][0]["logRecords"][1]["body"] = given
    assert web.post("/v1/logs", message.SerializeToString(), PROTOBUF).status == 200
    assert web.post("/v1/logs", json.dumps(as_dict), JSON).status == 200
    assert [each["body"] for each in logged(broker, topic)] == ["a", expected, "b"] * 2


@pytest.mark.parametrize("bad", [1, {"timeUnixNano": "-1"}, {"body": {"intValue": "x"}}], ids=str)
def test_a_malformed_log_is_rejected_alone(broker, web, topic, bad, caplog):
    given = json.loads(as_json(texts("a", "b")))
    given["resourceLogs"][0]["scopeLogs"][0]["logRecords"].insert(1, bad)
    answer = web.post("/v1/logs", json.dumps(given), JSON)
    assert answer.json["partialSuccess"]["rejectedLogRecords"] == "1"
    assert [each["body"] for each in logged(broker, topic)] == ["a", "b"]
    assert "1 of its logs are left out" in caplog.text
    with pytest.raises(ValueError, match=re.escape(answer.json["partialSuccess"]["errorMessage"])):
        otlp_logs(json.dumps(given).encode())


def test_arrays_count_as_objects(web):
    body = b'{"resourceLogs": [], "more": [%b[]]}' % (b"[]," * otlp.MAX_OBJECTS)
    assert web.post("/v1/logs", body, JSON).status == 413


def test_an_error_has_the_requests_encoding(web, monkeypatch):
    for body in (b"\xff\xff", texts("cut").SerializeToString()[:-1]):
        answer = web.post("/v1/logs", body, PROTOBUF)
        assert (answer.status, "not OTLP" in Status.FromString(answer.body).message) == (400, True)
    for body in (
        b"{",
        b"[1]",
        b'{"resourceSpans": []}',
        b'{"resourceLogs": [1]}',
        b'{"resourceLogs": [{"scope_logs": [{}]}]}',
        b'{"resourceLogs": [{"scopeLogs": [{"log_records": [{}]}]}]}',
        b"[" * 10**5,
        b'{"resourceLogs": [{"scopeLogs": [{"logRecords": [1]}]}]}',
    ):
        answer = web.post("/v1/logs", body, JSON)
        assert (answer.status, "not OTLP" in answer.json["message"]) == (400, True)
    assert [web.post("/v1/logs", b"", each).status for each in (PROTOBUF, JSON, {})] == [
        200,
        200,
        415,
    ]
    for limit in ("MAX_LOGS", "MAX_REPEATED_BYTES", "MAX_OBJECTS"):
        with monkeypatch.context() as patch:
            patch.setattr(otlp, limit, 1)
            assert web.post("/v1/logs", texts("a", "b").SerializeToString(), PROTOBUF).status == 413


def test_without_a_broker_the_sdk_is_told_to_retry(free_port, monkeypatch):
    monkeypatch.setattr(limits, "STORE_LOGS_MS", 200)
    with gateway(f"127.0.0.1:{free_port}") as web:
        assert web.post("/v1/logs", texts("a").SerializeToString(), PROTOBUF).status == 503


@pytest.fixture(scope="module")
def collected(broker):
    """What a Collector writes, in both encodings, and three records without logs."""
    values = [texts("a", "b").SerializeToString(), b"", None, b"\xff", as_json(texts("c", "d"))]
    send(broker, "otlp_logs", values, key=b"k")
    return "otlp_logs"


def test_sql_has_a_row_for_each_log(broker, collected):
    with Session(bootstrap_servers=broker.bootstrap_servers) as session:
        query = f"select body, _offset, _key from {collected}"
        with pytest.raises(SqlError, match=r"cannot be decoded \(see partition 0, offset 3"):
            session.execute(query, value_format="otlp-logs")
        for _ in range(2):
            result = session.execute(query, value_format="otlp-logs", keep_unparsed=True)
            found = [tuple(each.values()) for each in result.table().to_pylist()]
            assert found == [
                ("a", 0, "k"),
                ("b", 0, "k"),
                (None, 2, "k"),
                (None, 3, "k"),
                ("c", 4, "k"),
                ("d", 4, "k"),
            ]
            assert result.unparsed == {collected: 1}
        first = f"select body from {collected} limit 1"
        assert rows(session, first, value_format="otlp-logs", until="3") == [{"body": "a"}]
        query = f"select count(*) from {collected}"
        with pytest.raises(SqlError, match="such as otlp-logs"):
            session.execute(query, until="1")
        assert "otlp-logs" in session.execute(query, start="4").warnings[0]


def test_consume_and_streams_have_a_row_for_each_log(broker, web, collected):
    given = [
        collected,
        "-b",
        broker.bootstrap_servers,
        "--value-format",
        "otlp-logs",
        "--until",
        "2",
    ]
    printed = CliRunner().invoke(consume.command, given).stdout.splitlines()
    assert [json.loads(line)["body"] for line in printed] == ["a", "b"]
    with web.events(f"/topics/{collected}/events?from=4&value_format=otlp-logs") as events:
        assert [each["value"]["body"] for each in events.take(2)] == ["c", "d"]
    builder = StreamsBuilder()
    builder.stream("in", value=Bytes()).flat_map_values(otlp_logs).to("out", value=Json())
    with TopologyTestDriver(builder.build()) as driver:
        driver.input_topic("in").pipe(None, texts("a", "b").SerializeToString())
        driver.input_topic("in").pipe(None, None)
        assert [each["body"] for each in driver.output_topic("out").read_values()] == ["a", "b"]


def test_the_console_has_a_row_for_each_log(broker, collected):
    browser, extent = (
        Browser({"bootstrap.servers": broker.bootstrap_servers}, None),
        ({(collected, 0): 0}, {(collected, 0): 5}),
    )

    def page(**options):
        found = browser.page(
            Browse(collected, value_format="otlp-logs", columns=["body"], **options), *extent
        )
        return [(each["offset"], each["cells"][0]) for each in found["records"]], found["cursor"]

    assert page(where="service = shop") == ([(4, "d"), (4, "c"), (0, "b"), (0, "a")], None)
    assert page(search='"body":"b"') == ([(0, "b")], None)
    assert page(start="beginning", limit=1) == ([(0, "a"), (0, "b")], {0: 1})
    assert [offset for offset, _ in page()[0]] == [4, 4, 3, 2, 1, 0, 0]
    shown = browser.record(Locate(collected, 0, 4, 1, value_format="otlp-logs"), *extent)
    assert json.loads(shown["value"]["text"])["body"] == "d"
