"""Reads `sasl.jaas.config`: `<login module> <flag> key=value ... ;`."""

import re
from dataclasses import dataclass, field
from typing import Final

from barnabas.security.errors import SecurityConfigError

_TOKEN: Final = re.compile(
    r"""(?P<skip>\s+|\\\r?\n|//[^\n]*|/\*.*?\*/)
      | (?P<quoted>"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*')
      | (?P<mark>[=;])
      | (?P<word>(?!/\*)[^\s=;"']+)""",
    re.VERBOSE | re.DOTALL,
)
_ESCAPE: Final = re.compile(r"\\([0-3][0-7]{2}|[0-7]{1,2}|.)", re.DOTALL)
_ESCAPES: Final = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}
_FLAGS: Final = ("required", "requisite", "sufficient", "optional")
_EXAMPLE: Final = 'Its form is `<login module> required username="alice" password="secret";`'


@dataclass(frozen=True, slots=True)
class JaasEntry:
    """A login module's name without its package, and its options."""

    module: str
    options: dict[str, str] = field(repr=False)


def parse_jaas(text: str) -> JaasEntry:
    """Parse a JAAS string, which must have exactly one entry. The final semicolon is optional.

    Raises `SecurityConfigError`. Its message never quotes the text, which may contain a password.
    """
    tokens = _tokens(text)
    if tokens and tokens[-1][0] == ";":
        tokens.pop()
    if any(kind == ";" for kind, _, _ in tokens):
        raise _error("holds more than one entry, or a semicolon outside quotes")
    if len(tokens) < 2 or tokens[0][0] != "text" or tokens[1][1].lower() not in _FLAGS:
        raise _error("must begin with a login module and the word required")
    options = {}
    for at in range(2, len(tokens), 3):
        option = tokens[at : at + 3]
        if [kind for kind, _, _ in option] != ["text", "=", "text"]:
            raise _error(f'has no key="value" at character {option[0][2] + 1}')
        options[option[0][1]] = option[2][1]
    return JaasEntry(tokens[0][1].rpartition(".")[2], options)


def quote(value: str) -> str:
    """Quote and escape a value for use in a JAAS string."""
    for character, escape in (("\\", "\\"), ('"', '"'), ("\n", "n"), ("\r", "r")):
        value = value.replace(character, f"\\{escape}")
    return f'"{value}"'


def _tokens(text: str) -> list[tuple[str, str, int]]:
    """Split `text` into words, quoted strings, `=` and `;`, each as (kind, value, position)."""
    tokens, at = [], 0
    while at < len(text):
        found = _TOKEN.match(text, at)
        if found is None:
            raise _error(f"has a quote or comment at character {at + 1} that is not closed")
        if found["mark"]:
            tokens.append((found[0], "", at))
        elif found["quoted"]:
            tokens.append(("text", _ESCAPE.sub(_unescape, found[0][1:-1]), at))
        elif found["word"]:
            tokens.append(("text", found[0], at))
        at = found.end()
    return tokens


def _unescape(found: re.Match[str]) -> str:
    escape = found[1]
    return chr(int(escape, 8)) if escape[0] in "01234567" else _ESCAPES.get(escape, escape)


def _error(what: str) -> SecurityConfigError:
    return SecurityConfigError(f"sasl.jaas.config {what}. {_EXAMPLE}")
