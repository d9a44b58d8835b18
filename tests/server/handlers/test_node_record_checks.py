"""By default a node checks every produced record, whatever the batch's size and codec."""

import asyncio
from random import Random

import cramjam
import pytest

from barnabas.records.batch import HEADER, HEADER_SIZE, LOG_OVERHEAD, read_header, write_crc
from barnabas.records.builder import recode_batch
from barnabas.records.compression import Codec
from barnabas.records.kernels.frames import LZ4_END, lz4_start
from barnabas.server.replicas.batch_checks import INFLATED_LITTLE_BYTES
from barnabas.wire.errors import ErrorCode
from tests.records.malformed_records import malformed_batches
from tests.server.calm import Session, calm

pytestmark = pytest.mark.simulated


def test_malformed_records_behind_a_good_checksum_are_refused() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        for fault, batch in malformed_batches(s.batch(b"1", b"2", b"3")).items():
            assert (await s.produce("t", batch)).error_code == ErrorCode.INVALID_RECORD, fault
        assert await s.values("t") == []

    calm(scenario)


@pytest.mark.parametrize("codec", [Codec.NONE, Codec.LZ4])
@pytest.mark.parametrize(("noise", "zeros"), [(9, 0), (20_000, 0), (9, 300_000), (9, 2_200_000)])
def test_a_corrupt_last_byte_is_detected_at_every_batch_size(
    codec: Codec, noise: int, zeros: int
) -> None:
    async def scenario(s: Session) -> None:
        await s.create("t", max_message_bytes="3000000")
        value = Random(0).randbytes(noise) + bytes(zeros)
        plain = s.batch(value)
        bad = recode_batch(read_header(plain), plain[HEADER_SIZE:-1] + b"\2", codec, None)
        assert (await s.produce("t", bytes(bad))).error_code == ErrorCode.INVALID_RECORD
        assert (await s.produce("t", s.batch(value, codec=codec))).base_offset == 0

    calm(scenario)


def test_batches_checked_in_a_thread_keep_their_order() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        values = [Random(n).randbytes(20_000 if n % 3 else 9) for n in range(9)]
        sent = [s.produce("t", s.batch(value, codec=Codec.LZ4)) for value in values]
        assert [each.base_offset for each in await asyncio.gather(*sent)] == list(range(9))
        assert [(await s.values("t", offset))[0] for offset in range(9)] == values

    calm(scenario)


@pytest.mark.parametrize("many", [False, True])
@pytest.mark.parametrize(
    ("validation", "configs", "stored"),
    [
        ("header", {}, True),
        (None, {}, False),
        ("header", {"cleanup_policy": "compact"}, False),
        ("header", {"compression_type": "gzip"}, False),
    ],
)
def test_a_batch_too_large_to_check_is_refused_only_where_a_check_is_required(
    validation: str | None,
    configs: dict[str, str],
    stored: bool,
    many: bool,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("barnabas.server.replicas.batch_checks.WALK_RECORDS", 2)
    values = [bytes(INFLATED_LITTLE_BYTES)] * 3 if many else [bytes(12 << 20)]

    async def scenario(s: Session) -> None:
        await s.create("t", **configs)
        found = await s.produce("t", s.batch(*values, codec=Codec.LZ4))
        if stored:
            assert (found.error_code, found.base_offset) == (0, 0)
            assert (await s.produce("t", s.batch(b"next"))).base_offset == len(values)
            assert not (await s.produce("t", s.batch(*values, codec=Codec.LZ4))).error_code
        else:
            assert found.error_code == ErrorCode.MESSAGE_TOO_LARGE
            assert "Send smaller batches" in (found.error_message or "")

    calm(scenario, {"barnabas.validation": validation} if validation else {})


def flushed_often(codec: Codec, data: bytes) -> bytes:
    """Small blocks, whose sizes suggest far more content than they have."""
    parts = [data[at : at + 2000] for at in range(0, len(data), 2000)]
    if codec == Codec.LZ4:
        blocks = [bytes(cramjam.lz4.compress_block(part, store_size=False)) for part in parts]
        sized = b"".join(len(block).to_bytes(4, "little") + block for block in blocks)
        return lz4_start(4 << 20) + sized + LZ4_END
    stream, packed = cramjam.zstd.Compressor(), b""
    for part in parts:
        stream.compress(part)
        packed += bytes(stream.flush())
    return packed + bytes(stream.finish())


@pytest.mark.parametrize("codec", [Codec.LZ4, Codec.ZSTD])
@pytest.mark.parametrize("damaged", [False, True])
def test_a_damaged_stream_does_not_pass_as_too_large_to_check(codec: Codec, damaged: bool) -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        plain = s.batch(bytes(Random(0).choices(b"abcd", k=240_000)))
        packed = bytearray(flushed_often(codec, plain[HEADER_SIZE:]))
        if damaged:
            start = 11 if codec == Codec.LZ4 else 9  # of the first block's content
            packed[start : start + 30] = bytes(30)
        length = HEADER_SIZE + len(packed) - LOG_OVERHEAD
        header = read_header(plain)._replace(attributes=codec, batch_length=length)
        batch = bytearray(HEADER.pack(*header) + packed)
        write_crc(batch, 0, len(batch))
        found = await s.produce("t", bytes(batch))
        assert found.error_code == (ErrorCode.INVALID_RECORD if damaged else ErrorCode.NONE)

    calm(scenario)
