"""Debezium's logical types, and `Kind`, which converts a column's cells to them. Pure.

A cell is one value of a row before conversion, as it comes from the database's log or from a query.
"""

from collections.abc import Callable
from typing import Any, Final, NamedTuple, TypeAlias

from barnabas.connect.schema import Schema

UNCHANGED: Final[Any] = object()
"""The cell for a large (TOASTed) value that an update did not change. PostgreSQL leaves such values
out of its log.
"""
Cells: TypeAlias = list[Any]
"""A row before conversion. The cells are text in PostgreSQL, and decoded values in MySQL. None is
NULL.
"""
_SRID: Final = Schema.INT32.as_optional()
_DOUBLE: Final = Schema.FLOAT64


class Kind(NamedTuple):
    """How one column type is sent: its schema, and the function that converts a cell.

    `parse` raises `ValueError` for a cell that the schema can't hold.
    """

    schema: Schema
    parse: Callable[[Any], Any]
    empty: Any = None
    """The value that Debezium sends for a NOT NULL column that the log lacks, as in a delete."""
    unavailable: Any = None
    """The placeholder for an `UNCHANGED` cell. If None, it is derived from the schema."""


def named(kind: str, name: str) -> Schema:
    """Return the schema of the logical type `io.debezium.<name>`, with the base type `kind`."""
    return Schema(kind, name=f"io.debezium.{name}", version=1)


def java_hash_order(names: list[str]) -> list[str]:
    """Sort names into the order in which Java's HashMap would iterate over them."""
    size = 16
    while len(names) > size * 0.75:
        size *= 2

    def bucket(name: str) -> int:
        code = 0
        for unit in memoryview(name.encode("utf-16"))[2:].cast("H"):
            code = (code * 31 + unit) & 0xFFFFFFFF
        return (code ^ code >> 16) % size

    return sorted(names, key=bucket)


def data_struct(name: str, doc: str, fields: dict[str, Schema], **options: Any) -> Schema:
    """Return the schema of one of Debezium's structs for geometries and vectors."""
    return Schema.struct(
        fields, name=f"io.debezium.data.{name}", doc=doc, **{"version": 1, **options}
    )


POINT: Final = data_struct(
    "geometry.Point",
    "Geometry (POINT)",
    {"x": _DOUBLE, "y": _DOUBLE, "wkb": Schema.BYTES.as_optional(), "srid": _SRID},
)
SHAPE: Final = {"wkb": Schema.BYTES, "srid": _SRID}
_EXTENSIONS: Final = {"extensions": Schema.map(Schema.STRING, Schema.STRING, optional=True)}
GEOMETRY: Final = data_struct(
    "geometry.Geometry", "Geometry", SHAPE | _EXTENSIONS, version=2, optional=True
)
