"""Assembles a producer's batch by putting a header in front of records that are already encoded.

The result has the same bytes as `builder.build_batch` would give.
"""

from collections.abc import Sequence
from struct import Struct
from typing import Final, TypeAlias

from barnabas.records.batch import (
    ATTRIBUTES_OFFSET,
    CRC_OFFSET,
    HEADER,
    HEADER_SIZE,
    LOG_OVERHEAD,
    MAGIC,
    NO_LEADER_EPOCH,
    NO_PRODUCER_EPOCH,
    NO_PRODUCER_ID,
    NO_SEQUENCE,
    NO_TIMESTAMP,
    TRANSACTIONAL_BIT,
    write_crc,
)
from barnabas.records.checksum import crc32c
from barnabas.wire.primitives import Buffer

Runs: TypeAlias = Sequence[tuple[int, int]]
"""The timestamps of a batch, run-length encoded as (index of the first record, timestamp in ms)."""

_CRC: Final = Struct(">I")
_PRODUCER: Final = Struct(">qhi")
_PRODUCER_OFFSET: Final = 43
_EMPTY_HEADER: Final = bytes(HEADER_SIZE)


def assemble_batch(
    records: Buffer,
    count: int,
    runs: Runs,
    *,
    codec: int = 0,
    producer_id: int = NO_PRODUCER_ID,
    producer_epoch: int = NO_PRODUCER_EPOCH,
    base_sequence: int = NO_SEQUENCE,
    transactional: bool = False,
) -> bytearray:
    """Build a batch from `count` records that are already encoded, and compressed with `codec`."""
    out = bytearray().join((_EMPTY_HEADER, records))
    size, latest = len(out), NO_TIMESTAMP
    for _, timestamp in runs:
        latest = max(latest, timestamp)
    HEADER.pack_into(
        out,
        0,
        0,
        size - LOG_OVERHEAD,
        NO_LEADER_EPOCH,
        MAGIC,
        0,
        codec | (TRANSACTIONAL_BIT if transactional else 0),
        count - 1,
        runs[0][1],
        latest,
        producer_id,
        producer_epoch,
        base_sequence,
        count,
    )
    _CRC.pack_into(out, CRC_OFFSET, crc32c(memoryview(out)[ATTRIBUTES_OFFSET:]))
    return out


def restamp_batch(
    batch: bytes | bytearray, producer_id: int, producer_epoch: int, base_sequence: int
) -> bytearray:
    """Copy an assembled batch, with another producer id, epoch and base sequence."""
    out = bytearray(batch)
    _PRODUCER.pack_into(out, _PRODUCER_OFFSET, producer_id, producer_epoch, base_sequence)
    write_crc(out, 0, len(out))
    return out
