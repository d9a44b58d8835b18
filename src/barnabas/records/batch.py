"""The 61-byte header of a record batch (magic 2, KIP-98), read and changed in place.

All integers are big-endian. The CRC covers everything from the attributes on. So a leader can set
the base offset and the leader epoch without computing the CRC again, but changing a timestamp needs
a new CRC.
"""

from collections.abc import Iterator
from struct import Struct
from struct import error as StructError
from typing import Final, NamedTuple

from barnabas.records.checksum import crc32c
from barnabas.records.errors import CorruptRecord
from barnabas.wire.primitives import Buffer

HEADER_SIZE: Final = 61
LOG_OVERHEAD: Final = 12
"""The size of the base offset and length fields, which a batch's length does not include."""

MIN_BATCH_LENGTH: Final = HEADER_SIZE - LOG_OVERHEAD

# The byte positions of the header's fields. The base offset is at position 0.
LENGTH_OFFSET: Final = 8
LEADER_EPOCH_OFFSET: Final = 12
MAGIC_OFFSET: Final = 16
CRC_OFFSET: Final = 17
ATTRIBUTES_OFFSET: Final = 21
LAST_DELTA_OFFSET: Final = 23
BASE_TIMESTAMP_OFFSET: Final = 27
MAX_TIMESTAMP_OFFSET: Final = 35
PRODUCER_ID_OFFSET: Final = 43
PRODUCER_EPOCH_OFFSET: Final = 51
BASE_SEQUENCE_OFFSET: Final = 53
RECORDS_COUNT_OFFSET: Final = 57

MAGIC: Final = 2
CODEC_MASK: Final = 0x07
APPEND_TIME_BIT: Final = 0x08
TRANSACTIONAL_BIT: Final = 0x10
CONTROL_BIT: Final = 0x20
DELETE_HORIZON_BIT: Final = 0x40
KNOWN_ATTRIBUTES: Final = 0x7F
"""The defined attribute bits. Kafka clears all others when it changes a header's timestamps."""

NO_PRODUCER_ID: Final = -1
NO_PRODUCER_EPOCH: Final = -1
NO_SEQUENCE: Final = -1
NO_TIMESTAMP: Final = -1
NO_LEADER_EPOCH: Final = -1
MAX_INT32: Final = 0x7FFFFFFF

HEADER: Final = Struct(">qiibIhiqqqhii")
_BASE_OFFSET: Final = Struct(">q")
_LEADER_EPOCH: Final = Struct(">i")
_CRC: Final = Struct(">I")
_ATTRIBUTES: Final = Struct(">h")
_TIMESTAMP: Final = Struct(">q")
_LENGTH: Final = Struct(">8xi")

_unpack_header: Final = HEADER.unpack_from
_new: Final = tuple.__new__


class BatchHeader(NamedTuple):
    """The header's fields as stored. Times are in ms, and `batch_length` excludes the first 12
    bytes.
    """

    base_offset: int
    batch_length: int
    leader_epoch: int
    magic: int
    crc: int
    attributes: int
    last_offset_delta: int
    base_timestamp: int
    max_timestamp: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    records_count: int

    @property
    def last_offset(self) -> int:
        """The offset of the last record that the batch was produced with, even if compaction
        removed it.
        """
        return self.base_offset + self.last_offset_delta

    @property
    def next_offset(self) -> int:
        """The first offset after this batch."""
        return self.base_offset + self.last_offset_delta + 1

    @property
    def size(self) -> int:
        """Bytes of the whole batch."""
        return self.batch_length + LOG_OVERHEAD

    @property
    def codec(self) -> int:
        """The compression codec, from 0 to 7. Only 0 to 4 are defined (`compression.Codec`)."""
        return self.attributes & CODEC_MASK

    @property
    def is_transactional(self) -> bool:
        """Whether the batch is part of a transaction (markers are, too)."""
        return self.attributes & TRANSACTIONAL_BIT != 0

    @property
    def is_control(self) -> bool:
        """Whether it holds control records, which consumers skip."""
        return self.attributes & CONTROL_BIT != 0

    @property
    def log_append_time(self) -> bool:
        """Whether `max_timestamp` is the broker's append time and holds for every record."""
        return self.attributes & APPEND_TIME_BIT != 0

    @property
    def has_delete_horizon(self) -> bool:
        """Whether `base_timestamp` is when compaction may drop tombstones and markers (KIP-534)."""
        return self.attributes & DELETE_HORIZON_BIT != 0

    @property
    def last_sequence(self) -> int:
        """Sequence number of the last record, or -1 without a base sequence."""
        if self.base_sequence == NO_SEQUENCE:
            return NO_SEQUENCE
        return add_to_sequence(self.base_sequence, self.last_offset_delta)


def add_to_sequence(sequence: int, increment: int) -> int:
    """Add `increment` to a sequence number, which wraps to 0 after 2147483647."""
    total = sequence + increment
    return total if total <= MAX_INT32 else total - MAX_INT32 - 1


def read_header(buf: Buffer, pos: int = 0) -> BatchHeader:
    """Read the header at `pos` without validating it. Raises `CorruptRecord` if it is cut off."""
    try:
        return _new(BatchHeader, _unpack_header(buf, pos))
    except StructError:
        raise CorruptRecord(f"no room for a batch header at {pos} of {len(buf)}") from None


def crc_valid(buf: Buffer, pos: int, size: int) -> bool:
    """Whether the CRC-32C of the `size` bytes at `pos` (a whole batch) is the stored one."""
    with memoryview(buf) as view, view[pos + ATTRIBUTES_OFFSET : pos + size] as covered:
        return bool(crc32c(covered) == _CRC.unpack_from(buf, pos + CRC_OFFSET)[0])


def iter_batches(buf: Buffer) -> Iterator[tuple[int, BatchHeader]]:
    """Yield (position, header) for each complete batch. Stops before a batch that is cut off.

    Raises `CorruptRecord` at a length below 49 or a magic other than 2, because no later batch can
    be located then. `legacy.py` reads magic 0 and 1. CRCs are not checked.
    """
    pos = 0
    end = len(buf)
    while end - pos >= LOG_OVERHEAD:
        length = _LENGTH.unpack_from(buf, pos)[0]
        if end - pos > MAGIC_OFFSET and buf[pos + MAGIC_OFFSET] != MAGIC:
            raise CorruptRecord(f"magic {buf[pos + MAGIC_OFFSET]} at {pos}")
        if length < MIN_BATCH_LENGTH:
            raise CorruptRecord(f"batch length {length} at {pos}")
        if length > end - pos - LOG_OVERHEAD:
            return
        yield pos, read_header(buf, pos)
        pos += length + LOG_OVERHEAD


def assign(buf: bytearray | memoryview, pos: int, base_offset: int, leader_epoch: int) -> None:
    """Set the base offset and leader epoch of the batch at `pos`. Its CRC stays valid."""
    _BASE_OFFSET.pack_into(buf, pos, base_offset)
    _LEADER_EPOCH.pack_into(buf, pos + LOG_OVERHEAD, leader_epoch)


def set_append_time(buf: bytearray | memoryview, pos: int, ms: int) -> None:
    """Make `ms` the LogAppendTime of all records in the batch at `pos`, and update its CRC."""
    attributes = _ATTRIBUTES.unpack_from(buf, pos + ATTRIBUTES_OFFSET)[0] & KNOWN_ATTRIBUTES
    _ATTRIBUTES.pack_into(buf, pos + ATTRIBUTES_OFFSET, attributes | APPEND_TIME_BIT)
    _TIMESTAMP.pack_into(buf, pos + MAX_TIMESTAMP_OFFSET, ms)
    write_crc(buf, pos, _LENGTH.unpack_from(buf, pos)[0] + LOG_OVERHEAD)


def write_crc(buf: bytearray | memoryview, pos: int, size: int) -> None:
    """Compute and store the CRC of the `size` bytes at `pos`, a whole batch."""
    with memoryview(buf) as view, view[pos + ATTRIBUTES_OFFSET : pos + size] as covered:
        crc = crc32c(covered)
    _CRC.pack_into(buf, pos + CRC_OFFSET, crc)
