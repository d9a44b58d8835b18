"""Schemas and verdicts, against the libraries of Java's clients: Avro, Wire and Everit."""

import json
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import cache
from pathlib import Path
from random import Random
from typing import Any

import avro.schema
import pytest

from barnabas.registry import formats
from tests.interop import outside
from tests.interop.recording import Recording
from tests.registry import avro_pairs, json_pairs
from tests.registry.calls import Calls
from tests.registry.proto_files import proto_file
from tests.support.paths import REPOSITORY
from tests.support.sets import in_release

SEEDS = [1, *in_release(2, 3)]
pytestmark = [pytest.mark.interop, pytest.mark.parametrize("seed", SEEDS)]
SOURCE = Path(__file__).with_name("Parsers.java")
RECORDING = Recording("schema-parsers", SOURCE, REPOSITORY / "tests/interop/registry/pom.xml")
live = RECORDING.fixture()
Java = Callable[..., Any]


@pytest.fixture(scope="module")
def java() -> Iterator[Java]:
    """Asks Parsers.java, which starts at the first question that is not recorded."""
    with ExitStack() as stack:

        @cache
        def process() -> subprocess.Popen[bytes]:
            jars = outside.SCHEMA_PARSERS.need() / "libs"
            command = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{jars}/*", SOURCE]
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            return stack.enter_context(subprocess.Popen(command, **pipes))

        def ask(question: bytes) -> bytes:
            process().stdin.write(question + b"\n")
            process().stdin.flush()
            return process().stdout.readline()

        def request(*arguments: object) -> Any:
            question = json.dumps(arguments).encode()
            response = json.loads(RECORDING.answer(question, lambda: ask(question)))
            assert "error" not in response, f"{response['error']} in {arguments[1]!r}"
            return response["result"]

        yield request


def test_avro_passes_if_javas_checker_and_reader_both_do(java: Java, seed: int) -> None:
    passed = 0
    for pair in avro_pairs.pairs(seed, 1000):
        for sides in (pair, pair[::-1]):
            reader, writer = map(avro_pairs.parse, sides)
            assert java("AVRO", json.dumps(sides[0])) == reader.text
            is_compatible = all(java("resolve", reader.text, writer.text))
            assert bool(formats.compare(reader, writer)) != is_compatible, (
                f"{reader.text}\n{writer.text}"
            )
            passed += is_compatible
    assert 500 < passed < 1500


def served(call: Calls, subject: int, kind: str, text: str) -> str:
    return call(f"GET /schemas/ids/{call.register(str(subject), text, schemaType=kind)}")["schema"]


def is_found(call: Calls, subject: int, kind: str, text: str) -> bool:
    body = {"schema": text, "schemaType": kind}
    lines = (f"POST /subjects/{subject}?normalize={each}" for each in ("false", "true"))
    return all(call.send(each, body)[1].get("version") == 1 for each in lines)


@pytest.mark.filterwarnings("ignore::avro.errors.IgnoredLogicalType")
def test_avro_is_found_as_other_libraries_print_it(java: Java, call: Calls, seed: int) -> None:
    draw = Random(seed)
    for subject, (schema, other) in enumerate(avro_pairs.pairs(seed, 60)):
        text = avro_pairs.decorated(draw, schema)
        printed = java("AVRO", served(call, subject, "AVRO", text))
        generated = printed.replace('{"type":"map",', '{"avro.java.string":"String","type":"map",')
        for each in (printed, generated, str(avro.schema.parse(printed))):
            assert is_found(call, subject, "AVRO", each), f"{text}\n{each}"
        call.register(str(subject), printed)
        assert call(f"GET /subjects/{subject}/versions") == [1]
        assert not is_found(call, subject, "AVRO", json.dumps(other))


def test_protobuf_is_found_as_wire_and_protoc_print_it(java: Java, call: Calls, seed: int) -> None:
    draw = Random(seed)
    for subject in range(20):
        java("PROTOBUF", served(call, -1 - subject, "PROTOBUF", proto_file(draw, escapes=True)))
        text = proto_file(draw, escapes=False)  # Wire reads escapes, but does not print them
        printed = java("PROTOBUF", served(call, subject, "PROTOBUF", text))
        parsed = formats.parse(formats.SchemaSource("PROTOBUF", text))
        for each in (printed, java("PROTOBUF", parsed.normalized), parsed.self_contained()):
            assert is_found(call, subject, "PROTOBUF", each), " ".join(each.split())
        call.register(str(subject), parsed.self_contained(), schemaType="PROTOBUF")
        assert call(f"GET /subjects/{subject}/versions") == [1]
        assert not is_found(call, subject, "PROTOBUF", text.replace("f_1 ", "other "))


def test_everit_accepts_the_data_of_a_compatible_writer(java: Java, call: Calls, seed: int) -> None:
    draw, tried = Random(seed), 0
    for subject, sides in enumerate(json_pairs.pairs(draw, 7, 300)):
        reader, writer = (
            formats.parse(formats.SchemaSource("JSON", json.dumps(each))) for each in sides
        )
        if subject < 40:
            printed = java("JSON", served(call, subject, "JSON", reader.text))
            assert is_found(call, subject, "JSON", printed)
        if not formats.compare(reader, writer):
            values = [json_pairs.value(draw, sides[1]) for _ in range(30)]
            verdicts = zip(values, java("validate", writer.text, values), strict=True)
            valid = [value for value, fits in verdicts if fits]
            assert all(java("validate", reader.text, valid)), f"{reader.text}\n{writer.text}"
            tried += len(valid)
    assert tried > 1000
