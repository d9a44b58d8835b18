"""Version 2 of the REST Proxy and the plain route: a success means stored, and a failure says why."""

import asyncio
import gc
import gzip
import io
import json
import math
import struct
import threading
import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from random import Random

import fastavro
import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import SerializationContext

from barnabas.client.record_formats import RecordDecoder
from barnabas.gateway import limits
from barnabas.gateway.producing import Producers
from barnabas.serialization import Context
from barnabas.serialization.registry.admin import RegistryAdmin
from barnabas.testing import Broker
from tests.gateway import logs
from tests.gateway.running import LINES, gateway, raw_socket, stored
from tests.support.waiting import eventually

V2_JSON = {"Content-Type": "application/vnd.kafka.json.v2+json"}


def contents(broker, topic):
    return [(each.key, each.value) for each in stored(broker.bootstrap_servers, topic)]


def test_json_keeps_its_quotes_and_its_digits(broker, web, topic):
    body = '{"records": [{"key": "ann", "value": {"n": 1.10, "id": 123456789012345678901234567890}}, {"key": null}, {"value": 0}, {"value": ""}]}'
    answer = web.post(f"/topics/{topic}", body, V2_JSON)
    assert answer.headers["Content-Type"] == "application/vnd.kafka.v2+json"
    assert answer.json == {
        "offsets": [
            {"partition": 0, "offset": n, "error_code": None, "error": None} for n in range(4)
        ],
        "key_schema_id": None,
        "value_schema_id": None,
    }
    first = b'{"n":1.10,"id":123456789012345678901234567890}'
    assert contents(broker, topic) == [(b'"ann"', first), (None, None), (None, b"0"), (None, b'""')]


def test_a_record_has_its_partition_headers_and_timestamp(broker, web, topic):
    broker.create_topic(topic, 3, configs={"retention.ms": "-1"})
    headers = [{"key": "h", "value": "/w=="}, {"key": "h"}]
    own = {"value": "AA==", "partition": 2, "timestamp": 10**12, "headers": headers}
    assert web.produce(f"{topic}/partitions/1", "binary", {"key": "/w=="}, own).status == 200
    assert web.produce(topic, "text", {"key": "é", "value": "x", "partition": 0}).status == 200
    text, plain, full = stored(broker.bootstrap_servers, topic)
    assert (text.key, text.value, plain.partition, plain.key) == ("é".encode(), b"x", 1, b"\xff")
    assert (full.partition, full.value, full.timestamp) == (2, b"\0", 10**12)
    assert list(full.headers) == [("h", b"\xff"), ("h", None)]


def test_avro_takes_its_own_json_and_confluents_deserializer_reads_it(broker, web, registry, topic):
    money = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
    kinds = {"u": ["null", "string", {"type": "map", "values": "string"}], "b": "bytes", "d": money}
    schema = {
        "type": "record",
        "name": "R",
        "fields": [{"name": n, "type": k} for n, k in kinds.items()],
    }
    records = [
        {"key": "ann", "value": {"u": {"string": "x"}, "b": "\xffA", "d": "\x01\x02"}},
        {"value": {"u": "x", "b": "", "d": 2.58}},
    ]
    first = web.produce(
        topic, "avro", *records, key_schema='"string"', value_schema=json.dumps(schema)
    ).json
    assert (
        web.produce(topic, "avro", records[1], value_schema_id=first["value_schema_id"]).status
        == 200
    )
    found, context = contents(broker, topic), SerializationContext(topic, "value")
    with SchemaRegistryClient({"url": registry}) as client:
        read = AvroDeserializer(client)
        assert read(found[0][0], context) == "ann"
        assert [read(value, context) for _, value in found] == [
            {"u": "x", "b": data, "d": Decimal("2.58")} for data in (b"\xffA", b"", b"")
        ]
    assert web.produce(topic, "avro", records[1], value_schema='"int"').status == 409
    for text in ("2.58", "1234567"):
        quoted = {"value": {"u": None, "b": "", "d": text}}
        answer = web.produce(topic, "avro", quoted, value_schema=json.dumps(schema))
        assert (answer.status, "leave out the quotes" in answer.json["message"]) == (422, True)
    assert web.produce("floats", "avro", {"value": math.pi}, value_schema='"float"').status == 200
    assert contents(broker, "floats")[0][1][5:] == struct.pack("<f", math.pi)


@pytest.mark.parametrize(
    ("form", "schema"),
    [
        ("protobuf", 'syntax = "proto3"; message M { int32 n = 1; }'),
        ("jsonschema", '{"type": "object", "properties": {"n": {"type": "integer"}}}'),
    ],
    ids=["protobuf", "jsonschema"],
)
def test_the_other_schemas_check_and_encode(broker, web, registry, topic, form, schema):
    assert web.produce(topic, form, {"value": {"n": 1}}, value_schema=schema).status == 200
    refused = web.produce(
        topic, form, {"value": {"n": 2}}, {"value": {"n": "x"}}, value_schema=schema
    )
    assert (refused.status, "record 2" in refused.json["message"]) == (422, True)
    ((_, value),) = contents(broker, topic)
    assert json.loads(RecordDecoder(registry).decode(value, Context(topic, "value")).text()) == {
        "n": 1
    }


@pytest.mark.parametrize(
    ("form", "records", "more", "status", "code"),
    [
        ("json", [], {}, 422, 422),
        ("json", [{"value": 1}, {"vaule": 1}], {}, 422, 422),
        ("json", [{"value": 1}, {"partition": 1}], {}, 404, 40402),
        ("json", [{"value": 1, "partition": "-1"}], {}, 422, 422),
        ("avro", [{"value": 1.5}], {"value_schema": '"long"'}, 422, 42205),
        ("avro", [{"value": 1e39}], {"value_schema": '"float"'}, 422, 42205),
        ("binary", [{"value": "AA=="}, {"value": "no base64!"}], {}, 422, 42205),
        ("text", [{"value": 1}], {}, 422, 42205),
        ("avro", [{"key": 1, "value": 1}], {"value_schema": '"int"'}, 422, 42201),
        ("avro", [{"value": 1}], {}, 422, 42202),
        ("avro", [{"value": 1}], {"value_schema": "{"}, 422, 42205),
        ("avro", [{"value": 1}], {"value_schema_id": 999}, 422, 42205),
        ("xml", [{"value": 1}], {}, 415, 415),
    ],
)
def test_a_malformed_request_stores_nothing(broker, web, topic, form, records, more, status, code):
    broker.create_topic(topic, 1)
    answer = web.produce(topic, form, *records, **more)
    assert (answer.status, answer.json["error_code"]) == (status, code)
    assert web.get(f"/topics/{topic}/partitions/0/offsets").json == {
        "beginning_offset": 0,
        "end_offset": 0,
    }


def test_the_forms_that_confluents_proxy_takes(broker, web, topic):
    record = {
        "key": "-w",
        "value": "AAA",
        "partition": "0",
        "headers": [{"key": "h", "value": "null"}],
    }
    assert web.produce(topic, "binary", record, value_schema='"int"').status == 200
    for form in ("json", "text"):
        assert web.produce(topic, form, {"value": "\\ud83d \U0001f600 \ud83d"}).status == 200
    first, as_json, text = stored(broker.bootstrap_servers, topic)
    assert (first.key, first.value, list(first.headers)) == (
        b"\xfb",
        b"\0\0",
        [("h", b"\x9e\xe9e")],
    )
    assert json.loads(as_json.value) == text.value.decode() == "\\ud83d \U0001f600 \ufffd"


def test_numbers_are_rounded_as_the_formats_own_libraries_do(broker, web, topic, seed):
    draw, kinds = Random(seed), {"f": "float", "d": "double", "n": "long"}
    numbers = [f"{draw.uniform(-1, 1) * 10 ** draw.randrange(-9, 30):.{n}e}" for n in range(25)]
    numbers += [str(draw.getrandbits(bits)) for bits in range(20, 90, 5)]
    texts = [f'{{"f": {n}, "d": {n}, "n": {at}.0}}' for at, n in enumerate(numbers)]
    fields = [{"name": name, "type": kind} for name, kind in kinds.items()]
    avro = {"type": "record", "name": "R", "fields": fields}
    proto = (
        'syntax = "proto3"; message M { optional float f = 1; optional double d = 2; int64 n = 3; }'
    )
    for form, schema in (("avro", json.dumps(avro)), ("protobuf", proto)):
        records = ", ".join(f'{{"value": {each}}}' for each in texts)
        body = f'{{"value_schema": {json.dumps(schema)}, "records": [{records}]}}'
        kind = {"Content-Type": f"application/vnd.kafka.{form}.v2+json"}
        answer = web.post(f"/topics/{topic}-{form}", body, kind)
        assert answer.status == 200, answer.body
    for at, (_, value) in enumerate(contents(broker, f"{topic}-avro")):
        expected = io.BytesIO()
        fastavro.schemaless_writer(expected, avro, json.loads(texts[at]) | {"n": at})
        assert value[5:] == expected.getvalue()
    for at, (_, value) in enumerate(contents(broker, f"{topic}-protobuf")):
        number = float(numbers[at])
        expected = struct.pack("<BfBd", 0x0D, number, 0x11, number) + bytes([0x18, at] * bool(at))
        assert value[6:] == expected
    quoted = str(answer.json["value_schema_id"])
    again = web.produce(topic, "protobuf", {"value": {"f": "0.123456789"}}, value_schema_id=quoted)
    assert again.json["value_schema_id"] == int(quoted)


def test_a_registry_that_hangs_delays_only_new_schemas(broker, registry, topic, monkeypatch):
    record, hung, gate = {"value": 1}, [], threading.Event()
    with (
        gateway(broker.bootstrap_servers, schema_registry=registry) as web,
        ThreadPoolExecutor(40) as threads,
    ):
        assert web.produce(topic, "avro", record, value_schema='"int"').status == 200
        monkeypatch.setattr(
            RegistryAdmin, "register", lambda *_: (hung.append(1), gate.wait(), 1 / 0)
        )
        try:
            with monkeypatch.context() as patch:
                patch.setattr(limits, "STORE_MS", 200)
                late = threads.map(
                    lambda n: web.produce(f"t{n}", "avro", record, value_schema='"int"'), range(40)
                )
                assert {each.status for each in late} == {503}
            eventually(lambda: hung)
            assert web.produce(topic, "avro", record, value_schema='"int"').status == 200
            assert web.post(f"/topics/{topic}/raw", b"1" * 300_000, LINES).status == 200
        finally:
            gate.set()


def test_the_listings_and_the_routes_that_are_left_out(broker, web, topic):
    broker.create_topic(topic, 2, configs={"retention.ms": "5000000"})
    partitions = [
        {"partition": n, "leader": 1, "replicas": [{"broker": 1, "leader": True, "in_sync": True}]}
        for n in (0, 1)
    ]
    assert (topic in web.get("/topics").json, web.get("/brokers").json) == (True, {"brokers": [1]})
    described = web.get(f"/topics/{topic}").json
    assert (described["partitions"], described["configs"]["retention.ms"]) == (
        partitions,
        "5000000",
    )
    assert web.get(f"/topics/{topic}/partitions").json == partitions
    assert web.get(f"/topics/{topic}/partitions/1/").json == partitions[1]
    assert [
        web.get(f"/topics/{p}").json["error_code"] for p in ("absent", f"{topic}/partitions/2")
    ] == [40401, 40402]
    for path in ("/consumers/group", "/v3/clusters", "/v1/traces"):
        assert (
            " leaves out " in (text := web.post(path, "").json["message"]) or "not traces" in text
        )
    assert web.get(f"/topics/{topic}/raw").status == 405
    advised = web.post(f"/topics/{topic}", "{}").json["message"].rpartition(" ")[2].rstrip(".")
    assert web.post(advised, "{}").status == 200


def test_a_request_that_asks_for_http_2_keeps_its_body(broker, web, topic, caplog):
    """Java's HttpClient sends these headers, after which the parser httptools skips the body."""
    headers = {"Connection": "Upgrade, HTTP2-Settings", "Upgrade": "h2c", "HTTP2-Settings": ""}
    assert web.post(f"/topics/{topic}/raw", b"kept", headers).status == 200
    assert contents(broker, topic) == [(None, b"kept")]
    assert not [each for each in caplog.records if each.name == "uvicorn.error"]


def test_the_plain_route_stores_any_body(broker, web, topic):
    answer = web.post(
        f"/topics/{topic}/raw?key=%FF+a&header=h=a=b&sig=1",
        gzip.compress(b"\0\n\xff"),
        {"Content-Encoding": "gzip"},
    )
    assert answer.json == {"records": 1, "partition": 0, "offset": 0, "ignored_parameters": ["sig"]}
    assert web.post(f"/topics/{topic}/raw", iter([b"in ", b"chunks"])).status == 200
    # Java's client offers HTTP/2 in this way.
    assert (
        web.post(
            f"/topics/{topic}/raw", b"java", {"Connection": "Upgrade", "Upgrade": "h2c"}
        ).status
        == 200
    )
    assert contents(broker, topic) == [
        (b"\xff a", b"\0\n\xff"),
        (None, b"in chunks"),
        (None, b"java"),
    ]
    assert list(stored(broker.bootstrap_servers, topic)[0].headers) == [("h", b"a=b")]


def test_an_array_is_split_into_its_items_as_they_were_written(broker, web, topic, seed):
    draw = Random(seed)
    odd = [b'"\\ud83d"', b"NaN", b"-Infinity", b'"\xe9 NaN"', b"[]", b"1.10", b"111", b"null"]
    odd += [b'{"a": [1,\n {"b": "],\\"["}]}', b'"\\\\ud83d"']
    items = draw.choices(odd, k=200)
    body = b" [%b]\n" % b",".join(draw.choice([b"", b" ", b"\r\n"]) + each for each in items)
    assert web.post(f"/topics/{topic}/raw?split=array&key=k", body).json == {"records": 200}
    assert web.post(f"/topics/{topic}/raw?split=array", b"[]").json == {"records": 0}
    assert contents(broker, topic) == [(b"k", each) for each in items]


def test_lines_of_text_are_split_on_request(broker, web, topic):
    body = b"\xef\xbb\xbf<13>one \r\n\n  caf\xe9\rtwo\n{"
    for headers in ({}, LINES):
        assert web.post(f"/topics/{topic}/raw?split=lines", body, headers).json == {"records": 3}
    assert [v for _, v in contents(broker, topic)] == [b"<13>one ", b"  caf\xe9\rtwo", b"{"] * 2


@pytest.mark.parametrize(
    ("query", "body", "headers", "advised"),
    [
        ("?split=array", b"{}\n{}", {}, "lines"),
        ("", b"[{}, {}]", LINES, "array"),
        ("?split=json", b"[{}, {}]", {}, "array"),
    ],
    ids=range(3),
)
def test_a_wrong_split_names_the_right_one(web, topic, query, body, headers, advised):
    answer = web.post(f"/topics/{topic}/raw{query}", body, headers)
    assert (answer.status, answer.json["message"].rstrip(".").endswith(advised)) == (400, True)
    assert web.post(f"/topics/{topic}/raw?split={advised}", body, headers).json == {"records": 2}


def test_http_headers_are_kept_on_request_but_no_credential(broker, web, topic):
    harmless = {"CE-Id": "1", "Idempotency-Key": "2", "X-Author": "3", "X-Hub-Signature-256": "4"}
    secret = ["Cookie", "X-Api-Key", "X-Gitlab-Token", "Cf-Access-Jwt-Assertion", "X-Session-Id"]
    secret += ["X-Origin-Verify", "X-App-Key", "X-Original-URI", "X-Envoy-Original-Path"]
    sent = harmless | dict.fromkeys([*secret, "Authorization"], "s") | {"X-Other": "Bearer s"}
    for wanted in ("", "*", "CE-*,x-session-id,c*"):
        assert web.post(f"/topics/{topic}/raw?keep_headers={wanted}", b"", sent).status == 200
    assert web.post(f"/topics/{topic}/raw?keep_headers=Cookie", b"", sent).status == 400
    assert [dict(each.headers) for each in stored(broker.bootstrap_servers, topic)] == [
        {},
        {name.lower(): value.encode() for name, value in harmless.items()},
        {"ce-id": b"1", "x-session-id": b"s"},
    ]


@pytest.mark.slow
@pytest.mark.parametrize("route", ["lines", "array", "proxy", "logs"])
def test_the_memory_of_waiting_records_is_counted(broker, monkeypatch, route):
    """Python's allocator says what the gateway holds when the last record is acknowledged."""
    count, headers = 5_000, [{"key": "a", "value": "AA=="}] * 2
    path, body, kind = {
        "lines": ("/topics/logs/raw?header=a=b", b'{"t":100}\n' * count, LINES),
        "array": ("/topics/logs/raw?split=array", json.dumps(["x" * 200] * count), {}),
        "proxy": (
            "/topics/logs",
            json.dumps({"records": [{"key": 10, "value": 10, "headers": headers}] * count}),
            V2_JSON,
        ),
        "logs": ("/v1/logs", logs.texts(*["x"] * count).SerializeToString(), logs.PROTOBUF),
    }[route]
    store, held = Producers.store, []

    async def measured_store(self, *arguments, **options):
        outcome = await store(self, *arguments, **options)
        # The broker and the sender run in this process too.
        ours = [tracemalloc.Filter(True, f"*/barnabas/{each}/*") for each in ("gateway", "client")]
        traces = tracemalloc.take_snapshot().filter_traces(ours).traces
        counted = await asyncio.to_thread(web.metric, "body_bytes")
        held.append((sum(each.size for each in traces), counted))
        return outcome

    with gateway(broker.bootstrap_servers) as web:
        assert web.post(path, body, kind).status == 200
        monkeypatch.setattr(Producers, "store", measured_store)
        tracemalloc.start()
        try:
            assert web.post(path, body, kind).status == 200
        finally:
            tracemalloc.stop()
        assert web.metric("body_bytes") == 0
    ((real, counted),) = held
    assert counted / 4 < real < counted


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["memory", "deadline", "delivery", "syntax"])
def test_a_refused_request_is_freed_without_the_collector(monkeypatch, cause):
    """Full collections are rare, so a cycle would keep every refused batch beyond the limit."""
    body, path = b'{"t":100}\n' * 30_000, "/topics/t/raw"
    quick = {"delivery.timeout.ms": 300, "request.timeout.ms": 200} if cause == "delivery" else {}
    with Broker() as node, gateway(node.bootstrap_servers, producer=quick) as web:
        node.create_topic("t", 1)
        eventually(lambda: web.post(path, b"1").status == 200)
        if cause in ("deadline", "delivery"):
            node.stop()
        changed = {"memory": ("ALL_BODIES_BYTES", len(body) * 2), "deadline": ("STORE_MS", 300)}
        if cause in changed:
            monkeypatch.setattr(limits, *changed[cause])

        def held():
            ours = [tracemalloc.Filter(True, "*/barnabas/gateway/*")]
            return sum(e.size for e in tracemalloc.take_snapshot().filter_traces(ours).traces)

        gc.disable()
        tracemalloc.start()
        try:
            assert web.post(path, body + b"{" * (cause == "syntax"), LINES).status >= 400
            eventually(lambda: held() < len(body), held)
        finally:
            tracemalloc.stop()
            gc.enable()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r", "\n \n"])
def test_json_lines_are_read_as_people_save_them(broker, web, topic, encoding, end):
    lines = ['{"a": "é\u2028"}', '{"b": NaN}', "3"]
    assert web.post(f"/topics/{topic}/raw", end.join(lines).encode(encoding), LINES).json == {
        "records": 3
    }
    assert [value.decode() for _, value in contents(broker, topic)] == lines


@pytest.mark.parametrize(
    ("body", "says"),
    [
        (b'{"a": 1}\n{\n"a": 2}', "Line 2 is not JSON"),
        (b'{"a": 1}{"a": 2}', "--data-binary"),
        (b'[{"a": 1}]', "JSON array"),
        (b'1\n"\xe9"', "line 2: byte 0xe9"),
        (gzip.compress(b"1", mtime=0), "Content-Encoding"),
        (b"[" * 100_000, "Line 1"),
    ],
    ids=range(6),
)
def test_what_is_not_json_lines_is_refused_whole(web, body, says):
    answer = web.post("/topics/never/raw", body, LINES)
    assert (answer.status, says in answer.json["message"]) == (400, True)
    assert "never" not in web.get("/topics").json


def test_what_is_past_a_limit_is_refused(web, monkeypatch):
    monkeypatch.setattr(limits, "BODY_BYTES", 1000)
    monkeypatch.setattr(limits, "RECORDS", 2)
    path = "/topics/never/raw"
    with raw_socket(
        web.port, f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1001\r\n\r\n"
    ) as early:
        assert early.recv(12) == b"HTTP/1.1 413"
    assert web.post(path, iter([b"x" * 600] * 2)).status == 413
    assert web.post(path, gzip.compress(bytes(1001)), {"Content-Encoding": "gzip"}).status == 413
    assert web.post(path, b"no gzip", {"Content-Encoding": "gzip"}).status == 400
    assert (
        web.post(path, b"1\n2\n3", LINES).status
        == web.produce("never", "json", {}, {}, {}).status
        == 413
    )
    monkeypatch.setattr(limits, "ALL_BODIES_BYTES", 1000)
    with raw_socket(
        web.port,
        f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 900\r\n\r\n{'x' * 400}",
    ):
        eventually(lambda: web.metric("body_bytes") == 400)
        assert web.post(path, b"x" * 400).status == 503
    eventually(lambda: web.metric("body_bytes") == 0)
    assert "never" not in web.get("/topics").json


def test_a_record_that_is_too_large_fails_alone(broker, web, topic):
    broker.create_topic(topic, 1, configs={"max.message.bytes": "1000"})
    answer = web.produce(topic, "text", {"value": "a"}, {"value": "x" * 2000}, {"value": "b"})
    assert (answer.status, [each["error_code"] for each in answer.json["offsets"]]) == (
        422,
        [None, 50002, None],
    )
    assert web.post(f"/topics/{topic}/raw", b"x" * 2000).status == 413
    assert contents(broker, topic) == [(None, b"a"), (None, b"b")]


@pytest.mark.parametrize(
    "bad", [{"value": "no key"}, {"key": "k", "timestamp": 2**50}], ids=["key", "time"]
)
def test_no_request_fails_for_anothers_record(broker, topic, bad):
    broker.create_topic(topic, 1, configs={"cleanup.policy": "compact"})
    records = [bad if n == 3 else {"key": str(n), "value": "v"} for n in range(8)]
    with (
        gateway(broker.bootstrap_servers, producer={"linger.ms": 500}) as web,
        ThreadPoolExecutor(8) as threads,
    ):
        statuses = list(threads.map(lambda each: web.produce(topic, "text", each).status, records))
    assert statuses == [422 if n == 3 else 200 for n in range(8)]
    assert len(contents(broker, topic)) == 7


@pytest.mark.slow
def test_an_outage_gets_503_in_time_and_an_unknown_topic_404(monkeypatch):
    with (
        Broker({"auto.create.topics.enable": "false"}) as node,
        gateway(node.bootstrap_servers) as web,
    ):
        refusal = web.post("/topics/t/raw", b"1").json
        assert (refusal["error_code"], "barnabas topics create t" in refusal["message"]) == (
            40401,
            True,
        )
        node.create_topic("t", 1)
        assert (web.post("/topics/t/raw", b"1").status, web.get("/health").status) == (200, 200)
        node.stop()
        with monkeypatch.context() as patch:
            patch.setattr(limits, "STORE_MS", 200)
            lost = web.produce("t", "text", {"value": "2"})
            assert (
                lost.status,
                lost.json["offsets"][0]["error_code"],
                lost.headers["Retry-After"],
            ) == (503, 50003, "1")
            assert [
                web.post("/topics/t/raw", b"3").status,
                web.get("/topics").status,
                web.get("/health").status,
            ] == [503] * 3
        node.start()
        assert web.post("/topics/t/raw", b"4").status == 200
        assert (web.metric("records_stored_total"), web.metric("records_failed_total")) == (2, 1)
