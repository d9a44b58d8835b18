"""`OffsetMap`: maps each key to its newest offset, in a fixed amount of memory."""

from array import array
from binascii import crc32
from collections.abc import Sequence

SLOT_BYTES = 16
"""A slot is two adjacent words: a 64-bit hash (`tag`), then 23 CRC bits (`check`) with a 40-bit
offset. Both words lie in one cache line.
"""
_OFFSET_BITS = 40
_OFFSET_MASK = (1 << _OFFSET_BITS) - 1
_CHECK_SHIFT = 9
"""Shifting a CRC-32 by this leaves the 23 bits that share a word with the offset."""
_MIN_SLOTS = 3


class OffsetMap:
    """A hash table that stores hashes instead of keys, so that any key takes 16 bytes.

    Two keys count as equal when two independent hashes agree: Python's keyed 64-bit hash, and 23
    bits of the CRC-32. Among five million keys, which is what Kafka's default buffer holds, the
    probability of a collision is 2**-44. The table is a flat array with open addressing. A dict of
    keys would take ten times the memory, so a log with many keys would need ten times as many
    cleanings.

    Records below the offset `start` are ignored. Offsets are stored relative to `start` in 40 bits,
    so the map also counts as full a trillion offsets after it.
    """

    __slots__ = ("_limit", "_size", "_slots", "_start", "_table", "latest")

    def __init__(self, slots: int, load_factor: float, start: int) -> None:
        slots = _prime_below(max(slots, _MIN_SLOTS))
        self._slots = slots
        self._limit = min(max(1, int(slots * load_factor)), slots - 1)
        self._size = 0
        self._start = start
        self._table = array("q", bytes(8)) * (2 * slots)
        self.latest = -1
        """The map covers the log up to and including this offset."""

    def __len__(self) -> int:
        return self._size

    def put_all(self, keys: Sequence[bytes | None], deltas: Sequence[int], base: int) -> bool:
        """Add the records of one batch, in order. Their offsets are `base` plus `deltas`.

        Returns False if the map is full. `latest` is then the offset of the last record that was
        added.
        """
        table, slots, size, limit = self._table, self._slots, self._size, self._limit
        ring = 2 * slots
        relative = base - self._start
        last = -1
        for key, delta in zip(keys, deltas, strict=True):
            offset = relative + delta
            if key is None or offset < 0:
                continue
            if size >= limit or offset > _OFFSET_MASK:
                break
            tag = hash(key) or 1
            check = crc32(key) >> _CHECK_SHIFT
            at = tag % slots * 2
            while there := table[at]:
                if there == tag and table[at + 1] >> _OFFSET_BITS == check:
                    break
                # Double hashing. `slots` is prime, so the probe sequence reaches every slot.
                at = (at + 2 * (check % (slots - 2) + 1)) % ring
            else:
                table[at] = tag
                size += 1
            table[at + 1] = check << _OFFSET_BITS | offset
            last = offset
        else:
            self._size = size
            return True
        self._size = size
        if last >= 0:
            self.latest = max(self.latest, self._start + last)
        return False

    def newest(self, keys: Sequence[bytes | None], deltas: Sequence[int], base: int) -> list[int]:
        """The indexes of the records of one batch that no newer record replaces.

        Their offsets are `base` plus `deltas`. Records above `latest` are always included. At or
        below it, records without a key are left out.
        """
        table, slots = self._table, self._slots
        ring = 2 * slots
        relative, latest = base - self._start, self.latest - self._start
        kept = []
        for index, key in enumerate(keys):
            offset = relative + deltas[index]
            if offset > latest:
                kept.append(index)
                continue
            if key is None:
                continue
            tag = hash(key) or 1
            check = crc32(key) >> _CHECK_SHIFT
            at = tag % slots * 2
            while there := table[at]:
                if there == tag:
                    found = table[at + 1]
                    if found >> _OFFSET_BITS == check:
                        if offset >= found & _OFFSET_MASK:
                            kept.append(index)
                        break
                at = (at + 2 * (check % (slots - 2) + 1)) % ring
            else:
                kept.append(index)
        return kept


def _prime_below(n: int) -> int:
    """The largest prime at or below `n`. `n` must be at least 3."""
    n -= 1 - n % 2
    while any(n % divisor == 0 for divisor in range(3, int(n**0.5) + 1, 2)):
        n -= 2
    return n
