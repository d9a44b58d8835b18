"""Compiles the regular expressions in configs, makes topic names, and splits table names.

The expressions use RE2's syntax, so that no pattern can take exponential time.
"""

import re
from collections.abc import Iterable
from functools import lru_cache
from typing import Any, Final

from barnabas.automata.characters import NeedsRe2
from barnabas.automata.matching import Pattern
from barnabas.connect.errors import ConnectError
from barnabas.extras import install_hint

_LOOK_AHEAD: Final = re.compile(r"(?:\(\?i\))*\^?(?:[\w.-]|\\\W)*(?=\(\?!)")
_TOKEN: Final = re.compile(r"\\.|\[\^?\]?(?:\[:\w+:\]|\\.|[^\]\\])*+\]|.", re.DOTALL)


def topic_name(text: str) -> str:
    """Return `text` with '_' in place of each character that a topic name may not contain."""
    return re.sub(r"[^A-Za-z0-9._-]", "_", text)


def topic_pattern(template: str, *variables: str) -> str:
    """Return the name in `template`, or if it has a variable, the text before that and a `*`."""
    for each in variables:
        template = template.replace(each, "*")
    return "".join(template.partition("*")[:2])


def check_distinct_topics(tables: Iterable[tuple[str, str]]) -> None:
    """Raise `ConnectError` if two tables would be written to the same topic.

    `tables` has pairs of a table's name and its topic's name, before `topic_name` is applied.
    """
    owners: dict[str, str] = {}
    for table, text in tables:
        if (other := owners.setdefault(topic := topic_name(text), table)) != table:
            raise ConnectError(
                f"the rows of {other} and {table} would mix in the topic {topic}; exclude one of "
                "them, and read it by a connector with another topic.prefix"
            )


class _Excluding:
    """A compiled pattern that matches where `rest` matches and `excluded` does not."""

    def __init__(self, text: str, rest: Any, excluded: Any) -> None:
        self.pattern, self.groups, self.groupindex = text, rest.groups, rest.groupindex
        self._rest, self._excluded = rest, excluded

    def fullmatch(self, text: str) -> Any:
        return None if self._excluded.match(text) else self._rest.fullmatch(text)

    def match(self, text: str, at: int = 0) -> Any:
        return None if self._excluded.match(text, at) else self._rest.match(text, at)

    def search(self, text: str) -> Any:
        return next(filter(None, (self.match(text, at) for at in range(len(text) + 1))), None)


def _outside_groups(text: str, character: str) -> int | None:
    """Return the index of the first unescaped `character` outside any group or character class."""
    depth = 0
    for token in _TOKEN.finditer(text):
        if token[0] == character and not depth:
            return token.start()
        depth += (token[0] == "(") - (token[0] == ")")
    return None


def compile_pattern(text: str) -> Any:
    """Compile `text` into an object with `fullmatch`, `match` and `search`. Raises `ValueError`.

    Configs written for Java use negative look-ahead to say "all but these", and RE2 has no
    look-ahead. It is supported here if only plain text precedes it, as in `shop.(?!audit).*`. Its
    position in the input is then fixed, so it can run as a separate pattern.
    """
    found = _LOOK_AHEAD.match(text)
    if found is None or "\\Q" in text or _outside_groups(text, "|") is not None:
        return _compile(text)
    prefix, tail, conditions = found[0], text[found.end() :], []
    while tail.startswith("(?!") and (end := _outside_groups(tail[1:], ")")) is not None:
        conditions.append(f"(?:{tail[3 : end + 1]})")
        tail = tail[end + 2 :]
    if not conditions or tail.startswith(tuple("*+?{")):
        return _compile(text)
    excluded = f"(?:{'|'.join(conditions)})"
    # The main pattern keeps the look-ahead, repeated zero times, so that no group changes its
    # number.
    return _Excluding(text, _compile(f"{prefix}{excluded}{{0}}{tail}"), _compile(prefix + excluded))


@lru_cache(maxsize=128)
def _compile(text: str) -> Any:
    try:
        return _by_best_engine(text)
    except NeedsRe2 as error:
        raise ValueError(f"{error}: {install_hint('re2')}") from None
    except ValueError as error:
        raise ValueError(
            f"not a regular expression in RE2's syntax, which has no back references, no possessive "
            f"repeats such as ++, and no look-around except (?!...) after plain text: {error}"
        ) from None


def _by_best_engine(text: str) -> Any:
    """Compile with the RE2 library if it is installed, and otherwise with `barnabas.automata`."""
    try:
        import re2
    except ImportError:
        return Pattern(text)
    options = re2.Options()
    options.log_errors = False
    try:
        return re2.compile(text, options)
    except re2.error as error:
        reason = error.args[0]
        raise ValueError(reason.decode() if isinstance(reason, bytes) else reason) from None


def name_parts(text: str) -> list[str]:
    """Split a qualified name such as `shop."Sales.EU".orders` into its parts, without quotes."""
    found = re.findall(r'"((?:[^"]|"")+)"|`((?:[^`]|``)+)`|([^.]+)', text)
    return [
        double.replace('""', '"') + back.replace("``", "`") + bare for double, back, bare in found
    ]
