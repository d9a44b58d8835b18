"""Converts MySQL's binary JSON to compact JSON text, as Debezium does for the log. Pure."""

import base64
import struct
from json.encoder import encode_basestring
from typing import Final

from barnabas.connect.connectors.mysql.decimals import decimal_reader

_LITERAL, _STRING, _OPAQUE = 4, 12, 15
_NUMBERS: Final = {kind: struct.Struct(f"<{letter}") for kind, letter in enumerate("hHiIqQd", 5)}
_DECIMAL, _TIMESTAMP, _DATE, _TIME, _DATETIME = 246, 7, 10, 11, 12


def json_text(data: bytes) -> str:
    """Return the JSON text of a binary value. Raises one of `MALFORMED`.

    Empty data means JSON null, as it does to the server.
    """
    return _value(data, data[0], 1) if data else "null"


def _value(data: bytes, kind: int, at: int) -> str:
    if kind < _LITERAL:
        return _container(data, at, is_object=kind < 2, width=4 if kind & 1 else 2)
    if kind == _LITERAL:
        return ("null", "true", "false")[data[at]]
    if kind == _STRING:
        return encode_basestring(_content(data, at).decode())
    if kind == _OPAQUE:
        return _opaque(data[at], _content(data, at + 1))
    return repr(_NUMBERS[kind].unpack_from(data, at)[0])


def _content(data: bytes, at: int) -> bytes:
    """Return the length-prefixed bytes at `at`. The length is a varint, seven bits per byte."""
    length = shift = 0
    while True:
        byte, at = data[at], at + 1
        length, shift = length | (byte & 127) << shift, shift + 7
        if byte < 128:
            return data[at : at + length]


def _container(data: bytes, start: int, *, is_object: bool, width: int) -> str:
    """Decode an object or an array.

    After the count and the size come an entry for each key, and then an entry for each value. The
    offsets in these entries are relative to `start`.
    """

    def number(at: int, size: int = width) -> int:
        return int.from_bytes(data[at : at + size], "little")

    count, at, keys, items = number(start), start + 2 * width, [], []
    for _ in range(count if is_object else 0):
        place = start + number(at)
        keys.append(encode_basestring(data[place : place + number(at + width, 2)].decode()))
        at += width + 2
    for _ in range(count):
        kind = data[at]
        is_inline = _LITERAL <= kind <= (8 if width == 4 else 6)
        items.append(_value(data, kind, at + 1 if is_inline else start + number(at + 1)))
        at += width + 1
    if is_object:
        return "{" + ",".join(f"{key}:{item}" for key, item in zip(keys, items, strict=True)) + "}"
    return f"[{','.join(items)}]"


def _opaque(code: int, data: bytes) -> str:
    """Decode an embedded SQL value, such as a decimal or a date, as the server prints it."""
    if code == _DECIMAL:
        return f"{decimal_reader(data[0], data[1])(data, 2)[0]:f}"
    if code not in (_TIMESTAMP, _DATE, _TIME, _DATETIME):
        return encode_basestring(f"base64:type{code}:{base64.encodebytes(data).decode().strip()}")
    packed = int.from_bytes(data, "little", signed=True)
    whole, micros = divmod(abs(packed), 1 << 24)
    rest = f":{whole >> 6 & 63:02}:{whole & 63:02}.{micros:06}"
    if code == _TIME:
        return f'"{"-" * (packed < 0)}{whole >> 12:02}{rest}"'
    year, month = divmod(whole >> 22, 13)
    day = f"{year:04}-{month:02}-{whole >> 17 & 31:02}"
    return f'"{day}"' if code == _DATE else f'"{day} {whole >> 12 & 31:02}{rest}"'
