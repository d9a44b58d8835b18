"""Queries the server's binary log status and catalog, and checks its setup for capture."""

import re
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import cache, lru_cache, partial
from typing import Final, NamedTuple

from barnabas.connect.config import Config
from barnabas.connect.connector import Context
from barnabas.connect.connectors.capture.selection import Selection
from barnabas.connect.connectors.mysql.binlog import BinlogPosition
from barnabas.connect.connectors.mysql.columns import (
    NOW,
    Declared,
    Name,
    TableInfo,
    catalog_column,
    unescaped,
)
from barnabas.connect.connectors.mysql.connection import Connection, literal, pymysql
from barnabas.connect.connectors.mysql.gtids import Gtids, parse_gtids
from barnabas.connect.connectors.mysql.settings import CASCADES, SYSTEM_DATABASES
from barnabas.connect.errors import ConnectError

_SERVER_ERRORS: Final = range(1000, 2000)
"""The error codes for a statement that the server refused. Client errors, such as a lost
connection, start at 2000.
"""
ACCESS_DENIED_CODES: Final = (1044, 1045, 1142, 1143, 1227)
_NO_SUCH_FUNCTION: Final = (1046, 1305, 1370, 1630)
"""The error codes which show that the server took a name for a stored function, not a built-in."""
_REQUIRED: Final = {
    "binlog_format": "ROW",
    "binlog_row_image": "FULL",
    "binlog_row_metadata": "FULL",
    "binlog_row_value_options": "",
}
_IS_DERIVED: Final = "TABLE_TYPE IN ('VIEW', 'SEQUENCE')"
_CODECS: Final = {
    **dict.fromkeys(("utf8", "utf8mb3", "utf8mb4", "binary"), "utf-8"),
    "ucs2": "utf-16-be",
    "utf16": "utf-16-be",
    "utf16le": "utf-16-le",
    "utf32": "utf-32-be",
}
_CHARACTERS: Final = {
    **dict.fromkeys(("sjis", "cp932"), rb"[\x81-\x9f\xe0-\xfc].|."),
    **dict.fromkeys(("ujis", "eucjpms"), rb"\x8f..|[\x80-\xff].|."),
    **dict.fromkeys(("big5", "euckr", "gb2312", "gbk"), rb"[\x81-\xfe].|."),
    "gb18030": rb"[\x81-\xfe][0-9]..|[\x81-\xfe].|.",
}
"""For each older multi-byte character set, a pattern that matches one character."""


class Status(NamedTuple):
    """A point in the binary log, as a position and as a GTID set.

    `gtids` is None if the server does not assign a GTID to every transaction.
    """

    place: BinlogPosition
    gtids: Gtids | None


def _only(name: Name) -> str:
    return f"TABLE_SCHEMA = {literal(name.database)} AND TABLE_NAME = {literal(name.table)}"


class Server(Connection):
    """An ordinary connection, with the queries that capture needs.

    `identity` is the server's UUID, or its `server_id` if it has none. The offset records it,
    because file positions are valid on only one server.
    """

    def __init__(self, config: Config, context: Context, selection: Selection) -> None:
        super().__init__(config, context)
        self._config, self._selection = config, selection
        self.variables: dict[str, str] = dict(self.rows("SHOW GLOBAL VARIABLES"))
        self.version = tuple(map(int, re.findall(r"\d+", self.variables["version"])[:2]))
        self.identity = self.variables.get("server_uuid") or self.variables["server_id"]
        self.has_gtids = self.is_mariadb or self.variables.get("gtid_mode") == "ON"
        self.folds_names = self.variables["lower_case_table_names"] == "1"
        listed = (
            "COLLATION_CHARACTER_SET_APPLICABILITY"
            if self.is_mariadb and self.version >= (10, 10)
            else "COLLATIONS"
        )
        collations = self.rows(f"SELECT ID, CHARACTER_SET_NAME FROM information_schema.{listed}")
        self.charsets = {int(number): name for number, name in collations}
        self.decoder = cache(self._decoder)
        self.is_builtin = lru_cache(1000)(self._is_builtin)

    def _is_builtin(self, name: str) -> bool:
        """Whether `name(` is built into the server. This prepares a call, and never runs it."""
        if not re.fullmatch(r"\w+|`\w+`", name, re.ASCII):
            return False
        try:
            self.rows(f"PREPARE barnabas_probe FROM 'DO {name}()'")
        except pymysql.MySQLError as error:
            if error.args[0] not in _SERVER_ERRORS:
                raise
            return error.args[0] not in _NO_SUCH_FUNCTION
        return True

    def _decoder(self, charset: str | None) -> Callable[[bytes], str]:
        """Return a function that decodes text in one of the server's character sets.

        Python's codecs for the older character sets differ from the server's. The server therefore
        converts each distinct character once, and the result is cached.
        """
        if (codec := _CODECS.get(charset or "utf8")) is not None:
            return bytes.decode if codec == "utf-8" else partial(bytes.decode, encoding=codec)
        split = re.compile(_CHARACTERS.get(str(charset), b"."), re.DOTALL).findall

        @cache
        def character(data: bytes) -> str:
            stored = f"CONVERT(x'{data.hex()}' USING {charset})"
            return str(self.rows(f"SELECT CONVERT({stored} USING utf8mb4)")[0][0] or "?")

        like_ascii = charset != "swe7"
        return lambda data: (
            data.decode() if like_ascii and data.isascii() else "".join(map(character, split(data)))
        )

    def _log_status(self) -> list[str]:
        older = self.is_mariadb or self.version < (8, 2)
        return list(self.rows("SHOW MASTER STATUS" if older else "SHOW BINARY LOG STATUS")[0])

    def status(self) -> Status:
        """Return the current end of the binary log.

        Unless writes are locked, `gtids` may lack the last transactions before `place`.
        """
        if self.is_mariadb:
            ((text,),) = self.rows("SELECT @@gtid_binlog_pos")
            file, pos, *_ = self._log_status()
        else:
            file, pos, _, _, text = self._log_status()
        return Status(BinlogPosition.of(file, int(pos)), self.gtids(text))

    def gtids(self, text: str) -> Gtids | None:
        """Parse GTIDs in this server's format. Returns None if the server does not use GTIDs."""
        return parse_gtids(text, mariadb=self.is_mariadb) if self.has_gtids else None

    def status_at(self, place: BinlogPosition) -> Status:
        """Return the `Status` at a position.

        On MariaDB this works for any position. On MySQL the result's GTIDs are always
        `gtid_purged`, so it is correct only for the start of the oldest log file.
        """
        what = (
            f"BINLOG_GTID_POS({literal(place.file)}, {place.pos})"
            if self.is_mariadb
            else "@@gtid_purged"
        )
        return Status(place, self.gtids(self.rows(f"SELECT {what}")[0][0] or ""))

    def snapshot_place(self) -> BinlogPosition:
        """Return the log position of the consistent snapshot that is open. MariaDB only."""
        found = {k.lower(): v for k, v in self.rows("SHOW STATUS LIKE 'binlog_snapshot_%'")}
        return BinlogPosition.of(
            found["binlog_snapshot_file"], int(found["binlog_snapshot_position"])
        )

    def files(self) -> dict[str, int]:
        """The log's files with their sizes, oldest first."""
        return {name: int(size) for name, size, *_ in self.rows("SHOW BINARY LOGS")}

    def grant(self, rights: str) -> str:
        """Return the GRANT statement that gives the connector's user these privileges."""
        user, _, host = self.rows("SELECT CURRENT_USER()")[0][0].rpartition("@")
        return f"GRANT {rights} ON *.* TO {literal(user)}@{literal(host)}"

    def check_setup(self) -> None:
        """Raise `ConnectError` if the server is not set up for capture, saying how to fix it."""
        variables = self.variables
        if "binlog_row_metadata" not in variables:
            raise ConnectError(
                f"the server is {variables['version']}; capture needs MySQL 8.0 or MariaDB 10.5"
            )
        if variables["log_bin"] != "ON" or variables.get("binlog_storage_engine"):
            raise ConnectError(
                "the server writes no binary log in files; put log_bin, binlog_format=ROW and "
                "binlog_row_metadata=FULL into its configuration, without binlog_storage_engine, "
                "and restart it"
            )
        wrong = {n: value for n, value in _REQUIRED.items() if variables.get(n, value) != value}
        if wrong:
            scope = "GLOBAL" if self.is_mariadb else "PERSIST"
            statements = "; ".join(f"SET {scope} {n} = '{value}'" for n, value in wrong.items())
            keep = " Put the same into its configuration file." if self.is_mariadb else ""
            if wrong.keys() != {"binlog_row_metadata"}:
                keep += " Open sessions keep the old values, so let the application reconnect."
            raise ConnectError(
                f"the server's log lacks what capture needs. Run: {statements};{keep} On a hosted "
                "server, set them as its parameters."
            )
        replica_status = (
            f"SHOW {'SLAVE' if self.is_mariadb or self.version < (8, 1) else 'REPLICA'} STATUS"
        )
        relays = variables.get("log_replica_updates") or variables.get("log_slave_updates")
        try:
            self._log_status()
        except pymysql.Error as error:
            if error.args[0] not in ACCESS_DENIED_CODES:
                raise
            raise self.lacks_rights() from None
        if relays == "OFF" and self._is_replica(replica_status):
            raise ConnectError(
                "the server is a replica that does not log what it replicates; put "
                "log_slave_updates=ON into its configuration, and restart it"
            )

    def lacks_rights(self) -> ConnectError:
        """Return the error for a user who lacks the privileges to read the binary log."""
        statement = self.grant("SELECT, REPLICATION SLAVE, REPLICATION CLIENT")
        return ConnectError(f"the user may not read the log. Run: {statement};")

    def _is_replica(self, query: str) -> bool:
        try:
            return bool(self.rows(query))
        except pymysql.Error as error:
            if error.args[0] not in ACCESS_DENIED_CODES:
                raise
            return bool(self.rows("SELECT @@gtid_slave_pos")[0][0]) if self.is_mariadb else False

    def check_tables(self, names: Sequence[Name], warn: Callable[[str], object]) -> None:
        """Raise `ConnectError` if a captured table is not logged, or is system-versioned.

        So does a cascading foreign key whose changes are not logged, unless a setting accepts that.
        """
        only, ignored = (set(filter(None, text.split(","))) for text in self._log_status()[2:4])
        for database in {each.database for each in names}:
            if database not in only if only else database in ignored:
                raise ConnectError(
                    f"the server does not log the database {database}; change binlog_do_db or "
                    "binlog_ignore_db in its configuration and restart it, or leave the database out"
                )
        # Reading the whole catalog is slow on a large server, and most DDL names one table.
        one = f"AND TABLE_NAME = {literal(names[0].table)}" if len(names) == 1 else ""
        for name in set(self._tables("SYSTEM VERSIONED", one)).intersection(names):
            self.check_unversioned(name)
        if (
            self.version < (9, 6)
            or self.is_mariadb
            or self.variables.get("innodb_native_foreign_keys") == "ON"
        ):
            cascading = self.rows(
                "SELECT CONSTRAINT_SCHEMA, TABLE_NAME FROM information_schema.REFERENTIAL_CONSTRAINTS"
                " WHERE (DELETE_RULE IN ('CASCADE', 'SET NULL')"
                f" OR UPDATE_RULE IN ('CASCADE', 'SET NULL')) {one}"
            )
            if found := sorted({Name(*row) for row in cascading}.intersection(names)):
                text = (
                    "This server does not log what foreign keys cascade, so copies miss those "
                    f"changes of: {', '.join(each.full_name for each in found[:20])}"
                )
                streams = self._config["snapshot.mode"] != "initial_only"
                if streams and self._config[CASCADES] == "fail":
                    raise ConnectError(
                        f"{text}. Make those changes in the application, leave the tables out, or "
                        f"accept the loss with {CASCADES}=warn"
                    )
                warn(text)

    def check_unversioned(self, name: Name) -> None:
        """Raise `ConnectError` if a table is system-versioned, which only MariaDB supports.

        Such a table keeps deleted rows as history, so its log mixes old versions with current rows.
        """
        if self.is_mariadb and name in self._tables("SYSTEM VERSIONED", f"AND {_only(name)}"):
            raise ConnectError(
                f"{name.full_name} is system-versioned, and its log mixes old versions with its "
                "rows; leave it out with table.exclude.list"
            )

    def is_derived(self, name: Name) -> bool:
        """Whether a name is a view or a MariaDB sequence. The log may show either as a table."""
        query = f"SELECT 1 FROM information_schema.TABLES WHERE {_only(name)} AND {_IS_DERIVED}"
        return bool(self.rows(query))

    def columns(
        self, name: Name | None = None, types: tuple[str, ...] = ()
    ) -> dict[str, list[str]]:
        """The column names of one table, or of all in the selected databases, captured or not.

        With `types`, which are in upper case, only columns of those types are returned.
        """
        found = defaultdict(list)
        for database, table, column, kind in self.rows(
            "SELECT TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME, DATA_TYPE "
            "FROM information_schema.COLUMNS WHERE "
            + (_only(name) if name else "TABLE_SCHEMA NOT IN ('information_schema', 'sys')")
            + " ORDER BY ORDINAL_POSITION"
        ):
            fits = not types or kind.upper() in types
            if fits and self.is_users(database) and self._selection.captures_schema(database):
                found[f"{database}.{table}"].append(column)
        return dict(found)

    def is_users(self, database: str) -> bool:
        """Whether a database counts as a user's database.

        The server's own databases count only with `table.ignore.builtin=false`.
        """
        return database.lower() not in SYSTEM_DATABASES or not self._config["table.ignore.builtin"]

    def captures(self, name: Name) -> bool:
        """Whether the config selects a table."""
        return self.is_users(name.database) and self._selection.captures(*name)

    def _tables(self, kind: str, rest: str = "") -> list[Name]:
        query = f"SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE = '{kind}'"
        return sorted(Name(*row) for row in self.rows(f"{query} {rest}") if self.is_users(row[0]))

    def tables(self) -> list[Name]:
        """Return all tables that the user can see, whether or not they are captured."""
        return self._tables("BASE TABLE") + self._tables("SYSTEM VERSIONED")

    def captured(self) -> list[Name]:
        """The tables that the config selects."""
        return list(filter(self.captures, self.tables()))

    def wait_for_ddl(self, name: Name) -> None:
        """Wait until the catalog shows a table's DDL that was just read from the log.

        MySQL logs DDL a moment before its catalog shows it. A query of the table blocks until then.
        """
        try:
            self.rows(f"SELECT 1 FROM {name.oid} LIMIT 0")
        except pymysql.Error as error:
            # The table may be dropped, inaccessible, or locked by later DDL. In each of these cases
            # there is nothing more to wait for.
            if error.args[0] not in _SERVER_ERRORS:
                raise

    def describe(self, name: Name) -> TableInfo | None:
        """Read a table from the catalog. Returns None if it is gone or the user can't see it."""

        def rows(view: str, columns: str, rest: str = "") -> list[list[str]]:
            return self.rows(
                f"SELECT {columns} FROM information_schema.{view} WHERE {_only(name)} {rest}"
            )

        listed = rows(
            "COLUMNS",
            "COLUMN_NAME, COLUMN_TYPE, CHARACTER_SET_NAME, IS_NULLABLE, COLUMN_KEY, COLUMN_DEFAULT, "
            "EXTRA, COLUMN_COMMENT",
            "ORDER BY ORDINAL_POSITION",
        )
        if not listed or not (
            found := rows("TABLES", "TABLE_COLLATION, TABLE_COMMENT", f"AND NOT {_IS_DERIVED}")
        ):
            return None
        comments, columns = self._config["include.schema.comments"], []
        for column, kind, charset, nullable, _, default, extra, comment in listed:
            automatic = "auto_increment" in extra or ("on update" in extra and not self.is_mariadb)
            declared = Declared(
                kind,
                self._default(default, extra),
                automatic,
                comment if comments and comment else None,
            )
            columns.append(catalog_column(column, declared, charset, nullable=nullable == "YES"))
        indexes = defaultdict(list)
        for index, column in rows("STATISTICS", "INDEX_NAME, COLUMN_NAME", "ORDER BY SEQ_IN_INDEX"):
            indexes[index].append(column)
        primary = [row[0] for row in listed if row[4] == "PRI"]
        key = indexes.get("PRIMARY") or next(
            (x for x in indexes.values() if set(x) == set(primary)), primary
        )
        collation, comment = found[0]
        usual = (collation or "").partition("_")[0] or None
        return TableInfo(
            name, tuple(columns), tuple(key), usual, comment if comments and comment else None
        )

    def _default(self, text: str | None, extra: str) -> str | None:
        """Return a column's default as text if it is a constant, and otherwise None.

        CURRENT_TIMESTAMP becomes `NOW`. MariaDB's catalog puts text constants in quotes. MySQL's
        does not, and marks expressions with DEFAULT_GENERATED instead.
        """
        if text is None:
            return None
        if self.is_mariadb and text.startswith("'") and text.endswith("'"):
            return unescaped(text[1:-1])
        if not self.is_mariadb and "DEFAULT_GENERATED" not in extra:
            return text
        if re.fullmatch(r"(?i)current_timestamp(\(\d?\))?", text):
            return NOW
        if self.is_mariadb and (hexadecimal := re.fullmatch(r"[xX]'(\w*)'", text)):
            return f"0x{hexadecimal[1]}"
        return (
            text if self.is_mariadb and re.fullmatch(r"-?[\d.]+(e-?\d+)?|b'[01]*'", text) else None
        )
