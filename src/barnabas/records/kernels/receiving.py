"""Decodes only the fields of a batch that a consumer uses, and creates no objects for the rest.

The data must have passed `check_records`. The base timestamp, `base`, plus each timestamp delta
must fit in 64 bits.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, final

from barnabas.records.kernels.decoding import Cursor, Headers

if TYPE_CHECKING:
    from mypy_extensions import i64


def strings_of(data: bytes, count: int, keys: bool) -> list[bytes | None]:
    """The value of each record, or its key if `keys` is set."""
    cursor = Cursor(data, count)
    found: list[bytes | None] = []
    for _ in range(cursor.count):
        cursor.advance()
        if keys:
            found.append(cursor.key())
        else:
            cursor.read_rest()
            found.append(cursor.value())
    return found


def headers_of(data: bytes, count: int) -> list[Headers]:
    """The headers of each record."""
    cursor = Cursor(data, count)
    none: Headers = ()
    found = [none] * count
    for index in range(cursor.count):
        cursor.advance()
        cursor.read_rest()
        if cursor.header_count:
            found[index] = cursor.headers()
    return found


def timestamps_of(data: bytes, count: int, base: int) -> list[int]:
    """The timestamp of each record. Consecutive equal timestamps share one object."""
    cursor = Cursor(data, count)
    found: list[Any] = []
    delta: i64 = 0
    timestamp: object = base
    for _ in range(cursor.count):
        cursor.advance()
        if cursor.timestamp_delta != delta:
            delta = cursor.timestamp_delta
            timestamp = base + int(delta)
        found.append(timestamp)
    return found


@final
class Events:
    """An iterator that decodes a batch's records one at a time.

    The argument `kind` is the tuple type of the results. Its fields are topic, partition, offset,
    timestamp, key, value and headers.
    """

    def __init__(
        self, data: bytes, count: int, kind: Any, name: tuple[Any, Any], offset: int, base: int
    ) -> None:
        self._cursor = Cursor(data, count)
        self._left: i64 = count
        self._new: Any = tuple.__new__
        self._kind = kind
        self._topic: object = name[0]
        self._partition: object = name[1]
        self._offset = offset
        self._base = base
        self._delta: i64 = 0
        self._timestamp: object = base
        self._no_headers: Headers = ()

    def __reduce__(self) -> tuple[Any, ...]:
        """Copy or pickle this as an iterator over the remaining events. Compiled classes need this."""
        data, count, name = self._cursor.data, self._cursor.count, (self._topic, self._partition)
        events = list(Events(data, count, self._kind, name, self._offset, self._base))
        return iter, (events[count - self._left :],)

    def __iter__(self) -> Events:
        return self

    def __next__(self) -> Any:
        if not self._left:
            raise StopIteration
        self._left -= 1
        cursor, new = self._cursor, self._new
        cursor.advance()
        cursor.read_rest()
        if cursor.timestamp_delta != self._delta:
            self._delta = cursor.timestamp_delta
            self._timestamp = self._base + int(self._delta)
        fields = (
            self._topic,
            self._partition,
            self._offset + int(cursor.offset_delta),
            self._timestamp,
            cursor.key(),
            cursor.value(),
            cursor.headers() if cursor.header_count else self._no_headers,
        )
        return new(self._kind, fields)
