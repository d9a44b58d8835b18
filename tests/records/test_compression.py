"""The codecs: levels, what else Kafka's readers accept, damage."""

import gzip
import zlib
from random import Random

import cramjam
import pytest

from barnabas.records.compression import LZ4_BLOCK, LZ4_LONG_BLOCK, Codec, compress
from barnabas.records.errors import CorruptRecord, InflateLimit
from barnabas.records.kernels.frames import with_lz4_header_checksum
from barnabas.records.kernels.inflating import GZIP_STEP, XERIAL_MAGIC, decompress

COMPRESSING = [Codec.GZIP, Codec.SNAPPY, Codec.LZ4, Codec.ZSTD]
TEXT = b"The quick brown fox jumps over the lazy dog. " * 5000  # 220 KiB: several blocks


@pytest.mark.parametrize("codec", list(Codec))
@pytest.mark.parametrize("size", [1, 100, 32 * 1024, 64 * 1024, 64 * 1024 + 1, 300_000])
def test_compression_round_trips(codec: Codec, size: int, seed: int) -> None:
    noise = Random(seed).randbytes(size)
    for data in (noise, bytes(size), TEXT[:size]):
        packed = compress(codec, data)
        assert type(packed) is bytes
        assert decompress(codec, packed, len(data)) == data
        assert decompress(codec, memoryview(bytearray(packed)), 1 << 20) == data
        assert compress(codec, memoryview(data)) == packed


@pytest.mark.parametrize("codec", list(Codec))
def test_one_byte_too_many_is_refused(codec: Codec) -> None:
    packed = compress(codec, TEXT)
    with pytest.raises(InflateLimit):
        decompress(codec, packed, len(TEXT) - 1)
    with pytest.raises(InflateLimit):
        decompress(codec, packed, 0)


@pytest.mark.parametrize(
    ("codec", "levels"),
    [
        (Codec.GZIP, (-1, 1, 9)),
        (Codec.LZ4, (1, 9, 10, 12, 17)),
        (Codec.ZSTD, (-131072, -5, 1, 3, 19, 22)),
    ],
)
def test_levels_of_the_configs(codec: Codec, levels: tuple[int, ...]) -> None:
    for level in levels:
        assert decompress(codec, compress(codec, TEXT, level), len(TEXT)) == TEXT


def test_a_higher_level_compresses_better() -> None:
    noise = Random(7)
    data = b"".join(b"user-%d,%d;" % (noise.randrange(999), at) for at in range(20_000))
    for codec, fast, slow in ((Codec.GZIP, 1, 9), (Codec.LZ4, 9, 12), (Codec.ZSTD, -131072, 19)):
        assert len(compress(codec, data, slow)) < len(compress(codec, data, fast))


@pytest.mark.parametrize("codec", [5, 6, 7, -1])
def test_there_are_five_codecs(codec: int) -> None:
    with pytest.raises(ValueError, match="codec"):
        compress(codec, b"")
    with pytest.raises(CorruptRecord, match="codec"):
        decompress(codec, b"", 10)


@pytest.mark.parametrize("codec", COMPRESSING)
def test_every_truncation_is_corrupt(codec: Codec) -> None:
    packed = compress(codec, b"some records" * 9)
    for end in range(len(packed)):
        if codec == Codec.SNAPPY and end in range(16, 20):
            # A header and no block: Kafka reads it as no bytes at all.
            assert decompress(codec, packed[:end], 1000) == b""
            continue
        with pytest.raises(CorruptRecord):
            decompress(codec, packed[:end], 1000)


@pytest.mark.parametrize("codec", COMPRESSING)
def test_corrupted_bytes_raise_corrupt_record_or_stay_within_the_limit(
    codec: Codec, seed: int
) -> None:
    random = Random(seed)
    packed = compress(codec, TEXT[:3000] + random.randbytes(300))
    for _ in range(600):
        broken = bytearray(packed)
        for _ in range(random.choice((1, 2, 5))):
            broken[random.randrange(len(broken))] = random.randrange(256)
        try:
            assert len(decompress(codec, broken, 5000)) <= 5000
        except CorruptRecord:
            continue


def test_a_gzip_member_that_ends_on_a_read_step_boundary_is_read() -> None:
    member = bytes(2 * GZIP_STEP)
    packed = compress(Codec.GZIP, member) + compress(Codec.GZIP, b"end")
    assert decompress(Codec.GZIP, packed, 3 * GZIP_STEP) == member + b"end"


def test_gzip_members_are_one_stream() -> None:
    packed = gzip.compress(b"one ") + gzip.compress(b"") + gzip.compress(b"two" * 9999)
    assert decompress(Codec.GZIP, packed, 30_001) == b"one " + b"two" * 9999
    with pytest.raises(InflateLimit):
        decompress(Codec.GZIP, packed, 30_000)
    with pytest.raises(CorruptRecord):
        decompress(Codec.GZIP, packed[:-1], 40_000)
    broken = bytearray(packed)
    broken[-6] ^= 1
    with pytest.raises(CorruptRecord):
        decompress(Codec.GZIP, broken, 40_000)


def test_trailing_bytes_after_gzip_are_ignored() -> None:
    assert decompress(Codec.GZIP, gzip.compress(b"data") + b"\0" * 30, 10) == b"data"
    assert decompress(Codec.GZIP, gzip.compress(b"data") + b"\x1f", 10) == b"data"


def test_bare_deflate_is_not_gzip() -> None:
    with pytest.raises(CorruptRecord):
        decompress(Codec.GZIP, zlib.compress(b"data"), 10)


def test_snappy_is_read_framed_raw_and_concatenated() -> None:
    framed = compress(Codec.SNAPPY, TEXT)
    assert framed.startswith(XERIAL_MAGIC + bytes((0, 0, 0, 1, 0, 0, 0, 1)))
    bare = bytes(cramjam.snappy.compress_raw(TEXT))
    assert decompress(Codec.SNAPPY, bare, len(TEXT)) == TEXT
    assert decompress(Codec.SNAPPY, framed + framed, 2 * len(TEXT)) == TEXT + TEXT
    with pytest.raises(InflateLimit):
        decompress(Codec.SNAPPY, framed + framed, 2 * len(TEXT) - 1)


@pytest.mark.parametrize("size", ["7fffffff", "ffffffff", "80000000", "00000001", "00000000"])
def test_snappy_blocks_with_wrong_lengths_are_refused(size: str) -> None:
    head = compress(Codec.SNAPPY, b"")
    with pytest.raises(CorruptRecord):
        decompress(Codec.SNAPPY, head + bytes.fromhex(size), 100)


def test_lz4_frames_are_those_that_kafka_reads() -> None:
    packed = compress(Codec.LZ4, TEXT)
    assert packed[:4] == bytes.fromhex("04224d18")
    assert packed[4] & 0xE3 == 0x60  # version 1, independent blocks, no dictionary
    assert packed[5] == 0x40  # blocks of 64 KiB
    assert packed[-4:] == bytes(4)


def test_only_the_first_lz4_frame_counts() -> None:
    packed = compress(Codec.LZ4, b"first")
    assert decompress(Codec.LZ4, packed + compress(Codec.LZ4, b"second"), 5) == b"first"
    assert decompress(Codec.LZ4, packed + b"what ever", 5) == b"first"


def test_linked_lz4_blocks_are_refused() -> None:
    linked = bytes(cramjam.lz4.compress(TEXT))
    assert linked[4] & 0x20 == 0
    with pytest.raises(CorruptRecord, match="independent"):
        decompress(Codec.LZ4, linked, 1 << 20)


@pytest.mark.parametrize(("at", "value"), [(4, 0x71), (4, 0xB0), (5, 0x30), (5, 0xC0), (5, 0x41)])
def test_lz4_descriptors_out_of_range(at: int, value: int) -> None:
    packed = bytearray(compress(Codec.LZ4, b"data"))
    packed[at] = value
    with pytest.raises(CorruptRecord):
        decompress(Codec.LZ4, packed, 100)


def streamed_lz4(data: bytes, *, checksum: bool = False) -> bytes:
    stream = cramjam.lz4.Compressor(level=1, content_checksum=checksum, block_linked=False)
    stream.compress(data)
    return bytes(stream.finish())


@pytest.mark.parametrize(
    "size",
    [
        1,
        *(block + more for block in (LZ4_BLOCK, LZ4_LONG_BLOCK) for more in (-1, 0, 1)),
        12 * LZ4_BLOCK + 345,
    ],
)
def test_lz4_frames_are_what_others_read_and_write(seed: int, size: int) -> None:
    for data in (Random(seed).randbytes(size), bytes(size), (TEXT * 20)[:size]):
        whole = bytearray(size + 1)
        packed = compress(Codec.LZ4, data)
        assert whole[: cramjam.lz4.decompress_into(packed, whole)] == data
        assert len(packed) <= len(streamed_lz4(data)) + size // 100 + 10
        for each in (packed, streamed_lz4(data), streamed_lz4(data, checksum=True)):
            assert decompress(Codec.LZ4, each, size) == data
            assert decompress(Codec.LZ4, each + b"what ever", size) == data
            with pytest.raises(InflateLimit):
                decompress(Codec.LZ4, each, size - 1)


def test_damage_in_a_large_lz4_frame() -> None:
    packed = streamed_lz4(TEXT * 20, checksum=True)
    broken_header = bytearray(packed)
    broken_header[6] ^= 1
    broken_block = bytearray(packed)
    broken_block[11:40] = bytes(29)
    for damaged in (broken_header, broken_block, packed[:-1], packed[:-9]):
        with pytest.raises(CorruptRecord) as caught:
            decompress(Codec.LZ4, damaged, 1 << 25)
        assert not isinstance(caught.value, InflateLimit)


@pytest.mark.parametrize(("stated", "right"), [(0, True), (-1, False), (1, False)])
def test_the_stated_size_of_a_large_lz4_frame(stated: int, right: bool) -> None:
    data = TEXT * 20
    plain = streamed_lz4(data)
    head = plain[:4] + bytes((plain[4] | 0x08, plain[5]))
    head += (len(data) + stated).to_bytes(8, "little")
    packed = with_lz4_header_checksum(head + b"\0") + plain[7:]
    if right:
        assert decompress(Codec.LZ4, packed, len(data)) == data
    else:
        with pytest.raises(CorruptRecord, match="frameSize"):
            decompress(Codec.LZ4, packed, 1 << 25)


def test_concatenated_and_skippable_zstd_frames_are_read() -> None:
    frame = compress(Codec.ZSTD, TEXT)
    skippable = bytes.fromhex("5a2a4d18 03000000") + b"xyz"
    packed = skippable + frame + skippable + frame
    assert decompress(Codec.ZSTD, packed, 2 * len(TEXT)) == TEXT + TEXT
    with pytest.raises(InflateLimit):
        decompress(Codec.ZSTD, packed, 2 * len(TEXT) - 1)
    with pytest.raises(CorruptRecord):
        decompress(Codec.ZSTD, frame + b"\0\0\0\0", 1 << 20)


@pytest.mark.slow
def test_zstd_streams_without_stated_size() -> None:
    for level in (1, 19, 22):
        stream = cramjam.zstd.Compressor(level=level)
        for pos in range(0, len(TEXT), 10_000):
            stream.compress(TEXT[pos : pos + 10_000])
        packed = bytes(stream.finish())
        assert packed[4] & 0xE0 == 0, "a stream states no size"
        assert decompress(Codec.ZSTD, packed, len(TEXT)) == TEXT
        assert decompress(Codec.ZSTD, packed, 1 << 24) == TEXT
        with pytest.raises(InflateLimit):
            decompress(Codec.ZSTD, packed, len(TEXT) - 1)
