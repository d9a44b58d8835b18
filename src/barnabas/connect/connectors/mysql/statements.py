"""Classifies an SQL statement from the log, and finds the tables that it affects. Pure.

Only keywords and names are parsed. A statement that is not known to be harmless is assumed to
change rows. An unknown kind of statement therefore stops the task instead of being skipped.
"""

import re
from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import Final, NamedTuple

from barnabas.connect.connectors.mysql.columns import Name

_TOKEN: Final = re.compile(
    r"""/\*M?!\d*|\*/|/\*.*?\*/|(?:\#|--(?![^\x00-\x20\x7f]))[^\n]*"""
    r"""|(?P<name>`(?:[^`]|``)*+`|"(?:[^"\\]|\\.|"")*+")"""
    r"""|(?P<other>'(?:[^'\\]|\\.)*+'|[\w$\x80-\U0010ffff]+|\S)""",
    re.DOTALL,
)
_HARMLESS: Final = (
    "GRANT",
    "REVOKE",
    "FLUSH",
    "ANALYZE",
    "OPTIMIZE",
    "REPAIR",
    "INSTALL",
    "UNINSTALL",
)
_WRITES: Final = ("INSERT", "REPLACE", "UPDATE", "DELETE")
_MODIFIERS: Final = (
    *("OR", "REPLACE", "ONLINE", "OFFLINE", "IGNORE", "UNIQUE", "FULLTEXT", "SPATIAL", "VECTOR"),
    *("LOW_PRIORITY", "HIGH_PRIORITY", "DELAYED", "QUICK"),
)
_MOVES_ROWS: Final = {
    *((verb, "PARTITION") for verb in ("DROP", "TRUNCATE", "EXCHANGE", "CONVERT")),
    *(("IMPORT", "TABLESPACE"), ("DISCARD", "TABLESPACE"), ("CONVERT", "TABLE")),
}
_NO_COLUMN: Final = (
    *("INDEX", "KEY", "PRIMARY", "UNIQUE", "FOREIGN", "CONSTRAINT", "CHECK", "FULLTEXT", "SPATIAL"),
    *("PARTITION", "DEFAULT"),
)
_KEEPS_TEXT: Final = ("VARCHAR", "TINYTEXT", "TEXT", "MEDIUMTEXT", "LONGTEXT")
TEXT_TYPES: Final = (*_KEEPS_TEXT, "CHAR", "ENUM", "SET")
"""The types whose values stay the same when their column becomes VARCHAR or TEXT."""
_TO_BYTES: Final = {("SET", "BINARY"), ("CHARSET", "BINARY")}


class Definition(NamedTuple):
    """A column as CREATE or ALTER defines it. Names are in lower case."""

    name: str
    type: str
    is_filled: bool
    """Whether adding it gives the existing rows a value."""
    sources: tuple[str, ...]
    """The tokens of the expression that generates its values or its default."""


class Statement(NamedTuple):
    """What an SQL statement does, and to which tables.

    `kind` is one of:

    - `create`, `alter`, `drop`, `index`, `truncate`: DDL on `tables`.
    - `rename`: `tables` has the new names, and `former` has the old ones.
    - `database`: DDL on `database`.
    - `rows`: the statement may write rows. `tables` is empty if the target is not known.
    - `other`: a statement about users, views, routines or maintenance, which capture ignores.
    """

    kind: str
    tables: tuple[Name, ...] = ()
    former: tuple[Name, ...] = ()
    database: str = ""
    moves_rows: bool = False
    """Whether the statement adds or removes rows without row events, as DROP TABLE does."""
    renamed_columns: tuple[tuple[str, str], ...] = ()
    partners: tuple[Name, ...] = ()
    """The tables that an ALTER exchanges with a partition, or converts from or into one."""
    added_columns: tuple[str, ...] = ()
    dropped_columns: tuple[str, ...] = ()
    changes_values: bool = False
    """Whether an ALTER may give existing rows other values, field names or keys."""
    converts: bool = False
    """Whether an ALTER redefines columns. Unless it is strict, it changes values that don't fit."""
    adds_unique_key: bool = False
    like: Name | None = None
    is_conditional: bool = False
    """Whether a CREATE has IF NOT EXISTS."""
    definitions: tuple[Definition, ...] = ()


class _Words:
    """A cursor over a statement's tokens.

    `word` is the next token in upper case, or empty at the end.
    """

    def __init__(self, tokens: Iterable[str], database: str, *, fold: bool) -> None:
        self._tokens = iter(tokens)
        self._database, self._fold, self._token = database, fold, ""
        self.take()

    def take(self) -> str:
        token, self._token = self._token, next(self._tokens, "")
        self.word = self._token.upper()
        return token

    def skip(self, *words: str) -> bool:
        found = False
        while self.word in words:
            found = bool(self.take())
        return found

    def ahead(self) -> list[str]:
        """Return the remaining words without taking them."""
        later = list(self._tokens)
        self._tokens = iter(later)
        return [self.word, *map(str.upper, later)]

    def rest(self) -> Iterator[str]:
        while self.word:
            yield self.take().upper()

    def clauses(self) -> Iterator[_Words]:
        """Split a list at its own commas. It ends with the text, or at an unmatched parenthesis."""
        tokens, depth = list[str](), 0
        while self.word and (depth := depth + (self.word == "(") - (self.word == ")")) >= 0:
            tokens.append(self.take())
            if tokens[-1] == "," and not depth:
                yield _Words(tokens[:-1], self._database, fold=self._fold)
                tokens = []
        yield _Words(tokens, self._database, fold=self._fold)

    def column(self) -> str:
        """Take a column's name. MariaDB allows its database and table before it."""
        self.skip("COLUMN", "IF", "NOT", "EXISTS", ".")
        name = self.identifier()
        while self.skip("."):
            name = self.identifier()
        return name

    def definition(self, name: str) -> Definition:
        """Take the rest of a clause, from the column's type on."""
        kind, words, sources = self.word, list[str](), list[str]()
        while self.word:
            words.append(self.take().upper())
            if words[-1] in ("AS", "DEFAULT") and self.word == "(":
                words.append(self.take())
                sources += (w.replace('"', "`").lower() for c in self.clauses() for w in c.rest())
        pairs = set(pairwise(words))
        is_filled = not {"NOT", "AS", "SERIAL", "AUTO_INCREMENT"}.isdisjoint(words) or (
            "DEFAULT" in words and ("DEFAULT", "NULL") not in pairs
        )
        return Definition(name.lower(), kind, is_filled, tuple(sources))

    def identifier(self) -> str:
        token = self.take()
        if token.startswith(("`", '"')):
            token = token[1:-1].replace(token[0] * 2, token[0])
        return token.lower() if self._fold else token

    def name(self) -> Name:
        self.skip("IF", "NOT", "EXISTS", ".")
        first = self.identifier()
        return Name(first, self.identifier()) if self.skip(".") else Name(self._database, first)


def tokens_of(text: str) -> Iterator[str]:
    """Split SQL into words, quoted names, strings and signs. Comments are left out."""
    return (each[0] for each in _TOKEN.finditer(text) if each.lastgroup)


def statement_of(
    text: str, database: str, *, fold: bool = False, is_strict: bool = True
) -> Statement:
    """Classify a statement. `database` is the session's default database.

    Pass `fold` if the server stores names in lower case. `is_strict` describes the `sql_mode`.
    """
    words = _Words(tokens_of(text), database, fold=fold)
    verb = words.take().upper()
    if verb == "SET" and words.word == "STATEMENT":
        any(word == "FOR" for word in words.rest())
        verb = words.take().upper()
    # MariaDB's ANALYZE also executes its UPDATE or DELETE.
    if verb == "ANALYZE":
        writes = (word for word in words.rest() if word in ("TABLE", "TABLES", *_WRITES))
        verb = found if (found := next(writes, "")) in _WRITES else verb
    if not verb or verb in _HARMLESS or (verb == "SET" and words.word in ("PASSWORD", "DEFAULT")):
        return Statement("other")
    drops_rows = False
    while words.word in _MODIFIERS:
        drops_rows |= words.take().upper() in ("REPLACE", "IGNORE")
    if verb == "TRUNCATE":
        words.skip("TABLE")
        return Statement("truncate", (words.name(),))
    if verb in ("CREATE", "ALTER", "DROP", "RENAME"):
        found_ddl = _definition(verb, words)
        if found_ddl.converts and (drops_rows or not is_strict):
            found_ddl = found_ddl._replace(changes_values=True)
        # CREATE OR REPLACE drops the old table. ALTER IGNORE drops rows that violate a new key.
        if drops_rows and found_ddl.kind in ("create", "alter", "database"):
            return found_ddl._replace(moves_rows=True)
        return found_ddl
    if verb in ("INSERT", "REPLACE", "UPDATE") or (verb == "DELETE" and words.skip("FROM")):
        words.skip("INTO")
        name = words.name()
        follows = {"UPDATE": ("SET",), "DELETE": ("WHERE", "ORDER", "LIMIT", "")}.get(verb)
        if follows is None or words.word in follows:
            return Statement("rows", (name,))
    return Statement("rows")


def _definition(verb: str, words: _Words) -> Statement:
    what = words.take().upper()
    if what in ("DATABASE", "SCHEMA"):
        words.skip("IF", "NOT", "EXISTS")
        unnamed = words.word in ("DEFAULT", "CHARACTER", "CHARSET", "COLLATE", "ENCRYPTION", "READ")
        return Statement(
            "database", database="" if unnamed else words.identifier(), moves_rows=verb == "DROP"
        )
    if what == "INDEX":
        any(word == "ON" for word in words.rest())
        return Statement("index", (words.name(),))
    # A statement about a TEMPORARY TABLE counts as "other" too, because a temporary table is never
    # captured.
    if what not in ("TABLE", "TABLES"):
        return Statement("other")
    is_conditional, names = words.word == "IF", [words.name()]
    if verb == "CREATE":
        words.skip("(")
        like = words.name() if words.skip("LIKE") else None
        has_query = any(
            word in ("SELECT", "TABLE") or (word == "VALUES" and after in ("ROW", "("))
            for word, after in pairwise(words.ahead())
        )
        return Statement(
            "rows" if has_query else "create",
            (names[0],),
            like=like,
            is_conditional=is_conditional,
            definitions=tuple(_columns(words)),
        )
    if verb == "ALTER":
        return _alteration(names[0], words)
    while words.word:
        if words.take().upper() in (",", "TO"):
            names.append(words.name())
    if verb == "DROP":
        return Statement("drop", tuple(names), moves_rows=True)
    return Statement("rename", tuple(names[1::2]), tuple(names[::2]), moves_rows=True)


def _columns(words: _Words) -> list[Definition]:
    """Parse a list of columns, and skip the keys and constraints among them."""
    return [c.definition(c.column()) for c in words.clauses() if c.word not in ("", *_NO_COLUMN)]


def _alteration(name: Name, statement: _Words) -> Statement:
    every = statement.ahead()
    moves_rows = not _MOVES_ROWS.isdisjoint(pairwise(every))
    changes = "PRIMARY" in every or not _TO_BYTES.isdisjoint(pairwise(every))
    renamed, dropped, partners, new = [], [], list[Name](), None
    added, modified = list[Definition](), list[Definition]()
    if statement.skip("WAIT") or statement.word == "NOWAIT":
        statement.take()
    for words in statement.clauses():
        verb = words.take().upper()
        if verb in ("MODIFY", "CHANGE") or (verb, words.word) == ("RENAME", "COLUMN"):
            later = former = words.column()
            words.skip("TO")
            if verb != "MODIFY" and (later := words.column()) != former:
                renamed.append((former, later))
            if verb != "RENAME":
                modified.append(words.definition(later))
        elif verb == "ADD" and words.word not in _NO_COLUMN:
            words.skip("COLUMN", "IF", "NOT", "EXISTS", "(")
            added += _columns(words)
        elif verb == "DROP" and words.word not in _NO_COLUMN:
            dropped.append(words.column().lower())
        elif verb == "RENAME" and words.word not in ("INDEX", "KEY"):
            words.skip("TO", "AS", "=")
            new = words.name()
        elif moves_rows:
            partners += (words.name() for word in words.rest() if word == "TABLE")
    changes |= any(each.is_filled for each in added)
    changes |= any(each.type not in _KEEPS_TEXT or each.sources for each in modified)
    found = Statement(
        "alter",
        (name,),
        moves_rows=moves_rows,
        renamed_columns=tuple(renamed),
        partners=tuple(partners),
        added_columns=tuple(each.name for each in added),
        dropped_columns=tuple(dropped),
        changes_values=changes or bool(renamed),
        converts=bool(modified) or ("CONVERT", "TO") in pairwise(every),
        adds_unique_key="UNIQUE" in every or "PRIMARY" in every,
        definitions=(*added, *modified),
    )
    return (
        found._replace(kind="rename", tables=(new,), former=(name,), moves_rows=True)
        if new
        else found
    )
