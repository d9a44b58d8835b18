"""Finds an application's file, and reads the `.env` beside it."""

import io
import re
from collections import Counter
from pathlib import Path
from typing import Final

from barnabas.operations.exits import Exit, Failure
from barnabas.operations.properties_file import read_text

_MAX_EXPANDED: Final = 128 * 1024


def default_file(folder: str | Path = ".") -> Path:
    """The folder's barnabas.yaml, or its barnabas.yml if it has only that."""
    usual, other = Path(folder, "barnabas.yaml"), Path(folder, "barnabas.yml")
    return other if other.exists() and not usual.exists() else usual


def read_dotenv(folder: str | Path) -> dict[str, str]:
    """Return the variables of the folder's `.env`, if it has one. Raises `Failure`.

    The values are those that python-dotenv's `load_dotenv` would find, so `${NAME}` prefers the
    environment to the file. A line that it would skip with a warning is an error here.
    """
    if not (path := Path(folder, ".env")).is_file():  # A virtual environment may have this name.
        return {}
    from dotenv.main import DotEnv
    from dotenv.parser import parse_stream

    text, sizes = read_text(str(path)), Counter[str | None]()
    for name, value, (source, number), is_wrong in parse_stream(io.StringIO(text)):
        # The library takes `NAME:VALUE` for a name without a value. No variable can hold a NUL.
        is_lost = name and not re.fullmatch(r"[\w.-]+" if value is None else "[^=]+", name)
        place = f"{path}, line {number + source.removesuffix(source.lstrip()).count('\n')}"
        if is_wrong or is_lost or "\0" in source:
            raise Failure(f"{place}: expected NAME=VALUE, with any quotes closed.", Exit.USAGE)
        # Lines that each repeat the one before would fill the memory.
        expanded = sum(sizes[each] for each in re.findall(r"\$\{([^}:]*)", value or ""))
        if expanded > _MAX_EXPANDED:
            raise Failure(f"{place}: the value is too long for a variable.", Exit.USAGE)
        sizes[name] = expanded + len(source)
    found = DotEnv(None, io.StringIO(text), override=False).dict()
    return {name: value for name, value in found.items() if value is not None}
