"""Parses the positions in `--from`, `--until`, `--before` and `--to`."""

from barnabas.cli.common.output import note
from barnabas.client.positions import Anchor, Start, parse_start
from barnabas.operations.exits import Exit, Failure


def option_position(option: str, text: str, zone: str | None = None) -> Start:
    """Parse an option's position with `parse_start`. Raises `Failure`.

    Warns if a timestamp seems to be in seconds instead of milliseconds.
    """
    try:
        start = parse_start(text, zone)
    except ValueError as error:
        raise Failure(f"{option}: {error}.", Exit.USAGE) from None
    if start.anchor is Anchor.TIME and "@" in text and looks_like_seconds(start.number):
        note(
            f"warning: {option} {text} looks like seconds, but counts milliseconds and is in 1970; "
            f"did you mean {text}000?"
        )
    return start


def looks_like_seconds(timestamp: int) -> bool:
    """Whether a timestamp falls in 1970 if read as milliseconds, and in 1973 to 2286 as seconds."""
    return 10**8 <= timestamp < 10**10
