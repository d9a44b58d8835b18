"""Recognises *peeks*: queries that can be answered from only some records of their topics.

Copying a topic can stop early for a peek. A query is one if it reads topics only beneath a LIMIT or
a DESCRIBE. Beneath a LIMIT, further records must only be able to add rows. So there may be filters,
DISTINCT, inner joins and unions, but no aggregate, window or ORDER BY. Once each such LIMIT has its
full number of rows, the rest of the topic is not needed.

The column types are then inferred from the records read so far, and hold those exactly. But an
unread record could still turn integers into DOUBLE, any scalar into VARCHAR, or anything into JSON,
and so change the result of `n // 2`, `n = '007'` or `len(text)`. A query that computes or compares
is therefore run with those types too, and is answered early only if the results are equal.
"""

import enum
import json
import re
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

import duckdb
import pyarrow as pa

from barnabas.rows.inference import FieldPath
from barnabas.sql.views import first_query, literal, nodes, parse, unparse, whole_number

_Node = dict[str, Any]
FieldTypes = dict[tuple[str, FieldPath], str]
"""The types of fields, by topic and path."""
_MAX_BYTES: Final = 64 << 20
"""The size limit of an early result, which is held in memory.

For a larger result the topics are copied in full, and the rows are streamed.
"""
_BATCH_ROWS: Final = 256
_CLAUSES: Final = ("group_expressions", "group_sets", "having", "qualify", "sample")
_FAILURES: Final = (duckdb.Error, pa.ArrowException, OSError)


class Rows(NamedTuple):
    """A query's rows as a `pyarrow.RecordBatchReader`, and DuckDB's type of each column."""

    reader: Any
    types: list[Any]


class _Result(NamedTuple):
    """A query's rows as a `pyarrow.Table`, and DuckDB's type of each column."""

    table: Any
    types: list[Any]


class _Limit(NamedTuple):
    """A query or subquery with a LIMIT, and the number of rows that fills that LIMIT."""

    sql: str | None
    """The subquery's SQL, or None if the LIMIT is on the outermost query."""
    rows: int


@dataclass
class Peek:
    """A query that may be answered early, with the conditions that must hold for that."""

    sql: str
    limits: list[_Limit] = field(default_factory=list)
    ungrouped: list[str] = field(default_factory=list)
    """Probe queries that detect aggregates.

    Each probe is one of the query's SELECTs, with an extra column that is not in any GROUP BY.
    DuckDB refuses to bind a probe if its SELECT has an aggregate, even one hidden in a macro.
    """
    aliases: set[str] = field(default_factory=set)
    """The names that the query both defines as aliases and refers to.

    A field of the same name takes priority over an alias, and an unread record could add such a
    field. So an early result is possible only if each name is already a known field.
    """
    computes: bool = False
    lists_columns: bool = False
    """Whether the query has a `*` or a DESCRIBE, so that more records could add columns to it."""
    seed: float = 0.0
    """The seed that makes `random()` give the same values when the query is run a second time."""

    def is_provisional(self, early: Rows) -> bool:
        """Whether unread records could still add columns or struct fields, or change a type."""
        return self.lists_columns or self.computes or any("STRUCT" in str(t) for t in early.types)

    def rows(
        self,
        cursor: Any,
        fields: set[str],
        wider: Iterable[FieldTypes],
        widen: Callable[[FieldTypes], None],
    ) -> Rows | None:
        """Return the query's result if the records copied so far are enough, and otherwise None.

        `fields` are the names of the known fields, in lower case. `wider` has an entry for each type
        that unread records could give to fields, and `widen` puts such types into the views.
        """
        if not self.aliases <= fields:
            return None
        # Use a transaction, so that all runs get the same now(), and the rollback undoes `widen`.
        cursor.begin()
        try:
            for sql in self.ungrouped:
                cursor.sql(sql)  # binds the probe without running it
            found = self._run(cursor)
            if found is None or not all(
                _is_full(cursor, each, found.table) for each in self.limits
            ):
                return None
            table, types = found
            if self.computes and not all(self._is_stable(cursor, each, widen) for each in wider):
                return None
        except _FAILURES:  # for example, a field that no record has had yet
            return None
        finally:
            cursor.rollback()
        return Rows(table.to_reader(), types)

    def _run(self, cursor: Any, narrow: Sequence[Any] = ()) -> _Result | None:
        cursor.execute(f"select setseed({self.seed})").fetchall()
        return _result(cursor, self.sql, narrow)

    def _is_stable(
        self, cursor: Any, wider: FieldTypes, widen: Callable[[FieldTypes], None]
    ) -> bool:
        """Whether the query gives the same rows with wider types.

        Each field that it names is widened alone, and then all are together. A type with which the
        query is invalid is left out, because the full query then has no rows to differ from.
        """
        words = set(re.findall(r"\w+", self.sql.lower()))

        def is_named(name: str) -> bool:
            # The column of a field whose name is taken has a suffix.
            return all(words & {w, f"{w}_1"} for w in re.findall(r"\w+", name.lower()))

        groups: dict[object, FieldTypes] = {}
        for (topic, path), kind in wider.items():
            if is_named(path[0]) or (self.lists_columns and kind != "JSON"):
                groups.setdefault(is_named(path[-1]) and (topic, path), {})[topic, path] = kind
        found = self._run(cursor) if groups else None
        valid: FieldTypes = {}
        for types in (*groups.values(), valid) if len(groups) > 1 else groups.values():
            widen(types)
            try:
                if found is None or not self._gives(cursor, found):
                    return False
                valid |= types
            except duckdb.BinderException:
                pass
            except duckdb.ConversionException:
                # A comparison of JSON with plain text fails only at run time, which aborts the
                # transaction. The next one has another now(), so the query must run again.
                cursor.rollback()
                cursor.begin()
                found = self._run(cursor)
        widen({})
        return True

    def _gives(self, cursor: Any, found: _Result) -> bool:
        table, wider = found.table, self._run(cursor, found.types)
        if wider is None:
            return False
        # DuckDB returns the rows of a join or a DISTINCT in any order, so also compare them sorted.
        # Comparing them as text makes NaN equal to itself.
        other = wider.table.rename_columns(table.schema.names).cast(table.schema)
        return bool(other.equals(table)) or _as_texts(other) == _as_texts(table)


def _as_texts(table: Any) -> list[str]:
    return sorted(map(repr, zip(*(each.to_pylist() for each in table.columns), strict=True)))


def _result(cursor: Any, sql: str, narrow: Sequence[Any]) -> _Result | None:
    """Run a query. Returns None if its result is too large.

    Columns that have become JSON are decoded to their `narrow` types, so that they can be compared.
    """
    relation = cursor.sql(sql)
    if len(narrow) == len(relation.types):
        columns = (
            f"json_transform(to_json(#{at}), {literal(json.dumps(str(old)))})"
            if "JSON" in str(new) and str(new) != str(old)
            else f"#{at}"
            for at, (old, new) in enumerate(zip(narrow, relation.types, strict=True), 1)
        )
        relation = relation.project(", ".join(columns))
    batches, size, types = [], 0, relation.types
    with relation.to_arrow_reader(_BATCH_ROWS) as reader:
        for batch in reader:
            batches.append(batch)
            size += batch.nbytes
            if size > _MAX_BYTES:
                return None
        return _Result(pa.Table.from_batches(batches, reader.schema), types)


def _is_full(cursor: Any, limit: _Limit, result: Any) -> bool:
    if limit.sql is None:
        return len(result) >= limit.rows
    return bool(
        cursor.execute(f"select count(*) from ({limit.sql})").fetchall()[0][0] >= limit.rows
    )


def peek(cursor: Any, sql: str, topics: Collection[str]) -> Peek | None:
    """Return the conditions for answering `sql` early, or None if it is not a peek.

    `topics` are the names of those of its tables that are topics.
    """
    tree = parse(cursor, sql)
    every = list(nodes(tree))
    tables = [each for each in every if each.get("type") == "BASE_TABLE"]
    rows = {each[name].lower() for each in tables for name in ("table_name", "alias")}
    if not topics or any(_depends_on_all_columns(each, rows) for each in every):
        return None
    finder = _Finder(cursor, tree, {name.lower() for name in topics}, Peek(sql))
    if finder.query(finder.root, {}) is not _UnreadEffect.NOTHING:
        return None
    describes = any(each.get("show_type") in ("DESCRIBE", "SHOW") for each in every)
    computes = any(map(_depends_on_types, every))
    finder.peek.seed = cursor.execute("select random()").fetchall()[0][0]
    finder.peek.computes = computes and not describes
    finder.peek.lists_columns = any(each.get("class") == "STAR" for each in every)
    return finder.peek


def _depends_on_types(node: _Node) -> bool:
    """Whether this node does more with values than pass them on."""
    return node.get("class") not in (None, "COLUMN_REF", "CONSTANT", "STAR") or any(
        map(node.get, ("where_clause", "using_columns", "setop_type", "orders"))
    )


def _depends_on_all_columns(node: _Node, rows: set[str]) -> bool:
    """Whether an additional column could change what this node evaluates to.

    That is so if it refers to columns by position or by pattern, uses a whole row as a value, or is
    a natural join.
    """
    return (
        node.get("class") == "POSITIONAL_REFERENCE"
        or (node.get("class") == "STAR" and node["columns"])
        or (node.get("class") == "COLUMN_REF" and node["column_names"][-1].lower() in rows)
        or bool(
            (node.get("column_name_alias") or node.get("aliases")) and _effect_of_unanalysed(node)
        )
        or node.get("ref_type") == "NATURAL"
        or node.get("function_name") in ("query", "query_table")
    )


class _UnreadEffect(enum.IntEnum):
    """How unread records could affect a part of a query: not at all, add rows, or change rows."""

    NOTHING = 0
    ADD = 1
    CHANGE = 2


class _Cte(NamedTuple):
    """An entry of a WITH clause, and how unread records could affect its rows."""

    entry: _Node
    need: _UnreadEffect


class _Finder:
    """Walks a query's syntax tree, and collects the conditions for an early result in `peek`."""

    def __init__(self, cursor: Any, tree: _Node, topics: set[str], found: Peek) -> None:
        self._cursor, self._tree, self._topics = cursor, tree, topics
        self.root: _Node = tree["statements"][0]["node"]
        self.peek = found

    def query(self, node: _Node, ctes: dict[str, _Cte]) -> _UnreadEffect:
        """Return how unread records could affect a SELECT or a set operation.

        This includes its WITH clause, and modifiers such as LIMIT.
        """
        for entry in node["cte_map"]["map"]:
            need = self.query(first_query(entry["value"]), ctes)
            ctes = ctes | {entry["key"].lower(): _Cte(entry, need)}
        if node["type"] == "SELECT_NODE":
            need = self._select(node, ctes)
        elif node.get("setop_type") in ("UNION", "UNION_BY_NAME"):
            parts = node.get("children") or (node["left"], node["right"])
            need = max(self.query(each, ctes) for each in parts)
        else:
            need = _effect_of_unanalysed(node)
        need = max(need, _effect_of_unanalysed(node["modifiers"]))
        for modifier in node["modifiers"] if need is _UnreadEffect.ADD else ():
            if (count := _row_count(modifier)) is not None:
                sql = None if node is self.root else self._sql(node, ctes)
                self.peek.limits.append(_Limit(sql, count))
                return _UnreadEffect.NOTHING
            if modifier["type"] != "DISTINCT_MODIFIER" or modifier["distinct_on_targets"]:
                return _UnreadEffect.CHANGE
        return need

    def _select(self, node: _Node, ctes: dict[str, _Cte]) -> _UnreadEffect:
        own = {k: v for k, v in node.items() if k not in ("from_table", "cte_map", "modifiers")}
        need = max(self._table(node["from_table"], ctes), _effect_of_unanalysed(own))
        if need is not _UnreadEffect.ADD:
            return need
        parts = list(nodes(own))
        if (
            node["aggregate_handling"] != "STANDARD_HANDLING"
            or any(map(node.get, _CLAUSES))
            or any(each.get("class") == "WINDOW" for each in parts)
        ):
            return _UnreadEffect.CHANGE
        used = {each["column_names"][0].lower() for each in parts if "column_names" in each}
        self.peek.aliases |= used & {each["alias"].lower() for each in node["select_list"]}
        probe = parse(self._cursor, 'select "one row" from t, (select 1 as "one row")')
        extra = probe["statements"][0]["node"]
        changed = {
            "select_list": node["select_list"] + extra["select_list"],
            "from_table": extra["from_table"] | {"left": node["from_table"]},
        }
        self.peek.ungrouped.append(self._sql(node | changed, ctes))
        return need

    def _table(self, node: _Node, ctes: dict[str, _Cte]) -> _UnreadEffect:
        if node["type"] == "BASE_TABLE":
            name = node["table_name"].lower()
            need = ctes[name].need if name in ctes else _UnreadEffect(name in self._topics)
        elif node["type"] == "SUBQUERY":
            need = self.query(node["subquery"]["node"], ctes)
        elif node["type"] == "JOIN":
            left, right = self._table(node["left"], ctes), self._table(node["right"], ctes)
            only_adds = node["ref_type"] in ("REGULAR", "CROSS") and (
                node["join_type"] == "INNER" or (node["join_type"] == "LEFT" and not right)
            )
            need = max(left, right, _effect_of_unanalysed(node["condition"]))
            need = _UnreadEffect.CHANGE if need and not only_adds else need
        elif node.get("show_type") == "SUMMARY":
            need = (
                _UnreadEffect.CHANGE if self.query(node["query"], ctes) else _UnreadEffect.NOTHING
            )
        else:
            need = (
                _UnreadEffect.NOTHING if node["type"] == "SHOW_REF" else _effect_of_unanalysed(node)
            )
        return _UnreadEffect.CHANGE if need and node.get("sample") else need

    def _sql(self, node: _Node, ctes: dict[str, _Cte]) -> str:
        """Return the SQL of a subquery as a standalone statement, with the CTEs in scope."""
        alone = node | {"cte_map": {"map": [each.entry for each in ctes.values()]}}
        statement = self._tree["statements"][0] | {"node": alone}
        return unparse(self._cursor, self._tree | {"statements": [statement]})


def _effect_of_unanalysed(tree: object) -> _UnreadEffect:
    """Judge a part of the tree that is not analysed: it is unaffected only if it names no table."""
    reads = any(each.get("type") in ("BASE_TABLE", "SHOW_REF") for each in nodes(tree))
    return _UnreadEffect.CHANGE if reads else _UnreadEffect.NOTHING


def _row_count(modifier: _Node) -> int | None:
    by_rows = modifier.get("limit_type") in (None, "ROW_COUNT")
    return (
        whole_number(modifier["limit"] or {})
        if modifier["type"] == "LIMIT_MODIFIER" and by_rows
        else None
    )
