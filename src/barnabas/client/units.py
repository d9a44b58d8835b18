"""Parses durations and sizes as users write them, such as `7d`, `2 weeks` or `1.5 GiB`."""

import re
from collections.abc import Mapping
from fractions import Fraction
from typing import Final

_AMOUNT: Final = re.compile(
    r"((?:\d{1,19}|[1-9]\d{0,2}(?:,\d{3}){1,6})(?:\.\d{1,9})?)\s*([a-zA-Z]*)"
)
_SPANS_MS: Final = {
    name: size_ms
    for *short, word, size_ms in (
        ("ms", "millisecond", 1),
        ("s", "sec", "second", 1000),
        ("m", "min", "minute", 60_000),
        ("h", "hour", 3_600_000),
        ("d", "day", 86_400_000),
        ("w", "week", 604_800_000),
    )
    for name in (*short, word, f"{word}s")
}
_SIZES: Final = dict.fromkeys(("", "b", "byte", "bytes"), 1) | {
    prefix + suffix: base**power
    for power, prefix in enumerate("kmgt", 1)
    for suffix, base in (("b", 1000), ("ib", 1024))
}


def span_ms(text: str) -> int | None:
    """Parse a duration into whole ms. None for any other text, and for `6M`, which may be months."""
    return None if text.endswith("M") else _amount(text, _SPANS_MS)


def size_bytes(text: str) -> int | None:
    """Parse a size into whole bytes. A GB has 10**9 and a GiB 2**30. None for any other text."""
    return _amount(text, _SIZES)


def _amount(text: str, units: Mapping[str, int]) -> int | None:
    if not (found := _AMOUNT.fullmatch(text)) or found[2].lower() not in units:
        return None
    amount = Fraction(found[1].replace(",", "")) * units[found[2].lower()]
    return int(amount) if amount.is_integer() else None
