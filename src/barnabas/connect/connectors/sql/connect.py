"""Opens a task's database connection, and wraps it in the right dialect."""

from typing import Final

from barnabas.connect.config import Config
from barnabas.connect.connector import Context
from barnabas.connect.connectors.sql.database import explained, open_engine
from barnabas.connect.connectors.sql.dialect import Dialect
from barnabas.connect.connectors.sql.mysql import MySql
from barnabas.connect.connectors.sql.postgresql import PostgreSql
from barnabas.connect.connectors.sql.sqlite import Sqlite

_DIALECTS: Final = {each.name: each for each in (PostgreSql, MySql, Sqlite)}


def connect(config: Config, context: Context) -> Dialect:
    """Connect to the database. Raises `Unavailable` if a retry may help, or else `ConnectError`."""
    with explained():
        connection = open_engine(config, context).connect()
    return _DIALECTS[connection.dialect.name](connection)
