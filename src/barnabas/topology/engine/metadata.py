"""The metadata of a committed offset, in Java's format: stream time and named times."""

from __future__ import annotations

import base64
import struct
from collections.abc import Mapping

from barnabas.topology.serdes import INT32, INT64


def encode_metadata(stream_time: int, times: Mapping[str, int]) -> str:
    """Base64 of version 2, the stream time, and the count and entries of `times`, if any."""
    data = b"\x02" + INT64.pack(stream_time) + (INT32.pack(len(times)) if times else b"")
    for name, time in times.items():
        data += INT32.pack(len(name.encode())) + name.encode() + INT64.pack(time)
    return base64.b64encode(data).decode()


def decode_metadata(text: str) -> tuple[int, dict[str, int]]:
    """The reverse. Metadata that another tool wrote gives no times."""
    try:
        data = base64.b64decode(text, validate=True)
        if data[:1] not in (b"\x01", b"\x02"):
            return -1, {}
        times, position = {}, 13
        while position < len(data):
            end = position + 4 + struct.unpack_from(">I", data, position)[0]
            times[data[position + 4 : end].decode()] = INT64.unpack_from(data, end)[0]
            position = end + 8
        return INT64.unpack_from(data, 1)[0], times
    except (ValueError, struct.error):
        return -1, {}
