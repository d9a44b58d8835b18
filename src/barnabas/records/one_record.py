"""Builds many single-record batches with the same key, and encodes the constant part only once.

The fast path for offset commits writes one such batch for each commit. The result has the same
bytes as `build_batch` would give.
"""

from struct import Struct
from typing import Final

from barnabas.records.batch import (
    HEADER_SIZE,
    LOG_OVERHEAD,
    MAGIC,
    NO_PRODUCER_EPOCH,
    NO_PRODUCER_ID,
    NO_SEQUENCE,
    BatchHeader,
)
from barnabas.records.checksum import crc32c
from barnabas.records.kernels.encoding import encode_varint

_FRONT: Final = Struct(">qiibI")
_COVERED: Final = Struct(">hiqqqhii")
_NO_PRODUCER: Final = (NO_PRODUCER_ID, NO_PRODUCER_EPOCH, NO_SEQUENCE)
_new: Final = tuple.__new__


class OneRecord:
    """Builds batches for one key and values of `value_size` bytes, without codec or producer id."""

    __slots__ = ("_before", "_length", "size")

    def __init__(self, key: bytes, value_size: int) -> None:
        # Attributes, timestamp delta and offset delta are 0; no headers follow the value.
        body = b"\0\0\0" + encode_varint(len(key)) + key + encode_varint(value_size)
        self._before = encode_varint(len(body) + value_size + 1) + body
        self.size = HEADER_SIZE + len(self._before) + value_size + 1
        """The size of each batch, in bytes."""
        self._length = self.size - LOG_OVERHEAD

    def batch(
        self, value: bytes, now_ms: int, base_offset: int, leader_epoch: int
    ) -> tuple[bytes, BatchHeader]:
        """Build the batch for `value`, with the timestamp `now_ms`. Returns its bytes and its
        header.
        """
        covered = (
            _COVERED.pack(0, 0, now_ms, now_ms, *_NO_PRODUCER, 1) + self._before + value + b"\0"
        )
        crc = crc32c(covered)
        front = (base_offset, self._length, leader_epoch, MAGIC, crc)
        header = (*front, 0, 0, now_ms, now_ms, *_NO_PRODUCER, 1)
        return _FRONT.pack(*front) + covered, _new(BatchHeader, header)
