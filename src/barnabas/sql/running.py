"""One run of a query: fetches its records, creates its views, and lets DuckDB run it."""

import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Any, Final, NamedTuple

import duckdb

from barnabas.client.positions import TimeRange
from barnabas.client.record_formats import OTLP_LOGS
from barnabas.rows.inference import MAX_COLUMNS, Declared, widenings
from barnabas.sql.columns import Columns
from barnabas.sql.copying import Copy
from barnabas.sql.errors import NoFields, SqlError
from barnabas.sql.fallbacks import Fallback, Unsure, mixed_times
from barnabas.sql.peeks import FieldTypes, Peek, Rows, peek
from barnabas.sql.retyping import key_macros, timed_rows, with_keys, with_times
from barnabas.sql.spool import UNDECODED, Spool
from barnabas.sql.text_numbers import numbers_in_text, ordered_as_numbers
from barnabas.sql.text_times import compared_as_times
from barnabas.sql.views import (
    TYPE,
    VALUE,
    VERSION,
    field_types,
    identifier,
    renamed_fields,
    stored_rows,
    tail_name,
    typed_rows,
    used_names,
    view,
)

_FIRST_PEEK_RECORDS: Final = 10_000
"""The number of records of each topic that are fetched before a peek is first tried.

Each further attempt fetches four times as many as the one before.
"""
_BATCH_ROWS: Final = 16_384
_NO_FIELDS: Final = "{}: the column _value has the text of {} without fields (see {})"
_AS_TIMES: Final = "{}: the integers in {} are taken for times; `--as-written` keeps them"
_UNDECODED: Final = (
    "{}: {} cannot be decoded (see {}; {}). Read another range or value format, or count such "
    'records as rows without fields: pass --keep-unparsed (`keep_unparsed=True` in Python, "Keep '
    'undecoded" in the console).'
)


class Outcome(NamedTuple):
    """The rows, the number of unparsed values in each topic that has any, and the warnings."""

    rows: Rows
    unparsed: dict[str, int]
    warnings: list[str]


@dataclass
class Query:
    """A query, and the cursor on which its views exist."""

    cursor: Any
    sql: str
    times: TimeRange
    keep_unparsed: bool
    time_zone: str
    as_written: bool

    def __post_init__(self) -> None:
        self.names = used_names(self.cursor, self.sql)
        self._casts = ""
        self._keyed = self.sql
        """The query as `_retyped` has last rewritten it."""
        self._words = set(re.findall(r"\w+", self.sql.lower()))
        is_shown = self.keep_unparsed or "_value" in self._words
        self.has_value = is_shown if self.names is None else "_value" in self.names

    def run(self, copies: list[Copy], kept: list[Columns]) -> Outcome:
        """Fetch what the query needs, and run it. `kept` are the typed columns that it may use."""
        found = peek(self.cursor, self.sql, [each.spool.topic for each in copies])
        spools, early = self._fetch(copies, found)
        if found and early:
            outcome = self._outcome(spools, [], early)
            if found.is_provisional(early):
                outcome.warnings.extend(_sampled(each) for each in copies if not each.is_complete)
            return outcome
        retyped = self._retyped(spools)
        try:
            return self._outcome(retyped, kept if found is None or found.computes else [])
        except duckdb.BinderException as error:
            spools, warnings = self._fall_back(copies, spools, retyped, str(error))
        try:
            outcome = self._outcome(spools, [])
        except duckdb.ConversionException as error:
            raise duckdb.ConversionException(f"{error}{self._casts}") from None
        return outcome._replace(warnings=outcome.warnings + warnings)

    def _retyped(self, spools: list[Spool]) -> list[Spool]:
        """Return the spools with the types that `retyping.py` finds for this query."""
        kinds = str([field_types(each, self.names) for each in spools])
        self._keyed, has_keys = self.sql, "JSON" in kinds and re.search(r"[.[]|struct_", self.sql)
        if not has_keys and not any(
            each.schema.counted - each.schema.declared.keys() for each in spools
        ):
            return spools
        rows = {each.topic: self._show(each) for each in spools}
        if not self.as_written:
            spools = [with_times(self.cursor, each, rows[each.topic]) for each in spools]
        self._keyed, spools = with_keys(self.cursor, self.sql, spools, rows)
        return spools

    def _fall_back(
        self, copies: list[Copy], inferred: list[Spool], spools: list[Spool], error: str
    ) -> tuple[list[Spool], list[str]]:
        """Find types that fit the query, if need be among the records around its range."""

        def search(unsure: Unsure) -> tuple[list[Spool], list[str]]:
            sql = compared_as_times(self.cursor, self._keyed, spools).intended or self._keyed
            fallback = Fallback(self.cursor, sql, spools, partial(self._bind, sql), unsure)
            self._casts = fallback.casts
            return fallback.find(error)

        try:
            is_bounded = any(each.range.bounds != TimeRange() for each in copies)
            if is_bounded or all(each.range.is_whole for each in copies):
                return search(lambda spool, path: spool.schema.leaves_open(path))
            with suppress(duckdb.BinderException):
                return search(lambda _spool, _path: False)
            around = [each.around() for each in copies]
            spools = [s.with_types_of(a.batches) for s, a in zip(inferred, around, strict=True)]
            for spool in (spools := self._retyped(spools)):
                self._show(spool)
            partly = {s.topic for s, a in zip(spools, around, strict=True) if not a.is_all}
            return search(lambda s, path: s.topic in partly or s.schema.leaves_open(path))
        except duckdb.BinderException as failure:
            for spool in spools:
                if not spool.schema.fields:
                    why = f" ({spool.reason})" if spool.reason else ""
                    text = f"Topic {spool.topic} has no JSON records in this range{why}"
                    raise NoFields(f"{text}, so it has no fields. {failure}") from None
            raise

    def _bind(self, sql: str, spools: list[Spool]) -> str | None:
        try:
            for spool in spools:
                self._show(spool, source=identifier(tail_name(spool)))
            self.cursor.sql(sql)
        except duckdb.Error as error:
            return str(error)
        return None

    def _outcome(
        self, spools: list[Spool], kept: list[Columns], early: Rows | None = None
    ) -> Outcome:
        cursor, unparsed, warnings = self.cursor, {}, []
        for spool in spools:
            own = next((each for each in kept if each.spool.directory == spool.directory), None)
            rows = self._show(spool, kept=own)
            count, place = _found(cursor, spool, rows, f"_declared = {UNDECODED}")
            if count and not self.keep_unparsed:
                raise SqlError(_UNDECODED.format(spool.topic, _records(count), place, spool.reason))
            count, place = _found(cursor, spool, rows)
            if count:
                unparsed[spool.topic] = count
                warnings.append(_NO_FIELDS.format(spool.topic, _records(count), place))
            warnings += [
                *_warnings(spool, self.sql, self.names),
                *mixed_times(cursor, spool, self.sql),
            ]
        timed = compared_as_times(cursor, self._keyed, spools)
        sql = ordered_as_numbers(cursor, timed.sql, spools)
        warnings += numbers_in_text(cursor, sql, [each.topic for each in spools])
        if early is None:
            relation = cursor.sql(sql)
            types = relation.types
            early = Rows(relation.to_arrow_reader(_BATCH_ROWS), types)
        return Outcome(early, unparsed, warnings + timed.warnings)

    def _show(
        self,
        spool: Spool,
        *,
        wide: Declared | None = None,
        kept: Columns | None = None,
        source: str | None = None,
    ) -> str:
        """Create the view through which the query reads a spool, under the topic's name.

        Returns the SQL that selects the spool's stored rows. `wide` replaces some inferred types.
        With `kept`, the view reads those typed columns instead of the JSON. With `source`, it reads
        only that table, which is enough to bind a query.
        """
        spool.finish()
        if wide is None and source is None:
            self.cursor.register(tail_name(spool), spool.tail())
        name, types = identifier(spool.topic), field_types(spool, self.names, wide)
        if self.has_value:
            types[VALUE] = "VARCHAR"
        if "_type" in self._words or (self.names is None and len(spool.schema.type_names) > 1):
            types[TYPE] = "VARCHAR"
        if "_schema_version" in self._words:
            types[VERSION] = "INTEGER"
        for macro in key_macros(spool, wide or {}):
            self.cursor.execute(macro).fetchall()
        kept = None if spool.schema.converted else kept
        columns = kept.source(self.cursor, self.time_zone, types) if kept else None
        rows = stored_rows(spool, self.times, columns or source)
        typed = rows if columns else typed_rows(timed_rows(spool, rows), types, self.sql)
        select = view(spool, typed, types)
        self.cursor.execute(f"create or replace temp view {name} as {select}").fetchall()
        return rows

    def _has_text(self, spool: Spool) -> bool:
        return spool.has_unparsed() and _found(self.cursor, spool, self._show(spool))[0] > 0

    def _fetch(self, copies: list[Copy], found: Peek | None) -> tuple[list[Spool], Rows | None]:
        """Fetch the records that the query needs.

        Returns the spools, and the query's result if it is a peek that was answered early.
        """
        step = inf if found is None else _FIRST_PEEK_RECORDS
        while True:
            for each in copies:
                each.fetch(step)
            spools = [each.sample(self.names) for each in copies]
            if self.names is None:  # All topics gain `_value` together, so that a union still fits.
                self.has_value = self.has_value or any(map(self._has_text, spools))
            if found is None or all(each.is_complete for each in copies):
                return spools, None
            for spool in (spools := self._retyped(spools)):
                self._show(spool)
            fields = {name.lower() for spool in spools for name in spool.schema.fields}
            samples = [s for s, each in zip(spools, copies, strict=True) if not each.is_complete]
            types: dict[str, FieldTypes] = {}
            for spool in samples:
                for path, kind in widenings(spool.schema.fields, spool.schema.declared):
                    types.setdefault(kind, {})[spool.topic, path] = kind
            sql = compared_as_times(self.cursor, self._keyed, spools).sql
            tried = found if sql == self.sql else peek(self.cursor, sql, [s.topic for s in spools])
            # Whether a field's texts are all numbers is known only at the end of the range.
            if ordered_as_numbers(self.cursor, sql, spools, is_sample=True) != sql:
                tried = None
            widen = partial(self._widen, samples)
            if tried and (early := tried.rows(self.cursor, fields, types.values(), widen)):
                return spools, early
            step *= 4

    def _widen(self, spools: list[Spool], types: FieldTypes) -> None:
        for spool in spools:
            self._show(
                spool, wide={p: kind for (topic, p), kind in types.items() if topic == spool.topic}
            )


def _found(
    cursor: Any, spool: Spool, rows: str, condition: str = "_text is not null"
) -> tuple[int, str]:
    """Return how many unparsed values meet the condition, and the place of the last."""
    if not spool.has_unparsed():
        return 0, ""
    count, last = cursor.execute(
        f"select count(*), max((_partition, _offset)) from ({rows}) where {condition}"
    ).fetchall()[0]
    return count, f"partition {last[0]}, offset {last[1]}" if count else ""


def _records(count: int) -> str:
    return "1 record" if count == 1 else f"{count} records"


def _sampled(copy: Copy) -> str:
    topic = copy.spool.topic
    return (
        f"{topic}: columns and types come from the first {copy.covered:,} records and a few of the "
        f"last; `summarize {identifier(topic)}` reads all"
    )


def _warnings(spool: Spool, sql: str, names: frozenset[str] | None) -> Iterator[str]:
    if spool.schema.truncated:
        yield (
            f"{spool.topic}: only the first {MAX_COLUMNS} fields are columns; "
            "read the others with _value->>'name'"
        )
    for field, column in renamed_fields(spool, sql).items():
        yield (
            f"{spool.topic}: the field {field!r} is the column {column!r}, because its name is "
            "taken; column names ignore case"
        )
    if "resourceLogs" in spool.schema.fields and "resourcelogs" not in sql.lower():
        yield f"{spool.topic}: for a row for each log, choose the value format {OTLP_LOGS}"
    if (newest := spool.decoder.newest) and newest.problem:
        yield f"{spool.topic}: old records keep their own schemas' types ({newest.problem})"
    for field, text in sorted(newest.assumed) if newest else ():
        if names is None or field.lower() in names:
            yield f"{spool.topic}: {text}; `--as-written` reads each record by its own version"
    for path in sorted(spool.schema.converted | spool.schema.assumed):
        if names is None or path[0].lower() in names:
            yield _AS_TIMES.format(spool.topic, ".".join(path))
    for part, form in sorted(spool.guesses):
        yield f"{spool.topic}: binary {part}s are read as {form}; choose a {part} format to be sure"
