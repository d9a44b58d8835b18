"""Reads the records of a batch into arrays of numpy, with no Python object for any of them.

Import this only where numpy is known to be there. It takes the same bytes as `record.decode_columns`,
and refuses the same. Where a record ends is known only from where it begins, so a loop hops from one
to the next; all that is in them is then read by calls of numpy for all records.
"""

from __future__ import annotations

from array import array
from itertools import repeat
from struct import Struct
from struct import error as StructError
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from barnabas.records.array_builder import Bytes, Integers, Strings, copy_strings, windows
from barnabas.records.record import MIN_RECORD_SIZE, CorruptRecord, Headers, decode_headers
from barnabas.wire.errors import ProtocolError
from barnabas.wire.primitives import read_uvarint

_Pairs = NDArray[np.uint16]


_ALL: Final = np.arange(1 << 16, dtype=np.uint16)
_WIDTHS: Final = np.where(_ALL & 0x8080 == 0x8080, 0, 1 + (_ALL >> 7 & 1)).astype(np.uint8)
"""By the first two bytes of a varint: how many it has; 0 for more than these."""
_NUMBERS: Final = _ALL & 0x7F | (_ALL >> 1 & 0x3F80) * (_ALL >> 7 & 1)
"""And what they say."""
_STEPS: Final = array("H", np.where(_WIDTHS, (_NUMBERS >> 1) + _WIDTHS, 0).tolist())
"""By the first two bytes of a record: how far the next one is; 0 when its length has more."""
_PAIR: Final = Struct("<H")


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
        width = int(self.sizes[0]) if len(self.sizes) else 0
        if width > 0 and (self.sizes == width).all():
            same: list[bytes | None] = windows(np.frombuffer(data, np.uint8), f"V{width}", width)[
                self.starts
            ].tolist()
            return same
        starts, ends = self.starts.tolist(), (self.starts + self.sizes).tolist()
        if self.nulls:
            spans = zip(starts, ends, strict=True)
            return [data[start:end] if start <= end else None for start, end in spans]
        return [data[start:end] for start, end in zip(starts, ends, strict=True)]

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
    if not 0 < count <= len(data) // MIN_RECORD_SIZE:
        raise CorruptRecord(f"{count} records in {len(data)} bytes")
    try:
        return _decode(data, count)
    except (IndexError, StructError):
        raise CorruptRecord("records are cut off") from None
    except CorruptRecord:
        raise
    except ProtocolError as error:
        raise CorruptRecord(str(error)) from None


def _decode(data: bytes, count: int) -> Arrays:
    starts, end = _starts(data, count)
    if end != len(data):
        raise CorruptRecord(f"{len(data) - end} bytes behind the last record")
    raw = np.frombuffer(data, np.uint8)
    pairs: _Pairs = windows(raw, "<u2", 2)
    size, at = _varints(raw, pairs, starts, 32)
    ends = np.append(starts[1:], end)
    time, at = _varints(raw, pairs, at + 1, 64)  # behind the attributes
    delta, at = _varints(raw, pairs, at, 32)
    keys, at = _field(raw, pairs, at)
    values, at = _field(raw, pairs, at)
    headers: list[Headers] | None = None
    some = np.flatnonzero(raw[at])
    at += 1
    if len(some):
        headers = [()] * count
        known: dict[bytes, Headers] = {}
        for index, begin, stop in zip(
            some.tolist(), (at[some] - 1).tolist(), ends[some].tolist(), strict=True
        ):
            text = data[begin:stop]
            found = known.get(text)
            if found is None:
                found, reached = decode_headers(data, begin, stop)
                if reached != stop:
                    raise CorruptRecord(f"record does not end where its length says, at {stop}")
                known[text] = found
            headers[index] = found
        at[some] = ends[some]
    if (at != ends).any() or (size & 1).any():
        raise CorruptRecord("a record does not end where its length says")
    return Arrays(data, _signed(delta), _signed(time), keys, values, headers)


def _starts(data: bytes, count: int) -> tuple[Integers, int]:
    """Where each record begins, its length in front, and where the last one ends."""
    found: list[int] = []
    append, pair_at, steps = found.append, _PAIR.unpack_from, _STEPS
    pos = 0
    for _ in repeat(None, count):
        append(pos)
        step = steps[pair_at(data, pos)[0]]
        if step:
            pos += step
        else:
            size, pos = read_uvarint(data, pos)
            pos += size >> 1
    return np.fromiter(found, np.int64, count), pos


def _field(raw: Bytes, pairs: _Pairs, at: Integers) -> tuple[Field, Integers]:
    """Strings with their lengths in front, and where what is behind them begins."""
    size, at = _varints(raw, pairs, at, 32)
    sizes = size.view(np.int64) >> 1
    odd = (size & 1).view(np.int64)
    if not np.count_nonzero(odd):
        return Field(at, sizes, False), at + sizes
    return Field(at, np.where(odd, -1, sizes), True), at + np.where(odd, 0, sizes)


def _varints(
    raw: Bytes, pairs: _Pairs, at: Integers, bits: int
) -> tuple[NDArray[np.uint64], Integers]:
    """The unsigned varint at each place, of at most `bits`, and the place behind it."""
    pair = pairs[at]
    found, widths = _NUMBERS.take(pair).astype(np.uint64), _WIDTHS.take(pair)
    at = at + widths
    if np.count_nonzero(widths) == len(widths):
        return found, at
    more = np.flatnonzero(widths == 0)
    at[more] += 2
    shift = 14
    while len(more):
        place = at[more]
        byte = raw[place]
        if shift + 8 > bits and (byte >> (bits - shift)).any():
            raise CorruptRecord(f"varint of more than {bits} bits")
        found[more] |= (byte & 0x7F).astype(np.uint64) << np.uint64(shift)
        at[more] = place + 1
        more = more[byte > 127]
        shift += 7
    return found, at


def _signed(raw: NDArray[np.uint64]) -> Integers:
    """Undo the zig-zag."""
    found: Integers = (raw >> np.uint64(1)).view(np.int64) ^ -(raw & np.uint64(1)).view(np.int64)
    return found
