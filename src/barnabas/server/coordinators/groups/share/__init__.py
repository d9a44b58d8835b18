"""Share groups (KIP-932) in the group coordinator: members, assignments, initialised partitions.

The state of a share group is split in two. This package decides which members consume which
partitions. Which records were delivered is stored by the share coordinator (`coordinators/share/`),
and a partition is initialised there before it is first assigned.

Begin with `group.py`, which explains the epochs, and `heartbeat.py`. `partitions.py` tracks which
partitions have state in the share coordinator, and `assignor.py` computes the assignment.
`records.py` writes the records, and `replay.py` applies them.
"""
