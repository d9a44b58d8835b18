"""The end of a log: appends in memory, the tail that readers share, and rounds to the journal."""
