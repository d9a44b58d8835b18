"""Describes, alters and writes one Iceberg table, for the Iceberg sink.

The table's properties hold the next offset of each partition, and are committed together with the
rows. `forms.Iceberg` lists what differs in the Java form.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from barnabas.connect.connector import Offsets, SinkContext
from barnabas.connect.connectors.arrow import arrow_of, pa, to_array, type_of_arrow, with_required
from barnabas.connect.connectors.exact import types
from barnabas.connect.connectors.exact.orphans import Orphans
from barnabas.connect.connectors.exact.tables import (
    OURS,
    Alteration,
    Change,
    Column,
    Evolution,
    Table,
    cannot_widen,
)
from barnabas.connect.connectors.exact.types import Type
from barnabas.connect.connectors.exact.values import MISFITS, converted
from barnabas.connect.connectors.iceberg_layout import Layout, java_type_of
from barnabas.connect.connectors.warehouse import (
    MissingRow,
    NetChange,
    Transactions,
    columns_of,
    keys_of,
    net_changes,
)
from barnabas.connect.errors import ConnectError, MismatchError, require
from barnabas.connect.schema import Schema
from barnabas.wire.lineage import Position
from barnabas.wire.partitions import TopicPartition

_io, _expressions, _errors, _tables = (
    require(f"pyiceberg.{name}", "iceberg")
    for name in ("io.pyarrow", "expressions", "exceptions", "table")
)
_RETRIES: Final = "commit.retry.num-retries"
_RETRIES_RESTORED: Final = "connect.commit-retries-restored"
"""A table property that marks `commit.retry.num-retries` as the user's choice.

Earlier releases set `commit.retry.num-retries=0` in the tables that they wrote. If this sink has
written a table that has the value 0 and lacks this marker, the next commit removes the 0.
"""
_JAVAS_DEFAULTS: Final = {"commit.manifest-merge.enabled": "true"}
"""The defaults of Java's Iceberg library, for the properties where pyiceberg's differ."""
_METRICS: Final = "write.metadata.metrics.default"


def _with_nulls(source: Any, made: Any) -> Any:
    """Return the array `made`, with a null at every position where `source` has one."""
    if made is None or made.null_count == source.null_count:
        return made
    valid = source.is_valid().to_pylist()
    return made.take(pa.array([at if each else None for at, each in enumerate(valid)], pa.int64()))


class _Projection(_io.ArrowProjectionVisitor):  # type: ignore[misc,name-defined]
    """Replaces pyiceberg's projection visitor, to preserve nulls.

    The original turns a null list or map of structs into an empty one, when reading and when
    writing.
    """

    def list(self, kind: Any, source: Any, items: Any) -> Any:
        return _with_nulls(source, super().list(kind, source, items))

    def map(self, kind: Any, source: Any, keys: Any, items: Any) -> Any:
        return _with_nulls(source, super().map(kind, source, keys, items))


vars(_io)["ArrowProjectionVisitor"] = _Projection


def position_keys(connector: str, name: TopicPartition) -> tuple[str, ...]:
    """Return the names of the three table properties that store a partition's position.

    They hold the next offset, the topic's id, and the timestamp of the last record.
    """
    place = f"{connector}/{name[0]}/{name[1]}"
    return tuple(f"connect.{what}.{place}" for what in ("offset", "topic-id", "timestamp"))


def _nearest(kind: Type) -> Type:
    """Return the closest type that Iceberg has. Types that it lacks become text.

    Debezium's `ZonedTimestamp` also stays text, because it may be infinite.
    """
    if kind.kind == "integer":
        return types.integer(32 if (kind.high or 0) < 2**31 else 64)
    if kind.kind == "decimal":
        return types.decimal_38(kind) or types.TEXT
    lacking = kind.kind in ("uuid", "json", "interval") or (
        kind.kind == "struct" and not kind.fields
    )
    return types.TEXT if lacking or (kind.zoned and not kind.name) else kind.nested(_nearest)


def _field(column: Column) -> Any:
    return pa.field(
        column.name, arrow_of(column.type), metadata={"doc": OURS} if column.ours else None
    )


def _hashable(rows: Any, key: Sequence[str]) -> Iterator[tuple[Any, ...]]:
    """Return the key of each row of an Arrow table as a hashable tuple.

    Dates and times become integers, because Python's date types have a smaller range.
    """
    columns = []
    for column in (rows[name] for name in key):
        if pa.types.is_temporal(column.type):
            columns.append(
                column.cast(pa.int32() if column.type.bit_width == 32 else pa.int64()).to_pylist()
            )
        elif pa.types.is_nested(column.type) or pa.types.is_floating(column.type):
            columns.append([repr(v + 0.0 if type(v) is float else v) for v in column.to_pylist()])
        else:
            columns.append(column.to_pylist())
    return zip(*columns, strict=True)


class IcebergTable(Transactions):
    """Implements `exact.tables.Target` for a single Iceberg table.

    The table names passed to its methods are ignored. An upsert or a delete rewrites the data files
    that contain the affected rows.
    """

    case_sensitive = True

    def __init__(
        self,
        catalog: Any,
        identifier: tuple[str, ...],
        context: SinkContext,
        orphans: Orphans,
        evolution: Evolution,
        layout: Layout,
    ) -> None:
        super().__init__(context, orphans)
        self._catalog, self._identifier, self._evolution = catalog, identifier, evolution
        self._layout = layout
        self._name = ".".join(identifier)
        self._table: Any = None
        self._described: Table | None = None
        self._lacks_retries = False
        if catalog.table_exists(identifier):
            self._table = catalog.load_table(identifier)
            stored = self._table.properties
            self._lacks_retries = (
                stored.get(_RETRIES) == "0"
                and _RETRIES_RESTORED not in stored
                and any(key.startswith("connect.offset.") for key in stored)
            )

    def position(self, name: TopicPartition) -> Position:
        """Return a partition's stored position. Its offset is 0 if the table has none."""
        properties = self._table.properties if self._table else {}
        offset, topic_id, ms = map(properties.get, position_keys(self._context.name, name))
        return Position(topic_id or None, name[1], int(offset or 0), int(ms) if ms else None)

    def id_columns(self) -> list[str]:
        """Return the identifier fields that the table's schema declares."""
        return sorted(self._table.schema().identifier_field_names()) if self._table else []

    def describe(self, table: str) -> Table | None:
        """Return the table's columns, or None if the table does not exist."""
        del table
        if self._described is None and self._table is not None:
            schema = self._table.schema()
            columns = [
                Column(
                    each.name,
                    type_of_arrow(arrow.type, infinite=False).but(required=each.required),
                    self._may_widen(arrow, ours=each.doc == OURS),
                )
                for each, arrow in zip(schema.fields, schema.as_arrow(), strict=True)
            ]
            self._described = Table(columns, case_sensitive=True)
        return self._described

    def stored(self, kind: Type, *, key: bool) -> Type:
        """Return the type of the column that would be created for values of `kind`."""
        del key
        return type_of_arrow(arrow_of(_nearest(kind)), infinite=False)

    def _may_widen(self, field: Any, *, ours: bool) -> bool:
        """Return whether the sink may widen a column.

        Normally it widens only the columns that it created (`ours`). The Java form also widens any
        column that Iceberg can promote, but it widens nothing unless schema evolution is enabled.
        """
        arrow = field.type
        is_narrow = (
            not field.nullable or pa.types.is_nested(arrow) or arrow in (pa.int32(), pa.float32())
        )
        return self._evolution.add and (ours or is_narrow) if self._layout.java_types else ours

    def java_type(self, schema: Schema | None, value: Any, *, key: bool) -> Type | None:
        """In the Java form, return the type that Java's sink would give the column. Otherwise None."""
        kind = java_type_of(schema, value) if self._layout.java_types else None
        return kind and self.stored(kind, key=key)

    def _declared(self, column: Column, stored: Type | None = None) -> Any:
        """Return a column's Arrow field.

        In the Java form, the field forbids null wherever the record's schema does.
        """
        return with_required(
            _field(column), None if self._layout.all_optional else column.schema, stored
        )

    def _create(self, columns: Sequence[Column]) -> None:
        layout, names = self._layout, [each.name for each in columns]
        for name in (each.column for each in layout.partitions):
            if name not in names and name.partition(".")[0] not in names:
                raise MismatchError(
                    f"the first record of {self._name} has no field {name!r}, which "
                    "partition-by names; correct that, or create the table yourself"
                )
        fields = map(self._declared, columns)
        self._catalog.create_namespace_if_not_exists(self._identifier[:-1])
        properties = dict(layout.properties)
        if not layout.partitions:
            self._table = self._catalog.create_table(
                self._identifier, pa.schema(fields), properties=properties
            )
            return
        with (
            self._catalog.create_table_transaction(
                self._identifier, pa.schema(fields), properties=properties
            ) as creation,
            creation.update_spec() as spec,
        ):
            for each in layout.partitions:
                spec.add_field(*each)
        self._table = self._catalog.load_table(self._identifier)

    def _transaction(self) -> Any:
        """Begin a transaction with the sink's write properties, and without commit retries.

        The properties are changed only in memory, so other writers keep using the table's stored
        ones. pyiceberg must not retry a conflicting commit, because the commit that won may contain
        the same rows.
        """
        known = self._table.metadata.properties
        known.update({**_JAVAS_DEFAULTS, **known, **self._layout.write_properties, _RETRIES: "0"})
        return self._table.transaction()

    def alter(self, table: str, alteration: Alteration) -> None:
        """Commit the pending changes, then create the table or add and widen its columns."""
        self.commit()
        known = self.describe(table)
        if known is None:
            self._evolution.check_create(self._name)
            self._create(alteration.added)
            return
        for column in alteration.added:
            self._evolution.check_add(self._name, column.name)
        transaction = self._transaction()
        merged = [self._declared(each).with_nullable(True) for each in alteration.added]
        for column in alteration.widened:
            old = known.by_name[column.name]
            kinds = {(each.kind, each.scale) for each in (old.type, column.type)}
            promotes = self._layout.java_types and kinds == {("float32", None), ("float64", None)}
            if old.type.kind in types.NUMBERS and len(kinds) > 1 and not promotes:
                self._retype(transaction, old, column)
            else:
                # `ours=False` leaves the column's comment unchanged.
                merged.append(self._declared(column._replace(ours=False), old.type))
        try:
            with transaction.update_schema() as update:
                update.union_by_name(pa.schema(merged))
        except (_errors.ValidationError, _errors.ResolveError, ValueError) as error:
            raise MismatchError(f"the table {self._name} can't be changed: {error}") from None
        transaction.commit_transaction()
        self._described = None

    def _retype(self, transaction: Any, old: Column, new: Column) -> None:
        """Change a column's type by replacing the column and rewriting every data file.

        This is for changes that Iceberg can't make in place, such as from long to double.
        """
        before = transaction.table_metadata
        names = [each.name for each in before.schema().fields]
        at = names.index(old.name)
        used = {
            each.source_id for each in (*before.spec().fields, *self._table.sort_order().fields)
        }
        field = before.schema().fields[at]
        if field.doc != OURS or field.field_id in used | set(before.schema().identifier_field_ids):
            raise cannot_widen(old, new)
        with transaction.update_schema() as update:
            update.delete_column((old.name,))
        with transaction.update_schema() as update:
            update.union_by_name(pa.schema([_field(new)]))
        if names[at + 1 :]:
            with transaction.update_schema() as update:
                update.move_before((new.name,), (names[at + 1],))

        def change(rows: Any) -> Any:
            try:
                values = converted(None, new.type, rows[old.name].to_pylist())
            except MISFITS:
                raise cannot_widen(old, new) from None
            return rows.set_column(at, new.name, to_array(values, new.type))

        self._rewrite(transaction, before, _expressions.AlwaysTrue(), change)

    def transact(self, changes: Sequence[Change], offsets: Offsets) -> None:
        """Apply the changes and store the offsets in one Iceberg commit."""
        if self._table is None:
            return
        transaction = self._transaction()
        for net in net_changes(changes):
            if net.truncate and transaction.table_metadata.current_snapshot():
                transaction.delete(_expressions.AlwaysTrue())
            rows = [self._arrow(columns_of(net.rows), whole=True)] if net.rows else []
            rows += self._remove(transaction, net) if net.key else []
            if rows:
                with transaction.update_snapshot().merge_append() as append:
                    for file in self._files(transaction, pa.concat_tables(rows)):
                        append.append_data_file(file)
        context, properties = self._context, {_RETRIES_RESTORED: "true"}
        if self._lacks_retries and _RETRIES in self._layout.properties:
            properties[_RETRIES] = self._layout.properties[_RETRIES]
        elif self._lacks_retries:
            transaction.remove_properties(_RETRIES)
        for name, offset in offsets.items():
            at = context.position(name, offset)
            texts = str(offset), at.history or "", str(at.timestamp_ms or "")
            properties |= zip(position_keys(context.name, name), texts, strict=True)
        transaction.set_properties(properties).commit_transaction()
        self._lacks_retries = False

    def _arrow(self, columns: Mapping[str, Sequence[object]], *, whole: bool = False) -> Any:
        """Build an Arrow table from checked values, in exactly the Iceberg table's types.

        With `whole`, the table's other columns are included and filled with nulls.
        """
        table, schema = self.describe(""), self._table.schema().as_arrow()
        assert table is not None
        fields = [each for each in schema if whole or each.name in columns]
        absent = [None] * len(next(iter(columns.values())))
        arrays = [to_array(columns.get(f.name, absent), table.by_name[f.name].type) for f in fields]
        return pa.table(arrays, [each.name for each in fields]).cast(pa.schema(fields))

    def _remove(self, transaction: Any, net: NetChange) -> list[Any]:
        """Remove the rows that `net` deletes, replaces or patches.

        A patch is an update that sets only some columns. Returns the patched rows with their new
        values, for the caller to append. Raises `MissingRow` if a patch has no row.
        """
        changes = [*net.removed, *net.patches]
        columns = keys_of(net, changes)
        wanted = dict(zip(_hashable(self._arrow(columns), net.key), changes, strict=True))
        patched: dict[object, Any] = {}

        def change(rows: Any) -> Any:
            found = list(map(wanted.get, _hashable(rows, net.key)))
            for at, each in enumerate(found if net.patches else ()):
                if each is not None and each.action == "patch":
                    old = rows.take([at]).cast(self._table.schema().as_arrow())
                    new = self._arrow(columns_of([each]))
                    arrays = [(new if n in each.columns else old)[n] for n in old.column_names]
                    patched[each.identity] = pa.table(arrays, schema=old.schema)
            return rows.filter([each is None for each in found]) if any(found) else None

        bounds = _expressions.AlwaysTrue()
        for name, values in columns.items():
            if {type(each) for each in values} in ({int}, {str}) and self._is_ordered(name):
                low, high = min(values), max(values)  # type: ignore[type-var]
                bounds &= _expressions.GreaterThanOrEqual(name, low) & _expressions.LessThanOrEqual(
                    name, high
                )
        self._rewrite(transaction, transaction.table_metadata, bounds, change)
        if len(patched) < len(net.patches):
            raise MissingRow
        return list(patched.values())

    def _is_ordered(self, name: str) -> bool:
        """Return whether a range filter on the column can be used to skip data files.

        A name with a dot can't be used, because a filter would take it for a nested field.
        """
        table = self.describe("")
        return (
            table is not None
            and table.by_name[name].type.kind in ("integer", "text")
            and "." not in name
        )

    def _rewrite(
        self, transaction: Any, source: Any, bounds: Any, change: Callable[[Any], Any]
    ) -> None:
        """Rewrite the data files that may have rows within `bounds`, one file in memory at a time.

        `change` gets a file's rows and returns the new rows, or None to leave the file as it is.
        `source` is the table metadata with which the files are read.
        """
        io, old, new = self._table.io, [], []
        reader = _io.ArrowScan(source, io, source.schema(), _expressions.AlwaysTrue())
        for task in _tables.DataScan(source, io, bounds).plan_files():
            rows = change(reader.to_table([task]))
            if rows is not None:
                old.append(task.file)
                new += self._files(transaction, rows) if rows.num_rows else []
        if old:
            with transaction.update_snapshot().overwrite() as overwrite:
                for file in old:
                    overwrite.delete_data_file(file)
                for file in new:
                    overwrite.append_data_file(file)

    def _files(self, transaction: Any, rows: Any) -> list[Any]:
        """Write rows to new data files, and return the files.

        pyiceberg can't compute column bounds for dates outside Python's range. Such rows are
        written again without bounds.
        """
        metadata = transaction.table_metadata
        rows = rows.cast(metadata.schema().as_arrow())
        without_bounds = metadata.model_copy(
            update={"properties": {**metadata.properties, _METRICS: "counts"}}
        )
        for each in (metadata, without_bounds):
            try:
                return list(_io._dataframe_to_data_files(each, rows, self._table.io))
            except OverflowError:
                continue
            except _errors.NotInstalledError as error:
                raise ConnectError(f"{self._name} can't be written: {error}") from None
        raise MismatchError("a date outside the years 1 to 9999 can't be a partition of the table")
