"""Membership of a consumer group, as state machines that take events and return effects.

They do no I/O: `client/consumer/member.py` carries out the effects. Begin with `events`, which
defines the events and effects for both group protocols.

- `join_sync` is the classic protocol (JoinGroup and SyncGroup), in which one member computes the
  assignment. `classic` extends it for consumers, with `assignors`, `sticky` and the encodings in
  `protocol`. `opaque` extends it for any other protocol type.
- `consumer` is the protocol of ConsumerGroupHeartbeat (KIP-848), in which the coordinator computes
  the assignment.
"""
