"""Rewrites a Parquet file's lists to the two-level layout that Java's Avro writer uses.

pyarrow writes only the three-level layout. If no element can be null, both layouts have the same
data pages, so only the footer has to change. The footer is a `FileMetaData` of parquet.thrift, in
Thrift's compact protocol. This module does no I/O.
"""

from collections.abc import Iterator
from io import BytesIO
from typing import Any, Final, TypeAlias

_Struct: TypeAlias = dict[int, tuple[int, Any]]
"""A decoded Thrift struct: the type and the value of each field, by field id.

The value of a list is a pair of the items' type and the items.
"""
_BYTE, _I32, _DOUBLE, _BINARY, _LIST, _STRUCT = 3, 5, 7, 8, 9, 12
_FIXED_SIZES: Final = {1: 0, 2: 0, _BYTE: 1, _DOUBLE: 8}
"""The size of each Thrift type that has a fixed one. Types 1 and 2 are true and false."""
_SCHEMA, _ROW_GROUPS = 2, 4
_COLUMNS, _COLUMN_METADATA, _PATH = 1, 3, 3
_REPETITION, _NAME, _CHILDREN, _CONVERTED_TYPE = 3, 4, 5, 6
_REQUIRED, _IS_LIST = (_I32, 0), (_I32, 3 << 1)  # values are kept zigzag-encoded


def with_two_level_lists(file: bytes) -> bytes:
    """Return the file with two-level lists.

    If any list can hold null, the file is returned unchanged. Confluent's sink writes three levels
    in that case too.
    """
    start = len(file) - 8 - int.from_bytes(file[-8:-4], "little")
    footer = _read(BytesIO(file[start:-8]), _STRUCT)
    nodes = _items(footer, _SCHEMA)
    lists = [at for at, node in enumerate(nodes) if node.get(_CONVERTED_TYPE) == _IS_LIST]
    if any(nodes[at + 2][_REPETITION] != _REQUIRED for at in lists):
        return file
    for at in reversed(lists):
        middle = nodes.pop(at + 1)
        nodes[at + 1] |= {_REPETITION: middle[_REPETITION], _NAME: (_BINARY, b"array")}
    paths = _paths(iter(nodes))
    for group in _items(footer, _ROW_GROUPS):
        for column, path in zip(_items(group, _COLUMNS), paths, strict=True):
            _items(column[_COLUMN_METADATA][1], _PATH)[:] = path[1:]
    data = _written(_STRUCT, footer)
    return b"".join((file[:start], data, len(data).to_bytes(4, "little"), file[-4:]))


def _items(struct: _Struct, field: int) -> list[Any]:
    items: list[Any] = struct[field][1][1]
    return items


def _paths(nodes: Iterator[_Struct]) -> list[list[bytes]]:
    """Consume the next node and its descendants, and return the path of names to each leaf."""
    node = next(nodes)
    count = node[_CHILDREN][1] >> 1 if _CHILDREN in node else 0
    below = [path for _ in range(count) for path in _paths(nodes)]
    return [[node[_NAME][1], *path] for path in below or [[]]]


def _read(data: BytesIO, kind: int) -> Any:
    if kind in _FIXED_SIZES:
        return data.read(_FIXED_SIZES[kind])
    if kind == _BINARY:
        return data.read(_read(data, _I32))
    head = data.read(1)[0]
    if kind == _LIST:
        count = head >> 4 if head >> 4 < 15 else _read(data, _I32)
        return head & 15, [_read(data, head & 15) for _ in range(count)]
    if kind != _STRUCT:
        return head if head < 128 else head & 127 | _read(data, kind) << 7
    fields, number = {}, 0
    while head:
        number = number + (head >> 4) if head >> 4 else _read(data, _I32) >> 1
        fields[number] = head & 15, _read(data, head & 15)
        head = data.read(1)[0]
    return fields


def _written(kind: int, value: Any) -> bytes:
    if kind in _FIXED_SIZES:
        return bytes(value)
    if kind == _BINARY:
        return _written(_I32, len(value)) + bytes(value)
    if kind == _LIST:
        inner, items = value
        head = bytes([min(len(items), 15) << 4 | inner])
        count = _written(_I32, len(items)) if len(items) >= 15 else b""
        return b"".join((head, count, *(_written(inner, each) for each in items)))
    if kind != _STRUCT:
        return (
            bytes([value])
            if value < 128
            else bytes([value & 127 | 128]) + _written(kind, value >> 7)
        )
    parts, last = [], 0
    for number, (inner, each) in value.items():
        step, last = number - last if number - last < 16 else 0, number
        parts += [bytes([step << 4 | inner]), b"" if step else _written(_I32, number << 1)]
        parts.append(_written(inner, each))
    return b"".join((*parts, b"\0"))
