"""Warns when a query orders or compares a text column that holds numbers.

As text, '10' is less than '9', which is rarely what the user meant.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import zip_longest
from typing import Any, Final, NamedTuple

import duckdb

from barnabas.sql import views
from barnabas.sql.inference import FieldPath, structure
from barnabas.sql.spool import Spool

_Node = dict[str, Any]
_SAMPLE_ROWS: Final = 2048
_NUMBER: Final = r"\s*[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?\s*"
_INEQUALITIES: Final = ("LESSTHAN", "GREATERTHAN", "OREQUALTO", "BETWEEN")
_ORDERED_ARGUMENTS: Final = {
    **dict.fromkeys(("min", "max", "median", "quantile", "quantile_disc"), slice(1)),
    **dict.fromkeys(("arg_min", "arg_max", "argmin", "argmax", "min_by", "max_by"), slice(1, 2)),
    **dict.fromkeys(("least", "greatest"), slice(None)),
}


def ordered_columns(cursor: Any, sql: str) -> set[FieldPath]:
    """Return the fields that the query orders or compares without a cast.

    Each is a path that begins with the topic, in lower case. The topics' views must already exist.
    """
    tree = views.parse(cursor, sql)
    if not any(_operands(n) or n.get("show_type") == "SUMMARY" for n in views.nodes(tree)):
        return set()
    tracer = _Tracer(cursor)
    tracer.query(tree["statements"][0]["node"], {}, [])
    return tracer.ordered


def warnings(cursor: Any, spool: Spool, ordered: set[FieldPath]) -> Iterator[str]:
    """Yield a warning for each field in `ordered` that is text but mostly holds numbers.

    Only this spool's fields are considered, and only their first values are sampled.
    """
    if not ordered:
        return
    table = views.identifier(spool.topic)
    kinds = {n: structure(k, (n,), spool.schema.declared) for n, k in spool.schema.fields.items()}
    for name in kinds.keys() - views.plain_fields(spool):
        del kinds[name]
    for path in _texts(kinds | {"_key": views.key_type(spool)}, ()):
        if tuple(map(str.lower, (spool.topic, *path))) not in ordered:
            continue
        column = ".".join(map(views.identifier, path))
        sample = f"select {table}.{column} as v from {table} where {table}.{column} <> '' limit {_SAMPLE_ROWS}"
        share = f"select avg(regexp_full_match(v, '{_NUMBER}')::int) from ({sample})"
        if (cursor.execute(share).fetchall()[0][0] or 0) > 0.5:
            yield (
                f"{spool.topic}: {column} holds numbers as text, and is ordered or compared as text, "
                f"where '10' is less than '9'; write `try_cast({column} as double)` for numbers, or "
                f"`{column}::text` to keep this order"
            )


def _texts(kind: object, path: FieldPath) -> Iterator[FieldPath]:
    if kind == "VARCHAR":
        yield path
    for name, each in kind.items() if isinstance(kind, dict) else ():
        yield from _texts(each, (*path, name))


def _operands(node: _Node) -> list[_Node]:
    """The expressions that this node orders or compares."""
    found = [each["expression"] for key in ("orders", "arg_orders") for each in node.get(key, ())]
    if str(node.get("type")).endswith(_INEQUALITIES):
        found += [node[key] for key in ("left", "right", "input", "lower", "upper") if key in node]
    if chosen := _ORDERED_ARGUMENTS.get(str(node.get("function_name")).lower()):
        # DuckDB 2 calls them "arguments", and DuckDB 1 "children".
        given = [each["expression"] for each in node.get("arguments", ())]
        found += (given or node.get("children", []))[chosen]
    return found


class _Column(NamedTuple):
    """A column within a query, and the topics' fields whose values reach it unchanged.

    All names are in lower case.
    """

    name: str
    fields: tuple[FieldPath, ...] = ()
    table: str = ""
    hidden: bool = False
    """Whether a plain `*` omits the column, as it does for the second copy of a join's key."""


_Ctes = dict[str, list[_Column]]


class _Tracer:
    """Traces columns back to topics' fields, and collects those that are ordered or compared."""

    def __init__(self, cursor: Any) -> None:
        self._cursor = cursor
        self.ordered: set[FieldPath] = set()

    def query(self, node: _Node, ctes: _Ctes, outer: list[_Column]) -> list[_Column]:
        """Return the columns of a query's result. `outer` has the columns of enclosing queries."""
        for entry in node.get("cte_map", {}).get("map", ()):
            columns = self.query(views.first_query(entry["value"]), ctes, outer)
            ctes = ctes | {entry["key"].lower(): _renamed(columns, entry["value"]["aliases"])}
        inputs: list[_Column] = []
        result: list[_Column] = []
        if "select_list" in node:
            inputs = self._table(node["from_table"], ctes, outer)
            for each in node["select_list"]:
                result += self._expression(each, inputs, result + outer)
            rest = [v for k, v in node.items() if k not in ("cte_map", "from_table", "modifiers")]
            self._visit(rest, ctes, inputs, result + outer)
        branches = [node[key] for key in ("left", "right", "child") if node.get(key)]
        for branch in branches or node.get("children", ()):
            by_name = node.get("setop_type") == "UNION_BY_NAME"
            result = _united(result, self.query(branch, ctes, outer), by_name=by_name)
            if "cte_name" in node:
                ctes = ctes | {node["cte_name"].lower(): _renamed(result, node["aliases"])}
        for each in (each for modifier in node["modifiers"] for each in _operands(modifier)):
            if position := views.whole_number(each) or each.get("index"):
                self._order(result[position - 1 : position])
            else:
                # columns('pattern') refers to the input columns, and not to the result.
                scope = inputs if each.get("expr") else result
                self._order(self._expression(each, scope, inputs + outer))
                self._visit(each, ctes, inputs, result + outer)
        return result

    def _order(self, columns: list[_Column]) -> None:
        self.ordered.update(field for each in columns for field in each.fields)

    def _visit(self, node: Any, ctes: _Ctes, inputs: list[_Column], outer: list[_Column]) -> None:
        if isinstance(node, list):
            for each in node:
                self._visit(each, ctes, inputs, outer)
        elif isinstance(node, dict) and "modifiers" in node:
            self.query(node, ctes, inputs + outer)
        elif isinstance(node, dict):
            for each in _operands(node):
                self._order(self._expression(each, inputs, outer))
            self._visit(list(node.values()), ctes, inputs, outer)

    def _table(self, node: _Node, ctes: _Ctes, outer: list[_Column]) -> list[_Column]:
        name = node.get("table_name", "").lower()
        if node["type"] == "JOIN":
            left = self._table(node["left"], ctes, outer)
            columns = _joined(node, left, self._table(node["right"], ctes, left + outer))
            self._visit(node["condition"], ctes, columns, outer)
            return columns
        if inner := node.get("subquery") or node.get("query"):
            columns = self.query(views.first_query(inner), ctes, outer)
        elif node["type"] == "PIVOT":
            inputs = self._table(node["source"], ctes, outer)
            self._visit(node["aggregates"], ctes, inputs, outer)
            columns = [_named((n,), inputs) for n in self._names(from_table=node)] or inputs
        elif name in ctes:
            columns = ctes[name]
        else:
            self._visit(node, ctes, [], outer)
            names = self._names(from_table=node | {"column_name_alias": []})
            columns = [_Column(each, ((name, each),)) for each in names]
        if node.get("show_type") == "SUMMARY":
            self._order(columns)
        if node["type"] == "SHOW_REF":
            return []
        columns = _renamed(columns, node.get("column_name_alias", []))
        return [_Column(each.name, each.fields, node["alias"].lower() or name) for each in columns]

    def _expression(
        self, node: _Node, inputs: list[_Column], outer: list[_Column]
    ) -> list[_Column]:
        if node["class"] == "STAR":
            return self._star(node, inputs)
        if node["class"] == "POSITIONAL_REFERENCE":
            found = inputs[node["index"] - 1 : node["index"]]
        else:
            found = [_named(tuple(map(str.lower, node.get("column_names", ()))), inputs + outer)]
        return [_Column(node["alias"].lower() or each.name, each.fields) for each in found]

    def _star(self, node: _Node, inputs: list[_Column]) -> list[_Column]:
        table = node["relation_name"].lower()
        columns = [each for each in inputs if (each.table == table if table else not each.hidden)]
        if node.get("expr") and columns:  # the star is columns('pattern')
            row = ", ".join(f"null as {views.identifier(each.name or '?')}" for each in columns)
            return [
                _named((n,), columns)
                for n in self._names(f"from (select {row})", select_list=[node])
            ]
        if not columns:  # the star expands the fields of a struct
            for path in _named((table,), inputs).fields[:1]:
                struct = f"select unnest({'.'.join(map(views.identifier, path))})"
                names = self._names(f"{struct} from {views.identifier(path[0] or '?')}")
                columns = [_named((table, each), inputs) for each in names]
        excluded = [*node["exclude_list"], *node.get("qualified_exclude_list", ())]
        found = []
        for column in columns:
            name, fields = column.name, column.fields
            for each in node["replace_list"]:
                if _means(each["key"], column):
                    fields = tuple(
                        f for c in self._expression(each["value"], inputs, []) for f in c.fields
                    )
            for each in node.get("rename_list", ()):
                if _means(each["key"], column):
                    name = each["value"].lower()
            if not any(_means(each, column) for each in excluded):
                found.append(_Column(name, fields))
        return found

    def _names(self, sql: str = "select *", **parts: object) -> list[str]:
        """Return the column names of the query `sql`, with some of its clauses replaced.

        `parts` has the replacements as syntax trees, by their keys in DuckDB's tree. The result is
        empty if DuckDB cannot bind the changed query on its own.
        """
        tree = views.parse(self._cursor, sql)
        tree["statements"][0]["node"].update(parts)
        try:
            return [
                each.lower() for each in self._cursor.sql(views.unparse(self._cursor, tree)).columns
            ]
        except duckdb.Error:
            return []


def _means(name: str | _Node, column: _Column) -> bool:
    table, plain = ("", name) if isinstance(name, str) else (name["table"], name["column"])
    return plain.lower() == column.name and table.lower() in ("", column.table)


def _named(path: FieldPath, columns: list[_Column]) -> _Column:
    """Resolve a reference such as `table.column.field` or `column.field` among `columns`."""
    for length in (2, 1):
        for each in columns:
            if path[:length] == (each.table, each.name)[-length:]:
                return _Column(path[-1], tuple(field + path[length:] for field in each.fields))
    return _Column("")


def _renamed(columns: list[_Column], names: list[str]) -> list[_Column]:
    pairs = zip_longest(columns[: len(names)], names)
    return [_Column(n.lower(), c.fields if c else ()) for c, n in pairs] + columns[len(names) :]


def _joined(join: _Node, left: list[_Column], right: list[_Column]) -> list[_Column]:
    hidden = set(map(str.lower, join["using_columns"]))
    if join["join_type"] in ("SEMI", "ANTI"):
        hidden = {each.name for each in right}
    elif join["ref_type"] == "NATURAL":
        hidden = {each.name for each in left}
    return left + [each._replace(hidden=each.hidden or each.name in hidden) for each in right]


def _united(left: list[_Column], right: list[_Column], *, by_name: bool) -> list[_Column]:
    found: dict[str | int, _Column] = {}
    for at, each in (*enumerate(left), *enumerate(right)):
        key = each.name if by_name else at
        first = found.get(key, each)
        found[key] = _Column(first.name, tuple(sorted({*first.fields, *each.fields})))
    return list(found.values())
