"""Keeps masked and excluded data out of the topics while its names change. Pure.

The settings protect names, but DDL moves data to other names. So every table is checked against
the columns that were seen before, and only then are its rows sent. The task stops if a column would
be sent in clear, and

- it was renamed, plainly copied or generated from a protected column;
- it has appeared while a protected column has vanished, and nothing rules out a rename;
- it has a protected column's name, in a new table with all columns of that table (`_is_copy`);
- it is protected, and is part of the table's key, which masks and lists may not cover.

A stop affects every table, so a similar name only causes a warning. A column is *protected* if a
mask or `column.exclude.list` names it. Excluding a table protects none of its columns.

Tools for online schema changes fill a *work table*, which then takes the original's name. If
anything in the original is hidden, the work table is not captured, and the task goes on. No row is
lost, because the application writes to the original until the swap.

What was seen is part of the offset, so the result does not depend on restarts.
"""

import copy
import json
import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cache, partial
from logging import Logger
from typing import Final, TypeAlias

from barnabas.connect.config import Config
from barnabas.connect.connectors.capture.selection import Selection, patterns
from barnabas.connect.errors import ConnectError

_Columns: TypeAlias = dict[str, Sequence[str]]
"""Maps each column, in lower case, to the table and column under which a setting hides its data.
That pair is empty for a column that is not hidden.
"""
_WORK_TABLE: Final = re.compile(r"(.*\.)(_+)(.+?)_(?:gh[ock]|new|old|(?:\d{14}_)?del)", re.DOTALL)
_REPACK: Final = re.compile(r"repack\.(table|log)_\d+")
_DISTINCTIVE: Final = 3
"""The fewest shared columns that suggest a copied table. Many tables share one or two by chance,
such as `id` and `name`.
"""
_MAX_GONE: Final = 1000
"""How many dropped tables are remembered. The stream may not have reached their last rows yet."""


def originals(table: str) -> list[str]:
    """Return the tables for which gh-ost or pt-online-schema-change would use this name."""
    found = _WORK_TABLE.fullmatch(table)
    return [found[1] + "_" * n + found[3] for n in range(len(found[2]))] if found else []


def _is_copy(table: str, new: set[str], original: str, old: set[str]) -> bool:
    """Whether a new table looks like a copy of `original`.

    It must have all of the original's columns. If it has more, the original must have
    `_DISTINCTIVE` columns or more, or its name must be part of the new table's.
    """
    is_named = original.partition(".")[2].lower() in table.partition(".")[2].lower()
    return old == new or (old < new and (len(old) >= _DISTINCTIVE or is_named))


class Protection(Selection):
    """A `Selection` that remembers where hidden data is. It follows nothing unless `is_needed`."""

    def __init__(
        self, config: Config, log: Logger, stored: str | None, *, has_run: bool = False
    ) -> None:
        """`stored` is the text that `dump` returned before the restart, or None.

        `has_run` says that the offset has a position in the log.
        """
        super().__init__(config)
        self._clear = patterns(config["column.clear.list"])
        self._warn = cache(partial(log.warning, "%s"))
        state = json.loads(stored or "{}")
        self._is_first, self._text = "columns" not in state, ""
        self._takes_over = has_run and stored is None
        self._inherited: set[str] = set()
        """The tables that Debezium or an older release has sent, until their keys are checked."""
        self._guarded_cache: dict[str, _Columns] | None = None
        self._seen: dict[str, _Columns] = state.get("columns", {})
        self._keys: dict[str, list[str]] = state.get("keys", {})
        """By table, the protected columns that its keys had in clear before the take-over."""
        self._today: dict[str, _Columns] = {}
        self._surveyed: dict[str, Sequence[str]] = {}
        self.released: dict[str, set[str]] = {}
        """By table, the columns that the last run has hidden, and this config does not."""
        for table, columns in self._seen.items():
            # Drop origins that name no column. Release 0.4.0 stored those for excluded tables.
            columns |= self._traced(table, columns, {n: at for n, at in columns.items() if all(at)})
            for name in [n for n, origin in columns.items() if origin and self.exposes(*origin)]:
                del columns[name]
                self.released.setdefault(table, set()).add(name)

    def dump(self) -> str:
        """Serialise what was seen, for the offset. Only the offsets of older releases lack this."""
        if self.is_needed and not self._text:
            state = {"columns": self._seen, "keys": self._keys}
            self._text = json.dumps(state, separators=(",", ":"))
        return self._text or "{}"

    def copy(self) -> Protection:
        """Return a copy that can follow DDL without changing this one."""
        other = copy.copy(self)
        other._seen = dict(self._seen)
        return other

    def _traced(self, table: str, names: Iterable[str], known: _Columns) -> _Columns:
        return {
            name: (table, name)
            if self.protects(table, name)
            else known.get(name) or (() if self.keeps(table, name) else (table, name))
            for name in map(str.lower, names)
        }

    def _record(self, table: str, columns: _Columns) -> None:
        if self.is_needed:
            self._seen[table], self._text, self._guarded_cache = columns, "", None

    def survey(self, tables: Mapping[str, Sequence[str]]) -> None:
        """Take the columns of all tables from the catalog, which may be ahead of the stream.

        The config was written for the tables of the first survey, so none of them counts as a copy.
        """
        self._today = {
            name: self._today[name]
            if self._surveyed.get(name) == names
            else self._traced(name, names, {})
            for name, names in tables.items()
        }
        self._surveyed, self._guarded_cache = dict(tables), None
        if self._is_first and self._takes_over:
            self._inherited = set(tables)
        for name, released in self.released.items():
            released.intersection_update(self._today.get(name, ()))
        for name, columns in self._today.items():
            if self._is_first and not originals(name) and name not in self._seen:
                self._record(name, columns)
        for name in [each for each in self._seen if each not in tables][:-_MAX_GONE]:
            self.forget(name)
            self._keys.pop(name, None)
        self._is_first = False

    def _has_hidden(self, table: str) -> bool:
        return any(any(each.get(table, {}).values()) for each in (self._seen, self._today))

    def captures(self, schema: str, table: str) -> bool:
        """Whether the lists select a table, unless it is a work table that may hold hidden data."""
        name, excluded = f"{schema}.{table}", self.lists["table", "exclude"]
        if not super().captures(schema, table):
            return False
        if _REPACK.fullmatch(name):
            omits = bool(excluded) or any(map(self._has_hidden, self._seen))
        else:
            omits = any(
                self._has_hidden(each) or any(pattern.matches(each) for pattern in excluded)
                for each in originals(name)
            )
        if not omits or self._is_cleared(name, "*"):
            return True
        self._warn(
            f"{name} is not captured: it is named like a work table of an online schema change, "
            f"and may have masked or excluded data. If it has none, add {name}.* to column.clear.list."
        )
        return False

    def _is_cleared(self, table: str, column: str) -> bool:
        return any(each.matches(f"{table}.{column}") for each in self._clear)

    def may_quote_hidden(self, statement: str, table: str) -> bool:
        """Whether the SQL that changed `table` may spell out a hidden value."""
        words = set(re.findall(r"[\w$]+", statement.lower())) if self.is_needed else set()
        named = (each for each in self._seen if each.partition(".")[2].lower() in words)
        return any(map(self._has_hidden, (table, *named)))

    def forget(self, table: str) -> None:
        """Forget a table's columns, because a new table has taken its name."""
        self._seen.pop(table, None)
        self._text, self._guarded_cache = "", None

    def alter(self, table: str, renamed: Iterable[tuple[str, str]], dropped: Iterable[str]) -> None:
        """Follow DDL that renames and drops columns, all at once."""
        moves, known = {old.lower(): new.lower() for old, new in renamed}, self._seen.get(table, {})
        known = known | self._traced(table, moves, known)
        gone = {*moves.values(), *map(str.lower, dropped)} - moves.keys()
        if table in self._seen or any(known.values()):
            self._record(table, {moves.get(n, n): at for n, at in known.items() if n not in gone})

    def derive(self, table: str, column: str, sources: Iterable[str]) -> None:
        """Follow DDL that computes a column from others. Column names are in lower case."""
        known = self._seen.get(table, {})
        for origin in filter(None, map(known.get, sources)):
            if self.protects(*origin):
                self._record(table, known | {column: origin})

    def check_generated(self, table: str, sources: Mapping[str, Iterable[str]]) -> None:
        """Raise `ConnectError` if the catalog has a new column computed from a protected one."""
        for column, used in sources.items():
            hidden = next((each for each in used if self.protects(table, each)), None)
            if hidden and (name := column.lower()) not in self._seen.get(table, {}):
                self.refuse(table, name, (table, hidden))

    def check_key(self, table: str, columns: Collection[str]) -> None:
        """Raise `ConnectError` if a protected column is among those that keys have in clear.

        It passes if the config asks for it, or if Debezium or release 0.3.0 or older has been
        sending it, because readers depend on their keys.
        """
        names = [n for n in columns if self.protects(table, n) and not self._is_cleared(table, n)]
        if names and table in self._inherited:
            self._keys[table], self._text = names, ""
        self._inherited.discard(table)
        for name in names:
            if name not in self._keys.get(table, ()) and self.key_columns(table) is None:
                raise ConnectError(
                    f"{self._described(table, name)}, but is part of the key, which is sent in "
                    "clear; choose another key in message.key.columns. Or send it in keys: "
                    f"add {table}.{name} to column.clear.list"
                )
            self._warn(
                f"As with Debezium, the records' keys have {table}.{name} unmasked. Choose "
                "another key in message.key.columns."
            )

    def _guarded(self) -> dict[str, _Columns]:
        """Return, by table, the columns that have protected data."""
        if self._guarded_cache is None:
            self._guarded_cache = {}
            for table, columns in (self._today | self._seen).items():
                for name, at in columns.items():
                    is_sent = at and self.exposes(table, name) and self._is_cleared(table, name)
                    if at and not is_sent and self.protects(*at):
                        self._guarded_cache.setdefault(table, {})[name] = at
        return self._guarded_cache

    def known(self, table: str) -> _Columns:
        """Return a table's known columns, each with its origin. That is empty if not protected."""
        guarded = self._guarded().get(table, {})
        return {n: guarded.get(n, ()) for n in self._seen.get(table) or self._today.get(table, {})}

    def may_read_protected(self, statement: str) -> bool:
        """Whether a statement, in lower case, is worth parsing."""
        return any(
            table.partition(".")[2].lower() in statement
            and any(each in statement for each in ("*", "table", *columns))
            for table, columns in self._guarded().items()
        )

    def columns_of(self, schema: str, name: str) -> list[tuple[str, Sequence[str]]]:
        """Return the `known` columns, in order, of the table that a statement calls `name`.

        The statement writes to `schema`, so that is searched first. The log does not show the
        session's default schema, so the table may also be in any other.
        """
        if (table := f"{schema}.{name}") not in self._today:
            every = (*self._guarded(), *self._today)
            found = [each for each in every if f".{each.lower()}".endswith(f".{name}")]
            table = min(found, key=lambda each: not each.startswith(f"{schema}."), default="")
        known, today = self.known(table), self._today.get(table, {})
        return [(n, known.get(n, ())) for n in (today if known.keys() <= today.keys() else known)]

    def receive(self, table: str, columns: Iterable[str], origins: _Columns) -> None:
        """Follow a statement that copies hidden data into some of a table's `columns`."""
        known = self._seen.get(table) or self._traced(table, columns, {})
        if new := {
            n: at
            for n, at in origins.items()
            if n not in self._guarded().get(table, ()) and known.get(n) != at
        }:
            self._record(table, known | new)

    def inherit(self, table: str, source: str, *, renamed: bool) -> None:
        """Follow DDL that renames `source` to `table`, or creates `table` with its columns."""
        unseen = (
            () if table in self._seen else self._today.get(source) or self._today.get(table, {})
        )
        columns = self._seen.get(source) or self._traced(source, unseen, {})
        is_known = renamed and source in self._seen
        if any(columns.values()) or (is_known and (originals(source) or table not in self._seen)):
            self._record(table, columns)

    def check_renamed(self, table: str) -> None:
        """Raise `ConnectError` if the DDL that was followed has exposed a column of this table."""
        columns = self._seen.get(table, {})
        self._compare(columns, table, columns, tuple)

    def check(
        self,
        table: str,
        columns: Iterable[str],
        unrelated: Callable[[], Collection[str]] = tuple,
        today: str = "",
    ) -> None:
        """Raise `ConnectError` if rows with these columns may expose protected data.

        `unrelated` returns the columns, in lower case, that are known to be added or dropped rather
        than renamed. `today` is the table's name in the catalog, if the rows are older than that.
        """
        if not self.is_needed:
            return
        names = [each.lower() for each in columns]
        self._compare(self._seen.get(table, {}), table, names, unrelated)
        self._compare(self._today.get(today, {}), table, names, unrelated)
        new = [name for name in names if name not in self._seen.get(table, ())]
        similar: _Columns = {}
        for other, guarded in self._guarded().items() if new else ():
            if other == table:
                similar |= {n: at for n in new for old, at in guarded.items() if old in n}
            elif table not in self._seen:
                namesakes, old = {n: guarded[n] for n in new if n in guarded}, {*self.known(other)}
                # The copy may be from before, during or after a migration of the original.
                now = {*self._today.get(other, old)}
                if any(_is_copy(table, {*new}, other, at) for at in (old, old & now, now) if at):
                    self._compare(namesakes, table, namesakes, tuple)
                similar |= namesakes
        for name, origin in similar.items():
            if self.exposes(table, name) and not self._is_cleared(table, name):
                self._warn(f"{table}.{name} is sent in clear, unlike {'.'.join(origin)}.")

    def accept(self, table: str, columns: Iterable[str], *, keep_former: bool = False) -> None:
        """Remember columns that `check` has passed.

        Pass `keep_former` if they come from the catalog, so that the stream may have older rows.
        """
        known = self._seen.get(table, {})
        self._record(table, (known if keep_former else {}) | self._traced(table, columns, known))

    def _compare(
        self,
        known: _Columns,
        table: str,
        names: Collection[str],
        unrelated: Callable[[], Collection[str]],
    ) -> None:
        # A column that an include list merely omits may be renamed into that list.
        guarded = {n: at for n, at in known.items() if at and self.protects(*at)}
        new = [name for name in names if name not in known]
        lost = [name for name in guarded if new and name not in names and name not in unrelated()]
        successors = sum(not self.exposes(table, each) for each in new)
        for name in names:
            if name in guarded:
                self.refuse(table, name, guarded[name])
            elif len(lost) > successors and name in new and name not in unrelated():
                self.refuse(table, name, guarded[lost[0]])

    def refuse(self, table: str, column: str, origin: Sequence[str]) -> None:
        """Raise `ConnectError` for a column with protected data, unless a setting covers it."""
        if self.exposes(table, column) and not self._is_cleared(table, column):
            raise ConnectError(
                f"{self._described(*origin)}, but its data may be sent as {table}.{column}; add "
                "that name to the setting, and keep the other one. Or send it: add "
                f"{table}.{column} to column.clear.list"
            )

    def _described(self, table: str, column: str) -> str:
        mask = self.mask(table, column)
        is_cut = mask and mask.action == "truncate" and self.keeps(table, column)
        return f"{table}.{column} is {'truncated' if is_cut else 'masked or excluded'}"
