"""The node's log directories: formatting, locking, disk space, the log cleaner."""
