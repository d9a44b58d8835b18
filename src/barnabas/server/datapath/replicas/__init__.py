"""A partition on this node: appends, waiting writers, fetch sessions, and both sides of replication."""
