"""Reads schema files and exports, in any Unicode encoding and with any line endings."""

import json
import re
import sys
from collections.abc import Callable
from pathlib import PurePath
from typing import Any, Final

import msgspec

from barnabas.operations.exits import Exit, Failure
from barnabas.operations.properties_file import MAX_FILE_BYTES, read_text
from barnabas.registry.formats.json_text import without_comments
from barnabas.serialization.registry.admin import Content
from barnabas.serialization.registry.schemas import AVRO, JSON, PROTOBUF
from barnabas.serialization.text import TextError, decode_text

_BY_SUFFIX: Final = {".avsc": AVRO, ".avro": AVRO, ".proto": PROTOBUF, ".jsonschema": JSON}
_OF_JSON_SCHEMA: Final = frozenset(
    {"$schema", "$id", "$ref", "$defs", "definitions", "properties", "oneOf", "anyOf", "allOf"}
)


def read_input(path: str) -> str:
    """Return the text of a file, or of stdin for `-`. Raises `Failure`."""
    if path != "-":
        text = read_text(path)
    else:
        data = sys.stdin.buffer.read(MAX_FILE_BYTES + 1) if sys.stdin else b""
        try:
            if len(data) > MAX_FILE_BYTES:
                raise TextError(f"it is larger than {MAX_FILE_BYTES >> 20} MiB")
            text = decode_text(data)
        except TextError as error:
            raise Failure(f"Cannot read standard input: {error}.", Exit.USAGE) from None
    if not text.strip():
        raise Failure(f"{'Standard input' if path == '-' else path} is empty.", Exit.USAGE)
    return text


def read_schema(path: str, kind: str | None, subjects_kind: Callable[[], str | None]) -> Content:
    """Read a file that holds a schema, or a registry's JSON response with one. Raises `Failure`.

    `kind` is the schema type. Without it, the type is taken from the file's suffix, then from its
    content, and finally from `subjects_kind`, which returns the type of the subject's latest
    version.
    """
    text = read_input(path)
    kind = kind or _BY_SUFFIX.get(PurePath(path).suffix.lower())
    bare = without_comments(text)
    if kind == PROTOBUF or (kind is None and re.match(r"\s*(?!true|false)[a-z]", bare)):
        return Content(schema=text, schema_type=PROTOBUF)
    try:
        value = json.loads(bare, parse_int=str)
        if isinstance(value, dict) and isinstance(value.get("schema"), str) and "type" not in value:
            given = {k: v for k, v in json.loads(bare).items() if v is not None}
            return msgspec.convert({"schemaType": kind or AVRO, **given}, Content)
    except (ValueError, RecursionError) as error:
        raise Failure(f"{path} is not a schema in JSON: {error}.", Exit.USAGE) from None
    kind = kind or _kind_of(value) or subjects_kind()
    if kind is None:
        hint = "Say which with --type avro or --type json."
        raise Failure(f"{path} could be Avro or JSON Schema.", Exit.USAGE, hint)
    return Content(schema=bare, schema_type=kind)


def _kind_of(value: Any) -> str | None:
    """Guess whether a JSON value is an Avro schema or a JSON Schema. None if it could be either."""
    if not isinstance(value, dict):
        return JSON if isinstance(value, bool) else AVRO
    kind = value.get("type")
    if kind in ("record", "enum", "fixed", "map", "int", "long", "float", "double", "bytes"):
        return AVRO
    return (
        JSON if kind in ("object", "integer", "number") or _OF_JSON_SCHEMA & value.keys() else None
    )
