"""Reads the text and properties files that are named on the command line."""

from barnabas.operations.exits import Exit, Failure
from barnabas.properties import ConfigError
from barnabas.serialization.text import TextError

MAX_FILE_BYTES = 64 * 1024 * 1024


def read_text(path: str, code: Exit = Exit.USAGE, *, is_properties: bool = False) -> str:
    """Read a small text file, as `host/credentials/properties_file.py` describes.

    Raises `Failure`. Its exit code is `code` if the file can be opened but is not text.
    """
    # Imported late, so that `barnabas --help` does not load the package `host`.
    from barnabas.host.credentials import properties_file

    try:
        return properties_file.read_text(path, MAX_FILE_BYTES, is_properties=is_properties)
    except OSError as error:
        raise Failure(f"Cannot read {path}: {error.strerror}.", Exit.NOT_FOUND) from None
    except TextError as error:
        raise Failure(f"Cannot read {path}: {error}.", code) from None


def load_properties(path: str, code: Exit = Exit.CANNOT_START) -> dict[str, str]:
    """Read a .properties file. Raises `Failure`, with the exit code `code` for invalid content."""
    return parse_properties(path, read_text(path, code, is_properties=True), code)


def parse_properties(path: str, text: str, code: Exit) -> dict[str, str]:
    """Parse the text of a .properties file. Raises `Failure` with the exit code `code`."""
    from barnabas.host.credentials import properties_file

    try:
        return properties_file.parse_properties(path, text)
    except ConfigError as error:
        raise Failure(f"{path}: {error}", code) from None
