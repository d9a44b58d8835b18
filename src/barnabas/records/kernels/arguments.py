"""Checks the keys, values and headers that are passed to `send`, and copies mutable ones."""

from collections.abc import Mapping
from typing import Any

from barnabas.records.kernels.decoding import Headers


def as_bytes(name: str, value: object) -> bytes | None:
    """Return bytes, copying a mutable buffer. Raises `TypeError`."""
    if value is None or isinstance(value, bytes):
        return value
    if isinstance(value, bytearray | memoryview):
        return bytes(value)
    raise TypeError(f"{name}: expected bytes or None, not {type(value).__name__}")


def as_headers(headers: Any) -> Headers:
    """Convert headers to a tuple of (name, value) pairs.

    Headers that are already immutable are returned as the same object, so that `send` can recognise
    them when they are passed again. Raises `TypeError`, or `ValueError` for a name that cannot be
    encoded as UTF-8.
    """
    found: list[tuple[str, bytes | None]] = []
    immutable = type(headers) is tuple
    for pair in header_pairs(headers):
        try:
            name, content = pair
        except TypeError, ValueError:
            raise TypeError(f"headers: {pair!r} is not a pair of a name and bytes") from None
        if not isinstance(name, str):
            raise TypeError(f"header: a name is a str, not {type(name).__name__}")
        name.encode()
        kept = as_bytes("header", content)
        immutable = immutable and kept is content and type(pair) is tuple
        found.append((name, kept))
    return tuple(headers if immutable else found)


def header_pairs(headers: Any) -> Any:
    """The (name, value) pairs of headers, which may be given as pairs or as a mapping."""
    if isinstance(headers, (tuple, list)):  # faster than the check for `Mapping` below
        return headers
    return headers.items() if isinstance(headers, Mapping) else headers
