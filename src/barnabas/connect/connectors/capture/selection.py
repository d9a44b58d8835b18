"""Applies the settings that choose the captured tables and columns, their topics and keys.

"The lists" are Debezium's `*.include.list` and `*.exclude.list` settings. Unless a method takes the
schema separately, `table` is a qualified name, `schema.table`.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from barnabas.connect.config import Config
from barnabas.connect.connectors.capture.masks import Mask, masks_in
from barnabas.connect.errors import ConfigError, ConnectError
from barnabas.connect.patterns import compile_pattern

OVERRIDES: Final = "snapshot.select.statement.overrides"
NAMING: Final = "io.debezium.schema.{}TopicNamingStrategy"


class Pattern:
    """One regular expression of a list. It must match the whole name, and it ignores case."""

    def __init__(self, text: str) -> None:
        """Raises `ValueError` if `text` is not a valid regular expression."""
        self.text = text.strip()
        self._compiled = compile_pattern(f"(?i){self.text}")
        self._known: dict[str, bool] = {}

    def matches(self, name: str) -> bool:
        """Whether the pattern matches `name`.

        Results are cached, because the same names are checked each time the catalog is read.
        """
        if name not in self._known:
            if len(self._known) > 100_000:
                self._known.clear()
            self._known[name] = self._compiled.fullmatch(name) is not None
        return self._known[name]


def patterns(texts: Sequence[str]) -> list[Pattern]:
    """Compile the entries of a list, skipping blank ones. Raises `ValueError`."""
    return [Pattern(text) for text in texts if text.strip()]


class KeyRule(NamedTuple):
    """One entry of `message.key.columns`: which tables it applies to, and their key columns."""

    table: Pattern
    columns: list[Pattern]


def key_rules(text: str) -> list[KeyRule]:
    """Parse `message.key.columns`, which is `TABLE:COLUMN,COLUMN;...`. Raises `ValueError`."""
    rules = [rule.strip().rpartition(":") for rule in text.split(";") if rule.strip()]
    if not all(table for table, _, _ in rules):
        raise ValueError("write it as schema.table:column,column;...")
    return [KeyRule(Pattern(table), patterns(names.split(","))) for table, _, names in rules]


def unquoted(name: str) -> str:
    """Remove PostgreSQL's and MySQL's identifier quotes from a name in a setting or a signal."""
    return name.replace('"', "").replace("`", "")


def select_overrides(config: Config) -> dict[str, str]:
    """Return the user's own snapshot queries, by table name. Raises `ConfigError`."""
    queries = {unquoted(name): q for name, q in config.prefixed(f"{OVERRIDES}.").items()}
    tables = [unquoted(name) for name in config[OVERRIDES]]
    for table in set(tables).symmetric_difference(queries):
        raise ConfigError(
            OVERRIDES, f"list {table} here, and give its query in {OVERRIDES}.{table}"
        )
    return {table: queries[table].rstrip("; \n") for table in tables}


def table_topic(config: Config, schema: str, table: str) -> str:
    """Return a table's topic name, before `topic_name` replaces any invalid characters."""
    named = [schema] if config["topic.naming.strategy"] == NAMING.format("Schema") else []
    return str(config["topic.delimiter"].join([config["topic.prefix"], *named, table]))


class Selection:
    """Which tables and columns a config captures, masks and uses as keys."""

    def __init__(self, config: Config) -> None:
        """Raises `ConfigError` if a mask or a snapshot override is invalid."""
        self.lists = {
            (what, side): patterns(config.get(f"{what}.{side}.list", ()))
            for what in ("database", "schema", "table", "column", "message.prefix")
            for side in ("include", "exclude")
        }
        self.key_rules = key_rules(config["message.key.columns"])
        self.masks = [(mask, patterns(mask.columns)) for mask in masks_in(config.raw)]
        self._snapshot = patterns(config["snapshot.include.collection.list"])
        self._typed = [
            patterns(config[f"{by}.propagate.source.type"]) for by in ("column", "datatype")
        ]
        self._overridden = [Pattern(re.escape(name)) for name in select_overrides(config)]
        self.propagates_types = any(self._typed)
        hiding = ("column", "include"), ("column", "exclude")
        self.is_needed = bool(self.masks) or any(self.lists[each] for each in hiding)
        """Whether the config hides any column, so that a `Protection` must follow it."""

    def propagates(self, table: str, column: str, type_name: str) -> bool:
        """Whether a `*.propagate.source.type` setting adds this column's type to its schema."""
        pairs = zip(self._typed, (column, type_name), strict=True)
        return any(p.matches(f"{table}.{name}") for listed, name in pairs for p in listed)

    def sends_message(self, prefix: str) -> bool:
        """Whether the `message.prefix` lists allow a logical decoding message with this prefix."""
        return self._passes("message.prefix", prefix)

    def rank(self, table: str) -> int:
        """Return the index of the table's pattern in `table.include.list`.

        Debezium's snapshots read the tables in this order.
        """
        return next(
            (at for at, p in enumerate(self.lists["table", "include"]) if p.matches(table)), 0
        )

    def _passes(self, what: str, name: str) -> bool:
        include, exclude = self.lists[what, "include"], self.lists[what, "exclude"]
        wanted = not include or any(each.matches(name) for each in include)
        return wanted and not any(each.matches(name) for each in exclude)

    def captures(self, schema: str, table: str) -> bool:
        """Whether the include and exclude lists select a table."""
        return self.captures_schema(schema) and self._passes("table", f"{schema}.{table}")

    def captures_schema(self, schema: str) -> bool:
        """Whether the lists select a PostgreSQL schema or a MySQL database."""
        return self._passes("schema", schema) and self._passes("database", schema)

    def snapshots(self, table: str) -> bool:
        """Whether the initial snapshot reads a captured table."""
        return not self._snapshot or any(each.matches(table) for each in self._snapshot)

    def keeps(self, table: str, column: str) -> bool:
        """Whether the column lists select a column."""
        return self._passes("column", f"{table}.{column}")

    def mask(self, table: str, column: str) -> Mask | None:
        """Return the strictest mask that matches a column, or None."""
        name = f"{table}.{column}"
        return next((m for m, listed in self.masks if any(p.matches(name) for p in listed)), None)

    def protects(self, table: str, column: str) -> bool:
        """Whether a mask or `column.exclude.list` names a column."""
        excluded = any(p.matches(f"{table}.{column}") for p in self.lists["column", "exclude"])
        return excluded or self.mask(table, column) is not None

    def exposes(self, table: str, column: str) -> bool:
        """Whether a column's values are sent in clear: it is selected and has no mask."""
        return self.keeps(table, column) and self.mask(table, column) is None

    def key_columns(self, table: str) -> list[Pattern] | None:
        """Return the patterns that `message.key.columns` has for a table's key, or None."""
        return next((r.columns for r in reversed(self.key_rules) if r.table.matches(table)), None)

    def warn_of_unmatched(
        self, warn: Callable[[str], object], tables: Mapping[str, Sequence[str]]
    ) -> None:
        """Warn of each column, mask, key or override pattern that matches nothing.

        Such a pattern may be a typo. `tables` maps each captured table to its column names.
        """
        columns = [f"{table}.{name}" for table, names in tables.items() for name in names]
        for setting, listed, candidates in (
            ("message.key.columns", [rule.table for rule in self.key_rules], list(tables)),
            (OVERRIDES, self._overridden, list(tables)),
            ("column.include.list", self.lists["column", "include"], columns),
            ("column.exclude.list", self.lists["column", "exclude"], columns),
            *((f"column.{mask.action}", listed, columns) for mask, listed in self.masks),
        ):
            for pattern in listed:
                if not any(map(pattern.matches, candidates)):
                    warn(f"{setting}: nothing captured matches {pattern.text}")


def chosen_key(table: str, columns: Sequence[str], chosen: Sequence[Pattern]) -> tuple[str, ...]:
    """Return the columns that the patterns `chosen` match, in the order of the patterns.

    `chosen` comes from `message.key.columns`. Raises `ConnectError` if a pattern matches no column.
    """
    for pattern in chosen:
        if not any(map(pattern.matches, columns)):
            raise ConnectError(
                f"message.key.columns names {pattern.text}, which is no published column of "
                f"{table}; correct the setting"
            )
    return tuple(dict.fromkeys(name for each in chosen for name in columns if each.matches(name)))
