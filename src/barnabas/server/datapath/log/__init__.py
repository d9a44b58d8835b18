"""The writing end of a partition's log: appends, writes, and the newest batches in memory.

Begin with `offsets.py`, which defines a log's offsets, and then read `log.py` and `writer.py`.

* `offsets.py` moves a log's offsets, and checks their invariants.
* `log.py` appends a batch in memory. `appender.py` places it in the active segment, `indexer.py`
  indexes it, and `pending.py` holds the bytes until they are in a segment.
* `bookkeeping.py` holds the state of a log's other files, and its known damage.
* `writer.py` writes the new batches of all logs together, once in an iteration of the event loop.
* `journaling.py` keeps a journal for each log directory, so that small batches need only one
  write and one sync. `route.py` decides when it is used.
* `syncer.py` schedules the syncs of journals and segments, and advances the durable offsets.
* `tail.py` keeps each log's newest batches in memory for its readers.
* `follower.py` checks and appends the batches that a follower has fetched.
* `offset_order.py` checks the offsets of stored batches before they are served.
* `access.py` decides which operations may run on a log at the same time.
* `volume.py` tracks the free space of a log directory.
* `patient_file.py` retries file operations that fail for lack of a resource.

Reads from files, blocking calls, recovery, retention and compaction are in `server/log/`.
"""
