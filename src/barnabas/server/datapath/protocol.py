"""The protocol's primitive types, for the few messages that the data path reads and writes itself."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, final

from librt.strings import BytesWriter, read_i16_be, read_i32_be, read_i64_be, write_i32_be

if TYPE_CHECKING:
    from mypy_extensions import u8

UUID_BYTES: Final = 16
COPIED_BYTES: Final = 8192
"""Below this size, copying bytes is cheaper than keeping or sending them as a separate buffer."""
_MAX_TEXT: Final = 32767


@final
class Reader:
    """Reads the fields of a message in order. Raises `IndexError` if it is cut off or malformed."""

    __slots__ = ("data", "flexible", "pos")

    def __init__(self, data: bytes, pos: int, flexible: bool) -> None:
        self.data = data
        self.pos = pos
        self.flexible = flexible

    def int8(self) -> int:
        """A signed byte."""
        self.pos += 1
        return (self.data[self.pos - 1] ^ 128) - 128

    def int16(self) -> int:
        """Two bytes, signed."""
        self.pos += 2
        return int(read_i16_be(self.data, self.pos - 2))

    def int32(self) -> int:
        """Four bytes, signed."""
        self.pos += 4
        return int(read_i32_be(self.data, self.pos - 4))

    def int64(self) -> int:
        """Eight bytes, signed."""
        self.pos += 8
        return int(read_i64_be(self.data, self.pos - 8))

    def uvarint(self) -> int:
        """An unsigned varint of up to five bytes."""
        number = shift = 0
        while shift < 35:
            byte = self.data[self.pos]
            self.pos += 1
            number |= (byte & 127) << shift
            if byte < 128:
                return number
            shift += 7
        raise IndexError

    def length(self) -> int:
        """The length of an array or of bytes, or -1 for null. It may not exceed the remaining
        bytes.
        """
        length = self.uvarint() - 1 if self.flexible else self.int32()
        if not -1 <= length <= len(self.data) - self.pos:
            raise IndexError
        return length

    def count(self) -> int:
        """The length of an array that is not null."""
        length = self.length()
        if length < 0:
            raise IndexError
        return length

    def take(self, size: int) -> bytes:
        """The next `size` bytes."""
        self.pos += size
        if self.pos > len(self.data):
            raise IndexError
        return self.data[self.pos - size : self.pos]

    def text(self) -> str | None:
        """A string that may be null. Also raises `UnicodeDecodeError`."""
        size = self.uvarint() - 1 if self.flexible else self.int16()
        if not -1 <= size <= _MAX_TEXT:
            raise IndexError
        return None if size < 0 else self.take(size).decode()

    def topic(self, by_id: bool) -> str | bytes:
        """A topic's id if `by_id` is set, and otherwise its name."""
        key = self.take(UUID_BYTES) if by_id else self.text()
        if key is None:
            raise IndexError
        return key

    def no_tags(self) -> None:
        """Read the end of a struct. Raises `IndexError` if it has tagged fields."""
        if self.flexible:
            if self.data[self.pos]:
                raise IndexError
            self.pos += 1


def part_of(data: bytes, start: int, stop: int) -> bytes | memoryview:
    """The bytes from `start` up to `stop`, as a view, or as a copy where that is cheaper."""
    return data[start:stop] if stop - start < COPIED_BYTES else memoryview(data)[start:stop]


def write_byte(out: BytesWriter, number: int) -> None:
    """Write one byte. In compiled code, `append` is fast only for a constant or a `u8`."""
    byte: u8 = number
    out.append(byte)


def write_uvarint(out: BytesWriter, number: int) -> None:
    """Write an unsigned varint."""
    while number > 127:
        write_byte(out, number & 127 | 128)
        number >>= 7
    write_byte(out, number)


def write_length(out: BytesWriter, length: int, flexible: bool) -> None:
    """Write the length of an array or of bytes, or -1 for null."""
    if flexible:
        write_uvarint(out, length + 1)
    else:
        write_i32_be(out, length)
