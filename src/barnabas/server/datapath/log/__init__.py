"""The writing end of a partition's log: appends, writes, and the newest batches in memory.

Begin with `log.py`, which defines a log's end offsets, and then read `writer.py`.

* `log.py` appends a batch in memory. `pending.py` holds the bytes until they are in a segment.
* `writer.py` writes the new batches of all logs together, once in an iteration of the event loop.
* `journaling.py` keeps a journal for each log directory, so that small batches of many logs need
  only one write and one sync.
* `tail.py` keeps each log's newest batches in memory for its readers.
* `follower.py` checks and appends the batches that a follower has fetched.
* `offset_order.py` checks the offsets of stored batches before they are served.
* `access.py` decides which operations may run on a log at the same time.
* `volume.py` tracks the free space of a log directory.
* `patient_file.py` retries file operations that fail for lack of a resource.

Reads from files, syncs of segments, recovery, retention and compaction are in `server/log/`.
"""
