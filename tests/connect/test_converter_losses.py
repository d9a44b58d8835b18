"""A converter reads all of a record, or refuses it."""

import pytest

from barnabas.connect import DataError, Record, Schema
from barnabas.connect.config import parsed
from barnabas.connect.converters.json_ import JsonConverter
from barnabas.connect.converters.simple import StringConverter
from barnabas.connect.plugins import Plugins
from barnabas.connect.runtime.connector_config import load
from barnabas.connect.runtime.worker_config import WorkerConfig
from tests.serialization.registry import unchecked_registry

STRUCT = '{"type":"struct","fields":[{"field":"a","type":"double"}]}'


def decoded(kind, data, config=None):
    return kind(parsed(kind.settings, config or {})).decode_many("t", [data])[1][0]


def enveloped(payload):
    return f'{{"schema":{STRUCT},"payload":{payload}}}'.encode()


@pytest.mark.parametrize("payload", ['{"a":1,"b":2}', '{"a":1e999}', '{"a":9007199254740993}'])
def test_json_that_its_schema_cannot_hold_is_refused(payload):
    with pytest.raises(DataError):
        decoded(JsonConverter, enveloped(payload))


@pytest.mark.parametrize("number", [0, 2**63, 12345678901234567000])
def test_a_whole_number_that_stands_for_a_double_is_read(number):
    assert decoded(JsonConverter, enveloped(f'{{"a":{number}}}')) == {"a": float(number)}


def test_a_configured_schema_selects_fields():
    assert decoded(JsonConverter, b'{"a":1,"b":2}', {"schema.content": STRUCT}) == {"a": 1.0}


@pytest.mark.parametrize("written", ["utf-16", "utf-16-be"])
def test_utf16_without_a_mark_is_big_endian(written):
    assert decoded(StringConverter, "ab".encode(written), {"converter.encoding": "UTF-16"}) == "ab"


@pytest.mark.parametrize("name", ["JsonConverter", "AvroConverter", "JsonSchemaConverter"])
@pytest.mark.parametrize(("asked", "null"), [({}, None), ({"output.form": "java"}, 7)])
def test_a_null_gets_its_default_only_if_that_is_asked_for(name, asked, null):
    optional, required = (Schema("int32", optional=each, default=7) for each in (True, False))
    schema = Schema.struct({"null": optional, "absent": optional, "required": required}, name="R")
    # The JSON Schema of a required field does not say that it is required.
    value = {"null": None} if name == "JsonSchemaConverter" else {"null": None, "required": None}
    expected = {"null": null, "absent": 7, "required": 7}
    config = {"name": "c", "connector.class": "FileStreamSource", "topic": "t", **asked}
    config |= {"transforms": "f", "transforms.f.type": "Flatten$Value", "value.converter": name}
    with unchecked_registry() as registry:
        config["value.converter.schema.registry.url"] = registry.url
        spec = load(config, WorkerConfig({}), Plugins())
        converter = spec.converters["value"]
        assert converter.decode("t", converter.encode("t", schema, value))[1] == expected
        assert spec.steps[0].transform(Record("t", value, None, schema)).value == expected
        outer = Schema.struct({"r": schema.as_optional()}, name="O")
        flat = spec.steps[0].transform(Record("o", {"r": None}, None, outer))
        data = converter.encode("t", flat.value_schema, flat.value) if "JsonC" in name else None
        assert data is None or converter.decode("t", data)[1]["r.absent"] == null
