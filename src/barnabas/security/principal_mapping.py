"""Derives a user name from a client certificate, by `ssl.principal.mapping.rules` (KIP-371)."""

import re
from collections.abc import Iterator
from typing import Final

from barnabas.security.errors import LoginFailed, SecurityConfigError

_PART: Final = r"((?:\\.|[^\\/])*)"
_RULE: Final = re.compile(rf"\s*(?:DEFAULT|RULE:{_PART}/{_PART}/([LU]?))\s*(?:,|$)")
_REFERENCE: Final = re.compile(r"\\(.)|\$([0-9]+)|\$\{(\w+)\}")
#: Finds the parts of a Java regular expression that `_from_java` must see: escapes, character
#: classes, and the start of a named group.
_SYNTAX: Final = re.compile(r"\\.|\[\^?((?:\\.|[^\\])(?:\\.|[^\\\]])*)\]|\(\?<(?=[A-Za-z])")

#: The attributes that Java writes by name in RFC 2253 form, keyed by their DER object identifiers.
_KEYWORDS: Final = {
    **{
        bytes([0x55, 4, last]): name
        for last, name in {3: "CN", 6: "C", 7: "L", 8: "ST", 9: "STREET", 10: "O", 11: "OU"}.items()
    },
    bytes.fromhex("0992268993f22c640119"): "DC",
    bytes.fromhex("0992268993f22c640101"): "UID",
}
_STRINGS: Final = {12: "utf-8", 19: "ascii", 20: "latin-1", 22: "ascii", 30: "utf-16-be"}
_SPECIAL: Final = re.compile(r'[,=+<>#;"\\]|^ | $')


class PrincipalMapper:
    """Maps a distinguished name to a user name, with the first rule that matches all of it.

    ACLs depend on the user name, so a rule must produce exactly the same name as in Kafka. A rule
    for which that can't be guaranteed is refused.
    """

    def __init__(self, rules: str) -> None:
        """Parse the value of `ssl.principal.mapping.rules`. Raises `SecurityConfigError`."""
        self._rules: list[tuple[re.Pattern[str], str, str]] = []
        at, rules = 0, rules.strip() or "DEFAULT"
        while at < len(rules):
            found = _RULE.match(rules, at)
            if found is None:
                raise SecurityConfigError(
                    f"ssl.principal.mapping.rules: {rules[at:]!r} is neither DEFAULT nor "
                    "RULE:pattern/replacement/ with an optional L or U"
                )
            pattern, replacement = ("(?s).*", "$0") if found[1] is None else (found[1], found[2])
            try:
                compiled = re.compile(_SYNTAX.sub(_from_java, pattern), re.ASCII)
                for _, _, group in _REFERENCE.findall(replacement):
                    if group and group not in compiled.groupindex:
                        raise re.error(f"no group is named {group}")
                self._rules.append((compiled, replacement, found[3] or ""))
            except re.error as error:
                raise SecurityConfigError(
                    f"ssl.principal.mapping.rules: {pattern!r}: {error}"
                ) from None
            at = found.end()

    def name(self, distinguished: str) -> str:
        """The user name for a distinguished name. Raises `LoginFailed` if no rule matches."""
        for pattern, replacement, case in self._rules:
            if pattern.fullmatch(distinguished):
                name = _replace_all(pattern, replacement, distinguished)
                return name.lower() if case == "L" else name.upper() if case == "U" else name
        raise LoginFailed(f"no rule of ssl.principal.mapping.rules matches {distinguished!r}")


def _from_java(found: re.Match[str]) -> str:
    """Translate one match of `_SYNTAX` from Java's syntax to Python's. Raises `re.error`."""
    if re.search(r"\[|&&", re.sub(r"\\.", "_", found[1] or "")):
        raise re.error("nested character classes and && are not supported; list the characters")
    return "(?P<" if found[0] == "(?<" else found[0]


def _replace_all(pattern: re.Pattern[str], replacement: str, text: str) -> str:
    """Java's `replaceAll`. Unlike `re.sub`, it skips a character after an empty match."""
    parts, copied, at = [], 0, 0
    while at <= len(text) and (found := pattern.search(text, at)):
        parts += [text[copied : found.start()], _expand(replacement, found)]
        copied = found.end()
        at = copied if found[0] else copied + 1
    return "".join(parts) + text[copied:]


def _expand(replacement: str, found: re.Match[str]) -> str:
    def part(reference: re.Match[str]) -> str:
        if reference[1] is not None:
            return reference[1]
        if reference[3] is not None:
            return found[reference[3]] or ""
        digits = reference[2]
        # As in Java, take as many digits as still name a group. With only one group, `$12` means
        # group 1 followed by the text "2".
        for length in range(len(digits), 0, -1):
            if (group := int(digits[:length])) <= found.re.groups:
                return (found[group] or "") + digits[length:]
        return reference[0]

    return _REFERENCE.sub(part, replacement)


def subject_of(certificate: bytes) -> str:
    """The subject of a verified DER certificate, formatted as Java does (RFC 2253).

    With the same format, ACLs and `super.users` that were written for Kafka still match.
    """
    ((_, signed, _),) = der_items(certificate)
    fields = [each for each in der_items(next(der_items(signed))[1]) if each[0] != 0xA0]
    names = [
        "+".join(_attribute(pair) for _, pair, _ in der_items(name))
        for _, name, _ in der_items(fields[4][1])
    ]
    return ",".join(reversed(names))


def _attribute(pair: bytes) -> str:
    (_, oid, _), (tag, value, encoded) = der_items(pair)
    if oid in _KEYWORDS and tag in _STRINGS:
        text = _SPECIAL.sub(r"\\\g<0>", value.decode(_STRINGS[tag], "replace"))
        return f"{_KEYWORDS[oid]}={text}".replace("\0", "\\00")
    return f"{_KEYWORDS.get(oid) or _dotted(oid)}=#{encoded.hex()}"


def _dotted(oid: bytes) -> str:
    numbers, number = [], 0
    for byte in oid:
        number = number << 7 | byte & 0x7F
        if byte < 0x80:
            numbers.append(number)
            number = 0
    first = min(numbers[0] // 40, 2)
    return ".".join(map(str, [first, numbers[0] - 40 * first, *numbers[1:]]))


def der_items(data: bytes) -> Iterator[tuple[int, bytes, bytes]]:
    """Yield (tag, content, complete encoding) for each DER value in `data`. Raises `ValueError`."""
    at = 0
    while at < len(data):
        if at + 2 > len(data):
            raise ValueError("a DER value is cut off")
        length, start = data[at + 1], at + 2
        if length >= 0x80:
            start += length - 0x80
            length = int.from_bytes(data[at + 2 : start])
        if start + length > len(data):
            raise ValueError("a DER value is cut off")
        yield data[at], data[start : start + length], data[at : start + length]
        at = start + length
