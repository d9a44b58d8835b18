"""Escapes control characters, so that untrusted text is safe to print on a terminal or in a log."""

import re
from typing import Final

# The unsafe characters above the C0 controls: DEL and the C1 controls, line and paragraph
# separators, overrides of the text direction, and lone surrogates.
_BEYOND_C0: Final = r"\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff"
_UNSAFE: Final = re.compile(rf"[\x00-\x1f{_BEYOND_C0}]")
_UNSAFE_IN_JSON: Final = re.compile(f"[{_BEYOND_C0}]")


def printable(value: object, keep: str = "") -> str:
    r"""`value` as one line, with control characters escaped as `\n` or `\x1b`.

    Characters in `keep` are not escaped.
    """
    return _UNSAFE.sub(
        lambda found: found[0] if found[0] in keep else ascii(found[0])[1:-1], str(value)
    )


def printable_bytes(data: bytes) -> bytes:
    """Like `printable`, for bytes. Tabs are kept, and invalid UTF-8 is written as `\\xff`."""
    return printable(data.decode("utf-8", "backslashreplace"), "\t").encode()


def printable_json(text: str) -> str:
    """Escape the unsafe characters that JSON allows unescaped. The JSON value stays the same."""
    return _UNSAFE_IN_JSON.sub(lambda found: f"\\u{ord(found[0]):04x}", text)
