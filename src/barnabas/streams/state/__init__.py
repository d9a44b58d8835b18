"""The local state of a process: where stores keep their data, and when it reaches the disk.

Begin with `store`. Its `LocalStore` holds a task's writes in memory until they are committed, and
then passes them to a `Storage` (`storage`), which is either in memory or in RocksDB (`rocksdb`).
`directory` locks the process's state directory and opens the stores in it. `scratch` has temporary
files for records that wait to be sorted.
"""
