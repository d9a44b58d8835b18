"""Decides which errors of psycopg2, PyMySQL and sqlite3 are transient ("passing").

An error is transient if the same statement can succeed later without a change to the config, the
permissions or the data. For example, the server restarts, fails over, is read-only for a while, is
overloaded, or has aborted this session in a conflict. The task then connects again, which also
finds a new primary.
"""

import re
from typing import Any, Final

from barnabas.connect.errors import ConnectError, Unavailable

_POSTGRES_PASSING: Final = (
    "08",  # connection errors, which include all of PgBouncer's own errors
    *("40", "55006", "55P03", "72000"),  # conflicts, deadlocks, locks, a snapshot that is too old
    *("53000", "53100", "53200", "53300"),  # no disk space, memory or connection is left
    *("57", "25P03", "25P04"),  # shutdowns, cancellations and time-outs
    "25006",  # read-only: a standby, or a primary during a switchover
)
"""The SQLSTATE codes, and prefixes of codes, of PostgreSQL's transient errors."""
_POSTGRES_PERMANENT: Final = re.compile(
    "authentication failed|does not exist|no password supplied|pg_hba.conf|permission denied"
    "|must be superuser|not permitted to log in|certificate|private key|does not support SSL"
    "|invalid |no such (database|user)|unsupported startup parameter|SSL required"
)
"""Matches the messages of permanent connection errors.

libpq gives no SQLSTATE when the server or a pooler refuses a connection, so only the text can be
used.
"""
_MYSQL_PASSING: Final = frozenset(
    (
        *(0, 1152, 1158, 1159, 1160, 1161, 1184, 2002, 2003, 2006, 2013, 2055),  # connection errors
        *(1053, 1317, 1927, 1969, 3024, 3169, 4031),  # shutdowns, KILL and time-outs
        *(1021, 1037, 1040, 1041, 1114, 1135, 1203, 1226, 1637),  # a resource is used up
        *(1205, 1213, 1020, 1412, 1614, 3058, 3572),  # locks and conflicts
        *(1792, 1836, 1874, 3032),  # read-only or offline
        *(1047, 1180, 1181, 3100, 3101),  # Galera or group replication can't commit now
        *(9001, 9002),  # ProxySQL reaches no server
    )
)
_MYSQL_OPTION_PREVENTS: Final = 1290
"""MySQL's error for a statement that a server option forbids.

It is transient only if the option is read_only. Others, such as secure_file_priv, are permanent.
"""


def reason(error: Any) -> str:
    """Return the first line of the driver's message. Later lines may quote a row's data."""
    return str(getattr(error, "orig", None) or error).strip().partition("\n")[0]


def is_transient(error: Any) -> bool:
    """Return whether an error is transient. It may be a driver's, or SQLAlchemy's wrapper of one."""
    if getattr(error, "connection_invalidated", False):
        return True
    error = getattr(error, "orig", None) or error
    kind, driver, text = type(error).__name__, type(error).__module__.partition(".")[0], str(error)
    if driver == "psycopg2":
        if error.pgcode:
            return str(error.pgcode).startswith(_POSTGRES_PASSING)
        is_connection = kind in ("OperationalError", "InterfaceError", "DatabaseError")
        return is_connection and not _POSTGRES_PERMANENT.search(text)
    if driver == "pymysql":
        code = error.args[0] if error.args else None
        if code == _MYSQL_OPTION_PREVENTS:
            return bool(re.search("read.only", text))
        is_cut_off = "Packet sequence number wrong" in text
        return is_cut_off or (code in _MYSQL_PASSING and "CERTIFICATE" not in text)
    return driver == "sqlite3" and bool(re.search("is locked|disk is full|readonly database", text))


def is_conflict(error: Exception) -> bool:
    """Whether the error is a lock conflict or time-out, which a smaller transaction may avoid."""
    is_mysqls = bool(error.args) and error.args[0] in (1020, 1205, 1213, 1969, 3024, 3572)
    return is_mysqls or getattr(error, "pgcode", None) in ("40001", "40P01", "55P03", "57014")


def explain(error: Exception) -> ConnectError:
    """Translate an error to `Unavailable`, which restarts the task, or to a fatal `ConnectError`."""
    if is_conflict(error):
        return Unavailable(f"the database gave up on a statement: {reason(error)}")
    if is_transient(error):
        return Unavailable(f"the database is not available: {reason(error)}")
    return ConnectError(f"the database refuses: {reason(error)}")
