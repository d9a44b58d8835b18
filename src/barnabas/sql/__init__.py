"""SQL over topics: a topic is a table, DuckDB runs the query, the result is Arrow."""

from barnabas.extras import install_hint

try:
    from barnabas.sql.errors import NoFields, SqlError, UnknownTopic
    from barnabas.sql.session import Result, Session, query
except ModuleNotFoundError as error:
    if (error.name or "").partition(".")[0] not in ("duckdb", "pyarrow"):
        raise
    raise ImportError(f"SQL needs DuckDB and pyarrow: {install_hint('sql')}") from None

__all__ = ["NoFields", "Result", "Session", "SqlError", "UnknownTopic", "query"]
