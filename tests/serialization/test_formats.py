"""Golden bytes of Kafka's Serdes, the wire format, dataclasses, and a registry with faults."""

import dataclasses
import json
import threading
import traceback
import uuid
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from hypothesis import given
from hypothesis import strategies as st

from barnabas.serialization import (
    UUID,
    Avro,
    Boolean,
    Context,
    Double,
    Float,
    Integer,
    Json,
    Long,
    RegistryClient,
    Short,
    String,
    header,
    message_indexes,
    read_message_indexes,
    schema_id_of,
)
from barnabas.serialization.registry.schemas import (
    RegistryError,
    RegistryUnavailable,
    Schema,
    SchemaNotFound,
)

HERE = Context("orders", "value")
SOME = uuid.UUID("12345678-1234-5678-1234-567812345678")


@dataclasses.dataclass
class Order:
    id: int
    tags: list[str]
    note: str | None = None


def test_primitive_serializers_give_kafkas_bytes() -> None:
    assert Short().serialize(-2, HERE) == b"\xff\xfe"
    assert Integer().serialize(16909060, HERE) == bytes.fromhex("01020304")
    assert Long().serialize(922337203685477580, HERE) == bytes.fromhex("0ccccccccccccccc")
    assert Double().serialize(1.5, HERE) == bytes.fromhex("3ff8000000000000")
    assert Float().serialize(1.5, HERE) == bytes.fromhex("3fc00000")
    assert Boolean().serialize(True, HERE) == b"\x01"
    assert String().serialize("ü", HERE) == b"\xc3\xbc"
    assert UUID().serialize(SOME, HERE) == str(SOME).encode()
    assert UUID().deserialize(str(SOME).encode(), HERE) == SOME


def test_an_integer_of_three_bytes_is_refused() -> None:
    with pytest.raises(ValueError, match="Integer is 4 bytes, not 3"):
        Integer().deserialize(b"123", HERE)


@given(st.integers(-(2**63), 2**63 - 1))
def test_a_long_round_trips(number: int) -> None:
    assert Long().deserialize(Long().serialize(number, HERE), HERE) == number


@given(st.integers(), st.lists(st.text()), st.none() | st.text())
@pytest.mark.slow
def test_a_dataclass_round_trips(number: int, tags: list[str], note: str | None) -> None:
    order = Order(number % 10**300, tags, note)
    assert Json(Order).deserialize(Json(Order).serialize(order, HERE), HERE) == order


def test_a_dataclass_error_names_the_wrong_field() -> None:
    with pytest.raises(ValueError, match=r"Order\.id: str"):
        Json(Order).deserialize(b'{"id":"x","tags":[]}', HERE)


@given(st.lists(st.integers(0, 2**30), min_size=1, max_size=32))
def test_message_indexes_round_trip(path: list[int]) -> None:
    data = message_indexes(path)
    assert read_message_indexes(data, 0) == (tuple(path), len(data))


def test_the_wire_format() -> None:
    assert message_indexes([0]) == b"\x00"
    assert message_indexes([1, 0]) == b"\x04\x02\x00"
    assert header(258) == b"\x00\x00\x00\x01\x02"
    assert schema_id_of(header(258) + b"x") == 258
    for bad in (b"", b"\x00\x00", b'{"a":1}', b"\x00\xff\xff\xff\xff"):
        with pytest.raises(ValueError, match=r"wire format|no id of a schema"):
            schema_id_of(bad)
    for bad in (b"", b"\xff" * 9, b"\x01", b"\xfe\xff\xff\xff\x0f"):
        with pytest.raises(ValueError, match="message index"):
            read_message_indexes(bad, 0)


Answers = list[tuple[int, bytes]]


@pytest.fixture
def registry() -> Iterator[tuple[str, Answers, list[str]]]:
    answers: Answers = []
    asked: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            asked.append(f"{self.command} {self.path}")
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            status, body = answers.pop(0)
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        do_POST = do_GET

        def log_message(self, *_args: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}", answers, asked
        server.shutdown()
        thread.join()


def test_registry_faults_are_retried_and_responses_are_cached(
    registry: tuple[str, Answers, list[str]],
) -> None:
    url, answers, asked = registry
    answers += [(500, b""), (200, b"garbage"), (200, b'{"id":-1}'), (200, b'{"id":7}')]
    client = RegistryClient(url, retries=3, retry_backoff_ms=0)
    assert client.register("a/b", Schema('"string"', "AVRO")) == 7
    assert client.register("a/b", Schema('"string"', "AVRO")) == 7
    assert asked == ["POST /subjects/a%2Fb/versions"] * 4


def test_an_oversized_registry_response_is_refused(
    registry: tuple[str, Answers, list[str]],
) -> None:
    url, answers, _ = registry
    answers.append((200, json.dumps({"schema": "x" * 2_000}).encode()))
    with pytest.raises(RegistryUnavailable, match="longer than 1000"):
        RegistryClient(url, retries=0, max_response_bytes=1_000).schema(1)


def test_an_unknown_id_is_requested_once(registry: tuple[str, Answers, list[str]]) -> None:
    url, answers, asked = registry
    answers.append((404, b'{"error_code":40403,"message":"Schema not found"}'))
    client = RegistryClient(url)
    for _ in range(3):
        with pytest.raises(SchemaNotFound, match="Schema not found"):
            client.schema(9)
    assert len(asked) == 1


def test_a_registry_refusal_is_not_retried(registry: tuple[str, Answers, list[str]]) -> None:
    url, answers, asked = registry
    answers.append((409, b'{"error_code":409,"message":"incompatible"}'))
    with pytest.raises(RegistryError, match="incompatible"):
        RegistryClient(url).register("s", Schema("{}", "JSON"))
    assert len(asked) == 1


STRING = b'{"schema":"\\"string\\""}'


@pytest.mark.parametrize("body", [b"default backend - 404", b'{"error_code":404}'])
def test_a_404_of_a_proxy_is_tried_again(registry, body):
    url, answers, _ = registry
    answers += [(404, body), (200, STRING)]
    assert RegistryClient(url, retry_backoff_ms=0).schema(1).text == '"string"'


def test_contexts_headers_and_soft_deleted_references(registry):
    url, answers, asked = registry
    refers = {"schema": '"E"', "references": [{"name": "E", "subject": "e", "version": 1}]}
    used = {"schema": '{"type":"enum","name":"E","symbols":["A"]}', "id": 9, "version": 1}
    answers += [(200, STRING), (200, json.dumps(refers).encode()), (200, json.dumps(used).encode())]
    answers.append((200, STRING))
    avro = Avro(RegistryClient(url))
    assert avro.deserialize(header(1) + b"\x02a", HERE) == "a"
    assert avro.deserialize(header(1) + b"\x00", Context("other", "key")) == "A"
    in_header = Context("orders", "value", (("__value_schema_id", b"\x01" + SOME.bytes),))
    assert avro.deserialize(b"\x02b", in_header) == "b"
    assert asked == [
        "GET /schemas/ids/1?subject=orders-value",
        "GET /schemas/ids/1?subject=other-key",
        "GET /subjects/e/versions/1?deleted=true",
        f"GET /schemas/guids/{SOME}",
    ]


def test_a_schema_with_rules_is_refused(registry):
    url, answers, _ = registry
    rules = {"domainRules": [{"name": "pii", "type": "ENCRYPT", "mode": "WRITEREAD"}]}
    told = {"schema": '"string"', "id": 1, "version": 1, "ruleSet": rules}
    answers += [(200, json.dumps(told).encode())] * 5
    for options in ({"use_latest_version": True}, {"auto_register_schemas": False}, {}):
        with pytest.raises(RegistryError, match="ENCRYPT rule 'pii'"):
            Avro(RegistryClient(url), '"string"', **options).serialize("a", HERE)
    with pytest.raises(RegistryError, match="ENCRYPT rule 'pii'"):
        Avro(RegistryClient(url)).deserialize(header(1) + b"\x02a", HERE)
    lenient = Avro(RegistryClient(url, ignore_rules=["pii"]))
    assert lenient.deserialize(header(1) + b"\x02a", HERE) == "a"


def test_no_secret_appears_in_an_error(registry):
    url, answers, _ = registry
    secret = "hunter2"
    for bad in ("ftp://u:%s@h", "http://u:%s/x@h", "http://u:%s,x@h", "u:%s@h", "http://u:%s#@h"):
        with pytest.raises(ValueError, match="not the URL") as caught:
            RegistryClient(bad % secret)
        assert secret not in "".join(traceback.format_exception(caught.value))
    answers.append((401, b"wrong password hunter2"))
    with pytest.raises(RegistryError, match=r"wrong password \[hidden\]"):
        RegistryClient(url, basic_auth="u:hunter2").subjects()
