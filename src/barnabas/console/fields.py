"""Extracts fields from JSON values. They are kept as JSON text, so that numbers keep every digit."""

import difflib
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import chain, islice
from typing import Final

import msgspec

_CONTAINER: Final = msgspec.json.Decoder(dict[str, msgspec.Raw] | list[msgspec.Raw])
#: Matches NaN and Infinity, which Python's `json.dumps` writes although they are not JSON. It also
#: matches whole strings, so that these words are skipped inside a string.
_NOT_FINITE: Final = re.compile(r'"(?:[^"\\]|\\.)*+"?|(NaN|-?Infinity)')
_INDEX: Final = re.compile(r"\[(\d+)\]|\['([^']*)'\]")
_OF_RECORD: Final = re.compile(r"_(key|headers)(?=[.\[]|$)")
"""Matches a path into the record's key or headers, which have the same names as in SQL."""
_Forms = Callable[[str], list[str]]
_SAMPLE_VALUES: Final = 50
_SAMPLE_PATHS: Final = 500
_PATH_CHARS: Final = 200


def members(text: str) -> dict[str, str]:
    """Return the JSON text of each field of an object, or of each item of an array by its index.

    The result is empty for any other value, and for invalid JSON.
    """
    if "NaN" in text or "Infinity" in text:
        text = _NOT_FINITE.sub(lambda each: f'"{each[1]}"' if each[1] else each[0], text)
    try:
        found = _CONTAINER.decode(text)
    except ValueError, RecursionError:
        return {}
    items = found.items() if isinstance(found, dict) else enumerate(found)
    return {str(name): bytes(raw).decode() for name, raw in items}


def payload(text: str) -> str | None:
    """Return the payload of a value in Connect's `JsonConverter` envelope, or None if it has none."""
    if '"payload"' in text and (found := members(text)).keys() == {"schema", "payload"}:
        is_schema = found["schema"] == "null" or "type" in members(found["schema"])
        return found["payload"] if is_schema else None
    return None


def field(text: str, path: str) -> str | None:
    """Return the field at a path such as `a.b.0`, or None if it is missing.

    A string is returned without its quotes, and any other value as JSON.
    """
    found = field_json(text, path)
    return found and unquoted(found)


def unquoted(text: str) -> str:
    """Return the contents of a JSON string. Any other JSON is returned unchanged."""
    with suppress(ValueError):
        return msgspec.json.decode(text, type=str)
    return text


def field_json(text: str, path: str) -> str | None:
    """Return the JSON of the field at a path, or None if it is missing.

    The path may also be written `$.a.b[0]`, `.a.b[0]` or `"a".b.0`, but a field with exactly that
    name takes precedence.
    """
    if (found := _field(text, path)) is not None:
        return found
    plain = _INDEX.sub(r".\1\2", path).replace('"', "").removeprefix("$.").removeprefix(".")
    return None if plain == path else _field(text, plain)


def _field(text: str, path: str) -> str | None:
    while path not in (found := members(text)):
        name, _, path = path.partition(".")
        if name not in found:
            return None
        text = found[name]
    return found[path]


class Fields:
    """The fields of one record, in each of its forms (`contents.py`)."""

    def __init__(self, values: Iterator[str], of_record: _Forms | None = None) -> None:
        """`values` are the forms of the value. `of_record` gives those of "key" or "headers"."""
        self.shown = next(values, "")
        self._values, self._more, self._of_record = [self.shown], values, of_record

    def find(self, path: str) -> Iterator[str]:
        """Yield the field's JSON from each form that has it. A value's own `_key` comes first."""
        texts: Iterable[str] = self._all_values()
        part = _OF_RECORD.match(path)
        if part and self._of_record and part[0] not in members(self.shown):
            texts = (f'{{"{part[0]}":{each}}}' for each in self._of_record(part[1]))
        return (found for text in texts if (found := field_json(text, path)) is not None)

    def _all_values(self) -> Iterator[str]:
        yield from self._values
        for text in self._more:
            self._values.append(text)
            yield text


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
    """Tracks which field paths occur in none of the values so far, to suggest corrections for them.

    A field whose value is null counts as present.
    """

    def __init__(self, paths: Iterable[str]) -> None:
        self._missing = list(paths)
        self._known: set[str] = set()
        self._values = 0
        self.uncompared: dict[str, str | None] = {}
        """For each of a filter's paths, a value that could not be compared, or None if any could."""

    def check(self, records: Iterator[Fields | str]) -> None:
        """Look for the missing fields in `records`. It stops reading as soon as none is missing."""
        while self._missing and (record := next(records, None)) is not None:
            record = Fields(iter([record])) if isinstance(record, str) else record
            self._missing = [path for path in self._missing if not any(record.find(path))]
            self._values += 1
            if self._missing and self._values <= _SAMPLE_VALUES:
                headers = f'{{"_key":0,"_headers":{next(record.find("_headers"), "{}")}}}'
                paths = chain(_paths(record.shown), _paths(headers))
                self._known.update(islice(paths, _SAMPLE_PATHS - len(self._known)))

    def suggestions(self) -> dict[str, list[str]] | None:
        """Return similar paths for each missing field, or None if no value has been read.

        The suggestions come from the first `_SAMPLE_VALUES` values.
        """
        return {path: self._similar(path) for path in self._missing} if self._values else None

    def _similar(self, path: str) -> list[str]:
        known = sorted(self._known)
        names = {each.rpartition(".")[2].lower(): each for each in known}
        names |= {each.lower(): each for each in known}
        near = difflib.get_close_matches(path.lower(), names)
        return list(dict.fromkeys(names[each] for each in near))
