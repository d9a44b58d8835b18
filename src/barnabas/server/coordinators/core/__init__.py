"""The types and rules that all coordinators share: shards, effects, records and memory limits.

A coordinator has one state machine, a `Shard`, for each partition of its internal topic. A
*decision* is one call into a shard, usually for a request or a timer. It does no I/O, but returns
`Effects`: records to append, timers to set and responses to send.

A decision does not change durable state. Only replaying the appended records does, so a shard that
is loaded from the log ends up in the same state. A decision may change state that exists only in
memory, such as sessions and waiting requests. Its response is sent once the high watermark has
passed its records.

Begin with `effects`. `framing` encodes records, `placement` maps a name to its partition,
`allowance` limits memory, and `expressions` compiles clients' regular expressions.
"""
