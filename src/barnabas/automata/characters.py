"""Parses the literals, escapes and character classes of RE2's syntax into predicates.

A predicate tests one character. Bad syntax raises `ValueError`.
"""

import re
import unicodedata
from collections.abc import Callable
from functools import cache
from typing import Final

Predicate = Callable[[str], bool]

ESCAPE: Final = r"\\(?:[pPx]\{[^{}]*\}|[pP].|x..|[0-7]{1,3}|.)"
_MEMBER: Final = re.compile(
    rf"(\[:\^?\w*:\]|(?=\\[dDsSwWpP]){ESCAPE})|({ESCAPE}|.)(?:-({ESCAPE}|[^\]]))?", re.DOTALL
)
_CODE: Final = re.compile(r"\\(?:(0|[0-7]{2,3})|x([0-9a-fA-F]{2}|\{[0-9a-fA-F]+\}))")
_CATEGORY: Final = re.compile("C[cfos]?|L[lmotu]?|M[cen]?|N[dlo]?|P[cdefios]?|S[ckmo]?|Z[lps]?")
_CONTROLS: Final = dict(zip("afnrtv", "\a\f\n\r\t\v", strict=True))
_PERL: Final = {"d": r"\d", "s": "\t\n\f\r ", "w": r"\w"}
_POSIX: Final = {
    "alnum": "0-9A-Za-z",
    "alpha": "A-Za-z",
    "ascii": "\0-\x7f",
    "blank": "\t ",
    "cntrl": "\0-\x1f\x7f",
    "digit": r"\d",
    "graph": "!-~",
    "lower": "a-z",
    "print": " -~",
    "punct": r"!-/:-@\[-`{-~",
    "space": r"\s",
    "upper": "A-Z",
    "word": r"\w",
    "xdigit": "0-9A-Fa-f",
}
_CASED_END: Final = 0x1F000


class NeedsRe2(ValueError):
    """The pattern uses a feature that only the real RE2 has.

    That is a Unicode script, for which Python has no table, or the escape for a single byte.
    """

    def __init__(self, token: str) -> None:
        super().__init__(f"{token} is unknown without the extra re2")


def single(token: str, ignore_case: bool) -> Predicate:
    """The predicate for one literal character or escape sequence."""
    if token[1:2] in tuple("dDsSwWpP"):
        return _named(token, ignore_case)
    return _folded(_literal(token).__eq__, ignore_case)


def bracketed(text: str, at: int, ignore_case: bool) -> tuple[Predicate, int]:
    """Parse the class whose `[` is just before `at`. Returns its predicate and its end position."""
    negated = text.startswith("^", at)
    at += negated
    members: list[Predicate] = []
    while not (members and text.startswith("]", at)):
        if (found := _MEMBER.match(text, at)) is None:
            raise ValueError("missing ]")
        name, low, high = found.groups()
        members.append(_named(name, ignore_case) if name else _range(low, high or low, ignore_case))
        at = found.end()
    return lambda char: any(each(char) for each in members) != negated, at + 1


def _range(first: str, last: str, ignore_case: bool) -> Predicate:
    low, high = _literal(first), _literal(last)
    if low > high:
        raise ValueError(f"invalid character class range: {first}-{last}")
    return _folded(lambda char: low <= char <= high, ignore_case)


def _literal(token: str) -> str:
    if len(token) == 1 or (len(token) == 2 and token.isascii() and not token[1].isalnum()):
        return token[-1]
    if token[1] in _CONTROLS:
        return _CONTROLS[token[1]]
    if found := _CODE.fullmatch(token):
        code = int(found[1], 8) if found[1] else int(found[2].strip("{}"), 16)
        if code <= 0x10FFFF:
            return chr(code)
    raise NeedsRe2(token) if token == r"\C" else ValueError(f"invalid escape sequence: {token}")


def _named(token: str, ignore_case: bool) -> Predicate:
    name = token[2:].strip("{}:]")
    negated = token[1].isupper() != name.startswith("^")
    name = name.removeprefix("^")
    if token[1] in "pP":
        if name != "Any" and not _CATEGORY.fullmatch(name):
            raise NeedsRe2(token)
        holds = _folded(lambda char: name == "Any" or _category(char).startswith(name), ignore_case)
    elif members := _PERL.get(token[1].lower()) or _POSIX.get(name):
        match = re.compile(f"[{members}]", re.ASCII).match
        holds = _folded(lambda char: bool(match(char)), ignore_case)
    else:
        raise ValueError(f"invalid character class range: {token}")
    return lambda char: holds(char) != negated


def _category(char: str) -> str:
    """A character's Unicode category. It is empty for an unassigned character, as in RE2."""
    return unicodedata.category(char).removeprefix("Cn")


def _folded(holds: Predicate, ignore_case: bool) -> Predicate:
    return (lambda char: any(map(holds, _cases().get(char, char)))) if ignore_case else holds


@cache
def _cases() -> dict[str, set[str]]:
    """Map each cased letter to all its case variants. For `k`, they include the Kelvin sign."""
    groups: dict[str, set[str]] = {}
    for char in map(chr, range(_CASED_END)):
        if (folded := char.casefold()) != char:
            groups.setdefault(folded, {folded} if len(folded) == 1 else set()).add(char)
    return {char: group for group in groups.values() for char in group}
