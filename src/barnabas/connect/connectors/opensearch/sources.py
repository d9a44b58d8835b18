"""Works out how the `_source` that an index returns differs from what was written. No I/O.

- A mapping can keep a field out of `_source` and still index it. Every update loses such a field,
  also the server's own, unless the update has it.
- A synthetic or derived `_source` is rebuilt from the indexed values, and so are the vectors of
  Elasticsearch 9. Dates come back as text, floats are rounded, arrays are sorted, and nulls are
  missing.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from fnmatch import fnmatchcase
from typing import Any

from barnabas.connect import logical
from barnabas.connect.changes import nested_field
from barnabas.connect.errors import DataError


def _fields(mapping: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    for name, field in mapping.get("properties", {}).items():
        yield from _fields(field, f"{prefix}{name}.")
        if "properties" not in field:
            yield prefix + name, field


def excluded_fields(mapping: Mapping[str, Any]) -> set[str]:
    """Return the paths of the fields that `_source` lacks, and that only a writer can supply."""

    def matches(path: str, rule: str) -> bool:
        return any(fnmatchcase(f"{path}.", f"{each}.*") for each in rules[rule])

    rules, fields = (
        {"includes": ["*"], "excludes": []} | mapping.get("_source", {}),
        dict(_fields(mapping)),
    )
    return {
        path
        for path, field in fields.items()
        if matches(path, "excludes") or not matches(path, "includes")
        if field.get("type") not in ("alias", "constant_keyword")
    } - {path for field in fields.values() for path in field.get("copy_to", ())}


def replaces(value: object, path: str) -> bool:
    """Return whether an upsert of `value` sets or removes the field at the dotted `path`."""
    if not (path and isinstance(value, dict)):
        return True
    steps = (name for name in value if f"{path}.".startswith(f"{name}."))
    return any(replaces(value[name], path[len(name) + 1 :]) for name in steps)


def is_rebuilt(index: Mapping[str, Any]) -> bool:
    """Return whether the index with these `settings` and `mappings` may rebuild its `_source`."""
    if nested_field(index, "settings.index.derived_source.enabled") == "true":
        return True
    places = "settings.index.mapping.source.mode", "mappings._source.mode", "settings.index.mode"
    mode = next(filter(None, (nested_field(index, each) for each in places)), "").lower()
    kinds = (field.get("type", "") for _, field in _fields(index.get("mappings", {})))
    return mode in ("synthetic", "logsdb", "time_series") or any("_vector" in k for k in kinds)


def indexed_values(value: object, path: str = "") -> set[tuple[str, str]]:
    """Return a document's paths and values, in a form that rebuilding does not change."""
    if isinstance(value, dict):
        return {each for name in value for each in indexed_values(value[name], f"{path}.{name}")}
    if isinstance(value, list):
        return {each for item in value for each in indexed_values(item, path)}
    with suppress(ValueError, DataError):
        if isinstance(value, str) and value[4:5] == "-":
            value = logical.to_epoch_ms(datetime.fromisoformat(value))
        elif isinstance(value, float):
            value = int(value) if value.is_integer() else logical.to_float32(value)
    return set() if value is None else {(path, logical.text_of(value))}
