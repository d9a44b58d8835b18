"""Finds an application's file, and reads the `.env` beside it."""

import os
import re
from pathlib import Path
from typing import Final

from barnabas.operations.exits import Exit, Failure
from barnabas.operations.properties_file import read_text

_LINE: Final = re.compile(
    r"""[ \t]*(?:
        (?:export[ \t]+)? (?P<name>[\w.-]+) (?:[ \t]*=
        (?: [ \t]*'(?P<single>[^']*)' | [ \t]*"(?P<double>(?:[^"\\]|\\.)*+)"
          | (?![ \t]*['"]) (?P<bare>(?:[^\s]|[^\S\n]++(?!\#))*+)
        ))?
    )? [ \t]* (?:\#[^\n]*)? (?:\n|\Z)""",
    re.VERBOSE | re.DOTALL,
)
_REFERENCE: Final = re.compile(r"\$\{(\w+)(?::-([^}$]*))?\}")
_ESCAPES: Final = {"n": "\n", "r": "\r", "t": "\t", '"': '"', "\\": "\\"}
_MAX_VALUE: Final = 128 * 1024


def default_file(folder: str | Path = ".") -> Path:
    """The folder's barnabas.yaml, or its barnabas.yml if it has only that."""
    usual, other = Path(folder, "barnabas.yaml"), Path(folder, "barnabas.yml")
    return other if other.exists() and not usual.exists() else usual


def read_dotenv(folder: str | Path) -> dict[str, str]:
    """Return the variables of the folder's `.env`, if it has one. Raises `Failure`.

    Outside of single quotes, `${NAME}` and `${NAME:-default}` are replaced, as Compose does.
    """
    if not (path := Path(folder, ".env")).is_file():  # A virtual environment may have this name.
        return {}
    text, position = re.sub("\r\n?", "\n", read_text(str(path))), 0
    found: dict[str, str] = {}

    def mistake(problem: str) -> Failure:
        number = text.count("\n", 0, position) + 1
        return Failure(f"{path}, line {number}: {problem}.", Exit.USAGE)

    def referred(match: re.Match[str]) -> str:
        return os.environ.get(match[1]) or found.get(match[1]) or match[2] or ""

    while position < len(text):
        if not (line := _LINE.match(text, position)) or "\0" in line[0]:
            raise mistake("expected NAME=VALUE, with any quotes closed")
        if line["single"] is not None:
            found[line["name"]] = line["single"]
        elif line["double"] is not None or line["bare"] is not None:
            value = re.sub(r"\\(.)", lambda m: _ESCAPES.get(m[1], m[0]), line["double"] or "")
            value = value or (line["bare"] or "").strip()
            if sum(len(referred(each)) for each in _REFERENCE.finditer(value)) > _MAX_VALUE:
                raise mistake("the value is too long for a variable")
            found[line["name"]] = _REFERENCE.sub(referred, value)
        position = line.end()
    return found
