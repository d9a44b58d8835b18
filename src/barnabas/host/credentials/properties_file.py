"""Reads small text files, and the .properties files of clients, nodes and connectors."""

import os
import re
from functools import lru_cache
from typing import Final

from barnabas.host.files.file import read_start
from barnabas.properties import ConfigError, load_handwritten
from barnabas.serialization.text import TextError, decode_text
from barnabas.telemetry import get_logger

MAX_BYTES: Final = 1 << 20


def read_text(path: str | os.PathLike[str], max_bytes: int, *, is_properties: bool = False) -> str:
    """Read a text file by its byte order mark, or else as UTF-8. Raises `OSError` or `TextError`.

    A properties file that is not UTF-8 is read as Latin-1, as Kafka reads them all. A file is one
    if its name ends in `.properties`, or if `is_properties` says so.
    """
    data = read_start(path, max_bytes + 1)
    if len(data) > max_bytes:
        raise TextError(f"it is larger than {max_bytes >> 20} MiB; is it the right file?")
    is_properties = is_properties or os.fspath(path).lower().endswith(".properties")
    return decode_text(data, fallback="latin-1" if is_properties else None)


def parse_properties(path: str | os.PathLike[str], text: str) -> dict[str, str]:
    """Parse the text of the properties file `path`. Raises `ConfigError`.

    Among settings, a line that is not NAME=VALUE causes only a warning, because Kafka accepts it.
    """
    found, strays = load_handwritten(text)
    if strays and not found:
        raise ConfigError(f"line {strays[0]} is not NAME=VALUE, and neither is any other.")
    if strays:
        more = f", as are {len(strays) - 1} more" if strays[1:] else ""
        hint = "to continue a value, end its line with \\"
        warn_once(f"{path}: line {strays[0]} is not NAME=VALUE and is ignored{more}; {hint}")
    for name, value in found.items():
        if re.fullmatch(r"""(["'])[^"']*\1\s*""", value):  # properties files have no quoting
            warn_once(f"{path}: the quotes are part of the value of {name!r}; remove them")
    return found


@lru_cache(64)
def warn_once(text: str) -> None:
    """Log a warning once, because a program may create many clients with the same settings."""
    get_logger("barnabas.client").warning("%s", text)


def load_properties(path: str | os.PathLike[str]) -> dict[str, str]:
    """Read a file such as `admin.properties` into a dict of settings for any client.

    Args:
        path: The file.

    Raises:
        OSError: The file cannot be read.
        ValueError: The file does not hold settings.

    Example:
        settings = load_properties("admin.properties")
    """
    try:
        found = parse_properties(path, read_text(path, MAX_BYTES, is_properties=True))
    except (ConfigError, TextError) as error:
        raise ValueError(f"{path}: {error}") from None
    return {name: value.strip() for name, value in found.items()}
