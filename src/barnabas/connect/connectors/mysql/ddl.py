"""Follows DDL in the log, to know where hidden data is and which tables lack rows.

MySQL's tables have no lasting ids, so the offset lists the names whose changes are being sent. A
captured table that is not in that list, and whose creation is not in the log, is newly listed.

An online schema change creates a work table, alters and fills it, and swaps it with the original.
That swap counts as if the work table's ALTER had run on the original.
"""

import json
from logging import Logger
from typing import Any

from barnabas.connect.connectors.capture.coverage import Coverage
from barnabas.connect.connectors.capture.protection import Protection, originals
from barnabas.connect.connectors.mysql.binlog import BinlogPosition
from barnabas.connect.connectors.mysql.columns import Name
from barnabas.connect.connectors.mysql.queries import kept_names
from barnabas.connect.connectors.mysql.server import Server
from barnabas.connect.connectors.mysql.statements import TEXT_TYPES, Statement


def trace(protection: Protection, statement: Statement) -> None:
    """Tell `protection` to which names a statement moves data."""
    for at, name in enumerate(each.full_name for each in statement.tables):
        source = statement.former[at].full_name if statement.former else name
        protection.alter(source, statement.renamed_columns, statement.dropped_columns)
        for column in statement.definitions:
            protection.derive(source, column.name, kept_names(column.sources))
        for partner in (each.full_name for each in statement.partners):
            protection.inherit(partner, name, renamed=False)
            protection.inherit(name, partner, renamed=False)
        if statement.former:
            protection.inherit(name, source, renamed=True)
        elif statement.kind == "create":
            if not statement.is_conditional:
                protection.forget(name)
            for model in [statement.like.full_name] if statement.like else originals(name):
                protection.inherit(name, model, renamed=False)


class Followed:
    """The names of the captured tables, and the online schema changes, at the stream's position."""

    def __init__(
        self, server: Server, log: Logger, coverage: Coverage[Name], stored: str | None
    ) -> None:
        """`stored` comes from `dump`. With None, every captured table counts as whole."""
        self._server, self._log, self._coverage, self._text = server, log, coverage, ""
        self._unchecked, self._end = set(server.captured()), server.status().place
        state: Any = json.loads(stored) if stored else {"tables": self._unchecked}
        self._names = set(filter(server.captures, map(Name._make, state["tables"])))
        self._altered: dict[str, str] = state.get("altered", {})
        """For each altered work table, why its rows differ from the original's, if they do."""
        self._dropped: dict[str, list[str]] = state.get("dropped", {})
        """The columns that each table has lost. Copies still have them, with their old values."""
        texts = server.columns(types=TEXT_TYPES)
        self._texts: dict[str, list[str]] = {
            name.oid: [each.lower() for each in texts.get(name.full_name, ())]
            for name in sorted(self._unchecked)
        } | state.get("texts", {})
        """Each table's text columns. An ALTER does not say which type a column had before."""
        coverage.resume(sorted(self._names))

    def dump(self) -> str:
        """Serialise the state for the offset."""
        if not self._text:
            changes = {"altered": self._altered, "dropped": self._dropped, "texts": self._texts}
            self._text = json.dumps({"tables": sorted(self._names), **changes})
        return self._text

    def reach(self, place: BinlogPosition) -> None:
        """Report the newly listed tables, once the stream has passed all DDL before the start."""
        if self._unchecked and place >= self._end:
            for name in sorted(self._unchecked - self._names):
                self._coverage.lacks(name, "it is newly listed")
            self._names |= self._unchecked
            self._unchecked, self._text = set(), ""

    def follow(self, statement: Statement, place: BinlogPosition) -> None:
        """Apply the DDL at `place`, and warn of rows that it removes without an event."""
        self.reach(place)
        kind, self._text, removed = statement.kind, "", list[Name]()
        for former, name in zip(statement.former, statement.tables, strict=False):
            removed += self._rename(former, name, is_replaced=former in statement.tables)
        if kind == "database" and statement.moves_rows:
            removed += self._drop(*(n for n in self._names if n.database == statement.database))
        for name in () if kind == "rename" else (*statement.tables, *statement.partners):
            if kind == "drop" or (kind == "create" and statement.moves_rows):
                removed += self._drop(name)
            if kind == "create" and (self._server.captures(name) or self._original(name)):
                model = self._texts.get(statement.like.oid, []) if statement.like else []
                own = [each.name for each in statement.definitions if each.type in TEXT_TYPES]
                if not statement.is_conditional or name.oid not in self._texts:
                    self._texts[name.oid] = model + own
            if kind == "create" and self._server.captures(name):
                # MySQL logs CREATE TABLE IF NOT EXISTS even if the table exists.
                if not statement.is_conditional or name not in self._unchecked:
                    self._names.add(name)
            elif kind in ("alter", "index"):
                self._alter(name, statement)
                removed += [name] * (statement.moves_rows and name in self._names)
        if removed:
            self._log.warning(
                "DDL has dropped, renamed or moved rows of %s. They get no events, so copies differ "
                "until they are emptied and get a snapshot.",
                ", ".join(sorted({each.full_name for each in removed})),
            )

    def _original(self, name: Name) -> Name | None:
        """Return the captured table of which `name` is a work table, if it is one."""
        tables = (each.removeprefix(f"{name.database}.") for each in originals(name.full_name))
        return min(self._names.intersection(Name(name.database, t) for t in tables), default=None)

    def _alter(self, name: Name, statement: Statement) -> None:
        table = self._original(name) or name
        if table not in self._names:
            return
        if dropped := {
            *self._dropped.get(table.oid, ()),
            *statement.dropped_columns,
            *(old.lower() for old, _ in statement.renamed_columns),
        }:
            self._dropped[table.oid] = sorted(dropped)
        changes = statement.changes_values or dropped.intersection(statement.added_columns)
        # The tools fill a work table with INSERT IGNORE, which is never strict.
        may_cut = statement.converts and table != name
        why = (
            "DDL has changed its values"
            if self._retype(name, statement) or changes or may_cut
            else ""
        )
        if table != name:
            if statement.adds_unique_key or statement.moves_rows:
                why = "its online schema change may have dropped rows, which get no delete events"
            self._altered[name.oid] = why or self._altered.get(name.oid, "")
        elif why or statement.partners:
            self._coverage.lacks(name, why or "DDL has moved rows", repeats=bool(why))

    def _retype(self, name: Name, statement: Statement) -> bool:
        """Follow an ALTER in `_texts`. Return whether it redefines a column that was not text."""
        moves = {old.lower(): new.lower() for old, new in statement.renamed_columns}
        kept = set(self._texts.get(name.oid, ())).difference(statement.dropped_columns)
        before = {moves.get(each, each) for each in kept}
        defined = {each.name for each in statement.definitions}
        texts = {each.name for each in statement.definitions if each.type in TEXT_TYPES}
        self._texts[name.oid] = sorted(before - defined | texts)
        return bool(defined.difference(before, statement.added_columns))

    def _drop(self, *names: Name) -> list[Name]:
        """Forget tables, and return those whose rows stay behind in copies."""
        missed = [each for each in names if each in self._names and not self._original(each)]
        for name in names:
            self._names.discard(name)
            self._altered.pop(name.oid, None)
            self._dropped.pop(name.oid, None)
            self._texts.pop(name.oid, None)
            self._coverage.forget(name.oid)
        return missed

    def _rename(self, former: Name, name: Name, *, is_replaced: bool) -> list[Name]:
        why, is_swap = self._altered.get(former.oid), name.full_name in originals(former.full_name)
        is_retired = former.full_name in originals(name.full_name)
        if self._server.captures(name):
            self._texts[name.oid] = self._texts.get(former.oid, [])
        if is_swap and name in self._names:
            self._log.info("An online schema change has replaced %s.", name.full_name)
            if why != "":
                unknown = "it was replaced, and rows that are gone get no delete events"
                self._coverage.lacks(name, why or unknown, repeats=bool(why))
        elif self._server.captures(name) and not self._server.is_derived(name):
            self._names.add(name)
            if not is_retired:
                self._coverage.lacks(name, "it is captured under a new name")
        # gh-ost can also swap in two statements.
        return [] if is_retired and (is_replaced or self._altered) else self._drop(former)
