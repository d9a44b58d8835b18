"""Local state: the directory, RocksDB, and the writes that wait for their commit."""
