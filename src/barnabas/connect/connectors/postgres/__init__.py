"""Change capture from PostgreSQL's log, with Debezium's settings and events."""
