"""Parses lz4 and zstd frames without decompressing them, to bound the size of their content.

Both formats state a size for each block. So the bound, and the end of a frame, cost only a few
operations for each block, which holds up to 128 KiB (zstd) or 64 KiB and more (lz4).
"""

from struct import Struct
from struct import error as StructError
from typing import Final

from xxhash import xxh32_intdigest

from barnabas.records.errors import CorruptRecord, InflateLimit
from barnabas.records.gil import let_other_threads_run
from barnabas.wire.primitives import Buffer

LZ4_MAGIC: Final = 0x184D2204
LZ4_MAX_RATIO: Final = 255
LZ4_STORED: Final = 0x80000000
"""The flag in a block's size field that marks the block as uncompressed."""
LZ4_END: Final = bytes(4)
_LZ4_FIXED_FLAGS_MASK: Final = 0xE3
_LZ4_FIXED_FLAGS: Final = 0x60
LZ4_BLOCK_CHECKSUM: Final = 0x10
LZ4_CONTENT_SIZE: Final = 0x08
LZ4_CONTENT_CHECKSUM: Final = 0x04

ZSTD_MAGIC: Final = 0xFD2FB528
ZSTD_SKIPPABLE_MAGIC: Final = 0x184D2A50
ZSTD_MAX_BLOCK: Final = 128 * 1024
ZSTD_EASY_WINDOW: Final = 8 * 1024 * 1024
"""A zstd window up to this size is not reduced, because its memory is negligible."""

_ZSTD_MIN_WINDOW_LOG: Final = 10
_ZSTD_MAX_WINDOW_LOG: Final = 31
_ZSTD_DICTIONARY_ID_SIZE: Final = (0, 1, 2, 4)
_ZSTD_CONTENT_SIZE_SIZE: Final = (0, 2, 4, 8)

_BLOCKS_AT_ONCE: Final = 1024
"""The number of blocks after which other threads may run. A megabyte can hold 300,000 empty ones.
"""

_LE32: Final = Struct("<I")
_LZ4_HEADER: Final = Struct("<IBB")


def lz4_extent(data: memoryview) -> tuple[int, int]:
    """Return the end of the first frame of an lz4 stream, and an upper bound on its content.

    Kafka reads one frame with independent blocks, and ignores whatever follows its end mark. Raises
    `CorruptRecord` for any other kind of frame, and if blocks or the end mark are missing.
    """
    try:
        magic, flags, descriptor = _LZ4_HEADER.unpack_from(data, 0)
        block_max = 1 << (8 + 2 * (descriptor >> 4))
        if magic != LZ4_MAGIC or flags & _LZ4_FIXED_FLAGS_MASK != _LZ4_FIXED_FLAGS:
            raise CorruptRecord("lz4: not a frame of independent blocks")
        if descriptor & 0x8F or descriptor < 0x40:
            raise CorruptRecord("lz4: broken block size")
        pos = _LZ4_HEADER.size + (8 if flags & LZ4_CONTENT_SIZE else 0) + 1
        checksum = 4 if flags & LZ4_BLOCK_CHECKSUM else 0
        bound = blocks = 0
        while size := int(_LE32.unpack_from(data, pos)[0]):
            blocks += 1
            if not blocks % _BLOCKS_AT_ONCE:
                let_other_threads_run()
            if size & LZ4_STORED:
                size ^= LZ4_STORED
                bound += size
            else:
                bound += min(block_max, size * LZ4_MAX_RATIO)
            pos += 4 + size + checksum
    except StructError:
        raise CorruptRecord("lz4: cut off") from None
    return pos + 4 + (4 if flags & LZ4_CONTENT_CHECKSUM else 0), bound


def lz4_start(block_bytes: int) -> bytes:
    """The header of an lz4 frame with independent blocks and no block or content checksums.

    `block_bytes` is 64 KiB, 256 KiB, 1 MiB or 4 MiB.
    """
    descriptor = (block_bytes.bit_length() - 9) // 2 << 4
    header = _LZ4_HEADER.pack(LZ4_MAGIC, _LZ4_FIXED_FLAGS, descriptor)
    return with_lz4_header_checksum(header + b"\0")


def zstd_extent(data: memoryview, limit: int) -> tuple[Buffer, int]:
    """Return the frames of a zstd stream to decompress, and an upper bound on their content.

    A decoder allocates the window that a frame declares, which can be 128 MiB for a frame of a few
    bytes. If the content needs less, the result is a copy of the frames that declares a smaller
    window.

    Raises `CorruptRecord` for a damaged header, and `InflateLimit` for a stated size above `limit`.
    """
    patches: list[tuple[int, int]] = []
    bound = certain = pos = 0
    try:
        while pos < len(data):
            if pos:
                let_other_threads_run()
            magic = _LE32.unpack_from(data, pos)[0]
            if magic & 0xFFFFFFF0 == ZSTD_SKIPPABLE_MAGIC:
                pos += 8 + _LE32.unpack_from(data, pos + 4)[0]
                continue
            if magic != ZSTD_MAGIC:
                raise CorruptRecord("zstd: not a frame")
            start = pos + 5
            flags = data[pos + 4]
            pos, window, stated = _zstd_header(data, start, flags)
            if stated is not None and stated > limit:
                raise InflateLimit(f"zstd: {stated} bytes, {limit} allowed")
            pos, plain, content = _zstd_blocks(data, pos, min(window, ZSTD_MAX_BLOCK))
            pos += 4 if flags & 0x04 else 0
            certain += plain
            if certain > limit:
                raise InflateLimit(f"zstd: more than {limit} bytes")
            if stated is not None:
                content = min(content, stated)
            elif window > ZSTD_EASY_WINDOW:
                patches.append((start, _window_for(min(content, limit))))
            bound += content
    except StructError, IndexError:
        raise CorruptRecord("zstd: cut off") from None
    if pos == 0 or pos > len(data):
        raise CorruptRecord("zstd: cut off")
    if not patches:
        return data, bound
    frames = bytearray(data)
    for at, byte in patches:
        frames[at] = min(frames[at], byte)
    return frames, bound


def _zstd_header(data: memoryview, pos: int, flags: int) -> tuple[int, int, int | None]:
    """Parse a frame header. Returns (position of the first block, window size, stated content
    size).
    """
    single_segment = bool(flags & 0x20)
    if flags & 0x08:
        raise CorruptRecord("zstd: reserved bit")
    window = 0
    if not single_segment:
        base = 1 << (_ZSTD_MIN_WINDOW_LOG + (data[pos] >> 3))
        window = base + (base >> 3) * (data[pos] & 7)
        pos += 1
    pos += _ZSTD_DICTIONARY_ID_SIZE[flags & 3]
    width = _ZSTD_CONTENT_SIZE_SIZE[flags >> 6] or (1 if single_segment else 0)
    if not width:
        return pos, window, None
    stated = int.from_bytes(data[pos : pos + width], "little") + (256 if width == 2 else 0)
    return pos + width, stated if single_segment else window, stated


def _zstd_blocks(data: memoryview, pos: int, block_max: int) -> tuple[int, int, int]:
    """Skip a frame's blocks. Returns their end, and a lower and an upper bound on their content."""
    plain = packed = blocks = 0
    while True:
        blocks += 1
        if not blocks % _BLOCKS_AT_ONCE:
            let_other_threads_run()
        header = data[pos] | data[pos + 1] << 8 | data[pos + 2] << 16
        kind = header >> 1 & 3
        size = header >> 3
        pos += 3
        if kind == 2:
            packed += block_max
            pos += size
        elif kind == 1:
            plain += size
            pos += 1
        elif kind == 0:
            plain += size
            pos += size
        else:
            raise CorruptRecord("zstd: reserved block type")
        if header & 1:
            return pos, plain, plain + packed


def _window_for(content: int) -> int:
    """The window descriptor byte for a power of two that exceeds both `content` and a block's size."""
    log = max(content, ZSTD_MAX_BLOCK).bit_length()
    return (min(log, _ZSTD_MAX_WINDOW_LOG) - _ZSTD_MIN_WINDOW_LOG) << 3


def with_lz4_header_checksum(data: bytes) -> bytes:
    """Return `data` with a correct header checksum. Magic 0 producers wrote a wrong one (KIP-57)."""
    if len(data) < _LZ4_HEADER.size + 1:
        raise CorruptRecord("lz4: cut off")
    end = _LZ4_HEADER.size + (8 if data[4] & LZ4_CONTENT_SIZE else 0)
    checksum = xxh32_intdigest(data[4:end]) >> 8 & 0xFF
    return data[:end] + bytes((checksum,)) + data[end + 1 :]
