"""The partitions on this node: appends, acknowledgements, fetch sessions and replication.

Begin with `partition.py`. Its `HostedPartition` connects a log with its replication state, and with
the requests that wait for it.

* Producing: `produced_batch.py` describes a batch in a request, `appending.py` checks it,
  `leading.py` appends it, and `waiting.py` holds its acknowledgement until the batch is safe.
* Fetching: `fetch_sessions.py` remembers what each client fetches, and `fetch_response.py` holds
  the results.
* Replication: `follower_fetch.py` is the leader's side of a follower's Fetch, and `following.py` is
  the follower's side, whose cycle `follower_rounds.py` runs. The generated `follower_codec.py`
  writes and reads the types in `followed.py`.
* Metrics: `topic_counters.py` counts records, bytes and requests.

Opening partitions, ISR proposals, truncation and repairs are in `server/replicas/`.
"""
