"""Parses the input of `barnabas produce`, a stream of bytes, into records. Pure.

Each kind of input has a class that implements `Input`:

- `ExactInput` splits at a delimiter and changes no byte (--delimiter and --whole);
- `LineInput` reads lines of text, or the items of a JSON document;
- `CsvInput` turns each row of a table into a JSON object.

The first two cut the stream into pieces, such as lines, and a `Reader` from `formats.py` makes a
record of each piece.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final, Protocol

import msgspec

from barnabas.cli.records.columns import Column, number_json
from barnabas.cli.records.formats import BadInput, NewRecord, RawReader, Splitter
from barnabas.cli.records.json_items import JsonItems, is_complete
from barnabas.records.record import Headers
from barnabas.serialization.csv_ import Row, RowReader, column_names, named_cells, title_rows
from barnabas.serialization.json_text import encode
from barnabas.serialization.text import TextError, Transcoder, decode_utf8

Reader = Callable[[Iterable[bytes]], Iterator[NewRecord]]
_LOOKS_LIKE_DATA: Final = re.compile(r"[-+]?[\d.,]*\d|\d{4}-\d\d-\d\d.*")
_OPEN_JSON: Final = re.compile(rb'[\[{\s]+|[\[\s]*\{\s*".*[,\[{]')
_ARRAY: Final = re.compile(rb"\[\s*\{.*\}\s*\]")
_NAME: Final = re.compile(rb'"?[A-Za-z_\x80-\xff][\w \x80-\xff().-]{0,40}"?')
_OBJECTS: Final = re.compile(rb"\[\s*([{\]]|$)")
_TABLE_AS_LINES: Final = (
    "this looks like a table, but is sent line by line; --format csv reads its columns"
)
TABLE_SUFFIXES: Final = (".csv", ".tsv")
_SAMPLE_LINES: Final = 20
_NAMED_COLUMNS: Final = 30


class Input(Protocol):
    """An incremental parser for one stream of input."""

    warnings: list[str]
    """Warnings for the user about how the input is read. The caller prints and removes them."""

    def feed(self, data: bytes, final: bool) -> list[NewRecord]:
        """Return the records that `data` completes. `final` marks the end of the stream.

        Raises `BadInput` or `TextError`.
        """
        ...

    def summary(self) -> list[str]:
        """Return lines that tell the user how the input was read, and which options change that."""
        ...


def _pieces(reader: Reader, piece: str) -> str:
    kind = "one value" if isinstance(reader, RawReader) else "one JSON object"
    return f"read {piece} as {kind}"


def _other_format(lines: list[bytes]) -> str | None:
    """Return a warning if the first lines look like a table or a JSON array, not like records."""
    lines = [line for line in lines[:_SAMPLE_LINES] if line.strip()]
    if len(lines) == 1 and _ARRAY.fullmatch(lines[0].strip()):
        return "this JSON array becomes one record; `jq -c '.[]'` makes a line of each item"
    if len(lines) < 2:
        return None
    return _TABLE_AS_LINES if _table_separator(lines) else None


def _table_separator(lines: list[bytes]) -> bytes | None:
    """Return the cell separator if the lines look like a table with a header, otherwise None."""
    for separator in (b",", b";", b"\t"):
        names = lines[0].strip().split(separator)
        is_header = len(names) > 1 and all(map(_NAME.fullmatch, names))
        if is_header and all(line.count(separator) >= len(names) - 1 for line in lines):
            return separator
    return None


def has_header(start: bytes, encoding: str | None) -> bool:
    """Whether a file clearly begins with a header: column names above numbers or dates.

    If the rows below have only words, the first line could be a record too, so the result is False.
    """
    try:
        text = Transcoder(encoding).feed(start)
    except LookupError, ValueError, TextError:  # the error is reported when the file is read
        return False
    lines = [line for line in text.splitlines()[:_SAMPLE_LINES] if line.strip()]
    if not lines or not (separator := _table_separator(lines)):
        return False
    cells = (cell.strip(b' "') for line in lines[1:] for cell in line.split(separator))
    return any(_LOOKS_LIKE_DATA.fullmatch(cell.decode(errors="replace")) for cell in cells)


def _is_document(start: bytes, *, named_json: bool) -> bool:
    """Whether the input begins a JSON document that must be split into items, not into lines.

    A single line counts only if it is an array of objects in a .json file (`named_json`).
    """
    first, _, rest = start.strip().partition(b"\n")
    if not rest:
        return named_json and bool(_OBJECTS.match(first))
    # A line with balanced brackets is a record even if it is invalid JSON, such as a line with
    # Python's NaN.
    opened, closed = (sum(map(first.count, signs)) for signs in (b"[{", b"]}"))
    is_open = named_json and not (is_complete(first) or opened == closed > 0)
    return is_open or bool(_OPEN_JSON.fullmatch(first.strip()) and first.strip())


class ExactInput:
    """Splits the input at a delimiter and changes no byte. Without one, the input is one record."""

    def __init__(self, reader: Reader, delimiter: bytes | None, max_bytes: int) -> None:
        self._reader = reader
        self.warnings: list[str] = []
        self._whole = delimiter is None
        self._splitter = Splitter(delimiter, max_bytes)

    def feed(self, data: bytes, final: bool) -> list[NewRecord]:
        """Return the records that `data` completes."""
        pieces = self._splitter.feed(data)
        if final:
            pieces += self._splitter.end() or [b""] * self._whole
        return list(self._reader(pieces))

    def summary(self) -> list[str]:
        """Describe how the input was read."""
        return [_pieces(self._reader, "all input" if self._whole else "each delimited piece")]


class LineInput:
    """Reads a text file line by line, or a JSON document item by item.

    Any byte order mark and style of line endings is accepted.
    """

    def __init__(
        self,
        reader: Reader,
        encoding: str | None,
        max_bytes: int,
        *,
        guessed: bool = False,
        may_be_json: bool = False,
        suffix: str = "",
    ) -> None:
        """Set up the parser.

        The argument `guessed` is True if no option chose the format. Input that looks like another
        format, such as a table, then causes a warning. `may_be_json` allows the input to be read as
        a JSON document. `suffix` is the extension of the file's name.
        """
        self._may_be_json, self._named_json = may_be_json, suffix == ".json"
        self._max_bytes = max_bytes
        self._expects_json = guessed and suffix in (".json", ".jsonl", ".ndjson")
        self._named_table = suffix in TABLE_SUFFIXES
        self._lines_read = 0
        self._items: JsonItems | None = None
        self._items_read = 0
        self._guessed = guessed
        self._reader = reader
        self._transcoder = Transcoder(encoding)
        self._splitter = Splitter(b"\n", max_bytes)
        self.warnings: list[str] = []
        self._is_utf8 = True
        self._skips = False
        self._cr_only: bool | None = None

    def feed(self, data: bytes, final: bool) -> list[NewRecord]:
        """Return the records that `data` completes."""
        data = self._transcoder.feed(data, final)
        if self._cr_only is None and (b"\n" in data or b"\r" in data[:-1]):
            self._cr_only = b"\n" not in data
        data = data.replace(b"\r", b"\n") if self._cr_only else data
        if self._may_be_json and data.strip():
            self._may_be_json = False
            if _is_document(data, named_json=self._named_json):
                self._items = JsonItems(self._max_bytes)
        if self._items is not None:
            return self._read_items(self._items, data, final)
        lines = self._splitter.feed(data)
        if final:
            lines += self._splitter.end()
        if self._guessed and lines:
            self._guessed = False
            self.warnings += filter(
                None, [_TABLE_AS_LINES if self._named_table else _other_format(lines)]
            )
        records = list(self._reader([line.removesuffix(b"\r") for line in lines]))
        if not self._skips and isinstance(self._reader, RawReader) and self._reader.skipped:
            self._skips = True
            self.warnings.append("empty lines are skipped; --delimiter '\\n' sends them too")
        self._check_utf8(lines)
        if self._expects_json:
            self._check_json(lines)
        return records

    def _check_json(self, lines: list[bytes]) -> None:
        for number, line in enumerate(lines, self._lines_read + 1):
            if line not in (b"", b"\r") and not is_complete(line):
                self._expects_json = False
                self.warnings.append(f"line {number} is not JSON; such lines are sent as they are")
                return
        self._lines_read += len(lines)

    def _read_items(self, document: JsonItems, data: bytes, final: bool) -> list[NewRecord]:
        items = document.feed(data) + (document.end() if final else [])
        self._check_utf8(items)
        try:
            records = list(self._reader(items))
        except BadInput as error:
            # The reader takes each item for one line, so `error.number` is the number of an item.
            # Translate it to the line of the file on which that item begins.
            line = document.lines[error.number - self._items_read - 1]
            raise BadInput(line, error.reason) from None
        self._items_read += len(items)
        return records

    def _check_utf8(self, lines: list[bytes]) -> None:
        try:
            if self._is_utf8:
                b"\n".join(lines).decode()
        except UnicodeDecodeError:
            self._is_utf8 = False
            self.warnings.append(
                "the input is not UTF-8 and is sent as it is; --encoding cp1252 would convert text, "
                "and --whole would send a binary file as one record"
            )

    def summary(self) -> list[str]:
        """Describe how the input was read."""
        if self._items is not None:
            return ["read each item of the JSON as one record; --whole sends all input as one"]
        return [_pieces(self._reader, "each line")]


class CsvInput:
    """Reads a CSV table, and turns each row into a record whose value is a JSON object."""

    def __init__(
        self,
        headers: Headers,
        *,
        encoding: str | None = None,
        separator: str | None = None,
        columns: Sequence[str] | None = None,
        key_field: str | None = None,
        null: str | None = None,
        numbers: Mapping[str, str] | None = None,
        by_schema: bool = False,
        keep_quotes: bool = False,
    ) -> None:
        """Set up the parser. The argument `columns` names the columns of a table without a header.

        Cells become JSON strings, except in the columns that the argument `numbers` lists.
        `numbers` is the result of `number_columns` from an earlier pass over the same table.
        """
        self._numbers = numbers or {}
        self._wants_numbers = numbers is not None
        self._by_schema = by_schema
        self._seen: dict[str, Column] = {}
        self._header: Row | None = None
        self._repeats = False
        self._headers = headers
        self._transcoder = Transcoder(encoding)
        self._rows = RowReader(separator, keep_quotes=keep_quotes)
        self._keep_quotes = keep_quotes
        self._quoted = False
        self._columns = columns
        self._key_field = key_field
        self._null = null
        self._names: list[str] | None = None
        self.warnings: list[str] = []
        self._partial = b""
        self._line = 1

    def feed(self, data: bytes, final: bool) -> list[NewRecord]:
        """Return a record for each row that `data` completes."""
        text = self._text(data, final)
        self._quoted = self._quoted or '"' in text
        try:
            rows = self._rows.feed(text, final=final)
        except TextError as error:
            raise TextError("; ".join([str(error), *self._quote_hints()])) from None
        if self._names is None and rows:
            if rival := self._rows.rival:
                self.warnings.append(
                    f"{self._rows.separator!r} is taken as the separator, but {rival!r} fits as well; "
                    "--separator decides"
                )
            rows = self._after_header(rows)
        if self._header is not None:
            rows = self._without_repeats(rows, self._header)
        records = [self._record(row) for row in rows]
        for at, column in enumerate(self._seen.values()):
            if column.marks:
                column.see([row.cells[at] for row in rows if row.cells[at] != self._null])
        return records

    def number_columns(self, decimal: str | None = None) -> dict[str, str]:
        """Return the columns that have held only numbers so far, each with its decimal mark."""
        commas = any(each.marks == {","} for each in self._seen.values())
        marks = {
            n: each.mark(self._rows.separator, decimal, commas) for n, each in self._seen.items()
        }
        return {name: mark for name, mark in marks.items() if mark}

    def summary(self) -> list[str]:
        """Describe the separator, header and column types, and the options that change them."""
        header = "no header" if self._header is None else f"the header in line {self._header.line}"
        lines = [f"read CSV with the separator {self._rows.separator!r} and {header}"]
        lines += self._quote_hints()
        if self._by_schema:
            return [*lines, f"columns: {_listed(self._seen)}, with the types of the schema"]
        typed = (f"{n} ({'number' if n in self._numbers else 'text'})" for n in self._seen)
        lines.append(f"columns: {_listed(typed)}")
        left = [n for n, each in self._seen.items() if each.numeric and n not in self._numbers]
        clear = {} if self._numbers else self.number_columns()
        if clear:
            lines.append(f"--numbers would send these as numbers: {_listed(clear)}")
        if unclear := [name for name in left if name not in clear]:
            lines.append(
                f"the decimal mark of {_listed(unclear)} is unclear; for numbers, give "
                "--decimal . or --decimal ,"
            )
        odd = [f"{n} has {each.odd[:30]!r}" for n, each in self._seen.items() if each.odd]
        if odd and self._wants_numbers:
            lines.append(
                f"kept as text: {_listed(odd)}; if that means a missing number, name it with --null"
            )
        if not (left or odd or self._numbers or self._columns):
            lines.append("if that line is data, name the columns with --columns")
        return lines

    def _quote_hints(self) -> list[str]:
        """Suggest --keep-quotes for a TSV file with quotes.

        Spreadsheets quote the cells of TSV and databases don't, so the quotes may be part of the
        data.
        """
        if self._quoted and self._rows.separator == "\t" and not self._keep_quotes:
            return ["quotes around a cell are removed; --keep-quotes reads them as text"]
        return []

    def _without_repeats(self, rows: list[Row], header: Row) -> list[Row]:
        """Drop rows that repeat the header, as concatenated files have them.

        A table with a single column keeps such rows, because there they may be real values.
        """
        first, *rest = header.cells
        kept = []
        for row in rows:
            if not rest or row.cells[0].lstrip("\ufeff") != first or row.cells[1:] != rest:
                kept.append(row)
            elif not self._repeats:
                self._repeats = True
                self.warnings.append(f"line {row.line} repeats the header; such lines are skipped")
        return kept

    def _text(self, data: bytes, final: bool) -> str:
        data = self._partial + self._transcoder.feed(data, final)
        # The chunk may end inside a UTF-8 character (at most four bytes), so hold back its end.
        cut = len(data)
        if not final and data[-1:] >= b"\x80":
            cut = max(0, cut - 4)
            while cut > 0 and data[cut] & 0xC0 == 0x80 and len(data) - cut < 8:
                cut -= 1
        data, self._partial = data[:cut], data[cut:]
        text = decode_utf8(data, self._line)
        self._line += text.count("\n")
        return text

    def _after_header(self, rows: list[Row]) -> list[Row]:
        """Determine the column names from the first rows, and return the rows of data."""
        titles = 0 if self._columns else title_rows(rows)
        first = rows[titles]
        if titles:
            self.warnings.append(f"the header is in line {first.line}; what is above was skipped")
        if self._columns:
            names = column_names(Row(first.line, list(self._columns)))
            with suppress(TextError):
                titles += column_names(first) == names
        else:
            for cell in first.cells:
                if _LOOKS_LIKE_DATA.fullmatch(cell.strip()):
                    raise BadInput(
                        first.line,
                        f"{cell!r} looks like data, not like a column's name; "
                        "name the columns with --columns a,b,c",
                    )
            names, titles = column_names(first), titles + 1
        if self._key_field is not None and self._key_field not in names:
            alike = [name for name in names if name.lower() == self._key_field.lower()]
            if len(alike) != 1:
                raise BadInput(
                    first.line, f"no column {self._key_field!r}; the columns are {', '.join(names)}"
                )
            self._key_field = alike[0]
        self._names, self._header = names, first if titles else None
        self._seen = {name: Column() for name in names}
        return rows[titles:]

    def _record(self, row: Row) -> NewRecord:
        cells = named_cells(self._names or (), row)
        value = {name: None if cell == self._null else cell for name, cell in cells.items()}
        key = None if self._key_field is None else value[self._key_field]
        try:
            numbers = {
                name: msgspec.Raw(number_json(value[name] or "", mark))
                for name, mark in self._numbers.items()
            }
        except KeyError, ValueError:
            raise BadInput(row.line, "the file changed while it was read") from None
        data = msgspec.json.encode(value | numbers) if numbers else encode(value)
        return NewRecord(key.encode() if key else None, data, self._headers)


def _listed(names: Iterable[str]) -> str:
    listed = list(names)
    more = len(listed) - _NAMED_COLUMNS
    return ", ".join(listed[:_NAMED_COLUMNS]) + (f" and {more} more" if more > 0 else "")
