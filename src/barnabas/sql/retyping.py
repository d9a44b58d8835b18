"""Applies the two rules of `rows/inference.py` that need the stored values of a query's range.

A key of a JSON object acts as a struct's field would. The object stays JSON, and each `m.k` or
`m['k']` becomes a call of a macro. The macro has the type, so that the query need not change when
`fallbacks.py` or `peeks.py` tries another.

An integer in a field that has become one of Connect's times is such a time.
"""

import json
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import reduce
from itertools import groupby
from operator import itemgetter
from typing import Any, Final

from barnabas.rows.inference import Declared, FieldPath
from barnabas.sql.fields import field_at, key_macro, member, spelling
from barnabas.sql.spool import Spool
from barnabas.sql.tracing import Rewriter, Trace, key_of
from barnabas.sql.views import Node, literal, parse, transform_type, unparse

_INSTANT: Final = "when abs(#) between 1e11 and 1e15 then epoch_ms(#)"
_TIMES: Final = {
    "DATE": f"case when abs(#) < 1e6 then date '1970-01-01' + #::int {_INSTANT}::date end",
    "TIME": f"case when # between 0 and 86399999 then epoch_ms(#)::time {_INSTANT}::time end",
    "TIMESTAMPTZ": "case when abs(#) < 1e15 then make_timestamptz(# * 1000) end",
}
"""The time that an integer stands for, or null. A date or a time of day may be cut from an instant."""
_STAND_IN: Final = """case when starts_with(v, '"') then '""'
    when starts_with(v, '{') or starts_with(v, '[') then v when contains(v, '.') then '0.5'
    when regexp_full_match(v, '-?[0-9]{1,15}') then '0' else v end"""
"""One JSON text for all strings, one for all fractions, and one for all short integers.

Their digits and letters have no effect on a type, so Python need not see each of them.
"""
_BATCH_ROWS: Final = 16_384


def with_times(cursor: Any, spool: Spool, rows: str) -> Spool:
    """Return a spool in which the fields that have only integers and times are times."""
    schema, paths = spool.schema, []
    for path in schema.counted - schema.declared.keys():
        field, kind = field_at(spool, path), schema.times[path]
        if field and (field.path, field.kind) == (path, "VARCHAR") and kind in _TIMES:
            field = field._replace(values=f"with stored as ({rows}) {field.stored}")
            lost = f"(v ->> '$') is not null and try_cast(v ->> '$' as {kind}) is null"
            is_time = f"{_time('v', kind)} is not null"
            if field.has(cursor, is_time) and not field.has(cursor, f"{lost} and not {is_time}"):
                paths.append(path)
    return replace(spool, schema=schema.with_times(paths)) if paths else spool


def _time(value: str, kind: str) -> str:
    number = f"if(json_type({value}) like '%BIGINT', try_cast({value} as bigint), null)"
    return _TIMES[kind].replace("#", number)


def timed_rows(spool: Spool, rows: str) -> str:
    """Return the stored `rows`, with times in place of the integers that `with_times` has found."""
    for path in sorted(spool.schema.converted):
        value = reduce(lambda inner, key: member(key, inner), path, "_json")
        patch = time = _time(value, spool.schema.times[path])
        for key in reversed(path):
            patch = f"json_object({literal(key)}, {patch})"
        patched = f"if({time} is not null, json_merge_patch(_json, {patch})::varchar, _json)"
        rows = f"select * replace ({patched} as _json) from ({rows})"
    return rows


def key_macros(spool: Spool, wide: Declared) -> Iterator[str]:
    """Yield the statements that define the macros of the typed keys."""
    for path in spool.schema.keys:
        kind = literal(json.dumps(transform_type(spool.schema.key_type(path, wide))))
        value = f"json_transform({member(path[-1])}, {kind})"
        yield f"create or replace temp macro {key_macro(spool, path)}(v, name) as {value}"


def with_keys(
    cursor: Any, sql: str, spools: list[Spool], rows: Mapping[str, str]
) -> tuple[str, list[Spool]]:
    """Return the query with macros for its keys of JSON objects, and spools that have their types.

    The views must exist. `rows` has the SQL for each topic's stored rows.
    """
    tree, keys = parse(cursor, sql), _Keys(cursor, spools, rows)
    keys.query(tree["statements"][0]["node"], {}, [])
    return unparse(cursor, keys.changed(tree)) if keys.changes else sql, [*keys.spools.values()]


class _Keys(Rewriter):
    def __init__(self, cursor: Any, spools: list[Spool], rows: Mapping[str, str]) -> None:
        super().__init__(cursor, spools)
        self._rows = rows

    def compare(self, node: Node, trace: Trace) -> None:
        """Replace a key of a JSON object. The object may be such a key itself."""
        if (step := key_of(node)) is None:
            return
        holder, key = step
        paths = dict.fromkeys(trace(holder))
        if not paths or {*trace(node)} != {(*path, key) for path in paths}:
            return  # It is a table's column.
        if "column_names" in node:
            self.compare(holder, trace)
            holder = self.changes.pop(id(holder), holder)
        fields = [each for each in map(self.field, paths) if each]
        if len(fields) == len(paths) and any(each.kind == "JSON" for each in fields):
            macros, name = [self._typed(path, key) for path in paths], literal(key)
            first, *others = (e and e.kind for e in (self.field((*p, key)) for p in paths))
            if not isinstance(first, str) and all(each == first for each in others):
                del macros[1:]  # The cast below would refuse an object that lacks a field.
            # Objects from several fields, as after a union, give the key their common type.
            kinds = ", ".join(f"{each}($1, {name})" for each in macros)
            united = (
                f"cast_to_type(json_object({name}, {member(key, '$1')}), {{{name}: [{kinds}][1]}})"
            )
            # The branch that is never taken lets later rewrites trace the value.
            united = f"case when false then [{kinds}][1] else {united}[{name}] end"
            self.replace(node, united if macros[1:] else kinds, holder)
        elif holder is not step[0]:
            self.replace(node, f"struct_extract($1, {literal(key)})", holder)

    def _typed(self, path: FieldPath, key: str) -> str:
        """Infer the type of a key of the object at a traced path, and return its macro's name."""
        field = self.field(path)
        assert field is not None
        spool = field.spool
        objects = f"(with stored as ({self._rows[spool.topic]}) {field.stored})"
        found = f"select 1 from {objects} where {member(key)} is not null limit 1"
        if (*field.path, key) not in spool.schema.keys and not self._cursor.sql(found).fetchall():
            names = f"select distinct unnest(json_keys(v)) as k from {objects}"
            alike = self._cursor.sql(f"from ({names}) where lower(k) = lower({literal(key)})")
            key = spelling(key, [name for (name,) in alike.fetchall()])
        if (own := (*field.path, key)) not in spool.schema.keys:
            values = f"select _declared, {member(key)}::varchar as v from {objects}"
            values = f"select distinct _declared, {_STAND_IN} as v from ({values})"
            values = f"select _declared, json_object('v', v::json) from ({values})"
            schema = spool.schema.with_key(own, self._groups(spool, values))
            self.spools[path[0]] = replace(spool, schema=schema)
        return key_macro(spool, own)

    def _groups(self, spool: Spool, values: str) -> Iterator[tuple[Declared, list[str]]]:
        result = self._cursor.execute(values)
        while batch := result.fetchmany(_BATCH_ROWS):
            for index, run in groupby(sorted(batch), itemgetter(0)):
                yield spool.declarations[max(index, 0)].types, [value for _, value in run]
