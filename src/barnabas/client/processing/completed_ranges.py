"""Encodes the finished offsets above a committed offset as the metadata of that commit.

A commit says that all records below its offset are finished. With concurrent processing, some later
records are finished too. The commit's metadata lists them, so that they are not repeated after a
crash. Other clients ignore the metadata.

The shorter of two encodings is used. Both start at the committed offset:

```
barnabas1r:BASE64   lengths of runs (unfinished, finished, unfinished, ...), as varints
barnabas1b:BASE64   one bit per offset, the lowest first; 1 means finished
```
"""

from base64 import b64decode, b64encode
from binascii import Error as Base64Error
from collections.abc import Iterable
from itertools import pairwise
from typing import NamedTuple

MAX_CHARS = 4096
"""The longest metadata that is written. It is Kafka's default `offset.metadata.max.bytes`."""
RUNS = "barnabas1r:"
BITS = "barnabas1b:"
_MOST_BYTES = (MAX_CHARS - len(RUNS)) // 4 * 3
BITS_SPAN = 24_000
"""A span of this many offsets always fits in the bit encoding."""
RUNS_FIT = 300
"""This many pairs of runs always fit, because a length below 2^35 takes at most five bytes."""
_MOST_MISSING = 1 << 20
"""The most unfinished offsets that are decoded. Metadata that lists more is taken as damaged."""


class CompletedRanges(NamedTuple):
    """The finished offsets above a position: all below `frontier` except those in `missing`."""

    frontier: int
    missing: tuple[int, ...]
    """The unfinished offsets below `frontier`, sorted."""


NOTHING = CompletedRanges(0, ())


def encode(position: int, missing: Iterable[int], frontier: int) -> str:
    """Return the metadata for a commit of `position`, or "" if no later offset is finished.

    `missing` has the unfinished offsets below `frontier`, sorted and starting with `position`. If
    the result would be too long, the highest offsets are left out, and a crash would repeat their
    records.
    """
    holes = _holes(missing, frontier)
    if holes and holes[-1][1] == frontier:  # no offset after the last missing run is finished
        frontier = holes.pop()[0]
    if not holes:
        return ""
    runs = bytearray()
    whole = True
    for (start, end), (following, _) in pairwise([*holes, (frontier, frontier)]):
        pair = _varint(end - start) + _varint(following - end)
        if len(runs) + len(pair) > _MOST_BYTES:
            whole = False
            break
        runs += pair
    span = frontier - position
    if span <= BITS_SPAN and (not whole or (span + 7) // 8 < len(runs)):
        return BITS + b64encode(_bits(position, holes, span)).decode()
    return RUNS + b64encode(runs).decode()


def _holes(missing: Iterable[int], frontier: int) -> list[tuple[int, int]]:
    """Group the missing offsets below `frontier` into runs, as (start, exclusive end)."""
    found: list[tuple[int, int]] = []
    start = end = -1
    for offset in missing:
        if offset >= frontier:
            break
        if offset != end:
            if end >= 0:
                found.append((start, end))
            start = offset
        end = offset + 1
    if end >= 0:
        found.append((start, end))
    return found


def _bits(position: int, holes: Iterable[tuple[int, int]], span: int) -> bytes:
    done = (1 << span) - 1
    for start, end in holes:
        done &= ~(((1 << (end - start)) - 1) << (start - position))
    return done.to_bytes((span + 7) // 8, "little")


def _varint(number: int) -> bytes:
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)


def decode(position: int, metadata: str) -> CompletedRanges:
    """Decode the finished offsets in a commit's metadata.

    Returns `NOTHING` if the metadata is damaged, or was written by another kind of client.
    """
    prefix, text = metadata[: len(RUNS)], metadata[len(RUNS) :]
    if prefix not in (RUNS, BITS):
        return NOTHING
    try:
        data = b64decode(text, validate=True)
        return _from_runs(position, data) if prefix == RUNS else _from_bits(position, data)
    except Base64Error, ValueError:
        return NOTHING


def _from_runs(position: int, data: bytes) -> CompletedRanges:
    missing: list[int] = []
    at, run, shift, is_done = position, 0, 0, False
    for byte in data:
        run |= (byte & 0x7F) << shift
        shift += 7
        if byte & 0x80:
            continue
        if not is_done:
            if run > _MOST_MISSING - len(missing):
                raise ValueError("more than is ever written")
            missing += range(at, at + run)
        at += run
        run, shift, is_done = 0, 0, not is_done
    if shift or is_done:
        raise ValueError("cut short")
    return CompletedRanges(at, tuple(missing))


def _from_bits(position: int, data: bytes) -> CompletedRanges:
    done = int.from_bytes(data, "little")
    span = done.bit_length()
    text = f"{done:b}"[::-1]
    return CompletedRanges(
        position + span, tuple(position + at for at in range(span) if text[at] == "0")
    )
