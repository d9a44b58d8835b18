"""Debezium's settings that mask, hash or truncate a column's values.

The parameters are part of the setting's name, as in `column.mask.with.12.chars`. The setting's
value lists the columns.
"""

import hashlib
import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from barnabas.connect.errors import ConfigError
from barnabas.connect.patterns import compile_pattern

_LENGTH: Final = re.compile(r"column\.(mask\.with|truncate\.to)\.([0-9]{1,7})\.chars")
_HASH: Final = re.compile(r"column\.mask\.hash\.(v2\.)?([^.]+)\.with\.salt\.(.+)", re.DOTALL)
_STRICTNESS: Final = ("mask", "hash", "truncate")
_FORMS: Final = (
    "write column.mask.with.N.chars, column.truncate.to.N.chars or "
    "column.mask.hash[.v2].ALGORITHM.with.salt.SALT"
)


class Mask(NamedTuple):
    """One masking setting, parsed.

    `action` is "mask", "hash" or "truncate". `columns` has patterns for `schema.table.column`.
    """

    action: str
    columns: list[str]
    length: int = 0
    algorithm: str = ""
    salt: bytes = b""
    serialized: bool = False
    """Whether the text is hashed in Java's serialised form, as Debezium's first hash version does.
    """

    def digest(self, text: str) -> str:
        """Return the salted hash of `text`, in hexadecimal."""
        data = _java_serialized(text) if self.serialized else text.encode()
        return hashlib.new(self.algorithm, self.salt + data).hexdigest()


def _java_serialized(text: str) -> bytes:
    """Return the bytes that Java's object serialisation writes for a String.

    The text is in modified UTF-8, which encodes each UTF-16 code unit separately.
    """
    wide = text.encode("utf-16-be")
    units = "".join(chr(int.from_bytes(wide[at : at + 2])) for at in range(0, len(wide), 2))
    data = units.encode(errors="surrogatepass").replace(b"\0", b"\xc0\x80")
    tag, size = (b"\x74", 2) if len(data) < 1 << 16 else (b"\x7c", 8)
    return b"\xac\xed\x00\x05" + tag + len(data).to_bytes(size) + data


def _algorithm(java_name: str) -> str:
    name = java_name.lower().replace("sha3-", "sha3_").replace("-", "").replace("/", "_")
    name = "sha1" if name == "sha" else name
    if name not in hashlib.algorithms_available or name.startswith("shake"):
        raise ValueError(f"the hash algorithm {java_name} is not known; use SHA-256")
    return name


def _mask(key: str, text: str) -> Mask:
    columns = [each.strip() for each in text.split(",") if each.strip()]
    for each in columns:
        compile_pattern(each)
    if found := _LENGTH.fullmatch(key):
        return Mask(found[1].partition(".")[0], columns, int(found[2]))
    if found := _HASH.fullmatch(key):
        return Mask("hash", columns, 0, _algorithm(found[2]), found[3].encode(), not found[1])
    raise ValueError(_FORMS)


def masks_in(raw: Mapping[str, str]) -> list[Mask]:
    """Parse all masking settings of a config, strictest first. Raises `ConfigError`."""
    masks = []
    for key, text in raw.items():
        if key.startswith(("column.mask.", "column.truncate.")):
            try:
                masks.append(_mask(key, text))
            except ValueError as error:
                raise ConfigError(key, str(error)) from None
    return sorted(masks, key=lambda mask: (_STRICTNESS.index(mask.action), mask.length, mask))
