"""Fits rows to the real columns of a table, and adds or widens columns where a row needs it.

The result is the same as if the records were processed one at a time. Each record is checked
against the table as the earlier records have left it, and a bad record changes nothing. The result
therefore does not depend on how records are divided into batches.

`Loader` has two paths. The fast one, `_by_columns`, checks a whole batch column by column. It gives
up if any row is bad or needs the table changed, and `_one_by_one` then handles the batch.

"Java's sink" is the Java connector that a sink imitates with `output.form=java`.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, tzinfo
from functools import cached_property, partial
from itertools import repeat
from typing import Any, Final, NamedTuple, Protocol

from barnabas.connect.change_events import has_unavailable
from barnabas.connect.connectors.exact import types
from barnabas.connect.connectors.exact.adjustments import ADJUSTMENTS, Adjustments, adjusted
from barnabas.connect.connectors.exact.rows import (
    Action,
    Row,
    RowRules,
    without_placeholders,
)
from barnabas.connect.connectors.exact.types import Type
from barnabas.connect.connectors.exact.values import MISFITS, converted, converter, meaning
from barnabas.connect.errors import BadRecord, ConnectError, DataError, MismatchError
from barnabas.connect.records import Batch
from barnabas.connect.schema import Schema

OURS: Final = "Made by Kafka Connect, which widens it as needed"
"""The SQL comment that marks a column as created by a sink. A sink widens only columns for which it
sets `Column.ours`, normally those with this comment.
"""
_HASHED: Final = frozenset((int, str))


class Column(NamedTuple):
    """A column as the database describes it."""

    name: str
    type: Type
    ours: bool = False
    has_default: bool = False
    generated: bool = False
    """Whether the database computes the column, so that a record's value is not written."""
    nullable: bool = True
    schema: Schema | None = None
    """For a column that is being added or widened, the schema of the field that needs it."""


@dataclass(frozen=True)
class Table:
    """A table as the database describes it."""

    columns: Sequence[Column]
    case_sensitive: bool = False
    """Whether two columns may differ only in case."""

    @cached_property
    def by_name(self) -> dict[str, Column]:
        """The columns by their exact names."""
        return {column.name: column for column in self.columns}

    @cached_property
    def mandatory(self) -> frozenset[str]:
        """The names of the columns that a new row must have a value for."""
        return frozenset(
            c.name for c in self.columns if not (c.nullable or c.has_default or c.generated)
        )

    def match(self, fields: Iterable[str]) -> dict[str, Column | None]:
        """Map each field to its column, or to None if it has none.

        An exact name wins over one that differs in case. Raises `DataError` for unusable names.
        """
        names = list(fields)
        for name in names:
            if not isinstance(name, str) or not name or "\0" in name or not _is_utf8(name):
                raise DataError("a field's name is empty, or is not text that a database takes")
        if not self.case_sensitive and len({name.lower() for name in names}) < len(names):
            raise DataError("the names of two fields differ only in case")
        free = {each.name.lower(): each for each in self.columns if each.name not in names}
        return {name: self.by_name.get(name) or free.pop(name.lower(), None) for name in names}


def _is_utf8(text: str) -> bool:
    return text.isascii() or not any("\ud800" <= each <= "\udfff" for each in text)


class Change(NamedTuple):
    """A row that is ready to be written: its values have been converted for their columns.

    `batch` and `at` identify the record that it came from.
    """

    action: Action
    table: str
    key_size: int
    """The number of leading columns that form the key."""
    columns: tuple[str, ...]
    values: tuple[Any, ...]
    batch: Batch
    at: int

    @property
    def key(self) -> tuple[Any, ...]:
        """The values of the key."""
        return self.values[: self.key_size]

    @property
    def identity(self) -> object:
        """The key in a form that can be hashed, and in which NaN equals itself."""
        key = self.values[: self.key_size]
        return key if _HASHED.issuperset(map(type, key)) else tuple(map(_comparable, key))


def _comparable(value: Any) -> object:
    return repr(value) if isinstance(value, list | dict) or value != value else value


class Refusal(NamedTuple):
    """A record that can't be written to `table`. `batch` and `at` identify it."""

    table: str
    batch: Batch
    at: int
    error: DataError


class Alteration(NamedTuple):
    """The columns to add or widen before one record can be written.

    `key` names the fields of the primary key, for a table that has to be created.
    """

    added: list[Column]
    widened: list[Column]
    key: tuple[str, ...]
    order: Sequence[str] = ()
    """The field names in schema order: first the value's fields, then the key's."""


class Evolution(NamedTuple):
    """Whether a sink may create tables and add columns.

    `create_setting` and `add_setting` are what an error message tells the user to set.
    """

    create: bool = True
    add: bool = True
    create_setting: str = ""
    add_setting: str = ""

    def check_create(self, table: str) -> None:
        """Raise `ConnectError` if the sink may not create the table."""
        if not self.create:
            raise ConnectError(
                f"there is no table {table!r}; create it or set {self.create_setting}"
            )

    def check_add(self, table: str, column: str) -> None:
        """Raise `MismatchError`, a `DataError`, if the sink may not add the column."""
        if not self.add:
            raise MismatchError(
                f"the table {table} has no column {column!r}; add it, or set {self.add_setting}"
            )


class Target(Protocol):
    """The operations on a database's tables that a sink provides to `Loader`."""

    case_sensitive: bool

    def describe(self, table: str) -> Table | None:
        """Return the table's current columns, or None if it does not exist."""

    def stored(self, kind: Type, *, key: bool) -> Type:
        """Return the column type that this database would create for values of `kind`."""

    def java_type(self, schema: Schema | None, value: Any, *, key: bool) -> Type | None:
        """Return the column type that Java's sink would create, or None to use `stored`."""

    def alter(self, table: str, alteration: Alteration) -> None:
        """Create or change the table. This takes effect after all earlier calls of `write`.

        Raises `DataError`, and changes nothing, if the change is not allowed or would alter a
        stored value.
        """

    def write(self, changes: list[Change]) -> None:
        """Queue changes to one table, which the target's commit applies in order."""

    def refuse(self, refusal: Refusal) -> None:
        """Queue a bad record. It follows all records from earlier calls of `write`."""


def cannot_widen(old: Column, new: Column) -> DataError:
    """Return the error for a column that can't be widened without losing stored values."""
    return MismatchError(
        f"the value of {old.name!r} does not fit its column's type, {old.type}, and {new.type} can't "
        f"hold what the column has; change its type yourself, or set {ADJUSTMENTS.name}="
        f"{old.name}:round,{old.name}:clamp"
    )


def refused_by_constraint(text: str, *, unique: bool, key_prefix: str = "pk") -> DataError:
    """Return the error for a row that violates a UNIQUE or, unless `unique`, a CHECK constraint.

    `text` describes the database's refusal, and advice is added to it.
    """
    advice = "To store another value, change the field with a transform such as MaskField"
    if unique:
        advice = (
            "To replace the stored row, set insert.mode=upsert, and make the constraint's columns "
            f"the key with {key_prefix}.mode=record_value and {key_prefix}.fields"
        )
    return DataError(
        f"{text.rstrip('.')}. To store the row as it is, drop or change the constraint and restart "
        f"the task. {advice}"
    )


class Loader:
    """Converts batches of records, and writes them to the tables of a `Target`."""

    def __init__(
        self,
        target: Target,
        rules: RowRules,
        adjustments: Adjustments,
        zone: tzinfo = UTC,
    ) -> None:
        self._adjustments = adjustments
        self._target, self._rules, self._zone = target, rules, zone

    def load(self, name: str, batch: Batch, start: int = 0) -> None:
        """Pass a batch's records from the index `start` on to the table `name`, in order."""
        bad: list[Refusal] = []
        rows = self._rules.rows(batch, lambda at, e: bad.append(Refusal(name, batch, at, e)))
        table, schemas, changes = self._target.describe(name), self._rules.schemas(batch), None
        if table is not None and not (bad or start):
            with suppress(*MISFITS):
                changes = self._by_columns(name, table, batch, rows, schemas)
        if changes is None:
            every: list[Row | Refusal] = [*rows, *bad]
            every.sort(key=lambda each: each.at)
            self._one_by_one(name, table, batch, every[start:], schemas)
        elif changes:
            self._target.write(changes)

    def _by_columns(
        self, name: str, table: Table, batch: Batch, rows: list[Row], schemas: Mapping[str, Any]
    ) -> list[Change] | None:
        """Convert a batch column by column. This is the fast path.

        If any row needs individual handling, this returns None or raises one of `MISFITS`.
        """
        shapes: dict[tuple[Action, int, tuple[str, ...]], list[Row]] = {}
        for row in rows:
            shapes.setdefault((row.action, len(row.key), tuple(row.fields)), []).append(row)
        changes: list[Change] = []
        for (action, key_size, fields), group in shapes.items():
            names, columns = [], []
            data = zip(*[row.fields.values() for row in group], strict=True)
            for (field, column), values in zip(table.match(fields).items(), data, strict=True):
                schema = schemas.get(field)
                if column is None and schema is None and values.count(None) == len(values):
                    continue
                if column is None or column.generated or has_unavailable(schema, values):
                    return None
                names.append(column.name)
                is_key = field in fields[:key_size]
                columns.append(self._column(field, column, schema, values, is_key))
            if not names:
                return None
            _check_required(table, action, names)
            same = repeat(action), repeat(name), repeat(key_size), repeat(tuple(names))
            made = zip(*same, zip(*columns, strict=True), repeat(batch), [row.at for row in group])
            changes += map(partial(tuple.__new__, Change), made)
        if len(shapes) > 1:
            changes.sort(key=lambda change: change.at)
        return changes

    def _type(self, field: str, column: Column, key: bool) -> Type:
        """Return the type that a field's values are checked against.

        NOT NULL is normally left to the database, because a trigger may fill the column. It is
        checked here only if `value.adjustments` allows `default` for the field, which replaces a
        null with an empty value.
        """
        if not column.nullable and "default" in self._adjustments.allowed(field, key=key):
            return column.type.but(required=True)
        return column.type

    def _column(
        self, field: str, column: Column, schema: Schema | None, values: Sequence[Any], key: bool
    ) -> Sequence[Any]:
        """Convert all values of one column, with the allowed adjustments.

        Raises one of `MISFITS` if a value does not fit, or might need a wider column or the
        column's default.
        """
        kind = self._type(field, column, key)
        try:
            return converted(schema, kind, values, self._zone)
        except MISFITS:
            how = self._adjustments.allowed(field, key=key)
            if not how or "default" in how or self._may_widen(field, column, schema, key):
                raise
        made = [adjusted(how, schema, kind, value, self._zone) for value in values]
        self._adjustments.note(field, kind)
        return made

    def _may_widen(self, field: str, column: Column, schema: Schema | None, key: bool) -> bool:
        """Whether the sink may widen a column for a value that does not fit.

        `column.ours` must be true, which normally means that the sink created the column. The
        column is not widened if `value.adjustments` has `FIELD:round` or `FIELD:clamp`, or if it
        already has the type that Java's sink gives this schema.
        """
        if not column.ours or self._adjustments.allowed(field, key=True) & {"round", "clamp"}:
            return False
        javas = self._target.java_type(schema, None, key=key)
        required = column.type.required and not (schema and schema.optional)
        return javas is None or javas.but(required=required) != column.type

    def _one_by_one(
        self,
        name: str,
        table: Table | None,
        batch: Batch,
        rows: list[Row | Refusal],
        schemas: Mapping[str, Any],
    ) -> None:
        for row in rows:
            if isinstance(row, Refusal):
                self._target.refuse(row)
                continue
            if table is None and row.action in ("delete", "truncate"):
                continue
            try:
                row = without_placeholders(row, schemas)
                values, alteration = self._fit(table, row, schemas)
                if alteration is not None:
                    self._target.alter(name, alteration)
                    table = self._target.describe(name)
                    values, alteration = self._fit(table, row, schemas)
                    if alteration is not None:
                        raise DataError(f"the table {name} can't be changed to hold the row")
            except BadRecord:  # `alter` has written the earlier records, and one of them is bad
                raise
            except DataError as error:
                self._target.refuse(Refusal(name, batch, row.at, error))
                continue
            if values or row.action == "truncate":
                cells = tuple(values), tuple(values.values())
                self._target.write([Change(row.action, name, len(row.key), *cells, batch, row.at)])

    def _fit(
        self, table: Table | None, row: Row, schemas: Mapping[str, Schema | None]
    ) -> tuple[dict[str, Any], Alteration | None]:
        """Convert one row. Raises `DataError` if it is a bad record.

        Returns the values by column name, and the `Alteration` that the table needs first, if any.
        """
        table = table or Table((), self._target.case_sensitive)
        values, alteration = {}, Alteration([], [], row.key)
        for field, column in table.match(row.fields).items():
            schema, value, is_key = schemas.get(field), row.fields[field], field in row.key
            if column is None and schema is None and not self._shows_type(value):
                continue  # without a schema, the column waits for a value that shows its type
            if column is not None and column.generated and not is_key:
                continue
            if column is None:
                first = self._first_type(schema, value, is_key)
                column = Column(field, first, ours=True, schema=schema)
                alteration.added.append(column)
            kind = self._type(field, column, is_key)
            try:
                values[column.name] = converter(schema, kind, self._zone)(value)
                continue
            except MISFITS:
                widens = row.action != "delete" and self._may_widen(field, column, schema, is_key)
            if widens and (wider := self._wider_type(column, schema, value, is_key)):
                pending = alteration.added if column in alteration.added else alteration.widened
                pending[:] = [each for each in pending if each != column]
                pending.append(column._replace(type=wider, schema=schema))
                continue
            kind = kind if column.nullable else kind.but(required=True)
            made = self._adjustments.fit(field, schema, kind, value, self._zone, key=is_key)
            if value is not None or not column.has_default:
                values[column.name] = made
        if not (values or alteration.added or alteration.widened or row.action == "truncate"):
            raise DataError("all fields of the value are null, and the table has none of them")
        _check_required(table, row.action, [*values, *(each.name for each in alteration.widened)])
        is_needed = alteration.added or alteration.widened
        return values, alteration._replace(order=list(schemas)) if is_needed else None

    def _shows_type(self, value: Any) -> bool:
        """Whether a column type can be inferred from a value without a schema.

        Null reveals no type. If the target creates nested types, neither does an empty list or
        object.
        """
        if isinstance(value, list | dict) and self._target.java_type(None, [0], key=False):
            return self._target.java_type(None, value, key=False) is not None
        return value is not None

    def _fits(self, schema: Schema | None, kind: Type, value: Any) -> bool:
        try:
            converter(schema, kind, self._zone)(value)
        except MISFITS:
            return False
        return True

    def _first_type(self, schema: Schema | None, value: Any, key: bool) -> Type:
        """Return the type for a new column.

        A number with too many digits for the database's decimals gets a text column.
        """
        if (javas := self._target.java_type(schema, value, key=key)) is not None:
            return javas
        need = types.type_of_schema(schema) if schema else types.type_of_value(value)
        kind = self._target.stored(need, key=key)
        if need.kind != "decimal" or self._fits(schema, kind, value):
            return kind
        wider = self._wider_type(Column("", kind, ours=True), schema, value, key)
        return wider or self._target.stored(types.TEXT, key=key)

    def _wider_type(
        self, column: Column, schema: Schema | None, value: Any, key: bool
    ) -> Type | None:
        javas = self._target.java_type(schema, value, key=key)
        relaxed = _optional(column.type)
        if schema and javas and not key and self._fits(schema, relaxed, value):
            # Java's sink makes a column optional when its field is.
            return relaxed
        if value is None:
            return None
        needs = [javas] if javas else [types.type_of_schema(schema)] if schema else []
        with suppress(*MISFITS):
            needs += [types.type_of_value(meaning(schema, value))]
        if needs and needs[-1].kind in types.NUMBERS:
            needs.append(types.DECIMAL)
        for need in needs:
            wider = types.wider(column.type, need)
            if wider != column.type:
                kind = self._target.stored(wider, key=key)
                same_family = kind.kind == wider.kind or kind.kind in types.NUMBERS
                if same_family and self._fits(schema, kind, value):
                    return kind
        return None


def _optional(kind: Type) -> Type:
    return kind.nested(_optional).but(required=False)


def _check_required(table: Table, action: Action, written: Sequence[str]) -> None:
    if action in ("insert", "upsert"):
        for column in table.columns:
            if column.type.required and not column.has_default and column.name not in written:
                raise DataError(
                    f"the record lacks {column.name!r}, and the column is required; give the column "
                    "a default, or add the field with the transform InsertField"
                )
