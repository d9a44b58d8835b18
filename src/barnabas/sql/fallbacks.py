"""Finds the column types with which a query runs, if it does not with the usual ones.

The usual types come from the records in the range, and may say too little. A field is null throughout,
or missing, or holds decimals as text. So each field that the query names has *options*: other types
that change none of its values. DuckDB judges each attempt by binding the query, and the fewest
changes win. If only a cast that may lose values helps, the error advises it.
"""

import re
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any, Final, NamedTuple

import duckdb

from barnabas.rows.comparisons import NUMBER
from barnabas.rows.inference import ANY_KEY, FieldPath, Type
from barnabas.sql.fields import ITEM, Field, field_at, uncastable
from barnabas.sql.spool import Spool
from barnabas.sql.views import columns_of

_MAX_ATTEMPTS: Final = 150
_MAX_KEYS: Final = 1000
_NULL: Final = "NULL"
_MISSING: Final = re.compile(
    r'(?:Referenced (?:column|table)|column named|Error: Column|find (key)) "(.+?)"(?:\s|$)'
)
_OF_TYPES: Final = re.compile(r"\btypes?\b|struct|Cannot (extract|compare|mix)|Conversion|convert")
_CUT: Final = "{} is text, because some of its times have nanoseconds; this query cuts them off"
_ASSUMED: Final = (
    "{}: no record in or near the range has {!r}, so it is NULL; check for a typo or a new name"
)
_MIXED: Final = (
    "{} is text, because its schema has changed between a number and a time, and it holds both; "
    "the numbers are compared as text"
)


class Option(NamedTuple):
    """Another type for a field. With `advice`, the user has to choose it."""

    kind: Type
    warning: str = ""
    advice: str = ""


_Changes = dict[tuple[str, FieldPath], Option]
"""The chosen options, by topic and path."""
Bind = Callable[[list[Spool]], str | None]
"""Returns DuckDB's error for the query over these spools, if there is one."""
Unsure = Callable[[Spool, FieldPath], bool]
"""Returns whether the object at a path may have keys that no record in the range has."""


def fields_named(spool: Spool, sql: str) -> Iterator[Field]:
    """Yield the fields, at any depth, whose names are in the query. Lists stand for their items."""
    words = set(re.findall(r"\w+", sql.lower()))

    def within(field: Field | None) -> Iterator[Field]:
        while field and isinstance(field.known, list):
            field = field.inner(ITEM)
        if field and words.issuperset(re.findall(r"\w+", field.path[-1].lower())):
            yield field
        if field and isinstance(field.known, dict):
            for name in field.known:
                yield from within(field.inner(name))

    for _, column, _ in columns_of(spool.schema.fields):
        if words.issuperset(re.findall(r"\w+", column.lower())):
            yield from within(field_at(spool, (column,)))


def mixed_times(cursor: Any, spool: Spool, sql: str) -> Iterator[str]:
    """Warn of each named field that has both numbers and times, since no later version unites them."""
    for field in fields_named(spool, sql) if spool.schema.times else ():
        is_text = field.kind == "VARCHAR" and spool.schema.time_type(field.path)
        if is_text and field.has(cursor, f"regexp_full_match(v, '{NUMBER}')"):
            yield _MIXED.format(field.label)


def _options(cursor: Any, field: Field, sql: str) -> tuple[Option | None, list[Option]]:
    """Return a field's most likely option, or None, and its other options."""
    kind, known, label, column = field.kind, field.known, field.label, field.column
    if isinstance(known, dict) and ANY_KEY in known and isinstance(kind, dict):
        return None, [*_structs(cursor, field, known[ANY_KEY], sql), Option("JSON")]
    if known == {}:
        return None, [Option(dict.fromkeys(re.findall(r"\w+", sql.lower()), _NULL))]
    if isinstance(kind, dict):
        return None, []
    if kind == "INTERVAL":
        return None, [Option("VARCHAR")]
    advice = f"{label} is {'text' if kind == 'VARCHAR' else kind}; write `{{}}`"
    as_number = Option("DOUBLE", advice=advice.replace("{}", f"try_cast({column} as double)"))
    if kind != "VARCHAR":
        as_text = Option("VARCHAR", advice=advice.replace("{}", f"{column}::text"))
        return None, [as_number if kind == "JSON" else as_text]
    if not field.has(cursor, "v is not null"):
        return Option(_NULL), [Option("TIMESTAMPTZ"), Option("DOUBLE")]
    if exact := field.decimal(cursor):
        return Option(exact), []
    time = field.spool.schema.time_type(field.path)
    if time and not field.has(cursor, uncastable(time)):
        return None, [Option(time, _CUT.format(label))]
    as_time = Option("TIMESTAMPTZ", advice=advice.replace("{}", f"{column}::timestamptz"))
    return None, [as_number, as_time]


def _structs(cursor: Any, field: Field, inner: Type, sql: str) -> Iterator[Option]:
    """Yield options that turn a map into a struct, which `labels.*` needs.

    In the second option, keys that the query names become decimals if all their values are.
    """
    keys = f"select unnest(map_keys(v)) as k from ({field.values})"
    ordered = f"select k from (select k, row_number() over () as n from ({keys})) group by k order by min(n)"
    found = [key for (key,) in cursor.execute(f"{ordered} limit {_MAX_KEYS + 1}").fetchall()]
    if len(found) <= _MAX_KEYS:
        struct: dict[str, Type] = dict.fromkeys(found, inner)
        yield Option(struct)
        for key in [each for each in found if each in sql] if inner == "VARCHAR" else ():
            own = field.inner(key)
            struct = struct | {key: (own and own.decimal(cursor)) or inner}
        yield Option(struct)


class Fallback:
    """The search for one query. The views of the spools must exist when it is created.

    Where it is `unsure`, a name that no record has is taken for a field, with a warning.
    """

    def __init__(
        self, cursor: Any, sql: str, spools: list[Spool], bind: Bind, unsure: Unsure
    ) -> None:
        self._spools, self._bind, self._unsure = spools, bind, unsure
        self._fields = [field for spool in spools for field in fields_named(spool, sql)]
        self._likely: _Changes = {}
        self._options: dict[tuple[str, FieldPath], list[Option]] = {}
        for field in self._fields:
            place, (first, others) = (field.spool.topic, field.path), _options(cursor, field, sql)
            self._likely |= {place: first} if first else {}
            self._options[place] = others
        self._other_error = ""
        self.casts = "".join(
            f"\n{field.label} is text; write `{field.column}::{kind.lower()}` where a number is needed"
            for field in self._fields
            if (kind := str(self._likely.get((field.spool.topic, field.path), Option("")).kind))
            if kind.startswith("DECIMAL")
        )
        """Advice for a query that uses a field both as text and as a number."""

    def find(self, error: str) -> tuple[list[Spool], list[str]]:
        """Return spools over which the query binds, and warnings. Raises `duckdb.BinderException`.

        `error` is the one with the usual types.
        """
        changes = self._search(advising=False)
        changes = self._search(advising=True) if changes is None else changes
        if changes is None:
            raise duckdb.BinderException(
                self._other_error or error.partition("\n\t")[0] + self.casts
            )
        for place in list(changes):
            fewer = {other: each for other, each in changes.items() if other != place}
            changes = changes if self._bind(self._changed(fewer)) else fewer
        if advice := [each.advice for each in changes.values() if each.advice]:
            raise duckdb.BinderException("\n".join([*advice, error.partition("\n")[0]]))
        return self._changed(changes), [each.warning for each in changes.values() if each.warning]

    def _search(self, *, advising: bool) -> _Changes | None:
        """Search for types with which the query binds, changing one field at a time.

        An attempt that changes the error has made progress, so the search continues from it first.
        """
        error = self._bind(self._changed(self._likely))
        if error is None:
            return self._likely
        todo, tried = deque([(self._likely, error)]), [self._likely]
        while todo and len(tried) < _MAX_ATTEMPTS:
            changes, error = todo.popleft()
            if _MISSING.search(error) or not _OF_TYPES.search(error):
                self._other_error = self._other_error or error
            progress: list[tuple[_Changes, str]] = []
            for step in self._steps(changes, error, advising):
                if step not in tried:
                    tried.append(step)
                    if (found := self._bind(self._changed(step))) is None:
                        return step
                    (todo if found == error else progress).append((step, found))
            todo.extendleft(reversed(progress))
        return None

    def _steps(self, changes: _Changes, error: str, advising: bool) -> Iterator[_Changes]:
        if missing := _MISSING.search(error):
            structs = [(e.spool, e.path) for e in self._fields if isinstance(e.known, dict)]
            for spool, holder in structs if missing[1] else [(e, ()) for e in self._spools]:
                if self._unsure(spool, holder):
                    name = ".".join(path := (*holder, missing[2]))
                    warning = _ASSUMED.format(spool.topic, name)
                    yield changes | {(spool.topic, path): Option(_NULL, warning)}
        elif _OF_TYPES.search(error):
            for place, options in self._options.items():
                if place in changes:
                    yield {other: each for other, each in changes.items() if other != place}
                yield from (changes | {place: e} for e in options if advising or not e.advice)

    def _changed(self, changes: _Changes) -> list[Spool]:
        def of(spool: Spool) -> Spool:
            types = {path: e.kind for (topic, path), e in changes.items() if topic == spool.topic}
            return replace(spool, schema=spool.schema.with_types(types))

        return list(map(of, self._spools))
