"""The I/O side of KRaft: drives the quorum, stores its log and publishes the image.

This package is the *shell* around the pure state machine in the package `raft`. Begin with
`metadata_log`, which connects the parts, and then read `quorum_driver`.

| module                           | what it does                                           |
|----------------------------------|--------------------------------------------------------|
| `kraft`, `quorum_settings`       | build the store from the node's configuration          |
| `metadata_log`                   | implements `MetadataStore`, and owns the other parts   |
| `quorum_driver`                  | feeds events to the state machine and runs its effects |
| `quorum_client`                  | sends Vote, BeginQuorumEpoch and EndQuorumEpoch        |
| `quorum_fetcher`                 | finds the leader, and fetches its log and snapshots    |
| `metadata_reads`                 | serves the quorum's requests from other nodes          |
| `membership`, `voter_changes`    | track and change the set of voters                     |
| `local_log`, `metadata_files`    | write the log, quorum-state and snapshot files         |
| `metadata_load`                  | opens the directory at startup, and detects damage     |
| `snapshotter`, `snapshot_writer` | decide when to take and delete snapshots, and do so    |

The state machine is safe only if the shell makes these things durable in time:

- The epoch and the vote, before any message reveals them (`quorum_driver`).
- A truncation or an installed snapshot, before anything else happens (`quorum_driver`).
- A follower's records, before its next fetch acknowledges them (`quorum_fetcher`).
- The leader's records, before it counts itself towards their majority (`metadata_log`).
- A snapshot, before the log that it covers is deleted (`snapshot_writer`).
"""
