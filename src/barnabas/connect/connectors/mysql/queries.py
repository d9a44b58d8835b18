"""Finds the columns whose values an SQL statement plainly copies. Pure.

A value is copied if it is selected or assigned as it is, as a result of CASE or IF, or through a
built-in function that is not in `_HIDES`. A column that is only compared or sorted by is not, and
neither is one that is passed to a stored function, which may be there to make it anonymous.
A name means the column that the server would take: that of the nearest query whose tables have it.
Whatever is not understood copies nothing. All tokens and names are in lower case.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import pairwise, takewhile
from typing import Final, TypeAlias

_Tree: TypeAlias = "list[str | _Tree]"
"""Tokens, with a nested list for each parenthesis and CASE. A qualified name is one token."""
Row: TypeAlias = list[tuple[str, Sequence[str]]]
"""The columns of a table or query, as (name, origin). Unprotected data has an empty origin."""
_Scope: TypeAlias = list[tuple[str, Row]]
"""The tables that an expression can refer to, by alias, nearest first."""
_Lookup: TypeAlias = Callable[[str], Row]
_HIDES: Final = re.compile(
    r"md5|sha[12]?|crc32c?|xxh\w*|password|(aes|des)_encrypt|encrypt"  # hashes and ciphers
    r"|\w*length|json_(depth|type|keys)|count|bit_count"  # sizes and shapes
    r"|exists|isnull|is_\w+|strcmp|locate|instr|position|field|find_in_set|match|against|over"
    r"|regexp_(like|instr)|json_(valid|contains\w*|exists|overlaps)|sign|grouping"  # tests
)
"""The built-in functions whose result does not reveal their arguments' values."""
_TESTS: Final = (*"=<>!", "is", "in", "like", "regexp", "rlike", "between", "not", "and", "or")
_NOISE: Final = re.compile(
    "distinct(row)?|all|binary|ignore|into|delayed|(low|high)_priority|recursive|lateral"
    r"|sql_(no_cache|cache|calc_found_rows|\w+_result)"
)
_NOISE_AFTER: Final = (("-", ">"), ("select", "straight_join"))
_CLAUSES: Final = ("select", "from", "where", "group", "having", "order", "limit", "returning")
_MAX_DEPTH: Final = 60


class _StoredCall(list["str | _Tree"]):
    """The arguments of a call to a function that is not built in."""


def _tree(
    tokens: Iterator[str], is_builtin: Callable[[str], bool], end: str = "", depth: int = 0
) -> _Tree:
    tree: _Tree = ["case"] if end == "end" else []
    for token in takewhile(lambda each: each != end, tokens):
        last = tree[-1] if tree and isinstance(tree[-1], str) else ""
        if token in ("(", "case") and depth < _MAX_DEPTH:
            inner = _tree(tokens, is_builtin, ")" if token == "(" else "end", depth + 1)
            is_call = token == "(" and re.search(r"[\w`]$", last)
            tree.append(_StoredCall(inner) if is_call and not is_builtin(last) else inner)
        elif last and "." in (token, last[-1]) and "," not in (token, last):
            tree[-1] = last + token
        elif not _NOISE.fullmatch(token) and (last, token) not in _NOISE_AFTER:
            tree.append(token)
    return tree


def _name(part: str | _Tree) -> str:
    return part.replace("`", "") if isinstance(part, str) else ""


def _split(tree: _Tree, *keywords: str) -> list[tuple[str, _Tree]]:
    """Return each keyword with what follows it. The first part has the keyword ""."""
    parts: list[tuple[str, _Tree]] = [("", [])]
    for each in tree:
        if each in keywords:
            parts.append((_name(each), []))
        else:
            parts[-1][1].append(each)
    return parts


def _items(tree: _Tree, *separators: str) -> list[_Tree]:
    return [item for _, item in _split(tree, ",", *separators) if item]


def _values(tree: _Tree, function: str = "") -> Iterator[str | _Tree]:
    """Yield the names and subqueries whose values reach the result of an expression or call."""
    if "select" in tree:
        yield tree
        return
    if isinstance(tree, _StoredCall) or _HIDES.fullmatch(function):
        return
    items = _items(_split(tree, "order", "as")[0][1], "from")
    if tree[:1] == ["case"]:
        items = [part for word, part in _split(tree, "when", "then", "else")[1:] if word != "when"]
    for item in items[function == "if" : 1 if function == "nullif" else None]:
        if all(each not in _TESTS for each in item):
            for before, part, after in zip(["", *item], item, [*item[1:], ""], strict=False):
                if isinstance(part, list):
                    yield from _values(part, _name(before)) if before != "exists" else ()
                elif before != "@" and isinstance(after, str):
                    yield _name(part)


def kept_names(tokens: Iterable[str]) -> list[str]:
    """Return the names whose values a generated column keeps. It can't call stored functions."""
    return list(map(_name, _values(_tree(iter(tokens), lambda _: True))))


def _columns(reference: str, scope: _Scope) -> Row:
    *qualifier, column = reference.split(".")
    rows = (row for alias, row in scope if qualifier[-1:] in ([], [alias]))
    return [each for row in rows for each in row if column in ("*", each[0])]


def _origin(expression: _Tree, scope: _Scope, lookup: _Lookup) -> Sequence[str]:
    for part in (each for each in _values(expression) if each != "*"):
        row = _columns(part, scope) if isinstance(part, str) else _query(part, scope, lookup)
        if row and row[0][1]:
            return row[0][1]
    return ()


def _tables(tree: _Tree, outer: _Scope, lookup: _Lookup) -> _Scope:
    """Resolve what follows FROM or UPDATE."""
    scope: _Scope = []
    joins = ("on", "using", "inner", "cross", "left", "right", "natural", "use", "force", "for")
    for table, *rest in _items(tree, "join", "straight_join"):
        if rest[:2] == ["for", "system_time"]:  # The alias follows the period, and ends the item.
            last = _split(rest[2:], *joins)[0][1][-1:]
            rest = last if last and re.fullmatch(r"`.*|[a-z_]\w*", _name(last[0])) else []
            scope.append((_name(table).rpartition(".")[2], lookup(_name(table))))
        head = [table, *_split(rest, *joins, "lock", "index")[0][1]]
        names = head.pop() if head[2:] and isinstance(head[-1], list) else None
        alias = _name(head[-1]).rpartition(".")[2]
        if table == "json_table" and rest and isinstance(rest[0], list):
            scope.append((alias, _json_columns(rest[0], scope + outer, lookup)))
        elif isinstance(table, str):
            scope.append((alias, lookup(_name(table))))
        elif alias:
            row = _query(table, scope + outer, lookup)
            scope.append((alias, _named(row, names) if isinstance(names, list) else row))
        else:
            scope += _tables(table, outer, lookup)
    return scope


def _json_columns(arguments: _Tree, scope: _Scope, lookup: _Lookup) -> Row:
    """Return the columns of JSON_TABLE, each of which may have any part of its document."""
    origin, row = _origin(_split(arguments, ",")[0][1], scope, lookup), Row()
    todo = _items(arguments[-1]) if arguments and isinstance(arguments[-1], list) else []
    while todo:
        first, *rest = todo.pop(0)
        if first == "nested" and rest and isinstance(rest[-1], list):
            todo[:0] = _items(rest[-1])
        else:
            row.append((_name(first), () if "ordinality" in rest or "exists" in rest else origin))
    return row


def _with(tree: _Tree, lookup: _Lookup) -> _Lookup:
    """Return a lookup that also knows the common table expressions at the start of `tree`."""
    known: dict[str, Row] = {}

    def extended(name: str) -> Row:
        return known[name] if name in known else lookup(name)

    for name, *rest in _items(dict(_split(tree, "with", "select", "update")).get("with", [])):
        row = _query(rest[-1:], [], extended)
        known[_name(name)] = _named(row, rest[0]) if rest and isinstance(rest[0], list) else row
    return extended


def _named(row: Row, names: _Tree) -> Row:
    listed = (_name(each).rpartition(".")[2] for each in names if each != ",")
    return [(name, origin) for name, (_, origin) in zip(listed, row, strict=False)]


def _rows(tree: _Tree, outer: _Scope, lookup: _Lookup) -> Iterator[Row]:
    """Yield the result of one SELECT or TABLE, or each row of VALUES."""
    clauses = dict(_split(tree, *_CLAUSES, "table"))
    if "select" in clauses:
        own, row = _tables(clauses.get("from", []), outer, lookup), Row()
        for item in _items(clauses["select"]):
            if (name := _name(item[-1])).endswith("*"):
                row += _columns(name, own)
                continue
            has_alias = name and len(item) > 1 and item[-2] not in (*"+-*/|@",)
            origin = _origin(item[:-1] if has_alias else item, own + outer, lookup)
            row.append((name.rpartition(".")[2].strip("'\""), origin))
        yield row
    elif clauses.get("table"):
        yield lookup(_name(clauses["table"][0]))
    else:
        for part in (each for each in clauses[""] if isinstance(each, list)):
            if tree[0] in ("values", "value"):
                yield [("", _origin(item, outer, lookup)) for item in _items(part)]
            else:
                yield _query(part, outer, lookup)


def _query(tree: _Tree, outer: _Scope, lookup: _Lookup) -> Row:
    lookup, parts = _with(tree, lookup), _split(tree, "union", "except", "intersect")
    rows = [row for word, part in parts if word != "except" for row in _rows(part, outer, lookup)]
    columns = zip(*filter(None, rows), strict=False)
    return [(each[0][0], next((at for _, at in each if at), ())) for each in columns]


def copied(
    tokens: Iterable[str],
    table: str,
    columns: Sequence[str],
    lookup: _Lookup,
    is_builtin: Callable[[str], bool] = lambda _: True,
) -> Row:
    """Return what a statement writes into the `columns` of `table`, a name without its database.

    `lookup` returns the columns of a table that the statement names.
    """
    tree = _tree((each for each in tokens if each not in (";", ":")), is_builtin)
    verbs = ("insert", "replace", "update", "create")
    start = next((at for at, each in enumerate(tree) if each in verbs), len(tree))
    lookup, (verb, *tree) = _with(tree[:start], lookup), tree[start:] or [""]
    named = [at for at, each in enumerate(tree) if _name(each).rpartition(".")[2] == table]
    if not named or (verb in ("insert", "replace") and named[0]):
        # If the statement does not target this table, a trigger has written the rows.
        return []
    (_, head), *assignments = _split(tree, *() if verb == "create" else ("set", "update"))
    row, target = Row(), lookup(_name(tree[named[0]]))
    if verb == "update":
        scope = _tables(head, [], lookup)
    else:
        body: _Tree = head[named[0] + 1 : -3 if head[-2:] == ["duplicate", "key"] else None]
        listed = body[0] if body[1:] and isinstance(body[0], list) else []
        listed = [] if "select" in listed else listed
        row = _query(body[bool(listed) :], [], lookup)
        if verb == "create":
            # CREATE ... SELECT puts the selected columns last, after those that it only declares.
            is_named = all(name in columns for name, origin in row if origin)
            row = row if is_named else _named(row, [*columns[-len(row) :]])
        elif listed or len(row) == len(columns):  # Otherwise later DDL has changed what * means.
            row = _named(row, listed or [*columns])
        aliases = [table, *(_name(b) for a, b in pairwise(body) if a == "as" and "values" in body)]
        scope = [(alias, target) for alias in aliases]
        scope += _tables(dict(_split(body, *_CLAUSES)).get("from", []), [], lookup)
    for _, part in assignments:
        for column, *expression in _items(_split(part, *_CLAUSES)[0][1]):
            *qualifier, name = _name(column).split(".")
            if not qualifier or dict(scope).get(qualifier[-1]) == target:
                row.append((name, _origin(expression[1:], scope, lookup)))
    return [(name, origin) for name, origin in row if origin and name in columns]
