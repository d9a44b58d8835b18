"""Parses and evaluates a filter on fields, such as `city = Oslo and (amount > 10 or tags contains new)`.

It selects the records that the same condition selects in SQL (`rows/comparisons.py`). So a missing
field is null, and only `= null` matches null. Where SQL would fail, as for a word against a number,
only `!=` holds, and the page warns. The filter has no `::text`, so quotes around a number mean that.
"""

import operator
import re
from base64 import b64encode
from collections.abc import Callable, Iterable
from contextlib import suppress
from datetime import tzinfo
from decimal import Decimal
from typing import Any, Final, NamedTuple

from barnabas.client.positions import time_zone
from barnabas.console.errors import ConsoleError
from barnabas.console.fields import Fields, members, unquoted
from barnabas.rows.comparisons import NUMBER, instant_ns

_TESTS: Final[dict[str, Callable[[Any, Any], bool]]] = {
    **dict.fromkeys(("=", "==", "contains"), operator.eq),
    **dict.fromkeys(("!=", "<>"), operator.ne),
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_CONDITION: Final = (
    r"""([^=!<>]+?)(==?|!=|<>|<=?|>=?|\scontains(?=\s))\s*("[^"]*"|'[^']*'|[^\s=<>"'{0}]+)"""
    r"(?=\s+(?:and|or)[\s(]|\s*(?:\Z{1}))"
)
_PLAIN_NUMBER: Final = re.compile(r"-?(0|[1-9]\d*)(\.\d+)?([eE][-+]?\d{1,4})?", re.ASCII)
_LIKE_A_NUMBER: Final = re.compile(r"[-+]?[\d.,]+")
_NUMBER: Final = re.compile(NUMBER, re.ASCII)
_MAX_DEPTH: Final = 20
_SAMPLE_CHARS: Final = 60


def _number(text: str) -> Decimal | None:
    with suppress(ArithmeticError):
        return Decimal(text) if _NUMBER.fullmatch(text) else None
    return None


class _Condition(NamedTuple):
    """A comparison with a literal, which is given as text, and as a number and a time if it is one."""

    path: str
    sign: str
    text: str
    is_quoted: bool
    number: Decimal | None
    instant: int | None
    zone: tzinfo | None

    def holds(self, record: Fields, uncompared: dict[str, str | None]) -> bool:
        shown, verdict, test = None, None, _TESTS[self.sign]
        for found in record.find(self.path):
            shown = shown or found
            if (compared := self._compared(found)) is not None:
                uncompared[self.path], verdict = None, compared
            if found == f'"{b64encode(self.text.encode()).decode()}"':
                continue  # These may be bytes that the schema's newest version reads as text.
            # The first form that can be compared decides, but a header's name may be repeated.
            is_decided = verdict is not None or found == "null" or self._is_null()
            if verdict or (is_decided and not self.path.startswith("_headers")):
                break
        if verdict is not None:
            return verdict
        if shown is None or shown == "null":
            return test is operator.eq and self.sign != "contains" and self._is_null()
        if not self._is_null():
            uncompared.setdefault(self.path, shown[:_SAMPLE_CHARS])
        return test is operator.ne

    def _is_null(self) -> bool:
        return not self.is_quoted and self.text.lower() == "null"

    def _compared(self, found: str | None) -> bool | None:
        """Compare with a field's JSON. Returns None if the two cannot be compared."""
        if found is None or found == "null" or self._is_null():
            return None
        test, text, is_text = _TESTS[self.sign], unquoted(found), found.startswith('"')
        if self.sign == "contains":
            if found.startswith("["):
                return any(map(self._replace(sign="=")._compared, members(found).values()))
            return self.text in (members(found) if found.startswith("{") else text)
        if self.number is not None and (number := _number(text)) is not None:
            is_numeric = not is_text or (not self.is_quoted and _PLAIN_NUMBER.fullmatch(self.text))
            return test(number, self.number) if is_numeric else test(text, self.text)
        if self.instant is not None and (instant := instant_ns(text, self.zone)) is not None:
            return test(instant, self.instant)
        if found in ("true", "false"):
            return test(text, self.text.lower()) if self.text.lower() in ("true", "false") else None
        is_word = self.is_quoted or not _PLAIN_NUMBER.fullmatch(self.text)
        return test(text, self.text) if is_word and (is_text or found[0] in "[{") else None


class _Group(NamedTuple):
    """Conditions that are joined by `all` or `any`."""

    join: Callable[[Iterable[bool]], bool]
    parts: list[_Group | _Condition]

    def holds(self, record: Fields, uncompared: dict[str, str | None]) -> bool:
        return self.join(each.holds(record, uncompared) for each in self.parts)


class Filter:
    """A parsed filter. `and` binds tighter than `or`. An empty one holds for every value."""

    def __init__(self, text: str, zone: str | None = None) -> None:
        """`zone` is that of times without one, by default the machine's. Raises `ConsoleError`."""
        self._rest, self._zone = text.strip(), time_zone(zone) if zone else None
        self.paths: list[str] = []
        self._root = self._group(0) if self._rest else _Group(all, [])
        if self._rest:
            raise self._error()

    def holds(self, record: Fields | str, uncompared: dict[str, str | None] | None = None) -> bool:
        """Whether a record, or a value's JSON, matches. Adds to `MissingFields.uncompared`."""
        record = Fields(iter([record])) if isinstance(record, str) else record
        return self._root.holds(record, {} if uncompared is None else uncompared)

    def _error(self) -> ConsoleError:
        example = 'city = "New York" and (amount > 10 or tags contains new)'
        return ConsoleError(f"Write a filter like {example}, not: {self._rest or '…'}")

    def _takes(self, pattern: str) -> re.Match[str] | None:
        if found := re.match(pattern, self._rest, re.IGNORECASE):
            self._rest = self._rest[found.end() :].lstrip()
        return found

    def _group(self, depth: int) -> _Group | _Condition:
        either: list[_Group | _Condition] = []
        while not either or self._takes(r"or\b"):
            parts = [self._part(depth)]
            while self._takes(r"and\b"):
                parts.append(self._part(depth))
            either.append(_Group(all, parts) if len(parts) > 1 else parts[0])
        return _Group(any, either) if len(either) > 1 else either[0]

    def _part(self, depth: int) -> _Group | _Condition:
        if depth < _MAX_DEPTH and self._takes(r"\("):
            group = self._group(depth + 1)
            if not self._takes(r"\)"):
                raise self._error()
            return group
        if not (match := self._takes(_CONDITION.format(*((")", r"|\)") if depth else ("", ""))))):
            raise self._error()
        path, sign, value = (each.strip() for each in match.groups())
        is_odd = _LIKE_A_NUMBER.fullmatch(value) and not _PLAIN_NUMBER.fullmatch(value)
        if is_odd and sign in ("<", "<=", ">", ">="):
            raise ConsoleError(f'Write a number like 1000 or 0.5, or "{value}" to compare text.')
        self.paths.append(path)
        text = value[1:-1] if (is_quoted := value[0] in "\"'") else value
        instant = instant_ns(text, self._zone)
        return _Condition(path, sign.lower(), text, is_quoted, _number(text), instant, self._zone)
