"""Parses and compares Avro, Protobuf and JSON schemas.

Callers use `parse` and `compare`. `source` defines their input and output, so begin there. Each
format has a `Parsed` subclass in `*_schema`, and its compatibility rules in `*_compatibility`. The
other modules support these:

- `json_text` reads and prints the JSON of Avro and JSON Schema.
- `json_nodes` turns JSON Schemas into a graph, and `json_facts` reasons about the values that the
  graph allows.
- `protobuf_dialect` rewrites .proto text for protoc, `protoc` runs the compiler, and
  `protobuf_text` prints the result.

The library for a format is imported when the format is first used.
"""

import re
import threading
from contextlib import suppress
from typing import Final

from cachetools import LRUCache

from barnabas.registry.errors import Code, InvalidSchema
from barnabas.registry.formats.json_text import without_comments
from barnabas.registry.formats.source import Parsed, Problem, SchemaSource

__all__ = [
    "Parsed",
    "Problem",
    "SchemaSource",
    "compare",
    "is_well_formed",
    "parse",
    "prepare",
]

TYPES: Final = ("JSON", "PROTOBUF", "AVRO")
MAX_SCHEMA_CHARS: Final = 1_000_000
MAX_TOTAL_CHARS: Final = 4_000_000
"""The size limit of a schema together with all the schemas that it refers to."""
MAX_REFERENCES: Final = 500
MAX_REFERENCE_DEPTH: Final = 50
_MIN_CHARGE_CHARS: Final = 2_000
_cache: Final[LRUCache[bytes, tuple[Parsed | str, int]]] = LRUCache(
    MAX_TOTAL_CHARS, getsizeof=lambda entry: max(entry[1], _MIN_CHARGE_CHARS)
)
"""By a schema's digest: its parsed form or its error message, and the length of its texts."""
_cache_lock: Final = threading.Lock()


def parse(source: SchemaSource, *, strict: bool = False) -> Parsed:
    """Parse a schema, or return it from the cache. `strict` adds the checks for new schemas.

    Raises `InvalidSchema`, or `ImportError` if the extra `registry` is not installed.
    """
    try:
        with _cache_lock:
            parsed, _ = _cache.get(source.digest, (None, 0))
        if isinstance(parsed, str):
            raise InvalidSchema(parsed)
        if parsed is None:
            chars = _checked_size(source)
            try:
                parsed = _parse(source)
            except InvalidSchema as error:
                if "protoc crashed" not in error.reason:
                    with _cache_lock:
                        _cache[source.digest] = error.reason, 0
                raise
            with _cache_lock:
                _cache[source.digest] = parsed, chars
        if strict and not parsed.is_validated:
            parsed.validate()
            parsed.is_validated = True
    except RecursionError:
        raise InvalidSchema("it is nested too deeply") from None
    return parsed


def is_well_formed(source: SchemaSource) -> bool:
    """Whether the text looks roughly like its format, so that another parser might accept it."""
    if source.schema_type == "PROTOBUF":
        return bool(re.search(r"\b(syntax|edition|message|enum|import)\b", source.text))
    text = without_comments(source.text).strip()
    return source.schema_type in TYPES and text[:1] + text[-1:] in ("{}", "[]")


def prepare(source: SchemaSource) -> None:
    """Parse and validate a schema in advance, so that registering it finds the results cached."""
    with suppress(InvalidSchema):
        parse(SchemaSource(source.schema_type, parse(source).text, source.references))
        parse(source, strict=True)


def compare(reader: Parsed, writer: Parsed, lenient: bool = False) -> list[Problem]:
    """Return the reasons why `reader` can't read all data written with `writer`.

    The list is empty if it can. `lenient` selects `compatibilityPolicy=LENIENT`. Raises
    `InvalidSchema` if the schemas are too complex to compare.
    """
    if type(reader) is not type(writer):
        return [Problem("SCHEMA_TYPE_CHANGED", "the root", "the schemas have different formats")]
    try:
        return list(dict.fromkeys(reader.problems_reading(writer, lenient)))
    except RecursionError:
        raise InvalidSchema("its types are nested too deeply to be compared") from None


def _checked_size(source: SchemaSource) -> int:
    """Return the number of characters in a schema and its references.

    Raises `InvalidSchema` if a size limit is exceeded, or if a reference has another format.
    """
    if len(source.text) > MAX_SCHEMA_CHARS:
        raise InvalidSchema(f"it has more than {MAX_SCHEMA_CHARS} characters", Code.TOO_LARGE)
    chars = len(source.text)
    for name, each in source.dependencies():
        chars += len(each.text)
        if each.schema_type != source.schema_type:
            raise InvalidSchema(f"the reference {name!r} is {each.schema_type}")
    if chars > MAX_TOTAL_CHARS:
        reason = f"with its references it has more than {MAX_TOTAL_CHARS} characters"
        raise InvalidSchema(reason, Code.TOO_LARGE)
    return chars


def _parse(source: SchemaSource) -> Parsed:
    if source.schema_type == "AVRO":
        from barnabas.registry.formats.avro_schema import AvroSchema

        return AvroSchema(source)
    if source.schema_type == "JSON":
        from barnabas.registry.formats.json_schema import JsonSchema

        return JsonSchema(source)
    if source.schema_type == "PROTOBUF":
        from barnabas.registry.formats.protobuf_schema import ProtobufSchema

        return ProtobufSchema(source, parse)
    raise InvalidSchema(f"the schema type {source.schema_type!r} is not one of {', '.join(TYPES)}")
