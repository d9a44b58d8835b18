"""Reads client settings from a .properties file."""

import os
from typing import Final

from barnabas.host.files.file import read_start
from barnabas.properties import ConfigError, load_handwritten
from barnabas.serialization.text import TextError, decode_text

MAX_BYTES: Final = 1 << 20


def read_text(path: str | os.PathLike[str], max_bytes: int, fallback: str | None) -> str:
    """Read a text file as UTF-8 or UTF-16, or failing that in the encoding `fallback`.

    Raises `OSError` or `TextError`.
    """
    data = read_start(path, max_bytes + 1)
    if len(data) > max_bytes:
        raise TextError(f"it is larger than {max_bytes >> 20} MiB; is it the right file?")
    return decode_text(data, fallback=fallback)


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
        found, strays = load_handwritten(read_text(path, MAX_BYTES, "latin-1"))
    except (ConfigError, TextError) as error:
        raise ValueError(f"{path}: {error}") from None
    if strays:
        raise ValueError(
            f"{path}: line {strays[0]} is not NAME=VALUE; to continue a value, end its line with \\"
        )
    return {name: value.strip() for name, value in found.items()}
