"""Analyses and generates SQL: the tables that a query names, and the view for each topic.

A view presents a topic's local copy (`Spool`) as a table, with a column for each field.
"""

import json
import re
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

from barnabas.client.consumer.last_records import Offsets
from barnabas.client.positions import TimeRange
from barnabas.rows.inference import ANY_KEY, Declared, is_column_name, retyped, structure
from barnabas.sql.errors import SqlError
from barnabas.sql.spool import Spool

Node = dict[str, Any]
"""A node of DuckDB's syntax tree."""
_METADATA: Final = {
    "_key": "_key",
    "_timestamp": "make_timestamptz(nullif(_timestamp, -1) * 1000)",
    "_partition": "_partition",
    "_offset": "_offset",
    "_headers": "_headers",
}
_KEY_TYPES: Final = {
    **dict.fromkeys(("short", "integer", "long"), "BIGINT"),
    **dict.fromkeys(("float", "double"), "DOUBLE"),
    "boolean": "BOOLEAN",
}
_FIXED_COLUMNS: Final = frozenset({*_METADATA, "_value"})
VALUE: Final = "\0value"
TYPE: Final = "\0type"
VERSION: Final = "\0schema_version"
"""Keys that stand for the columns `_value`, `_type` and `_schema_version` in a dict of field types."""
MAX_TIMESTAMP_MS: Final = 253_402_300_799_999  # the end of the year 9999


def identifier(name: str) -> str:
    """Quote a name as an SQL identifier."""
    return '"' + name.replace('"', '""') + '"'


def literal(text: object) -> str:
    """Quote text as an SQL string literal."""
    return "'" + str(text).replace("'", "''") + "'"


def table_names(connection: Any, sql: str) -> list[str]:
    """Return the tables that a query reads. Raises `SqlError` unless it is a single SELECT."""
    return list(dict.fromkeys(_tables(parse(connection, sql), frozenset())))


def used_names(connection: Any, sql: str) -> frozenset[str] | None:
    """Return names, in lower case, that include each column and field that the query uses.

    The result is None if the query may use columns that it does not name.
    """
    found = list(nodes(parse(connection, sql)))
    tables = [each for each in found if each.get("type") == "BASE_TABLE"]
    rows = {each[name].lower() for each in tables for name in ("table_name", "alias")}
    # The star of ORDER BY ALL stands for the columns of the result.
    orders = [o for n in found for m in n.get("modifiers", ()) for o in m.get("orders", ())]
    alls = [] if "columns" in sql.lower() else [each["expression"] for each in orders]
    for each in found:
        if not (each.get("columns") and each in alls) and (
            each.get("class") in ("STAR", "POSITIONAL_REFERENCE")
            or each.get("type") in ("SHOW_REF", "PIVOT", "TABLE_FUNCTION")
            or each.get("ref_type") == "NATURAL"
            or each.get("column_name_alias")
            or (each.get("class") == "COLUMN_REF" and each["column_names"][-1].lower() in rows)
            or len(each.get("qualified_name", {}).get("path", ())) > 1
            or each.get("schema")  # a method call on a row, such as t.to_json()
        ):
            return None
    lists = (each.get(key, ()) for each in found for key in ("column_names", "using_columns"))
    names = {name.lower() for each in lists for name in each}
    return frozenset(names | {re.sub(r"_\d+$", "", name) for name in names})


def with_topic_list(connection: Any, sql: str, topics: Callable[[], Iterable[str]]) -> str:
    """The query with each `show tables` replaced by a list of the topics."""
    tree = parse(connection, sql)
    listings = list(filter(_is_listing, nodes(tree)))
    if not listings:
        return sql
    names = f"select unnest([{', '.join(map(literal, sorted(topics())))}]::varchar[]) as name"
    table = parse(connection, f"from ({names})")["statements"][0]["node"]["from_table"]
    for node in listings:
        node.clear()
        node.update(table)
    return unparse(connection, tree)


def unparse(connection: Any, tree: Any) -> str:
    """Convert a syntax tree back to SQL."""
    return str(
        connection.execute("select json_deserialize_sql(?)", [json.dumps(tree)]).fetchall()[0][0]
    )


def _is_listing(node: dict[str, Any]) -> bool:
    names = ('"tables"', "__show_tables_expanded")
    return node.get("type") == "SHOW_REF" and node["table_name"].lower() in names


def nodes(tree: Any) -> Iterator[dict[str, Any]]:
    """Yield every node of a syntax tree, parents before their children."""
    if isinstance(tree, dict):
        yield tree
    if isinstance(tree, dict | list):
        for each in tree.values() if isinstance(tree, dict) else tree:
            yield from nodes(each)


def first_query(tree: dict[str, Any]) -> dict[str, Any]:
    """The outermost SELECT or set operation of a part of a syntax tree."""
    return next(each for each in nodes(tree) if "modifiers" in each)


def constant_text(node: Node) -> str | None:
    """Return the value of a literal as text, or None for any other expression."""
    if node.get("class") != "CONSTANT":
        return None
    return str(node["literal"].get("text"))


def whole_number(node: Node) -> int | None:
    """Return the value of an expression that is a literal of only digits, and otherwise None."""
    text = constant_text(node) or ""
    return int(text) if text.isdecimal() else None


def arguments(node: Node) -> list[Node]:
    """Return the arguments of a function, or the operands of an operator such as COALESCE."""
    return [each["expression"] for each in node.get("arguments", ())] or node.get("children", [])


def expression_sql(connection: Any, node: Node) -> str:
    """Convert an expression back to SQL."""
    tree = parse(connection, "select 1")
    first_query(tree)["select_list"] = [node]
    return unparse(connection, tree).removeprefix("SELECT ")


def parse(connection: Any, sql: str) -> Any:
    """Return DuckDB's syntax tree of one statement. Raises `SqlError`."""
    tree = json.loads(connection.execute("select json_serialize_sql(?)", [sql]).fetchall()[0][0])
    if tree["error"] and tree["error_type"] != "not implemented":
        raise SqlError(
            f"{tree['error_message']}. Names with - or . and reserved words need double quotes: "
            'select * from "my-topic"'
        )
    if tree["error"] or len(tree["statements"]) != 1:
        raise SqlError("Give one SELECT, DESCRIBE, SUMMARIZE or SHOW TABLES statement.")
    return tree


def _tables(node: Any, ctes: frozenset[str]) -> Iterator[str]:
    if isinstance(node, list):
        for each in node:
            yield from _tables(each, ctes)
    elif isinstance(node, dict):
        if node.get("type") == "RECURSIVE_CTE_NODE":
            ctes |= {node["cte_name"].lower()}
        for entry in node.get("cte_map", {}).get("map", ()):
            yield from _tables(entry["value"], ctes)
            ctes |= {entry["key"].lower()}
        if node.get("type") == "BASE_TABLE" or (
            node.get("show_type") == "SHOW" and not node["query"]
        ):
            parts = [node[key] for key in ("catalog_name", "schema_name", "table_name")]
            name = ".".join(filter(None, parts))
            if name != node["table_name"]:
                raise SqlError(f"A topic with a dot needs double quotes: {identifier(name)}")
            if name.lower() not in ctes:
                yield name
        yield from _tables([each for key, each in node.items() if key != "cte_map"], ctes)


def tail_name(spool: Spool) -> str:
    """Return the name of the table of the records that are in memory."""
    return f"tail of {spool.topic}"


def parquet(paths: Iterable[Path]) -> str:
    """Return SQL for the table that these files hold."""
    return f"read_parquet([{', '.join(map(literal, paths))}], hive_partitioning = false)"


def from_offsets(spool: Spool, offsets: Offsets) -> str:
    """Return the condition that a record is at or after the offset of its partition."""
    count = 1 + max((partition for _, partition in spool.starts), default=0)
    starts = [offsets.get((spool.topic, partition), 0) for partition in range(count)]
    return f"_offset >= {starts}[_partition + 1]" if any(starts) else "true"


def stored_rows(spool: Spool, times: TimeRange, source: str | None) -> str:
    """Return SQL that selects the spool's records from its start offsets on, within `times`.

    They come from the table `source`, or else from the spool itself. If the spool has files, the
    records in memory are written to one more file. The alternative is a union of the files and the
    tail, but DuckDB could not spill a GROUP BY to disk once one side of that union had ended.
    """
    source = source or (parquet(spool.paths()) if spool.files else identifier(tail_name(spool)))
    condition = from_offsets(spool, spool.starts)
    for low, high in (times, spool.bounds):
        if low is not None:
            condition += f" and _timestamp >= {low}"
        if high is not None:
            condition += f" and _timestamp < {high}"
    return f"select * from {source} where {condition}"


class _Column(NamedTuple):
    """A field and its column's name.

    If the field's name was taken, the column's has the suffix `_N`. `suffix` is that number, or 0.
    """

    field: str
    name: str
    suffix: int


def columns_of(fields: Iterable[str]) -> Iterator[_Column]:
    """Yield the column of each field that can have one."""
    taken = set(_FIXED_COLUMNS)
    for name in filter(is_column_name, fields):
        column, copy = name, 0
        while column.lower() in taken:
            copy += 1
            column = f"{name}_{copy}"
        taken.add(column.lower())
        yield _Column(name, column, copy)


def field_types(
    spool: Spool, names: frozenset[str] | None, wide: Declared | None = None
) -> dict[str, Any]:
    """Return the types of the columns, by the names of their fields.

    `names` selects columns, as from `used_names`. `wide` replaces the inferred types of some fields.
    """
    fields, declared = spool.schema.fields, spool.schema.declared
    return {
        name: structure(retyped(fields[name], (name,), wide or {}), (name,), declared)
        for name, column, _ in columns_of(spool.schema.fields)
        if names is None or column.lower() in names
    }


def key_type(spool: Spool) -> str:
    """Return the SQL type of the column `_key`."""
    return _KEY_TYPES.get(spool.key_format, "VARCHAR")


def renamed_fields(spool: Spool, sql: str) -> dict[str, str]:
    """Return the fields that `sql` seems to refer to, but whose columns were renamed.

    The result maps each such field to its column's name. A column is renamed when another column
    has its name, so the query reads that other column instead of the field.
    """
    words = set(re.findall(r"\w+", sql.lower()))
    return {
        each.field: each.name
        for each in columns_of(spool.schema.fields)
        if each.suffix
        and words.issuperset(re.findall(r"\w+", each.field.lower()))
        and each.name.lower() not in sql.lower()
    }


def typed_rows(rows: str, types: dict[str, Any], sql: str = "") -> str:
    """Return SQL that turns the JSON of stored `rows` into a column for each field in `types`.

    Fields that `sql` mentions are extracted separately from the others, so that DuckDB can skip the
    others.
    """
    text = sql.lower()
    groups: dict[str, dict[str, Any]] = {}
    columns = [*_METADATA, "_text", "_declared", *["_json"] * (VALUE in types)]
    for name, _, copy in columns_of(types):
        group = f"{'used' if name.lower() in text else 'unused'}{copy}"
        groups.setdefault(group, {})[name] = transform_type(types[name])
        columns.append(f"struct_extract({group}, {literal(name)}) as {_stored_name(name)}")
    structs = "".join(
        f", json_transform(_json, {literal(json.dumps(fields))}) as {group}"
        for group, fields in groups.items()
    )
    return f"select {', '.join(columns)} from (select *{structs} from ({rows}))"


def _stored_name(field: str) -> str:
    """Return the name of a field's stored column: the field's name in hex.

    The name itself won't do because DuckDB ignores case, nor the position, which varies by range.
    """
    return f"f{field.encode().hex()}"


def transform_type(kind: Any) -> Any:
    """Return a type as `json_transform` takes it. A MAP can only be given as SQL text."""
    if isinstance(kind, dict) and ANY_KEY not in kind:
        return {name: transform_type(each) for name, each in kind.items()}
    return [transform_type(kind[0])] if isinstance(kind, list) else _type_sql(kind)


def _type_sql(kind: Any) -> str:
    if isinstance(kind, list):
        return f"{_type_sql(kind[0])}[]"
    if not isinstance(kind, dict):
        return str(kind)
    if ANY_KEY in kind:
        return f"MAP(VARCHAR, {_type_sql(kind[ANY_KEY])})"
    return f"STRUCT({', '.join(f'{identifier(n)} {_type_sql(k)}' for n, k in kind.items())})"


def view(spool: Spool, typed: str, types: dict[str, Any]) -> str:
    """Return SQL that presents rows of `typed_rows` as the topic's table.

    The columns that `types` lacks are there too, as nulls, so that an error can suggest their names.
    """
    columns = [
        f"{_stored_name(name) if name in types else 'null'} as {identifier(column)}"
        for name, column, _ in columns_of(spool.schema.fields)
    ]
    # If the records have a field of one of these names, that field is the column.
    taken = set(map(str.lower, spool.schema.fields))
    if TYPE in types and "_type" not in taken:
        names = ", ".join(literal(each.name.replace("\0", "")) for each in spool.declarations)
        columns.append(f"nullif([{names}][_declared + 1], '') as _type")
    if VERSION in types and "_schema_version" not in taken:
        versions = [each.version or 0 for each in spool.declarations]
        columns.append(f"nullif({versions}[_declared + 1], 0) as _schema_version")
    metadata = _METADATA | {"_key": f"_key::{key_type(spool)}"}
    columns += [f"{expression} as {name}" for name, expression in metadata.items()]
    if VALUE in types:
        columns.append("coalesce(_json, _text) as _value")
    stored = f"* replace (least(greatest(_timestamp, -1), {MAX_TIMESTAMP_MS}) as _timestamp)"
    return f"select {', '.join(columns)} from (select {stored} from ({typed}))"
