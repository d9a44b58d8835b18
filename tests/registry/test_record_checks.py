"""The checks of records, without a broker."""

import io
import json
import random

import fastavro
import pytest

from barnabas.records.builder import build_batch
from barnabas.registry.validation import avro_data
from barnabas.registry.validation.batches import (
    CheckedBatch,
    Inspection,
    Verdict,
    all_accepted,
    schema_ids,
)
from barnabas.serialization import header
from tests.registry import avro_pairs

GOOD = (header(1), header(256), b"\x01" + bytes(range(16)))
BAD = (b"", b"\x00", header(1)[:4], header(2), header(257), GOOD[2][:16], b"\x01" + bytes(16))


def test_the_quick_check_agrees_with_the_inspection() -> None:
    draw, results = random.Random(1), []
    for _ in range(150):
        part = draw.choice(["key", "value"])
        name = f"__{part}_schema_id"
        headers = draw.choice([[()], [(), (("a", b"b"),), ((name, GOOD[2]),), ((name, None),)]])
        items = [None, *GOOD, GOOD[0] + bytes(200)]
        rows = [(draw.choice(items), draw.choice(headers)) for _ in range(draw.choice([2, 210]))]
        odd = [(draw.choice(BAD), draw.choice(headers)), (GOOD[0], ((name, draw.choice(BAD)),))]
        rows[draw.choice([0, 1, -1])] = draw.choice([*odd, rows[0]])
        pairs = [((item, b"x") if part == "key" else (b"x", item), more) for item, more in rows]
        batch = CheckedBatch(build_batch([(*pair, 0, more) for pair, more in pairs]), 1 << 20)
        ids = schema_ids(batch, [part])
        verdicts = {each: Verdict(None if each[1] in GOOD else "is bad") for each in ids}
        results.append(not any(each.errors for each in Inspection(batch, [part], verdicts)()))
        assert all_accepted(batch, {part: GOOD}) == results[-1]
    assert 30 < sum(results) < 120


def test_avro_that_passes_is_read_whole_by_another_library() -> None:
    draw, refused = random.Random(1), 0
    for schema, _ in avro_pairs.pairs(1, 60):
        parsed = avro_pairs.parse(schema)
        skip, plain = avro_data.compile_schema(parsed.schema, {}), json.loads(parsed.text)
        written = io.BytesIO()
        fastavro.schemaless_writer(written, plain, avro_pairs.value(draw, parsed.schema))
        avro_data.check(skip, written.getvalue())
        for _ in range(10):
            data, at = bytearray(written.getvalue()), draw.randint(0, written.tell())
            data[at : at + draw.randrange(2)] = draw.randbytes(draw.randrange(2))
            try:
                avro_data.check(skip, bytes(data))
            except ValueError:
                refused += 1
                continue
            stream = io.BytesIO(data)
            fastavro.schemaless_reader(stream, plain)
            assert stream.tell() == len(data)
    assert refused > 100


@pytest.mark.parametrize(
    ("schema", "data", "reason"),
    [
        (["null", "int"], "0100", "union index -1"),
        ("int", "8080808010", "out of range"),
        ("long", "ff" * 10 + "01", "64 bits"),
        ("boolean", "02", "no boolean"),
        ("string", "02ff", "UTF-8"),
        ("bytes", "01", "needs -1 bytes"),
        ({"type": "array", "items": "null"}, "feffffffff0f00", "empty items"),
        ({"type": "array", "items": "int"}, "01040200", "claims to have 2"),
        ("null", "00", "1 bytes follow"),
    ],
)
def test_malformed_avro(schema: object, data: str, reason: str) -> None:
    skip = avro_data.compile_schema(avro_pairs.parse(schema).schema, {})
    with pytest.raises(ValueError, match=reason):
        avro_data.check(skip, bytes.fromhex(data))
