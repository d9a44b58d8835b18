"""The same records through each converter, transform and predicate, ours and Java's."""

import base64
import json
import subprocess
from pathlib import Path

import pytest

from barnabas.connect import DataError, Record
from barnabas.connect.config import parsed
from barnabas.connect.plugins import Plugins
from tests.interop import outside
from tests.interop.kafka import java_command
from tests.interop.recording import Recording
from tests.support.paths import REPOSITORY

pytestmark = pytest.mark.interop
ORACLE = Path(__file__).with_name("Oracle.java")
RECORDING = Recording("connect-plugins", ORACLE, REPOSITORY / "tests/interop/connect/pom.xml")
live = RECORDING.fixture()

KAFKA = "org.apache.kafka.connect"
PLUGINS = Plugins()


def plugin(name, /, **config):
    settings = {key.replace("_", "."): str(value) for key, value in config.items()}
    return {"class": PLUGINS.find(name).name, "config": settings}


ENVELOPE, BARE = plugin("JsonConverter"), plugin("JsonConverter", schemas_enable="false")
STRING, BYTES = plugin("StringConverter"), plugin("ByteArrayConverter")


def field(name, kind, optional=False, **more):
    return {"type": kind, "optional": optional, **more, "field": name}


def struct(fields, **more):
    return {"type": "struct", "fields": fields, "optional": False, **more}


def typed(name, kind, simple, **more):
    return {"type": kind, "name": f"{KAFKA}.data.{simple}", "version": 1, **more, "field": name}


INNER = struct([field("city", "string"), field("zip", "int32", True)], name="Place")
ROW = {
    "schema": struct(
        [
            field("id", "int64"),
            field("small", "int8"),
            field("name", "string", doc="Who."),
            field("note", "string", True, default="none"),
            field("gone", "string", True),
            field("ratio", "float"),
            field("weight", "double"),
            field("ok", "boolean"),
            field("digits", "string"),
            field("day_text", "string"),
            typed("price", "bytes", "Decimal", parameters={"scale": "2"}),
            typed("day", "int32", "Date"),
            typed("clock", "int32", "Time"),
            typed("at", "int64", "Timestamp"),
            field("tags", "array", items={"type": "string"}),
            INNER | {"field": "place", "optional": True},
        ],
        name="shop.Row",
        version=2,
    ),
    "payload": {
        "id": 1700000000123,
        "small": -7,
        "name": 'Zoë "Z"\n😀',
        "note": None,
        "gone": None,
        "ratio": 0.1,
        "weight": 12345678.9,
        "ok": True,
        "digits": "0042",
        "day_text": "2024-02-29T13:05:09.007+02:00",
        "price": "/y4=",
        "day": 19782,
        "clock": 47109007,
        "at": 1709211909007,
        "tags": ["a", "b"],
        "place": {"city": "Oslo", "zip": None},
    },
}
MAPS = {
    "schema": struct(
        [
            field("names", "map", keys={"type": "string"}, values={"type": "bytes"}),
            field("pairs", "map", keys={"type": "int32"}, values={"type": "boolean"}),
        ]
    ),
    "payload": {"names": {"a": "AAEC"}, "pairs": [[1, True]]},
}
BOTH = [
    ("Cast", {"spec": "id:string,small:float64,digits:int32,ok:int8,weight:int64,gone:int8"}),
    ("Cast", {"spec": "weight:string,ratio:string,ok:string,small:boolean,digits:float32"}),
    ("Cast", {"spec": "price:string,day:string,at:int64,clock:string,note:string"}),
    ("Cast", {"spec": "name:int32"}),
    ("Cast", {"spec": "tags:string"}),
    ("ExtractField", {"field": "place"}),
    ("ExtractField", {"field": "note"}),
    ("ExtractField", {"field": "missing"}),
    ("ExtractField", {"field": "place.`city`", "field_syntax_version": "V2"}),
    ("HoistField", {"field": "line"}),
    ("Flatten", {}),
    ("Flatten", {"delimiter": "_"}),
    ("InsertField", {"topic_field": "t!", "partition_field": "p?", "offset_field": "o"}),
    ("InsertField", {"timestamp_field": "ts", "static_field": "s", "static_value": "v"}),
    ("MaskField", {"fields": "id,name,gone,ok,weight,tags,at,missing"}),
    ("MaskField", {"fields": "name,small", "replacement": "5"}),
    ("MaskField", {"fields": "ok", "replacement": "5"}),
    ("ReplaceField", {"exclude": "tags,place", "renames": "id:key,name:who"}),
    ("ReplaceField", {"include": "id,note", "replace_null_with_default": "false"}),
    ("SetSchemaMetadata", {"schema_name": "other", "schema_version": "9"}),
    ("HeaderFrom", {"fields": "id,name,ok", "headers": "a,b,c", "operation": "move"}),
    ("HeaderFrom", {"fields": "weight,tags,at,price", "headers": "a,b,c,d", "operation": "copy"}),
    *(
        ("TimestampConverter", {"field": "id", "target_type": "string", "format": pattern})
        for pattern in (
            "yyyy-MM-dd'T'HH:mm:ss.SSSXXX",
            "EEE, d MMM yy h:mm a Z",
            "EEEE MMMM D k K u 'o''clock' z YYYY-ww",
        )
    ),
    ("TimestampConverter", {"field": "id", "target_type": "unix", "unix_precision": "seconds"}),
    (
        "TimestampConverter",
        {
            "field": "at",
            "target_type": "unix",
            "unix_precision": "nanoseconds",
            "cut_to": "milliseconds",
        },
    ),
    ("TimestampConverter", {"field": "name", "target_type": "unix", "format": "yyyy"}),
    (
        "TimestampConverter",
        {"field": "day_text", "target_type": "unix", "format": "yyyy-MM-dd'T'HH:mm:ss.SSSXXX"},
    ),
]
WITH_SCHEMA = [
    ("TimestampConverter", {"field": name, "target_type": target})
    for name in ("id", "at", "day")
    for target in ("Date", "Time", "Timestamp")
]
WHOLE = [
    ("ValueToKey", {"fields": "id,note"}),
    ("ValueToKey", {"fields": "missing"}),
    ("InsertHeader", {"header": "h", "value_literal": "text"}),
    ("InsertHeader", {"header": "h", "value_literal": "17"}),
    ("DropHeaders", {"headers": "one"}),
    ("Filter", {}),
    ("RegexRouter", {"regex": r"(\w+)\.(?<t>\w+)", "replacement": "${t}_$1"}),
    ("RegexRouter", {"regex": "shop", "replacement": "other"}),
    ("TimestampRouter", {}),
    ("TimestampRouter", {"topic_format": "${timestamp}.${topic}", "timestamp_format": "yyyy-MM"}),
    ("TopicNameMatches", {"pattern": r"shop\..*"}),
    ("TopicNameMatches", {"pattern": "shop"}),
    ("HasHeaderKey", {"name": "one"}),
    ("HasHeaderKey", {"name": "three"}),
    ("RecordIsTombstone", {}),
]


def change_event(op, before, after):
    row = struct([field("id", "int32"), field("v", "string", True)], name="s.Value", optional=True)
    source = struct([field("table", "string"), field("lsn", "int64", True)], name="s.Source")
    fields = [row | {"field": "before"}, row | {"field": "after"}, source | {"field": "source"}]
    fields += [field("op", "string"), field("ts_ms", "int64", True)]
    payload = {"before": before, "after": after, "source": {"table": "t", "lsn": 9}}
    return {
        "schema": struct(fields, name="s.Envelope"),
        "payload": payload | {"op": op, "ts_ms": 5},
    }


def case(value, reading=ENVELOPE, writing=None, step=None, key=None):
    def text(data):
        data = data if data is None or isinstance(data, bytes) else json.dumps(data).encode()
        return None if data is None else base64.b64encode(data).decode()

    headers = [[name, text(data)] for name, data in (("one", b"1"), ("two", b"some text"))]
    record = {"topic": "shop.rows", "key": text(key), "value": text(value), "headers": headers}
    return {"in": reading, "out": writing or reading, "plugin": step, **record}


def transform_cases():
    for reading, row in ((ENVELOPE, ROW), (BARE, ROW["payload"])):
        for name, config in BOTH + (WITH_SCHEMA if reading is ENVELOPE else []):
            yield case(row, reading, step=plugin(f"{name}$Value", **config))
            yield case(None, reading, step=plugin(f"{name}$Value", **config))
            yield case(None, reading, step=plugin(f"{name}$Key", **config), key=row)
        for name, config in WHOLE:
            yield case(row, reading, step=plugin(name, **config))
            yield case(None, reading, step=plugin(name, **config))
    for spec in ("string", "float32", "boolean", "int64"):
        yield case(
            {"schema": {"type": "int32"}, "payload": 7}, step=plugin("Cast$Value", spec=spec)
        )
    row = {"id": 1, "v": "x"}
    events = [change_event("c", None, row), change_event("u", row, row | {"v": "y"}), None]
    for event in [*events, change_event("d", row, None), change_event("t", None, None), ROW]:
        for mode in (
            "drop",
            "tombstone",
            "rewrite",
            "rewrite-with-tombstone",
            "delete-to-tombstone",
        ):
            for more in ({}, {"add_fields": "op,table,source.lsn,ts_ms:at", "add_headers": "op"}):
                step = plugin("ExtractNewRecordState", delete_tombstone_handling_mode=mode, **more)
                yield case(event, step=step)


def outbox_event(op, payload):
    names = ("id", "aggregatetype", "aggregateid", "payload", "type")
    columns = [*(field(name, "string", True) for name in names), field("at", "int64", True)]
    event = change_event(op, None, None)
    event["payload"]["after"] = dict(zip(names, ("e", "order", "7", payload, "Paid"), strict=True))
    event["payload"]["after"]["at"] = 1700000000
    for each in event["schema"]["fields"][:2]:
        each["fields"] = columns
    return event


def router_cases():
    key = {"schema": struct([field("id", "int32")], name="s.Key"), "payload": {"id": 1}}
    payloads = ('{"a": 1, "b": {"c": [1.5], "d": null}, "e": 5000000000, "f": "x"}', None)
    for config in (
        {},
        {"table_expand_json_payload": "true"},
        {"table_fields_additional_placement": "type:header:kind,at:envelope"},
        {"route_by_field": "type", "route_topic_replacement": "to.${routedByValue}"},
        {"route_tombstone_on_empty_payload": "true", "table_field_event_key": "at"},
    ):
        step = plugin("EventRouter", **config)
        for event in (None, ROW, *(outbox_event(op, p) for op in "crud" for p in payloads)):
            yield case(event, step=step, key=key)
    for config in (
        {},
        {"topic_regex": "(other)"},
        {"key_enforce_uniqueness": "false"},
        {
            "key_field_name": "shard",
            "key_field_regex": r"shop\.(.*)",
            "key_field_replacement": "$1",
        },
    ):
        route = {"topic_regex": r"(.*)\.rows", "topic_replacement": "$1.all", **config}
        for event in (None, change_event("c", None, {"id": 1, "v": "x"})):
            yield case(event, step=plugin("ByLogicalTableRouter", **route), key=key)


def converter_cases():
    numeric = plugin("JsonConverter", decimal_format="NUMERIC")
    kept = plugin("JsonConverter", replace_null_with_default="false")
    for writing in (ENVELOPE, BARE, numeric, kept, BYTES):
        for value in (ROW, MAPS, None, {"schema": None, "payload": {"a": [1, 2.5, None]}}):
            yield case(value, kept, writing)
    for value in (ROW["payload"], b"{", b"", {"schema": ROW["schema"], "payload": {}}):
        yield case(value)
    yield case(ROW["payload"], plugin("JsonConverter", schema_content=json.dumps(ROW["schema"])))
    yield case({"schema": INNER, "payload": {"city": "Oslo", "zip": 1}}, ENVELOPE, STRING)
    yield case({"a": [1, 1e10, True, None]}, BARE, STRING)
    sizes = {"Boolean": 1, "Short": 2, "Integer": 4, "Long": 8, "Float": 4, "Double": 8}
    for name in ("String", "ByteArray", *sizes):
        converter = plugin(f"{name}Converter")
        data = b"\x01" if name == "Boolean" else b"?#abcdef"[: sizes.get(name, 8)]
        for value in (data, None, b"abc"):
            yield case(value, converter)
            yield case(value, converter, ENVELOPE)


def make(spec, *arguments):
    cls = PLUGINS.find(spec["class"]).load()
    return cls(
        parsed([each.in_form("barnabas", lossy=True) for each in cls.settings], spec["config"]),
        *arguments,
    )


def ours(given):
    reading, writing, headers = make(given["in"]), make(given["out"]), make(plugin("SimpleHeader"))

    def read(converter, text):
        return (None, None) if text is None else converter.decode("t", base64.b64decode(text))

    def written(converter, schema, value):
        data = converter.encode("t", schema, value)
        return None if data is None else base64.b64encode(data).decode()

    record = Record(given["topic"], None, partition=3, offset=42, timestamp=1700000000123)
    record.key_schema, record.key = read(reading, given["key"])
    record.value_schema, record.value = read(reading, given["value"])
    record.headers = [(name, read(headers, data)[1]) for name, data in given["headers"]]
    if given["plugin"]:
        record = make(given["plugin"])(record)
    if not isinstance(record, Record):
        return {"dropped": True} if record is None else {"holds": record}
    return {
        "topic": record.topic,
        "key": written(writing, record.key_schema, record.key),
        "value": written(writing, record.value_schema, record.value),
        "headers": [[name, written(headers, None, value)] for name, value in record.headers],
    }


def comparable(given, result):
    """JSON is compared as values: Java's maps have no order, and it spells 1e10 as 1.0E10."""
    if "error" in result:
        return "error"
    result = dict(result)
    for part in ("key", "value"):
        if result.get(part) is not None:
            data = base64.b64decode(result[part])
            result[part] = json.loads(data) if "Json" in given["out"]["class"] else data
            if isinstance(result[part], dict) and _null_loses_its_schema(given, result[part]):
                result[part] = None
    return result


def _null_loses_its_schema(given, envelope):
    """A deliberate difference: these nulls are real tombstones here, and envelopes in Java."""
    unwraps = "debezium" in (given["plugin"] or {}).get("class", "")
    return envelope.get("payload", 0) is None and (unwraps or "Json" not in given["in"]["class"])


def ask_oracle(java, question):
    command = java_command(str(ORACLE), log_level="off")
    command[command.index("-cp") + 1] = f"{java}/libs/*:{outside.JAVA_CONNECTORS.need()}/libs/*"
    command = [part for part in command if "SharedArchive" not in part]
    done = subprocess.run(command, input=question, capture_output=True, timeout=240)
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout


def test_every_plugin_gives_what_javas_gives(java):
    cases = [*converter_cases(), *transform_cases(), *router_cases()]
    used = {each[part]["class"] for each in cases for part in ("in", "plugin") if each[part]}
    theirs = {p.name for p in PLUGINS.all if p.kind not in ("source", "sink")}
    assert [name for name in theirs - used if KAFKA in name] == [plugin("SimpleHeader")["class"]]
    question = json.dumps(cases).encode()
    differences = []
    results = json.loads(RECORDING.answer(question, lambda: ask_oracle(java, question)))
    for given, expected in zip(cases, results, strict=True):
        try:
            got = ours(given)
        except DataError as error:
            got = {"error": str(error)}
        if comparable(given, got) != comparable(given, expected):
            shown = [each.get("error") or comparable(given, each) for each in (expected, got)]
            differences.append((given["plugin"] or (given["in"], given["out"]), *shown))
    assert sum("error" not in each for each in results) > 300
    assert not differences, "\n\n".join("\n".join(map(str, each)) for each in differences)
