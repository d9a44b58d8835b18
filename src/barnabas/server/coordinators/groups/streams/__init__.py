"""Streams groups (KIP-1071): the coordinator knows an application's topology and assigns its tasks.

A *task* is one partition of a subtopology. A member is one stream thread, and a *process* is one
instance of the application, which may have several members.

Begin with `group.py`, which explains the states and invariants, and then `heartbeat.py`.

- `check.py` validates a heartbeat, and `membership.py` finds its member (`member.py`).
- `topology.py` derives the tasks and the internal topics from the topology.
- `targets.py` runs the assignor (`assignor.py`), and `reconcile.py` moves a member towards its
  target.
- `endpoints.py` reports which instance hosts which partitions.
- `records.py` writes the records, and `replay.py` applies them.
"""
