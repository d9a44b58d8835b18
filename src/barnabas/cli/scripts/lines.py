"""Converts lines to records and back, with the properties of Java's console tools."""

import os
import struct
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.cli.scripts.output import warn
from barnabas.operations.escaping import printable
from barnabas.operations.exits import Failure

if TYPE_CHECKING:
    from barnabas.client.consumer.records import Event

_READER: Final = {
    **dict.fromkeys(("parse.key", "parse.headers", "ignore.error"), "false"),
    "key.separator": "\t",
    "headers.delimiter": "\t",
    "headers.separator": ",",
    "headers.key.separator": ":",
    "null.marker": "",
}
_FIELDS: Final = (
    "timestamp",
    "partition",
    "offset",
    "delivery",
    "epoch",
    "headers",
    "key",
    "value",
)
_FORMATTER: Final = {
    **{f"print.{field}": str(field == "value") for field in _FIELDS},
    **{f"{field}.deserializer": "" for field in ("key", "value", "headers")},
    "key.separator": "\t",
    "line.separator": "\n",
    "headers.separator": ",",
    "null.literal": "null",
}
_SERIALIZATION: Final = "org.apache.kafka.common.serialization."
_NUMBERS: Final = {"Short": ">h", "Integer": ">i", "Long": ">q", "Float": ">f", "Double": ">d"}


class Parsed(NamedTuple):
    """The record that was parsed from one line."""

    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]


def _properties(defaults: Mapping[str, str], given: Mapping[str, str]) -> dict[str, bytes]:
    for name in given:
        if name not in defaults:
            warn(f"WARN The property {name} is unknown and has no effect.")
    return {name: os.fsencode(value) for name, value in {**defaults, **given}.items()}


def _is_true(value: bytes) -> bool:
    return value.strip().lower() == b"true"


class LineReader:
    """Parses the lines of the console producer, which have the form `HEADERS KEY VALUE`.

    Headers and key are present only with parse.headers and parse.key. By default a line is the
    value.
    """

    def __init__(self, given: Mapping[str, str]) -> None:
        self._settings = settings = _properties(_READER, given)
        for name, value in settings.items():
            if not value and name != "null.marker":
                raise Failure(f"The property {name} is empty.")
        self._null = settings["null.marker"] if "null.marker" in given else None
        self._has_key = _is_true(settings["parse.key"])
        self._has_headers = _is_true(settings["parse.headers"])
        self._lenient = _is_true(settings["ignore.error"])
        self._number = 0

    def parse(self, line: bytes) -> Parsed:
        """Parse the next line into a record. Raises `Failure` if a separator is missing."""
        self._number += 1
        headers, rest = (
            self._split(line, "headers.delimiter") if self._has_headers else (None, line)
        )
        key, rest = self._split(rest, "key.separator", line) if self._has_key else (None, rest)
        pairs = []
        if headers is not None and headers != self._null:
            texts = headers.split(self._settings["headers.separator"])
            # Drop trailing empty strings, as Java's split does.
            while len(texts) > 1 and not texts[-1]:
                texts.pop()
            pairs = [self._header(text) for text in texts]
        return Parsed(self._nullable(key), self._nullable(rest), pairs)

    def _nullable(self, field: bytes | None) -> bytes | None:
        return None if field == self._null else field

    def _split(self, text: bytes, name: str, line: bytes = b"") -> tuple[bytes | None, bytes]:
        first, found, rest = text.partition(self._settings[name])
        if found:
            return first, rest
        if self._lenient:
            return None, text
        what, shown = name.replace(".", " "), (line or text).decode(errors="replace")
        raise Failure(f"No {what} found on line number {self._number}: '{shown}'")

    def _header(self, text: bytes) -> tuple[str, bytes | None]:
        name, found, value = text.partition(self._settings["headers.key.separator"])
        where = f"'{text.decode(errors='replace')}' on line number {self._number}"
        if not found and not self._lenient:
            raise Failure(f"No header key separator found in pair {where}")
        if name == self._null:
            raise Failure(f"A header's key can't be the null marker: {where}")
        return name.decode(errors="replace"), self._nullable(value) if found else None


class Formatter:
    """Turns records into lines. If `terminal` is set, control characters are escaped."""

    def __init__(self, given: Mapping[str, str], *, terminal: bool) -> None:
        self._settings = settings = _properties(_FORMATTER, given)
        self._fields = [field for field in _FIELDS if _is_true(settings[f"print.{field}"])]
        self._deserializers = {
            field: _deserializer(given.get(f"{field}.deserializer", "").strip())
            for field in ("key", "value", "headers")
        }
        self._terminal = terminal

    def line(self, event: Event[bytes, bytes], timestamp_type: str) -> bytes:
        """Return a record's line, with the line separator. Raises `Failure` if a deserializer
        fails.
        """
        cells = [self._cell(field, event, timestamp_type) for field in self._fields]
        end = self._settings["line.separator"] if cells else b""
        return self._settings["key.separator"].join(cells) + end

    def _cell(self, field: str, event: Event[bytes, bytes], timestamp_type: str) -> bytes:
        if field in ("key", "value"):
            return self._text(field, getattr(event, field))
        if field == "headers":
            pairs = [
                self._safe(name.encode(errors="replace")) + b":" + self._text(field, value)
                for name, value in event.headers
            ]
            return self._settings["headers.separator"].join(pairs) or b"NO_HEADERS"
        if field in ("delivery", "epoch"):
            return f"{field.capitalize()}:NOT_PRESENT".encode()
        title = timestamp_type if field == "timestamp" else field.capitalize()
        return f"{title}:{getattr(event, field)}".encode()

    def _text(self, field: str, data: bytes | None) -> bytes:
        if data is None:
            return self._settings["null.literal"]
        return self._safe(self._deserializers[field](data))

    def _safe(self, data: bytes) -> bytes:
        if self._terminal:
            return printable(data.decode(errors="backslashreplace"), "\t\n").encode()
        return data


def _deserializer(name: str) -> Callable[[bytes], bytes]:
    kind = name.removeprefix(_SERIALIZATION).removesuffix("Deserializer")
    if kind in ("", "ByteArray", "Bytes"):
        return bytes
    if kind == "String":
        return lambda data: data.decode(errors="replace").encode()
    if kind not in _NUMBERS:
        raise Failure(
            f"{name} is a Java class that this script lacks.",
            hint=f"It has the deserializers String, {', '.join(_NUMBERS)}. "
            "`barnabas consume` also decodes Avro, Protobuf and JSON Schema.",
        )
    layout = struct.Struct(_NUMBERS[kind])

    def text(data: bytes) -> bytes:
        if len(data) != layout.size:
            raise Failure(f"Size of data received by {kind}Deserializer is not {layout.size}")
        (number,) = layout.unpack(data)
        return (str(number) if isinstance(number, int) else _float_text(number, layout)).encode()

    return text


def _float_text(number: float, layout: struct.Struct) -> str:
    """Format a float with the fewest digits that give the same number at `layout`'s precision."""
    from barnabas.connect.logical import float_text

    for digits in range(1, 17):
        short = float(f"{number:.{digits}e}")
        try:
            if layout.unpack(layout.pack(short))[0] == number:
                return float_text(short)
        except OverflowError:  # rounding has exceeded the largest float
            continue
    return float_text(number)
