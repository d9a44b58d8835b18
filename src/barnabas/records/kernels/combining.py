"""Derives the CRC-32C of a run of batches from their own CRCs, without reading their records.

A CRC is the remainder of a polynomial division. Appending `n` bytes multiplies the earlier remainder
by x to the power of `8 * n`, and adds the CRC of the new bytes. A polynomial is held in 32 bits, with
the coefficient of x to the power of 0 in the highest bit.
"""

from typing import TYPE_CHECKING, Any, Final

from librt.strings import read_i32_be

from barnabas.records.checksum import crc32c

if TYPE_CHECKING:
    from mypy_extensions import i64

_POLYNOMIAL: Final = 0x82F63B78
_ONE: Final = 0x80000000
_MASK: Final = 0xFFFFFFFF
_DIGIT_BITS: Final = 11
_DIGITS: Final = 1 << _DIGIT_BITS
_crc32c: Final = crc32c
_FACTORS: Final[list[int]] = []
"""Entry `place * _DIGITS + digit` is the factor that appends `digit * _DIGITS ** place` bytes."""


def _multiply(left: i64, right: i64) -> i64:
    product: i64 = 0
    bit: i64 = 31
    while bit >= 0:
        product ^= right & -(left >> bit & 1)
        right = right >> 1 ^ _POLYNOMIAL & -(right & 1)
        bit -= 1
    return product


def _factors() -> list[int]:
    factors: list[int] = []
    step: i64 = _ONE >> 8
    for _ in range(3):
        factor: i64 = _ONE
        for _ in range(_DIGITS):
            factors.append(factor)
            factor = _multiply(factor, step)
        step = factor
    return factors


def crc_of_batches(parts: list[Any], start: int) -> int:
    """Continue the checksum `start` over `parts`, which has two buffers for each batch.

    A batch's first buffer must be `bytes`, and end with the CRC of the second. Only the first is read.
    """
    if not _FACTORS:
        _FACTORS[:] = _factors()
    crc: i64 = start
    for at in range(0, len(parts), 2):
        front: bytes = parts[at]
        size: i64 = len(parts[at + 1])
        place: i64 = 0
        crc = _crc32c(front, crc)
        while size:
            crc = _multiply(crc, _FACTORS[place + (size & _DIGITS - 1)])
            size >>= _DIGIT_BITS
            place += _DIGITS
        crc ^= int(read_i32_be(front, len(front) - 4)) & _MASK
    return crc
