"""Parses the addresses that operators give."""

from barnabas.operations.exits import Exit, Failure
from barnabas.wire import addresses

DEFAULT_BOOTSTRAP = "localhost:9092"
DEFAULT_PORT = 9092


def parse_bootstrap(text: str) -> list[tuple[str, int]]:
    """Parse `HOST:PORT[,HOST:PORT...]`, with IPv6 hosts in brackets. Raises `Failure`."""
    found = [parse_address(part.strip()) for part in text.split(",") if part.strip()]
    if not found:
        raise Failure("The bootstrap address is empty.", Exit.USAGE, "Use HOST:PORT.")
    return found


def parse_address(text: str) -> tuple[str, int]:
    """Parse `HOST:PORT`, `HOST` (port 9092) or `[IPV6]:PORT`. Raises `Failure`."""
    try:
        return addresses.parse_address(text)
    except ValueError:
        raise Failure(f"{text!r} is no address.", Exit.USAGE, "Use HOST:PORT.") from None
