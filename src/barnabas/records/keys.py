"""Reads the keys of a batch's records without decoding their values, for compaction."""

from typing import NamedTuple

from barnabas.records.kernels.decoding import decode_keys


class KeyColumns(NamedTuple):
    """The fields that compaction needs, as lists with one item for each record.

    `ends` has the position at which each record ends in the decompressed data. The first record
    begins at 0. `tombstones` has only the indexes of the records whose value is null.
    """

    keys: list[bytes | None]
    offset_deltas: list[int]
    timestamp_deltas: list[int]
    ends: list[int]
    tombstones: list[int]


def read_keys(data: bytes, count: int) -> KeyColumns:
    """Decode the keys of exactly `count` records that fill the decompressed `data`.

    Raises `CorruptRecord` otherwise. Headers and the ends of values are not checked. Any negative
    length means null, as in Kafka.
    """
    return KeyColumns(*decode_keys(data, count))
