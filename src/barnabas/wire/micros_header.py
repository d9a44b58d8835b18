"""A record header that adds microseconds to Connect's Time and Timestamp, for Connect and SQL.

These types are stored as milliseconds, and a topic's consumers rely on that unit. So if a record
has more precise values, the source adds this header, and readers use it to restore the precision.

The header is a JSON object such as `{"/value/at":1700000000123456}`. It maps a JSON pointer to each
such field to the field's complete value in microseconds. The precision is restored only if the
field still holds the same millisecond.
"""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal
from itertools import count
from typing import Any, Final, NamedTuple, TypeAlias

HEADER: Final = "__barnabas.micros"
Times: TypeAlias = Mapping[tuple[str, ...], int]
"""The parsed header: microseconds by field path. A path begins with `key` or `value`."""
_TOKEN: Final = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"|(-?[0-9][0-9.eE+-]*)')


class FieldLocation(NamedTuple):
    """The location of a field in a decoded value: the field is `holder[name]`."""

    holder: Any
    name: Any


class _Number(NamedTuple):
    """A number in a JSON text. `ordinal` is how many numbers precede it."""

    ordinal: int
    text: str

    def __str__(self) -> str:
        return self.text


def step(name: object) -> str:
    """Escape a field name, index or map key as one segment of a JSON pointer."""
    return "/" + str(name).replace("~", "~0").replace("/", "~1")


def parse(data: bytes | None) -> Times:
    """Parse the header's value. Raises `ValueError`.

    If the source's header converter is JsonConverter, the text is wrapped in a JSON string or in a
    schema envelope. Both are unwrapped.
    """
    try:
        node = json.loads((data or b"").decode())
        node = node.get("payload", node) if isinstance(node, dict) else node
        node = json.loads(node) if isinstance(node, str) else node
    except ValueError, RecursionError:
        node = None
    if not isinstance(node, dict) or not all(
        type(micros) is int and re.match("/(key|value)(/|$)", pointer)
        for pointer, micros in node.items()
    ):
        raise ValueError(f"the header {HEADER} is not a JSON object of fields and microseconds")
    return {
        tuple(each.replace("~1", "/").replace("~0", "~") for each in pointer.split("/")[1:]): micros
        for pointer, micros in node.items()
    }


def field_locations(holder: Any, steps: Sequence[str]) -> Iterator[FieldLocation]:
    """Yield each field in `holder` that the path `steps` could refer to.

    There can be several. JSON that is read without a schema may have a schema envelope, and
    represents some maps as lists of pairs.
    """
    for place in _children(holder, steps[0]):
        inner = place.holder[place.name]
        if len(steps) > 1:
            yield from field_locations(inner, steps[1:])
        else:
            yield place
        if isinstance(inner, dict) and inner.keys() == {"schema", "payload"}:
            yield from field_locations(inner, ("payload", *steps[1:]))


def _children(holder: Any, name: str) -> Iterator[FieldLocation]:
    if isinstance(holder, dict):
        keys = [name] if name in holder else [key for key in holder if str(key) == name]
        yield from (FieldLocation(holder, key) for key in keys)
    elif isinstance(holder, list):
        # A list may represent a map, as `[key, value]` pairs, so try that first. Treating `name` as
        # a list index could select a map key that happens to equal the field's time.
        for pair in holder if holder and isinstance(holder[0], list) else ():
            if isinstance(pair, list) and len(pair) == 2 and str(pair[0]) == name:
                yield FieldLocation(pair, 1)
        if name.isdecimal() and len(name) < 10 and int(name) < len(holder):
            yield FieldLocation(holder, int(name))


def milliseconds(micros: int) -> str:
    """Format microseconds as a JSON number of milliseconds with three decimals."""
    return str(Decimal(f"{micros}e-3"))


def with_fractions(text: str, part: str, times: Times) -> tuple[str, int]:
    """Add the decimals from `times` to the millisecond values in the JSON `text`.

    `part` is "key" or "value". Returns the new text and the number of values that were matched. No
    other character changes. Text that is not JSON is returned unchanged.
    """
    ordinals = count()

    def number(digits: str) -> _Number:
        return _Number(next(ordinals), digits)

    try:
        root = {part: json.loads(text, parse_int=number, parse_float=number)}
    except ValueError, RecursionError:
        return text, 0
    changes = {}
    for steps, micros in times.items():
        for holder, name in field_locations(root, steps):
            found, exact = holder[name], milliseconds(micros)
            if isinstance(found, _Number) and found.text in (str(micros // 1000), exact):
                changes[found.ordinal] = exact
                break
    ordinals = count()
    changed = _TOKEN.sub(lambda m: changes.get(next(ordinals), m[0]) if m[1] else m[0], text)
    return changed, len(changes)
