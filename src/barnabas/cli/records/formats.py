"""Converts records to and from raw lines and JSON lines, without losing a byte.

The JSON format has one object per line, with the fields `topic`, `partition`, `offset`, `timestamp`
(ms), `key`, `value` and `headers` (a list of [name, value]). Bytes that are valid UTF-8 become a
string, other bytes become `{"base64": "..."}`, and null stays null.

Input is more lenient. Only `value` or `key` is needed, and `headers` may be an object. A value of
another JSON type, such as an object or a number, is sent as its JSON text.

A "piece" is the input between two delimiters, usually one line. `Splitter` cuts the input into
pieces, and a reader turns each piece into a record.
"""

import json
import os
import re
from base64 import b64decode, b64encode
from binascii import Error as Base64Error
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, NamedTuple

from barnabas.operations.escaping import printable, printable_bytes, printable_json
from barnabas.records.record import Headers, Record
from barnabas.serialization.json_text import dumped, loaded_as_written

if TYPE_CHECKING:
    from barnabas.client.record_formats import Decoded

_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "0": "\0", "\\": "\\"}
_HEX = frozenset("0123456789abcdefABCDEF")
_FIELDS = frozenset(
    {"topic", "partition", "offset", "timestamp", "timestamp_type", "key", "value", "headers"}
)
MAX_PIECE_BYTES = 100 * 1024 * 1024
"""The default limit on a piece's length. By default, Kafka's brokers accept no larger request."""
NO_TIME = -1
_MAX_TIMESTAMP = 2**63 - 1


class BadInput(ValueError):
    """A record in the input can't be parsed. `number` is its line number, counted from 1."""

    def __init__(self, number: int, reason: str) -> None:
        super().__init__(f"line {number}: {reason}")
        self.number, self.reason = number, reason


class NewRecord(NamedTuple):
    """A record to send. If `timestamp` or `partition` is None, the producer chooses it."""

    key: bytes | None
    value: bytes | None
    headers: Headers = ()
    timestamp: int | None = None
    partition: int | None = None


def unescape(text: str) -> bytes:
    r"""Convert an option's text to bytes, expanding the escapes \n \t \r \0 \\ and \xHH."""
    out = bytearray()
    rest = iter(text)
    for char in rest:
        if char != "\\":
            out += os.fsencode(char)
            continue
        code = next(rest, "")
        if code == "x":
            digits = next(rest, "") + next(rest, "")
            if len(digits) != 2 or not _HEX.issuperset(digits):
                raise ValueError(f"\\x needs two hex digits in {text!r}")
            out.append(int(digits, 16))
        elif code in _ESCAPES:
            out += _ESCAPES[code].encode()
        else:
            raise ValueError(f"unknown escape \\{code} in {text!r}")
    return bytes(out)


def too_long(limit: int) -> str:
    """Return the error message for a record that is larger than a request may be."""
    return f"longer than {limit} bytes; raise the limit with -X max.request.size=BYTES"


class Splitter:
    """Splits a stream of bytes into pieces at a delimiter. The last piece needs no delimiter."""

    def __init__(self, delimiter: bytes | None, max_bytes: int | None = None) -> None:
        self._delimiter = delimiter
        self._max_bytes = max_bytes or MAX_PIECE_BYTES
        self._rest = bytearray()
        self._number = 1

    def feed(self, data: bytes) -> list[bytes]:
        """Return the pieces that `data` completes.

        Raises `BadInput` if an unfinished piece grows beyond the size limit.
        """
        rest = self._rest
        # A delimiter may straddle the buffered bytes and `data`, so search the buffer's end too.
        seam = bytes(rest[-len(self._delimiter or b"-") :])
        if self._delimiter is None or self._delimiter not in seam + data:
            rest += data
            if len(rest) > self._max_bytes:
                raise BadInput(self._number, too_long(self._max_bytes))
            return []
        pieces = (bytes(rest) + data).split(self._delimiter)
        self._rest = bytearray(pieces.pop())
        self._number += len(pieces)
        return pieces

    def end(self) -> list[bytes]:
        """Return the unfinished last piece, if there is one, at the end of the stream."""
        rest, self._rest = bytes(self._rest), bytearray()
        return [rest] if rest else []


class RawReader:
    """Turns each piece into a record. A piece is a value, or a key, a separator and a value."""

    def __init__(
        self,
        key_separator: bytes | None,
        null: bytes | None,
        headers: Headers,
        *,
        skip_blank: bool = False,
    ) -> None:
        self.skipped = 0
        self._skip_blank = skip_blank and (null != b"" or key_separator is not None)
        self._separator = key_separator
        self._null = null
        self._headers = headers
        self._number = 0

    def __call__(self, pieces: Iterable[bytes]) -> Iterator[NewRecord]:
        """Yield the records in `pieces`. Raises `BadInput`."""
        separator, null, headers = self._separator, self._null, self._headers
        for piece in pieces:
            self._number += 1
            if self._skip_blank and not (piece if separator is None else piece.strip()):
                self.skipped += separator is None
                continue
            key: bytes | None = None
            value: bytes | None = piece
            if separator is not None:
                key, found, value = piece.partition(separator)
                if not found:
                    shown = f"{repr(separator)[1:]} in {repr(piece[:60])[1:]}"
                    raise BadInput(self._number, f"no key separator {shown}")
                if key == null:
                    key = None
            if value == null:
                value = None
            yield NewRecord(key, value, headers)


class JsonReader:
    """Turns JSON lines into records.

    Each record gets the headers that were passed to the constructor, followed by those in its line.
    """

    def __init__(self, headers: Headers) -> None:
        self._headers = headers
        self._number = 0

    def __call__(self, pieces: Iterable[bytes]) -> Iterator[NewRecord]:
        """Yield the records in `pieces`, skipping blank lines. Raises `BadInput`."""
        for piece in pieces:
            self._number += 1
            if not piece.strip():
                continue
            try:
                yield self._record(_json_object(piece), piece)
            except ValueError as error:
                raise BadInput(self._number, str(error)) from None

    def _record(self, line: dict[str, object], _piece: bytes) -> NewRecord:
        unknown = sorted(set(line) - _FIELDS)
        if unknown:
            raise ValueError(
                f"unknown field {unknown[0]!r}. -f json takes key, value, headers, timestamp and "
                "partition; plain JSON Lines load without -f json (see --key-field)"
            )
        timestamp = line.get("timestamp")
        return NewRecord(
            _to_bytes(line.get("key")),
            _to_bytes(line.get("value")),
            self._headers + _to_headers(line.get("headers")),
            _to_int(None if timestamp == NO_TIME else timestamp, "timestamp", _MAX_TIMESTAMP),
            _to_int(line.get("partition"), "partition", 2**31 - 1),
        )


class FieldReader(JsonReader):
    """Reads plain JSON Lines. The entire line is the value, and one of its fields is the key."""

    def __init__(self, field: str, headers: Headers) -> None:
        super().__init__(headers)
        self._field = field

    def _record(self, line: dict[str, object], piece: bytes) -> NewRecord:
        key: object = line
        for name in [self._field] if self._field in line else self._field.split("."):
            if not isinstance(key, dict) or name not in key:
                fields = ", ".join(list(line)[:20])
                raise ValueError(f"no field {self._field!r}; the fields are {fields}")
            key = key[name]
        return NewRecord(_to_bytes(key), piece.strip(), self._headers)


def _json_object(piece: bytes) -> dict[str, object]:
    start = piece.strip()
    if start.startswith(b"["):
        raise ValueError(
            "not a JSON object: this is a JSON array, not JSON Lines; convert it with jq -c '.[]'"
        )
    try:
        line = loaded_as_written(piece)
    except UnicodeDecodeError:
        raise ValueError("not UTF-8; name the encoding, such as --encoding cp1252") from None
    except json.JSONDecodeError as error:
        if start.startswith(b"{") and error.pos >= len(error.doc.rstrip()):
            raise ValueError(
                "the object does not end on its line; convert JSON to JSON Lines with jq -c ."
            ) from None
        raise ValueError(f"not JSON ({error.msg}, column {error.colno})") from None
    if not isinstance(line, dict):
        raise ValueError("not a JSON object")
    return line


def _to_bytes(value: object) -> bytes | None:
    if value is None:
        return None
    if isinstance(value, str):
        return value.encode("utf-8", "surrogatepass")
    if isinstance(value, dict) and list(value) == ["base64"]:
        try:
            return b64decode(value["base64"], validate=True)
        except Base64Error, TypeError, ValueError:
            raise ValueError("base64 text is damaged") from None
    return dumped(value)


def _to_headers(value: object) -> Headers:
    if value is None:
        return ()
    pairs: Iterable[object] = value.items() if isinstance(value, dict) else ()
    if isinstance(value, list):
        pairs = value
    elif not isinstance(value, dict):
        raise ValueError("headers are neither a list nor an object")
    headers: list[tuple[str, bytes | None]] = []
    for pair in pairs:
        if not isinstance(pair, list | tuple) or len(pair) != 2 or not isinstance(pair[0], str):
            raise ValueError("a header is not [name, value]")
        headers.append((pair[0], _to_bytes(pair[1])))
    return tuple(headers)


def _to_int(value: object, name: str, limit: int) -> int | None:
    if value is None:
        return None
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value <= limit:
        raise ValueError(f"{name} is not an integer from 0 to {limit}")
    return value


def as_text(value: bytes | None) -> str | Mapping[str, str] | None:
    """Represent bytes in JSON: as a string if they are valid UTF-8, otherwise as base64."""
    if value is None:
        return None
    try:
        return value.decode()
    except UnicodeDecodeError:
        return {"base64": b64encode(value).decode("ascii")}


RecordWriter = Callable[[str, int, str, Iterable[Record]], bytes]
"""Formats records for stdout. It takes a topic, a partition, a timestamp type and the records."""


def raw_writer(delimiter: bytes, key_separator: bytes | None, null: bytes) -> RecordWriter:
    """Return a writer of values, or of keys and values, with `delimiter` after each record.

    A null key or value is written as the bytes `null` that the caller passes.
    """

    def write(_topic: str, _partition: int, _time_type: str, records: Iterable[Record]) -> bytes:
        if key_separator is None:
            pieces = [null if r.value is None else r.value for r in records]
        else:
            pieces = [
                (null if r.key is None else r.key)
                + key_separator
                + (null if r.value is None else r.value)
                for r in records
            ]
        pieces.append(b"")
        return delimiter.join(pieces)

    return write


def _length(data: bytes | None) -> int:
    return (
        -1 if data is None else data.size if isinstance(data, _Shown | DecodedBytes) else len(data)
    )


_DIRECTIVES: dict[bytes, Callable[[str, int, Record, bytes], bytes]] = {
    b"s": lambda _t, _p, record, null: null if record.value is None else record.value,
    b"k": lambda _t, _p, record, null: null if record.key is None else record.key,
    b"t": lambda topic, _p, _r, _n: topic.encode(),
    b"p": lambda _t, partition, _r, _n: b"%d" % partition,
    b"o": lambda _t, _p, record, _n: b"%d" % record.offset,
    b"T": lambda _t, _p, record, _n: b"%d" % record.timestamp,
    b"S": lambda _t, _p, record, _n: b"%d" % _length(record.value),
    b"K": lambda _t, _p, record, _n: b"%d" % _length(record.key),
    b"R": lambda _t, _p, record, _n: _length(record.value).to_bytes(4, "big", signed=True),
    b"h": lambda _t, _p, record, _n: b",".join(
        name.encode(errors="backslashreplace") + b"=" + (b"NULL" if value is None else value)
        for name, value in record.headers
    ),
    b"%": lambda _t, _p, _r, _n: b"%",
}
# %v, %V and %d are rpk's names for the same fields.
_DIRECTIVES |= {b"v": _DIRECTIVES[b"s"], b"V": _DIRECTIVES[b"S"], b"d": _DIRECTIVES[b"T"]}


def template_writer(template: str, null: bytes) -> RecordWriter:
    """Return a writer for a kcat format string, such as `%k: %s\\n`. Raises `ValueError`."""
    first, *rest = re.split(rb"%(.?)", unescape(template), flags=re.DOTALL)
    for letter in rest[::2]:
        if letter not in _DIRECTIVES:
            raise ValueError(f"%{letter.decode(errors='replace')} is unknown")
    parts = [(_DIRECTIVES[one], text) for one, text in zip(rest[::2], rest[1::2], strict=True)]

    def write(topic: str, partition: int, _time_type: str, records: Iterable[Record]) -> bytes:
        out = []
        for record in records:
            out.append(first)
            for directive, text in parts:
                out += (directive(topic, partition, record, null), text)
        return b"".join(out)

    return write


def for_terminal(writer: RecordWriter) -> RecordWriter:
    """Wrap `writer` so that control characters in keys, values and headers are escaped."""

    def safe(data: bytes | None) -> bytes | None:
        return None if data is None else _Shown(data)

    def write(topic: str, partition: int, time_type: str, records: Iterable[Record]) -> bytes:
        shown = [
            Record(
                each.offset,
                each.timestamp,
                safe(each.key),
                safe(each.value),
                tuple((printable(name), safe(value)) for name, value in each.headers),
            )
            for each in records
        ]
        return writer(topic, partition, time_type, shown)

    return write


class _Shown(bytes):
    """Bytes that are escaped for a terminal. `size` is their original length, for %S and %K."""

    size: int

    def __new__(cls, data: bytes) -> _Shown:
        self = super().__new__(cls, printable_bytes(data))
        self.size = _length(data)
        return self


class DecodedBytes(bytes):
    """The text of a decoded key or value.

    It also carries the decoded object, for JSON output, and the stored length, for %S and %K.
    """

    decoded: Decoded
    size: int

    def __new__(cls, decoded: Decoded, size: int) -> DecodedBytes:
        """`size` is the length of the stored bytes."""
        self = super().__new__(cls, decoded.text().encode())
        self.decoded, self.size = decoded, size
        return self


def json_writer() -> RecordWriter:
    """Return a writer that formats each record as one line of JSON."""
    dump = json.JSONEncoder(ensure_ascii=False).encode

    def part(data: bytes | None) -> str:
        if isinstance(data, DecodedBytes):
            return data.decoded.json().decode()
        return "null" if data is None else dump(as_text(data))

    def headers(pairs: Headers) -> str:
        return dump([[name, as_text(content)] for name, content in pairs]) if pairs else "[]"

    def write(topic: str, partition: int, time_type: str, records: Iterable[Record]) -> bytes:
        place, kind = f'"topic": {dump(topic)}, "partition": {partition}', dump(time_type)
        lines = [
            f'{{{place}, "offset": {record.offset}, "timestamp": {record.timestamp}, '
            f'"timestamp_type": {kind}, "key": {part(record.key)}, "value": {part(record.value)}, '
            f'"headers": {headers(record.headers)}}}'
            for record in records
        ]
        lines.append("")
        return printable_json("\n".join(lines)).encode()

    return write
