"""Reads the text files that commands are given."""

from __future__ import annotations

import logging
import re
from collections.abc import Mapping

from barnabas.cli.exits import Exit, Failure
from barnabas.serialization.text import TextError, decode_text

MAX_FILE_BYTES = 64 * 1024 * 1024


def read_text(path: str, code: Exit = Exit.USAGE, fallback: str | None = None) -> str:
    """A small text file in UTF-8, UTF-16 or else `fallback`. Raises `Failure`, with `code` if the
    file is not text."""
    try:
        with open(path, "rb") as file:
            data = file.read(MAX_FILE_BYTES + 1)
        if len(data) > MAX_FILE_BYTES:
            raise TextError(f"it is larger than {MAX_FILE_BYTES >> 20} MiB; is it the right file?")
        return decode_text(data, fallback=fallback)
    except OSError as error:
        raise Failure(f"Cannot read {path}: {error.strerror}.", Exit.NOT_FOUND) from None
    except TextError as error:
        raise Failure(f"Cannot read {path}: {error}.", code) from None


def load_properties(path: str, code: Exit = Exit.CANNOT_START) -> dict[str, str]:
    """Names and values in a .properties file. Raises `Failure`, with `code` for bad content.

    A file that is not valid UTF-8 is read as Latin-1, which is what Java does with all of them.
    """
    from barnabas.config.properties import load
    from barnabas.config.values import ConfigError

    try:
        found = load(read_text(path, code, "latin-1"))
    except ConfigError as error:
        raise Failure(f"{path}: {error}", code) from None
    warn_of_quotes(path, found)
    return found


def warn_of_quotes(path: str, found: Mapping[str, str]) -> None:
    """A .properties file has no quoting, so a value in quotes is most likely a mistake."""
    for name, value in found.items():
        if re.fullmatch(r"""(["'])[^"']*\1\s*""", value):
            log = logging.getLogger("barnabas.cli")
            log.warning("%s: the quotes are part of the value of %r; remove them", path, name)
