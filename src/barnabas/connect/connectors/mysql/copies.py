"""Follows hidden data that a statement copies: CREATE ... SELECT, INSERT ... SELECT and UPDATE.

Row events don't say where their values came from. But the statement's text precedes them in the log
with `binlog_annotate_row_events` (MariaDB's default) or `binlog_rows_query_log_events`.
"""

import re
from functools import partial
from typing import Final

from barnabas.connect.connectors.capture.protection import Protection
from barnabas.connect.connectors.mysql import binlog
from barnabas.connect.connectors.mysql.columns import Name, mapped_name, parse_table_map
from barnabas.connect.connectors.mysql.queries import copied
from barnabas.connect.connectors.mysql.server import Server
from barnabas.connect.connectors.mysql.statements import tokens_of

_MAY_COPY: Final = re.compile(rb"(?i)\b(?:select|table|set|update)\b")
_ANSI_QUOTES: Final = re.compile(r'[^"\'(=]*\b(?:into|update|table|exists)\s+"')
"""Matches a statement whose table name is in double quotes. That shows the mode ANSI_QUOTES, in
which double quotes enclose names and not strings.
"""


class Copies:
    """Tells a `Protection` what the statements of one transaction copy."""

    def __init__(self, server: Server, protection: Protection) -> None:
        self._server, self._protection = server, protection
        self._text = b""

    def feed(self, event: binlog.Event) -> None:
        """Take an event. Raises `ConnectError` if the rows after it may expose data."""
        code, body = event[0], event[4]
        if code in (binlog.ROWS_QUERY, binlog.ANNOTATE_ROWS):
            text = body[code == binlog.ROWS_QUERY :]
            self._text = text if _MAY_COPY.search(text) else b""
        elif code == binlog.TABLE_MAP and self._text:
            self._follow(mapped_name(body)[0], body)

    def _follow(self, name: Name, table_map: bytes) -> None:
        server, protection, table = self._server, self._protection, name.full_name
        text = self._text.decode(errors="replace").lower()
        if not protection.may_read_protected(text):
            return
        found = parse_table_map(table_map, server.charsets, mariadb=server.is_mariadb, version=())
        columns = [each.name.lower() for each in found.columns]
        tokens = tokens_of(text.replace('"', "`") if _ANSI_QUOTES.match(text) else text)
        lookup = partial(protection.columns_of, name.database)
        if moves := copied(tokens, name.table.lower(), columns, lookup, server.is_builtin):
            protection.receive(table, columns, dict(moves))
            if server.captures(name):
                protection.check_renamed(table)
