"""Parses CSV as spreadsheets export it. This module does no I/O.

It handles all common separators, Excel's `sep=` line, titles above the header, and empty rows.
Cells stay text, and nothing here guesses that `007` or `1.234` is a number.
"""

import csv
import io
import re
from collections import Counter
from collections.abc import Sequence
from itertools import islice
from typing import Final, NamedTuple

from barnabas.serialization.text import TextError

SEPARATORS: Final = ",;\t|"
MAX_ROW_CHARS: Final = 16 * 1024 * 1024
_SAMPLE_ROWS: Final = 50
_DECLARED: Final = re.compile(r'"?sep=(.)"?[,;\t]*[\r\n]', re.IGNORECASE)


class Row(NamedTuple):
    """The cells of a row, and the line on which it starts (from 1)."""

    line: int
    cells: list[str]


def detect_separator(sample: str) -> str:
    """Return the separator that splits the most rows of `sample` into the same number of cells.

    If the sample starts with Excel's `sep=;` line, that line decides. For a single column the
    result is a comma. In a tie the comma loses, because it also occurs in text and numbers.
    """
    if declared := _DECLARED.match(sample):
        return declared[1]
    scores = {separator: _score(sample, separator) for separator in SEPARATORS}
    best = max(SEPARATORS, key=lambda separator: (scores[separator], separator != ","))
    return best if scores[best][0] else ","


def _rival(sample: str, chosen: str) -> str | None:
    """Return another separator that splits as many rows evenly as `chosen` does, or None."""
    fits, rows, _ = _score(sample, chosen)
    others = (each for each in SEPARATORS if each != chosen and _score(sample, each)[1] == rows)
    return next(others, None) if fits and not _DECLARED.match(sample) else None


def _score(sample: str, separator: str) -> tuple[bool, int, int]:
    """Return whether `separator` fits, how many rows have the most common width, and that width."""
    reader = csv.reader(io.StringIO(sample, newline=""), delimiter=separator)
    try:
        widths = [len(row) for row in islice(filter(None, reader), _SAMPLE_ROWS)]
    except csv.Error:
        widths = []
    counts = Counter(width for width in widths if width > 1)
    if not counts:
        return False, 0, 0
    width, rows = counts.most_common(1)[0]
    # A separator that is missing from most rows is just a character in a single column.
    if widths[0] == 1 and rows * 2 < len(widths) and (rows < 2 or widths[-1] == 1):
        return False, 0, 0
    return True, rows, width


class RowReader:
    """Splits a stream of text into rows. Empty rows are skipped, and quoted cells may span lines."""

    def __init__(self, separator: str | None = None, *, keep_quotes: bool = False) -> None:
        """If `separator` is None, it is detected. With `keep_quotes`, `"` is an ordinary character."""
        self._keep_quotes = keep_quotes
        self.separator = separator
        self.rival: str | None = None
        """Another separator that fits the data as well as the detected one, if there is any."""
        self._pending = ""
        self._line = 1
        self._spaced = False
        csv.field_size_limit(max(csv.field_size_limit(), MAX_ROW_CHARS))

    def feed(self, text: str, *, final: bool = False) -> list[Row]:
        """Add the next text, and return the rows that it completes. Raises `TextError`.

        Set `final` at the end of the stream.
        """
        self._pending += text
        lines = io.StringIO(self._pending, newline="").readlines()
        # The last line may be unfinished, and a CR may be half of a CRLF.
        rest = lines.pop() if lines and not final and not lines[-1].endswith("\n") else ""
        rows: list[Row] = []
        if self.separator is None and (final or sum(bool(line.strip()) for line in lines) > 1):
            sample = "".join(lines[: 4 * _SAMPLE_ROWS])
            self.separator = detect_separator(sample)
            self.rival = _rival(sample, self.separator)
            # A table that was typed by hand may have a space after each separator. If its first row
            # does, skip such spaces.
            first = next((line for line in lines if self.separator in line), "")
            self._spaced = first.count(self.separator) == first.count(self.separator + " ") > 0
        if self.separator is not None:
            used = self._parse(lines, self.separator, rows, final)
            self._line += used
            self._pending = "".join(lines[used:]) + rest
        if len(self._pending) > MAX_ROW_CHARS:
            raise TextError(
                f"line {self._line}: the row is longer than {MAX_ROW_CHARS} characters; "
                "is a quote not closed?"
            )
        return rows

    def _parse(self, lines: list[str], separator: str, rows: list[Row], final: bool) -> int:
        """Append the complete rows in `lines` to `rows`, and return how many lines they use."""
        reader = csv.reader(
            lines,
            delimiter=separator,
            quoting=csv.QUOTE_NONE if self._keep_quotes else csv.QUOTE_MINIMAL,
            strict=True,
            skipinitialspace=self._spaced,
        )
        used = 0
        try:
            for cells in reader:
                declaration = self._line + used == 1 and _DECLARED.match(lines[0])
                if not declaration and any(cell.strip() for cell in cells):
                    rows.append(Row(self._line + used, cells))
                used = reader.line_num
        except csv.Error as error:
            unfinished = "unexpected end of data" in str(error)
            if final or not unfinished:
                reason = "a quote is not closed" if unfinished else f"bad quoting ({error})"
                raise TextError(f"line {self._line + used}: {reason}") from None
        return used


def title_rows(rows: Sequence[Row]) -> int:
    """Return how many rows at the top of a table are titles or comments above its header."""
    if not rows:
        return 0
    width = Counter(len(row.cells) for row in rows[:_SAMPLE_ROWS][::-1]).most_common(1)[0][0]
    for index, (_, cells) in enumerate(rows[:_SAMPLE_ROWS]):
        filled = max(at for at, cell in enumerate(cells, 1) if cell.strip())
        comment = cells[0].startswith("#") and len(cells) != width
        if not comment and (width == 1 or filled > max(1, (width - 1) // 2)):
            return index
    return 0


def column_names(header: Row) -> list[str]:
    """Return the column names in a header row. Raises `TextError` if a name occurs twice.

    Unnamed columns at the end of the row are left out. Other unnamed columns are called `column_N`.
    """
    names = [cell.strip() for cell in header.cells]
    while names and not names[-1]:
        names.pop()
    names = [name or f"column_{at}" for at, name in enumerate(names, 1)]
    for name, count in Counter(names).items():
        if count > 1:
            raise TextError(f"line {header.line}: the header has the column {name!r} twice")
    return names


def named_cells(names: Sequence[str], row: Row) -> dict[str, str]:
    """Return a row's cells by column name. Raises `TextError` if it has too few or too many."""
    cells = row.cells
    if len(cells) < len(names) or any(cell.strip() for cell in cells[len(names) :]):
        raise TextError(
            f"line {row.line}: the header has {len(names)} columns, this row has {len(cells)}"
        )
    return dict(zip(names, cells, strict=False))
