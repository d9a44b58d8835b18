"""Warns when a query orders or compares text that holds numbers.

As text, '10' is less than '9', which is rarely what the user meant. Each value that the query orders
is traced back to an expression over the topics. DuckDB then gives that expression's type and its first
values, so it does not matter which functions or operators lead to it.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from copy import deepcopy
from itertools import cycle, zip_longest
from typing import Any, Final, NamedTuple

import duckdb

from barnabas.rows.comparisons import NUMBER
from barnabas.rows.inference import ANY_KEY, FieldPath
from barnabas.sql.spool import Spool
from barnabas.sql.views import (
    Node,
    arguments,
    columns_of,
    constant_text,
    expression_sql,
    field_types,
    first_query,
    identifier,
    key_type,
    literal,
    nodes,
    parse,
    unparse,
    whole_number,
)

Trace = Callable[[Node], tuple[FieldPath, ...]]
"""Returns the fields from which an expression's value comes."""
_COMPUTED: Final = ""
"""In place of a topic, this begins a path whose next step is the SQL of an expression."""
_TO_TEXT: Final = re.compile(r'(?is)cast\(.* as "?(varchar|text|string)"?\)|(strftime|lpad)\(.*')
"""With these expressions, the user asks for text."""
_SAMPLE_ROWS: Final = 2048
_MAX_SQL: Final = 20_000
"""Limits a traced expression, which can double in length with each subquery."""
_WARNING: Final = (
    "{0}: {1} holds numbers as text, and is ordered or compared as text, where '10' is less than "
    "'9'; write `try_cast({1} as double)` for numbers, or `{1}::text` to keep this order"
)
_INEQUALITIES: Final = ("LESSTHAN", "GREATERTHAN", "OREQUALTO", "BETWEEN")
_ORDERED_ARGUMENTS: Final = {
    **dict.fromkeys(("min", "max", "median", "quantile", "quantile_disc"), slice(1)),
    **dict.fromkeys(("arg_min", "arg_max", "argmin", "argmax", "min_by", "max_by"), slice(1, 2)),
    **dict.fromkeys(("least", "greatest"), slice(None)),
}
_ORDERS_A_LIST: Final = re.compile(r"((list|array)_)?(min|max|median|(reverse_)?sort|grade_up)")
_ITEMS: Final = {
    "unnest": "unnest({})",
    "json_each": "unnest(json_extract({0}, '$.*') || json_extract({0}, '$[*]'))",
}
"""For each table function, an expression that gives the same values."""


def numbers_in_text(cursor: Any, sql: str, topics: list[str]) -> Iterator[str]:
    """Yield a warning for each value that is ordered as text. The topics' views must exist."""
    tree = parse(cursor, sql)
    if not any(_ordered(n) or n.get("show_type") == "SUMMARY" for n in nodes(tree)):
        return
    tracer = _Orders(cursor, topics)
    tracer.query(tree["statements"][0]["node"], {}, [])
    for value, meetings in tracer.ordered.items():
        used = [each for each in topics if f"{identifier(each.lower())}." in value]
        values = f"select {value} as v from {' positional join '.join(map(identifier, used))}"
        # An expression may not run without the query's conditions, or without its other tables.
        with suppress(duckdb.Error):
            for name, texts in _texts_in(cursor, value, values) if used else ():
                sample = f"from ({texts}) where v <> '' limit {_SAMPLE_ROWS}"
                if any(map(tracer.are_text, meetings)) and _holds_numbers(cursor, sample):
                    shown = name.replace(f"{identifier(used[0].lower())}.", "")
                    yield _WARNING.format(used[0], shown)


def _texts_in(cursor: Any, name: str, values: str) -> Iterator[tuple[str, str]]:
    """Yield the name and the SQL of each text in the column v. Members order a list or a struct."""
    (kind,) = cursor.sql(values).types
    if kind.id == "varchar":
        yield name, f"""select trim(v::varchar, '"') as v from ({values})"""
    elif re.search("VARCHAR|JSON", str(kind)):
        members = enumerate(kind.children if kind.id in ("struct", "tuple") else (), 1)
        steps = {
            f"[{literal(n) if n else at}]": f"struct_extract_at(v, {at})" for at, (n, _) in members
        }
        items = "unnest(map_values(v))" if kind.id == "map" else "unnest(v)"
        for step, member in (steps or {"[…]": items}).items():
            yield from _texts_in(cursor, name + step, f"select {member} as v from ({values})")


def _holds_numbers(cursor: Any, sample: str) -> bool:
    """Whether most of the texts are numbers, or the few that are would be out of order."""
    texts = [text for (text,) in cursor.execute(sample).fetchall()]
    numbers = sorted(each for each in texts if re.fullmatch(NUMBER, each, re.ASCII))
    plain = [float(each) for each in numbers if "e" not in each.lower()]  # '12e4' may be a hash.
    return 2 * len(numbers) > len(texts) or plain != sorted(plain)


def text_columns(spool: Spool, sql: str, wanted: str = "VARCHAR") -> dict[FieldPath, str]:
    """Return the SQL for each field of the type `wanted`, by its path in lower case, from the topic on.

    Any word that follows a dot in the query `sql` may be the key of a map.
    """
    types = field_types(spool, None)
    kinds = {column: types[name] for name, column, _ in columns_of(types)}
    keys = {quoted or bare for quoted, bare in re.findall(r'\.\s*(?:"([^"]+)"|(\w+))', sql)}
    return {
        tuple(map(str.lower, (spool.topic, *path))): ".".join(map(identifier, path))
        for path in _texts(kinds | {"_key": key_type(spool)}, (), keys, wanted)
    }


def mostly_matches(cursor: Any, topic: str, column: str, pattern: str) -> bool:
    """Whether most of the first values of a text column match a regular expression."""
    table = identifier(topic)
    sample = f"select {table}.{column} as v from {table} where {table}.{column} <> '' limit {_SAMPLE_ROWS}"
    share = f"select avg(regexp_full_match(v, '{pattern}')::int) from ({sample})"
    return (cursor.execute(share).fetchall()[0][0] or 0) > 0.5


def _texts(kind: object, path: FieldPath, keys: set[str], wanted: str) -> Iterator[FieldPath]:
    if kind == wanted:
        yield path
    for name, each in kind.items() if isinstance(kind, dict) else ():
        for step in keys if name == ANY_KEY else [name]:
            yield from _texts(each, (*path, step), keys, wanted)


def operands(node: Node) -> list[Node]:
    """The expressions that this node orders or compares."""
    found = [each["expression"] for key in ("orders", "arg_orders") for each in node.get(key, ())]
    if str(node.get("type")).endswith(_INEQUALITIES):
        found += [node[key] for key in ("left", "right", "input", "lower", "upper") if key in node]
    if chosen := _ORDERED_ARGUMENTS.get(str(node.get("function_name")).lower()):
        found += arguments(node)[chosen]
    return found


def _ordered(node: Node) -> list[Node]:
    """The `operands`, and those of the nodes that cannot be rewritten to compare times."""
    name = str(node.get("function_name")).lower()
    if re.fullmatch("(list|array)_aggr(egate)?", name) and arguments(node):
        name = str(constant_text(arguments(node)[-1]))
    if _ORDERS_A_LIST.fullmatch(name):
        return arguments(node)[:1]
    is_any = str(node.get("comparison_type")).endswith(_INEQUALITIES)
    return [node["child"]] if is_any else operands(node)


class _Column(NamedTuple):
    """A column within a query, and the topics' fields whose values reach it unchanged.

    Names are in lower case, but the steps after a column are as `Tracer.spelled` gives them.
    """

    name: str
    fields: tuple[FieldPath, ...] = ()
    table: str = ""
    hidden: bool = False
    """Whether a plain `*` omits the column, as it does for the second copy of a join's key."""


_Ctes = dict[str, list[_Column]]


class Tracer:
    """Traces columns back to topics' fields. Subclasses act where they are ordered or compared."""

    spelled: Callable[[str], str] = staticmethod(str.lower)

    def __init__(self, cursor: Any) -> None:
        self._cursor = cursor

    def query(self, node: Node, ctes: _Ctes, outer: list[_Column]) -> list[_Column]:
        """Return the columns of a query's result. `outer` has the columns of enclosing queries."""
        for entry in node.get("cte_map", {}).get("map", ()):
            columns = self.query(first_query(entry["value"]), ctes, outer)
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
        for each in (each for modifier in node["modifiers"] for each in operands(modifier)):
            self._visit(each, ctes, inputs, result + outer)
            if position := whole_number(each) or each.get("index"):
                fields = _fields(result[position - 1 : position])
            else:
                # columns('pattern') refers to the input columns, and not to the result.
                scope = inputs if each.get("expr") else result
                fields = _fields(self._expression(each, scope, inputs + outer))
            self.order(fields, each, _sorted_by(node, each, position), node)
        return result

    def source(self, node: Node) -> Node:
        """Return the subexpression from which `node` takes its value."""
        return node

    def compare(self, node: Node, trace: Trace) -> None:
        """Called for each node within an expression, after the node's children."""

    def computed(self, _node: Node, _trace: Trace, /) -> tuple[FieldPath, ...]:
        """Return the paths that stand for an expression which is no column."""
        return ()

    def order(
        self, fields: tuple[FieldPath, ...], _node: Node, _value: Node | None, _query: Node, /
    ) -> None:
        """Called for a SUMMARIZE, and for each item of an ORDER BY with its expression, if known."""

    def _visit(self, node: Any, ctes: _Ctes, inputs: list[_Column], outer: list[_Column]) -> None:
        if isinstance(node, list):
            for each in node:
                self._visit(each, ctes, inputs, outer)
        elif isinstance(node, dict) and "modifiers" in node:
            self.query(node, ctes, inputs + outer)
        elif isinstance(node, dict):
            self._visit(list(node.values()), ctes, inputs, outer)
            self.compare(node, lambda each: _fields(self._expression(each, inputs, outer)))

    def _table(self, node: Node, ctes: _Ctes, outer: list[_Column]) -> list[_Column]:
        name = node.get("table_name", "").lower()
        if node["type"] == "JOIN":
            left = self._table(node["left"], ctes, outer)
            columns = _joined(node, left, self._table(node["right"], ctes, left + outer))
            self._visit(node["condition"], ctes, columns, outer)
            return columns
        if inner := node.get("subquery") or node.get("query"):
            columns = self.query(first_query(inner), ctes, outer)
        elif node["type"] == "PIVOT":
            inputs = self._table(node["source"], ctes, outer)
            self._visit(node["aggregates"], ctes, inputs, outer)
            columns = [_named((n,), inputs) for n in self._names(from_table=node)] or inputs
            # UNPIVOT's last column has the values of the columns that it has taken away.
            if node.get("unpivot_names") and columns is not inputs:
                gone = [each for each in inputs if each.name not in (c.name for c in columns)]
                columns[-1] = _Column(node["unpivot_names"][-1].lower(), _fields(gone))
        elif items := _ITEMS.get(node.get("function", {}).get("function_name")):
            self._visit(node, ctes, [], outer)
            given = (self._expression(each, [], outer) for each in arguments(node["function"])[:1])
            fields = tuple((_COMPUTED, items.format(_sql(f))) for e in given for f in _fields(e))
            names = ["key", "value"] if "json" in items else ["unnest"]
            columns = [*map(_Column, names[:-1]), _Column(names[-1], fields)]
            columns += map(_Column, self._names(from_table=node)[len(names) :])
        elif name in ctes:
            columns = ctes[name]
        else:
            self._visit(node, ctes, [], outer)
            names = self._names(from_table=node | {"column_name_alias": []})
            columns = [_Column(each, ((name, each),)) for each in names]
        if node.get("show_type") == "SUMMARY":
            self.order(_fields(columns), node, None, node)
        if node["type"] == "SHOW_REF":
            return []
        columns = _renamed(columns, node.get("column_name_alias", []))
        return [_Column(each.name, each.fields, node["alias"].lower() or name) for each in columns]

    def _expression(self, node: Node, inputs: list[_Column], outer: list[_Column]) -> list[_Column]:
        if node["class"] == "STAR":
            return self._star(node, inputs)
        if node["class"] == "POSITIONAL_REFERENCE":
            found = inputs[node["index"] - 1 : node["index"]]
        else:
            path = self.source(node).get("column_names", ())
            column = _named(tuple(map(self.spelled, path)), inputs + outer)
            if "column_names" not in node:
                fields = self.computed(node, lambda e: _fields(self._expression(e, inputs, outer)))
                column = _Column("", column.fields + fields)
            found = [column]
        return [_Column(node["alias"].lower() or each.name, each.fields) for each in found]

    def _star(self, node: Node, inputs: list[_Column]) -> list[_Column]:
        table = node["relation_name"].lower()
        columns = [each for each in inputs if (each.table == table if table else not each.hidden)]
        if node.get("expr") and columns:  # the star is columns('pattern')
            row = ", ".join(f"null as {identifier(each.name or '?')}" for each in columns)
            return [
                _named((n,), columns)
                for n in self._names(f"from (select {row})", select_list=[node])
            ]
        if not columns:  # the star expands the fields of a struct
            for path in _named((table,), inputs).fields[:1]:
                struct = f"select unnest({'.'.join(map(identifier, path))})"
                names = self._names(f"{struct} from {identifier(path[0] or '?')}")
                columns = [_named((table, each), inputs) for each in names]
        excluded = [*node["exclude_list"], *node.get("qualified_exclude_list", ())]
        found = []
        for column in columns:
            name, fields = column.name, column.fields
            for each in node["replace_list"]:
                if _means(each["key"], column):
                    fields = _fields(self._expression(each["value"], inputs, []))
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
        tree = parse(self._cursor, sql)
        tree["statements"][0]["node"].update(parts)
        try:
            return [each.lower() for each in self._cursor.sql(unparse(self._cursor, tree)).columns]
        except duckdb.Error:
            return []


class _Orders(Tracer):
    """Collects the SQL of each value that is ordered, with the lists of values that it meets."""

    spelled = staticmethod(str)  # The case of a map's key matters.

    def __init__(self, cursor: Any, topics: list[str]) -> None:
        super().__init__(cursor)
        self._tables = " positional join ".join(map(identifier, topics))
        self.ordered: dict[str, list[list[str]]] = {}

    def are_text(self, values: list[str]) -> bool:
        """Whether the values are compared as text. One that is a number makes DuckDB cast the rest."""
        for each in set(values):
            with suppress(duckdb.Error):
                (kind,) = self._cursor.sql(f"select {each} from {self._tables}").types
                if not re.search("VARCHAR|JSON|NULL", str(kind)):
                    return False
        return True

    def computed(self, node: Node, trace: Trace) -> tuple[FieldPath, ...]:
        """Put the topics' fields in place of the columns, once for each branch of a union."""
        made, sources = deepcopy(node) | {"alias": ""}, {}
        for at, each in enumerate(n for n in nodes(made) if n.get("class") == "COLUMN_REF"):
            if fields := trace(each):
                each["column_names"], sources[identifier(f"?{at}")] = [f"?{at}"], fields
        text = expression_sql(self._cursor, made)
        found = [text] * max(map(len, sources.values()), default=1)
        for name, fields in sources.items():
            found = [e.replace(name, _sql(f)) for e, f in zip(found, cycle(fields), strict=False)]
        return tuple(
            (_COMPUTED, e) for e in found if len(e) < _MAX_SQL and not _TO_TEXT.fullmatch(e)
        )

    def compare(self, node: Node, trace: Trace) -> None:
        """Collect the operands."""
        given = _ordered(node)
        met = [] if "orders" in node or "arg_orders" in node else given
        others = [_sql(field) for each in met for field in trace(each)]
        for field in (field for each in given for field in trace(each)):
            self.ordered.setdefault(_sql(field), []).append(others)

    def order(self, fields: tuple[FieldPath, ...], *_: object) -> None:
        """Collect the fields."""
        self.ordered |= {_sql(each): [[]] for each in fields}


def _sql(field: FieldPath) -> str:
    start, steps = field[0] and identifier(field[0]), field[1:]
    if not start:
        start, steps = f"({field[1]})" if field[2:] else field[1], field[2:]
    return ".".join([start, *map(identifier, steps)])


def _fields(columns: list[_Column]) -> tuple[FieldPath, ...]:
    return tuple(field for each in columns for field in each.fields)


def _sorted_by(query: Node, item: Node, position: int | None) -> Node | None:
    """Return the expression that an item of ORDER BY stands for, or None if that is unclear."""
    selected: list[Node] = query.get("select_list", [])
    stars = [each for each in selected[:position] if each["class"] == "STAR"]
    if position:
        return None if stars or position > len(selected) else selected[position - 1]
    renames = any(each["replace_list"] or each.get("rename_list") for each in stars)
    if renames or not selected or item["class"] == "STAR":
        return None
    names = {(e["alias"] or e.get("column_names", [""])[-1]).lower(): e for e in selected}
    path = item.get("column_names", ())
    return names.get(path[0].lower(), item) if len(path) == 1 else item


def _means(name: str | Node, column: _Column) -> bool:
    table, plain = ("", name) if isinstance(name, str) else (name["table"], name["column"])
    return plain.lower() == column.name and table.lower() in ("", column.table)


def _named(path: FieldPath, columns: list[_Column]) -> _Column:
    """Resolve a reference such as `table.column.field` or `column.field` among `columns`."""
    for length in (2, 1):
        for each in columns:
            if tuple(map(str.lower, path[:length])) == (each.table, each.name)[-length:]:
                return _Column(path[-1].lower(), tuple(f + path[length:] for f in each.fields))
    return _Column("")


def _renamed(columns: list[_Column], names: list[str]) -> list[_Column]:
    pairs = zip_longest(columns[: len(names)], names)
    return [_Column(n.lower(), c.fields if c else ()) for c, n in pairs] + columns[len(names) :]


def _joined(join: Node, left: list[_Column], right: list[_Column]) -> list[_Column]:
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
