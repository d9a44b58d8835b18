"""The changes that people make to a field, in each format. This module holds no scenario.

A change has the field's forms in order. Each is its definition and some values, or None while the
field does not exist. `probes` are expressions on it, each with a literal to compare it with. In
both, `F` stands for the field's first name, and `G` for its second.
"""

from datetime import UTC, date, datetime
from decimal import Decimal
from typing import NamedTuple
from uuid import UUID


class Change(NamedTuple):
    forms: list
    probes: dict[str, str]


NUMBERS, FRACTIONS = [9, 10, 250, 0], [9.5, 10.25, 0.1]
WORDS, DIGITS = ["tea", "Hà Nội", "jam", ""], ["12.50", "9.00", "100.25"]
AMOUNTS = list(map(Decimal, DIGITS))
MOMENTS = [datetime(2026, 1, day, hour, tzinfo=UTC) for day, hour in ((1, 9), (2, 18), (3, 0))]
MILLIS = [int(each.timestamp()) * 1000 for each in MOMENTS]
ISO_TIMES = ["2026-01-01T09:00:00Z", "2026-01-02T19:00:00+01:00", "2026-01-03T00:00:00Z"]
NUMBER, WORD, AMOUNT = {"F": "10"}, {"F": "'tea'"}, {"F": "12.5"}
TIME, SYMBOL = {"F": "'2026-01-02 18:00:00'"}, {"F": "'HELD'"}
RENAMED = {"F": "10", "G": "10"}


def _avro(kind, values, name="F", **more):
    return {"name": name, "type": kind, **more}, values


def _logical(base, name, **more):
    return {"type": base, "logicalType": name, **more}


def _money(scale=2):
    return _logical("bytes", "decimal", precision=12, scale=scale)


def _enum(*symbols, **more):
    return _avro({"type": "enum", "name": "F_kind", "symbols": symbols, **more}, symbols)


def _part(*fields):
    kind = {"type": "record", "name": "F_part", "fields": [field for field, _ in fields]}
    return _avro(kind, [{field["name"]: values[n] for field, values in fields} for n in range(3)])


_LONG, _TEXT = _avro("long", NUMBERS), _avro("string", WORDS)
_INSTANT = _avro(_logical("long", "timestamp-millis"), MOMENTS)
_DECIMAL, _DIGITS = _avro(_money(), AMOUNTS), _avro("string", DIGITS)
_DAYS = [each.date() for each in MOMENTS]


def _of_connect(name, base, logical, values):
    """Connect's converter writes the name of its own type next to Avro's."""
    own = {"connect.name": f"org.apache.kafka.connect.data.{name}", "connect.version": 1}
    return _avro(_logical(base, logical, **own), values)


_CONNECT_INSTANT = _of_connect("Timestamp", "long", "timestamp-millis", MOMENTS)
_SCORES = [{"a": 9}, {"a": 10, "b": 1}, {}]
_BAGS, _IN_BAG = [{"n": 9, "s": "tea"}, {"n": 10}, {"n": 250}], {"F.n": "10", "F.s": "'tea'"}
AVRO = {
    "unchanged": Change([_TEXT], WORD),
    "unchanged decimal": Change([_DECIMAL], AMOUNT),
    "unchanged map": Change([_avro({"type": "map", "values": "long"}, _SCORES)], {"F.a": "10"}),
    "unchanged map of unions": Change([_avro({"type": "map", "values": ["long", "string"]}, _BAGS)], _IN_BAG),
    "unchanged union": Change([_avro(["long", "string"], [9, "tea", 10])], WORD),
    "added as null": Change([None, _avro(["null", "long"], [None, 9, 10], default=None)], NUMBER),
    "added with a default": Change([None, _avro("long", NUMBERS, default=10)], NUMBER),
    "added without a default": Change([None, _LONG], NUMBER),
    "removed": Change([_LONG, None], NUMBER),
    "removed, and back as text": Change([_LONG, None, _avro("string", WORDS, default="")], WORD),
    "renamed with an alias": Change([_LONG, _avro("long", NUMBERS, "G", aliases=["F"])], RENAMED),
    "renamed without an alias": Change([_LONG, _avro("long", NUMBERS, "G")], RENAMED),
    "made optional": Change([_TEXT, _avro(["null", "string"], [None, *WORDS])], WORD),
    "made required": Change([_avro(["null", "string"], [None, *WORDS]), _TEXT], WORD),
    "int to long to double": Change([_avro("int", NUMBERS), _LONG, _avro("double", FRACTIONS)], NUMBER),
    "long to float": Change([_avro("long", [9, 10, 2**24 + 1]), _avro("float", FRACTIONS)], NUMBER),
    "large long to double": Change([_avro("long", [9, 2**53 + 1]), _avro("double", FRACTIONS)], NUMBER),
    "long to text": Change([_LONG, _DIGITS], NUMBER),
    "long to timestamp": Change([_avro("long", MILLIS), _INSTANT], TIME),
    "long to Connect's timestamp": Change([_avro("long", MILLIS), _CONNECT_INSTANT], TIME),
    "int to Connect's date": Change(
        [_avro("int", [each // 86_400_000 for each in MILLIS]), _of_connect("Date", "int", "date", _DAYS)], TIME
    ),
    "timestamp to Connect's": Change([_INSTANT, _CONNECT_INSTANT], TIME),
    "millis to micros": Change([_INSTANT, _avro(_logical("long", "timestamp-micros"), MOMENTS)], TIME),
    "date to timestamp": Change([_avro(_logical("int", "date"), [date(2026, 1, 2)]), _INSTANT], TIME),
    "text to timestamp": Change([_avro("string", ISO_TIMES), _INSTANT], TIME),
    "text to uuid": Change([_TEXT, _avro(_logical("string", "uuid"), [UUID(int=7)])], WORD),
    "text to bytes": Change([_TEXT, _avro("bytes", [b"tea", b"\xff"])], WORD),
    "bytes to text": Change([_avro("bytes", [b"tea", b"jam"]), _TEXT], WORD),
    "bytes to decimal": Change([_avro("bytes", [b"12.50", b"9.00"]), _DECIMAL], AMOUNT),
    "text to decimal": Change([_DIGITS, _DECIMAL], AMOUNT),
    "decimal to text": Change([_DECIMAL, _DIGITS], AMOUNT),
    "double to decimal": Change([_avro("double", [12.5, 9.0]), _DECIMAL], AMOUNT),
    "more decimal places": Change([_DECIMAL, _avro(_money(4), AMOUNTS)], AMOUNT),
    "symbol added": Change([_enum("NEW", "PAID"), _enum("NEW", "HELD", "PAID")], SYMBOL),
    "symbol dropped": Change([_enum("NEW", "HELD"), _enum("NEW", "PAID")], SYMBOL),
    "symbol dropped, with a default": Change(
        [_enum("NEW", "HELD"), _enum("OTHER", "NEW", default="OTHER")], SYMBOL
    ),
    "enum to text": Change([_enum("NEW", "HELD"), _TEXT], SYMBOL),
    "nested field added as null": Change(
        [_part(_avro("long", NUMBERS, "n")), _part(_avro("long", NUMBERS, "n"), _avro(["null", "string"], WORDS, "s", default=None))],
        {"F.n": "10", "F.s": "'tea'"},
    ),
    "nested field removed": Change(
        [_part(_avro("long", NUMBERS, "n"), _avro("string", WORDS, "s")), _part(_avro("long", NUMBERS, "n"))],
        {"F.n": "10", "F.s": "'tea'"},
    ),
}  # fmt: skip
KEPT_BY_CONSUMERS = {
    *("long to float", "large long to double", "text to uuid", "bytes to decimal"),
    *("text to decimal", "decimal to text", "symbol dropped, with a default"),
}
"""After these changes, a consumer with the later version gets the written value, in its own type."""
NUMBER_TO_TIME = {"long to timestamp", "long to Connect's timestamp", "int to Connect's date"}
CONVERTED = {*NUMBER_TO_TIME, "made repeated", "retyped under a new number"}
"""After these changes, SQL is meant to give an old record another value than the written one."""

_KINDS = "enum F_kind {{ F_NONE = 0; {} }} F_kind F = 1;"
_INT, _STRING = ("int64 F = 1;", NUMBERS), ("string F = 1;", WORDS)
_FREE = [{"n": 9, "s": "tea"}, {"n": 10, "deep": {"n": 9}}, {"n": 250, "deep": {"n": 10}}]
_IN_OBJECT = {"F.n": "10", "F.s": "'tea'", "F.deep.n": "10"}
# The numbers 1 and 2 stand for two that belong to this field alone.
PROTOBUF = {
    "unchanged": Change([_STRING], WORD),
    "unchanged timestamp": Change([("google.protobuf.Timestamp F = 1;", ISO_TIMES)], TIME),
    "unchanged map": Change([("map<string, int64> F = 1;", _SCORES)], {"F.a": "10"}),
    "unchanged Struct": Change([("google.protobuf.Struct F = 1;", _FREE)], _IN_OBJECT),
    "unchanged map of Values": Change([("map<string, google.protobuf.Value> F = 1;", _BAGS)], _IN_BAG),
    "added": Change([None, _INT], NUMBER),
    "added as optional": Change([None, ("optional int64 F = 1;", NUMBERS)], NUMBER),
    "removed": Change([_INT, None], NUMBER),
    "renamed": Change([_INT, ("int64 G = 1;", NUMBERS)], RENAMED),
    "renumbered": Change([_INT, ("int64 F = 2;", NUMBERS)], NUMBER),
    "retyped under a new number": Change([_INT, ("double F = 2; int64 G = 1 [deprecated = true];", FRACTIONS)], NUMBER),
    "number reused for another type": Change([_INT, ("string G = 1;", WORDS)], NUMBER | {"G": "'tea'"}),
    "int32 to int64": Change([("int32 F = 1;", NUMBERS), _INT], NUMBER),
    "int64 to int32": Change([("int64 F = 1;", [9, 2**40 + 10]), ("int32 F = 1;", NUMBERS)], NUMBER),
    "int32 to bool": Change([("int32 F = 1;", NUMBERS), ("bool F = 1;", [True, False])], {"F": "'10'"}),
    "made required": Change([("optional int64 F = 1;", [None, 9, 10]), _INT], NUMBER),
    "made repeated": Change([_STRING, ("repeated string F = 1;", [["tea"], []])], {"F": "'[tea]'"}),
    "bytes to text": Change([("bytes F = 1;", [b"tea", b"jam"]), _STRING], WORD),
    "int64 to double": Change([_INT, ("double F = 1;", FRACTIONS)], NUMBER),
    "made optional": Change([_INT, ("optional int64 F = 1;", NUMBERS)], NUMBER),
    "text to bytes": Change([_STRING, ("bytes F = 1;", [b"tea", b"\xff"])], WORD),
    "symbol renamed": Change(
        [(_KINDS.format(f"F_{name} = 7;"), [f"F_{name}", "F_NONE"]) for name in ("HELD", "WAITING")], {"F": "'F_HELD'"}
    ),
    "symbol dropped": Change(
        [(_KINDS.format("F_HELD = 7;"), ["F_HELD", "F_NONE"]), (_KINDS.format("F_PAID = 8;"), ["F_PAID", "F_NONE"])], {"F": "'F_HELD'"}
    ),
}  # fmt: skip


_BEFORE = "int32 id = 1; {} F = 2; string note = 3; {}".format
_AFTER = "int32 id = 1; string remark = 3; {} F = 4; {} {}".format
_ENDS = {"": "bool last = 9;", ", without a gap in the numbers": ""}
_RETURNS = {
    "the same type": ("string", "tea", "string", "jam"),
    "a list": ("string", "tea", "repeated string", ["jam"]),
    "an enum": ("int32", 5, "enum E { NONE = 0; PAID = 1; } E", 1),
    "a message": ("string", "tea", "message M { string s = 1; } M", {"s": "jam"}),
    "another message": ("message A { int32 n = 1; } A", {"n": 5}, "message B { string n = 1; } B", {"n": "x"}),
    "a double": ("int64", 1250, "double", 12.5),
}  # fmt: skip
# Each entry has two whole versions of a message that Protobuf allows, each with a record.
LEGAL_PROTOBUF = {
    f"{how}, and back as {name}{gap}": [
        (_BEFORE(old, end), {"id": 1, "F": before, "note": "a"}),
        (_AFTER(new, end, rest.format(old)), {"id": 2, "F": after, "remark": "b"}),
    ]
    for name, (old, before, new, after) in _RETURNS.items()
    for how, rest in (("reserved", "reserved 2;"), ("deleted", ""), ("kept", "{} old = 2;"))
    for gap, end in _ENDS.items()
} | {
    "deprecated, and back as the same type": [
        ("int64 F = 1;", {"F": 5}),
        ("int64 old = 1 [deprecated = true]; int64 F = 2;", {"old": 6, "F": 600}),
    ],
    "kept as the only field, and back as the same type": [
        ("int64 F = 1;", {"F": 5}),
        ("int64 old = 1; int64 F = 2;", {"old": 6, "F": 600}),
    ],
    "renamed, and its successor takes the name": [
        ("string F = 1; string next = 2;", {"F": "tea", "next": "jam"}),
        ("string first = 1; string F = 2;", {"first": "rye", "F": "oat"}),
    ],
    "kept, and back as a wider type": [
        ("int32 F = 1;", {"F": 5}),
        ("int32 old = 1; int64 F = 2;", {"old": 6, "F": 2**40}),
    ],
    "deleted, and its successor takes the name": [
        ("int64 F = 1; int64 next = 2; int32 id = 3;", {"F": 5, "next": 500}),
        ("int64 F = 2; int32 id = 3;", {"F": 600}),
    ],
    "reserved, and its predecessor takes the name": [
        ("int64 first = 1; int64 F = 2;", {"first": 500, "F": 5}),
        ("int64 F = 1; reserved 2;", {"F": 600}),
    ],
}


def _json(kind, values, name="F", **more):
    return {name: {"type": kind, **more} if kind else more}, values


_INTEGER = _json("integer", NUMBERS)
JSON = {
    "unchanged": Change([_json("string", WORDS)], WORD),
    "unchanged time": Change([_json("string", ISO_TIMES, format="date-time")], TIME),
    "unchanged amount in text": Change([_json("string", DIGITS)], AMOUNT),
    "unchanged code in text": Change([_json("string", ["02134", "2134", "10115"])], {"F": "2134"}),
    "unchanged, of any type": Change([_json(None, NUMBERS)], NUMBER),
    "unchanged open object": Change([_json("object", _FREE)], _IN_OBJECT),
    "unchanged object of any values": Change([_json("object", _FREE, additionalProperties=True)], _IN_OBJECT),
    "unchanged object of numbers": Change([_json("object", _SCORES, additionalProperties={"type": "integer"})], {"F.a": "10"}),
    "unchanged object with some properties": Change([_json("object", _FREE, properties={"s": {"type": "string"}})], _IN_OBJECT),
    "added": Change([None, _INTEGER], NUMBER),
    "added with a default": Change([None, _json("integer", NUMBERS, default=10)], NUMBER),
    "removed": Change([_INTEGER, None], NUMBER),
    "renamed": Change([_INTEGER, _json("integer", NUMBERS, "G")], RENAMED),
    "made optional": Change([_INTEGER, _json(["integer", "null"], [None, 9, 10])], NUMBER),
    "integer to number": Change([_INTEGER, _json("number", FRACTIONS)], NUMBER),
    "number to integer": Change([_json("number", FRACTIONS), _INTEGER], NUMBER),
    "number to text": Change([_json("number", [12.5, 9]), _json("string", DIGITS)], AMOUNT),
    "text to object": Change([_json("string", WORDS), _json("object", _FREE)], WORD),
    "symbol dropped": Change([_json("string", each, enum=each) for each in (["NEW", "HELD"], ["NEW"])], SYMBOL),
}  # fmt: skip
