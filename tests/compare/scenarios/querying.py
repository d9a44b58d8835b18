"""Asks SQL and the console's filter, and records their answers. This module holds no scenario."""

import json
from contextlib import contextmanager
from functools import partial

import pyarrow as pa

from barnabas.serialization import RegistryClient
from barnabas.sql import Session, SqlError
from tests.compare.processes import Node, http
from tests.compare.scenarios import oracles

VALUES = 'select {field} as v from "{topic}" order by _offset'
QUERIES = {
    "largest": 'select max({field}) as v from "{topic}"',
    "sum": 'select sum({field}) as v from "{topic}"',
    "sorted": 'select _offset from "{topic}" order by {field}, _offset',
    "equal": 'select _offset from "{topic}" where {field} = {literal} order by 1',
    "greater": 'select _offset from "{topic}" where {field} > {literal} order by 1',
    "groups": 'select {field} as v, count(*) from "{topic}" group by 1 order by min(_offset)',
    "nulls": 'select count(*) - count({field}) from "{topic}"',
    "peek": 'select {field} as v from "{topic}" limit 2',
    "ranks": 'select rank() over (order by {field} desc) from "{topic}" order by _offset',
    "through a subquery": 'select max(v) from (select {field} as v from "{topic}")',
    "oldest": VALUES,
    "newest": VALUES,
}
PARTS = {
    "peek": (slice(2), {}),
    "oldest": (slice(2), {"until": "2"}),
    "newest": (slice(-2, None), {"start": "-2"}),
}
"""The queries that return the values of some records, with the options for that."""


def columns_of(table):
    """A result as JSON holds it. One column stands alone, and the types are recorded by themselves."""
    columns = [each.to_pylist(maps_as_pydicts="strict") for each in table.columns]
    return json.loads(json.dumps(columns[0] if len(columns) == 1 else columns, default=str))


def _types(table):
    return list(map(str, table.schema.types))


def newest_first(offsets, _found):
    return [f"0:{each}" for each in reversed(offsets)]


class Asker:
    def __init__(self, seen, chance, node, session):
        self.seen, self.chance, self.node, self.session = seen, chance, node, session
        self.registry = RegistryClient(node.urls["registry"])

    def sql(self, name, text, *, written=None, plain=None, **options):
        """Record a query's result, and return it.

        It is checked against the `written` values of its column, or against the table `plain`.
        """
        with self.seen.attempt(name, SqlError):
            result = self.session.execute(text, **options)
            found = columns_of(table := result.table())
            # The warning about the values that are kept ends with any one of many reasons.
            is_kept = options.get("keep_unparsed")
            self.seen.warnings(
                name, [e for e in result.warnings if not (is_kept and "_value" in e)]
            )
            if plain is not None:
                self.seen.checked(name, found, right=columns_of(plain))
                self.seen.checked(f"{name}/types", _types(table), right=_types(plain))
                return table
            if written is None:
                self.seen.result(name, found)
            else:
                self.seen.checked(name, found, right=oracles.kept(written, found))
            if written and all(isinstance(each, dict) for each in written):
                self.seen.checked(
                    f"{name}/types", _types(table), right=[str(pa.array(written).type)]
                )
            else:
                self.seen.result(f"{name}/types", _types(table))
            return table
        return None

    def browse(self, name, topic, *, right=None, **request):
        """Record the places of the records that the console lists, and return the records.

        `right` returns the right places as "partition:offset", given those that were found.
        """
        body = {"topic": topic, "zone": "UTC", "limit": 500} | request
        status, text = http("POST", f"{self.node.urls['console']}/api/records", body)
        if status != 200:
            self.seen.error(name, json.loads(text)["error"])
            return []
        records = json.loads(text)["records"]
        places = [f"{each['partition']}:{each['offset']}" for each in records]
        if right is None:
            self.seen.result(name, places)
        else:
            self.seen.checked(name, places, right=right(places))
        return records

    def probe(self, name, topic, field, literal, written=None, *, is_kept=True):
        """Ask the usual questions about one field. `written` has its value in each record.

        The filter is checked against those, and so is the column if each value `is_kept`. The other
        results are checked against what plain DuckDB makes of that column.
        """
        kept = written if is_kept else None
        values = self.sql(f"{name}/values", VALUES.format(field=field, topic=topic), written=kept)
        for kind in self.chance.some(QUERIES, 1):
            if kind in PARTS:
                part, options = PARTS[kind]
                known = options | {"written": kept and kept[part]}
            else:
                text = QUERIES[kind].format(field="x", topic="{}", literal=literal)
                is_numeric = kind == "sum" or ("{literal}" in QUERIES[kind] and literal[0] != "'")
                plain = values and oracles.plain_result(text, values[0], needs_number=is_numeric)
                known = {"plain": plain}
            text = QUERIES[kind].format(field=field, topic=topic, literal=literal)
            self.sql(f"{name}/{kind}", text, **known)
        for kind, sign in self.chance.some({"equal": "=", "greater": ">"}.items(), 1):
            offsets = written and oracles.filtered(written, sign, literal)
            right = None if offsets is None else partial(newest_first, offsets)
            where = f"{field} {sign} {literal}"
            self.browse(f"{name}/filter {kind}", topic, right=right, where=where)


@contextmanager
def asking(seen, chance):
    """A node with its console, and a registry that accepts every change of a schema."""
    with (
        Node("console", "registry") as node,
        Session(**node.client, schema_registry=node.urls["registry"]) as session,
    ):
        assert http("PUT", f"{node.urls['registry']}/config", {"compatibility": "NONE"})[0] == 200
        yield Asker(seen, chance, node, session)
