"""Reads and writes Java's `.properties` format, as in `server.properties` and `meta.properties`.

The library javaproperties follows `java.util.Properties`. It is imported at the first use, because
it loads the standard library's XML and HTTP packages, which would slow every start.
"""

import re
from collections.abc import Iterable, Iterator, Mapping

_PEM_BLOCK = r"\s{0,80}-----BEGIN [A-Z0-9 ]+-----[A-Za-z0-9+/=\s]+-----END [A-Z0-9 ]+-----"
#: Matches a stray line: a single word, or base64. Such a line is probably the continuation of a
#: password or key, and not a setting.
_STRAY = r"[^\s.=:]+\s*|(?![a-z]+=)[A-Za-z0-9+/]+=+\s*|[A-Za-z0-9+/]{40}.*"
_DURATION = (
    r"[+-]?P(?=[0-9+\-T])(?:([+-]?[0-9]{1,19})D)?(?:T(?=[0-9+\-])(?:([+-]?[0-9]{1,19})H)?"
    r"(?:([+-]?[0-9]{1,19})M)?(?:([+-]?[0-9]{1,19})(?:[.,]([0-9]{0,9}))?S)?)?"
)


class ConfigError(ValueError):
    """An invalid config. `errors` has one sentence for each problem."""

    def __init__(self, *errors: str) -> None:
        super().__init__("\n".join(errors))
        self.errors: tuple[str, ...] = errors


def reset_duration_ms(strategy: str) -> int | None:
    """Parse the offset reset `by_duration:PnDTnHnMn.nS` into ms. None for any other text."""
    kind, _, text = strategy.partition(":")
    found = re.fullmatch(_DURATION, text, re.IGNORECASE | re.ASCII)
    if kind != "by_duration" or found is None or "-" in text:
        return None
    days, hours, minutes, seconds = (int(part or 0) for part in found.groups()[:4])
    millis = int((found[5] or "").ljust(3, "0")[:3])
    return (((days * 24 + hours) * 60 + minutes) * 60 + seconds) * 1000 + millis


def load(text: str) -> dict[str, str]:
    """The properties in `text`, in the order in which they first appear.

    Raises:
        ConfigError: an escape `\\uXXXX` is not complete.
    """
    return {key: value for _, _, key, value in _entries(text)}


def load_handwritten(text: str) -> tuple[dict[str, str], list[int]]:
    """Like `load`, but tolerates the mistakes of a file that a person wrote.

    PEM text may be pasted as a value without backslashes at the line ends.

    Lines that look like the continuation of a secret are skipped, because a warning about an
    unknown setting would print them. Returns the properties and the numbers of the skipped lines.
    """
    text = re.sub(r"\r\n?", "\n", text)
    if "-----BEGIN " in text:
        text = re.sub(f"(?<==)(?:{_PEM_BLOCK})+", lambda m: m[0].replace("\n", " \\\n"), text)
    kept, strays = {}, []
    for number, source, key, value in _entries(text):
        if re.fullmatch(_STRAY, re.sub(r"^[ \t\f]+|\\\n[ \t\f]*", "", source)):
            strays.append(number)
        else:
            kept[key] = value
    return kept, strays


def _entries(text: str) -> Iterator[tuple[int, str, str, str]]:
    """Yield each property's first line number, its source text, its key and its value."""
    import javaproperties

    # Java skips a line with only a backslash. The library would take a comment after it for a key.
    text, number = re.sub(r"(?m)^[ \t\f]*\\\n", "", re.sub(r"\r\n?", "\n", text)), 1
    try:
        for each in javaproperties.parse(text):
            if isinstance(each, javaproperties.KeyValue):
                yield number, each.source_stripped, _encodable(each.key), _encodable(each.value)
            number += each.source.count("\n")
    except javaproperties.InvalidUEscapeError:  # Its message would show a part of the value.
        raise ConfigError(f"line {number}: \\u takes four hex digits. Write \\ as \\\\.") from None


def _encodable(text: str) -> str:
    """Replace lone surrogates, which an escape can give, with U+FFFD."""
    return re.sub("[\ud800-\udfff]", "\ufffd", text)


def dump(properties: Mapping[str, str], comments: Iterable[str] = ()) -> str:
    """Format `properties` as in `meta.properties`: comment lines, then sorted `key=value` lines.

    `load(dump(p)) == p` for every `p` without lone surrogates.
    """
    import javaproperties

    text = javaproperties.dumps(properties, timestamp=False, sort_keys=True)
    # Java writes hex digits in upper case.
    text = re.sub(r"\\\\|\\u(....)", lambda m: f"\\u{m[1].upper()}" if m[1] else m[0], text)
    return "".join(f"#{comment}\n" for comment in comments) + text


def split_paths(text: str) -> tuple[str, ...]:
    """Split a list of paths at its commas. Two commas stand for one that is part of a path."""
    entries = text.replace(",,", "\0").split(",") if text.strip() else []
    return tuple(each.strip().replace("\0", ",") for each in entries)


def join_paths(paths: Iterable[str]) -> str:
    """The inverse of `split_paths`."""
    return ",".join(path.replace(",", ",,") for path in paths)
