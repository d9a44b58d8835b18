"""Maps a group id or a transactional id to the internal topic's partition that coordinates it."""

from functools import lru_cache
from typing import Final

_UNITS: Final = "utf-16-be"
#: For strings up to this length, a plain loop is faster than `_folded`.
_SHORT: Final = 64


# Cached, because names can have 32,767 characters and are repeated in every request.
@lru_cache(maxsize=128)
def java_hash(text: str) -> int:
    """Java's `String.hashCode`: a signed 32-bit hash of the string's UTF-16 code units."""
    value = 0
    if len(text) <= _SHORT and text.isascii():
        for byte in text.encode():
            value = (31 * value + byte) & 0xFFFFFFFF
    else:
        value = _folded(text.encode(_UNITS, "surrogatepass"))
    return value - (1 << 32) if value >= 1 << 31 else value


def _folded(units: bytes) -> int:
    """Compute the unsigned hash without a loop over characters, which would take milliseconds.

    One large integer serves as a vector of 64-bit lanes. First each lane gets the hash of its four
    code units. Then the upper half of the lanes is repeatedly folded onto the lower half, using
    hash(a + b) = hash(a) * 31 ** len(b) + hash(b).
    """
    lanes = (len(units) + 7) // 8
    ones = int.from_bytes((1).to_bytes(8, "big") * lanes, "big")
    low_16, low_32 = ones * 0xFFFF, ones * 0xFFFFFFFF
    whole = int.from_bytes(units, "big")
    value = 0
    for shift in (48, 32, 16, 0):
        value = 31 * value + (whole >> shift & low_16)
    while lanes > 1:
        lanes = (lanes + 1) // 2
        upper, lower = value >> 64 * lanes, value & ((1 << 64 * lanes) - 1)
        value = (upper * pow(31, 4 * lanes, 1 << 32) + lower) & low_32
    return value


def partition_for(name: str, partitions: int) -> int:
    """The partition of an internal topic that coordinates `name`.

    Like Kafka, this uses the absolute value of the hash. -2**31 has no absolute value in 32 bits,
    and maps to partition 0.
    """
    value = abs(java_hash(name))
    return 0 if value == 1 << 31 else value % partitions
