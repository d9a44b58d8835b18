"""Rewrites the operands that DuckDB would compare wrongly: times, numbers and JSON strings in text.

As text, '2026-01-01T09:00:00Z' is greater than '2026-01-01 18:00:00'. The column stays text, so that
`like` and `substr` work on it. Only the operands of a comparison are replaced, each by its *sort key*:
the time in UTC with nine decimals, or the text itself if it is no time.

Text that is compared for equality with a number is cast to a wide decimal. DuckDB would cast it to the
number's own type, and so find '12.40' equal to 12.

A JSON value that is matched with a text is replaced by its own text. DuckDB would keep its quotes.
"""

import re
from typing import Any, Final, NamedTuple

import duckdb

from barnabas.rows.comparisons import DAY, NUMBER, TIME, instant_ns
from barnabas.rows.inference import FieldPath
from barnabas.sql.spool import Spool
from barnabas.sql.text_numbers import Trace, Tracer, mostly_matches, operands, text_columns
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
)

SORT_KEY: Final = r"""create macro barnabas_time(x) as coalesce(
    strftime(make_timestamp(epoch_us(coalesce(
        try_cast(x as timestamptz),
        try_cast(regexp_replace(
            regexp_replace(translate(x::varchar, ',tz', '.TZ'), '^(.{11}\d\d:\d\d)([^:])', '\1:00\2'),
            '^(.{11}[\d:.]+) ?(Z|[+-][\d:]+).*', '\1\2'
        ) as timestamptz)
    ))), '%Y-%m-%dT%H:%M:%S.%f') || case when x::varchar like '%._______%'
        then rpad(regexp_extract(x::varchar, '\.\d{6}(\d+)', 1), 3, '0') else '000' end,
    strftime(make_timestamp(epoch_us(try_cast(
        x::varchar || case length(x::varchar) when 4 then '-01-01' when 7 then '-01' end as timestamptz
    ))), '%Y-%m-%dT%H:%M:%S'),
    case when typeof(x) = 'VARCHAR' then x::varchar else x::timestamptz::varchar end)"""
"""DuckDB reads an offset only straight after the seconds, with no zone's name after it. It also drops
the digits after a microsecond. A year or a month sorts just before its first instant, as in text."""
_WARNING: Final = "{0}: {1} holds times, but is ordered as text here; write `{1}::timestamptz`"
_LITERAL_WARNING: Final = (
    "'{}' is compared as text, not as a time; convert the other side with `(…)::timestamptz` or "
    "strptime, or write `(…)::text` to keep this order"
)
_EQUALITY: Final = re.compile(r"COMPARE_(NOT_?)?(EQUAL|IN|DISTINCT_FROM)")
_MATCHERS: Final = re.compile(
    r"!?~~~?\*?|(not_)?i?like_escape|contains|(starts|ends)_with|regexp_(matches|full_match)"
)
_SHORT: Final = re.compile(r"\(?-?\(?\d{1,19}(\.\d{1,18})?\)*")
_PICKERS: Final = re.compile(
    r"(arg_?)?(min|max)(_by)?|(first|last|any)(_value)?|lag|lead|least|greatest|nullif|OPERATOR_COALESCE"
)
"""The functions whose result is one of the values of their first argument."""


class Rewritten(NamedTuple):
    """A query, and warnings about the times that it still orders as text."""

    sql: str
    warnings: list[str]
    intended: str = ""
    """The query with all replacements, even if DuckDB refuses it. Empty if there are none."""


def compared_as_times(cursor: Any, sql: str, spools: list[Spool]) -> Rewritten:
    """Rewrite a query. The views of the spools must exist."""
    tree = parse(cursor, sql)
    finder = _Finder(cursor, sql, spools)
    if not any(
        operands(n) or _compared(n) or _may_change(n) or (finder.jsons and _matched(n))
        for n in nodes(tree)
    ):
        return Rewritten(sql, [])
    finder.query(tree["statements"][0]["node"], {}, [])
    left = set(filter(finder.has_several_notations, finder.unchanged))
    changed = ""
    if finder.changes:
        # If this fails, the user gets the result or the error of the query as it was written.
        try:
            cursor.sql(changed := unparse(cursor, finder.changed(tree)))
            sql = changed
        except duckdb.Error:
            left = finder.ordered
    warnings = [_WARNING.format(*finder.texts[p]) for p in sorted(left) if finder.holds_times((p,))]
    return Rewritten(sql, warnings or _literal_warnings(cursor, sql, spools), changed)


def _literal_warnings(cursor: Any, sql: str, spools: list[Spool]) -> list[str]:
    """Warn if a literal with a date and an hour is still ordered against text.

    DuckDB refuses to order text against a typed time, so binding the query with one tells.
    """
    tree, literals = parse(cursor, sql), dict[str, list[Node]]()
    for given in map(operands, nodes(tree)):
        for each in given if all(each["class"] != "CAST" for each in given) else ():
            if re.match(rf"{DAY}[T ]\d", text := constant_text(each) or ""):
                literals.setdefault(text, []).append(each)
    for text, places in literals.items():
        for each in places:
            each.clear()
            each.update(first_query(parse(cursor, "select now()::timestamp"))["select_list"][0])
        try:
            cursor.sql(unparse(cursor, tree))
        except duckdb.Error:
            # In a range without records, no column is known to hold times.
            firsts = (cursor.sql(f"select 1 from {identifier(s.topic)} limit 1") for s in spools)
            return [_LITERAL_WARNING.format(text)] if all(f.fetchall() for f in firsts) else []
    return []


def _may_change(node: Node) -> bool:
    if not _EQUALITY.fullmatch(str(node.get("type"))):
        return node.get("show_type") == "SUMMARY"
    return any(re.fullmatch(NUMBER, constant_text(each) or "") for each in nodes(node))


def _matched(node: Node) -> list[Node]:
    """Return the operands of an equality, or of a function such as LIKE."""
    if _EQUALITY.fullmatch(str(node.get("type"))):
        return node.get("children") or [node["left"], node["right"]]
    return arguments(node) if _MATCHERS.fullmatch(str(node.get("function_name"))) else []


def _compared(node: Node) -> list[Node]:
    """Return the operands, or none if a literal among them is no time, such as '2026-01'."""
    found, kind = operands(node), str(node.get("type"))
    if _EQUALITY.fullmatch(kind):
        found = _matched(node)
    texts = (constant_text(each) for each in found if kind.startswith("COMPARE"))
    return found if all(each is None or instant_ns(each) is not None for each in texts) else []


class _Finder(Tracer):
    """Collects the replacements of a tree's nodes."""

    def __init__(self, cursor: Any, sql: str, spools: list[Spool]) -> None:
        super().__init__(cursor)
        self.texts = {p: (s.topic, c) for s in spools for p, c in text_columns(s, sql).items()}
        self.jsons = {
            p for s in spools for p in text_columns(s, sql, "JSON") if p[1] in sql.lower()
        }
        self._are_times: dict[FieldPath, bool] = {}
        self.changes: dict[int, Node] = {}
        """The replacement of each node, by the node's `id`."""
        self.ordered: set[FieldPath] = set()
        self.unchanged: set[FieldPath] = set()

    def holds_times(self, fields: tuple[FieldPath, ...]) -> bool:
        """Whether each of the fields is text, and most of its first values are times."""
        for path in (self.texts.keys() & fields) - self._are_times.keys():
            self._are_times[path] = mostly_matches(self._cursor, *self.texts[path], TIME)
        return bool(fields) and all(map(self._are_times.get, fields))

    def _call(self, name: str, *given: Node) -> Node:
        tree = parse(self._cursor, f"select {name}({', '.join('0' * len(given))})")
        call: Node = first_query(tree)["select_list"][0]
        for place, each in zip(arguments(call), given, strict=True):
            place.clear()
            place.update(each, alias="")
        return call

    def source(self, node: Node) -> Node:
        """Look through the functions that pick one of a column's values."""
        name, given = str(node.get("function_name", node["type"])), arguments(node)
        # With one more argument, min, max and their relatives return a list.
        is_list = re.search("min|max", name) and len(given) > (1 if name in ("min", "max") else 2)
        return self.source(given[0]) if given and _PICKERS.fullmatch(name) and not is_list else node

    def compare(self, node: Node, trace: Trace) -> None:
        """Replace the operands that are times, and those that are compared with times."""
        if node.get("function_name") in ("mode", "quantile_disc"):
            # These return the value that WITHIN GROUP orders by, so undo its replacement.
            for each in operands(node.get("order_bys", {})):
                if self.changes.pop(id(each), None):
                    self.unchanged.update(trace(each))
        given, kind = _compared(node), str(node.get("type"))
        if _EQUALITY.fullmatch(kind):
            self._as_numbers(_matched(node), trace)
        if self.jsons:
            self._as_texts(_matched(node), trace)
        times = [each for each in given if self.holds_times(trace(each))]
        if _EQUALITY.fullmatch(kind) and any(
            each not in times and each["class"] != "CONSTANT" for each in given
        ):
            return  # DuckDB casts the text to the other side's type.
        name, first = node.get("function_name"), arguments(node)[:1] if times else []
        for each in given if times and kind.startswith("COMPARE") else times:
            self.ordered.update(trace(each))
            key = self._call("barnabas_time", self.changed(each))
            if each["class"] == "STAR":
                self.unchanged.update(trace(each))
            elif name not in ("least", "greatest") and not (name and first and each is first[0]):
                self.changes[id(each)] = key
            elif name in ("min", "max"):
                call = self._call(f"arg_{name}", self.changed(each), key, *arguments(node)[1:])
                own = ("function_name", "qualified_name", "arguments")
                self.changes[id(node)] = node | {part: call[part] for part in own if part in call}
            else:  # Leave it, or the function would return the sort key instead of the text.
                self.unchanged.update(trace(each))

    def _as_numbers(self, given: list[Node], trace: Trace) -> None:
        texts = [each for each in given if trace(each) and self.texts.keys() >= {*trace(each)}]
        others = (expression_sql(self._cursor, each) for each in given if each not in texts)
        if len(texts) == 1 and texts[0]["class"] != "STAR" and all(map(_SHORT.fullmatch, others)):
            wide = first_query(parse(self._cursor, "select 0::decimal(38, 18)"))["select_list"][0]
            self.changes[id(texts[0])] = wide | {"child": self.changed(texts[0])}

    def _as_texts(self, given: list[Node], trace: Trace) -> None:
        """Replace a JSON value that is compared with text literals by its unquoted text.

        A literal that has a double quote is meant to match the raw JSON, so nothing changes then.
        """
        others = [each for each in given if each["class"] != "CONSTANT"]
        literals = [expression_sql(self._cursor, each) for each in given if each not in others]
        if len(others) != 1 or not all(each[0] == "'" and '"' not in each for each in literals):
            return
        value = others[0]
        while value.get("function_name") in ("lower", "upper") and arguments(value):
            value = arguments(value)[0]
        column = value
        while column["type"] in ("ARRAY_EXTRACT", "STRUCT_EXTRACT"):
            column = column["children"][0]
        if any(path[: len(each)] == each for path in trace(column) for each in self.jsons):
            root = first_query(parse(self._cursor, "select '$'"))["select_list"][0]
            self.changes[id(value)] = self._call("json_extract_string", self.changed(value), root)

    def order(
        self, fields: tuple[FieldPath, ...], node: Node, value: Node | None, query: Node
    ) -> None:
        """Replace `node` by the sort key of `value`."""
        self.ordered.update(fields)
        if value is None:
            self.unchanged.update(fields)
        elif self.holds_times(fields):
            # After GROUP BY ALL, DuckDB takes no new expression unless it is an aggregate.
            if query["aggregate_handling"] == "FORCE_AGGREGATES" and "column_names" in value:
                value = self._call("any_value", value)
            self.changes[id(node)] = self._call("barnabas_time", self.changed(value))

    def changed(self, tree: Any) -> Any:
        """Return a copy of the tree with the replacements, in which each column keeps its name."""
        if not isinstance(tree, dict):
            return list(map(self.changed, tree)) if isinstance(tree, list) else tree
        made = {key: self.changed(each) for key, each in self.changes.get(id(tree), tree).items()}
        # A PIVOT names its columns after its aggregates only if it has several.
        named = "aggregates" if len(tree.get("aggregates", ())) > 1 else "select_list"
        for old, new in zip(tree.get(named, ()), made.get(named, ()), strict=True):
            if old != new and not old["alias"] and old["class"] != "STAR":
                new["alias"] = expression_sql(self._cursor, old)
        return made

    def has_several_notations(self, path: FieldPath) -> bool:
        """Whether a field has times that are not written alike, and so are out of order as text."""
        if not self.holds_times((path,)):
            return False
        topic, column = self.texts[path]
        form = "(length(v), v[11], ltrim(v[12:], '0123456789:.'))"
        values = f"select t.{column} as v from {identifier(topic)} t"
        forms = f"select count(distinct {form}) from ({values}) where v <> ''"
        return bool(self._cursor.execute(forms).fetchall()[0][0] > 1)
