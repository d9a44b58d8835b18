"""The tuples that pass through the engine's loops. Always unpack them into names.

They are plain tuples with type aliases. A `NamedTuple` costs a Python call to create, and these are
created for every record.
"""

from typing import Any, Final, TypeAlias

from barnabas.records.record import Headers

Row: TypeAlias = tuple[
    int, Any, Any, int, Headers, Exception | None, bytes | None, bytes | None, int
]
"""An input record: offset, key, value, timestamp, headers, error, raw key, raw value, raw time.

A row with a negative timestamp is not processed. `error` is set if it could not be deserialized.
"""

Stored: TypeAlias = tuple[bytes, bytes | None]
"""The serialized key and value of a record that comes from a store instead of an input."""

Origin: TypeAlias = tuple[str | None, Row, Headers, Stored | None]
"""A saved copy of the task's current record: its topic, row, headers and `Stored` bytes.

A step that finishes a record later restores it with `Task.enter`.
"""

Entry: TypeAlias = tuple[Any, int]
"""A store's value and its timestamp."""

Change: TypeAlias = tuple[Any, Any, bool]
"""A table's update: the new value, the old value, and whether this is the row's latest version."""

OFFSET: Final = 0
"""The index of a row's offset."""
NO_ROW: Final[Row] = (-1, None, None, -1, (), None, None, None, -1)
NO_ENTRY: Final[Entry] = (None, -1)


def offset_of(row: Row) -> int:
    """The row's offset."""
    offset, _, _, _, _, _, _, _, _ = row
    return offset


def timestamp_of(row: Row) -> int:
    """The row's timestamp, after extraction."""
    _, _, _, timestamp, _, _, _, _, _ = row
    return timestamp


def value_of(entry: Entry | None) -> Any:
    """The entry's value, or None."""
    value, _ = entry or NO_ENTRY
    return value
