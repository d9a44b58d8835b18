"""`Consumer.process`: handles records in parallel, and keeps the order of each key.

Begin with `processor`, which connects the other modules:

- `plan` checks the arguments, and `partition_queues` takes the fetched batches.
- `key_scheduler` decides which records may start and what may be committed. `completed_ranges`
  encodes that for the commit, and `failures` decides what happens to a failed record. These three
  do no I/O.
- `runners` calls the handler, `tracing` wraps it in spans, and `stopping` ends the call. The share
  consumer uses these three too.
- `dead_letters` and `dlq_writer` write failed records to a dead letter topic. `dead_letter_search`,
  `dead_letter_topic` and `redrive` let tools find them and send them back.
"""
