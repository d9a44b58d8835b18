"""Compresses records with Kafka's four codecs. `kernels/inflating.py` decompresses them."""

import zlib
from enum import IntEnum
from struct import Struct
from typing import Final

import cramjam

from barnabas.records.kernels.frames import (
    LZ4_END,
    LZ4_STORED,
    lz4_start,
)
from barnabas.records.kernels.inflating import GZIP_WINDOW, XERIAL_MAGIC
from barnabas.wire.primitives import Buffer

DEFAULT_GZIP_LEVEL: Final = -1
DEFAULT_LZ4_LEVEL: Final = 9
DEFAULT_ZSTD_LEVEL: Final = 3

SNAPPY_BLOCK: Final = 32 * 1024
_XERIAL_HEADER: Final = XERIAL_MAGIC + b"\x00\x00\x00\x01\x00\x00\x00\x01"

LZ4_BLOCK: Final = 64 * 1024
LZ4_LONG_BLOCK: Final = 256 * 1024
"""The block size for data of at least this size.

Larger blocks are used because a compressing thread has to acquire the GIL again after each one.
"""
LZ4_BLOCK_MORE: Final = 4 + LZ4_LONG_BLOCK // 255 + 16
"""The most that a block can grow: its size prefix, plus liblz4's worst-case overhead."""
_LZ4_STARTS: Final = {size: lz4_start(size) for size in (LZ4_BLOCK, LZ4_LONG_BLOCK)}

LZ4_MAX_LEVEL: Final = 12
"""The highest level of liblz4. Kafka's levels 13 to 17 have the same effect as this one."""

_INT: Final = Struct(">i")
_LE32: Final = Struct("<I")


class Codec(IntEnum):
    """Compression of a batch, bits 0 to 2 of its attributes."""

    NONE = 0
    GZIP = 1
    SNAPPY = 2
    LZ4 = 3
    ZSTD = 4


def compress(codec: int, data: Buffer, level: int | None = None) -> bytes:
    """Compress `data` as the payload of a batch. `level` is as in the `compression.*.level`
    configs.

    Raises `ValueError` for a codec above 4.
    """
    if codec == Codec.NONE:
        return bytes(data)
    if codec == Codec.GZIP:
        return zlib.compress(data, DEFAULT_GZIP_LEVEL if level is None else level, GZIP_WINDOW)
    if codec == Codec.SNAPPY:
        return _snappy_compress(data)
    if codec == Codec.LZ4:
        return _lz4_compress(data, DEFAULT_LZ4_LEVEL if level is None else level)
    if codec == Codec.ZSTD:
        return bytes(cramjam.zstd.compress(data, DEFAULT_ZSTD_LEVEL if level is None else level))
    raise ValueError(f"codec {codec}")


def _snappy_compress(data: Buffer) -> bytes:
    out = [_XERIAL_HEADER]
    with memoryview(data) as view:
        for pos in range(0, len(view), SNAPPY_BLOCK):
            block = bytes(cramjam.snappy.compress_raw(view[pos : pos + SNAPPY_BLOCK]))
            out.append(_INT.pack(len(block)))
            out.append(block)
    return b"".join(out)


def _lz4_compress(data: Buffer, level: int) -> bytes:
    """Compress to an lz4 frame of independent blocks.

    As in Kafka, the default level, 9, selects the fast compressor.
    """
    if level == DEFAULT_LZ4_LEVEL:
        return _lz4_compress_fast(data)
    effort = min(level, LZ4_MAX_LEVEL)
    stream = cramjam.lz4.Compressor(level=effort, content_checksum=False, block_linked=False)
    # The compressor accepts no memoryview. If `data` is already `bytes`, this makes no copy.
    stream.compress(bytes(data))
    return bytes(stream.finish())


def _lz4_compress_fast(data: Buffer) -> bytes:
    """Compress block by block, which releases the GIL. The streaming compressor does not."""
    with memoryview(data) as view:
        step = LZ4_BLOCK if len(view) < LZ4_LONG_BLOCK else LZ4_LONG_BLOCK
        header, count = _LZ4_STARTS[step], len(view) // step + 1
        pos = len(header)
        out = bytearray(pos + len(view) + count * LZ4_BLOCK_MORE + len(LZ4_END))
        out[:pos] = header
        with memoryview(out) as room:
            for start in range(0, len(view), step):
                block = view[start : start + step]
                size = len(block)
                packed = cramjam.lz4.compress_block_into(block, room[pos + 4 :], store_size=False)
                if packed < size:
                    _LE32.pack_into(room, pos, packed)
                else:
                    _LE32.pack_into(room, pos, size | LZ4_STORED)
                    room[pos + 4 : pos + 4 + size] = block
                pos += 4 + min(packed, size)
            room[pos : pos + len(LZ4_END)] = LZ4_END
            return bytes(room[: pos + len(LZ4_END)])
