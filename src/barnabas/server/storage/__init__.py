"""Manages a node's log directories as a whole. The logs in them are in `server/log/`.

Begin with `directories.py`, which locks and checks the directories when a node starts.

- Before the first start, `formatting.py` formats them, or `importing.py` converts those of a
  ZooKeeper cluster.
- At each start, `ownership.py` detects that a directory is a copy. `folders.py` decides which
  partition folders to keep, delete or set aside.
- While the node runs, `disk_space.py` measures free space and `ballast.py` holds some back.
  `scrubber.py` searches for corruption, `clock_watch.py` compares the brokers' clocks, and
  `compaction.py` configures the log cleaner.
"""
