"""Finds the fields of a topic at any depth, with the SQL that selects their values."""

from collections.abc import Collection
from hashlib import sha256
from typing import Any, Final, NamedTuple

from barnabas.rows.comparisons import CODE, NUMBER
from barnabas.rows.inference import ANY_KEY, FieldPath, Type, structure
from barnabas.sql.spool import Spool
from barnabas.sql.views import columns_of, identifier, key_type, literal

ITEM: Final = "\0item"
"""The step from a list to its items."""
KEY_MACRO: Final = "barnabas_key_"
_SCALE: Final = r"""max(case when regexp_matches(v, '[eE\s]')
    then length(regexp_extract(v, '\.(\d*)', 1))
        - coalesce(try_cast(regexp_extract(v, '[eE]([+-]?\d+)', 1) as bigint), 0)
    else strlen(v) - coalesce(nullif(instr(v, '.'), 0), strlen(v)) end)"""
"""The most decimals that any `NUMBER` has. Extracting by a pattern is slow, and rarely needed."""


class Field(NamedTuple):
    """A field that a query names.

    `values` is SQL that selects its values as the column v. `stored` selects their JSON, with the
    column `_declared`, from a table `stored` of the spool's rows.
    """

    spool: Spool
    path: FieldPath
    known: Type
    column: str
    values: str
    stored: str

    @property
    def kind(self) -> Any:
        """The field's type before any fallback."""
        return structure(self.known, self.path, self.spool.schema.declared)

    @property
    def label(self) -> str:
        """The topic and column, as a prefix for messages."""
        return f"{self.spool.topic}: {self.column}"

    def inner(self, step: str) -> Field | None:
        """Return a list's `ITEM`, a struct's field, a map's key or `ANY_KEY`, or a typed JSON key."""
        spool, path, known, column, values, stored = self
        if isinstance(known, list) and step == ITEM:
            stored = f"select _declared, unnest(v -> '$[*]') as v from ({stored})"
            values = f"select unnest(v) as v from ({values})"
            return Field(spool, path, known[0], column, values, stored)
        if not isinstance(known, dict) or step == ITEM:
            return None
        name = ANY_KEY if ANY_KEY in known else spelling(step, known)
        if name not in known or (self.kind == "JSON" and (*path, name) not in spool.schema.keys):
            return None
        extract = key_macro(spool, (*path, name)) if self.kind == "JSON" else "struct_extract"
        value, json, shown = f"{extract}(v, {literal(name)})", member(name), f".{identifier(name)}"
        if name == ANY_KEY:
            value = "unnest(map_values(v))" if step == ANY_KEY else f"v[{literal(step)}]"
            json, shown = "unnest(v -> '$.*')", "['key']"
        values = f"select {value} as v from ({values})"
        stored = f"select _declared, {json} as v from ({stored})"
        return Field(spool, (*path, name), known[name], column + shown, values, stored)

    def has(self, cursor: Any, condition: str) -> bool:
        """Whether any value meets a condition on v. The topic's view must exist."""
        return bool(cursor.execute(f"from ({self.values}) where {condition} limit 1").fetchall())

    def decimal(self, cursor: Any) -> str | None:
        """Return the type that holds all of the field's texts exactly, if they are quantities."""
        if self.has(cursor, f"not regexp_full_match(v, '{NUMBER}') or regexp_matches(v, '{CODE}')"):
            return None
        ((scale,),) = cursor.execute(f"select {_SCALE} from ({self.values})").fetchall()
        exact = f"DECIMAL(38,{max(scale or 0, 0)})"
        is_exact = scale is not None and scale < 38 and not self.has(cursor, uncastable(exact))
        return exact if is_exact else None


def field_at(spool: Spool, steps: FieldPath) -> Field | None:
    """Return the field that a column's name, in any case, and further steps lead to."""
    found, table = None, identifier(spool.topic)
    if steps[0] == "_key":
        found = Field(spool, (), key_type(spool), '"_key"', f"select _key as v from {table}", "")
    for name, column, _ in columns_of(spool.schema.fields):
        if column.lower() == steps[0].lower():
            values = f"select t.{identifier(column)} as v from {table} t"
            stored = f"select _declared, {member(name, '_json')} as v from stored"
            found = Field(
                spool, (name,), spool.schema.fields[name], identifier(column), values, stored
            )
    for step in steps[1:]:
        found = found and found.inner(step)
    return found


def spelling(name: str, keys: Collection[str]) -> str:
    """Return the key that a name means. As in a struct, case is ignored unless there is a match."""
    return (
        name if name in keys else min((k for k in keys if k.lower() == name.lower()), default=name)
    )


def member(key: str, json: str = "v") -> str:
    """Return SQL for the JSON under a key of an object."""
    return f"json_extract({json}, {literal('/' + key.replace('~', '~0').replace('/', '~1'))})"


def key_macro(spool: Spool, path: FieldPath) -> str:
    """Return the name of the macro that gives a key of a JSON object its type."""
    return f"{KEY_MACRO}{sha256(repr((spool.topic, path)).encode()).hexdigest()[:12]}"


def uncastable(kind: str) -> str:
    """Return the condition that the value v would be lost in a cast."""
    return f"v is not null and try_cast(v as {kind}) is null"
