"""Opens connections to PostgreSQL, and sorts its errors into retriable and fatal ones."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from barnabas.connect.config import Config
from barnabas.connect.connector import Context
from barnabas.connect.connectors.sql import failures
from barnabas.connect.errors import ConnectError, Unavailable, require

psycopg2: Any = require("psycopg2", "postgres")
extras: Any = require("psycopg2.extras", "postgres")
_SETTINGS: Final = {
    "TimeZone": "UTC",
    "DateStyle": "ISO",
    "IntervalStyle": "iso_8601",
    "bytea_output": "hex",
    "extra_float_digits": "3",
    "statement_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "standard_conforming_strings": "on",
    "row_security": "off",
    "jit": "off",  # with JIT, compiling a catalog query takes seconds
}
"""The settings of every session. They pin the text format of values, so that a snapshot and the log
agree. With `row_security` off, a query fails instead of silently omitting the rows that a policy
hides.
"""
_NEWER_TIMEOUTS: Final = {"idle_session_timeout": 140000, "transaction_timeout": 170000}
"""Timeouts that only newer servers have, each with the first version that has it. They are turned
off, because either would abort a long snapshot on every attempt.
"""
_ADVICE: Final = {
    "row-level security": "give the connector's user BYPASSRLS, or the snapshot would miss rows",
    "replication slots are in use": "drop a slot that nobody reads, or raise max_replication_slots",
    "unsupported startup parameter": "the log can't be read through this pooler; set "
    "database.hostname and database.port to PostgreSQL itself",
    "walsender": "give the connector's user the REPLICATION attribute",
    "permission denied for table": "grant the connector's user SELECT on it",
    'publication "': "a slot can't read changes that are older than its publication; drop the "
    "slot and reset the connector's offsets",
}
TABLE_IS_CHANGING: Final = ("55P03", "42P01")
"""The SQLSTATEs that mean a table is locked, or was just renamed or dropped."""


def explain(error: Exception) -> ConnectError:
    """Translate a driver error into a Connect error, with advice where there is some.

    The result is `Unavailable`, which restarts the task, or a `ConnectError` that fails it.
    """
    found = failures.explain(error)
    # This is a standby that a failover has not promoted yet, so a restart may succeed.
    if "while in recovery" in str(found):
        return Unavailable(str(found))
    advice = next((f"; {each}" for words, each in _ADVICE.items() if words in str(found)), "")
    return type(found)(f"{found}{advice}")


def stream_error(message: str, code: str | None) -> ConnectError:
    """Like `explain`, for the message and SQLSTATE of a direct call to libpq."""
    error = psycopg2.OperationalError(message)
    error.__setstate__({"pgcode": code})
    return explain(error)


@contextmanager
def explained() -> Iterator[None]:
    """Translate psycopg2's errors in the block with `explain`."""
    try:
        yield
    except psycopg2.Error as error:
        raise explain(error) from None


def _settings(version: int) -> dict[str, str]:
    return _SETTINGS | {name: "0" for name, since in _NEWER_TIMEOUTS.items() if version >= since}


def local_settings(config: Config, version: int) -> str:
    """Return the SET LOCAL statements that begin each transaction of an ordinary connection."""
    settings = _settings(version) | {
        "lock_timeout": str(max(config["snapshot.lock.timeout.ms"], 0))
    }
    return "".join(f"SET LOCAL {name} = '{value}'; " for name, value in settings.items())


def connect(config: Config, context: Context, *, replication: bool = False) -> Any:
    """Open a psycopg2 connection, either in autocommit mode or for logical replication."""
    files = {name: config[f"database.{name}"] for name in ("sslrootcert", "sslcert", "sslkey")}
    connection = psycopg2.connect(
        host=config["database.hostname"],
        port=config["database.port"],
        user=config["database.user"],
        password=config["database.password"],
        dbname=config["database.dbname"],
        sslmode=config["database.sslmode"],
        sslpassword=config["database.sslpassword"],
        connect_timeout=10,
        keepalives_idle=30,
        client_encoding="UTF8",
        connection_factory=extras.LogicalReplicationConnection if replication else None,
        **{name: str(context.path(path)) for name, path in files.items() if path},
    )
    # No pooler shares a replication session, so the settings can be made once for all of it.
    if replication:
        # Creating a slot waits for all open transactions. `lock_timeout` would apply to that wait,
        # so it is turned off.
        settings = _settings(connection.server_version) | {"lock_timeout": "0"}
        connection.cursor().execute("".join(f"SET {n} = '{v}'; " for n, v in settings.items()))
    else:
        connection.autocommit = True
    return connection
