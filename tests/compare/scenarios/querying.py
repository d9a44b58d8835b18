"""Asks SQL and the console's filter, and records their answers. This module holds no scenario."""

import json
from contextlib import contextmanager

from barnabas.serialization import RegistryClient
from barnabas.sql import Session, SqlError
from tests.compare.processes import Node, http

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
RANGES = {"oldest": {"until": "2"}, "newest": {"start": "-2"}}


def _cell(value):
    """Nested values as JSON holds them. The column's type is recorded by itself."""
    return json.loads(json.dumps(value, default=str))


class Asker:
    def __init__(self, seen, chance, node, session):
        self.seen, self.chance, self.node, self.session = seen, chance, node, session
        self.registry = RegistryClient(node.urls["registry"])

    def sql(self, name, text, **options):
        with self.seen.attempt(name, SqlError):
            result = self.session.execute(text, **options)
            table = result.table()
            columns = [_cell(each.to_pylist(maps_as_pydicts="strict")) for each in table.columns]
            self.seen.result(name, columns[0] if len(columns) == 1 else columns)
            self.seen.result(f"{name}/types", list(map(str, table.schema.types)))
            self.seen.warnings(name, result.warnings)

    def browse(self, name, topic, **request):
        """Record the places of the records that the console lists, and return the records."""
        body = {"topic": topic, "zone": "UTC", "limit": 500} | request
        status, text = http("POST", f"{self.node.urls['console']}/api/records", body)
        if status != 200:
            self.seen.error(name, json.loads(text)["error"])
            return []
        records = json.loads(text)["records"]
        self.seen.result(name, [f"{each['partition']}:{each['offset']}" for each in records])
        return records

    def probe(self, name, topic, field, literal):
        """Ask the usual questions about one field."""
        kinds = [each for each in QUERIES if each != "sum" or not literal.startswith("'")]
        for kind in ["values", *self.chance.some(kinds, 1)]:
            text = QUERIES.get(kind, VALUES).format(field=field, topic=topic, literal=literal)
            self.sql(f"{name}/{kind}", text, **RANGES.get(kind, {}))
        for kind, sign in self.chance.some({"equal": "=", "greater": ">"}.items(), 1):
            self.browse(f"{name}/filter {kind}", topic, where=f"{field} {sign} {literal}")


@contextmanager
def asking(seen, chance):
    """A node with its console, and a registry that accepts every change of a schema."""
    with (
        Node("console", "registry") as node,
        Session(**node.client, schema_registry=node.urls["registry"]) as session,
    ):
        assert http("PUT", f"{node.urls['registry']}/config", {"compatibility": "NONE"})[0] == 200
        yield Asker(seen, chance, node, session)
