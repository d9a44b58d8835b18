"""The protocol's primitive types, from which the compiled codecs of node and client are built.

`tools/generate_codecs.py` writes those codecs, the `*_codec.py` files, from the same message
definitions that the general codec in `wire/` uses. Only they know the layout of a message.

Each compiled unit that uses this module gets a copy of its own (`Unit.linked` in `native.py`).
"""

from typing import TYPE_CHECKING, Final, TypeVar, final

from librt.strings import BytesWriter, read_i16_be, read_i32_be, write_i16_be, write_i32_be

if TYPE_CHECKING:
    from mypy_extensions import u8

T = TypeVar("T")
COPIED_BYTES: Final = 8192
"""Below this size, copying bytes is cheaper than keeping or sending them as a separate buffer."""
_UUID_BYTES: Final = 16
_MAX_TEXT: Final = 32767


class Declined(Exception):
    """A message is malformed, or too unusual or too large for a compiled codec.

    The codec's reader then returns None. The message goes to the general codec next, which either
    decodes it or reports what is wrong with it.
    """


def unless(is_unusual: bool, value: T) -> T:
    """Return `value`, or raise `Declined`."""
    if is_unusual:
        raise Declined("an unusual message")
    return value


@final
class Reader:
    """A position in a message. Its methods read one value each, and move past it.

    They raise `Declined` for a value that is not accepted. Bytes that end too early or are not
    UTF-8 raise Python's own `IndexError` and `UnicodeDecodeError`.
    """

    __slots__ = ("data", "elements", "flexible", "pos")

    def __init__(self, data: bytes, pos: int, flexible: bool, elements: int) -> None:
        self.data = data
        self.pos = pos
        self.flexible = flexible
        #: How many more array elements are accepted.
        self.elements = elements

    def int8(self) -> int:
        """A signed byte."""
        self.pos += 1
        return (self.data[self.pos - 1] ^ 128) - 128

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
        raise Declined("a varint of more than five bytes")

    def length(self) -> int:
        """The length of an array or of bytes, or -1 for null. It may not exceed the remaining
        bytes.
        """
        data, pos = self.data, self.pos
        if not self.flexible:
            length, self.pos = int(read_i32_be(data, pos)), pos + 4
        elif (low := data[pos]) < 128:
            length, self.pos = low - 1, pos + 1
        elif (high := data[pos + 1]) < 128:
            length, self.pos = (low & 127 | high << 7) - 1, pos + 2
        else:
            length = self.uvarint() - 1
        if not -1 <= length <= len(data) - self.pos:
            raise Declined("a length that the message cannot hold")
        return length

    def count(self, nullable: bool = False) -> int:
        """The number of an array's elements. A null array has none."""
        length = self.length()
        if length < 0:
            if nullable:
                return 0
            raise Declined("a null array")
        self.elements -= length
        if self.elements < 0:
            raise Declined("too many elements")
        return length

    def uuid(self) -> bytes:
        """Sixteen bytes."""
        self.pos += _UUID_BYTES
        if self.pos > len(self.data):
            raise Declined("a uuid that is cut off")
        return self.data[self.pos - _UUID_BYTES : self.pos]

    def nullable_text(self) -> str | None:
        """A string that may be null."""
        if self.flexible:
            size = self.uvarint() - 1
        else:
            size = int(read_i16_be(self.data, self.pos))
            self.pos += 2
        if not -1 <= size <= min(_MAX_TEXT, len(self.data) - self.pos):
            raise Declined("a string that is too long")
        if size <= 0:
            return None if size else ""
        self.pos += size
        return self.data[self.pos - size : self.pos].decode()

    def text(self) -> str:
        """A string that is not null."""
        text = self.nullable_text()
        if text is None:
            raise Declined("a null string")
        return text

    def tag_count(self) -> int:
        """The number of tagged fields at the end of a struct."""
        if not self.flexible:
            return 0
        if self.data[self.pos]:
            return self.uvarint()
        self.pos += 1
        return 0

    def tag_after(self, previous: int) -> int:
        """The tag of a tagged field. Tags must ascend, which also rules out a repeated one."""
        tag = self.uvarint()
        if tag <= previous:
            raise Declined("tagged fields out of order")
        return tag

    def tag_end(self) -> int:
        """Read the size of a tagged field, and return the position at which the field ends."""
        size = self.uvarint()
        return self.pos + size

    def expect(self, end: int) -> None:
        """Check that a tagged field had the size that it announced."""
        if self.pos != end:
            raise Declined("a tagged field of the wrong size")

    def no_tags(self) -> None:
        """Read the end of a struct that may not have tagged fields."""
        if self.flexible:
            if self.data[self.pos]:
                raise Declined("an unknown tagged field")
            self.pos += 1

    def skip_tags(self) -> None:
        """Read the end of a struct, and ignore its tagged fields."""
        for _ in range(self.tag_count()):
            self.uvarint()
            self.pos = self.tag_end()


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
    if not flexible:
        write_i32_be(out, length)
    elif length < 127:
        byte: u8 = length + 1
        out.append(byte)
    else:
        write_uvarint(out, length + 1)


def write_text(out: BytesWriter, text: str | None, flexible: bool) -> None:
    """Write a string, or null."""
    data = b"" if text is None else text.encode()
    length = -1 if text is None else len(data)
    if flexible:
        write_length(out, length, True)
    else:
        write_i16_be(out, length)
    out.write(data)


def begin_tag(out: BytesWriter, tag: int) -> int:
    """Begin a tagged field, with one byte for its size. Returns the position of its content."""
    write_uvarint(out, tag)
    out.append(0)
    return len(out)


def end_tag(out: BytesWriter, start: int) -> None:
    """Fill in the size of the tagged field whose content was written from `start` on."""
    size = len(out) - start
    if size < 128:
        out[start - 1] = size
    else:
        content = out.getvalue()[start:]
        out.truncate(start - 1)
        write_uvarint(out, size)
        out.write(content)
