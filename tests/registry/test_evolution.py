"""Data written with an old schema can be read with each new one that the registry accepts."""

import io
import json
import random
from typing import Any

import fastavro
import pytest
from google.protobuf.message_factory import GetMessageClass

from barnabas.registry import formats
from tests.registry import avro_pairs
from tests.support.sets import in_release

SCALARS = ("int32", "int64", "uint32", "sint32", "sint64", "fixed32", "sfixed32", "string", "bytes")

pytestmark = pytest.mark.parametrize("seed", [1, *in_release(2, 3, 4)])


def test_an_accepted_avro_schema_reads_old_data(seed: int) -> None:
    draw, accepted = random.Random(seed), 0
    for old, new in avro_pairs.pairs(seed, 150):
        writer, reader = avro_pairs.parse(old), avro_pairs.parse(new)
        if formats.compare(reader, writer):
            continue
        accepted += 1
        written, read = json.loads(writer.text), json.loads(reader.text)
        for _ in range(3):
            data = io.BytesIO()
            fastavro.schemaless_writer(data, written, avro_pairs.value(draw, writer.schema))
            fastavro.schemaless_reader(io.BytesIO(data.getvalue()), written, read)
    assert 20 < accepted < 140


def _field(draw: random.Random) -> tuple[str, str]:
    return draw.choice(["", "", "optional", "repeated", "one", "two"]), draw.choice(SCALARS)


def _proto(fields: dict[int, tuple[str, str]]) -> Any:
    lines: dict[str, str] = {}
    for number, (label, kind) in fields.items():
        group = label if label in ("one", "two") else ""
        lines[group] = (
            f"{lines.get(group, '')} {'' if group else label} {kind} f{number} = {number};"
        )
    body = "".join(f" oneof {name} {{{text} }}" if name else text for name, text in lines.items())
    return formats.parse(
        formats.SchemaSource("PROTOBUF", f'syntax = "proto3"; message M {{{body} }}')
    )


def _numbers(message: Any) -> dict[int, object]:
    """Each field's last value, with text as bytes."""
    last = {f.number: v[-1] if hasattr(v, "append") else v for f, v in message.ListFields()}
    return {n: v.encode() if isinstance(v, str) else v for n, v in last.items()}


@pytest.mark.slow
def test_an_accepted_protobuf_schema_reads_old_data(seed: int) -> None:
    draw, verdicts = random.Random(seed), []
    for _ in range(8):
        old = {number: _field(draw) for number in (1, 2, 3, 4)}
        writer = _proto(old)
        message = GetMessageClass(writer.pool.FindMessageTypeByName("M"))()
        for number, (label, kind) in old.items():
            item = {"string": "s", "bytes": b"b"}.get(kind, number)
            message.MergeFrom(
                type(message)(**{f"f{number}": [item] if label == "repeated" else item})
            )
        for _ in range(10):
            number, drawn = draw.randint(1, 5), _field(draw)
            before = old.get(number, drawn)
            new = old | {number: draw.choice([(drawn[0], before[1]), (before[0], drawn[1])])}
            reader = _proto(new)
            verdicts.append(not formats.compare(reader, writer))
            if verdicts[-1]:
                kind = GetMessageClass(reader.pool.FindMessageTypeByName("M"))
                read = kind.FromString(message.SerializeToString())
                assert _numbers(read) == _numbers(message), (writer.text, reader.text)
    assert set(verdicts) == {True, False}
