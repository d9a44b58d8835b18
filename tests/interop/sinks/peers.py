"""Runs jobs in Java's sinks and converters, and generates records for them."""

import json
import subprocess
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from uuid import UUID

from barnabas.connect import Schema
from barnabas.connect.config import parsed
from barnabas.connect.converters.json_ import JsonConverter
from tests.interop import outside
from tests.interop.kafka import java_command

_JSON = JsonConverter(parsed(JsonConverter.settings, {}))


def in_java(jobs):
    """Each job is a kind of SinkPeers.java, its input, and a config."""
    classes, sinks = outside.SINK_PEERS.need(), outside.JAVA_SINKS.need()
    command = java_command("SinkPeers", log_level="error")
    command[command.index("-cp") + 1] += f":{classes}:{sinks}/libs/*"
    text = json.dumps([dict(zip(("kind", "input", "config"), job, strict=True)) for job in jobs])
    done = subprocess.run(command, input=text.encode(), capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()[-4000:]
    return json.loads(done.stdout)


def enveloped(schema, value):
    return None if value is None else _JSON.encode("", schema, value).decode()


def _debezium(kind, name):
    return Schema(kind, name=f"io.debezium.{name}", version=1)


def _instant(chance):
    return datetime(1971, 1, 1, tzinfo=UTC) + timedelta(milliseconds=chance.randrange(2 * 10**12))


TYPES = {
    "tiny": (Schema.INT8, lambda c: c.randint(-128, 127)),
    "small": (Schema.INT16, lambda c: c.randint(-999, 999)),
    "whole": (Schema.INT32, lambda c: c.randrange(2**31)),
    "big": (Schema.INT64, lambda c: c.randrange(2**63)),
    "ratio": (Schema.FLOAT32, lambda c: c.randrange(999) / 4),
    "weight": (Schema.FLOAT64, lambda c: c.random()),
    "ok": (Schema.BOOLEAN, lambda c: c.random() < 0.5),
    "note": (Schema.STRING, lambda c: c.choice(["007", "ö%s", "a b"])),
    "raw": (Schema.BYTES, lambda c: c.randbytes(3)),
    "price": (Schema.decimal(2, 10), lambda c: Decimal(c.randint(-9999, 9999)).scaleb(-2)),
    "amount": (Schema.decimal(3), lambda c: Decimal(c.randrange(10**20)).scaleb(-3)),
    "born": (Schema.DATE, lambda c: date(1960, 1, 1) + timedelta(c.randrange(30_000))),
    "clock": (Schema.TIME, lambda c: time(c.randrange(24), 2, 3, 4000)),
    "seen": (Schema.TIMESTAMP, _instant),
    "days": (_debezium("int32", "time.Date"), lambda c: c.randrange(30_000)),
    "clock_ms": (_debezium("int32", "time.Time"), lambda c: c.randrange(86_400_000)),
    "clock_us": (_debezium("int64", "time.MicroTime"), lambda c: c.randrange(86_400) * 10**6),
    "at_ms": (_debezium("int64", "time.Timestamp"), lambda c: c.randrange(2 * 10**12)),
    "at_us": (_debezium("int64", "time.MicroTimestamp"), lambda c: c.randrange(2 * 10**15)),
    "at_ns": (_debezium("int64", "time.NanoTimestamp"), lambda c: c.randrange(10**15) * 1000),
    "zoned": (
        _debezium("string", "time.ZonedTimestamp"),
        lambda c: f"{_instant(c):%Y-%m-%dT%H:%M:%S.%f}Z",
    ),
    "span": (_debezium("int64", "time.MicroDuration"), lambda c: c.randrange(80_000) * 10**6),
    "period": (_debezium("string", "time.Interval"), lambda c: f"P1Y2M{c.randrange(9)}DT0H0M0S"),
    "uid": (_debezium("string", "data.Uuid"), lambda c: str(UUID(int=c.getrandbits(128)))),
    "doc": (_debezium("string", "data.Json"), lambda c: f'{{"b":{c.randrange(9)},"a":1}}'),
    "page": (_debezium("string", "data.Xml"), lambda c: f"<a>{c.randrange(9)}</a>"),
    "mood": (
        _debezium("string", "data.Enum").replace(parameters={"allowed": "sad,ok"}),
        lambda c: c.choice(["sad", "ok"]),
    ),
    "flags": (
        _debezium("bytes", "data.Bits").replace(parameters={"length": "7"}),
        lambda c: bytes([c.randrange(128)]),
    ),
    "free": (
        Schema.struct(
            {"scale": Schema.INT32, "value": Schema.BYTES},
            name="io.debezium.data.VariableScaleDecimal",
        ),
        lambda c: {"scale": 20, "value": b"\1" + c.randbytes(9)},
    ),
}
"""Each field's schema, and a function from a random generator to a value."""
_MAY_HAVE_DEFAULT = ("small", "big", "ok", "price", "born", "days", "at_us", "note")


def random_fields(chance):
    """All of `TYPES` in any order, each required or optional, some with a default."""
    fields = {}
    for name in chance.sample(list(TYPES), len(TYPES)):
        schema, draw = TYPES[name]
        default = draw(chance) if name in _MAY_HAVE_DEFAULT and chance.random() < 0.5 else None
        fields[name] = schema.replace(optional=chance.random() < 0.5, default=default)
    return fields


def random_row(fields, chance):
    def is_null(schema):
        return schema.optional and schema.default is None and chance.random() < 0.2

    return {n: None if is_null(each) else TYPES[n][1](chance) for n, each in fields.items()}
