"""Decodes MySQL's values into cells. Pure.

A cell is a Python value that is the same whether it comes from the binary log or from a query.
Streamed changes and snapshots can therefore share the conversion to Debezium's types.

| column family                             | cell                      |
|-------------------------------------------|---------------------------|
| integers, year, bit                       | `int`                     |
| float, double                             | `float`                   |
| decimal                                   | `Decimal`                 |
| date                                      | days since 1970           |
| time                                      | microseconds              |
| datetime, timestamp                       | microseconds since 1970   |
| text, enum, set, json, uuid, inet4, inet6 | `str`                     |
| bytes, binary, geometry, point, vector    | `bytes`                   |

An invalid date, such as 2024-02-00, stays text, and a date or time of all zeros is `ZERO_DATE`.
Text that is not valid in its character set stays bytes. `types.py` refuses both, so that the
settings for values that can't be converted apply to them.
"""

import re
import socket
import struct
import zlib
from collections.abc import Callable, Sequence
from datetime import date
from decimal import Decimal
from functools import lru_cache
from typing import Any, Final, TypeAlias
from uuid import UUID

from barnabas.connect.connectors.capture.kinds import Cells
from barnabas.connect.connectors.mysql.binary_json import json_text
from barnabas.connect.connectors.mysql.columns import INTEGERS, MARIADB_BINARY_TYPES, Column, quoted
from barnabas.connect.connectors.mysql.decimals import decimal_reader

Reader: TypeAlias = Callable[[bytes, int], tuple[Any, int]]
"""Decodes one value at an index in a row event's data. Returns the cell and the next index."""
Decode: TypeAlias = Callable[[bytes], str]
ZERO_DATE: Final = "0000-00-00"
_DAY_US: Final = 86_400_000_000
_EPOCH_DAY: Final = date(1970, 1, 1).toordinal()
_FORMATS: Final = {"tinyint": "b", "smallint": "h", "int": "i", "bigint": "q"}


def _inet6(data: bytes) -> str:
    """Format an IPv6 address as MariaDB does.

    Unlike `inet_ntop`, MariaDB also shortens a single group of zeros to `::`.
    """
    groups = struct.unpack(">8H", data)
    if not any(groups[:5]) and (groups[5] == 0xFFFF or (not groups[5] and groups[6])):
        return f"::{'ffff:' * bool(groups[5])}{socket.inet_ntoa(data[12:])}"
    text = f":{':'.join(f'{each:x}' for each in groups)}:"
    if gap := max(re.finditer(":(?:0:)+", text), key=lambda each: len(each[0]), default=None):
        return f"{text[1 : gap.start()]}::{text[gap.end() : -1]}"
    return text[1:-1]


_AS_TEXT: Final[dict[str, Decode]] = {
    "uuid": lambda data: str(UUID(bytes=data)),
    "inet4": socket.inet_ntoa,
    "inet6": _inet6,
}


@lru_cache(maxsize=4096)
def _day(year: int, month: int, day: int) -> int | str:
    try:
        # Python has no year 0, but the calendar repeats every 400 years.
        if year == 0 and month and day:
            return date(400, month, day).toordinal() - _EPOCH_DAY - 146_097
        return date(year, month, day).toordinal() - _EPOCH_DAY
    except ValueError:
        return f"{year:04}-{month:02}-{day:02}"


def _datetime_cell(day: int | str, micros: int) -> int | str:
    if isinstance(day, int):
        return day * _DAY_US + micros
    return f"{ZERO_DATE} with a time" if day == ZERO_DATE and micros else day


def _number(column: Column) -> Reader:
    family, signed = column.family, not column.unsigned
    if family == "mediumint":
        return lambda data, at: (int.from_bytes(data[at : at + 3], "little", signed=signed), at + 3)
    letter = _FORMATS.get(family) or family[0]
    layout = struct.Struct(f"<{letter if signed else letter.upper()}")
    unpack, size = layout.unpack_from, layout.size
    return lambda data, at: (unpack(data, at)[0], at + size)


def _invalid_text(error: UnicodeDecodeError) -> str | bytes:
    """Return the cell for text that could not be decoded.

    Old clients store an emoji as two surrogates, which are joined here.
    """
    try:
        text = error.object.decode(error.encoding, "surrogatepass")
        return text.encode("utf-16", "surrogatepass").decode("utf-16")
    except UnicodeError:
        return error.object


def _lenient(decode: Decode) -> Callable[[bytes], str | bytes]:
    def read(data: bytes) -> str | bytes:
        try:
            return decode(data)
        except UnicodeDecodeError as error:
            return _invalid_text(error) if error.object == data else data

    return read


def _sized(width: int, convert: Callable[[bytes], Any]) -> Reader:
    def short(data: bytes, at: int) -> tuple[Any, int]:
        end = at + 1 + data[at]
        return convert(data[at + 1 : end]), end

    def long(data: bytes, at: int) -> tuple[Any, int]:
        start = at + width
        end = start + int.from_bytes(data[at:start], "little")
        return convert(data[start:end]), end

    return short if width == 1 else long


def _fixed(size: int, order: Any, convert: Callable[[int], Any]) -> Reader:
    return lambda data, at: (convert(int.from_bytes(data[at : at + size], order)), at + size)


def _temporal(column: Column) -> Reader:
    """Return the reader for a TIME, DATETIME or TIMESTAMP column.

    The value is one big-endian number. The whole seconds come first, and then the fraction, with
    one byte for every two digits.
    """
    extra = (column.scale + 1) // 2
    bits, unit = 8 * extra, (0, 10_000, 100, 1)[extra]
    fraction = (1 << bits) - 1

    def clock(number: int, hours: int) -> int:
        whole = number >> bits
        seconds = (whole >> 12 & hours) * 3600 + (whole >> 6 & 63) * 60 + (whole & 63)
        return seconds * 1_000_000 + (number & fraction) * unit

    def time(number: int) -> int:
        number -= 0x800000 << bits
        return -clock(-number, 1023) if number < 0 else clock(number, 1023)

    def datetime(number: int) -> int | str:
        day = number >> (bits + 17) & 0x3FFFFF
        return _datetime_cell(_day(*divmod(day >> 5, 13), day & 31), clock(number, 31))

    def timestamp(number: int) -> int | str:
        return (number >> bits) * 1_000_000 + (number & fraction) * unit or ZERO_DATE

    size, convert = {"time": (3, time), "datetime": (5, datetime), "timestamp": (4, timestamp)}[
        column.family
    ]
    return _fixed(size + extra, "big", convert)


def _inflated(data: bytes) -> bytes:
    """Decompress a value of one of MariaDB's COMPRESSED columns.

    If the first byte is 0, the rest is not compressed. Otherwise that byte holds the compression
    method, a flag for zlib data without a header, and the size of the length field that follows.
    """
    if not data or not data[0]:
        return data[1:]
    if data[0] >> 4 != 8:
        raise ValueError("a column is compressed by another method than zlib")
    return zlib.decompress(data[1 + (data[0] & 7) :], -15 if data[0] & 8 else 15)


def log_reader(column: Column, width: int, decode: Decode, *, compressed: bool = False) -> Reader:
    """Return the function that decodes a column's values in row events.

    `width` and `compressed` come from the `TableMap`. `decode` decodes the column's character set.
    """
    if compressed:
        convert = _lenient(decode) if column.family == "text" else bytes
        return _sized(width, lambda data: convert(_inflated(data)))
    family, labels, size = (
        column.family,
        column.labels,
        MARIADB_BINARY_TYPES.get(column.family, column.size),
    )
    if family in (*INTEGERS, "float", "double"):
        return _number(column)
    if family in ("time", "datetime", "timestamp"):
        return _temporal(column)
    if family == "decimal":
        return decimal_reader(size, column.scale)
    if family == "binary" or family in MARIADB_BINARY_TYPES:  # the log omits trailing zero bytes
        show = _AS_TEXT.get(family, bytes)
        return _sized(width, lambda data: show(data.ljust(size, b"\0")))
    fixed = {
        "bit": _fixed((size + 7) // 8, "big", int),
        "year": _fixed(1, "big", lambda n: n and n + 1900),
        "date": _fixed(3, "little", lambda n: _day(n >> 9, n >> 5 & 15, n & 31)),
        "enum": _fixed(width, "little", ("", *labels).__getitem__),
        "set": _fixed(
            width, "little", lambda n: ",".join(x for at, x in enumerate(labels) if n >> at & 1)
        ),
    }
    converters: dict[str, Callable[[bytes], Any]] = {
        "text": _lenient(decode),
        "json": _lenient(json_text),
    }
    return fixed.get(family) or _sized(width, converters.get(family, bytes))


def read_rows(data: bytes, readers: Sequence[Reader]) -> list[Cells]:
    """Decode all row images in a row event's data. Raises one of `MALFORMED`."""
    rows, at, end = [], 0, len(data)
    size, everything = (len(readers) + 7) // 8, (1 << len(readers)) - 1
    while at < end:
        nulls = int.from_bytes(data[at : (at := at + size)], "little") & everything
        row: Cells = []
        for read in readers:
            if nulls & 1:
                row.append(None)
            else:
                cell, at = read(data, at)
                row.append(cell)
            nulls >>= 1
        rows.append(row)
    if at != end:
        raise ValueError("the rows do not fit their table map")
    return rows


def selected(column: Column) -> str:
    """Return the SQL expression that selects a column's value without loss.

    The server prints a FLOAT with only six digits, so it is converted to DOUBLE first. MariaDB
    prints a YEAR(2) without its century.
    """
    name = quoted(column.name)
    if column.declared.text == "year(2)":
        return f"YEAR({name})"
    return f"{name} + 0e0" if column.family in ("float", "double") else name


def _clock(text: bytes) -> int:
    whole, _, fraction = text.partition(b".")
    hours, minutes, seconds = whole.split(b":")
    micros = ((abs(int(hours)) * 60 + int(minutes)) * 60 + int(seconds)) * 1_000_000
    micros += int(fraction.ljust(6, b"0"))
    return -micros if text[:1] == b"-" else micros


@lru_cache(maxsize=4096)
def _date(text: bytes) -> int | str:
    return _day(int(text[:4]), int(text[5:7]), int(text[8:10]))


_FROM_TEXT: Final[dict[str, Callable[[bytes], Any]]] = {
    **dict.fromkeys((*INTEGERS, "year"), int),
    **dict.fromkeys(("float", "double"), float),
    **dict.fromkeys(("bytes", "binary", "geometry", "point", "vector"), bytes),
    **dict.fromkeys(
        ("datetime", "timestamp"), lambda t: _datetime_cell(_date(t[:10]), _clock(t[11:]))
    ),
    "decimal": lambda text: Decimal(text.decode()),
    "bit": int.from_bytes,
    "date": _date,
    "time": _clock,
}


def text_reader(column: Column) -> Callable[[bytes], Any]:
    """Return the function that converts the query result of `selected(column)` to a cell.

    The session must use UTC and UTF-8.
    """
    return _FROM_TEXT.get(column.family) or _lenient(bytes.decode)
