"""The conventions that change capture and the sinks share, where Connect's types are not enough.

They follow Debezium's formats:

- An infinite interval is written as a reserved number.
- The database's log omits a large value that an update did not change. The change event then has a
  *placeholder* of the column's own type, which means "keep the stored value".

The `__barnabas.*` headers mark truncates, and rows that are sent a second time.
"""

import re
from collections.abc import Callable, Sequence
from decimal import Decimal
from functools import lru_cache
from typing import Any, Final

from barnabas.connect import logical
from barnabas.connect.records import Headers, Record
from barnabas.connect.schema import DATE_NAME, DECIMAL_NAME, TIME_NAME, TIMESTAMP_NAME, Schema

INFINITE_DURATIONS: Final = {"infinity": 2**63 - 1, "-infinity": -(2**63)}
UNAVAILABLE: Final = "__debezium_unavailable_value"
TRUNCATE_HEADER: Final = "__barnabas.truncate"
REPEAT_HEADER: Final = "__barnabas.repeat"
SHARED_HEADER: Final = "__barnabas.shared"
"""Marks a TRUNCATE whose topic also holds the rows of other tables, which were not emptied."""
_BYTES: Final = UNAVAILABLE.encode()
_FROM_NUMBER: Final[dict[str | None, Callable[[int], object]]] = {
    DATE_NAME: logical.from_days,
    TIME_NAME: logical.from_time_ms,
    TIMESTAMP_NAME: logical.from_epoch_ms,
}


def avro_name(name: str) -> str:
    """Return a dotted name that is valid in Avro.

    Each invalid character becomes '_', and a part that begins with a digit gets '_' in front.
    """
    return re.sub(r"(?:^|(?<=\.))(?=[0-9])|[^A-Za-z0-9_.]", "_", name)


def is_change_event(record: Record) -> bool:
    """Whether the record's value is a change event in Debezium's envelope.

    A plain row may also have columns named `op` and `source`, so those two fields are not enough.
    """
    event, schema = record.value, record.value_schema
    if not isinstance(event, dict) or not {"op", "source"} <= event.keys():
        return False
    if event["op"] not in ("c", "r", "u", "d", "t", "m"):
        return False
    if schema is not None:
        return "after" in schema.by_name
    if "after" in event:
        return True
    return event["op"] in ("d", "t", "m") and isinstance(event["source"], dict)


def is_truncate(headers: Headers) -> bool:
    """Whether `headers` mark a record without key and value as a TRUNCATE of its table."""
    return any(name == TRUNCATE_HEADER for name, _ in headers)


def is_repeat(headers: Headers) -> bool:
    """Whether `headers` mark a row that change capture has sent before.

    Such a row is sent again only to correct the copies of it that sinks have stored, for example
    after a new column has given every row a default value.
    """
    return any(name == REPEAT_HEADER for name, _ in headers)


@lru_cache(maxsize=1024)
def placeholder(schema: Schema) -> Any:
    """Return the placeholder for an unchanged large value of `schema`.

    The result is None for types whose values are never large.
    """
    if schema.type == "array" and schema.values is not None:
        return _items(schema.values)
    if schema.name == DECIMAL_NAME:
        return logical.decimal_from_bytes(_BYTES, logical.scale_of(schema))
    if schema.type == "struct" and schema.by_name.keys() == {"scale", "value"}:
        return {"scale": 0, "value": _BYTES}
    known = {"string": UNAVAILABLE, "bytes": _BYTES, "float64": float(int.from_bytes(_BYTES))}
    return known.get(schema.type)


def _items(item: Schema) -> list[Any]:
    """Return the placeholder for an array whose elements have the schema `item`."""
    if item.type == "boolean":
        return [bit == "1" for byte in _BYTES for bit in f"{byte:08b}"]
    if item.type.startswith(("int", "float")):
        return list(map(_FROM_NUMBER.get(item.name, int), _BYTES))
    return [placeholder(item)]


_DEBEZIUM_PLACEHOLDERS: Final[dict[str, Any]] = {
    "string": f'{{"{UNAVAILABLE}":"{UNAVAILABLE}"}}',
    "map": {UNAVAILABLE: UNAVAILABLE},
    "array": ["b68a35a7-17ad-35b3-af2a-ae46edb4545a"],
}
"""The additional placeholders that Debezium writes for hstore and for an array of UUIDs."""


@lru_cache(maxsize=1024)
def placeholders(schema: Schema) -> tuple[Any, ...]:
    """Return every placeholder that a column of `schema` may hold, including Debezium's."""
    further = (
        None
        if schema.type == "string" and not schema.name
        else _DEBEZIUM_PLACEHOLDERS.get(schema.type)
    )
    return tuple(each for each in (placeholder(schema), further) if each is not None)


_WITHOUT_SCHEMA: Final = (
    *_DEBEZIUM_PLACEHOLDERS.values(),
    UNAVAILABLE,
    _BYTES,
    [UNAVAILABLE],
    list(_BYTES),
    _items(Schema.BOOLEAN),
    logical.text_of(_BYTES),
    [logical.text_of(_BYTES)],
    {"scale": 0, "value": logical.text_of(_BYTES)},
    [{"scale": 0, "value": logical.text_of(_BYTES)}],
)


_TEXTS: Final = frozenset(each for each in _WITHOUT_SCHEMA if isinstance(each, str))


def has_unavailable(schema: Schema | None, values: Sequence[Any]) -> bool:
    """Whether any of a column's `values` is a placeholder."""
    if schema is not None:
        return any(mark in values for mark in placeholders(schema))
    if set(map(type, values)) <= {str, int, float, bool, type(None)}:
        return not _TEXTS.isdisjoint(values)
    return any(is_unavailable(None, value) for value in values)


def is_unavailable(schema: Schema | None, value: Any) -> bool:
    """Whether `value` is a placeholder, in which case a sink must leave the column unchanged."""
    if not isinstance(value, str | bytes | list | dict | Decimal | float):
        return False
    return value in (_WITHOUT_SCHEMA if schema is None else placeholders(schema))
