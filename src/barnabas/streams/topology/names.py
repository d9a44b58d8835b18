"""Checks of the names and keywords that a topology is given."""

import re
from collections.abc import Collection, Iterable
from difflib import get_close_matches
from typing import Final

from barnabas.streams.topology.errors import TopologyError

_LEGAL: Final = re.compile(r"(?!\.\.?$)[A-Za-z0-9._-]{1,249}")


def check_name(what: str, name: object) -> None:
    """Raise `TopologyError` unless `name` is valid as a topic name."""
    if not isinstance(name, str) or not _LEGAL.fullmatch(name):
        raise TopologyError(
            f"{what} must be 1 to 249 of the characters A-Z a-z 0-9 . _ -, not {name!r}."
        )


def check_options(given: Iterable[str], known: Collection[str]) -> None:
    """Raise `TypeError` for a keyword that is not known."""
    for name in given:
        if name not in known:
            close = get_close_matches(name, known, 1)
            hint = f"Did you mean {close[0]!r}?" if close else f"Known: {', '.join(known)}."
            raise TypeError(f"Unexpected keyword argument {name!r}. {hint}")


def check_function(what: str, function: object) -> None:
    """Raise `TypeError` unless `function` is callable."""
    if not callable(function):
        raise TypeError(f"{what} must be a function, not {function!r}.")
