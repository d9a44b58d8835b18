"""Connects to MySQL and MariaDB, and streams the binary log and large query results.

PyMySQL handles the login and ordinary queries. It has no command for the binary log, and it can't
resume reading after a timeout. The two long responses, the log and a table's rows, are therefore
read directly from its socket.
"""

import re
import ssl
import struct
import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

from barnabas.connect.config import Config
from barnabas.connect.connector import Context
from barnabas.connect.connectors.capture.kinds import Cells
from barnabas.connect.connectors.capture.selection import Selection
from barnabas.connect.connectors.mysql import binlog
from barnabas.connect.connectors.mysql.binlog import HEADER, BinlogPosition, Event, packed_integer
from barnabas.connect.connectors.mysql.gtids import Gtids, MySqlGtids
from barnabas.connect.connectors.mysql.settings import SSL_MODES
from barnabas.connect.connectors.sql import failures
from barnabas.connect.connectors.sql.parameters import login_options
from barnabas.connect.errors import ConnectError, Unavailable, require
from barnabas.host.clock import monotonic_ms
from barnabas.host.credentials.keystores import client_context
from barnabas.security.errors import SecurityConfigError
from barnabas.security.settings import TlsSettings

pymysql: Any = require("pymysql", "mysql")
NEW_SNAPSHOT_ADVICE: Final = (
    "To take a new snapshot, reset the connector's offsets; rows that were deleted meanwhile get no "
    "event."
)
_SESSION: Final = (
    "SET time_zone = '+00:00', sql_mode = '', sql_select_limit = 18446744073709551615, "
    "sql_big_selects = 1, net_write_timeout = 86400, wait_timeout = 86400"
)
"""The settings of every session. They pin the text format of values. The long timeouts keep the
server from disconnecting while the connector waits for a slow Kafka cluster.
"""
_QUERY, _DUMP, _DUMP_BY_GTID = 0x03, 0x12, 0x1E
_END_AT_LAST_EVENT, _WITH_STATEMENTS, _THROUGH_GTID = 1, 2, 4
_LONGEST_PACKET: Final = 0xFFFFFF
_READ_SIZE: Final = 1 << 18
_PACKET_HEADER: Final = struct.Struct("<I")
_CRC_RESIDUE: Final = 0x2144DF1C
"""The CRC-32 of any data that ends with its own CRC-32."""
_HEARTBEAT_NS: Final = 250_000_000
_SILENCE_MS: Final = 60_000
_LOG_UNREADABLE: Final = 1236
_SAME_ID: Final = re.compile("same server_(uuid/server_)?id")


class LogGone(ConnectError):
    """The server can't send its log from the requested position."""


def explain(error: Any) -> ConnectError:
    """Translate a driver error into a Connect error.

    The result is `Unavailable`, which restarts the task, or a `ConnectError` that fails it.
    """
    text = str(error.args[-1]) if error.args else ""
    if _SAME_ID.search(text):
        return ConnectError(f"{text}. Give each connector a database.server.id of its own.")
    if error.args[:1] == (_LOG_UNREADABLE,):
        return LogGone(f"the server can't send its log: {text}")
    return failures.explain(error)


@contextmanager
def explained() -> Iterator[None]:
    """Translate PyMySQL's errors in the block with `explain`."""
    try:
        yield
    except pymysql.Error as error:
        raise explain(error) from None


def literal(text: str) -> str:
    """Quote text as an SQL string constant."""
    return f"'{pymysql.converters.escape_string(text)}'"


def _tls_mode(config: Config) -> str:
    if config["database.ssl.mode"]:
        return SSL_MODES[config["database.ssl.mode"]]
    if config["database.useSSL"] is False:
        return "disable"
    if config["database.verifyServerCertificate"]:
        return "verify-ca"
    wanted = ("useSSL", "requireSSL", "ssl.keystore", "ssl.truststore")
    return "require" if any(config[f"database.{name}"] for name in wanted) else "prefer"


def tls_options(config: Config, context: Context) -> dict[str, Any]:
    """Return the TLS arguments for `pymysql.connect`. Raises `ConnectError`."""
    if (mode := _tls_mode(config)) in ("disable", "prefer") and not config["database.ssl.keystore"]:
        return {"ssl_disabled": mode == "disable"}
    keys, trusted = (config[f"database.ssl.{store}store"] for store in ("key", "trust"))
    settings = TlsSettings(
        keystore_location=keys and str(context.path(keys)),
        keystore_password=config["database.ssl.keystore.password"],
        truststore_location=trusted and str(context.path(trusted)),
        truststore_password=config["database.ssl.truststore.password"],
        verify=mode.startswith("verify"),
        check_hostname=mode == "verify-full",
    )
    try:
        return {"ssl_disabled": True} if mode == "disable" else {"ssl": client_context(settings)}
    except SecurityConfigError as error:
        raise ConnectError(f"database.ssl.*: {error}") from None


class Connection:
    """A session whose driver converts no values: all of them arrive as bytes.

    Methods raise PyMySQL's errors.
    """

    def __init__(self, config: Config, context: Context) -> None:
        self._driver = pymysql.connect(
            host=config["database.hostname"],
            port=config["database.port"],
            **login_options("mysql", config["database.user"], config["database.password"]),
            **tls_options(config, context),
            connect_timeout=config["connect.timeout.ms"] / 1000,
            read_timeout=600,
            charset="utf8mb4",
            use_unicode=False,
            conv={},
            autocommit=True,
        )
        self.is_mariadb = "MariaDB" in self._driver.server_version
        self._buffer, self._at, self._parts = bytearray(), 0, list[bytes]()
        self.heard_ms, self._is_drained = monotonic_ms(), False
        seconds = max(-(-config["snapshot.lock.timeout.ms"] // 1000), 1)
        limit = "max_statement_time" if self.is_mariadb else "max_execution_time"
        try:
            for each in re.findall("(?:[^;]|;;)+", config["database.initial.statements"]):
                if each.strip():
                    self.rows(each.replace(";;", ";"))
            self.rows(f"{_SESSION}, {limit} = 0, lock_wait_timeout = {seconds}")
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Disconnect, which ends a transaction and releases all locks."""
        if self._driver.open:
            self._driver.close()

    def rows(self, query: str) -> list[Any]:
        """Run a statement, and return its rows with each value as text, or None for NULL."""
        with self._driver.cursor() as cursor:
            cursor.execute(query)
            return [
                [v and v.decode(errors="replace") if v != b"" else "" for v in row]
                for row in cursor
            ]

    def column_names(self, query: str) -> list[str]:
        """The names of a query's columns."""
        with self._driver.cursor() as cursor:
            cursor.execute(f"SELECT * FROM ({query}\n) q LIMIT 0")
            return [each[0] for each in cursor.description]

    def send(self, command: int, data: bytes) -> None:
        """Send a protocol command. Its response must be read with `packet`."""
        self._driver._execute_command(command, data)

    def packet(self, wait_s: float) -> bytes | None:
        """Return the next packet, or None if nothing arrives for `wait_s` seconds.

        An error packet is raised as PyMySQL's exception.
        """
        buffer = self._buffer
        while True:
            start = end = self._at + 4
            if start <= len(buffer):
                end += _PACKET_HEADER.unpack_from(buffer, start - 4)[0] & _LONGEST_PACKET
            if end > len(buffer):
                if not self._receive(wait_s):
                    return None
                continue
            data, self._at = bytes(buffer[start:end]), end
            if end - start == _LONGEST_PACKET:
                self._parts.append(data)
                continue
            if self._parts:
                data, self._parts = b"".join([*self._parts, data]), []
            if data[0] == 0xFF:
                pymysql.err.raise_mysql_exception(data)
            return data

    def _receive(self, wait_s: float) -> bool:
        # A reader that has caught up gets one None. It would otherwise chase a busy server, with
        # several system calls for each transaction.
        was_drained, self._is_drained = self._is_drained, False
        if was_drained and not wait_s:
            return False
        del self._buffer[: self._at]
        self._at, socket = 0, self._driver._sock
        before, buffer, had = socket.gettimeout(), self._buffer, len(self._buffer)
        try:
            socket.settimeout(wait_s)
            buffer += (data := socket.recv(_READ_SIZE))
            if not data:
                raise Unavailable("the database is not available: it has closed the connection")
            # TLS returns one record for each call, and the server sends one for each transaction.
            socket.settimeout(0)
            while len(buffer) < _READ_SIZE and (data := socket.recv(1 << 14)):
                buffer += data
        except TimeoutError, BlockingIOError, ssl.SSLWantReadError:
            if len(buffer) == had:
                return False
            self._is_drained = True
        except OSError as error:
            # What has arrived may be the server's explanation, so it is read first.
            if len(buffer) == had:
                raise Unavailable(f"the database is not available: {error}") from None
        finally:
            socket.settimeout(before)
        self.heard_ms = monotonic_ms()
        return True

    def batches(
        self, query: str, readers: Sequence[Callable[[bytes], Any]], size: int
    ) -> Iterator[list[Cells]]:
        """Yield a query's rows in batches of at most `size`, decoded with `readers`.

        The result is never held in memory as a whole. While the server is busy, empty batches are
        yielded, so that the task's poll can return.
        """
        self.send(_QUERY, query.encode(errors="surrogateescape"))
        rows: list[Cells] = []
        ends = taken = 0
        while ends < 2:  # one EOF packet ends the column definitions, a second ends the rows
            if (data := self.packet(0.5)) is None:
                self._check_alive(10 * _SILENCE_MS)
            elif data[0] == 0xFE and len(data) < 9:
                ends += 1
            elif ends:
                rows.append(_cells(data, readers))
                taken += len(data)
            if data is None or len(rows) >= size or taken >> 24 or (rows and ends == 2):
                yield rows
                rows, taken = [], 0

    def _check_alive(self, limit_ms: int) -> None:
        if monotonic_ms() - self.heard_ms > limit_ms:
            raise Unavailable(f"the database has sent nothing for {limit_ms // 1000} seconds")


def _cells(data: bytes, readers: Sequence[Callable[[bytes], Any]]) -> Cells:
    row: Cells = []
    at = 0
    for read in readers:
        length, at = data[at], at + 1
        if length == 251:
            row.append(None)
            continue
        if length > 251:
            length, at = packed_integer(data, at - 1)
        row.append(read(data[at : (at := at + length)]))
    return row


class Dump(Connection):
    """A connection that streams the binary log, as a replica does.

    The stream starts at a position, or with the first transaction that is not in a set of GTIDs.
    `file` and `pos` are the position after the last event that was read. `created` is the creation
    time of that file, or 0 until the file's FORMAT event has been read.

    A dump with `server_id` 0 does not disconnect any other reader. It stops at the end of the log
    and sets `ended`, instead of waiting for new events.
    """

    def __init__(
        self, config: Config, context: Context, start: BinlogPosition | Gtids, server_id: int = 0
    ) -> None:
        super().__init__(config, context)
        self.file, self.pos, self.created, self.ended = "", 0, 0, False
        self._trailer, self._follows = 0, bool(server_id)
        flags = 0 if server_id else _END_AT_LAST_EVENT
        variables = {"binlog_checksum": "'NONE'", "heartbeat_period": _HEARTBEAT_NS}
        settings = [
            f"@{x}_{name} = {v}" for name, v in variables.items() for x in ("master", "source")
        ]
        if self.is_mariadb:
            flags |= _WITH_STATEMENTS * (config["include.query"] or Selection(config).is_needed)
            settings.append("@mariadb_slave_capability = 4")
            if not isinstance(start, BinlogPosition):
                settings.append(f"@slave_connect_state = '{start}'")
        self.rows(f"SET {', '.join(settings)}")
        if isinstance(start, MySqlGtids):
            known = start.encoded()
            fields = flags | _THROUGH_GTID, server_id, 0, 4, len(known)
            self.send(_DUMP_BY_GTID, struct.pack("<HIIQI", *fields) + known)
        else:
            file, pos = (start.file, start.pos) if isinstance(start, BinlogPosition) else ("", 4)
            self.send(_DUMP, struct.pack("<IHI", pos, flags, server_id) + file.encode())

    def read(self, wait_s: float) -> Event | None:
        """Return the next event, or None if none arrives within `wait_s` or the dump has ended."""
        if (data := self.packet(wait_s)) is None:
            self._check_alive(_SILENCE_MS)
            return None
        if data[0]:
            if self._follows:
                raise Unavailable("the database is not available: it has ended the log's stream")
            self.ended = True
            return None
        seconds, code, server_id, size, end, _ = HEADER.unpack_from(data, 1)
        trailer = self._trailer
        is_intact = zlib.crc32(data[1:]) == _CRC_RESIDUE
        if code == binlog.FORMAT:
            self._trailer, self.created = 4 * data[-5], seconds
        elif code in (binlog.ROTATE, binlog.HEARTBEAT):
            # The server may generate these events for the stream instead of reading them from the
            # log file, so they may or may not have a checksum.
            trailer = 4 * is_intact
        elif trailer and not is_intact:
            raise ConnectError(
                f"the event at {self.file}:{self.pos} is damaged. {NEW_SNAPSHOT_ADVICE}"
            )
        body = data[20 : len(data) - trailer]
        if code == binlog.ROTATE:
            self.file, self.pos, self.created = (
                body[8:].decode(),
                int.from_bytes(body[:8], "little"),
                0,
            )
        elif code == binlog.HEARTBEAT:
            self.pos = max(self.pos, end) if body.decode() == self.file else self.pos
        elif end > self.pos:
            self.pos = end
        elif not end and seconds and code != binlog.FORMAT:
            # MariaDB 11.4 omits the end position of events inside a transaction.
            self.pos += size
        return code, seconds, server_id, self.pos - size, body
