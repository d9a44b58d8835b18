"""Parses and formats network addresses."""

import ipaddress
import re
from collections.abc import Iterable
from typing import Final, TypeAlias

Address: TypeAlias = tuple[str, int]
"""A host and a port."""

DEFAULT_PORT: Final = 9092
DEFAULT: Final = f"localhost:{DEFAULT_PORT}"
"""The default of `bootstrap.servers`."""
_HOST_PORT: Final = r"(?:[\w%.+-]*://)?\[?([\w%.:-]*)\]?:([0-9]{1,10})"


def host_port(text: str) -> Address | None:
    """Split `HOST:PORT` or `[IPV6]:PORT`. Returns None for any other form.

    As in Kafka, a leading listener name (`PLAINTEXT://`) is ignored, the host may be empty, and the
    port may be any 32-bit number.
    """
    found = re.fullmatch(_HOST_PORT, text)
    return (found[1], int(found[2])) if found and int(found[2]) < 1 << 31 else None


def parse_address(text: str) -> Address:
    """Parse an address to connect to. The port defaults to 9092. Raises `ValueError`."""
    bare = text.strip().rpartition("://")[2].removesuffix("/")
    found = host_port(bare if ":" in bare and bare[-1] != "]" else f"{bare}:{DEFAULT_PORT}")
    if found is None or not found[0] or not 0 < found[1] < 65_536:
        raise ValueError(f"{text!r} is no address: use HOST:PORT")
    return found


def format_address(host: str, port: int) -> str:
    """`HOST:PORT`, with an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def is_loopback(host: str | None) -> bool:
    """Whether `host` is a loopback address or `localhost`. Other names are not resolved."""
    try:
        return host == "localhost" or ipaddress.ip_address(host or "").is_loopback
    except ValueError:
        return False


def parse_addresses(value: object) -> tuple[tuple[str, int], ...]:
    """Parse `bootstrap.servers`: a comma-separated string or a list. Raises `ValueError`."""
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
        raise ValueError(f"bootstrap.servers: {value!r} is not a string: use 'HOST:PORT'")
    return value
