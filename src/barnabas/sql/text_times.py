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
from barnabas.sql.fields import Field
from barnabas.sql.spool import Spool
from barnabas.sql.tracing import Rewriter, Trace, operands
from barnabas.sql.views import (
    Node,
    arguments,
    constant_text,
    expression_sql,
    field_types,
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
_SAMPLE_ROWS: Final = 2048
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
    fields = filter(None, (finder.field(p) for p in left if finder.holds_times((p,))))
    warnings = sorted({_WARNING.format(each.spool.topic, each.column) for each in fields})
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


class _Finder(Rewriter):
    def __init__(self, cursor: Any, sql: str, spools: list[Spool]) -> None:
        super().__init__(cursor, spools)
        types = (each for spool in spools for each in field_types(spool, None).items())
        self.jsons = any("JSON" in str(kind) for name, kind in types if name.lower() in sql.lower())
        self._are_times: dict[FieldPath, bool] = {}
        self.ordered: set[FieldPath] = set()
        self.unchanged: set[FieldPath] = set()

    def holds_times(self, fields: tuple[FieldPath, ...]) -> bool:
        """Whether the fields are text, and most of the first values of each are times."""
        return self.hold(self._has_times, fields)

    def _text(self, path: FieldPath) -> Field | None:
        return field if (field := self.field(path)) and field.kind == "VARCHAR" else None

    def _has_times(self, path: FieldPath) -> bool:
        if path not in self._are_times and (field := self._text(path)):
            sample = f"from ({field.values}) where v <> '' limit {_SAMPLE_ROWS}"
            share = f"select avg(regexp_full_match(v, '{TIME}')::int) from ({sample})"
            self._are_times[path] = (self._cursor.execute(share).fetchall()[0][0] or 0) > 0.5
        return self._are_times.get(path, False)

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
            key = self.filled("barnabas_time($1)", each)
            if each["class"] == "STAR":
                self.unchanged.update(trace(each))
            elif name not in ("least", "greatest") and not (name and first and each is first[0]):
                self.changes[id(each)] = key
            elif name in ("min", "max"):
                self.pick(node, "barnabas_time($1)")
            else:  # Leave it, or the function would return the sort key instead of the text.
                self.unchanged.update(trace(each))

    def _as_numbers(self, given: list[Node], trace: Trace) -> None:
        texts = [each for each in given if trace(each) and all(map(self._text, trace(each)))]
        others = (expression_sql(self._cursor, each) for each in given if each not in texts)
        if len(texts) == 1 and texts[0]["class"] != "STAR" and all(map(_SHORT.fullmatch, others)):
            self.replace(texts[0], "$1::decimal(38, 18)")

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
        while not (fields := list(filter(None, map(self.field, trace(column))))):
            if column["type"] not in ("ARRAY_EXTRACT", "STRUCT_EXTRACT"):
                return
            column = column["children"][0]
        if any(each.kind == "JSON" for each in fields):
            self.replace(value, "json_extract_string($1, '$')")

    def order(
        self, fields: tuple[FieldPath, ...], node: Node, value: Node | None, query: Node
    ) -> None:
        """Replace `node` by the sort key of `value`."""
        self.ordered.update(fields)
        if value is None:
            self.unchanged.update(fields)
        elif self.holds_times(fields):
            self.sort(node, "barnabas_time($1)", value, query)

    def has_several_notations(self, path: FieldPath) -> bool:
        """Whether a field has times that are not written alike, and so are out of order as text."""
        if not self.holds_times((path,)) or (field := self.field(path)) is None:
            return False
        form = "(length(v), v[11], ltrim(v[12:], '0123456789:.'))"
        forms = f"select count(distinct {form}) from ({field.values}) where v <> ''"
        return bool(self._cursor.execute(forms).fetchall()[0][0] > 1)
