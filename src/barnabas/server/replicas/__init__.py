"""The partitions that this broker holds: appends, fetches and replication."""
