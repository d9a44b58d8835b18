"""Hashes of keys: Java's and librdkafka's."""

import pytest

from barnabas.client.producer.partitioner import Partitioner
from barnabas.records.kernels.hashing import fnv1a


@pytest.mark.parametrize(
    ("key", "hashed"),
    # The offset basis and two published hashes, the sign taken off as in librdkafka.
    [(b"", 0x7EE3623B), (b"a", 0x1BF3D6D4), (b"foobar", 0x40630698)],
)
def test_fnv1a_is_librdkafkas(key: bytes, hashed: int) -> None:
    assert fnv1a(key) == hashed


@pytest.mark.parametrize(
    ("name", "null", "empty"),
    [
        ("default", True, False),
        ("murmur2_random", True, False),
        ("murmur2", False, False),
        ("consistent_random", True, True),
        ("consistent", False, False),
        ("fnv1a_random", True, False),
        ("fnv1a", False, False),
        ("random", True, True),
    ],
)
def test_each_partitioner_decides_whether_null_and_empty_keys_are_hashed(
    name: str, null: bool, empty: bool
) -> None:
    partitioner = Partitioner(5, lambda n: n - 1, name=name)
    assert (partitioner.is_free(None), partitioner.is_free(b"")) == (null, empty)
    assert partitioner.is_free(b"k") == (name == "random")
