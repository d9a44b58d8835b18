"""Reads CSV, JSON Lines and Parquet files in chunks of rows."""

import gzip
import re
import zlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO, Any, Final, NamedTuple

from barnabas.connect.config import Config, suggestion
from barnabas.connect.connectors.csv_types import CellReader, parse_types
from barnabas.connect.errors import DataError
from barnabas.connect.schema import Schema
from barnabas.host.files.calls import pread
from barnabas.serialization.csv_ import Row, RowReader, column_names, named_cells, title_rows
from barnabas.serialization.json_text import loaded
from barnabas.serialization.text import TextError, Transcoder, WrongEncoding, decode_utf8

BLOCK_BYTES: Final = 1 << 18
MAX_LINE_BYTES: Final = 16 << 20
SUFFIXES: Final = {
    **dict.fromkeys((".csv", ".tsv"), "csv"),
    **dict.fromkeys((".jsonl", ".ndjson", ".json"), "jsonl"),
    **dict.fromkeys((".parquet", ".pq"), "parquet"),
}
_LOOKS_LIKE_DATA: Final = re.compile(r"[-+]?[\d.,]*\d|\d{4}-\d\d-\d\d.*")
_TOTAL: Final = re.compile(r"(grand )?totals?:?|summe?:?|gesamt:?", re.IGNORECASE)


class BadRow(NamedTuple):
    """Stands in a chunk for a row that can't be read, with the row's content and the reason."""

    content: bytes
    reason: str


class Chunk(NamedTuple):
    """Consecutive rows of a file."""

    schema: Schema | None
    rows: list[Any]


def format_of(name: str) -> str | None:
    """Return the format that a file's suffix indicates, or None if the suffix is unknown."""
    return SUFFIXES.get(Path(name.lower().removesuffix(".gz")).suffix)


def read_chunks(
    file: IO[bytes],
    size: int,
    kind: str,
    config: Config,
    warn: Callable[[str], None],
    *,
    growing: bool = False,
) -> Iterator[Chunk]:
    """Yield the rows in the first `size` bytes of a file, in chunks.

    If the file is `growing`, a last row without a line end is left out. Raises `DataError` at the
    point from which the file can't be read.
    """
    file.seek(0)
    try:
        if kind == "parquet":
            from barnabas.connect.connectors.folder_parquet import parquet_rows

            yield from (Chunk(*pair) for pair in parquet_rows(file, config["parquet.time.unit"]))
        else:
            blocks = _whole_lines(_blocks(file, size), config["encoding"], growing)
            yield from _CsvFile(config, warn).chunks(blocks) if kind == "csv" else _json(blocks)
    except TextError as error:
        hint = ", or set encoding" if isinstance(error, WrongEncoding) else ""
        raise DataError(f"{error}{hint}") from None
    except (gzip.BadGzipFile, zlib.error, EOFError) as error:
        raise DataError(f"the gzip file is damaged or incomplete: {error}") from None


def ends_inside_line(file: IO[bytes], size: int) -> bool:
    """Return whether the first `size` bytes are uncompressed text whose last line has no line end."""
    packed = pread(file.fileno(), 4, 0).startswith((b"\x1f\x8b", b"PAR1"))
    end = pread(file.fileno(), min(size, 4), max(size - 4, 0)).rstrip(b"\0")
    return bool(end) and not packed and not end.endswith((b"\n", b"\r", b"\x1a"))


def _blocks(file: IO[bytes], size: int) -> Iterator[bytes]:
    compressed = file.read(2) == b"\x1f\x8b"
    file.seek(0)
    if compressed:
        with gzip.GzipFile(fileobj=file) as unpacked:
            yield from iter(lambda: unpacked.read(BLOCK_BYTES), b"")
        return
    while block := file.read(min(BLOCK_BYTES, size)):
        size -= len(block)
        yield block


def _whole_lines(
    blocks: Iterable[bytes], encoding: str | None, growing: bool
) -> Iterator[tuple[bytes, bool]]:
    """Transcode blocks to UTF-8, and regroup them so that no line is split between two.

    Each block is yielded with a flag that says whether it ends the file.
    """
    transcoder, rest, held = Transcoder(encoding), b"", None
    for block in blocks:
        if held is not None:
            yield held, False
        data = rest + transcoder.feed(block)
        end = max(data.rfind(b"\n"), data.rfind(b"\r", 0, len(data) - 1)) + 1
        held, rest = data[:end], data[end:]
        if len(rest) > MAX_LINE_BYTES:
            raise TextError(f"a line is longer than {MAX_LINE_BYTES >> 20} MiB")
    if growing:
        yield held or b"", False
        return
    # DOS programs end a file with Ctrl-Z.
    yield ((held or b"") + rest + transcoder.feed(b"", final=True)).removesuffix(b"\x1a"), True


def _json(blocks: Iterable[tuple[bytes, bool]]) -> Iterator[Chunk]:
    number, first = 0, True
    for block, _ in blocks:
        rows = []
        for line in block.splitlines():
            number += 1
            if not line.strip():
                continue
            if first and (line.strip() == b"{" or line.lstrip().startswith(b"[")):
                raise TextError(
                    "it is a JSON array or indented JSON, not one object per line; "
                    "convert it with jq -c '.[]' or jq -c ."
                )
            first = False
            try:
                rows.append(loaded(line))
            except ValueError as error:
                reason = "is not UTF-8; set encoding"
                if not isinstance(error, UnicodeError):
                    reason = f"is not JSON: {getattr(error, 'msg', error)}"
                rows.append(BadRow(line, f"line {number} {reason}"))
        yield Chunk(None, rows)


class _CsvFile:
    """Parses one CSV file: finds its header, then converts its rows to typed values."""

    def __init__(self, config: Config, warn: Callable[[str], None]) -> None:
        self._config, self._warn = config, warn
        separator = config["csv.separator"]
        self._reader = RowReader("\t" if separator == "tab" else separator)
        self._nulls = frozenset(config["csv.null.values"])
        self._schema: Schema | None = None

    def chunks(self, blocks: Iterable[tuple[bytes, bool]]) -> Iterator[Chunk]:
        line = 1
        for block, final in blocks:
            rows = self._reader.feed(decode_utf8(block, line), final=final)
            line += block.count(b"\n")
            if rows and self._schema is None:
                rows = self._after_header(rows)
            if final and rows and _TOTAL.fullmatch(rows[-1].cells[0].strip()):
                self._warn(f"line {rows[-1].line} looks like a total; it is sent as a record too")
            yield Chunk(self._schema, [self._value(row) for row in rows])

    def _after_header(self, rows: list[Row]) -> list[Row]:
        given, skipped = self._config["csv.columns"], self._config["csv.skip.rows"]
        if skipped is None:
            skipped = 0 if given else title_rows(rows)
            if skipped:
                self._warn(
                    f"the header is in line {rows[skipped].line}; the rows above are skipped"
                )
        if skipped >= len(rows):
            raise TextError(f"there is no row after the {skipped} that csv.skip.rows skips")
        first = rows[skipped]
        self._names = column_names(Row(first.line, list(given)) if given else first)
        if given:
            with suppress(TextError):
                skipped += column_names(first) == self._names
        else:
            skipped += 1
            if self._config["csv.skip.rows"] is None and _groups_columns(first, rows[skipped:]):
                raise TextError(
                    f"line {first.line} leaves columns unnamed, and line {rows[skipped].line} looks "
                    f"like the header; if it is, set csv.skip.rows={skipped}, else {skipped - 1}"
                )
            if data := next(filter(_LOOKS_LIKE_DATA.fullmatch, self._names), None):
                raise TextError(
                    f"line {first.line}: {data!r} looks like data, not like a column's name; "
                    "name the columns in csv.columns"
                )
        types = {
            find_column(name, self._names, "csv.types"): schema
            for name, schema in parse_types(self._config["csv.types"]).items()
        }
        cells = CellReader(self._config, self._reader.separator or ",")
        self._typed = {name: cells.of(s) for name, s in types.items() if s.type != "string"}
        self._schema = Schema.struct(
            {name: types.get(name, Schema.STRING).as_optional() for name in self._names}
        )
        return rows[skipped:]

    def _value(self, row: Row) -> Any:
        try:
            value: dict[str, Any] = named_cells(self._names, row)
        except TextError as error:
            return self._bad(row, str(error))
        if self._nulls:
            value = {k: None if cell.strip() in self._nulls else cell for k, cell in value.items()}
        for name, read in self._typed.items():
            text = (value[name] or "").strip()
            try:
                value[name] = read(text) if text else None
            except DataError as error:
                return self._bad(row, f"line {row.line}, column {name!r}, {text[:40]!r}: {error}")
        return value

    def _bad(self, row: Row, reason: str) -> BadRow:
        separator = self._reader.separator or ","
        cells = (
            '"' + cell.replace('"', '""') + '"' if set(cell) & {separator, *'"\r\n'} else cell
            for cell in row.cells
        )
        return BadRow(separator.join(cells).encode(), reason)


def _groups_columns(first: Row, rest: Sequence[Row]) -> bool:
    """Return whether `first` looks like the upper row of a two-row header.

    That is so if it has empty cells, the next row has only text, and the row after that has a
    number or a date.
    """
    if len(rest) < 2:
        return False
    upper, lower, data = ([cell.strip() for cell in row.cells] for row in (first, *rest[:2]))
    is_data = _LOOKS_LIKE_DATA.fullmatch
    return (
        not all(upper) and all(lower) and not any(map(is_data, lower)) and any(map(is_data, data))
    )


def find_column(name: str, names: Sequence[str], setting: str) -> str:
    """Return the column that a setting names, ignoring case if there is no exact match.

    Raises `DataError` unless exactly one column matches.
    """
    alike = [name] if name in names else [each for each in names if each.lower() == name.lower()]
    if len(alike) != 1:
        raise DataError(
            f"{setting} names {name!r}, but the columns are {', '.join(names)}."
            + suggestion(name, names)
        )
    return alike[0]
