"""Converts Kafka's UUIDs between 16 raw bytes and text (22 characters of URL-safe base64)."""

from base64 import urlsafe_b64decode, urlsafe_b64encode
from typing import Final

ZERO: Final = bytes(16)
"""Stands for "no id"."""

ONE: Final = bytes(15) + b"\x01"
"""Reserved: the id of the metadata topic."""


def to_text(uuid: bytes) -> str:
    """The 22-character text of a UUID. Raises `ValueError` unless it has 16 bytes."""
    if len(uuid) != 16:
        raise ValueError(f"a UUID has 16 bytes, not {len(uuid)}")
    return urlsafe_b64encode(uuid)[:22].decode("ascii")


def from_text(text: str) -> bytes:
    """The UUID that `text` names. Raises `ValueError` when it is not 22 base64 characters."""
    if len(text) != 22:
        raise ValueError(f"not a base64 UUID of 22 characters: {text[:40]!r}")
    try:
        raw = urlsafe_b64decode(text + "==")
    except ValueError as error:
        raise ValueError(f"not a base64 UUID: {text!r}") from error
    # Check by encoding it again. The decoder silently drops invalid characters, and ignores four
    # bits of the last character.
    if len(raw) != 16 or urlsafe_b64encode(raw)[:22].decode("ascii") != text:
        raise ValueError(f"not a base64 UUID: {text!r}")
    return raw


def to_hyphenated(uuid: bytes) -> str:
    """Format 16 random bytes as a version 4 UUID in the 36-character form of RFC 9562."""
    if len(uuid) != 16:
        raise ValueError(f"a UUID has 16 bytes, not {len(uuid)}")
    marked = bytearray(uuid)
    marked[6] = marked[6] & 0x0F | 0x40
    marked[8] = marked[8] & 0x3F | 0x80
    text = marked.hex()
    return f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"
