"""Partition logs on disk, in Apache Kafka's file formats.

This package holds the file formats and all the work that is not done for every batch. The `Log`
object and the writer that appends to it are in `server/datapath/log/`. Read `log.py` there first
for the model, then `writer.py` for how bytes reach the disk. In this package, begin with
`manager.py`, which describes the start of a node and why a crash loses no acknowledged record.

The modules, by subject:

- Ownership: `manager.py` opens, creates, truncates and deletes all logs of a node. `directory.py`
  is one entry of `log.dirs`. `creation.py`, `renames.py` and `moving.py` create, rename and move
  partition directories. `local_replica.py` has the life cycle of each, and `strays.py` sets aside
  the segments that a log cannot use.
- Formats: `segment.py`, `offset_index.py`, `time_index.py`, `txn_index.py`, `producer_log.py` and
  `checkpoints.py` follow Kafka. `journal.py`, `manifest.py`, `log_starts.py` and `tier_state.py`
  are Barnabas's additions. `names.py` has the file names.
- Durability: `rounds.py` makes the blocking writes and syncs, which the data path schedules.
  `disk_costs.py`, `route_trials.py` and `held_time.py` keep what those show about a disk.
  `flush.py` advances a log's recovery point, and `checkpoint_writer.py` records it.
- Recovery: `journal_restore.py` runs first, once for each log directory. `recovery.py` then opens
  each partition, using `startup_cleanup.py`, `rebuild.py`, `scan.py`, `joining.py` and
  `producer_recovery.py`.
- Reading: `read.py` reads by offset, and `timestamps.py` searches by time.
- Removing records: `retention.py`, `truncation.py`, and `cleaning/` for compaction.
  `maintenance.py` runs the periodic work and the clean stop.
- Faults: `damage.py` and `index_check.py` find corruption, and `replacement.py` writes a repaired
  segment. `shortage.py` waits for missing resources. `checked_clock.py` keeps a wrong clock from
  deleting data.

Nothing here opens a file, reads a clock or starts a thread except through the interfaces of
`ports.py`, so all of it runs deterministically in the simulator. A docstring that says "Blocks"
marks a call that may wait for the disk, and so normally runs on the executor's threads instead of
the event loop.
"""
