"""The share consumer (KIP-932): members of a group take single records from the same partitions.

Begin with `engine`, which runs in its own thread and describes the life of a record. It uses:

- `membership` for the group's heartbeats, and `sources` for the partitions and their leaders;
- one `session` for each leader, to fetch and to send acknowledgements (`verdicts`);
- `records` to decode responses, and `holdings` to track the locked records;
- `suspects` to isolate records that may crash their worker;
- `plain_brokers` for what Apache Kafka does not do itself.

`api` and `blocking` take records from the engine, through `running`. `processor` passes them to a
handler.
"""
