"""Change capture from PostgreSQL's write-ahead log, with Debezium's settings and events.

Begin with `source.py`, which has the task and its phases. Then read `position.py`, which explains
the offset and why no change is lost. The code shared with MySQL is in the `capture` package.

- `connection.py`, `catalog.py`: ordinary connections, and the queries of the system catalog.
- `replication.py`, `pgoutput.py`: the replication connection, and the messages that it streams.
- `publication.py`, `blocked_writes.py`: maintain the publication without making PostgreSQL refuse
  the application's writes.
- `snapshots.py`, `incremental.py`: initial and incremental snapshots.
- `layouts.py`: detects schema changes that alter rows without any event in the log.
- `upgrades.py`: keeps the offset usable across `pg_upgrade`.
- `tables.py`, `events.py`, `types.py`, `java_types.py`, `geometry.py`: describe tables, and convert
  their rows to events.
- `settings.py`: the connector's settings.
"""
