"""Orders text that holds numbers as numbers, and warns where other text seems to hold some.

As text, '10' is less than '9'. A field is ordered as numbers if `sum` would take it (`Field.decimal`).
It stays text: only the operands of the ordering are replaced, each by its *sort key*. A function that
returns an operand gets the key and the text together, and the key is cut off its result.

A quoted bound may mean either order: `price > '9'` a number, and `zip >= '94'` a prefix. So the query
fails if the two orders put any of the field's values on different sides of it.

For the warning, each value that is still ordered is traced back to an expression over the topics.
DuckDB then gives that expression's type and its first values, whichever functions lead to it.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from copy import deepcopy
from itertools import cycle, product
from typing import Any, Final

import duckdb

from barnabas.rows.comparisons import COMPACT_TIME, NUMBER
from barnabas.rows.inference import FieldPath
from barnabas.sql.errors import SqlError
from barnabas.sql.fields import ITEM, Field
from barnabas.sql.spool import Spool
from barnabas.sql.tracing import (
    INEQUALITIES,
    LISTED,
    Column,
    Ctes,
    Rewriter,
    Trace,
    Tracer,
    members,
    name_of,
    operands,
    position_of,
)
from barnabas.sql.views import (
    Node,
    arguments,
    constant_text,
    expression_sql,
    first_query,
    identifier,
    literal,
    nodes,
    parse,
    unparse,
)

NUMBER_KEY: Final = """create macro barnabas_number(x) as if(x is null, null, create_sort_key(
    try_cast(x as double), 'asc nulls last',
    if(try_cast(x as double) % 0.5 = 0, try_cast(x as decimal(38, 0)), null), 'asc nulls last',
    try_cast(x as decimal(38, 18)), 'asc nulls last',
    if(try_cast(x as double) is null, x::varchar, null), 'asc nulls last'))"""
"""The decimals order the numbers that are equal as doubles. Other text comes after all numbers.

Rounding to a whole number is slow, and can tell equal doubles apart only if they are wholes or halves.
"""
_KEY, _KEYED, _UNKEYED = (
    "barnabas_number($1)",
    "hex(barnabas_number($1)) || '|' || $1",
    "substr($1, instr($1, '|') + 1)",
)
_RETURNS_OPERAND: Final = re.compile(
    r"((list|array)_)?(min|max|median|(reverse_)?sort|aggr(egate)?)|least|greatest|mode|quantile(_disc)?"
)
_NO_TIME: Final = f"not regexp_full_match(v, '{COMPACT_TIME}')"
_NUMBER: Final = re.compile(NUMBER, re.ASCII)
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
_AMBIGUOUS: Final = (
    "{0}: {1} holds numbers as text, and comparing it with {2} gives another result as numbers than "
    "as text. For numbers, write {3} without quotes. For text, write `{1}::text`."
)
_ORDERS_A_LIST: Final = re.compile(r"((list|array)_)?(min|max|median|(reverse_)?sort|grade_up)")
_ITEMS: Final = {
    "unnest": "unnest({})",
    "json_each": "unnest(json_extract({0}, '$.*') || json_extract({0}, '$[*]'))",
}
"""For each table function, an expression that gives the same values."""


def ordered_as_numbers(
    cursor: Any, sql: str, spools: list[Spool], *, is_sample: bool = False
) -> str:
    """Rewrite a query. The views of the spools must exist.

    Raises `SqlError` for an ambiguous bound, unless later records may still make the field text.
    """
    tree, numbers = parse(cursor, sql), _Numbers(cursor, spools)
    if any(_ordered(n) or n.get("show_type") == "SUMMARY" for n in nodes(tree)):
        numbers.query(tree["statements"][0]["node"], {}, [])
    if numbers.changes:
        # A query that does not bind as it is needs real numbers, which `fallbacks.py` gives it.
        with suppress(duckdb.Error):
            cursor.sql(sql)
            cursor.sql(changed := unparse(cursor, numbers.changed(tree)))
            for path, bound in () if is_sample else numbers.bounds:
                numbers.check(path, bound, tree)
            return changed
    return sql


class _Numbers(Rewriter):
    def __init__(self, cursor: Any, spools: list[Spool]) -> None:
        super().__init__(cursor, spools)
        self._decimals: dict[FieldPath, str | None] = {}
        self._unsorted: set[int] = set()
        """The `id` of each item of an ORDER BY that stands for numbers in unknown expressions."""
        self._results: dict[int, list[Column]] = {}
        self.bounds: list[tuple[FieldPath, Node]] = []
        """Each field that is ordered as numbers, with a value of no topic that it is compared with."""

    def check(self, path: FieldPath, bound: Node, tree: Node) -> None:
        """Raise `SqlError` if `bound` is constant text, and the order decides about some value."""
        sql = expression_sql(self._cursor, bound | {"alias": ""})
        try:
            texts = [text for (text,) in self._cursor.execute(f"select {sql}").fetchall()]
        except duckdb.Error:
            # It is a column that no topic has, so any quoted number of the query may be its value.
            texts = [each for each in _strings(nodes(tree)) if _NUMBER.fullmatch(each)]
        field = self._scalar(path)
        for text in (each for each in texts if isinstance(each, str)):
            key, quoted = _KEY.replace("$1", literal(text)), literal(text)
            sides = (f"(v {op} {quoted}) <> (barnabas_number(v) {op} {key})" for op in "<>")
            if field and field.has(self._cursor, " or ".join(sides)):
                raise SqlError(_AMBIGUOUS.format(path[0], ".".join(field.path), quoted, text))

    def _scalar(self, path: FieldPath) -> Field | None:
        field = self.field(path[: len(path) - (path[-1] == LISTED)])
        return field and (field.inner(ITEM) or field)

    def _decimal(self, path: FieldPath) -> str | None:
        if path not in self._decimals:
            field = self._scalar(path)
            self._decimals[path] = None
            if (
                field
                and field.path
                and field.kind == "VARCHAR"
                and field.has(self._cursor, _NO_TIME)
            ):
                self._decimals[path] = field.decimal(self._cursor)
        return self._decimals[path]

    def _is_list(self, fields: tuple[FieldPath, ...]) -> bool:
        return any(each[-1] == LISTED or self.field((*each, ITEM)) for each in fields)

    def computed(self, node: Node, trace: Trace) -> tuple[FieldPath, ...]:
        """Follow a scalar subquery too, once it has been visited."""
        if node.get("subquery_type") != "SCALAR":
            return super().computed(node, trace)
        result = self._results.get(id(first_query(node["subquery"])))
        return result[0].fields if result else ()

    def compare(self, node: Node, trace: Trace) -> None:
        """Replace the operands that are numbers, and those that are compared with them."""
        given, name = _ordered(node), name_of(node)
        if name.startswith("compare") or name == "subquery":
            if given and name == "subquery":
                given += first_query(node["subquery"]).get("select_list", ())
            sides = list(map(members, given))
            if sides[1:] and len({*map(len, sides)}) == 1:
                for values in zip(*sides, strict=True):
                    if self._together(values, trace, _KEY):
                        paths = [path for each in values for path in trace(each)]
                        self.bounds += product(paths, (e for e in values if not trace(e)))
        elif name != "order_modifier":
            sorts = operands(node.get("order_bys", {}))
            own = [each for each in given if any(each is other for other in arguments(node))]
            if sorts and name in ("quantile_disc", "mode"):
                own, sorts = sorts, []  # These return the value that WITHIN GROUP orders by.
            returned = own if _RETURNS_OPERAND.fullmatch(name) else []
            for each in given + sorts:
                for member in () if any(each is e for e in returned) else members(each):
                    self._together([member], trace, _KEY)
            if name in ("min", "max") and own and own[0]["class"] != "STAR":
                if self.hold(self._decimal, fields := trace(own[0])):
                    self.pick(node, _each(_KEY, self._is_list(fields)))
            elif self._together(returned, trace, _KEYED):
                is_list = self._is_list(trace(own[0])) and not name.startswith(("list", "array"))
                several = (
                    name.startswith("quantile") and name_of(arguments(node)[-1]) == "list_value"
                )
                self.replace(node, _each(_UNKEYED, is_list or several or "sort" in name))

    def _together(self, given: Sequence[Node], trace: Trace, template: str) -> bool:
        """Replace all of the values that meet, unless one of them is known to be no number."""
        if not self.hold(
            self._decimal, fields := tuple(path for each in given for path in trace(each))
        ):
            return False
        texts = _strings(given)
        if any(e["class"] == "STAR" for e in given) or not all(map(_NUMBER.fullmatch, texts)):
            return False
        for each in given:
            self.replace(each, _each(template, self._is_list(fields)))
        return True

    def order(
        self, fields: tuple[FieldPath, ...], node: Node, value: Node | None, query: Node
    ) -> None:
        """Replace an item of ORDER BY by its sort key."""
        if value is None and any(map(self._decimal, fields)):
            self._unsorted.add(id(node))
        elif value and self.hold(self._decimal, fields):
            self.sort(node, _each(_KEY, self._is_list(fields)), value, query)

    def summarize(self, node: Node, columns: list[Column]) -> None:
        """Cast the columns, since a summary has no values of their own type."""
        casts = [
            f"{identifier(each.name)}::{kind} as {identifier(each.name)}"
            for each in columns
            if len(each.fields) == 1 and (kind := self._decimal(each.fields[0]))
            if not self._is_list(each.fields)
        ]
        if casts:
            self._surround(first_query(node["query"]), f"* replace ({', '.join(casts)})")

    def query(self, node: Node, ctes: Ctes, outer: list[Column]) -> list[Column]:
        """Sort in an outer query if the expressions are unknown, as after a union or for `all`."""
        result, kinds = super().query(node, ctes, outer), [e["type"] for e in node["modifiers"]]
        self._results[id(node)] = result
        items = [each for modifier in node["modifiers"] for each in modifier.get("orders", ())]
        if self._unsorted.isdisjoint(id(each["expression"]) for each in items) or any(
            each.get("distinct_on_targets") for each in node["modifiers"]
        ):
            return result
        orders = [
            item | {"expression": each}
            for item in items
            for each in self._outer_items(item["expression"], result)
        ]
        made, at = self._surround(node, "*"), kinds.index("ORDER_MODIFIER")
        inner = first_query(made["from_table"])
        inner["modifiers"], moved = inner["modifiers"][:at], inner["modifiers"][at:]
        made["modifiers"] = [moved[0] | {"orders": orders}, *moved[1:]]
        return result

    def _outer_items(self, item: Node, result: list[Column]) -> list[Node]:
        if id(item) not in self._unsorted or item.get("expr"):
            return [self.changed(item)]
        if not (position := position_of(item)) and item["class"] != "STAR":
            return [self.filled(_KEY, item)]
        return [
            self.filled(
                f"barnabas_number(#{at})" if self.hold(self._decimal, e.fields) else f"#{at}"
            )
            for at, e in enumerate(result, 1)
            if position in (None, at)
        ]

    def _surround(self, query: Node, columns: str) -> Node:
        made = first_query(parse(self._cursor, f"select {columns} from (select 1)"))
        made["from_table"]["subquery"]["node"] = self.changed(query)
        self.changes[id(query)] = made
        return made


def _strings(given: Iterable[Node]) -> list[str]:
    return [e["literal"]["text"] for e in given if e.get("literal", {}).get("kind") == "STRING"]


def _each(template: str, is_list: bool) -> str:
    return (
        f"list_transform($1, lambda item: {template.replace('$1', 'item')})"
        if is_list
        else template
    )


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
        parts = enumerate(kind.children if kind.id in ("struct", "tuple") else (), 1)
        steps = {
            f"[{literal(n) if n else at}]": f"struct_extract_at(v, {at})" for at, (n, _) in parts
        }
        items = "unnest(map_values(v))" if kind.id == "map" else "unnest(v)"
        for step, member in (steps or {"[…]": items}).items():
            yield from _texts_in(cursor, name + step, f"select {member} as v from ({values})")


def _holds_numbers(cursor: Any, sample: str) -> bool:
    """Whether most of the texts are numbers, or the few that are would be out of order."""
    texts = [e for (e,) in cursor.execute(sample).fetchall() if not re.fullmatch(COMPACT_TIME, e)]
    numbers = sorted(each for each in texts if _NUMBER.fullmatch(each))
    plain = [float(each) for each in numbers if "e" not in each.lower()]  # '12e4' may be a hash.
    return 2 * len(numbers) > len(texts) or plain != sorted(plain)


def _ordered(node: Node) -> list[Node]:
    """The `operands`, and those of the nodes that cannot be rewritten to compare times."""
    name = str(node.get("function_name")).lower()
    if re.fullmatch("(list|array)_aggr(egate)?", name) and arguments(node):
        name = str(constant_text(arguments(node)[-1]))
    if _ORDERS_A_LIST.fullmatch(name):
        return operands(node) or arguments(node)[:1]
    is_any = str(node.get("comparison_type")).endswith(INEQUALITIES)
    return [node["child"]] if is_any else operands(node)


class _Orders(Tracer):
    """Collects the SQL of each value that is ordered, with the lists of values that it meets."""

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

    def items(self, function: str, fields: tuple[FieldPath, ...]) -> tuple[FieldPath, ...]:
        """Return an expression for the items of each field."""
        return tuple((_COMPUTED, _ITEMS[function].format(_sql(each))) for each in fields)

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
