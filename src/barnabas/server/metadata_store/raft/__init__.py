"""KRaft: the Raft protocol by which the controllers agree on the metadata log.

It follows KIP-595 (the protocol), KIP-630 (snapshots), KIP-853 (voter changes) and KIP-996
(pre-vote). Two things differ from the Raft paper. A term is called an *epoch*. And replication is
by pull: followers send Fetch requests, and the leader never pushes records. *Voters* elect the
leader and count towards a commit. *Observers*, such as brokers, only copy the log.

This package is a pure state machine, with no clock, randomness or I/O. `QuorumNode.step` takes one
event and returns a list of effects. The *shell* (the package `kraft`) turns requests, responses and
timeouts into events, and carries out the effects in order. A test can therefore play any order of
events.

Begin with `node`, then read `effects`.

| module     | what it holds                                                             |
|------------|---------------------------------------------------------------------------|
| `node`     | `QuorumNode`: the roles, their transitions, the timers and the invariants |
| `roles`    | the data of each role, and the count of votes                             |
| `events`   | the inputs of `step`                                                      |
| `effects`  | the outputs of `step`, and what the shell must make durable first         |
| `peers`    | voting, and the start and end of an epoch                                 |
| `fetching` | the leader's side of replication: finding where two logs diverge          |
| `follower` | the follower's side: appending, truncating and installing snapshots       |
| `leader`   | the progress of each replica, and the commit rule                         |
| `election` | the quorum-state file, which keeps the epoch and the vote over a restart  |
| `messages` | builders for Kafka's requests and responses                               |
| `types`    | replica keys, voter sets, and the read-only view of the log               |
"""
