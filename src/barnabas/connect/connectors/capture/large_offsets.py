"""Stores offset fields that may be too large for one Kafka record.

Some fields of a capture offset grow with the number of tables. Such a field holds one of three
things:

- the text itself, up to 64 KiB;
- `zlib:DATA`, the compressed text in base64, if that fits in 64 KiB;
- `parts:SLOT:COUNT:CRC`, a reference to compressed text that is split into parts.

Each part is stored as the offset of a separate source partition, before the field that refers to
it. The parts of one text share a slot number. A slot is reused only when neither the stored offset
nor an offset that is still in flight refers to it. A restart therefore always finds the parts of
the stored offset intact.
"""

import base64
import zlib
from itertools import count
from typing import Final

from barnabas.connect.connector import SourceContext
from barnabas.connect.errors import ConnectError
from barnabas.connect.records import Position

PART: Final = "part"
"""The field that marks a source partition as holding a part, not the connector's position."""
_LIMIT: Final = 64 << 10
_INLINE, _STORED = "zlib:", "parts:"


def is_packed(text: object) -> bool:
    """Whether a field's value is compressed text or a reference to parts, not plain text."""
    return isinstance(text, str) and text.startswith((_INLINE, _STORED))


class LargeField:
    """Reads and writes the field `name` in the offset of the source partition `partition`."""

    def __init__(self, context: SourceContext, partition: Position, name: str) -> None:
        self._context, self._partition, self._name = context, partition, name
        self._text = self._value = self._stored()
        self._in_use = [self._value] if self._value and self._value.startswith(_STORED) else []

    def _stored(self) -> str | None:
        return (self._context.offset(self._partition) or {}).get(self._name)

    def _part(self, slot: str, number: int) -> Position:
        return {**self._partition, PART: f"{self._name} {slot} {number}"}

    def load(self) -> str | None:
        """Return the stored text, or None. Raises `ConnectError` if parts of it are missing."""
        if self._value is None or not is_packed(self._value):
            self._text = self._value
            return self._text
        try:
            data = self._value.removeprefix(_INLINE)
            if self._value.startswith(_STORED):
                _, slot, length, _ = self._value.split(":")
                parts = (self._context.offset(self._part(slot, n)) for n in range(int(length)))
                data = "".join((each or {}).get("text", "") for each in parts)
            self._text = zlib.decompress(base64.b64decode(data)).decode()
        except ValueError, zlib.error:
            raise ConnectError(
                f"parts of the offset's field {self._name!r} are missing; remove that field from the "
                "offset, or reset the connector's offsets"
            ) from None
        return self._text

    def dump(self, text: str | None) -> str | None:
        """Return the value to put in the offset for `text`. Any parts are stored first."""
        if text != self._text:
            self._value = self._packed(text) if text and len(text) > _LIMIT else text
            self._text = text
        return self._value

    def _packed(self, text: str) -> str:
        data = base64.b64encode(zlib.compress(text.encode(), 1)).decode()
        if len(data) <= _LIMIT:
            return _INLINE + data
        if (stored := self._stored()) in self._in_use:
            del self._in_use[: self._in_use.index(stored)]
        taken = {each.split(":")[1] for each in self._in_use}
        slot, starts = (
            next(s for s in map(str, count()) if s not in taken),
            range(0, len(data), _LIMIT),
        )
        for number, at in enumerate(starts):
            self._context.store(self._part(slot, number), {"text": data[at : at + _LIMIT]})
        self._in_use.append(f"{_STORED}{slot}:{len(starts)}:{zlib.crc32(data.encode())}")
        return self._in_use[-1]
