"""Builds a regular expression for the JSON objects that fit a topic's inferred types.

Arrow matches it without holding the GIL, so values can be checked on all cores. Values that match
skip the slower check in `Schema.misfits`. So the pattern must never match a value that `misfits`
would reject or would widen the types for. It may fail to match unusual values that do fit.
"""

import re
from typing import Any, Final

import pyarrow as pa

from barnabas.rows.inference import ANY_KEY, LARGE, Type

_MAX_LENGTH: Final = 16_000
"""The limit on a pattern's length. A longer one is slow to compile, or exceeds RE2's memory."""
_SPACE: Final = r"[ \t\r\n]*"
_HEX: Final = "[0-9a-fA-F]"
_CHARACTER: Final = rf"(?:[0-9a-cefA-CEF]{_HEX}|[dD](?:[0-7]|[89abAB]{_HEX}{{2}}\\u[dD][c-fC-F]))"
"""Matches a Unicode escape after its `u`, except for the last two hex digits.

A high surrogate matches only together with the low surrogate that must follow it.
"""
_STRING: Final = rf'"(?:[^"\\\x00-\x1f]|\\["\\/bfnrt]|\\u{_CHARACTER}{_HEX}{{2}})*"'
_SMALL: Final = r"-?(?:0|[1-8]\d{0,15}|9\d{0,14})"
"""Matches integers below 9e15 in magnitude, which a double holds exactly."""
_EXPONENT: Final = r"[eE][+-]?\d\d?"
_SCALARS: Final = {
    "BOOLEAN": "true|false",
    "BIGINT": _SMALL,
    LARGE: r"-?(?:0|[1-8]\d{0,18}|9\d{0,17})",
    "DOUBLE": rf"{_SMALL}(?:\.\d+)?(?:{_EXPONENT})?",
    "VARCHAR": _STRING,
}
_PLAIN_NAME: Final = re.compile(r'[^"\\\x00-\x1f]*')


class _NoPattern(Exception):
    """No pattern can be built: a field may hold any JSON, or there are too many fields."""


def pattern_of(fields: dict[str, Type]) -> str | None:
    """Return an RE2 pattern over bytes for objects with these fields, or None if impractical."""
    try:
        return rf"\A{_SPACE}{_pattern(fields)}{_SPACE}\z" if fields else None
    except _NoPattern:
        return None


def all_match(values: Any, pattern: str) -> bool:
    """Whether each value of a binary Arrow array is null, or is UTF-8 and matches."""
    import pyarrow.compute as pc

    try:
        values.cast(pa.string())
        return bool(pc.all(pc.match_substring_regex(values, pattern), min_count=0).as_py())
    except pa.ArrowInvalid:
        return False


def _pattern(known: Type) -> str:
    if isinstance(known, dict) and ANY_KEY not in known:
        members = (
            f'"{_literal(name)}"{_SPACE}:{_SPACE}{_or_null(each)}'
            for name, each in known.items()
            if _PLAIN_NAME.fullmatch(name)
        )
        return rf"\{{{_separated('|'.join(members))}\}}"
    if isinstance(known, list):
        return rf"\[{_separated(_or_null(known[0]))}\]"
    if not isinstance(known, str) or known not in _SCALARS:
        raise _NoPattern
    return _SCALARS[known]


def _or_null(known: Type) -> str:
    return "null" if known is None else f"(?:null|{_pattern(known)})"


def _separated(item: str) -> str:
    """Return a pattern for any number of `item`, separated by commas."""
    if not item:
        return _SPACE
    if 2 * len(item) > _MAX_LENGTH:
        raise _NoPattern
    return f"{_SPACE}(?:(?:{item}){_SPACE}(?:,{_SPACE}(?:{item}){_SPACE})*)?"


def _literal(name: str) -> str:
    return "".join(
        chr(byte) if bytes([byte]).isalnum() else rf"\x{byte:02x}" for byte in name.encode()
    )
