"""Finds the files that a client would read because its settings name them.

A client sends the content of a token file to its broker. A program that accepts settings from other
people must therefore check these paths, or it could be made to leak any file.
"""

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import NamedTuple
from urllib.parse import unquote, urlsplit

from barnabas.security.errors import SecurityConfigError
from barnabas.security.jaas import parse_jaas


class NamedFile(NamedTuple):
    """A path, the setting that names it, and whether the file holds a key or a token."""

    setting: str
    path: str
    secret: bool


def named_files(settings: Mapping[str, str]) -> Iterator[NamedFile]:
    """Yield the files named in settings, `file:` URLs and JAAS options.

    The settings' names may have any prefix.
    """
    for name, value in settings.items():
        if name.endswith("sasl.jaas.config"):
            # An invalid JAAS string can be ignored here, because no client will start with it.
            with suppress(SecurityConfigError):
                options = parse_jaas(value).options
                yield from (each._replace(setting=name) for each in named_files(options))
        elif name.endswith("endpoint.url"):
            if (path := url_path(value)) is not None:
                yield NamedFile(name, path, True)
        elif name.endswith(("keytab", "keyTab")):
            # Kerberos allows a type prefix before the path.
            yield NamedFile(name, value.removeprefix("WRFILE:").removeprefix("FILE:"), True)
        elif name.endswith((".location", ".file")):
            yield NamedFile(name, value, name.endswith(("keystore.location", "key.location")))


def url_path(url: str) -> str | None:
    """The path of a `file:` URL; None for any other text."""
    try:
        parts = urlsplit(url)
    except ValueError:
        return None
    return without_root(unquote(parts.path)) if parts.scheme == "file" else None


def without_root(path: str) -> str:
    """Remove the slash that precedes a Windows drive in a URL's path, as in `file:///C:/data`."""
    return path[1:] if re.match(r"/[A-Za-z]:[/\\]", path) else path
