"""Detects which columns of a CSV table hold numbers. Pure.

A column is numeric only if all its non-empty cells are numbers with the same decimal mark. A single
`007` therefore keeps a column of codes as text, and no column gets two types.
"""

import re
from dataclasses import dataclass, field
from typing import Final

#: What separates thousands, for each decimal mark. Spreadsheets also write no-break spaces. A plain
#: space does not count, because phone numbers and codes have it too.
_GROUPING: Final = {".": ",\u00a0\u202f", ",": ".\u00a0\u202f"}
#: The pattern of a number, for each decimal mark. An integer of more than 18 digits does not match,
#: because it is probably an id and readers would round it. Nor does `12E3`, which is more likely a
#: product code or similar than a number with an exponent.
_NUMBER: Final = {
    mark: re.compile(
        rf"-?(0|[1-9]\d{{0,17}}|[1-9]\d{{0,2}}(?P<g>[{group}])\d{{3}}((?P=g)\d{{3}}){{0,4}}"
        rf"|(?=[{mark}]\d))"
        rf"([{mark}]\d+([eE][-+]?\d\d?)?|[eE][-+]\d\d?)?",
        re.ASCII,
    )
    for mark, group in _GROUPING.items()
}


@dataclass(slots=True)
class Column:
    """Tracks whether all cells seen so far in one column are numbers."""

    marks: set[str] = field(default_factory=lambda: set(_NUMBER))
    """The decimal marks under which every cell so far is a number."""
    characters: set[str] = field(default_factory=set)
    odd: str | None = None
    """An example of a cell that is not a number, in a column that also has numbers."""

    def see(self, cells: list[str]) -> None:
        """Update the state with more cells of this column."""
        filled = set(filter(None, map(str.strip, cells)))
        self.marks = {mark for mark in self.marks if all(map(_NUMBER[mark].fullmatch, filled))}
        if not self.marks and (self.characters or any(map(_is_number, filled))):
            self.odd = min((cell for cell in filled if not _is_number(cell)), default=None)
        self.characters.update("".join(filled) if self.marks else "")

    @property
    def numeric(self) -> bool:
        """Whether the column has a value, and all its values are numbers under one decimal mark."""
        return bool(self.marks and self.characters)

    def mark(self, separator: str | None, given: str | None, commas: bool) -> str | None:
        """Return the column's decimal mark, or None if it is text or ambiguous, as `1,250` is.

        `separator` is the table's cell separator, and `given` is the user's --decimal. `commas`
        means that some column of the table has decimal commas, which makes `1.250` ambiguous too.
        """
        if not self.numeric:
            return None
        if given is not None:
            return given if given in self.marks else None
        if self.marks == {","}:
            return "," if "," in self.characters and separator != "," else None
        doubtful = {",", "."} if commas or separator == ";" else {","}
        return "." if self.marks == {"."} or not doubtful & self.characters else None


def _is_number(cell: str) -> bool:
    return any(each.fullmatch(cell) for each in _NUMBER.values())


def number_json(cell: str, mark: str) -> str:
    """Convert a cell of a numeric column to a JSON number, keeping all its digits."""
    if (text := cell.strip()) and not _NUMBER[mark].fullmatch(text):
        raise ValueError(f"{cell!r} is not a number")
    point = "0." if text.startswith((mark, f"-{mark}")) else "."
    for separator in _GROUPING[mark]:
        text = text.replace(separator, "")
    return text.replace(mark, point) or "null"
