"""Reads and writes the protocol's variable-length integers.

The generated codecs and the record code inline the one-byte case, and call these functions for
longer values.
"""

from typing import TypeAlias

from barnabas.wire.errors import ProtocolError

Buffer: TypeAlias = bytes | bytearray | memoryview
"""Any bytes-like object. It repeats `ports.Buffer`, which this lower layer may not import."""


def read_uvarint(buf: Buffer, pos: int) -> tuple[int, int]:
    """Read an unsigned 32-bit varint at `pos`; returns (value, position after it).

    Raises `ProtocolError` when it is cut off or does not fit in 32 bits.
    """
    try:
        byte = buf[pos]
        if byte < 0x80:
            return byte, pos + 1
        value = byte & 0x7F
        shift = 7
        while True:
            pos += 1
            byte = buf[pos]
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                break
            shift += 7
            if shift > 28:
                raise ProtocolError("varint longer than 5 bytes")
    except IndexError:
        raise ProtocolError("varint is cut off") from None
    if value > 0xFFFFFFFF:
        raise ProtocolError("varint does not fit in 32 bits")
    return value, pos + 1


def write_uvarint(out: bytearray, value: int) -> None:
    """Append `value` (0 or more, any size) as an unsigned varint."""
    if value < 0:
        raise ValueError(f"unsigned varint of {value}")
    while value > 0x7F:
        out.append((value & 0x7F) | 0x80)
        value >>= 7
    out.append(value)


def uvarint_size(value: int) -> int:
    """How many bytes `write_uvarint` takes for `value`."""
    return 1 if value < 0x80 else (value.bit_length() + 6) // 7
