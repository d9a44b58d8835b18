"""Turns bytes into text: by a byte order mark, or the stated encoding, or else as UTF-8. No I/O.

No encoding is guessed, because a wrong guess changes values without an error.
"""

import codecs
from typing import Final

_MARKS: Final = (  # UTF-32 first: its little-endian mark starts with that of UTF-16
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_CHECKED_BYTES: Final = 8192


class TextError(ValueError):
    """The input is not text in the expected encoding, or not in the expected format."""


class WrongEncoding(TextError):
    """The input is binary, or in another encoding. The caller adds how to state one."""

    def __init__(self, line: int, problem: str) -> None:
        super().__init__(f"line {line}: {problem}; save the file as UTF-8")


def marked_encoding(head: bytes) -> tuple[str | None, int]:
    """Return the encoding that a byte order mark at the start names, and the size of the mark."""
    return next(((name, len(mark)) for mark, name in _MARKS if head.startswith(mark)), (None, 0))


def refuse_binary(head: bytes, *, is_stated: bool = False) -> None:
    """Raise `WrongEncoding` if a file's first 8 KiB have both a NUL and bytes that are not UTF-8.

    Logs have either, and archives and images both. A NUL in the first two bytes is refused too,
    unless the encoding `is_stated`, because UTF-16 without a mark would pass as UTF-8.
    """
    if (nul := head.find(0, 0, _CHECKED_BYTES)) < 0:
        return
    text, _ = codecs.utf_8_decode(head[:_CHECKED_BYTES], "replace")
    if "\ufffd" in text or (nul < 2 and not is_stated):
        raise WrongEncoding(
            1 + head.count(b"\n", 0, nul),
            "a NUL byte is not text (an archive or workbook to unpack or export, or UTF-16 without "
            "a byte order mark?)",
        )


def decode_text(data: bytes, *, encoding: str | None = None, fallback: str | None = None) -> str:
    """Decode an entire file, drop its byte order mark, and turn every line end into `\\n`.

    `fallback` is the encoding to use if the file is not valid UTF-8. Raises `TextError`.
    """
    converted = Transcoder(encoding).feed(data, final=True)
    try:
        text = converted.decode()
    except UnicodeDecodeError:
        text = converted.decode(fallback) if fallback else decode_utf8(converted)
    return text.replace("\r\n", "\n").replace("\r", "\n")


def decode_utf8(data: bytes, first_line: int = 1) -> str:
    """Decode UTF-8, or raise a `WrongEncoding` that names the line of the first invalid byte.

    `first_line` is the number of the line in which `data` starts.
    """
    try:
        return data.decode()
    except UnicodeDecodeError as error:
        line = first_line + data.count(b"\n", 0, error.start)
        raise WrongEncoding(line, f"byte 0x{data[error.start]:02x} is not UTF-8") from None


class Transcoder:
    """Converts a stream to UTF-8 without a byte order mark.

    UTF-8 passes through, and the caller decides what an invalid byte means. `refuse_binary` checks
    the stream, unless it is in UTF-16 or UTF-32.
    """

    def __init__(self, encoding: str | None = None) -> None:
        """`encoding` applies unless the stream has a byte order mark. Raises `LookupError`."""
        self._encoding = "utf-8" if encoding is None else encoding
        "".encode(self._encoding)
        self._head: bytes | None = b""
        """The first bytes, held back for as long as they may be the start of a mark."""
        self._is_stated = encoding is not None
        self._checked = b""
        self._decoder: codecs.IncrementalDecoder | None = None
        self._line = 1

    def feed(self, data: bytes, final: bool = False) -> bytes:
        """Convert the next bytes. `final` marks the end of the stream. Raises `TextError`."""
        if self._head is not None:
            self._head += data
            if not final and any(mark[:-1].startswith(self._head) for mark, _ in _MARKS):
                return b""
            marked, size = marked_encoding(self._head)
            data, self._head, self._encoding = self._head[size:], None, marked or self._encoding
            if codecs.lookup(self._encoding).name != "utf-8":
                self._decoder = codecs.getincrementaldecoder(self._encoding)()
        if (left := _CHECKED_BYTES - len(self._checked)) and 0 not in "a".encode(self._encoding):
            self._checked += data[:left]
            refuse_binary(self._checked, is_stated=self._is_stated)
        return data if self._decoder is None else self._convert(self._decoder, data, final)

    def _convert(self, decoder: codecs.IncrementalDecoder, data: bytes, final: bool) -> bytes:
        try:
            converted = decoder.decode(data, final).encode()
        except UnicodeError as error:
            if isinstance(error, UnicodeDecodeError):
                self._line += str(error.object[: error.start], error.encoding, "ignore").count("\n")
            problem = f"it is not valid {self._encoding.upper()}: {getattr(error, 'reason', error)}"
            raise WrongEncoding(self._line, problem) from None
        self._line += converted.count(b"\n")
        return converted
