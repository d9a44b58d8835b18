"""Decompresses ("inflates") the records of a batch, with bounded memory and work for any input.

It accepts the same formats as Kafka does for magic 2:

* gzip, with one or several members;
* snappy, with or without xerial's framing;
* lz4 with independent blocks, of which only the first frame is read;
* zstd, with one or several frames.
"""

import zlib
from collections.abc import Callable
from io import BytesIO
from struct import Struct
from typing import Final, TypeAlias, final

import cramjam
from librt.strings import read_i32_le
from xxhash import xxh32_intdigest

from barnabas.records.errors import CorruptRecord, InflateLimit
from barnabas.records.gil import let_other_threads_run
from barnabas.records.kernels.frames import (
    LZ4_BLOCK_CHECKSUM,
    LZ4_CONTENT_CHECKSUM,
    LZ4_CONTENT_SIZE,
    LZ4_STORED,
    lz4_extent,
    lz4_start,
    zstd_extent,
)
from barnabas.wire.primitives import Buffer

Inflate: TypeAlias = Callable[[Buffer, memoryview], int]

# The values of `compression.Codec`.
_GZIP: Final = 1
_SNAPPY: Final = 2
_LZ4: Final = 3
ZSTD: Final = 4

GZIP_CHUNK: Final = 16 * 1024
"""The input bytes for one gzip step. It is small because zlib copies any unused input each time."""

GZIP_STEP: Final = 256 * 1024
"""The most output bytes of one gzip step."""

GROWN_BYTES: Final = 1024 * 1024
"""When the output passes this size, its buffer jumps to `LARGE_BUFFER_BYTES`, or to the limit if less.

Growing it step by step would copy megabytes repeatedly. That takes milliseconds, during which no
other thread can run Python.
"""

LARGE_BUFFER_BYTES: Final = 16 * 1024 * 1024

XERIAL_MAGIC: Final[bytes] = b"\x82SNAPPY\x00"
XERIAL_HEADER_SIZE: Final = 16
SNAPPY_MAX_RATIO: Final = 32
"""A bound on snappy's expansion. No element of the format expands by more than 64 / 3."""

GZIP_WINDOW: Final = 31
_GZIP_MAGIC: Final[bytes] = b"\x1f\x8b\x08"
_INT: Final = Struct(">i")
_read_le32: Final = Struct("<I").unpack_from
_lz4_block_into: Final = cramjam.lz4.decompress_block_into

SCRATCH_BYTES: Final = 256 * 1024
"""Output that can't exceed this size goes to a reused buffer, and is copied from there.

A frame's header only bounds its content, by 64 or 128 KiB at least. Clearing a new buffer of that size
takes longer than inflating a small batch.
"""
_SCRATCH: Final[list[memoryview]] = []
"""The buffers that no thread is using. A list's `pop` and `append` are atomic."""
_FEW_BLOCKS: Final = 16
_SMALL_FRAME: Final = 8 * 1024
_USUAL_BLOCK: Final = 64 * 1024
_USUAL_START: Final[bytes] = lz4_start(_USUAL_BLOCK)


def decompress(codec: int, data: Buffer, limit: int) -> bytes:
    """Decompress `data` to at most `limit` bytes.

    Raises `InflateLimit` if there would be more, and `CorruptRecord` for damage or a codec above 4.
    It needs memory only for the result, and with zstd as much again for the window.
    """
    if not codec:
        if len(data) > limit:
            raise InflateLimit(f"{len(data)} bytes of records, {limit} allowed")
        return bytes(data)
    if codec == _LZ4 and len(data) < _SMALL_FRAME and limit >= _USUAL_BLOCK:
        content = _lz4_one_block(bytes(data))
        if content is not None:
            return content
    view = memoryview(data).cast("B")
    if codec == _GZIP:
        return _gzip_decompress(view, limit)
    if codec == _SNAPPY:
        return _snappy_decompress(view, limit)
    if codec == _LZ4:
        end, bound = lz4_extent(view)
        if bound <= min(limit, GROWN_BYTES) and end <= len(view):
            scratch = _take_scratch()
            content = _lz4_by_blocks(view, scratch)
            _SCRATCH.append(scratch)
            if content is not None:
                return content
        return _inflate_frames("lz4", cramjam.lz4.decompress_into, view[:end], bound, limit)
    if codec == ZSTD:
        frames, bound = zstd_extent(view, limit)
        return _inflate_frames("zstd", cramjam.zstd.decompress_into, frames, bound, limit)
    raise CorruptRecord(f"unknown compression codec {codec}")


@final
class _Inflated:
    """The buffer that collects a stream's output. Its users keep it within `limit` bytes."""

    __slots__ = ("_out", "limit", "size")

    def __init__(self, limit: int) -> None:
        self._out = BytesIO()
        self.limit = limit
        self.size = 0

    def add(self, part: Buffer) -> None:
        """Append `part`."""
        size = self.size + len(part)
        if self.size <= GROWN_BYTES < size:
            wide = BytesIO(bytes(max(min(self.limit, LARGE_BUFFER_BYTES), size)))
            wide.write(self._out.getbuffer())
            self._out = wide
        self._out.write(part)
        self.size = size

    def value(self) -> bytes:
        """All bytes added so far."""
        self._out.truncate()
        return self._out.getvalue()


def _gzip_decompress(data: memoryview, limit: int) -> bytes:
    """Decompress all gzip members as one stream. Other trailing bytes are ignored, as in Java."""
    out = _Inflated(limit)
    pos = _gzip_member(data, 0, out)
    while data[pos : pos + len(_GZIP_MAGIC)] == _GZIP_MAGIC:
        let_other_threads_run()
        pos = _gzip_member(data, pos, out)
    return out.value()


def _gzip_member(data: memoryview, pos: int, out: _Inflated) -> int:
    """Decompress the gzip member at `pos` into `out`, and return the position after it."""
    stream = zlib.decompressobj(GZIP_WINDOW)
    while not stream.eof:
        chunk = data[pos : pos + GZIP_CHUNK]
        if not chunk:
            raise CorruptRecord("gzip: cut off")
        try:
            part = stream.decompress(chunk, min(GZIP_STEP, out.limit - out.size + 1))
        except zlib.error as error:
            raise CorruptRecord(f"gzip: {error}") from None
        if out.size + len(part) > out.limit:
            raise InflateLimit(f"gzip: more than {out.limit} bytes")
        out.add(part)
        # At the end of the stream, `unused_data` and `unconsumed_tail` can both hold the leftover
        # input, if the last step filled its output exactly. So only one of them is counted.
        pos += len(chunk) - len(stream.unused_data if stream.eof else stream.unconsumed_tail)
    return pos


def _snappy_decompress(data: memoryview, limit: int) -> bytes:
    if data[: len(XERIAL_MAGIC)] != XERIAL_MAGIC or len(data) < XERIAL_HEADER_SIZE:
        return _snappy_block(data, limit)
    out = _Inflated(limit)
    pos = 0
    while len(data) - pos >= 4:
        if data[pos : pos + 4] == XERIAL_MAGIC[:4]:
            # Several streams may be concatenated, each with its header.
            if len(data) - pos < XERIAL_HEADER_SIZE:
                raise CorruptRecord("snappy: header cut off")
            if data[pos : pos + len(XERIAL_MAGIC)] != XERIAL_MAGIC:
                break  # snappy-java treats this as the end
            if pos:
                let_other_threads_run()
            pos += XERIAL_HEADER_SIZE
            continue
        size = _INT.unpack_from(data, pos)[0]
        pos += 4
        if not 0 <= size <= len(data) - pos:
            raise CorruptRecord(f"snappy: block of {size} bytes, {len(data) - pos} left")
        out.add(_snappy_block(data[pos : pos + size], limit - out.size))
        pos += size
        if pos < len(data):
            let_other_threads_run()
    return out.value()


def _snappy_block(data: memoryview, limit: int) -> bytes:
    try:
        claimed = cramjam.snappy.decompress_raw_len(data)
        if claimed > limit:
            raise InflateLimit(f"snappy: {claimed} bytes, {limit} allowed")
        if claimed > len(data) * SNAPPY_MAX_RATIO:
            raise CorruptRecord(f"snappy: {len(data)} bytes claim to become {claimed}")
        if claimed == 0 and bytes(data[:2]) != b"\x00":
            raise CorruptRecord("snappy: broken empty block")
        return _fill(cramjam.snappy.decompress_raw_into, data, claimed)
    except cramjam.DecompressionError as error:
        raise CorruptRecord(f"snappy: {error}") from None


def _take_scratch() -> memoryview:
    try:
        return _SCRATCH.pop()
    except IndexError:
        return memoryview(bytearray(SCRATCH_BYTES))


def _lz4_one_block(frame: bytes) -> bytes | None:
    """Decompress the frame that producers write for a small batch. Returns None for any other.

    Parsing a frame in general takes several times as long as such a block.
    """
    size = len(frame) - 15
    if size < 4 or not frame.startswith(_USUAL_START) or read_i32_le(frame, size + 11):
        return None
    field = int(read_i32_le(frame, 7)) & 0xFFFFFFFF
    if field == size | LZ4_STORED:
        return frame[11:-4]
    if field != size:
        return None
    scratch = _take_scratch()
    content = _lz4_block(frame[11:-4], scratch[:_USUAL_BLOCK])
    _SCRATCH.append(scratch)
    return content


def _lz4_by_blocks(data: memoryview, scratch: memoryview) -> bytes | None:
    """Decompress a frame that `lz4_extent` has accepted, one block at a time.

    Setting up the library's frame decoder takes ten times as long as a small block. Returns None for
    a frame that is damaged or has many or large blocks, and that decoder then decides.
    """
    flags: int = data[4]
    block_max = min(1 << (8 + 2 * (data[5] >> 4)), SCRATCH_BYTES)
    pos = 15 if flags & LZ4_CONTENT_SIZE else 7
    if xxh32_intdigest(data[4 : pos - 1]) >> 8 & 0xFF != data[pos - 1]:
        return None
    parts: list[bytes] = []
    field: int = _read_le32(data, pos)[0]
    while field:
        size = field & ~LZ4_STORED
        block = data[pos + 4 : pos + 4 + size]
        pos += 4 + size
        if not 4 <= size <= block_max or len(parts) == _FEW_BLOCKS:
            return None
        if flags & LZ4_BLOCK_CHECKSUM:
            if xxh32_intdigest(block) != _read_le32(data, pos)[0]:
                return None
            pos += 4
        part = block.tobytes() if field & LZ4_STORED else _lz4_block(block, scratch[:block_max])
        if part is None:
            return None
        parts.append(part)
        field = _read_le32(data, pos)[0]
    content = parts[0] if len(parts) == 1 else b"".join(parts)
    if flags & LZ4_CONTENT_SIZE and int.from_bytes(data[6:14], "little") != len(content):
        return None
    if flags & LZ4_CONTENT_CHECKSUM and xxh32_intdigest(content) != _read_le32(data, pos + 4)[0]:
        return None
    return content


def _lz4_block(block: Buffer, out: memoryview) -> bytes | None:
    # cramjam accepts a block with or without a size in front, and Kafka only without. So a block whose
    # start could pass for a size gets a real one. No valid block starts like that size, with a zero.
    try:
        if _read_le32(block)[0] <= len(out):
            size = _lz4_block_into(len(out).to_bytes(4, "little") + bytes(block), out)
        else:
            size = _lz4_block_into(block, out, len(out))
    except cramjam.DecompressionError:
        return None
    return out[:size].tobytes()


def _inflate_frames(name: str, inflate: Inflate, data: Buffer, bound: int, limit: int) -> bytes:
    """Decompress lz4 or zstd frames whose content has at most `bound` bytes.

    Only a full output buffer raises `InflateLimit`, and damage never does. The difference matters,
    because a node may store a batch that is too large to check.
    """
    try:
        return _fill(inflate, data, min(limit, bound))
    except cramjam.DecompressionError as error:
        if bound > limit and str(error) in _output_full_messages():
            raise InflateLimit(f"{name}: more than {limit} bytes") from None
        raise CorruptRecord(f"{name}: {error}") from None


def _output_full_messages() -> list[str]:
    """The messages with which the installed cramjam reports a full output buffer.

    It raises the same type for all errors, so only the message identifies this one.
    """
    messages: list[str] = []
    for codec in (cramjam.lz4, cramjam.zstd):
        try:
            codec.decompress_into(codec.compress(bytes(2)), bytearray(1))
        except cramjam.DecompressionError as error:
            messages.append(str(error))
    return messages


def _fill(inflate: Inflate, data: Buffer, capacity: int) -> bytes:
    """Run `inflate` into a buffer of `capacity` bytes, and return the output.

    Large output is not copied, since it may have tens of megabytes.
    """
    if capacity <= SCRATCH_BYTES:
        scratch = _take_scratch()
        try:
            size = inflate(data, scratch[:capacity])
            return scratch[:size].tobytes()
        finally:
            _SCRATCH.append(scratch)
    out = BytesIO(bytes(capacity))
    view = out.getbuffer()
    size = inflate(data, view)
    view.release()
    out.truncate(size)
    return out.getvalue()
