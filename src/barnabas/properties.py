"""Reads and writes Java's `.properties` format, as in `server.properties` and `meta.properties`.

The rules are those of `java.util.Properties.load`:

- Lines that start with `#` or `!` are comments.
- A key ends at the first `=`, `:` or whitespace that is not escaped.
- A line that ends in an odd number of backslashes continues on the next line.
- `\\t`, `\\n`, `\\r`, `\\f` and `\\uXXXX` are escapes. Any other escaped character stands for
  itself.
- If a key appears twice, its last value is used.
"""

import re
from collections.abc import Iterable, Iterator, Mapping

_BLANKS = " \t\f"
_ESCAPES = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}
_HEX = frozenset("0123456789abcdefABCDEF")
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
    properties: dict[str, str] = {}
    for _, line in _logical_lines(text):
        key, value = _split(line)
        properties[_unescape(key)] = _unescape(value)
    return properties


def load_handwritten(text: str) -> tuple[dict[str, str], list[int]]:
    """Like `load`, but tolerates the mistakes of a file that a person wrote.

    PEM text may be pasted as a value without backslashes at the line ends.

    Lines that look like the continuation of a secret are skipped, because a warning about an
    unknown setting would print them. Returns the properties and the numbers of the skipped lines.
    """
    text = "\n".join(_natural_lines(text))
    if "-----BEGIN " in text:
        text = re.sub(f"(?<==)(?:{_PEM_BLOCK})+", lambda m: m[0].replace("\n", " \\\n"), text)
    kept, strays = [], []
    for number, line in _logical_lines(text):
        if re.fullmatch(_STRAY, line):
            strays.append(number)
        else:
            kept.append(line)
    return load("\n".join(kept)), strays


def _natural_lines(text: str) -> Iterator[str]:
    """Split lines as Java does, at CR, LF or CRLF. `splitlines` would split at more characters."""
    return iter(text.replace("\r\n", "\n").replace("\r", "\n").split("\n"))


def _logical_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yield each logical line, with the number of the line on which it begins.

    Continued lines are joined. Comments, blank lines and leading whitespace are dropped.
    """
    begun, first = "", 0
    for number, line in enumerate(_natural_lines(text), 1):
        first = first if begun else number
        stripped = line.lstrip(_BLANKS)
        if not begun and (not stripped or stripped[0] in "#!"):
            continue
        slashes = len(stripped) - len(stripped.rstrip("\\"))
        if slashes % 2:
            begun += stripped[:-1]
            continue
        yield first, begun + stripped
        begun = ""
    if begun:
        yield first, begun


def _split(line: str) -> tuple[str, str]:
    """Key and value of a logical line, both still escaped."""
    end = 0
    while end < len(line) and line[end] not in "=:" and line[end] not in _BLANKS:
        end += 2 if line[end] == "\\" else 1
    end = min(end, len(line))
    value = line[end:].lstrip(_BLANKS)
    if value[:1] in ("=", ":"):
        value = value[1:].lstrip(_BLANKS)
    return line[:end], value


def _unescape(text: str) -> str:
    if "\\" not in text:
        return text
    out: list[str] = []
    position = 0
    while position < len(text):
        char = text[position]
        position += 1
        if char != "\\":
            out.append(char)
        elif text[position : position + 1] == "u":
            digits = text[position + 1 : position + 5]
            if len(digits) != 4 or not _HEX.issuperset(digits):
                raise ConfigError(f"\\u{digits} is not a character: \\u takes four hex digits.")
            out.append(chr(int(digits, 16)))
            position += 5
        else:
            escaped = text[position : position + 1]
            out.append(_ESCAPES.get(escaped, escaped))
            position += 1
    return _join_surrogates("".join(out))


def _join_surrogates(text: str) -> str:
    """Combine each UTF-16 surrogate pair into one character. A lone surrogate becomes U+FFFD."""
    if not any("\ud800" <= char <= "\udfff" for char in text):
        return text
    return text.encode("utf-16-le", "surrogatepass").decode("utf-16-le", "replace")


def dump(properties: Mapping[str, str], comments: Iterable[str] = ()) -> str:
    """Format `properties` as in `meta.properties`: comment lines, then sorted `key=value` lines.

    `load(dump(p)) == p` for every `p` without lone surrogates.
    """
    lines = [f"#{comment}" for comment in comments]
    for key in sorted(properties):
        lines.append(f"{_escape(key, key=True)}={_escape(properties[key], key=False)}")
    return "".join(line + "\n" for line in lines)


def _escape(text: str, *, key: bool) -> str:
    out: list[str] = []
    for position, char in enumerate(text):
        if char == " " and (key or position == 0):
            out.append("\\ ")
        elif char in "\\=:#!":
            out.append("\\" + char)
        elif char in "\t\n\r\f":
            out.append("\\" + {"\t": "t", "\n": "n", "\r": "r", "\f": "f"}[char])
        elif " " <= char <= "~":
            out.append(char)
        else:
            units = char.encode("utf-16-be", "surrogatepass")
            out += [f"\\u{units[i] << 8 | units[i + 1]:04X}" for i in range(0, len(units), 2)]
    return "".join(out)


def split_paths(text: str) -> tuple[str, ...]:
    """Split a list of paths at its commas. Two commas stand for one that is part of a path."""
    entries = text.replace(",,", "\0").split(",") if text.strip() else []
    return tuple(each.strip().replace("\0", ",") for each in entries)


def join_paths(paths: Iterable[str]) -> str:
    """The inverse of `split_paths`."""
    return ",".join(path.replace(",", ",,") for path in paths)
