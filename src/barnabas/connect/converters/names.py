"""Implements `scrub.invalid.names`, which makes field names valid for Avro and Protobuf.

Fields get the same names that Confluent's converters give them.
"""

import re
from typing import Any
from urllib.parse import quote_plus

from barnabas.connect.errors import MismatchError
from barnabas.connect.schema import Field, Schema


def scrubbed_name(name: str, bad_start: str) -> str:
    """Return a valid name for `name`.

    The name is URL-encoded, and then each character that is not a letter or a digit becomes `_`. An
    `x` is put in front if the encoded name begins with one of the characters in `bad_start`.
    """
    encoded = quote_plus(name, safe="*", errors="replace").replace("~", "%7E")
    return ("x" if encoded[:1] in bad_start else "") + re.sub(r"\W", "_", encoded)


def scrubbed_schema(schema: Schema, bad_start: str) -> Schema:
    """Return `schema` with all its field names made valid, including the nested ones.

    Raises `MismatchError` if two fields would get the same name.
    """
    fields = {scrubbed_name(n, bad_start): scrubbed_schema(s, bad_start) for n, s in schema.fields}
    if len(fields) < len(schema.fields):
        raise MismatchError("scrub.invalid.names gives two fields one name; rename one of them")
    inner = schema.values and scrubbed_schema(schema.values, bad_start)
    return schema.replace(fields=tuple(map(Field._make, fields.items())), values=inner)


def renamed(old: Schema, new: Schema, value: Any) -> Any:
    """Convert a value of the schema `old` to `new`, which has the same fields under other names."""
    if old.values and new.values and isinstance(value, list | tuple):
        return [renamed(old.values, new.values, each) for each in value]
    if not isinstance(value, dict):
        return value
    if old.values and new.values:
        return {key: renamed(old.values, new.values, each) for key, each in value.items()}
    unknown = {name: each for name, each in value.items() if name not in old.by_name}
    pairs = zip(old.fields, new.fields, strict=True)
    return unknown | {b.name: renamed(a.schema, b.schema, value.get(a.name)) for a, b in pairs}
