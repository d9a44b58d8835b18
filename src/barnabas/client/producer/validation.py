"""Checks and normalises the arguments of `send`: topic, partition, timestamp and columns."""

from collections.abc import Iterable, Mapping, Sequence
from itertools import compress, count, repeat
from operator import is_
from typing import Any, Final, NamedTuple, TypeAlias

from barnabas.records.kernels.arguments import as_bytes, as_headers, header_pairs
from barnabas.records.record import Headers

GivenHeaders: TypeAlias = Iterable[tuple[str, bytes | None]] | Mapping[str, bytes | None]
"""The forms in which a caller may pass headers."""

MAX_TOPIC: Final = 249
"""Kafka's limit for the length of a topic name, in bytes."""


def check_topic(topic: object) -> None:
    """Raise `TypeError` if `topic` is not a string, and `ValueError` if it is too long."""
    if not isinstance(topic, str):
        raise TypeError(f"topic: expected a str, not {type(topic).__name__}")
    if len(topic.encode()) > MAX_TOPIC:
        raise ValueError(f"topic: a name of more than {MAX_TOPIC} bytes")


def not_bytes(part: str, kind: type) -> TypeError:
    """Build the error for a key or value, or a column of them, that is not bytes."""
    setting = f"{part.removesuffix('s')}_serializer"
    advice = f"call .encode(), or give the producer {setting}=String()"
    if not issubclass(kind, str):
        advice = f"give the producer a {setting}, such as Json()"
    return TypeError(
        f"{part}: expected bytes or None, not {kind.__name__}; {advice} from barnabas.serialization"
    )


def as_content(part: str, given: object) -> bytes | None:
    """Return a key or value as bytes, copying a mutable buffer. Raises `TypeError`.

    `part` is "key" or "value", for the error message.
    """
    try:
        return as_bytes(part, given)
    except TypeError:
        raise not_bytes(part, type(given)) from None


def as_partition(partition: object) -> int:
    """Return a partition number as an `int`, also from a numpy integer. Raises `TypeError`."""
    if not hasattr(partition, "__index__"):
        raise TypeError(f"partition: expected a number of type int, not {type(partition).__name__}")
    number: int = partition.__index__()
    return number


def as_time(timestamp_ms: object) -> int:
    """Validate a timestamp in ms, which may be a numpy integer. Raises `TypeError`, `ValueError`."""
    if not isinstance(timestamp_ms, int):
        if isinstance(timestamp_ms, float):  # a float is probably in seconds
            raise TypeError(
                "timestamp: expected a whole number of ms, such as int(time.time() * 1000)"
            )
        if not hasattr(timestamp_ms, "__index__"):
            raise TypeError(
                f"timestamp: expected a number of type int, not {type(timestamp_ms).__name__}"
            )
        timestamp_ms = int(timestamp_ms.__index__())
    if not 0 <= timestamp_ms < 1 << 63:
        raise ValueError(f"timestamp: {timestamp_ms} ms is not a valid timestamp")
    return timestamp_ms


def as_list(name: str, column: Iterable[Any], items: str = "bytes") -> list[Any]:
    """Copy a column into a list.

    Raises `TypeError` for an iterable that is not a column, such as a string, a mapping or a table.
    """
    if type(column) is not list and (
        isinstance(column, bytes | bytearray | memoryview | str | Mapping)
        or any(hasattr(type(column), each) for each in ("_fields", "model_fields", "columns"))
    ):
        raise TypeError(f"{name}: expected a list of {items}, not {type(column).__name__}")
    return list(column)


class HeaderColumn(NamedTuple):
    """The headers of a column of records, stored sparsely.

    `different` has each distinct set of headers once. `places` lists the indexes of the records
    that have headers, in order. `which` gives, for each of those records, the index of its headers
    in `different`.
    """

    records: int
    places: list[int]
    which: list[int]
    different: list[Headers]

    def whole(self) -> list[Headers]:
        """The headers of every record, as a list."""
        found: list[Headers] = [()] * self.records
        for place, number in zip(self.places, self.which, strict=True):
            found[place] = self.different[number]
        return found


def header_column(headers: Sequence[Any]) -> HeaderColumn:
    """Validate the headers of each record, and store them sparsely. Raises as `as_headers` does."""
    rows = headers if isinstance(headers, list | tuple) else list(headers)
    places = list(compress(count(), rows))
    some = list(filter(None, rows))
    numbered = _numbered(some)
    if numbered is None:  # some headers are unhashable, such as a dict or a list
        some = [tuple(header_pairs(each)) for each in some]
        numbered = _numbered(some) or (list(range(len(some))), some)
    which, different = numbered
    return HeaderColumn(len(rows), places, which, [as_headers(each) for each in different])


def checked_headers(headers: Sequence[Any]) -> list[Headers]:
    """Like `header_column`, but as a list with an entry for each record."""
    return header_column(headers).whole()


def _numbered(rows: list[Any]) -> tuple[list[int], list[Any]] | None:
    """Number the distinct rows. Returns each row's number and the distinct rows.

    Returns None if a row is unhashable.
    """
    numbers: dict[Any, int] = {}
    try:
        # If all rows are the same object, this test is much faster than hashing each of them.
        if rows and all(map(is_, rows, repeat(rows[0]))):
            hash(rows[0])
            return [0] * len(rows), rows[:1]
        return [numbers.setdefault(each, len(numbers)) for each in rows], list(numbers)
    except TypeError, ValueError:  # hashing a writable memoryview raises ValueError
        return None
