"""Checks rows against the columns that dlt has created, before dlt can silently coerce a value.

dlt flattens objects into columns, and puts lists into separate nested tables. This module finds
each value's column by the same rules.

dlt also gives `userId` and `user_id` the same column name. Each column is therefore owned by the
first field that maps to it, and other fields are refused. The owners are recorded in dlt's schema,
which dlt stores with the data.
"""

from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any, Final

from barnabas.connect.connectors.exact import types
from barnabas.connect.connectors.exact.adjustments import Adjustments
from barnabas.connect.connectors.exact.types import Type
from barnabas.connect.connectors.exact.values import MISFITS, converter
from barnabas.connect.errors import DataError, MismatchError
from barnabas.connect.schema import Schema
from barnabas.connect.temporal import DAY_US, Date, Time, Timestamp
from barnabas.wire.logical_types import VARIABLE_DECIMAL

_FIRST_MARK, _LAST_MARK = "\uf026", "\uf02f"
"""The range of private-use characters that dlt puts at the start of a string to mark a type."""
_OWNERS: Final = "x-barnabas-fields"
"""The name of the table hint that records which field owns each column and nested table.

It is set on top-level tables.
"""
_DECIMAL: Final = Type("decimal", precision=38, scale=9)
_TYPES: Final = {
    "bool": types.BOOLEAN,
    "bigint": types.INT64,
    "double": Type("float64"),
    "decimal": _DECIMAL,
    "text": types.TEXT,
    "binary": types.BYTES,
    "date": types.dates(),
    "time": Type("time", 0, DAY_US - 1),
    "timestamp": types.timestamps(zoned=True),
}
_NAMES: Final = {kind.kind: name for name, kind in _TYPES.items()} | {"float32": "double"}


class DltColumns:
    """Tracks the column types of one dlt schema, including the columns that accepted rows will add."""

    def __init__(self, schema: Any, adjustments: Adjustments, reserved: Sequence[str] = ()) -> None:
        """`reserved` lists column names that no field of a record may use."""
        self._adjustments, self._reserved = adjustments, reserved
        self._name = lru_cache(4096)(schema.naming.normalize_path)
        self._path = lru_cache(4096)(schema.naming.shorten_fragments)
        self._kinds = {
            (table, name): _known(column)
            for table, found in schema.tables.items()
            for name, column in found.get("columns", {}).items()
            if column.get("data_type") in _TYPES
        }
        self._keys = {
            table: {
                name
                for name, column in found.get("columns", {}).items()
                if column.get("primary_key")
            }
            for table, found in schema.tables.items()
        }
        self._owners: dict[str, dict[str, list[str]]] = {
            table: dict(found.get(_OWNERS, {})) for table, found in schema.tables.items()
        }
        self.grew = False
        """Whether the last row that `checked` accepted adds a column."""
        self.table_name = schema.naming.normalize_table_identifier

    def hints(self, table: str) -> dict[str, Any]:
        """Return hints for the column types that dlt would not infer: bytes and decimals."""
        hints: dict[str, Any] = {}
        for (own, name), kind in self._kinds.items():
            if own == table and kind.kind == "bytes":
                hints[name] = {"data_type": "binary"}
            elif own == table and kind.kind == "decimal" and kind != _DECIMAL:
                digits = {"precision": kind.precision, "scale": kind.scale}
                hints[name] = {"data_type": "decimal", **digits}
        return hints

    def table_hints(self, table: str) -> dict[str, Any]:
        """Return the table hint with the columns' owners, which dlt stores for the next load."""
        return {_OWNERS: dict(self._owners.get(table, {}))}

    def checked(
        self,
        table: str,
        row: Mapping[str, Any],
        schemas: Mapping[str, Schema | None],
        key: Sequence[str],
    ) -> dict[str, Any]:
        """Return the row with its values converted so that dlt stores them unchanged.

        Raises `DataError` if that is not possible. A refused row adds no column.
        """
        self._new: dict[tuple[str, str], Type] = {}
        self._claims: dict[str, list[str]] = {}
        self._known_owners = self._owners.setdefault(table, {})
        self._root, self._key, seen = table, key, set(self._reserved)
        try:
            made = {
                n: self._walk(table, (self._name(n),), [n], schemas.get(n), v, seen)
                for n, v in row.items()
            }
        except ValueError, AttributeError, TypeError:
            raise DataError("a field's name is empty, or is not text") from None
        if key:
            self._check_key(table, {self._name(name): made[name] for name in key})
        self._kinds |= self._new
        self._known_owners |= self._claims
        self.grew = bool(self._new)
        return made

    def _check_key(self, table: str, key: Mapping[str, Any]) -> None:
        """Raise `DataError` unless the row fills exactly the key columns of the table.

        dlt would fail the entire load for one row that leaves a key column null.
        """
        known = self._keys.get(table) or set(key)
        if known != key.keys():
            raise MismatchError(
                f"the key has the fields {sorted(key)}, but that of {table} has {sorted(known)}; "
                "name those in pk.fields, or write to another table"
            )
        for name, value in key.items():
            kind = self._kinds.get((table, name)) or self._new.get((table, name))
            is_variant = kind and kind.kind == "integer" and type(value) is float
            if is_variant or isinstance(value, dict | list):
                raise DataError(f"dlt would store the key's field {name!r} in another column")
        self._keys[table] = known

    def _claim(self, place: str, field: list[str]) -> None:
        owner = self._known_owners.get(place) or self._claims.setdefault(place, field)
        if owner != field:
            raise DataError(
                f"dlt would store the fields {'.'.join(owner)!r} and {'.'.join(field)!r} both in "
                f"{place}; rename one with the transform ReplaceField"
            )

    def _walk(
        self,
        table: str,
        path: tuple[str, ...],
        field: list[str],
        schema: Schema | None,
        value: Any,
        seen: set[str],
    ) -> Any:
        """Check and convert a value, and recursively the values nested in it.

        `path` is the value's path within `table`, in dlt's normalised names. `field` is its path
        from the top of the record, in the record's names.
        """
        inner = schema and schema.values
        if isinstance(value, dict) and not (schema and schema.name == VARIABLE_DECIMAL):
            kinds = schema.by_name if schema else {}
            return {
                name: self._walk(
                    table,
                    (*path, self._name(str(name) or "_empty")),
                    [*field, str(name)],
                    kinds.get(name, inner),
                    each,
                    seen,
                )
                for name, each in value.items()
            }
        if isinstance(value, list | tuple):
            child = self._path(table, *path)
            self._claim(child, field)
            return [self._walk(child, _item_path(v), field, inner, v, set()) for v in value]
        column = self._path(*(path or ("value",)))
        # Check the column's owner even for a null. A null in `user_id` would otherwise overwrite
        # the value of `userId`.
        if path:
            self._claim(f"{table}.{column}", field)
        if value is None:
            return None
        if column in seen or column.startswith("_dlt_"):
            raise DataError(f"two fields, or a field and dlt, would share the column {column!r}")
        seen.add(column)
        return self._scalar(table, column, field[0], schema, value)

    def _scalar(
        self, table: str, column: str, field: str, schema: Schema | None, value: Any
    ) -> Any:
        kind = self._kinds.get((table, column)) or self._new.get((table, column))
        if kind is None:
            kind = self._new[table, column] = self._first_type(table, schema, value)
        try:
            made = converter(schema, kind)(value)
        except MISFITS:
            if kind.kind == "integer" and type(value) is float and abs(value) < 2**53:
                variant = table, self._path(column, "v_double")  # dlt's extra column for fractions
                if variant not in self._kinds:
                    self._new[variant] = _TYPES["double"]
                return value
            made = self._adjustments.fit(field, schema, kind, value, key=field in self._key)
        if made == b"":
            # dlt loses the type of empty bytes. It decodes text for a binary column as base64, so
            # an empty string stores the right value.
            if table != self._root:
                raise DataError(f"dlt can't store the empty bytes in the list of {column!r}")
            return ""
        if isinstance(made, str) and _FIRST_MARK <= made[:1] <= _LAST_MARK:
            raise DataError(f"dlt would take the text in {column!r} for a value of another type")
        return made.native() if isinstance(made, Date | Time | Timestamp) else made

    def _first_type(self, table: str, schema: Schema | None, value: Any) -> Type:
        need = types.type_of_schema(schema) if schema else types.type_of_value(value)
        # Debezium's ZonedTimestamp is text, and stays text.
        if need.zoned and not need.name:
            return types.TEXT
        kind = _TYPES[_NAMES.get(need.kind, "text")]
        if need.kind != "decimal":
            return kind
        if table == self._root and (need.precision or (need.scale or 0) > 9):
            kind = types.decimal_38(need) or types.TEXT
        try:
            converter(schema, kind)(value)
        except MISFITS:
            return types.TEXT
        return kind


def _item_path(item: Any) -> tuple[str, ...]:
    return ("list",) if isinstance(item, list | tuple) else ()


def _known(column: Mapping[str, Any]) -> Type:
    kind = _TYPES[column["data_type"]]
    if kind.kind == "decimal":
        return kind.but(precision=column.get("precision", 38), scale=column.get("scale", 9))
    return kind
