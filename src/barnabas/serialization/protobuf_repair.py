"""Rewrites a Protobuf message that Google's parser refuses, so that its sound parts can be read.

The parser refuses a whole message for one string that is not UTF-8, or for one value that is nested
100 messages deep. Other languages' libraries write both.
"""

import re
from typing import Any, Final

from barnabas.wire.primitives import read_uvarint, write_uvarint

_MAX_DEPTH: Final = 90
_DELIMITED: Final = 2
_SCALARS: Final = {0: rb"[\x80-\xff]{0,9}[\0-\x7f]", 1: rb".{8}", 5: rb".{4}"}
"""A value of each wire type that has no length in front."""
_MATCH_SCALAR: Final = {kind: re.compile(each, re.DOTALL).match for kind, each in _SCALARS.items()}


def repaired(data: memoryview, descriptor: Any, depth: int = 0) -> bytearray:
    """Replace invalid bytes in strings with U+FFFD, and empty the messages that lie too deep.

    Raises `ValueError` or `ProtocolError` if the data is no message at all.
    """
    made, at, fields = bytearray(), 0, descriptor.fields_by_number
    while at < len(data) and depth < _MAX_DEPTH:
        tag, at = read_uvarint(data, at)
        write_uvarint(made, tag)
        if (kind := tag & 7) != _DELIMITED:
            if kind not in _MATCH_SCALAR or not (scalar := _MATCH_SCALAR[kind](data, at)):
                raise ValueError("a field is malformed")
            made += scalar[0]
            at = scalar.end()
            continue
        size, start = read_uvarint(data, at)
        if (at := start + size) > len(data):
            raise ValueError("a field is cut off")
        value: bytes | bytearray | memoryview = data[start:at]
        if (field := fields.get(tag >> 3)) and field.type == field.TYPE_STRING:
            value = str(value, errors="replace").encode()
        elif field and field.type == field.TYPE_MESSAGE:
            value = repaired(data[start:at], field.message_type, depth + 1)
        write_uvarint(made, len(value))
        made += value
    return made
