"""Decodes text files as editors, spreadsheets and shells save them. This module does no I/O.

It handles byte order marks, UTF-16, UTF-32 and CRLF line ends.
"""

import codecs
import re
from typing import Final

_MARKS: Final = (  # UTF-32 first: its little-endian mark starts with that of UTF-16
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_SIGNATURES: Final = (
    (b"\x1f\x8b\x08", "gzip-compressed"),
    (b"\x28\xb5\x2f\xfd", "zstd-compressed"),
    (b"PK\x03\x04", "a ZIP archive or an Excel workbook"),
    (b"\xd0\xcf\x11\xe0", "an Excel or Office file"),
    (b"PAR1\x15", "a Parquet file"),
)
_MEDIA: Final = re.compile(  # PNG, JPEG, GIF, TIFF, WebP and WAV, MP4 and HEIC, Ogg, MP3, PDF
    rb"\x89PNG|\xff\xd8\xff|GIF8[79]a.{,8}\0|II\*\0|MM\0\*|RIFF....(WEBP|WAVE)|\0\0\0.ftyp|OggS\0"
    rb"|ID3[\2-\4]|%PDF-\d",
    re.DOTALL,
)
_SAMPLE_BYTES: Final = 512


class TextError(ValueError):
    """The input is not text in the expected encoding, or not in the expected format."""


class NotText(TextError):
    """The input is in a well-known binary format."""


def detect_encoding(head: bytes) -> tuple[str, int]:
    """Return the encoding of a file that starts with `head`, and the size of its byte order mark.

    UTF-16 without a mark is recognised by the zero bytes of its ASCII characters. Any other file
    without a mark counts as UTF-8.
    """
    for mark, encoding in _MARKS:
        if head.startswith(mark):
            return encoding, len(mark)
    sample = head[: min(len(head), _SAMPLE_BYTES) & ~1]
    if len(sample) >= 4 and 0 in sample:
        for encoding, high in (("utf-16-le", sample[1::2]), ("utf-16-be", sample[::2])):
            text = sample.decode(encoding, "ignore")
            if high.count(0) * 3 > len(high) * 2 and "".join(text.split()).isprintable():
                return encoding, 0
    return "utf-8", 0


def refuse_binary(head: bytes) -> None:
    """Raise `NotText` if `head` is the start of a well-known binary format."""
    for signature, name in _SIGNATURES:
        if head.startswith(signature):
            raise NotText(f"it is {name}, not text; unpack or export it first")
    if _MEDIA.match(head):
        raise NotText("it is an image, a recording or a PDF, not text")


def decode_text(data: bytes, *, encoding: str | None = None, fallback: str | None = None) -> str:
    """Decode an entire file, drop its byte order mark, and turn every line end into `\\n`.

    `fallback` is the encoding to use if the file is not valid UTF-8. Raises `TextError`.
    """
    transcoder = Transcoder(encoding)
    converted = transcoder.feed(data) + transcoder.end()
    try:
        text = converted.decode()
    except UnicodeDecodeError:
        text = converted.decode(fallback) if fallback else decode_utf8(converted)
    return text.replace("\r\n", "\n").replace("\r", "\n")


def decode_utf8(data: bytes, first_line: int = 1) -> str:
    """Decode UTF-8, or raise a `TextError` that names the line of the first invalid byte.

    `first_line` is the number of the line in which `data` starts.
    """
    try:
        return data.decode()
    except UnicodeDecodeError as error:
        line = first_line + data.count(b"\n", 0, error.start)
        raise TextError(
            f"line {line}: byte 0x{data[error.start]:02x} is not UTF-8 (Windows-1252 or Latin-1?); "
            "save the file as UTF-8"
        ) from None


class Transcoder:
    """Converts a stream to UTF-8 without a byte order mark. UTF-8 passes through unchecked."""

    def __init__(self, encoding: str | None = None) -> None:
        """`encoding` applies unless the stream has a byte order mark. Raises `LookupError`."""
        if encoding is not None:
            "".encode(encoding)
        self.encoding = encoding
        self._head: bytes | None = b""
        self._decoder: codecs.IncrementalDecoder | None = None

    def feed(self, data: bytes) -> bytes:
        """Convert the next bytes of the stream to UTF-8. Raises `TextError`."""
        if self._head is not None:
            self._head += data
            if len(self._head) < 4 and any(mark.startswith(self._head) for mark, _ in _MARKS):
                return b""
            data = self._start(self._head)
        return self._convert(data, final=False)

    def end(self) -> bytes:
        """End the stream, and return any bytes that were still buffered. Raises `TextError`."""
        return self._convert(b"" if self._head is None else self._start(self._head), final=True)

    def _start(self, head: bytes) -> bytes:
        self._head = None
        refuse_binary(head)
        detected, mark = detect_encoding(head)
        if mark or self.encoding is None:
            self.encoding = detected
        if codecs.lookup(self.encoding).name != "utf-8":
            self._decoder = codecs.getincrementaldecoder(self.encoding)()
        return head[mark:]

    def _convert(self, data: bytes, *, final: bool) -> bytes:
        if self._decoder is None:
            return data
        try:
            return self._decoder.decode(data, final).encode()
        except UnicodeError as error:
            reason = getattr(error, "reason", error)
            raise TextError(f"it is not valid {str(self.encoding).upper()}: {reason}") from None
