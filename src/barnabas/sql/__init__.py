"""SQL over topics: a topic is a table, DuckDB runs the query, and the result is Arrow.

Begin with `session`, which runs a query in these steps:

1. `views` finds the topics that the query names.
2. `copying` fetches each topic's records into a `spool`, a local copy in Parquet files. If `peeks`
   finds that a part of the records can answer the query, the copy stops early.
3. The spool stores every value as JSON. `envelope`, `registry_types`, `conversions` and
   `typed_values` convert other formats, and keep the SQL types that their schemas declare.
4. `inference` derives the column types from the values. `patterns` makes that faster.
5. `views` presents each spool as a table, and DuckDB runs the query.

`text_numbers` warns when a query orders numbers as text, and `output` formats results.
"""

from barnabas.extras import install_hint

try:
    from barnabas.sql.errors import NoFields, SqlError, UnknownTopic
    from barnabas.sql.session import Result, Session, query
except ModuleNotFoundError as error:
    if (error.name or "").partition(".")[0] not in ("duckdb", "pyarrow"):
        raise
    raise ImportError(f"SQL needs DuckDB and pyarrow: {install_hint('sql')}") from None

__all__ = ["NoFields", "Result", "Session", "SqlError", "UnknownTopic", "query"]
