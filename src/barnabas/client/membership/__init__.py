"""Membership of a consumer group as state machines: events in, effects out.

`join_sync` is the protocol of JoinGroup and SyncGroup, in which a member computes the assignment:
for consumers (`classic`) or for any protocol type (`opaque`).
`consumer` is that of ConsumerGroupHeartbeat (KIP-848), in which the coordinator does.
"""
