"""Batches whose header and checksum are right and whose records are not."""

from barnabas.records.batch import read_header
from barnabas.records.builder import recode_batch
from barnabas.records.compression import Codec

MALFORMED = "malformed"
FIRST, SECOND = b"\x12\0\0\0\x02k\x04vv\0", b"\x12\0\0\x02\x02k\x04vv\0"
THIRD = {
    "one too few": b"",
    "bytes behind the last": b"\x12\0\0\x04\x02k\x04vv\0\0",
    "length too long": b"\x14\0\0\x04\x02k\x04vv\0",
    "length too short": b"\x10\0\0\x04\x02k\x04vv\0",
    "length negative": b"\x13\0\0\x04\x02k\x04vv\0",
    "key too long": b"\x12\0\0\x04\x7ek\x04vv\0",
    "value too long": b"\x12\0\0\x04\x02k\x7evv\0",
    "header count negative": b"\x12\0\0\x04\x02k\x04vv\x01",
    "header missing": b"\x12\0\0\x04\x02k\x04vv\x02",
    "header name null": b"\x16\0\0\x04\x02k\x04vv\x02\x01\x01",
    "endless varint": b"\x1a\0\0\x84\x80\x80\x80\x80\x80\x01\x01\0\0\0",
}
"""What stands in place of a third record, by what is wrong with it."""


def malformed_batches(good: bytes) -> dict[str, bytes]:
    """Each fault in turn, with and without a codec, behind the header of `good`: three records."""
    header = read_header(good)
    codecs = [codec for codec in Codec if codec]
    return {
        f"{MALFORMED}, {codec.name}: {fault}": bytes(
            recode_batch(header, FIRST + SECOND + third, codec, None)
        )
        for number, (fault, third) in enumerate(THIRD.items())
        for codec in (Codec.NONE, codecs[number % len(codecs)])
    }
