"""Builds a record batch from columns: values, keys, headers as lists, without an object per record.

The bytes are those of `builder.build_batch`. What a record needs beside its content comes from
tables and is joined in one pass that runs in C, so that a record costs some 100 to 200 ns.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, pairwise, repeat
from struct import Struct
from typing import Final, TypeAlias

from barnabas.records.batch import (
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
from barnabas.records.builder import NULL_KEY_AND, SMALL, VARINTS, encode_varint
from barnabas.records.record import COMPILED, Headers
from barnabas.wire.primitives import Buffer

Runs: TypeAlias = Sequence[tuple[int, int]]
"""(index of the first record, timestamp in ms) of each run of records with one timestamp."""

_PRODUCER: Final = Struct(">qhi")
_PRODUCER_OFFSET: Final = 43

HEADER_ROOM: Final = bytes(HEADER_SIZE)
"""What a batch's header takes, in front of its records."""

_NULL: Final = b"\x01"
_NO_HEADERS: Final = b"\0"
_ONE_BYTE: Final = 64
"""Below this a zig-zag varint takes one byte."""
_FEW: Final = 8
"""Up to so many records a plain loop is done before the ways for many have begun."""
_BASE_TIME: Final = b"\0\0"
"""No attributes, and the timestamp of the batch."""

_NEXT: Final = tuple(_NO_HEADERS + length for length in VARINTS)
"""The end of a record without headers, and the length of the next one."""


def _framed(size: int) -> int:
    """Bytes of a field with its length in front."""
    return size + (1 if size < _ONE_BYTE else 2)


_FRAMED: Final = tuple(map(_framed, range(SMALL)))
_LONGEST: Final = SMALL - 64
"""The short way is for fields up to this size in sum: all lengths are in the tables."""


def encode_columns(
    values: list[bytes | None],
    keys: list[bytes | None] | None,
    headers: list[Headers] | None,
    runs: Runs,
    *,
    nulls: bool,
    first: int = 0,
) -> list[bytes]:
    """The records as they stand in a batch before compression, in pieces; offset deltas from `first`.

    `keys` and `headers`: None when no record has any. `runs` begins at index 0; its first timestamp
    is the base. `nulls`: whether a value is None, or a key among others.
    """
    base = runs[0][1]
    count = first + len(values)
    tails = None if headers is None else _tails(headers)
    parts: list[bytes] = []
    if count <= _FEW and len(runs) == 1:
        _any(parts, values, keys, tails, _BASE_TIME, first, 1)
        return parts
    starts = [start for start, _ in runs]
    for (start, timestamp), end in zip(runs, [*starts[1:], count], strict=True):
        time = b"\0" + encode_varint(timestamp - base)
        for low, high, width in _widths(max(start, first), end):
            at = slice(low - first, high - first)
            some = values[at]
            theirs = None if keys is None else keys[at]
            ends = None if tails is None else tails[at]
            if nulls or COMPILED:
                part = None
            elif ends is None:
                part = _plain(some, theirs, time, low, width)
            else:
                part = _with_headers(some, theirs, ends, time, low, width)
            if part is None:
                _any(parts, some, theirs, ends, time, low, width)
            else:
                parts.append(part)
    return parts


def _widths(start: int, end: int) -> Iterator[tuple[int, int, int]]:
    """The stretches of `start` to `end` whose offset deltas take equally many bytes."""
    width = 1
    while start < end:
        while start >= 1 << (7 * width - 1):
            width += 1
        stop = min(end, 1 << (7 * width - 1))
        yield start, stop, width
        start = stop


def _deltas(start: int, end: int) -> Sequence[bytes]:
    if end <= SMALL:
        return VARINTS[start:end]
    return [encode_varint(delta) for delta in range(start, end)]


def _tails(headers: Sequence[Headers]) -> list[bytes]:
    """The end of each record. What several have is encoded once."""
    known = {each: encode_headers(each) for each in set(headers)}
    return list(map(known.__getitem__, headers))


def _plain(
    values: Sequence[bytes | None],
    keys: Sequence[bytes | None] | None,
    time: bytes,
    start: int,
    width: int,
) -> bytes | None:
    """Records that have a value, no headers, and all or none a key. None: too long for this way."""
    sizes: list[int] = list(map(len, values))  # type: ignore[arg-type]
    deltas = _deltas(start, start + len(values))
    fixed = len(time) + width + 1  # and the count of headers
    if keys is None:
        if max(sizes) > _LONGEST:
            return None
        fixed += 1
        if len(set(sizes)) == 1:
            size = sizes[0]
            head = _NEXT[_FRAMED[size] + fixed] + time
            fields: tuple[object, ...] = (repeat(head), deltas, repeat(NULL_KEY_AND[size]), values)
        else:
            heads = [_NEXT[_FRAMED[size] + fixed] for size in sizes]
            tails = [NULL_KEY_AND[size] for size in sizes]
            fields = (heads, repeat(time), deltas, tails, values)
    else:
        key_sizes: list[int] = list(map(len, keys))  # type: ignore[arg-type]
        if max(sizes) + max(key_sizes) > _LONGEST:
            return None
        heads = [
            _NEXT[_FRAMED[key] + _FRAMED[size] + fixed]
            for key, size in zip(key_sizes, sizes, strict=True)
        ]
        key_heads = [VARINTS[size] for size in key_sizes]
        value_heads = [VARINTS[size] for size in sizes]
        fields = (heads, repeat(time), deltas, key_heads, keys, value_heads, values)
    joined = b"".join(chain.from_iterable(zip(*fields)))  # noqa: B905 (repeat never ends)
    return joined[1:] + _NO_HEADERS


def _with_headers(
    values: Sequence[bytes | None],
    keys: Sequence[bytes | None] | None,
    tails: Sequence[bytes],
    time: bytes,
    start: int,
    width: int,
) -> bytes | None:
    """Like `_plain`, where some records have headers."""
    sizes: list[int] = list(map(len, values))  # type: ignore[arg-type]
    ends = list(map(len, tails))
    most = max(sizes) + max(ends)
    fixed = len(time) + width
    between: tuple[Iterable[object], ...]
    if keys is None:
        if most > _LONGEST:
            return None
        fixed += 1
        heads = [
            VARINTS[_FRAMED[size] + end + fixed] for size, end in zip(sizes, ends, strict=True)
        ]
        between = ([NULL_KEY_AND[size] for size in sizes],)
    else:
        key_sizes: list[int] = list(map(len, keys))  # type: ignore[arg-type]
        if most + max(key_sizes) > _LONGEST:
            return None
        heads = [
            VARINTS[_FRAMED[key] + _FRAMED[size] + end + fixed]
            for key, size, end in zip(key_sizes, sizes, ends, strict=True)
        ]
        between = ([VARINTS[size] for size in key_sizes], keys, [VARINTS[size] for size in sizes])
    deltas = _deltas(start, start + len(values))
    fields = zip(heads, repeat(time), deltas, *between, values, tails)
    return b"".join(chain.from_iterable(fields))


def _any(
    parts: list[bytes],
    values: list[bytes | None],
    keys: list[bytes | None] | None,
    tails: list[bytes] | None,
    time: bytes,
    start: int,
    width: int,
) -> None:
    """Whatever records: nulls, and long ones. As machine code it is the fastest way for all."""
    fixed = len(time) + width
    for index, value in enumerate(values):
        key = None if keys is None else keys[index]
        tail = _NO_HEADERS if tails is None else tails[index]
        key_head = _NULL if key is None else encode_varint(len(key))
        head = _NULL if value is None else encode_varint(len(value))
        size = fixed + len(key_head) + len(head) + len(tail)
        if key is not None:
            size += len(key)
        if value is not None:
            size += len(value)
        parts.append(encode_varint(size))
        parts.append(time)
        parts.append(encode_varint(start + index))
        parts.append(key_head)
        if key is not None:
            parts.append(key)
        parts.append(head)
        if value is not None:
            parts.append(value)
        parts.append(tail)


def interleaved(
    around: bytes, start: int, places: list[int], values: Sequence[Buffer], end: int
) -> list[Buffer]:
    """What stands in `around` from `start` to `end`, with each value at its place."""
    parts: list[Buffer] = [b""] * (2 * len(places) + 1)
    parts[::2] = [around[low:high] for low, high in pairwise([start, *places, end])]
    parts[1::2] = values
    return parts


def encode_headers(headers: Headers) -> bytes:
    """The end of a record: its headers and their count."""
    parts = [encode_varint(len(headers))]
    for name, content in headers:
        raw = name.encode()
        parts += (encode_varint(len(raw)), raw)
        parts += (_NULL,) if content is None else (encode_varint(len(content)), content)
    return b"".join(parts)


def assemble_batch(
    pieces: Sequence[Buffer],
    count: int,
    runs: Runs,
    *,
    codec: int = 0,
    producer_id: int = NO_PRODUCER_ID,
    producer_epoch: int = NO_PRODUCER_EPOCH,
    base_sequence: int = NO_SEQUENCE,
    transactional: bool = False,
    latest: int = NO_TIMESTAMP,
) -> bytearray:
    """A batch of `count` records: `HEADER_ROOM` and what `encode_columns` made of them, in pieces. A single
    bytearray becomes the batch itself.

    `codec`: by which the records have been compressed. `latest`: the highest timestamp of records that
    are not in `runs`, ms.
    """
    out = pieces[0] if len(pieces) == 1 else None
    if not isinstance(out, bytearray):
        out = bytearray().join(pieces)
    size = len(out)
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
    write_crc(out, 0, size)
    return out


def restamp_batch(
    batch: bytes | bytearray, producer_id: int, producer_epoch: int, base_sequence: int
) -> bytearray:
    """A copy of an assembled batch under another producer id, epoch and sequence."""
    out = bytearray(batch)
    _PRODUCER.pack_into(out, _PRODUCER_OFFSET, producer_id, producer_epoch, base_sequence)
    write_crc(out, 0, len(out))
    return out
