"""Delivery for share groups (KIP-932) on a partition's leader: sessions, locks and dead letters.

A *share partition* is the delivery state of one topic partition for one share group. The
partition's leader keeps it in memory, and stores its changes with the share coordinator
(`coordinators/share/`).

- `partition.py` is the state machine of a share partition. Begin there. `runs.py` is its data
  structure, and `settings.py` has the group's configs. None of the three does I/O.
- `leader.py` drives one share partition. It reads the log through `reading.py`, calls the share
  coordinator through `state_client.py`, and writes dead-letter records through `dead_letters.py`.
  `given_up_log.py` limits its warnings.
- `sessions.py` has the members' share sessions, and creates a `ShareLeader` for each partition that
  they fetch from.
- `offsets.py` runs on the group coordinator instead. It initializes, resets and deletes share
  partitions.
- `queue_retention.py` runs on every replica, and keeps retention from deleting unfinished jobs.
- `backlog.py` counts a share partition's jobs, for operators and metrics.
- `service.py` builds all of these for the handlers.

Nothing here is imported before a share group's first request, unless there is a queue.
"""
