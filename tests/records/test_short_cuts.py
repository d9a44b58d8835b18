"""The kernels that avoid a library's work give that library's results."""

import struct
from random import Random

import cramjam
import pytest
from xxhash import xxh32_intdigest

from barnabas.records.checksum import crc32c
from barnabas.records.errors import CorruptRecord
from barnabas.records.kernels.combining import crc_of_batches
from barnabas.records.kernels.frames import (
    LZ4_MAGIC,
    LZ4_STORED,
    lz4_extent,
    with_lz4_header_checksum,
)
from barnabas.records.kernels.inflating import decompress

LZ4, LIMIT = 3, 1 << 24
le32 = struct.Struct("<I").pack


@pytest.mark.seeds
def test_a_derived_checksum_is_that_of_the_bytes(seed):
    draw = Random(seed)
    for bits in [*range(24), *range(16)]:
        parts, start = [], draw.getrandbits(32)
        for size in (1 << bits, draw.getrandbits(bits), 0):
            rest = draw.randbytes(size)
            parts += draw.randbytes(draw.randrange(70)) + crc32c(rest).to_bytes(4), memoryview(rest)
        assert crc_of_batches(parts, start) == crc32c(b"".join(parts), start)


def lz4_frame(draw):
    """A frame with any options. A few of its blocks wrongly have their size in front."""
    flags, blocks, content = 0x60 | draw.getrandbits(3) << 2, b"", b""
    for _ in range(draw.choice([0, 1, 1, 1, 2, 20])):
        size = draw.choices([1, 30, 1000, 65_536, 70_000], [5, 20, 20, 1, 1])[0]
        part = (bytes(draw.choices(b"\0\0\1ab", k=draw.randint(1, 50))) * size)[:size]
        packed = bytes(cramjam.lz4.compress_block(part, store_size=draw.random() < 0.1))
        block, kind = (part, LZ4_STORED) if draw.random() < 0.2 else (packed, 0)
        blocks += le32(len(block) | kind) + block + le32(xxh32_intdigest(block)) * (flags >> 4 & 1)
        content += part
    head = le32(LZ4_MAGIC) + bytes([flags, draw.choice([0x40, 0x40, 0x50, 0x70])])
    head += len(content).to_bytes(8, "little") * (flags >> 3 & 1)
    end = bytes(4) + le32(xxh32_intdigest(content)) * (flags >> 2 & 1)
    return bytearray(with_lz4_header_checksum(head + b"\0") + blocks + end)


def outcome(inflate, *arguments):
    try:
        return inflate(*arguments)
    except CorruptRecord, cramjam.DecompressionError:
        return None


def by_the_library(frame):
    end, bound = lz4_extent(memoryview(frame))
    out = bytearray(min(bound, LIMIT))
    return out[: cramjam.lz4.decompress_into(frame[:end], out)]


@pytest.mark.seeds
def test_lz4_by_blocks_accepts_what_the_frame_decoder_accepts(seed):
    draw, accepted = Random(seed), 0
    for _ in range(1500):
        frame = lz4_frame(draw)
        if draw.random() < 0.5:
            frame[draw.randrange(len(frame))] ^= 1 << draw.randrange(8)
        ours = outcome(decompress, LZ4, frame, LIMIT)
        theirs = outcome(by_the_library, frame)
        assert ours == theirs, frame[:100].hex()
        accepted += ours is not None
    assert 400 < accepted < 1100
