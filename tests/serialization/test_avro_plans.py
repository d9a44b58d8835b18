"""Unless Java differs from fastavro, plans change neither values, bytes nor errors."""

import json
import re
from collections import Counter
from decimal import Decimal
from io import BytesIO

import fastavro
import pytest

from barnabas.connect.errors import DataError
from barnabas.records import kernels
from barnabas.serialization.avro_plans import reading_plan
from barnabas.serialization.avro_schema import AvroSchema
from barnabas.serialization.wire import varint
from tests.serialization import avro_cases
from tests.serialization.avro_cases import CONTEXT, HEAD, UNBOUNDED, Case, converter_for, serde_for


@pytest.fixture(autouse=True)
def planned(monkeypatch):
    """Use plans even if the kernel is not compiled."""
    monkeypatch.setattr(kernels, "COMPILED", True)


def record(name, *fields):
    keys = ("name", "type", "default")
    return {
        "type": "record",
        "name": name,
        "fields": [dict(zip(keys, f, strict=False)) for f in fields],
    }


def is_fastavros_fault(planned):
    """fastavro accepts some damage, or finds it later."""
    return " damaged " in planned and bool(re.search(r"-> \w+Error", planned))


@pytest.mark.slow
@pytest.mark.parametrize("count", [120, pytest.param(1_000, marks=pytest.mark.release)])
def test_generated_schemas_give_the_same_with_plans_as_with_fastavro(count, monkeypatch):
    lines = [line for seed in range(count) for line in avro_cases.outcomes(seed)]
    monkeypatch.setattr(kernels, "COMPILED", False)
    plain = [line for seed in range(count) for line in avro_cases.outcomes(seed)]
    pairs = [(old, new) for old, new in zip(plain, lines, strict=True) if old != new]
    assert [pair for pair in pairs if not is_fastavros_fault(pair[1])] == []
    assert len(pairs) < len(lines) / 100
    kinds = Counter(
        (line.split()[1], bool(re.search(r"-> (\w+Error|Mis)", line))) for line in lines
    )
    assert len(kinds) == 8, "each of the four calls both succeeds and fails"
    assert min(kinds.values()) > 3 * count


def test_valid_values_agree_with_fastavro_and_never_need_it(monkeypatch):
    read, write = fastavro.schemaless_reader, fastavro.schemaless_writer
    monkeypatch.delattr(fastavro, "schemaless_reader")
    monkeypatch.delattr(fastavro, "schemaless_writer")
    for seed in filter(lambda seed: seed % 8, range(80)):
        case = Case(seed)
        serde, schema = serde_for(case.schema), AvroSchema(json.dumps(case.schema))
        data = serde.serialize(case.value(), CONTEXT)
        theirs = read(BytesIO(data[5:]), schema.wrapped, None)
        assert repr(serde.deserialize(data, CONTEXT)) == repr(theirs["value"])
        narrow = reading_plan(schema, fields={"f0"}).read(data, 5)
        assert repr(narrow) == repr({"f0": theirs["value"]["f0"]})
        write(out := BytesIO(), schema.wrapped, theirs)
        again = read(BytesIO(out.getvalue()), schema.wrapped, None)["value"]
        assert repr(serde.deserialize(HEAD + out.getvalue(), CONTEXT)) == repr(again)


def test_a_change_event_passes_connect_without_fastavro(monkeypatch):
    monkeypatch.delattr(fastavro, "schemaless_reader")
    monkeypatch.delattr(fastavro, "schemaless_writer")
    kinds = {name: avro_cases.LOGICAL[name] for name in ("date", "timestamp-millis", "decimal")}
    columns = [
        (name[:4], {"type": stored, "logicalType": name, "precision": 9, "scale": 2})
        for name, (stored, _) in kinds.items()
    ]
    row = record("Row", *columns)
    converter = converter_for(record("E", ("before", ["null", row]), ("after", ["null", "Row"])))
    event = {"before": None, "after": {name[:4]: values[1] for name, (_, values) in kinds.items()}}
    assert converter.decode("t", converter.encode("t", None, event))[1] == event


def test_blocks_with_their_size_are_read():
    plan = reading_plan(AvroSchema('{"type": "array", "items": "int"}'))
    assert plan.read(bytes([3, 4, 2, 4, 2, 6, 0]), 0) == [1, 2, 3]


@pytest.mark.parametrize("compiled", [True, False])
def test_a_default_that_is_a_record_in_a_union_is_kept(compiled, monkeypatch):
    monkeypatch.setattr(kernels, "COMPILED", compiled)
    reader = record("R", ("price", [record("Price", ("cents", "int", 0)), "null"], {"cents": 5}))
    serde = serde_for(record("R"), reader)
    serde.deserialize(HEAD, CONTEXT)["price"].clear()
    assert serde.deserialize(HEAD, CONTEXT) == {"price": {"cents": 5}}


def test_a_logical_type_that_a_program_registers_is_used(monkeypatch):
    monkeypatch.setitem(fastavro.read.LOGICAL_READERS, "string-loud", lambda v, *_: v + "!")
    monkeypatch.setitem(fastavro.write.LOGICAL_WRITERS, "string-loud", lambda v, *_: v.upper())
    serde = serde_for({"type": "string", "logicalType": "loud"})
    assert serde.deserialize(serde.serialize("tea", CONTEXT), CONTEXT) == "TEA!"


@pytest.mark.parametrize("schema", UNBOUNDED[:2])
@pytest.mark.parametrize("blocks", [[2**60], [30, 2**63 - 1], [10, 999_991]])
def test_a_huge_array_without_bytes_is_refused(schema, blocks):
    data = HEAD + b"".join(map(varint, blocks))
    assert len(serde_for(schema).deserialize(HEAD + varint(1000) + b"\0", CONTEXT)) == 1000
    with pytest.raises(ValueError, match="take no bytes"):
        serde_for(schema).deserialize(data, CONTEXT)
    with pytest.raises(DataError):
        converter_for(schema).decode("t", data)


@pytest.mark.skipif(not kernels.COMPILED, reason="only the compiled kernel limits the depth")
@pytest.mark.parametrize("schema", UNBOUNDED[2:])
def test_a_value_too_deep_for_the_stack_is_refused(schema):
    with pytest.raises(ValueError, match="nested more than"):
        serde_for(schema).deserialize(HEAD + b"\2" * 200_000 + b"\0", CONTEXT)


@pytest.mark.parametrize("compiled", [True, False])
@pytest.mark.parametrize(
    ("written", "wanted", "value"),
    [
        ("timestamp-millis", "timestamp-micros", avro_cases.NOON),
        ("timestamp-micros", "timestamp-millis", avro_cases.NOON.replace(microsecond=1)),
        ("decimal", "decimal", Decimal("12.34")),
    ],
)
def test_a_change_of_unit_or_scale_changes_no_value(written, wanted, value, compiled, monkeypatch):
    monkeypatch.setattr(kernels, "COMPILED", compiled)
    writer, reader = (
        {"type": avro_cases.LOGICAL[name][0], "logicalType": name, "precision": 4, "scale": scale}
        for name, scale in ((written, 2), (wanted, 4))
    )
    data = serde_for(writer).serialize(value, CONTEXT)
    assert serde_for(writer, reader).deserialize(data, CONTEXT) == value
