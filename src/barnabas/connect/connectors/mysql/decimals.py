"""Decodes MySQL's binary DECIMAL format. Pure.

The digits on each side of the point are stored in groups of up to nine.
"""

from collections.abc import Callable
from decimal import Decimal
from typing import Final

_BYTES: Final = (0, 1, 1, 2, 2, 3, 3, 4, 4, 4)
"""The bytes that a group takes, indexed by its number of digits."""


def decimal_reader(precision: int, scale: int) -> Callable[[bytes, int], tuple[Decimal, int]]:
    """Return a function that decodes a DECIMAL(precision, scale) at an index in some data.

    That function returns the number and the index after it.
    """
    whole = precision - scale
    digits = [n for n in (whole % 9, *[9] * (whole // 9 + scale // 9), scale % 9) if n]
    size, groups = sum(_BYTES[n] for n in digits), []
    shift = 8 * size
    sign_bit, ones = 1 << (shift - 1), (1 << shift) - 1
    for count in digits:
        shift -= 8 * _BYTES[count]
        groups.append((shift, (1 << 8 * _BYTES[count]) - 1, 10**count))

    def read(data: bytes, at: int) -> tuple[Decimal, int]:
        packed, number = int.from_bytes(data[at : at + size]) ^ sign_bit, 0
        if negative := packed & sign_bit:
            packed ^= ones
        for shift, mask, unit in groups:
            number = number * unit + (packed >> shift & mask)
        return Decimal(f"{-number if negative else number}E-{scale}"), at + size

    return read
