"""The classic group protocol: members agree on the assignment through JoinGroup and SyncGroup.

Begin with `group.py`, which describes the states of a group. `rebalance.py` moves a group between
them. `join.py`, `sync.py` and `membership.py` handle the requests, and `records.py` and
`generation.py` store a group in the log. `joining.py` and `issued_member_ids.py` limit the memory
that unfinished joins can take.
"""
