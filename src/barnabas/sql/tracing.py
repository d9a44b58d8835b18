"""Traces the values in a query back to the topics' fields, so that its nodes can be rewritten.

A path begins with a topic and a column, in lower case. Its further steps are those of `Field.inner`.
"""

import re
from collections.abc import Callable
from itertools import zip_longest
from typing import Any, Final, NamedTuple

import duckdb

from barnabas.rows.inference import FieldPath
from barnabas.sql.fields import ITEM, KEY_MACRO, Field, field_at
from barnabas.sql.spool import Spool
from barnabas.sql.views import (
    Node,
    arguments,
    constant_text,
    expression_sql,
    first_query,
    identifier,
    nodes,
    parse,
    unparse,
    whole_number,
)

Trace = Callable[[Node], tuple[FieldPath, ...]]
"""Returns the fields from which an expression's value comes."""
LISTED: Final = "\0listed"
"""The step from a value to a list that the query makes of it."""
INEQUALITIES: Final = ("LESSTHAN", "GREATERTHAN", "OREQUALTO", "BETWEEN")
_ORDERED_ARGUMENTS: Final = {
    **dict.fromkeys(("min", "max", "median", "quantile", "quantile_disc"), slice(1)),
    **dict.fromkeys(("arg_min", "arg_max", "argmin", "argmax", "min_by", "max_by"), slice(1, 2)),
    **dict.fromkeys(("least", "greatest"), slice(None)),
}
_AGGREGATES: Final = re.compile(r"(arg_?)?(min|max)(_by)?|(first|last|any)(_value)?|lag|lead")
_PICKERS: Final = re.compile(
    rf"{_AGGREGATES.pattern}|nullif|(list|array)_((reverse_)?sort|filter|distinct)"
)
"""The functions whose result consists of values of their first argument."""


def operands(node: Node) -> list[Node]:
    """The expressions that this node orders or compares."""
    found = [each["expression"] for key in ("orders", "arg_orders") for each in node.get(key, ())]
    if str(node.get("type")).endswith(INEQUALITIES):
        found += [node[key] for key in ("left", "right", "input", "lower", "upper") if key in node]
    if chosen := _ORDERED_ARGUMENTS.get(str(node.get("function_name")).lower()):
        found += arguments(node)[chosen]
    return found


def name_of(node: Node) -> str:
    """Return the name of a node's function, or else its type, in lower case."""
    return str(node.get("function_name", node.get("type"))).lower()


def members(node: Node) -> list[Node]:
    """Return the values of a row such as `(a, b)`. Any other expression is its only member."""
    return arguments(node) if name_of(node) == "row" else [node]


def position_of(item: Node) -> int | None:
    """Return the number of the result's column that an item of ORDER BY is, as in `2` or `#2`."""
    return whole_number(item) or item.get("index")


def key_of(node: Node) -> tuple[Node, str] | None:
    """Split an expression such as `a.b` or `a['b']` into the object and the key."""
    name, given, names = name_of(node), arguments(node), node.get("column_names", ())
    if len(names) > 1:
        return node | {"column_names": names[:-1]}, names[-1]
    is_step = name in ("array_extract", "struct_extract") or name.startswith(KEY_MACRO)
    is_text = is_step and given[-1].get("literal", {}).get("kind") == "STRING"
    return (given[0], str(constant_text(given[-1]))) if is_text else None


class Column(NamedTuple):
    """A column within a query, and the topics' fields whose values reach it unchanged.

    Names are in lower case, but not the steps after a column, because the case of a key can matter.
    """

    name: str
    fields: tuple[FieldPath, ...] = ()
    table: str = ""
    hidden: bool = False
    """Whether a plain `*` omits the column, as it does for the second copy of a join's key."""


Ctes = dict[str, list[Column]]


class Tracer:
    """Traces columns back to topics' fields. Subclasses act where they are ordered or compared."""

    def __init__(self, cursor: Any) -> None:
        self._cursor = cursor

    def query(self, node: Node, ctes: Ctes, outer: list[Column]) -> list[Column]:
        """Return the columns of a query's result. `outer` has the columns of enclosing queries."""
        for entry in node.get("cte_map", {}).get("map", ()):
            columns = self.query(first_query(entry["value"]), ctes, outer)
            ctes = ctes | {entry["key"].lower(): _renamed(columns, entry["value"]["aliases"])}
        inputs: list[Column] = []
        result: list[Column] = []
        if "select_list" in node:
            inputs = self._table(node["from_table"], ctes, outer)
            for each in node["select_list"]:
                result += self._expression(each, inputs, result + outer)
            rest = [v for k, v in node.items() if k not in ("cte_map", "from_table", "modifiers")]
            rest += [each.get("distinct_on_targets") for each in node["modifiers"]]
            self._visit(rest, ctes, inputs, result + outer)
        branches = [node[key] for key in ("left", "right", "child") if node.get(key)]
        for branch in branches or node.get("children", ()):
            by_name = node.get("setop_type") == "UNION_BY_NAME"
            result = _united(result, self.query(branch, ctes, outer), by_name=by_name)
            if "cte_name" in node:
                ctes = ctes | {node["cte_name"].lower(): _renamed(result, node["aliases"])}
        items = (each for modifier in node["modifiers"] for each in operands(modifier))
        for each in (e for item in items for e in members(item) if e is item or "literal" not in e):
            self._visit(each, ctes, inputs, result + outer)
            if position := position_of(each):
                fields = _fields(result[position - 1 : position])
            else:
                # columns('pattern') refers to the input columns, and not to the result.
                scope = inputs if each.get("expr") else result
                fields = _fields(self._expression(each, scope, inputs + outer))
            self.order(fields, each, _sorted_by(node, each, position), node)
        return result

    def compare(self, node: Node, trace: Trace) -> None:
        """Called for each node within an expression, after the node's children."""

    def computed(self, _node: Node, _trace: Trace, /) -> tuple[FieldPath, ...]:
        """Return the paths that stand for an expression which is no column."""
        return ()

    def items(self, _function: str, _fields: tuple[FieldPath, ...], /) -> tuple[FieldPath, ...]:
        """Return the paths of the values that `unnest` or `json_each` makes of the fields."""
        return ()

    def order(
        self, fields: tuple[FieldPath, ...], _node: Node, _value: Node | None, _query: Node, /
    ) -> None:
        """Called for each item of an ORDER BY, with its expression if that is known."""

    def summarize(self, node: Node, columns: list[Column]) -> None:
        """Called for a SUMMARIZE, which orders each of its columns."""
        self.order(_fields(columns), node, None, node)

    def _visit(self, node: Any, ctes: Ctes, inputs: list[Column], outer: list[Column]) -> None:
        if isinstance(node, list):
            for each in node:
                self._visit(each, ctes, inputs, outer)
        elif isinstance(node, dict) and "modifiers" in node:
            self.query(node, ctes, inputs + outer)
        elif isinstance(node, dict):
            inner, given = inputs, arguments(node) if "function_name" in node else []
            if given[1:] and (names := given[1].get("lhs")):  # A lambda gets the items of a list.
                item = (arguments(names) or [names])[0].get("column_names", [""])[0].lower()
                lists = _fields(self._expression(given[0], inputs, outer))
                inner = [Column(item, self.items("unnest", lists)), *inputs]
            self._visit(list(node.values()), ctes, inner, outer)
            self.compare(node, lambda each: _fields(self._expression(each, inputs, outer)))

    def _table(self, node: Node, ctes: Ctes, outer: list[Column]) -> list[Column]:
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
                columns[-1] = Column(node["unpivot_names"][-1].lower(), _fields(gone))
        elif (function := name_of(node.get("function", {}))) in ("unnest", "json_each"):
            self._visit(node, ctes, [], outer)
            given = (self._expression(each, [], outer) for each in arguments(node["function"])[:1])
            fields = self.items(function, _fields(next(given, [])))
            names = ["key", "value"] if function == "json_each" else ["unnest"]
            columns = [*map(Column, names[:-1]), Column(names[-1], fields)]
            columns += map(Column, self._names(from_table=node)[len(names) :])
        elif name in ctes:
            columns = ctes[name]
        else:
            self._visit(node, ctes, [], outer)
            names = self._names(from_table=node | {"column_name_alias": []})
            columns = [Column(each, ((name, each),)) for each in names]
        if node.get("show_type") == "SUMMARY":
            self.summarize(node, columns)
        if node["type"] == "SHOW_REF":
            return []
        columns = _renamed(columns, node.get("column_name_alias", []))
        return [Column(each.name, each.fields, node["alias"].lower() or name) for each in columns]

    def _expression(self, node: Node, inputs: list[Column], outer: list[Column]) -> list[Column]:
        if node["class"] == "STAR":
            return self._star(node, inputs)
        if node["class"] == "POSITIONAL_REFERENCE":
            found = inputs[node["index"] - 1 : node["index"]]
        else:
            column = _named(tuple(node.get("column_names", ())), inputs + outer)
            if "column_names" not in node:
                fields = self.computed(node, lambda e: _fields(self._expression(e, inputs, outer)))
                column = Column("", fields)
            found = [column]
        return [Column(node["alias"].lower() or each.name, each.fields) for each in found]

    def _star(self, node: Node, inputs: list[Column]) -> list[Column]:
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
                found.append(Column(name, fields))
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


class Rewriter(Tracer):
    """Follows the expressions that pass a value on, and collects replacements of a tree's nodes."""

    def __init__(self, cursor: Any, spools: list[Spool]) -> None:
        super().__init__(cursor)
        self.spools = {each.topic.lower(): each for each in spools}
        self.changes: dict[int, Node] = {}
        """The replacement of each node, by the node's `id`."""

    def field(self, path: FieldPath) -> Field | None:
        """Return the field of a traced path, if a topic has it."""
        return field_at(self.spools[path[0]], path[1:]) if path[0] in self.spools else None

    def hold(self, test: Callable[[FieldPath], object], fields: tuple[FieldPath, ...]) -> bool:
        """Whether some of the fields pass a test of their values, and the others have no values."""
        others = (self.field(each) for each in fields if not test(each))
        return any(map(test, fields)) and all(
            each and not each.has(self._cursor, "v is not null") for each in others
        )

    def computed(self, node: Node, trace: Trace) -> tuple[FieldPath, ...]:
        """Return the paths of the values that the expression passes on."""
        name, given = name_of(node), arguments(node)
        if step := key_of(node):
            return tuple((*path, step[1]) for path in trace(step[0]))
        if name in ("array_extract", "list_extract", "unnest"):
            return self.items("unnest", trace(given[0])) if given else ()
        if name == "case_expr":
            given = [*(each["then_expr"] for each in node["case_checks"]), node["else_expr"]]
        # With one more argument, min, max and their relatives return a list.
        is_list = re.search("min|max", name) and len(given) > (1 if name in ("min", "max") else 2)
        if name in ("list", "array_agg", "list_value"):
            return tuple((*path, LISTED) for each in given for path in trace(each))
        if name in ("case_expr", "operator_coalesce", "ifnull", "least", "greatest"):
            return tuple(path for each in given for path in trace(each))
        return trace(given[0]) if given and _PICKERS.fullmatch(name) and not is_list else ()

    def items(self, function: str, fields: tuple[FieldPath, ...]) -> tuple[FieldPath, ...]:
        """Return the paths of the items of lists."""
        lists = fields if function == "unnest" else ()
        return tuple(each[:-1] if each[-1] == LISTED else (*each, ITEM) for each in lists)

    def filled(self, template: str, given: Node | None = None) -> Node:
        """Return the expression `template`, in which $1 stands for `given`."""
        made: Node = first_query(parse(self._cursor, f"select {template}"))["select_list"][0]
        for place in [each for each in nodes(made) if each.get("class") == "PARAMETER"]:
            place.clear()
            place.update(self.changed(given), alias="")
        return made

    def replace(self, node: Node, template: str, given: Node | None = None) -> None:
        """Replace a node by a `filled` template, in which $1 is by default the node itself."""
        self.changes[id(node)] = self.filled(template, given or node) | {"alias": node["alias"]}

    def sort(self, item: Node, key: str, value: Node, query: Node) -> None:
        """Replace an item of ORDER BY by the sort `key` of the `value` that it stands for."""
        # After GROUP BY ALL, DuckDB takes no new expression unless it is an aggregate.
        is_grouped = query["aggregate_handling"] == "FORCE_AGGREGATES" and not any(
            _AGGREGATES.fullmatch(name_of(each)) for each in nodes(value)
        )
        self.replace(item, key.replace("$1", "any_value($1)") if is_grouped else key, value)

    def pick(self, node: Node, key: str) -> None:
        """Replace a call of min or max by one that picks its value by the sort `key`."""
        value, *more = arguments(node)
        rest = "".join(f", {expression_sql(self._cursor, each)}" for each in more)
        call = self.filled(f"arg_{name_of(node)}($1, {key}{rest})", value)
        own = ("function_name", "qualified_name", "arguments")
        self.changes[id(node)] = node | {part: call[part] for part in own if part in call}

    def changed(self, tree: Any) -> Any:
        """Return a copy of the tree with the replacements, in which each column keeps its name."""
        if not isinstance(tree, dict):
            return list(map(self.changed, tree)) if isinstance(tree, list) else tree
        made = {key: self.changed(each) for key, each in self.changes.get(id(tree), tree).items()}
        if id(tree) in self.changes:
            return made
        # A PIVOT names its columns after its aggregates only if it has several.
        named = "aggregates" if len(tree.get("aggregates", ())) > 1 else "select_list"
        for old, new in zip(tree.get(named, ()), made.get(named, ()), strict=True):
            if old != new and not old["alias"] and old["class"] != "STAR":
                new["alias"] = old.get("column_names", [""])[-1] or expression_sql(
                    self._cursor, old
                )
        return made


def _fields(columns: list[Column]) -> tuple[FieldPath, ...]:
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


def _means(name: str | Node, column: Column) -> bool:
    table, plain = ("", name) if isinstance(name, str) else (name["table"], name["column"])
    return plain.lower() == column.name and table.lower() in ("", column.table)


def _named(path: FieldPath, columns: list[Column]) -> Column:
    """Resolve a reference such as `table.column.field` or `column.field` among `columns`."""
    for length in (2, 1):
        for each in columns:
            if tuple(map(str.lower, path[:length])) == (each.table, each.name)[-length:]:
                return Column(path[-1].lower(), tuple(f + path[length:] for f in each.fields))
    return Column("")


def _renamed(columns: list[Column], names: list[str]) -> list[Column]:
    pairs = zip_longest(columns[: len(names)], names)
    return [Column(n.lower(), c.fields if c else ()) for c, n in pairs] + columns[len(names) :]


def _joined(join: Node, left: list[Column], right: list[Column]) -> list[Column]:
    hidden = set(map(str.lower, join["using_columns"]))
    if join["join_type"] in ("SEMI", "ANTI"):
        hidden = {each.name for each in right}
    elif join["ref_type"] == "NATURAL":
        hidden = {each.name for each in left}
    return left + [each._replace(hidden=each.hidden or each.name in hidden) for each in right]


def _united(left: list[Column], right: list[Column], *, by_name: bool) -> list[Column]:
    found: dict[str | int, Column] = {}
    for at, each in (*enumerate(left), *enumerate(right)):
        key = each.name if by_name else at
        first = found.get(key, each)
        found[key] = Column(first.name, tuple(sorted({*first.fields, *each.fields})))
    return list(found.values())
