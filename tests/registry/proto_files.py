"""Random .proto files, with the constructs that parsers print differently."""

from itertools import count
from random import Random

_HEAD = """
import "google/protobuf/timestamp.proto"; import "google/protobuf/descriptor.proto";
import "confluent/meta.proto"; option java_package = "a.b"; option optimize_for = SPEED;
enum State { option allow_alias = true; NEW = 0; OLD = -1; GONE = -1 [deprecated = true]; reserved 5 to max; }
message Rule { optional double low = 1; repeated string in = 2; optional Rule inner = 3;
  optional State state = 4; repeated Rule all = 5; optional bytes raw = 6; repeated sint32 n = 7; }
extend google.protobuf.FieldOptions { optional Rule rule = 5001; optional float most = 5002;
  repeated string label = 5003; }
service Shop { rpc Place (stream Rule) returns (Rule) { option deprecated = true; } }
"""
_NUMBERS = ("1e20", "-1.5e-7", "0.1", "3", "inf", "-inf", "nan")
_TEXTS = ('"a"', '""', '"é 1e+5"', r'"^\\d+\\.x$"', r'''"it's \"so\""''', r'"a\n\tb"', '"//]"')
_TYPES = ("int32", "string", "double", "bytes", "State", "Rule", "google.protobuf.Timestamp")


def proto_file(draw: Random, *, escapes: bool) -> str:
    """Its message `M0` has nested ones."""
    syntax, numbers = draw.choice(["proto2", "proto3"]), count(1)
    texts = [each for each in _TEXTS if escapes or "\\" not in each]

    def field(label: str) -> str:
        kind, number, text, real = (
            draw.choice(_TYPES),
            next(numbers),
            *map(draw.choice, (texts, _NUMBERS)),
        )
        options = [
            f"(most) = {real}",
            f'(label) = {text}, (label) = "z"',
            f"(rule).inner.low = {real}, (rule).inner.state = OLD",
            f'(rule) = {{ in: [{text}, "z"] all {{ low: {real} }} all {{ n: [-1, 2] }} inner {{}} }}',
            '(rule) = { raw: "ab" state: OLD }',
            f'(confluent.field_meta) = {{ params: [{{key: "k", value: {text}}}, {{key: "a", value: "b"}}] }}',
            f'json_name = "j{number}", deprecated = true',
        ]
        default = {"string": text, "double": real, "State": "OLD", "int32": "-5"}.get(kind)
        if (syntax, label) == ("proto2", "optional") and default:
            options = [f"default = {default}"]
        head = f"map<string, {kind}>" if label == "map" else f"{label} {kind}"
        return f"{head} f_{number} = {number} {draw.choice(['', f'[{draw.choice(options)}]'])};"

    def message(name: str, depth: int) -> str:
        lines = [field(draw.choice(["optional", "optional", "repeated", "map"])) for _ in range(3)]
        lines += [
            f"oneof o {{ {field('')} {field('')} }}",
            "reserved 900, 910 to 920;",
            'reserved "x";',
        ]
        lines += ["extensions 1000 to max;"] * (syntax == "proto2")
        lines += [message(f"M{next(numbers)}", depth - 1) for _ in range(draw.randint(0, depth))]
        return f"message {name} {{ {' '.join(draw.sample(lines, len(lines)))} }}"

    package = draw.choice(["", "package shop.v1;", "package io.confluent.shop;"])
    return f'syntax = "{syntax}"; {package} {_HEAD} {message("M0", 2)}'
