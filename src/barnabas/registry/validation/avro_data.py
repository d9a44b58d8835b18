"""Checks Avro's binary encoding without building values.

The Avro libraries' readers are unfit for untrusted data. They treat a negative union index as
counting from the end, accept an int of any size, and allocate as much memory as a count in the data
claims.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final, TypeAlias

Skip: TypeAlias = Callable[[bytes, int], int]
"""A function that checks the value at a position in the data, and returns where the value ends.

It raises `Misfit`, or `IndexError` if the data ends early.
"""
_WIDTHS: Final = {"null": 0, "float": 4, "double": 8}
MAX_EMPTY_ITEMS: Final = 1_000_000
"""The most items in an array whose items take no bytes, such as nulls.

The size of the data does not limit their number, and a reader would allocate them all.
"""


class Misfit(ValueError):
    """The data does not match its schema. `fields` is the path to the bad value, innermost first."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.fields: list[str] = []


def check(skip: Skip, data: bytes) -> None:
    """Raise `ValueError` unless `data` is exactly one valid value."""
    try:
        end = skip(data, 0)
    except IndexError:
        raise ValueError("the data ends early") from None
    except Misfit as error:
        place = ".".join(reversed(error.fields))
        raise ValueError(f"{place}: {error}" if place else str(error)) from None
    if end != len(data):
        raise ValueError(f"{len(data) - end} bytes follow the end of the data")


def compile_schema(schema: Any, records: dict[str, Skip]) -> Skip:
    """Build the `Skip` function for a schema object of the `avro` library.

    `records` has the functions of the record types compiled so far, which allows recursive types.
    """
    kind = schema.type
    if kind in ("record", "error"):
        if schema.fullname not in records:
            fields: list[tuple[str, Skip]] = []
            records[schema.fullname] = partial(_record, fields)
            fields += [(each.name, compile_schema(each.type, records)) for each in schema.fields]
        return records[schema.fullname]
    if kind == "union":
        return partial(_union, [compile_schema(each, records) for each in schema.schemas])
    if kind == "array":
        return partial(_blocks, compile_schema(schema.items, records))
    if kind == "map":
        value = compile_schema(schema.values, records)
        return partial(_blocks, lambda data, at: value(data, _string(data, at)))
    if kind == "enum":
        return partial(_ranged, "the enum index", 0, len(schema.symbols))
    if kind == "int":
        return partial(_ranged, "the int", -(2**31), 2**31)
    if kind == "long":
        return lambda data, at: _long(data, at)[1]
    if kind == "fixed" or kind in _WIDTHS:
        return partial(_fixed, schema.size if kind == "fixed" else _WIDTHS[kind])
    return {"boolean": _boolean, "bytes": _bytes, "string": _string}[kind]


def _long(data: bytes, at: int) -> tuple[int, int]:
    raw = shift = 0
    while (byte := data[at]) > 127 and shift < 70:
        raw |= (byte & 127) << shift
        shift, at = shift + 7, at + 1
    raw |= byte << shift
    if raw >> 64 or shift > 63:
        raise Misfit("a number has more than 64 bits")
    return (raw >> 1) ^ -(raw & 1), at + 1


def _ranged(what: str, low: int, high: int, data: bytes, at: int) -> int:
    number, at = _long(data, at)
    if not low <= number < high:
        raise Misfit(f"{what} {number} is out of range")
    return at


def _fixed(size: int, data: bytes, at: int) -> int:
    if not 0 <= size <= len(data) - at:
        raise Misfit(f"it needs {size} bytes, and {len(data) - at} are left")
    return at + size


def _boolean(data: bytes, at: int) -> int:
    if data[at] > 1:
        raise Misfit(f"{data[at]} is no boolean")
    return at + 1


def _bytes(data: bytes, at: int) -> int:
    size, at = _long(data, at)
    return _fixed(size, data, at)


def _string(data: bytes, at: int) -> int:
    size, at = _long(data, at)
    end = _fixed(size, data, at)
    try:
        data[at:end].decode()
    except UnicodeDecodeError:
        raise Misfit("the string is not UTF-8") from None
    return end


def _union(branches: list[Skip], data: bytes, at: int) -> int:
    index, at = _long(data, at)
    if not 0 <= index < len(branches):
        raise Misfit(f"the union index {index} is out of range")
    return branches[index](data, at)


def _record(fields: list[tuple[str, Skip]], data: bytes, at: int) -> int:
    for name, skip in fields:
        try:
            at = skip(data, at)
        except (Misfit, IndexError) as error:
            misfit = error if isinstance(error, Misfit) else Misfit("the data ends early")
            misfit.fields.append(name)
            raise misfit from None
    return at


def _blocks(item: Skip, data: bytes, at: int) -> int:
    total = 0
    while True:
        count, at = _long(data, at)
        if not count:
            return at
        size = None
        if count < 0:
            size, at = _long(data, at)
        start, total = at, total + abs(count)
        for _ in range(abs(count)):
            at = item(data, at)
            if at == start:
                if total > MAX_EMPTY_ITEMS:
                    raise Misfit(f"an array has more than {MAX_EMPTY_ITEMS} empty items")
                break
        if size is not None and size != at - start:
            raise Misfit(f"a block of {at - start} bytes claims to have {size}")
