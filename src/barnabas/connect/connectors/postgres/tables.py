"""Describes a table's columns and key in one way for both snapshot and stream. Pure.

A `TableInfo` is the table as the catalog has it today. A `Relation` is the table as the log had it
at the time of a change, so it may be older.
"""

from collections.abc import Container, Iterable, Sequence
from typing import NamedTuple

from barnabas.connect.connectors.capture.events import Key
from barnabas.connect.connectors.capture.selection import Pattern, chosen_key
from barnabas.connect.connectors.postgres.pgoutput import Column, Relation
from barnabas.connect.errors import ConnectError


def quoted(*names: str) -> str:
    """Quote each name as an SQL identifier, and join them with dots."""
    return ".".join('"' + name.replace('"', '""') + '"' for name in names)


def literal(text: str) -> str:
    """Quote text as an SQL string constant. This relies on `standard_conforming_strings`."""
    return "'" + text.replace("'", "''") + "'"


class Attribute(NamedTuple):
    """One column as the catalog describes it.

    `filled` is true if adding the column may have given the existing rows a value, as a default
    does.
    """

    number: int
    name: str
    oid: int
    modifier: int
    not_null: bool = False
    filled: bool = False
    labels: Sequence[str] = ()
    """The labels of the column's enum type, oldest first."""
    published: bool = True
    default: str | None = None
    """The SQL expression of the column's default."""
    generated: bool = False
    sources: tuple[str, ...] = ()
    """The columns from which a generated column is computed."""
    version: str = ""
    """The id of the transaction that last altered the column."""
    files: str = ""
    """Identifies the files that hold the column's values. A rewrite of the table changes it."""


class Place(NamedTuple):
    """A column number that a table may have used when a transaction wrote to it."""

    number: int
    is_certain: bool
    """False if that transaction dropped the column, which may have been before or after the write."""
    fits: Sequence[int] | None = None
    """For a dropped column, the oids of the row's types that have the same size as its type."""


class TableInfo(NamedTuple):
    """One table as the catalog describes it.

    `identity` is its replica identity: "d" (default), "i" (index), "f" (full) or "n" (nothing).
    """

    oid: int
    schema: str
    name: str
    attributes: tuple[Attribute, ...]
    primary_key: tuple[str, ...] = ()
    identity: str = "d"
    identity_index: tuple[str, ...] = ()
    partitioned: bool = False
    row_filter: str | None = None
    deferrable: bool = False
    """Whether the primary key is DEFERRABLE, so that two rows may briefly share a key."""
    unique_key: tuple[str, ...] = ()
    """The columns of the first unique index. With `unique_index_is_key` they are the key of a
    table that has no primary key.
    """

    @property
    def full_name(self) -> str:
        """The name as `schema.table`, which is the form that the include lists match."""
        return f"{self.schema}.{self.name}"

    @property
    def column_names(self) -> list[str]:
        """The names of the columns that a snapshot or the stream may have."""
        return [each.name for each in self.attributes if each.published or each.generated]

    @property
    def sources(self) -> dict[str, tuple[str, ...]]:
        """The columns from which each generated column is computed."""
        return {each.name: each.sources for each in self.attributes if each.sources}

    @property
    def target(self) -> str:
        """The quoted name to use in FROM and LOCK.

        It has ONLY unless the table is partitioned, because tables that inherit from this one are
        published separately.
        """
        return ("" if self.partitioned else "ONLY ") + quoted(self.schema, self.name)

    def with_generated(self) -> TableInfo:
        """Return a copy in which the generated columns count as published.

        The table is returned unchanged if the publication's column list leaves out an ordinary
        column.
        """
        if not all(each.published or each.generated for each in self.attributes):
            return self
        return self._replace(attributes=tuple(a._replace(published=True) for a in self.attributes))

    def nullable_except(self, names: Container[str]) -> TableInfo:
        """Return a copy in which only the columns `names` keep their NOT NULL.

        This describes the table before the other columns became NOT NULL. They lose their defaults
        too, so that a null is not replaced with the default.
        """
        attributes = (
            a._replace(not_null=False, default=None) if a.not_null and a.name not in names else a
            for a in self.attributes
        )
        return self._replace(attributes=tuple(attributes))

    def relation(self) -> Relation:
        """Return the `Relation` message that the log would have for this table."""
        identity = {"d": self.primary_key, "i": self.identity_index}.get(self.identity, ())
        columns = [
            Column(
                each.name, each.oid, each.modifier, self.identity == "f" or each.name in identity
            )
            for each in self.attributes
            if each.published
        ]
        return Relation(self.oid, self.schema, self.name, columns, self.identity)

    def select(
        self,
        conditions: Iterable[str | None] = (),
        more: Sequence[str] = (),
        needed: Container[str] | None = None,
    ) -> str:
        """Return a SELECT of the published rows and columns, followed by the columns `more`.

        Columns that are not in `needed` are selected as NULL, so the user needs no privilege on
        them.
        """
        names = [each.name for each in self.attributes if each.published]
        read = [quoted(name) if needed is None or name in needed else "NULL" for name in names]
        where = " AND ".join(f"({each}\n)" for each in (self.row_filter, *conditions) if each)
        columns = ", ".join([*read, *map(quoted, more)])
        return f"SELECT {columns} FROM {self.target}" + (where and f" WHERE {where}")


def key_of(relation: Relation, info: TableInfo | None, chosen: Sequence[Pattern] | None) -> Key:
    """Choose the key columns for a relation's events.

    `info` may be newer than `relation`, and is None if the table has been dropped. `chosen` comes
    from `message.key.columns`. Raises `ConnectError` if the log lacks a key column, because
    different rows would then get the same key.
    """
    names = [column.name for column in relation.columns]
    identity = [column.name for column in relation.columns if column.identifies]
    indexed = identity if relation.identity in "di" else []
    primary = _as_named_in(relation, info, info.primary_key) if info else ()
    not_null = {each.name for each in info.attributes if each.not_null} if info else set(identity)
    required = frozenset({*primary, *indexed, *not_null.intersection(identity)})
    table = f"{relation.schema}.{relation.name}"
    if chosen is not None:
        return Key(chosen_key(table, names, chosen), required)
    if info is not None:
        declared = info.identity_index or info.primary_key
        if absent := [a.name for a in info.attributes if a.name in declared and not a.published]:
            raise ConnectError(
                f"the key of {table} has the column {absent[0]}, which the log lacks because it is "
                "generated or not in the publication; name another unique key in "
                "message.key.columns, or leave the table out"
            )
        if not primary and not indexed:
            return Key(_as_named_in(relation, info, info.unique_key), required)
    # A delete has only the columns of the replica identity. The primary key can therefore be used
    # only if the identity contains it.
    within = relation.identity == "i" and set(primary) <= set(indexed)
    usable = primary and (not indexed or within or set(primary) == set(indexed))
    return Key(primary if usable else tuple(indexed), required)


def _as_named_in(relation: Relation, info: TableInfo, key: tuple[str, ...]) -> tuple[str, ...]:
    """Translate the current names of key columns to the names that they have in `relation`.

    Returns an empty tuple if one of the columns did not exist yet.
    """
    then, now = relation.columns, [each for each in info.attributes if each.published]
    names, current = {column.name for column in then}, {each.name for each in now}
    renamed = {
        new.name: old.name
        for old, new in zip(then, now, strict=False)
        if old.name not in current and old.oid == new.oid
    }
    found = tuple(name if name in names else renamed.get(name, "") for name in key)
    return found if all(found) else ()
