"""Preserves the microseconds of times in a record header.

Connect's Time and Timestamp are stored as milliseconds. For a record with more precise times, a
source adds a header that has the full values (`headers_of`), and a sink puts them back (`restore`).
`wire.micros_header` defines the header's format.
"""

import json
from collections.abc import Callable, Iterator
from dataclasses import replace
from datetime import datetime, time
from decimal import Decimal
from functools import lru_cache
from itertools import repeat
from typing import Any, Final, TypeAlias

from barnabas.connect.errors import DataError, MismatchError
from barnabas.connect.records import Batch
from barnabas.connect.schema import TIME_NAME, TIMESTAMP_NAME, Schema
from barnabas.connect.temporal import Time, Timestamp
from barnabas.wire import micros_header
from barnabas.wire.micros_header import Times, step

HEADER: Final = micros_header.HEADER
SETTING: Final = "microseconds.header"
_Find: TypeAlias = Callable[[Any, str, dict[str, int]], None]
"""A function that searches a value for times that are not whole milliseconds.

Its arguments are the value, the value's JSON pointer, and a dict to which it adds each time that it
finds, as microseconds by pointer.
"""
_dump: Final = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode


def _count(value: object) -> int | None:
    """Return a time's microseconds since midnight, or a timestamp's since 1970.

    The result is None for an infinite timestamp, and for a value that is not a time.
    """
    if isinstance(value, datetime):
        return Timestamp.of(value).micros
    if isinstance(value, time):
        return Time.of(value).micros
    if isinstance(value, Time) or (isinstance(value, Timestamp) and not value.infinite):
        return value.micros
    return None


def has_fraction(value: object) -> bool:
    """Whether `value` is a time that is not a whole number of milliseconds."""
    return bool((_count(value) or 0) % 1000)


def cut(value: Time | Timestamp) -> Time | Timestamp:
    """Return the time rounded down to whole milliseconds."""
    return replace(value, micros=value.micros // 1000 * 1000) if has_fraction(value) else value


def _find_time(value: Any, pointer: str, found: dict[str, int]) -> None:
    if (micros := _count(value) or 0) % 1000:
        found[pointer] = micros


@lru_cache(maxsize=4096)
def _finder(schema: Schema | None, _identity: int = 0) -> _Find | None:
    """Build the search function for values of `schema`, or return None if it has no times.

    The function skips a value of the wrong type, which the converter reports. With the schema's
    `id` as `_identity`, the cache need not compare it with an equal schema, field by field.
    """
    if schema is None:
        return None
    if schema.name in (TIME_NAME, TIMESTAMP_NAME):
        return _find_time
    fields = [(name, step(name), find) for name, kind in schema.fields if (find := _finder(kind))]
    item = _finder(schema.values)

    def in_struct(value: Any, pointer: str, found: dict[str, int]) -> None:
        for name, path, find in fields if isinstance(value, dict) else ():
            find(value.get(name), pointer + path, found)

    def in_items(value: Any, pointer: str, found: dict[str, int]) -> None:
        for name, each in _items(value):
            if has_fraction(name):
                raise DataError("a map's key has microseconds, and its type holds milliseconds")
            if item:
                item(each, pointer + step(name), found)

    return in_struct if fields else in_items if item or _finder(schema.keys) else None


def _items(value: Any) -> Iterator[tuple[Any, Any]]:
    if isinstance(value, dict):
        return iter(value.items())
    return enumerate(value if isinstance(value, list | tuple) else ())


def headers_of(batch: Batch, *, key: bool, value: bool) -> list[str | None] | None:
    """Return the header's text for each record of `batch`. Raises `DataError`.

    An entry is None if its record needs no header, and the whole result is None if no record does.
    `key` and `value` say whether to search the keys and the values.
    """
    in_key = _finder(batch.key_schema, id(batch.key_schema)) if key else None
    in_value = _finder(batch.value_schema, id(batch.value_schema)) if value else None
    if not (in_key or in_value):
        return None
    texts: list[str | None] = []
    for its_value, its_key in zip(batch.values, batch.keys or repeat(None), strict=False):
        found: dict[str, int] = {}
        if in_key:
            in_key(its_key, "/key", found)
        if in_value:
            in_value(its_value, "/value", found)
        texts.append(_dump(found) if found else None)
    return texts if any(texts) else None


def restore(data: bytes | None, parts: dict[str, Any], schemas: dict[str, Schema | None]) -> bool:
    """Restore the microseconds from the header `data` into a record's key and value.

    `parts` holds the value and any key, under the names "value" and "key", and is changed in place.
    A time that was read without its schema stays a number of milliseconds, and gains decimal
    places.

    Return True if every field that the header names was found, and agreed with the header's time to
    the millisecond. Raises `DataError`.
    """
    try:
        times = micros_header.parse(data)
    except ValueError as error:
        raise DataError(str(error)) from None
    found = 0
    for part, value in parts.items():
        own: Times = {steps: micros for steps, micros in times.items() if steps[0] == part}
        if own and isinstance(value, str):
            parts[part], count = micros_header.with_fractions(value, part, own)
            found += count
        else:
            found += sum(_put(parts, *each, typed=bool(schemas[part])) for each in own.items())
    return found == len(times)


def _put(parts: dict[str, Any], steps: tuple[str, ...], micros: int, *, typed: bool) -> bool:
    """Put the exact time `micros` into the field at the path `steps`.

    Return False if there is no such field, or if its value is not that time to the millisecond.
    """
    for holder, name in micros_header.field_locations(parts, steps):
        value = holder[name]
        if _count(value) in (micros, micros - micros % 1000):
            is_clock = isinstance(value, time | Time)
            holder[name] = (Time(micros) if is_clock else Timestamp(micros, zoned=True)).native()
            return True
        if type(value) is int and value == micros // 1000:
            if typed:
                raise MismatchError(
                    f"{'.'.join(steps)} is a time with microseconds, but its schema says that it "
                    f"is an integer; give it the type Timestamp or Time, or set {SETTING}=ignore"
                )
            exact = Decimal(micros_header.milliseconds(micros))
            holder[name] = float(exact) if Decimal(repr(float(exact))) == exact else exact
            return True
    return False
