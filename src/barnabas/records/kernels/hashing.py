"""The hashes by which Kafka's clients map keys to partitions.

No multiplication here has a result of more than 63 bits, so none overflows an `i64`.
"""

from typing import TYPE_CHECKING, Final

from librt.strings import read_i32_le

if TYPE_CHECKING:
    from mypy_extensions import i64

_MASK: Final = 0xFFFFFFFF
_POSITIVE: Final = 0x7FFFFFFF
_M: Final = 0x5BD1E995
_SEED: Final = 0x9747B28C


def murmur2(data: bytes) -> i64:
    """The 32-bit hash of `data` as Kafka computes it, unsigned."""
    length: i64 = len(data)
    h: i64 = (_SEED ^ length) & _MASK
    pos: i64 = 0
    while pos + 4 <= length:
        k: i64 = int(read_i32_le(data, pos))
        k = ((k & _MASK) * _M) & _MASK
        h = ((h * _M) ^ ((k ^ (k >> 24)) * _M)) & _MASK
        pos += 4
    if pos < length:
        tail: i64 = 0
        while pos < length:
            length -= 1
            tail = (tail << 8) | data[length]
        h = ((h ^ tail) * _M) & _MASK
    h = ((h ^ (h >> 13)) * _M) & _MASK
    return h ^ (h >> 15)


def fnv1a(data: bytes) -> i64:
    """FNV-1a as librdkafka and Sarama have it: the absolute value of the signed 32-bit hash."""
    h: i64 = 0x811C9DC5
    length: i64 = len(data)
    for pos in range(length):
        h = ((h ^ data[pos]) * 0x01000193) & _MASK
    return h if h <= _POSITIVE else _MASK + 1 - h
