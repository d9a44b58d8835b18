"""The hashes by which Kafka's clients map keys to partitions, one by one and for whole lists."""

from __future__ import annotations

import struct
import sys
from array import array
from collections import defaultdict
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from mypy_extensions import i64

_MASK: Final = 0xFFFFFFFF
_M: Final = 0x5BD1E995
_SEED: Final = 0x9747B28C
_LANE: Final = b"\x01\0\0\0\0\0\0\0"
_CHUNK: Final = 1024
_FEW: Final = 16
"""Fewer keys than this of one length are hashed one by one."""
_ONES: Final[dict[int, int]] = {}
"""For each number of lanes up to `_CHUNK`, the integer with a 1 in each. A memo, bounded by that."""


def _words(count: int) -> struct.Struct:
    return struct.Struct(f"<{count}I")


_WORDS: Final = tuple(map(_words, range(32)))


def murmur2(data: bytes) -> int:
    """The 32-bit hash of `data` as Kafka computes it, as an unsigned integer."""
    length = len(data)
    words = length >> 2
    h: i64 = _SEED ^ length  # compiled, these are machine words: no product has more than 63 bits
    for word in (_WORDS[words] if words < len(_WORDS) else _words(words)).unpack_from(data):
        k: i64 = word
        k = (k * _M) & _MASK
        h = ((h * _M) ^ ((k ^ (k >> 24)) * _M)) & _MASK
    if length & 3:
        h = ((h ^ int.from_bytes(data[words << 2 :], "little")) * _M) & _MASK
    h = ((h ^ (h >> 13)) * _M) & _MASK
    return h ^ (h >> 15)


def murmur2_many(keys: Sequence[bytes]) -> list[int]:
    """`murmur2` of each key, in a tenth of the time: all keys of one length at once."""
    lengths = set(map(len, keys))
    if len(lengths) == 1:
        return _of_length(keys, lengths.pop())
    found = [0] * len(keys)
    groups: dict[int, list[int]] = defaultdict(list)
    for index, size in enumerate(map(len, keys)):
        groups[size].append(index)
    for size, indices in groups.items():
        hashes = _of_length([keys[index] for index in indices], size)
        for index, value in zip(indices, hashes, strict=True):
            found[index] = value
    return found


def _of_length(keys: Sequence[bytes], length: int) -> list[int]:
    if len(keys) < _FEW or sys.byteorder != "little":
        return [murmur2(key) for key in keys]
    found: list[int] = []
    for start in range(0, len(keys), _CHUNK):
        found += _lanes(keys[start : start + _CHUNK], length)
    return found


def _lanes(keys: Sequence[bytes], length: int) -> array[int]:
    """One huge integer holds a 64-bit lane per key, of which 32 bits are the hash: each step is one
    operation on all of them, and no product leaves its lane."""
    count = len(keys)
    one = _ONES.get(count)
    if one is None:
        one = _ONES[count] = int.from_bytes(_LANE * count, "little")
    low = one * _MASK
    whole = length >> 2
    words = (length + 3) >> 2
    if length & 3:
        filler = bytes(-length & 3)
        keys = [key + filler for key in keys]
    source = array("I", b"".join(keys))
    spread = array("I", bytes(8 * count))
    h = one * (_SEED ^ length)
    for word in range(words):
        spread[0::2] = source[word::words]
        k = int.from_bytes(spread.tobytes(), "little")
        if word < whole:
            k = (k * _M) & low
            k = ((k ^ ((k >> 24) & one * 0xFF)) * _M) & low
            h = ((h * _M) & low) ^ k
        else:
            h = ((h ^ k) * _M) & low
    h = ((h ^ ((h >> 13) & one * 0x7FFFF)) * _M) & low
    h ^= (h >> 15) & one * 0x1FFFF
    return array("Q", h.to_bytes(8 * count, "little"))


def fnv1a(data: bytes) -> int:
    """FNV-1a as librdkafka and Sarama have it: the absolute value of the signed 32-bit hash."""
    h = 0x811C9DC5
    for byte in data:
        h = ((h ^ byte) * 0x01000193) & _MASK
    return h if h < 0x80000000 else 0x1_0000_0000 - h
