"""The group, transaction and share coordinators of a node.

Each coordinator keeps its state in an internal topic. For every partition of that topic which the
node leads, it has one *shard*: a state machine that does no I/O. One runtime connects all kinds of
shard to the node's logs and clock.

| Internal topic      | Shard           | Interface for the handlers   |
|---------------------|-----------------|------------------------------|
| __consumer_offsets  | `groups/`       | `group_coordinator.py`       |
| __transaction_state | `transactions/` | `transaction_coordinator.py` |
| __share_group_state | `share/`        | `share_coordinator.py`       |

Begin with `core/effects.py`, which defines what a shard does, and then `runtime.py`, which runs the
shards. The other modules support these:

- `registry.py` creates each coordinator on first use, from the dependencies in `parts.py`.
- `loading.py` replays a shard's partition, and `timers.py` keeps the shards' timers.
- `response_handles.py` sends the responses of waiting requests.
- `markers.py` writes transaction markers, and `remote.py` sends transaction requests to other
  brokers.
- `metadata_view.py` gives groups their view of topics and configs.
- `fast_path.py` handles repeated heartbeats and offset commits without decoding them.
"""
