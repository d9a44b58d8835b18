"""Chooses the partition of a record, as Kafka's Java client or librdkafka would.

By default a record with a key goes to murmur2(key) modulo the number of partitions, exactly as in
Java, so that producers in all languages agree. librdkafka's partitioners are available under
librdkafka's names.

A record is "free" if its key does not determine its partition. By default these are the records
without a key. Free records go to one "sticky" partition until it has received a batch, and then
move to another. Partitions with more queued batches are chosen less often (KIP-480, KIP-794).
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from itertools import accumulate
from typing import Final, NamedTuple

from barnabas.records.checksum import crc32
from barnabas.records.kernels.hashing import fnv1a, murmur2

MAX_REMEMBERED_KEYS: Final = 65_536
_POSITIVE: Final = 0x7FFFFFFF
_LOAD_READS_PER_CYCLE: Final = 16
"""Limits how often the partitions' queue lengths are read.

A cycle is as many moves of the sticky partition as the topic has partitions. The lengths are read
about this many times per cycle, and at most once per move.
"""

Load = Callable[[], tuple[Sequence[int], Sequence[int]]]
"""Returns the partitions that have a leader, and the number of queued batches of each."""


class Hash(NamedTuple):
    """A partitioner's rule, as two functions of a key.

    The field `one` hashes the key. The field `free` says whether the key is ignored, so that its
    record may go to any partition.
    """

    one: Callable[[bytes], int]
    free: Callable[[bytes | None], bool]


def _positive_murmur2(key: bytes) -> int:
    return murmur2(key) & _POSITIVE


def _no_key(key: bytes | None) -> bool:
    return key is None


def _empty(key: bytes | None) -> bool:
    return not key


def _never(_key: bytes | None) -> bool:
    return False


def _always(_key: bytes | None) -> bool:
    return True


HASHES: Final = {
    "default": Hash(_positive_murmur2, _no_key),
    "murmur2_random": Hash(_positive_murmur2, _no_key),
    "murmur2": Hash(_positive_murmur2, _never),
    "consistent_random": Hash(crc32, _empty),
    "consistent": Hash(crc32, _never),
    "fnv1a_random": Hash(fnv1a, _no_key),
    "fnv1a": Hash(fnv1a, _never),
    "random": Hash(crc32, _always),
}
"""The partitioners, by librdkafka's names. `default` is Java's."""

BY_MURMUR2: Final = frozenset({"default", "murmur2_random", "murmur2"})
"""The partitioners that hash every non-null key with murmur2, even an empty key."""


STICKY_BYTES: Final = 16_384
"""After this many bytes, the next batch of free records begins in another partition.

This spreads a slow stream over the partitions, however large `batch.size` is.
"""


class Partitioner:
    """Chooses partitions for the records of one topic.

    `below(n)` returns a uniform random integer in [0, n). `batch_size` determines after how many
    bytes the sticky partition changes. `load` returns the queue lengths. Without it all partitions
    are equally likely.
    """

    __slots__ = (
        "_batch_size",
        "_below",
        "_hash",
        "_ignores_keys",
        "_keys",
        "_load",
        "_looked",
        "_produced",
        "_sums",
        "_targets",
        "count",
        "of_null",
        "sticky",
    )

    def __init__(
        self,
        count: int,
        below: Callable[[int], int],
        *,
        name: str = "default",
        batch_size: int = 16_384,
        load: Load | None = None,
    ) -> None:
        self._below = below
        self._hash = HASHES[name]
        self._ignores_keys = self._hash.free(b"k")
        self._keys: dict[bytes, int] = {}
        self.count = count
        self._batch_size = batch_size
        self._load = load
        self._produced = 0
        self._looked = 0
        self._targets: Sequence[int] = ()
        self._sums: Sequence[int] = ()
        self.sticky = below(count)
        """The partition that currently receives the free records."""
        self.of_null = self._of_null()
        """The partition of records with a null key, or None if they are free."""

    def _of_null(self) -> int | None:
        return None if self._hash.free(None) else self.bound(b"")

    def resize(self, count: int) -> None:
        """Change the number of partitions to `count`, and forget the cached partitions of keys."""
        if count == self.count:
            return
        self.count = count
        self._keys.clear()
        self._looked = 0
        self.sticky = self._below(count)
        self.of_null = self._of_null()

    def is_free(self, key: bytes | None) -> bool:
        """Whether a record with this key may go to any partition."""
        return self._hash.free(key)

    def partition(self, key: bytes | None) -> int:
        """The partition for a record with this key."""
        found = self.of_null if key is None else self.bound(key)
        return self.sticky if found is None else found

    def bound(self, key: bytes) -> int | None:
        """Return the partition that this key determines, or None if the record is free."""
        if self._ignores_keys or (not key and self._hash.free(key)):
            return None
        if self.count == 1:
            return 0
        found = self._keys.get(key)
        if found is None:
            if len(self._keys) >= MAX_REMEMBERED_KEYS:
                self._keys.clear()
            found = self._keys[key] = self._hash.one(key) % self.count
        return found

    # -- records without a key --

    def took(self, nbytes: int) -> None:
        """Count `nbytes` of keyless records against the sticky partition."""
        self._produced += nbytes
        if self._produced >= 2 * self._batch_size:
            self._move()

    def batch_full(self, partition: int) -> None:
        """Report a full batch in `partition`. If that is the sticky partition, choose another."""
        if partition == self.sticky:
            self._move()

    def batch_begins(self) -> int:
        """Return the partition for a new batch of free records. The sticky partition may change."""
        if self._produced >= min(self._batch_size, STICKY_BYTES):
            self._move()
        return self.sticky

    def _move(self) -> None:
        self._produced = 0
        if self.count == 1:
            return
        if self._load is not None:
            self._looked -= 1
            if self._looked < 0:
                self._looked = self.count // _LOAD_READS_PER_CYCLE
                self._look(*self._load())
        if self._sums:
            at = bisect_right(self._sums, self._below(self._sums[-1]))
            self.sticky = self._targets[at]
        else:
            step = 1 + self._below(self.count - 1)
            self.sticky = (self.sticky + step) % self.count

    def _look(self, targets: Sequence[int], queues: Sequence[int]) -> None:
        """Compute the weights for choosing the next sticky partition.

        A shorter queue gives a higher weight. Partitions without a leader are never chosen.
        """
        self._targets, self._sums = targets, ()
        if len(targets) and (len(targets) < self.count or min(queues) != max(queues)):
            most = max(queues) + 1
            self._sums = list(accumulate(most - queue for queue in queues))
