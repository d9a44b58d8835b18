"""Turns records into rows, each with the fields of key and value and an action to apply."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import repeat
from typing import Any, Final, Literal, NamedTuple, TypeAlias

from barnabas.connect import change_events
from barnabas.connect.config import Config, suggestion
from barnabas.connect.connector import SinkContext
from barnabas.connect.converters.quoted_keys import check_key
from barnabas.connect.errors import ConnectError, DataError, MismatchError
from barnabas.connect.records import Batch, Operation, Record
from barnabas.connect.schema import Schema

Action: TypeAlias = Literal["insert", "upsert", "update", "patch", "delete", "truncate"]
"""What to do with a row. A "patch" is an upsert without the large values that change capture left
out because they did not change.
"""
COORDINATES: Final = ("__connect_topic", "__connect_partition", "__connect_offset")
_COORDINATE_SCHEMAS: Final = (Schema.STRING, Schema.INT32, Schema.INT64)
_REMOVALS: Final = (Operation.DELETE, Operation.TRUNCATE)
_STRUCT: Final = Schema("struct")


class Row(NamedTuple):
    """One record of a batch, as named fields whose values are not converted yet."""

    at: int
    """The record's index in the batch."""
    action: Action
    key: tuple[str, ...]
    """The fields of the primary key, which come first in `fields`."""
    fields: dict[str, Any]


@dataclass(frozen=True)
class RowRules:
    """The settings that decide how records become rows.

    `mode`, `key_mode` and `key_fields` are the JDBC sink's `insert.mode`, `pk.mode` and
    `pk.fields`.
    """

    mode: Action = "insert"
    key_mode: str = "none"
    key_fields: Sequence[str] = ()
    keeps: Callable[[str], bool] | None = None
    """Says whether a field of the value is stored. None stores all fields."""
    wraps: bool = False
    """Whether a value that is not a struct is stored in a column named `value`."""
    excluded: frozenset[str] = frozenset()
    """Fields that must not be stored, not even as part of the key."""
    defaults: bool = False
    """Whether a null is replaced with the default in its field's schema."""

    @property
    def keyed(self) -> bool:
        """Whether a row replaces the earlier row with its key."""
        return self.mode != "insert" and self.key_mode != "kafka"

    def schemas(self, batch: Batch) -> Mapping[str, Schema | None]:
        """Return the schemas of the fields that the batch's rows have, by field name."""
        value, key = batch.value_schema, batch.key_schema
        found: dict[str, Schema | None] = {}
        if value is not None:
            found |= value.by_name if value.type == "struct" else {"value": value}
        if self.key_mode == "kafka":
            found |= zip(self.key_fields or COORDINATES, _COORDINATE_SCHEMAS, strict=True)
        elif self.key_mode == "record_key" and key is not None and key.type == "struct":
            found |= {n: s for n, s in key.fields if not self.key_fields or n in self.key_fields}
        elif self.key_mode == "record_key":
            sample = next((each for each in batch.keys or () if isinstance(each, dict)), {})
            found |= dict.fromkeys(self.key_fields or sample, key and (key.values or key))
        return found

    def rows(self, batch: Batch, refuse: Callable[[int, DataError], None]) -> list[Row]:
        """Return the rows of a batch. `refuse` gets the index of each record that has no row."""
        schema, rows = batch.value_schema or _STRUCT, []
        is_struct, names = schema.type == "struct", tuple(schema.by_name)
        operations = batch.operations
        defaults = {
            n: s.default for n, s in schema.fields if self.defaults and s.default is not None
        }
        for at, (value, key) in enumerate(zip(batch.values, batch.keys or repeat(None))):  # noqa: B905
            try:
                if operations and operations[at] in _REMOVALS:
                    rows.append(self._removal(batch, at, key, operations[at]))
                    continue
                if not (is_struct and isinstance(value, dict)):
                    value = self._wrapped(value)
                elif len(value) < len(names):
                    value = dict.fromkeys(names) | value
                if defaults:
                    value = value | {n: d for n, d in defaults.items() if value.get(n) is None}
                found = self._key(batch, at, key, value) if self.key_mode != "none" else {}
                if self.keeps is not None:
                    value = {name: item for name, item in value.items() if self.keeps(name)}
                if self.excluded:
                    value = {n: item for n, item in value.items() if n not in self.excluded}
                if not (value or found):
                    raise DataError("the value has no fields")
                fields = found | value | found if found else value
                rows.append(tuple.__new__(Row, (at, self.mode, tuple(found), fields)))
            except DataError as error:
                refuse(at, error)
        return rows

    def _wrapped(self, value: Any) -> dict[str, Any]:
        if not self.wraps:
            raise DataError(
                f"the value is {type(value).__name__}, not a struct or JSON object; the transform "
                "HoistField$Value gives it a column"
            )
        return {"value": value}

    def _removal(self, batch: Batch, at: int, key: Any, operation: Operation) -> Row:
        if operation is Operation.TRUNCATE:
            return Row(at, "truncate", (), {})
        found = self._key(batch, at, key, batch.values[at] or {})
        return Row(at, "delete", tuple(found), found)

    def _key(self, batch: Batch, at: int, key: Any, value: dict[str, Any]) -> dict[str, Any]:
        names = self.key_fields
        if self.key_mode == "kafka":
            place = (*(batch.origin or (batch.topic, batch.partition)), batch.offsets[at])
            return dict(zip(names or COORDINATES, place, strict=True))
        source = value if self.key_mode == "record_value" else key
        if self.key_mode == "record_header":
            source = dict(batch.headers[at] if batch.headers else ())
        if not isinstance(source, dict):
            if len(names) != 1 or source is None:
                if source is None:
                    raise DataError("the key is null")
                raise MismatchError(
                    "the key is not a struct, so pk.fields must name its one column"
                )
            check_key(batch.key_schema, source)
            source = {names[0]: source}
        found = {name: source.get(name) for name in names} if names else source
        if not found:
            raise DataError("the key has no fields")
        for name, item in found.items():
            if name in self.excluded:
                raise MismatchError(
                    f"{name!r} is in field.exclude.list, but is part of the key; name the key's "
                    "other fields in pk.fields"
                )
            if item is None:
                hint = "" if name in source else suggestion(name, source)
                raise DataError(f"the key's field {name!r} is missing or null.{hint}")
        return found


def without_placeholders(row: Row, schemas: Mapping[str, Schema | None]) -> Row:
    """Remove the placeholders for large values that change capture did not send.

    An update or upsert then keeps the stored values. A plain insert has no stored values to keep,
    so the placeholder itself is written, provided that a reader can recognise it by its text.
    Raises `DataError` for any other placeholder in an insert, and for a placeholder in the key.
    """
    unavailable = change_events.is_unavailable
    absent = [name for name, value in row.fields.items() if unavailable(schemas.get(name), value)]
    if not absent:
        return row
    for name in absent:
        readable = change_events.UNAVAILABLE in repr(row.fields[name])
        if name in row.key or (row.action == "insert" and not readable):
            raise missing_value(name)
    if row.action == "insert":
        return row
    fields = {name: value for name, value in row.fields.items() if name not in absent}
    return Row(row.at, "update" if row.action == "update" else "patch", row.key, fields)


def missing_value(name: str | None = None) -> DataError:
    """Return the error for a placeholder whose value no stored row can supply."""
    return DataError(
        f"change capture left out {f'the value of {name!r}' if name else 'a large value'}, which did "
        "not change, and there is no row to keep it from; give the source table REPLICA IDENTITY FULL"
    )


def _all_topics(config: Config, context: SinkContext) -> Iterator[str]:
    yield from config["topics"] or context.subscribed()


class TableOwners:
    """Detects topics that map to the same table by accident, such as `Users` and `users`.

    Their rows would overwrite each other, so the check runs before any row is written.
    """

    def __init__(
        self,
        config: Config,
        context: SinkContext,
        names: Callable[[str], tuple[str, str]],
        kind: str = "table",
        setting: str = "table.name.format",
    ) -> None:
        """`names` returns two names for a topic's table.

        The first is the name that the config gives. The second is that name as the database
        compares it, for example in lower case. `kind` and `setting` word the error.
        """
        self._names, self._kind, self._setting = names, kind, setting
        self._unchecked: Iterator[str] = (
            context.renamed(Record(topic, None)) for topic in _all_topics(config, context)
        )
        """All topics of the connector, including those of other tasks. They are listed lazily, at
        the first check.
        """
        self._owners: dict[str, tuple[str, str]] = {}

    def check(self, topic: str, *, keyed: bool) -> None:
        """Raise `ConnectError` if two differently named tables are the same in the database.

        Rows that are only appended can't collide, so nothing is checked for them.
        """
        if not keyed:
            return
        for each in (*self._unchecked, topic):
            try:
                asked, table = self._names(each)
            except DataError:
                # The topic has no valid table name. Its records are reported when they arrive.
                continue
            other, others_name = self._owners.setdefault(table, (each, asked))
            if others_name != asked:
                raise ConnectError(
                    f"the rows of {other} and {each} would replace each other in the {self._kind} {table}; "
                    f"rename one topic with RegexRouter, or name one {self._kind} in {self._setting}"
                )
