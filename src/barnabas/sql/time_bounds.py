"""Finds the timestamps outside which a query's `where` clauses accept no record of a topic.

The clauses stay in the query, so a bound only has to be wide enough. A topic has one only if each
place that reads the topic has.
"""

import re
from collections.abc import Iterator
from typing import Any, Final

import duckdb

from barnabas.client.positions import TimeRange
from barnabas.sql.views import MAX_TIMESTAMP_MS, Node, arguments, expression_sql, nodes, parse

_CLOCK: Final = re.compile(r"now|today|(get_)?current_timestamp|current_date")
_PURE: Final = re.compile(r"[-+*]|to_[a-z]+|trunc|date_trunc|epoch_ms|make_(date|timestamp(tz)?)")


def time_bounds(cursor: Any, sql: str) -> dict[str, TimeRange]:
    """Return the bounds by table name, in lower case."""
    every = list(nodes(parse(cursor, sql))) if "_timestamp" in sql.lower() else []
    if any(
        each.get("type") == "SHOW_REF" or each.get("function_name") in ("query", "query_table")
        for each in every
    ):
        return {}
    bounded = {
        id(table): _bounds(cursor, select, table)
        for select in every
        if select.get("where_clause") and not select.get("sample")
        for table in _tables(select["from_table"])
    }
    found: dict[str, TimeRange] = {}
    for table in (each for each in every if each.get("type") == "BASE_TABLE"):
        name, own = table["table_name"].lower(), bounded.get(id(table), TimeRange())
        found[name] = covering(own, found.get(name, own))
    return found


def covering(one: TimeRange, other: TimeRange) -> TimeRange:
    """Return the smallest range that includes both."""
    return TimeRange(
        None if one.low is None or other.low is None else min(one.low, other.low),
        None if one.high is None or other.high is None else max(one.high, other.high),
    )


def _tables(node: Node) -> Iterator[Node]:
    """Yield the tables of a FROM clause whose rows can be filtered first, with the same result."""
    if node.get("sample") or node.get("column_name_alias"):
        return
    if node["type"] == "BASE_TABLE":
        yield node
    elif node.get("ref_type") in ("REGULAR", "CROSS") and node["join_type"] in ("INNER", "LEFT"):
        yield from _tables(node["left"])
        yield from _tables(node["right"])


def _bounds(cursor: Any, select: Node, table: Node) -> TimeRange:
    names = [[(table["alias"] or table["table_name"]).lower(), "_timestamp"]]
    if table is select["from_table"]:
        names.append(["_timestamp"])
    lows, highs = [], []
    for less, more in _orderings(select["where_clause"]):
        # The query runs after the fetch, so it sees a later `now()`. That is safe in a lower bound,
        # which only gets tighter, but not in an upper one.
        if _path(more) in names and _is_known(less, may_grow=True):
            lows += [at - 1 for at in _milliseconds(cursor, less)]
        if _path(less) in names and _is_known(more, may_grow=False):
            highs += [at + 1 for at in _milliseconds(cursor, more)]
    return TimeRange(max(lows, default=None), min(highs, default=None))


def _path(node: Node) -> list[str]:
    return [each.lower() for each in node.get("column_names", ())]


def _orderings(node: Node) -> Iterator[tuple[Node, Node]]:
    """Yield each pair of expressions for which the condition implies `first <= second`."""
    kind = node["type"]
    for each in node["children"] if kind == "CONJUNCTION_AND" else ():
        yield from _orderings(each)
    if kind == "COMPARE_BETWEEN":
        yield from ((node["lower"], node["input"]), (node["input"], node["upper"]))
    if kind.startswith(("COMPARE_LESSTHAN", "COMPARE_EQUAL")):
        yield node["left"], node["right"]
    if kind.startswith(("COMPARE_GREATERTHAN", "COMPARE_EQUAL")):
        yield node["right"], node["left"]


def _is_known(node: Node, *, may_grow: bool) -> bool:
    """Whether an expression is constant or, with `may_grow`, moves forward with the clock."""
    name = node.get("function_name", "").lower()
    if _CLOCK.fullmatch(name or ".".join(_path(node))):
        return may_grow
    if node["class"] == "CAST":
        return _is_known(node["child"], may_grow=may_grow)
    if node["class"] != "FUNCTION" or not _PURE.fullmatch(name):
        return bool(node["class"] == "CONSTANT")
    given = arguments(node)
    growing = {"+": 0, "-": len(given) - 2, "date_trunc": 1}.get(name) if may_grow else None
    return all(_is_known(each, may_grow=at == growing) for at, each in enumerate(given))


def _milliseconds(cursor: Any, node: Node) -> list[int]:
    """Evaluate a time. The result is empty unless it is one that a record can have."""
    try:
        sql = f"select epoch_ms(({expression_sql(cursor, node)})::timestamptz)"
        ((found,),) = cursor.execute(sql).fetchall()
    except duckdb.Error:
        return []
    return [found] if 0 < (found or 0) < MAX_TIMESTAMP_MS else []
