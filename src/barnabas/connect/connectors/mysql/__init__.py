"""Change capture from the binary log of MySQL and MariaDB, with Debezium's settings and records.

Begin with `source.py`, which has the task and its states. Then read `position.py`, which explains
the offset and why no change is lost. The code shared with PostgreSQL is in the `capture` package.

A change passes through these modules in order:

1. `connection.py` receives the log's events, and `binlog.py` parses them.
2. `transactions.py` buffers them until their transaction commits.
3. `changes.py` turns a committed transaction into records. For rows it uses `tables.py`,
   `columns.py`, `cells.py` and `types.py`. For DDL it uses `statements.py`, `ddl.py` and
   `schema_changes.py`.

The other modules are:

- `snapshots.py`, `incremental.py`: initial and incremental snapshots.
- `server.py`: queries of the server's configuration and catalog (`information_schema`).
- `history.py`: searches parts of the log away from the stream's position.
- `gtids.py`, `decimals.py`, `binary_json.py`: three of the server's data formats.
- `settings.py`: the connector's settings.
"""
