"""Addresses of nodes as people write them."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

DEFAULT_PORT: Final = 9092
DEFAULT: Final = f"localhost:{DEFAULT_PORT}"
"""Where a client looks that was told no `bootstrap.servers`."""


def parse_address(text: str) -> tuple[str, int]:
    """Host and port from `HOST:PORT`, `HOST` (port 9092) or `[IPV6]:PORT`. A listener name in front
    (`PLAINTEXT://`) is ignored, as Java's client does. Raises `ValueError`."""
    bare = re.sub(r"^[\w+.-]+://", "", text.strip()).removesuffix("/")
    host, colon, port = bare.rpartition(":")
    if not colon or bare.endswith("]"):
        host, port = bare, str(DEFAULT_PORT)
    host = host.removeprefix("[").removesuffix("]")
    if (
        not host
        or "/" in host
        or not port.isascii()
        or not port.isdigit()
        or not 0 < int(port) < 65_536
    ):
        raise ValueError(f"{text!r} is no address: use HOST:PORT")
    return host, int(port)


def parse_addresses(value: object) -> tuple[tuple[str, int], ...]:
    """`bootstrap.servers`: a text with commas, or a list of texts. Raises `ValueError`."""
    if isinstance(value, str):
        parts = [value]
    elif isinstance(value, Iterable) and not isinstance(value, bytes | bytearray | memoryview):
        parts = [_text(part) for part in value]
    else:
        parts = [_text(value)]
    found = tuple(parse_address(each) for part in parts for each in re.findall(r"[^,\s]+", part))
    if not found:
        raise ValueError(
            f"bootstrap.servers is empty: use HOST:PORT, or leave it out for {DEFAULT}"
        )
    return found


def _text(value: object) -> str:
    if not isinstance(value, str):
        raise ValueError(f"bootstrap.servers: {value!r} is no text: use 'HOST:PORT'")
    return value
