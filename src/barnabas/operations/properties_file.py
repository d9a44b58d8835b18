"""Reads the text and properties files that are named on the command line."""

import re

from barnabas.operations.exits import Exit, Failure
from barnabas.properties import ConfigError, load_handwritten
from barnabas.serialization.text import TextError
from barnabas.telemetry import get_logger

MAX_FILE_BYTES = 64 * 1024 * 1024

log = get_logger("barnabas.cli")


def read_text(path: str, code: Exit = Exit.USAGE, fallback: str | None = None) -> str:
    """Read a small text file in UTF-8 or UTF-16, or else in the encoding `fallback`.

    Raises `Failure`. Its exit code is `code` if the file can be opened but is not text.
    """
    # Imported late, so that `barnabas --help` does not load the package `host`.
    from barnabas.client import properties_file

    try:
        return properties_file.read_text(path, MAX_FILE_BYTES, fallback)
    except OSError as error:
        raise Failure(f"Cannot read {path}: {error.strerror}.", Exit.NOT_FOUND) from None
    except TextError as error:
        raise Failure(f"Cannot read {path}: {error}.", code) from None


def load_properties(path: str, code: Exit = Exit.CANNOT_START) -> dict[str, str]:
    """Read a .properties file. Raises `Failure`, with the exit code `code` for invalid content.

    A file that is not valid UTF-8 is read as Latin-1, which Java uses for all properties files.
    """
    return parse_properties(path, read_text(path, code, "latin-1"), code)


def parse_properties(path: str, text: str, code: Exit) -> dict[str, str]:
    """Parse the text of a .properties file. Raises `Failure` with the exit code `code`.

    A line that is not NAME=VALUE causes only a warning, because Kafka accepts such files.
    """
    try:
        found, strays = load_handwritten(text)
    except ConfigError as error:
        raise Failure(f"{path}: {error}", code) from None
    if strays:
        log.warning(
            "%s: line %d is not NAME=VALUE and is ignored%s; to continue a value, end its line with \\",
            path,
            strays[0],
            f", as are {len(strays) - 1} more" if strays[1:] else "",
        )
    for name, value in found.items():
        if re.fullmatch(r"""(["'])[^"']*\1\s*""", value):  # properties files have no quoting
            log.warning("%s: the quotes are part of the value of %r; remove them", path, name)
    return found
