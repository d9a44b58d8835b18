"""Reads a JAAS file: `Section { <login module> <flag> key=value ... ; ... };` for each section."""

import re
from typing import Final

from barnabas.security.errors import SecurityConfigError
from barnabas.security.jaas import parse_jaas

_PIECE: Final = re.compile(
    r"""(?P<comment>//[^\n]*|/\*.*?\*/)
      | "(?:[^"\\]|\\.)*" | '(?:[^'\\]|\\.)*'
      | .""",
    re.VERBOSE | re.DOTALL,
)


def parse_jaas_file(text: str) -> dict[str, list[str]]:
    """Parse a JAAS file into its sections' entries, each in the form of `sasl.jaas.config`.

    Raises `SecurityConfigError`. Its message gives a line number and never quotes the text, which
    may contain a password.
    """
    sections: dict[str, list[str]] = {}
    entries: list[str] | None = None
    pieces: list[str] = []
    for found in _PIECE.finditer(text):
        if found[0] not in ("{", "}", ";"):
            pieces.append(" " if found["comment"] else found[0])
            continue
        before, pieces = "".join(pieces).strip(), []
        if entries is None and found[0] == "{" and len(before.split()) == 1:
            entries = sections[before.strip('"')] = []
        elif entries is not None and found[0] != "{" and (not before or _is_entry(before)):
            entries += [f"{before};"] if before else []
            entries = None if found[0] == "}" else entries
        elif before or found[0] != ";":
            raise _error(text, found.start())
    if entries is not None or "".join(pieces).strip():
        raise _error(text, len(text.rstrip()))
    return sections


def _is_entry(text: str) -> bool:
    try:
        parse_jaas(text)
    except SecurityConfigError:
        return False
    return True


def _error(text: str, at: int) -> SecurityConfigError:
    line = text.count("\n", 0, at) + 1
    return SecurityConfigError(
        f'the text that ends in line {line} is not of the form `Name {{ <login module> required key="value"; }};`'
    )
