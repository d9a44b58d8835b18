"""A share partition's delivery state as ranges of offsets, and the merging of such ranges.

Where ranges overlap, the one with the higher delivery count wins, and then the one with the higher
state number. This is Kafka's rule. It makes a write harmless if it arrives twice or late.

A *worker* is a client that uses Barnabas's tagged fields for job queues (`wire/share_tags.py`).
"""

from collections.abc import Callable, Iterable
from heapq import heappop, heappush
from struct import Struct
from typing import Final, NamedTuple, Protocol, TypeVar

from barnabas.wire.private_tags import REDELIVERY_TIME, encode_tag, find_tag
from barnabas.wire.share_tags import ATTEMPTS, ERROR, find_numbers

AVAILABLE: Final = 0
ACQUIRED: Final = 1
"""A member is processing the records. This state is never stored."""
ACKNOWLEDGED: Final = 2
ARCHIVING: Final = 3
"""The records wait to be written to the dead-letter topic (KIP-1191)."""
ARCHIVED: Final = 4
FINISHED: Final = (ACKNOWLEDGED, ARCHIVED)

NO_OFFSET: Final = -1
STORED_ERROR_BYTES: Final = 256
_TIME: Final = Struct(">q")
_ATTEMPTS: Final = Struct(">HBB")


class StateRange(NamedTuple):
    """Consecutive offsets with the same state. The range includes `last`."""

    first: int
    last: int
    state: int
    deliveries: int
    due_ms: int = 0
    """The wall time before which available records are not redelivered; 0 for no delay."""
    excused: int = 0
    """How many deliveries are exempt from the delivery limit, as the record itself did not fail."""
    crashes: int = 0
    """How many excused deliveries in a row ended with the loss of the worker.

    Only losses of a worker that may also have been processing other records count here.
    """
    delay_bits: int = 0
    """The bit length of the delay in ms that a worker requested, including room for jitter.

    A leader that loads the range waits at most `2 ** delay_bits` ms, even if a wrong clock has put
    `due_ms` further ahead.
    """
    error: bytes = b""
    """The error to put into the dead-letter record, in the format of `share_tags.ERROR`."""


class StateBatch(Protocol):
    """The fields that the `StateBatch` classes of all requests and records have in common."""

    first_offset: int
    last_offset: int
    delivery_state: int
    delivery_count: int
    unknown_tags: bytes


B = TypeVar("B", bound=StateBatch)


def from_batches(batches: Iterable[StateBatch]) -> list[StateRange]:
    """Convert the state batches of a request or a record to ranges."""
    found = []
    for each in batches:
        plain = each.first_offset, each.last_offset, each.delivery_state, each.delivery_count
        if tags := each.unknown_tags:
            (due_ms,) = find_numbers(tags, REDELIVERY_TIME, _TIME) or (0,)
            excused, crashes, delay_bits = find_numbers(tags, ATTEMPTS, _ATTEMPTS) or (0, 0, 0)
            error = (find_tag(tags, ERROR) or b"")[:STORED_ERROR_BYTES]
            found.append(StateRange(*plain, due_ms, excused, crashes, delay_bits, error))
        else:
            found.append(StateRange(*plain))
    return found


def to_batches(ranges: Iterable[StateRange], make: Callable[[int, int, int, int], B]) -> list[B]:
    """Convert ranges to the state batches of a request or a record. `make` is its batch class."""
    batches = []
    for each in ranges:
        batch = make(each.first, each.last, each.state, each.deliveries)
        if each.due_ms:
            batch.unknown_tags = encode_tag(REDELIVERY_TIME, _TIME.pack(each.due_ms))
        if any(attempts := (each.excused, each.crashes, each.delay_bits)):
            batch.unknown_tags += encode_tag(ATTEMPTS, _ATTEMPTS.pack(*attempts))
        if each.error:
            batch.unknown_tags += encode_tag(ERROR, each.error)
        batches.append(batch)
    return batches


def merge(ranges: Iterable[StateRange], start: int) -> list[StateRange]:
    """Merge ranges into a sorted list without overlaps, dropping the offsets below `start`.

    Adjacent ranges with the same state are joined.
    """
    waiting = sorted((r for r in ranges if r.last >= max(start, r.first)), reverse=True)
    # A heap of the ranges that cover the offset `at`. The range that wins is on top.
    covering: list[tuple[int, int, int, StateRange]] = []
    merged: list[StateRange] = []
    at = start
    while waiting or covering:
        if not covering:
            at = max(at, waiting[-1].first)
        while waiting and waiting[-1].first <= at:
            each = waiting.pop()
            heappush(covering, (-each.deliveries, -each.state, -each.due_ms, each))
        winner = covering[0][3]
        last = min(winner.last, waiting[-1].first - 1) if waiting else winner.last
        found = StateRange(at, last, *winner[2:])
        if merged and merged[-1].last + 1 == at and merged[-1][2:] == found[2:]:
            merged[-1] = merged[-1]._replace(last=last)
        else:
            merged.append(found)
        at = last + 1
        while covering and covering[0][3].last < at:
            heappop(covering)
    return merged
