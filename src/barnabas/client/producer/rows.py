"""The records of one `send_many` as columns: validated, measured and split into chunks."""

from collections.abc import Iterable, Iterator, Sequence
from operator import index
from typing import Any, Final, NamedTuple

from barnabas.client.errors import RecordTooLarge
from barnabas.client.producer.validation import (
    HeaderColumn,
    as_list,
    as_time,
    header_column,
    not_bytes,
)
from barnabas.records.kernels.sending import RowLists
from barnabas.records.record import Headers

CHUNK_RECORDS: Final = 4_096
CHUNK_BYTES: Final = 1 << 20


class Chunk(NamedTuple):
    """The records of `lists` from `start` to `end`."""

    lists: RowLists
    start: int
    end: int


class Rows:
    """The records of one call, as parallel lists whose keys and values are bytes or None."""

    def __init__(self, lists: RowLists) -> None:
        """Measure the records. Raises `TypeError` if a key or a value is not bytes-like or None."""
        self.lists = lists
        self.largest: int = lists.largest()
        """An upper bound of the encoded size of the largest record."""
        if self.largest < 0:
            lists.values = _as_strings("values", lists.values)
            lists.keys = None if lists.keys is None else _as_strings("keys", lists.keys)
            self.largest = lists.largest()

    def chunks(self, memory: int) -> Iterator[Chunk]:
        """Yield the records in order, in chunks of at most `CHUNK_RECORDS` records.

        A chunk has about `CHUNK_BYTES` bytes at most, or less if `memory` is small.
        """
        start, count = 0, len(self.lists.values)
        capacity = max(min(CHUNK_BYTES, memory // 8), 1 << 16)
        while start < count:
            end: int = self.lists.fitting(start, min(count, start + CHUNK_RECORDS), capacity)
            yield Chunk(self.lists, start, end)
            start = end


def checked(
    values: Sequence[bytes | None],
    keys: Sequence[bytes | None] | None,
    timestamps: Sequence[int] | int,
    headers: Sequence[Headers] | None,
    max_request_size: int,
) -> Rows:
    """Validate and copy the lists of `send_many`. The caller may change them while the call waits.

    Raises `TypeError`, `ValueError` or `RecordTooLarge`.
    """
    strings = as_list("values", values)
    names = None if keys is None else as_list("keys", keys)
    tails = None if headers is None else header_column(headers)
    times = as_times(timestamps)
    stamps = times if isinstance(times, int) else list(times)
    check_lengths(len(strings), None if names is None else len(names), stamps, tails)
    rows = Rows(RowLists(strings, names, stamps, None if tails is None else tails.whole()))
    check_size(rows.largest, max_request_size)
    return rows


def as_times(timestamps: object) -> Sequence[int] | int:
    """Validate one timestamp, or a column of timestamps. Raises `TypeError` or `ValueError`."""
    if not isinstance(timestamps, Iterable):
        return as_time(timestamps)
    try:
        stamps = (
            timestamps
            if isinstance(timestamps, memoryview) and timestamps.format in "lq"
            else list(map(index, timestamps))
        )
    except TypeError:
        raise TypeError("timestamps: expected whole numbers") from None
    if stamps:
        as_time(min(stamps))
        as_time(max(stamps))
    return stamps


def check_lengths(
    values: int, keys: int | None, timestamps: Sequence[int] | int, headers: HeaderColumn | None
) -> None:
    """Raises `ValueError` unless each column has as many elements as there are values."""
    counts = {
        "keys": keys,
        "headers": None if headers is None else headers.records,
        "timestamps": None if isinstance(timestamps, int) else len(timestamps),
    }
    for name, count in counts.items():
        if count not in (None, values):
            raise ValueError(f"{values} values and {count} {name}")


def check_size(largest: int, max_request_size: int) -> None:
    """Raise `RecordTooLarge` if the largest record exceeds `max.request.size`."""
    if largest > max_request_size:
        raise RecordTooLarge(
            f"a record of {largest} bytes exceeds max.request.size ({max_request_size})"
        )


def _as_strings(name: str, column: list[Any]) -> list[Any]:
    """Return the column with every element as `bytes` or None. Raises `TypeError`.

    Other buffers are copied, because they may change before they are sent.
    """
    kinds = set(map(type, column))
    if kinds <= {bytes, type(None)}:
        return column
    for kind in kinds - {bytes, type(None)}:
        if not issubclass(kind, bytes | bytearray | memoryview):
            raise not_bytes(name, kind)
    return [None if each is None else bytes(each) for each in column]
