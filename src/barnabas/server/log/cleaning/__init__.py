"""Log compaction: keeps only the newest record of each key.

As in Kafka, a *cleaning* is one compaction pass over one log, and the *dirty* part of a log is the
part that no cleaning has processed yet. Begin with `cleaner.py`, which drives these steps:

1. `selection.py` picks the dirtiest log and the range to clean, from a snapshot made by
   `log_state.py`. The result is a `CleaningPlan` (`plan.py`).
2. `compactor.py` carries out the plan, in another process on a real machine. It maps each dirty key
   to its newest offset (`offset_map.py`), filters the batches (`rewrite.py`, `transactions.py`) and
   writes new segments (`output.py`). Each new segment replaces a *group* of adjacent old ones, its
   *sources*.
3. `swap.py` replaces each group by its new segment, oldest group first.
4. `cleaner.py` records the end of the cleaned range in `cleaner-offset-checkpoint`.

A crash at any point is safe, for these reasons:

- No segment is changed in place. The compactor writes only files with the suffix `.cleaned`, which
  a start deletes. Its process can therefore be killed at any time.
- A new segment is synced before its swap begins, and a start either discards an interrupted swap or
  completes it. `swap.py` lists the steps.
- The checkpoint is written last. After an earlier crash the range still counts as dirty, and is
  cleaned again.
"""
