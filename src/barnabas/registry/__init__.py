"""A schema registry with Confluent's REST API and record format.

The registry stores everything as records in the compacted topic `_schemas`. Each instance reads the
topic from the start and applies the records to a state in memory. To make a change, it computes new
records from that state and appends them to the topic.

Read the modules in this order:

- `records` and `subjects` define the topic's records, and the names of subjects and contexts.
- `state` builds the state from the records, and lists its invariants.
- `decisions` has a pure function for each change. These functions use `identity` (is the schema
  already stored?), `compatibility` (may it follow the earlier versions?), `ids` (which id does it
  get?) and `contracts` (its metadata and rules).
- `formats` parses and compares Avro, Protobuf and JSON schemas.
- `store` defines how decisions are made durable. `topic_store` does that on the topic, and explains
  how several instances avoid conflicting writes.
- `api` maps REST routes to decisions. `application` adds HTTP and checks logins (`logins`,
  `cluster_logins`), and `server` serves the application on a port.

`records`, `state`, `decisions`, `compatibility` and `formats` need neither a Kafka client nor a web
server, so a broker can use them. `validation` has the checks that a broker runs on produced
records.
"""
