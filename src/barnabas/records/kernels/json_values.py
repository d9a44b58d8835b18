"""The checks of JSON values that Streams makes for every record."""

from collections.abc import Callable
from typing import Final

_EXACT_CHARS: Final = 16
"""A number of up to this many characters (15 digits and a point) survives conversion to a float."""


def is_plain(value: object, depth: int) -> bool:
    """Whether `value` survives a JSON round trip, and has at most `depth` levels of nesting."""
    kind = type(value)
    if kind is str or kind is int or kind is bool or value is None:
        return True
    if kind is float and isinstance(value, float):
        return value - value == 0.0
    if depth > 0 and kind is dict and isinstance(value, dict):
        for name, each in value.items():
            if type(name) is not str or not is_plain(each, depth - 1):
                return False
        return True
    if depth > 0 and kind is list and isinstance(value, list):
        return all(is_plain(item, depth - 1) for item in value)
    return False


class Shortcut:
    """Chooses between a fast function, `quick`, and a careful one, `exact`.

    `quick` is called for the common arguments, for which both give the same result.
    """

    def __init__(self, quick: Callable[..., object], exact: Callable[..., object]) -> None:
        self._quick = quick
        self._exact = exact

    def write(self, value: object) -> object:
        """Serialise a value, with `quick` if it has only plain JSON types."""
        return self._quick(value) if is_plain(value, 8) else self._exact(value)

    def number(self, text: str) -> object:
        """Parse the text of a number, with `quick` if a float holds it without loss."""
        short = len(text) <= _EXACT_CHARS and "e" not in text and "E" not in text
        return self._quick(text) if short else self._exact(text)
