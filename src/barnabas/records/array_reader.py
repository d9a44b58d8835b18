"""Reads the records of a batch into arrays of numpy, with no Python object for any of them.

Import this only where numpy is known to be there. It takes the same bytes as `record.decode_columns`,
and refuses the same. Where a record ends is known only from where it begins, so a loop hops from one
to the next; all that is in them is then read by calls of numpy for all records.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import accumulate, repeat
from struct import Struct
from typing import Final, NamedTuple

import numpy as np

from barnabas.records.array_builder import Bytes, Integers, Strings, copy_strings
from barnabas.records.record import MIN_RECORD_SIZE, CorruptRecord, Headers, decode_headers
from barnabas.wire.errors import ProtocolError
from barnabas.wire.primitives import Buffer, read_uvarint

_STEPS: Final = tuple(
    (1 + low // 2,) * 256 if low < 128 else (*range(low // 2 - 62, 8194, 64), *repeat(0, 128))
    for low in range(256)
)
"""By the first and the second byte of a record: how far the next one is; 0 when its length has more."""
_DIGITS: Final = np.array([b"%04d" % number for number in range(10_000)])
_SKIP_AND_TAKE: Final = np.dtype([("skip", "S4"), ("x", "S1"), ("take", "S4"), ("s", "S1")])
"""A string and what is in front of it, in a format of `struct`."""


class Field(NamedTuple):
    """Keys or values of records: where each begins in their bytes, and its length; -1 is null."""

    starts: Integers
    sizes: Integers
    nulls: bool
    """Whether any is null."""

    def part(self, start: int, end: int) -> Field:
        """Those from `start` to `end`."""
        return Field(self.starts[start:end], self.sizes[start:end], self.nulls)

    def strings(self, data: bytes) -> list[bytes | None]:
        """Each by itself."""
        starts, sizes, count = self.starts, self.sizes, len(self.sizes)
        if not count or (self.nulls and sizes.max() < 0):
            return [None] * count
        ends = starts + sizes
        if not self.nulls:
            with suppress(IndexError):  # more than four digits
                layout = np.frombuffer(bytearray(b"0000x0000s") * count, _SKIP_AND_TAKE)
                layout["skip"][1:] = _DIGITS.take(starts[1:] - ends[:-1])
                layout["take"] = _DIGITS.take(sizes)
                return list(Struct(layout.tobytes()).unpack_from(data, int(starts[0])))
        spans = zip(starts.tolist(), ends.tolist(), strict=True)
        return [data[start:end] if start <= end else None for start, end in spans]

    def joined(self, data: bytes) -> tuple[Bytes, Integers]:
        """All one behind the other, and where each begins, and the last one ends."""
        sizes = np.maximum(self.sizes, 0) if self.nulls else self.sizes
        places = np.zeros(len(sizes) + 1, np.int64)
        np.cumsum(sizes, out=places[1:])
        out = np.empty(int(places[-1]), np.uint8)
        copy_strings(Strings(np.frombuffer(data, np.uint8), self.starts, sizes), out, places[:-1])
        return out, places


class Arrays(NamedTuple):
    """The records of a batch, field by field; deltas are to the header's base offset and time."""

    data: bytes
    offset_deltas: Integers
    timestamp_deltas: Integers
    keys: Field
    values: Field
    headers: list[Headers] | None
    """None when no record has any."""

    def part(self, start: int, end: int) -> Arrays:
        """The records from `start` to `end`."""
        return Arrays(
            self.data,
            self.offset_deltas[start:end],
            self.timestamp_deltas[start:end],
            self.keys.part(start, end),
            self.values.part(start, end),
            None if self.headers is None else self.headers[start:end],
        )


def decode_arrays(data: bytes, count: int) -> Arrays:
    """Decode exactly `count` records (at least one) that fill `data` (inflated).

    Raises `CorruptRecord`.
    """
    return decode_together([data], [count])


def decode_together(payloads: Sequence[Buffer], counts: Sequence[int]) -> Arrays:
    """The same for several batches, which share what numpy's calls cost. Deltas stay those of each."""
    for payload, count in zip(payloads, counts, strict=True):
        if not 0 < count <= len(payload) // MIN_RECORD_SIZE:
            raise CorruptRecord(f"{count} records in {len(payload)} bytes")
    data = b"".join(payloads)
    try:
        bounds = _bounds(data, sum(counts))
        for index, end in zip(accumulate(counts), accumulate(map(len, payloads)), strict=True):
            if bounds[index] != end:
                raise CorruptRecord(f"the last record ends at {bounds[index]}, its batch at {end}")
        return _decode(data, bounds)
    except IndexError:
        raise CorruptRecord("records are cut off") from None
    except CorruptRecord:
        raise
    except ProtocolError as error:
        raise CorruptRecord(str(error)) from None


def _decode(data: bytes, bounds: Integers) -> Arrays:
    starts, ends = bounds[:-1], bounds[1:]
    raw = np.frombuffer(data, np.uint8)
    size, at = _varints(raw, starts, 32)
    time, at = _varints(raw, at + 1, 64)  # behind the attributes
    delta, at = _varints(raw, at, 32)
    keys, at = _field(raw, at)
    values, at = _field(raw, at)
    some = raw.take(at).nonzero()[0]
    headers = _headers(data, some, at, ends) if len(some) else None
    at += 1
    at[some] = ends[some]
    if np.count_nonzero(at != ends) or np.count_nonzero(size & 1):
        raise CorruptRecord("a record does not end where its length says")
    return Arrays(data, _signed(delta), _signed(time), keys, values, headers)


def _headers(data: bytes, some: Integers, starts: Integers, ends: Integers) -> list[Headers]:
    """Of all records, of which `some` have any. What several have is decoded once."""
    headers: list[Headers] = [()] * len(starts)
    known: dict[bytes, Headers] = {}
    spans = zip(some.tolist(), starts[some].tolist(), ends[some].tolist(), strict=True)
    for index, start, end in spans:
        text = data[start:end]
        found = known.get(text)
        if found is None:
            found, reached = decode_headers(data, start, end)
            if reached != end:
                raise CorruptRecord(f"record does not end where its length says, at {end}")
            known[text] = found
        headers[index] = found
    return headers


def _bounds(data: bytes, count: int) -> Integers:
    """Where each record begins, its length in front, and where the last one ends."""
    pos, steps = 0, _STEPS
    ends = [pos := pos + steps[data[pos]][data[pos + 1]] for _ in repeat(None, count)]
    if pos < len(data):  # a long record has held that up
        for index in range(ends.index(pos) + 1 if pos else 0, count):
            size, pos = read_uvarint(data, pos)
            ends[index] = pos = pos + (size >> 1)
    return np.frombuffer(Struct(f"8x{count}q").pack(*ends), np.int64)


def _field(raw: Bytes, at: Integers) -> tuple[Field, Integers]:
    """Strings with their lengths in front, and where what is behind them begins."""
    size, at = _varints(raw, at, 32)
    sizes, odd = size >> 1, size & 1
    if not np.count_nonzero(odd):
        return Field(at, sizes, False), at + sizes
    sizes |= -odd
    return Field(at, sizes, True), at + sizes + odd


def _varints(raw: Bytes, at: Integers, bits: int) -> tuple[Integers, Integers]:
    """The bits of the unsigned varint at each place, at most `bits`, and the place behind it."""
    found = raw.take(at).astype(np.int64)
    at = at + 1
    shift = 7
    while np.count_nonzero(more := found >> shift):  # the mark that a byte follows
        more &= 1
        byte = raw.take(at, mode="clip") * more  # who runs over the end is caught at the next field
        found += (byte - more) << shift
        at += more
        if shift + 7 > bits:
            if np.count_nonzero(byte >> (bits - shift)):
                raise CorruptRecord(f"varint of more than {bits} bits")
            break
        shift += 7
    return found, at


def _signed(raw: Integers) -> Integers:
    """Undo the zig-zag."""
    found: Integers = (raw.view(np.uint64) >> 1).view(np.int64) ^ -(raw & 1)
    return found
