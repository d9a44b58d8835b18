"""Consumer groups (KIP-848), whose partitions the coordinator assigns.

Begin with `group.py`, which explains the epochs and states of a group, and then `reconcile.py`,
which moves one member towards its target assignment.

- `heartbeat.py` and `leaving.py` handle ConsumerGroupHeartbeat, with the helpers in `steps.py`.
- `target_computation.py` runs one of the `assignors/`, and `target_assignment.py` holds the result.
- `subscriptions.py` and `regex.py` resolve regular expressions. `topics.py` detects topic changes.
- `records.py` writes the records, and `replay.py` applies them.
- `classic_members.py`, `upgrade.py` and `downgrade.py` migrate a running group between the classic
  protocol and this one.
"""
