"""The connection settings of the SQL source and sink, and the SQLAlchemy engine built from them."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final, NamedTuple
from zoneinfo import ZoneInfo

from barnabas.connect.config import Config, Refused, Setting
from barnabas.connect.connector import Context
from barnabas.connect.connectors.sql.failures import explain, is_transient
from barnabas.connect.connectors.sql.parameters import NAMES, attempts, transaction_settings
from barnabas.connect.connectors.sql.urls import DatabaseUrl, parse_url
from barnabas.connect.errors import ConfigError, ConnectError, require

sa: Any = require("sqlalchemy", "jdbc")
_DRIVERS: Final = {
    "postgresql": ("postgresql+psycopg2", "psycopg2", "postgres"),
    "mysql": ("mysql+pymysql", "pymysql", "mysql"),
    "mariadb": ("mysql+pymysql", "pymysql", "mysql"),
    "sqlite": ("sqlite", "sqlite3", "jdbc"),
}


def _check_zone(name: str) -> None:
    try:
        ZoneInfo(name)
    except KeyError, OSError:
        raise ValueError(f"{name!r} is not a time zone such as UTC or Europe/Oslo") from None


CONNECTION: Final = (
    Setting(
        "connection.url",
        doc="The database's URL, such as jdbc:postgresql://host/db, jdbc:mariadb://host/db or "
        "jdbc:sqlite:FILE.",
    ),
    Setting(
        "connection.user", "string", None, "The database user.", aliases=("connection.username",)
    ),
    Setting("connection.password", "password", None, "The database user's password."),
    Setting(
        "db.timezone",
        "string",
        "UTC",
        "The time zone of timestamps that are stored without one.",
        check=_check_zone,
        aliases=("use.time.zone", "database.time_zone"),
    ),
    Setting(
        "quote.sql.identifiers",
        "string",
        "always",
        "With never, names in PostgreSQL are folded to lower case, as unquoted names are.",
        choices=("always", "never"),
    ),
)
ACCEPTED: Final = ("dialect.name", "connection.attempts", "connection.backoff.ms")
REFUSED: Final = (
    Refused(
        "jdbc.credentials.provider.*",
        "Use connection.password with a config provider.",
        unless=["io.confluent.connect.jdbc.util.DefaultJdbcCredentialsProvider"],
    ),
    Refused(
        " ".join(f"connection.{name}" for name in ("ssl*", "*Timeout", "*KeyStore*", *NAMES)),
        "Make it a parameter of connection.url.",
    ),
    Refused("connection.sessionVariables", "Set it for the database's user."),
)


class Address(NamedTuple):
    """A parsed URL, with the driver's arguments for connecting to it."""

    url: DatabaseUrl
    attempts: list[dict[str, Any]]
    """The driver's arguments for each server, in the order in which they are tried."""


def address_of(config: Config, context: Context) -> Address:
    """Parse the connection settings, and check that the driver is installed. Raises `ConfigError`."""
    try:
        url = parse_url(
            config["connection.url"], config["connection.user"], config["connection.password"]
        )
        require(*_DRIVERS[url.backend][1:])
        return Address(url, attempts(url, context))
    except (ValueError, ConnectError) as error:
        raise ConfigError("connection.url", str(error)) from None


def open_engine(config: Config, context: Context) -> Any:
    """Create an engine without a connection pool. Its errors never quote a statement's values."""
    url, servers = address_of(config, context)
    database = str(context.path(url.database or "")) if url.backend == "sqlite" else url.database
    if url.backend == "postgresql":
        database = database or url.user
    place = sa.URL.create(_DRIVERS[url.backend][0], database=database)
    engine = sa.create_engine(place, poolclass=sa.NullPool, hide_parameters=True)

    def connect(dialect: Any, _record: Any, arguments: Any, common: dict[str, Any]) -> Any:
        if url.backend == "postgresql":
            from barnabas.connect.connectors.sql.local_settings import LocalSettingsConnection

            common = common | {"connection_factory": LocalSettingsConnection}

        def to_server(options: dict[str, Any]) -> Any:
            return dialect.connect(*arguments, **common | options)

        connection = _first_connection(to_server, servers, dialect.loaded_dbapi.Error)
        if url.backend == "postgresql":
            connection.settings |= transaction_settings(url, config["db.timezone"])
        return connection

    sa.event.listen(engine, "do_connect", connect)
    return engine


def _first_connection(
    connect: Callable[[dict[str, Any]], Any], servers: list[dict[str, Any]], kind: type[Exception]
) -> Any:
    """Try the servers in order, and return the first connection that succeeds.

    If all fail, a transient error is raised in preference to others, because the server that is
    temporarily unavailable may be the primary.
    """
    errors = []
    for options in servers:
        try:
            return connect(options)
        except kind as error:
            errors.append(error)
    raise next(filter(is_transient, errors), errors[0])


@contextmanager
def explained() -> Iterator[None]:
    """Turn SQLAlchemy's errors into `Unavailable`, which restarts the task, or `ConnectError`."""
    try:
        yield
    except sa.exc.SQLAlchemyError as error:
        raise explain(error) from None
