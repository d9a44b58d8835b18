"""Topics of generated Avro, Protobuf and JSON, and queries of them."""

import io
import json
import math
from base64 import b64decode
from importlib import import_module
from itertools import count

import fastavro
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory

from barnabas.serialization import Schema, header
from barnabas.sync import Producer

QUERIES = (
    "select a::text, typeof(a) from {} order by _offset",
    "select b::text, typeof(b), c::text from {} order by _offset",
    "select columns('^[^_]|^_[^t]|_ti')::text, typeof(columns('^[^_]')) from {} order by _offset",
    "select try_cast(_value as json)->'a', length(_value) from {} order by _offset",
)
# The last value of each type is rare, because it may change the type of a column.
AVRO = [
    ("long", [0, -7, 2**62]),
    ("string", ["", 'Hà "Nội"\n', "007"]),
    ("double", [2.0, 0.1, math.nan]),
    ("float", [0.1, 3e20, -math.inf]),
    ("bytes", [b"", b"\xff"]),
    (["string", "long", "double"], [1, 0.5, math.nan]),
    (["boolean", {"type": "int", "logicalType": "date"}], [3, True]),
    ({"type": "long", "logicalType": "timestamp-millis"}, [1, 1_767_225_600_000, 2**60]),
    ({"type": "long", "logicalType": "timestamp-nanos"}, [0, -1000, 1]),
    (
        {"type": "bytes", "logicalType": "decimal", "precision": 50, "scale": 2},
        [b"\xfe", b"1" * 8, b"1" * 12],
    ),
    (
        {"type": "long", "connect.name": "io.debezium.time.MicroTimestamp"},
        [0, -1000, 2**58, 2**63 - 1],
    ),
    ({"type": "long", "connect.name": "io.debezium.time.MicroTime"}, [1, 86_400 * 10**6, -1]),
    ({"type": "int", "connect.name": "io.debezium.time.Date"}, [0, -800_000, 2**31 - 1]),
]
PROTOBUF = [
    ("int64", [0, -7, 2**62]),
    ("uint64", [0, 1, 2**64 - 1]),
    ("string", ["", "Hà Nội", "007"]),
    ("double", [0.0, 0.1, "NaN"]),
    ("float", [0.1, 3e20, "-Infinity"]),
    ("bytes", ["", "/w==", "AA=="]),
    ("Kind", ["NEW", "OLD", 7]),
    ("Tree", [{}, {"n": 1, "below": {"yes": True, "below": {}}}, {"n": 0}]),
    (
        "google.protobuf.Timestamp",
        ["0001-01-01T00:00:00Z", "2026-01-01T00:00:00.250Z", "2026-01-01T00:00:00.000000001Z"],
    ),
    ("google.protobuf.Duration", ["1.5s", "0s"]),
    ("google.protobuf.Int64Value", [0, 5, 2**62]),
    ("google.protobuf.Struct", [{"x": [1, "y"]}, {}]),
]
IMPORTS = "".join(
    f'import "google/protobuf/{n}.proto";' for n in ("timestamp", "duration", "wrappers", "struct")
)
TYPES = "enum Kind { NEW = 0; OLD = 1; } message Tree { oneof o { int64 n = 2; bool yes = 3; } Tree below = 1; }"
_names = count()


def _one_of(draw, values):
    return lambda: values[-1] if draw.random() < 0.01 else draw.choice(values[:-1])


def _record(fields):
    listed = [{"name": name, "type": kind} for name, (kind, _) in fields.items()]
    schema = {"type": "record", "name": f"R{next(_names)}", "fields": listed}
    return schema, lambda: {name: make() for name, (_, make) in fields.items()}


def _avro_type(draw, depth=0):
    if depth == 3 or draw.random() < 0.5:
        kind, values = draw.choice(AVRO)
        return kind, _one_of(draw, values)
    kind, make = _avro_type(draw, depth + 1)
    return draw.choice(
        [
            _record({"x": (kind, make), "y": _avro_type(draw, depth + 1)}),
            ({"type": "array", "items": kind}, lambda: [make() for _ in range(draw.randrange(3))]),
            ({"type": "map", "values": kind}, lambda: {"k": make()}),
            (kind, make)
            if isinstance(kind, list)
            else (["null", kind], lambda: draw.choice([None, make()])),
        ]
    )


def avro_writers(draw, registry):
    """Two versions of a schema. Each function returns the framing and the content of a new value."""

    def writer(fields):
        schema, make = _record(fields)
        head = header(registry.register("any", Schema(json.dumps(schema), "AVRO")))
        parsed = fastavro.parse_schema(schema)

        def write():
            fastavro.schemaless_writer(out := io.BytesIO(), parsed, make())
            return head, out.getvalue()

        return write

    fields = {name: _avro_type(draw) for name in "abcde"}
    return [
        writer(fields),
        writer(fields | {"c": _avro_type(draw), "A": _avro_type(draw)}),
    ]


def protobuf_file(registry, number):
    """The descriptor of a registered schema that imports only Google's own files."""
    pool, data = (
        descriptor_pool.DescriptorPool(),
        b64decode(registry.schema(number, "serialized").text),
    )
    file = descriptor_pb2.FileDescriptorProto.FromString(data)
    for path in file.dependency:
        module = import_module(path.removesuffix(".proto").replace("/", ".") + "_pb2")
        pool.AddSerializedFile(module.DESCRIPTOR.serialized_pb)
    return pool.AddSerializedFile(data)


def protobuf_writers(draw, registry, kinds=PROTOBUF):
    """Two messages of one schema, whose fields have some of the types `kinds`."""
    shapes = {
        "{}": lambda v: v,
        "optional {}": lambda v: v,
        "repeated {}": lambda v: [v, v],
        "map<bool, {}>": lambda v: {"true": v},
    }
    fields = {name: (draw.choice(list(shapes)), *draw.choice(kinds)) for name in "abcdef"}
    lines = [f"{s.format(k)} {n} = {9 - at};" for at, (n, (s, k, _)) in enumerate(fields.items())]
    text = f'syntax = "proto3"; {IMPORTS} message A {{ {"".join(lines[:4])} }} message B {{ {"".join(lines)} }} {TYPES}'
    number = registry.register("any", Schema(text, "PROTOBUF"))
    file = protobuf_file(registry, number)

    def write(name, path):
        message = message_factory.GetMessageClass(file.message_types_by_name[name])()
        value = {
            n: shapes[s](_one_of(draw, v)())
            for n, (s, _, v) in fields.items()
            if draw.random() < 0.8
        }
        json_format.ParseDict(value, message, ignore_unknown_fields=True)
        return header(number) + path, message.SerializeToString()

    return [lambda: write("A", b"\0"), lambda: write("B", b"\2\2")]


def json_writers(draw, _registry):
    """Objects whose later ones have more fields and wider types."""

    def write(names, values):
        return b"", json.dumps({name: draw.choice(values) for name in names}).encode()

    later = draw.choice([0.5, "x", {"x": [1]}, 2**70])
    return [lambda: write("abc", [1, None]), lambda: write("abA", [2, later])]


WRITERS = {"avro": avro_writers, "protobuf": protobuf_writers, "json": json_writers}


def fill(servers, topic, draw, writers):
    """Append records, of which some are damaged, and some have their schema's id in a header."""
    odd = draw.choice([0, 0.1])
    with Producer(bootstrap_servers=servers, linger_ms=1000) as producer:
        for _ in range(40):
            head, content = draw.choice(writers)()
            value, headers = head + content, []
            if draw.random() < odd:
                value = draw.choice([None, b"", value[:-1], value + b"\2", b"\0\0\1\1\1x", b"oops"])
            elif head and draw.random() < odd:
                value, headers = content, [("__value_schema_id", head)]
            producer.send(topic, value, key=b"".join(writers[0]()), headers=headers, partition=0)


def answers(session, topic):
    found = []
    for sql in QUERIES:
        result = session.execute(sql.format(topic), keep_unparsed=True)
        table = result.table()
        found += [
            result.warnings,
            table.column_names,
            *(each.to_pylist() for each in table.columns),
        ]
    return found
