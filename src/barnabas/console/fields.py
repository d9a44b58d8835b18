"""The payload of a JSON value, its fields, and conditions on them. Numbers keep every digit."""

from __future__ import annotations

import difflib
import operator
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from decimal import Decimal
from itertools import islice
from typing import Any, Final, NamedTuple

import msgspec

from barnabas.console.errors import ConsoleError

_CONTAINER: Final = msgspec.json.Decoder(dict[str, msgspec.Raw] | list[msgspec.Raw])
_TESTS: Final[dict[str, Callable[[Any, Any], bool]]] = {
    "=": operator.eq,
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_CONDITION: Final = re.compile(
    r"""([^=!<>]+)(==?|!=|<=?|>=?)\s*("[^"]*"|'[^']*'|[^\s=<>"']+)(?:\s+and\s+|\Z)""", re.IGNORECASE
)
_NUMBER: Final = re.compile(r"-?(0|[1-9]\d*)(\.\d+)?([eE][-+]?\d{1,4})?", re.ASCII)
_LIKE_A_NUMBER: Final = re.compile(r"[-+]?[\d.,]+")
#: Python's `json.dumps` writes these words, which JSON lacks. Strings match only to be skipped.
_NOT_FINITE: Final = re.compile(r'"(?:[^"\\]|\\.)*+"?|(NaN|-?Infinity)')
_INDEX: Final = re.compile(r"\[(\d+)\]")
_SAMPLE_VALUES: Final = 50
_SAMPLE_PATHS: Final = 500
_PATH_CHARS: Final = 200


def members(text: str) -> dict[str, str]:
    """The JSON of an object's fields, or of an array's items by index; else nothing."""
    if "NaN" in text or "Infinity" in text:
        text = _NOT_FINITE.sub(lambda each: f'"{each[1]}"' if each[1] else each[0], text)
    try:
        found = _CONTAINER.decode(text)
    except (ValueError, RecursionError):
        return {}
    items = found.items() if isinstance(found, dict) else enumerate(found)
    return {str(name): bytes(raw).decode() for name, raw in items}


def payload(text: str) -> str | None:
    """What is inside the envelope of Connect's `JsonConverter`; None without one."""
    if '"payload"' in text and (found := members(text)).keys() == {"schema", "payload"}:
        is_schema = found["schema"] == "null" or "type" in members(found["schema"])
        return found["payload"] if is_schema else None
    return None


def field(text: str, path: str) -> str | None:
    """The field `a.b.0` as it is shown: a string without its quotes. None if it is missing.

    Unless a field has that very name, `$.a.b[0]`, `.a.b[0]` and `"a".b.0` mean the same.
    """
    if (found := _field(text, path)) is not None:
        return found
    plain = _INDEX.sub(r".\1", path).replace('"', "").removeprefix("$.").removeprefix(".")
    return None if plain == path else _field(text, plain)


def _field(text: str, path: str) -> str | None:
    while path not in (found := members(text)):
        name, _, path = path.partition(".")
        if name not in found:
            return None
        text = found[name]
    with suppress(ValueError):
        return msgspec.json.decode(found[path], type=str)
    return found[path]


def _paths(text: str) -> Iterator[str]:
    """The paths of a value's fields, outer ones first."""
    pending = [("", text)]
    while pending:
        prefix, text = pending.pop(0)
        for name, inner in islice(members(text).items(), 1 if text[:1] == "[" else None):
            if len(path := prefix + name) <= _PATH_CHARS:
                yield path
                pending.append((f"{path}.", inner))


class MissingFields:
    """Those of `paths` that no value has had so far. A field that is null is not missing."""

    def __init__(self, paths: Iterable[str]) -> None:
        self._missing = list(paths)
        self._known: set[str] = set()
        self._values = 0

    def check(self, values: Iterator[str]) -> None:
        """Read `values` for as long as a field is missing."""
        while self._missing and (text := next(values, None)) is not None:
            self._missing = [path for path in self._missing if field(text, path) is None]
            self._values += 1
            if self._missing and self._values <= _SAMPLE_VALUES:
                self._known.update(islice(_paths(text), _SAMPLE_PATHS - len(self._known)))

    def suggestions(self) -> dict[str, list[str]] | None:
        """Each missing field with similar ones of the first values. None if no value was read."""
        return {path: self._similar(path) for path in self._missing} if self._values else None

    def _similar(self, path: str) -> list[str]:
        known = sorted(self._known)
        names = {each.rpartition(".")[2].lower(): each for each in known}
        names |= {each.lower(): each for each in known}
        near = difflib.get_close_matches(path.lower(), names)
        return list(dict.fromkeys(names[each] for each in near))


class Condition(NamedTuple):
    """A comparison of a field with a number or a text."""

    path: str
    sign: str
    wanted: Decimal | str

    def holds(self, text: str) -> bool:
        """A missing field is null. What cannot be compared is only unequal."""
        found = field(text, self.path)
        if found is None or found == "null":
            return self.sign in (("=", "==") if self.wanted == "null" else ("!=",))
        if isinstance(self.wanted, str):
            return _TESTS[self.sign](found, self.wanted)
        if _NUMBER.fullmatch(found):
            return _TESTS[self.sign](Decimal(found), self.wanted)
        return self.sign == "!="


def conditions(text: str) -> list[Condition]:
    """Parse `country = NZ and amount > 10`. Raises `ConsoleError`."""
    found, rest = [], text.strip()
    while rest:
        if not (match := _CONDITION.match(rest)):
            raise ConsoleError(
                f'Write a filter like city = "New York" and amount > 10, not: {rest}'
            )
        path, sign, value = match.groups()
        wanted = value[1:-1] if value[0] in "\"'" else value
        is_number = _NUMBER.fullmatch(value)
        if not is_number and sign[0] in "<>" and _LIKE_A_NUMBER.fullmatch(value):
            raise ConsoleError(f'Write a number like 1000 or 0.5, or "{value}" to compare text.')
        found.append(Condition(path.strip(), sign, Decimal(value) if is_number else wanted))
        rest = rest[match.end() :]
    return found
