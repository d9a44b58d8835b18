"""The group coordinator's state machine: groups of every type, and their committed offsets.

A *shard* holds the groups of one partition of __consumer_offsets, and does no I/O.
`coordinators/runtime.py` calls a shard and carries out the effects that it returns, such as
appending records and sending responses. Begin with `shard.py`, which dispatches each request,
record and timer. `state.py` holds the data that all of them work on.

| Package     | Contents                                                                     |
|-------------|------------------------------------------------------------------------------|
| `classic/`  | Groups that use JoinGroup and SyncGroup; their leader assigns the partitions |
| `consumer/` | Groups whose partitions the coordinator assigns (KIP-848)                    |
| `share/`    | The membership of share groups (KIP-932)                                     |
| `streams/`  | Streams groups, whose members are assigned tasks (KIP-1071)                  |
| `offsets/`  | Committing, fetching, expiring and deleting offsets                          |
| `records/`  | The generated messages of the records in __consumer_offsets                  |

Share groups and streams groups plug in through `extensions.py`, and are imported on first use.
"""
