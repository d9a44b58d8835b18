"""Reads the logins of an HTTP server, and gives the clients' users `load_properties`."""

import os

from barnabas.host.credentials.properties_file import MAX_BYTES, load_properties, read_text

__all__ = ["MAX_BYTES", "load_logins", "load_properties", "read_text"]


def load_logins(path: str | os.PathLike[str]) -> dict[str, str]:
    """Read the logins for an HTTP server from a file with lines `user: password`.

    Returns the passwords by user. Raises `ValueError` if the file is invalid or cannot be read.
    """
    try:
        logins = load_properties(path)
    except OSError as error:
        raise ValueError(f"cannot read {path}: {error.strerror}") from None
    if not logins or not all(logins.values()):
        raise ValueError(f"{path} needs a line `user: password` for each user")
    return logins
