"""Reads the files of `--input`. What is wrong or ambiguous stops the demo with its line and value."""

import gzip
import lzma
import re
import unicodedata
import zlib
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import TypeVar

from barnabas.serialization.csv_ import RowReader
from barnabas.serialization.text import TextError, decode_text
from examples.demo import Failure

T = TypeVar("T")
UNPACK = {".xz": lzma.decompress, ".gz": gzip.decompress}
MISSING = frozenset({"", "na", "n/a", "nan", "null"})
AMBIGUOUS = re.compile(r"[-+]?[1-9]\d{0,2}[.,]\d{3}")
NUMBER = re.compile(r"[-+]?(\d+[.,]?\d*|[.,]\d+)([eE][-+]?\d{1,2})?")
GROUPED = re.compile(r"[-+]?[1-9]\d{0,2}([ ',.])\d{3}(\1\d{3})*(?:(?!\1)[.,]\d*)?")


def read_text(path: Path) -> str:
    """A text file in UTF-8, or with a byte order mark; `.xz` and `.gz` are unpacked."""
    try:
        return decode_text(UNPACK.get(path.suffix, bytes)(path.read_bytes()))
    except (OSError, EOFError, ValueError, lzma.LZMAError, zlib.error) as error:
        raise Failure(f"cannot read {path}: {getattr(error, 'strerror', None) or error}") from None


def milliseconds(text: str) -> int:
    """An ISO 8601 time, UTC unless it says otherwise."""
    moment = datetime.fromisoformat(text)
    return round(moment.replace(tzinfo=moment.tzinfo or UTC).timestamp() * 1000)


class Row:
    """The cells of a CSV row by column. The methods raise `ValueError`."""

    def __init__(self, cells: dict[str, str], separator: str) -> None:
        self._cells, self._separator = cells, separator

    def has(self, column: str) -> bool:
        """Whether the cell is neither empty nor a word such as NA."""
        return self.text(column).lower() not in MISSING

    def text(self, column: str) -> str:
        """Without surrounding spaces, and with one spelling for each character."""
        return unicodedata.normalize("NFKC", self._cells[column]).strip()

    def code(self, column: str) -> str:
        """An identifier in upper case. A spreadsheet's `17850.0` is `17850`."""
        return re.sub(r"^(\d+)[.,]0$", r"\1", self.text(column)).upper()

    def number(self, column: str) -> Decimal:
        """With a decimal point or comma. `1.234` is a fraction only in a file separated by commas."""
        text = self.text(column).replace("\u2212", "-")
        if AMBIGUOUS.fullmatch(text):
            if self._separator != "," or "," in text:
                raise self._wrong(column, "may have decimals or thousands; write 1234 or 1.2340")
        elif grouped := GROUPED.fullmatch(text):
            text = text.replace(grouped[1], "")
        if not NUMBER.fullmatch(text):
            raise self._wrong(column, "is not a number like -1234.5")
        return Decimal(text.replace(",", "."))

    def whole(self, column: str) -> int:
        """A number without a fraction."""
        if (number := self.number(column)) != int(number):
            raise self._wrong(column, "is not a whole number")
        return int(number)

    def time(self, column: str) -> int:
        """Milliseconds since 1970."""
        try:
            found = milliseconds(self.text(column))
        except ValueError:
            raise self._wrong(column, "is not a time like 2024-12-31 23:59") from None
        if found < 0:
            raise self._wrong(column, "is before 1970")
        return found

    def _wrong(self, column: str, why: str) -> ValueError:
        return ValueError(f"{column} {self._cells[column][:40]!r} {why}")


def read_csv(path: Path, columns: Sequence[str], convert: Callable[[Row], T]) -> list[T]:
    """The rows below the header that names `columns`, converted."""
    reader = RowReader()
    try:
        rows = reader.feed(re.sub(r"(?m)^```\w*$", "", read_text(path)), final=True)
    except TextError as error:
        raise Failure(f"{path}, {error}") from None
    if len(rows) < 2:
        raise Failure(f"{path} has no rows")
    headers = [[_plain(cell) for cell in row.cells] for row in rows[:50]]
    header = max(headers, key=lambda names: sum(_plain(column) in names for column in columns))
    for column in columns:
        if (count := header.count(_plain(column))) != 1:
            raise Failure(f"{path} has {'more than one' if count else 'no'} column {column!r}")
    places = {column: header.index(_plain(column)) for column in columns}
    found = []
    for line, cells in rows[headers.index(header) + 1 :]:
        try:
            if len(cells) <= max(places.values()) or "".join(cells[len(header) :]).strip():
                raise ValueError(f"the header has {len(header)} columns, this row has {len(cells)}")
            named = {column: cells[at] for column, at in places.items()}
            found.append(convert(Row(named, reader.separator or ",")))
        except ValueError as error:
            raise Failure(f"{path}, line {line}: {error}") from None
    if not found:
        raise Failure(f"{path} has no rows")
    return found


def _plain(name: str) -> str:
    return re.sub(r"[\W_]", "", name).casefold()
