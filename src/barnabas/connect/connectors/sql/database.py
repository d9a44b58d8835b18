"""Connections: JDBC and SQLAlchemy URLs, and which errors may pass."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final
from zoneinfo import ZoneInfo

from barnabas.connect.config import Config, Setting
from barnabas.connect.connector import Context
from barnabas.connect.errors import ConfigError, ConnectError, Unavailable, require

sa: Any = require("sqlalchemy", "jdbc")
_DRIVERS: Final = {
    "postgresql": ("postgresql+psycopg2", "psycopg2", "postgres"),
    "mysql": ("mysql+pymysql", "pymysql", "mysql"),
    "mariadb": ("mysql+pymysql", "pymysql", "mysql"),
    "sqlite": ("sqlite", "sqlite3", "jdbc"),
}
_FILES: Final = ("sslrootcert", "sslcert", "sslkey", "ssl_ca", "ssl_cert", "ssl_key")
_PLAIN: Final = (
    *("sslmode", "application_name", "connect_timeout", "charset"),
    *("ssl_verify_cert", "ssl_verify_identity"),
)
"""With `_FILES`, the URL parameters that reach a driver. Others can read files or load code."""
_JAVA_ONLY: Final = (
    *("useUnicode", "characterEncoding", "serverTimezone", "allowPublicKeyRetrieval"),
    *("autoReconnect", "rewriteBatchedStatements", "reWriteBatchedInserts", "useCursorFetch"),
    *("stringtype", "ApplicationName", "tcpKeepAlive", "zeroDateTimeBehavior"),
)
_MYSQL_PASSING: Final = (0, 1040, 1053, 1205, 1213, 1927, 2002, 2003, 2006, 2013)


def _check_zone(name: str) -> None:
    try:
        ZoneInfo(name)
    except (KeyError, OSError):
        raise ValueError(f"{name!r} is not a time zone such as UTC or Europe/Oslo") from None


CONNECTION: Final = (
    Setting(
        "connection.url", doc="jdbc:postgresql://host/db, jdbc:mariadb://..., jdbc:sqlite:FILE."
    ),
    Setting("connection.user", "string", None, "The user.", aliases=("connection.username",)),
    Setting("connection.password", "password", None, "The password."),
    Setting("db.timezone", "string", "UTC", "The zone of times that have none.", check=_check_zone),
)
ACCEPTED: Final = ("dialect.name", "connection.attempts", "connection.backoff.ms", "quote.sql.*")


def url_of(config: Config, context: Context) -> Any:
    """SQLAlchemy's URL. Raises `ConfigError`."""
    text = config["connection.url"].removeprefix("jdbc:")
    if text.startswith("sqlite:") and not text.startswith("sqlite://"):
        text = "sqlite:///" + text.removeprefix("sqlite:")
    try:
        url = sa.make_url(text)
        driver, module, extra = _DRIVERS[url.get_backend_name()]
    except (sa.exc.ArgumentError, ValueError, KeyError):
        raise ConfigError("connection.url", f"is not a URL of {', '.join(_DRIVERS)}") from None
    given = {name: v if isinstance(v, str) else v[-1] for name, v in url.query.items()}
    user, password = given.pop("user", url.username), given.pop("password", url.password)
    try:
        require(module, extra)
        query = _parameters(given, context)
        database = str(context.path(url.database or "")) if driver == "sqlite" else url.database
    except ConnectError as error:
        raise ConfigError("connection.url", str(error)) from None
    if driver == "sqlite":
        return sa.URL.create(driver, database=database)
    login = config["connection.user"] or user, config["connection.password"] or password
    return sa.URL.create(driver, *login, url.host, url.port, database, query)


def _parameters(given: dict[str, str], context: Context) -> dict[str, str]:
    query = {"connect_timeout": "10"}
    for name, value in given.items():
        if name in _FILES:
            query[name] = str(context.path(value))
        elif name in _PLAIN:
            query[name] = value
        elif name == "currentSchema" and value.isidentifier():
            query["options"] = f"-c search_path={value}"
        elif name not in _JAVA_ONLY and (name, value) not in (
            ("useSSL", "false"),
            ("ssl", "false"),
        ):
            known = ", ".join((*_PLAIN, *_FILES, "currentSchema"))
            raise ConnectError(f"the parameter {name} is not supported; these are: {known}")
    return query


def open_engine(config: Config, context: Context) -> Any:
    """An engine without a pool. Its errors do not quote the values of statements."""
    url = url_of(config, context)
    if url.get_backend_name() == "postgresql":
        options = f"{url.query.get('options', '')} -c TimeZone={config['db.timezone']}"
        url = url.update_query_dict({"options": options.strip()})
    return sa.create_engine(url, poolclass=sa.NullPool, hide_parameters=True)


def reason(error: Any) -> str:
    """The first line of the driver's message; later ones quote rows."""
    return str(getattr(error, "orig", None) or error).strip().partition("\n")[0]


def is_passing(error: Any) -> bool:
    """Whether a driver's error comes from a restart, an overload or a lock."""
    if type(error).__name__ not in ("OperationalError", "InterfaceError", "DatabaseError") and not (
        getattr(error, "pgcode", None)
    ):
        return False
    module, text = type(error).__module__, str(error)
    if module.startswith("psycopg2"):
        if error.pgcode:
            return error.pgcode[:2] in ("08", "40", "53", "55", "57")
        return "authentication failed" not in text and "does not exist" not in text
    if module.startswith("pymysql"):
        return bool(error.args) and error.args[0] in _MYSQL_PASSING
    return "locked" in text


@contextmanager
def explained() -> Iterator[None]:
    """Turn the library's errors into `Unavailable`, which restarts the task, or `ConnectError`."""
    try:
        yield
    except sa.exc.SQLAlchemyError as error:
        if getattr(error, "connection_invalidated", False) or is_passing(getattr(error, "orig", 0)):
            raise Unavailable(f"the database is not available: {reason(error)}") from None
        raise ConnectError(f"the database refuses: {reason(error)}") from None
