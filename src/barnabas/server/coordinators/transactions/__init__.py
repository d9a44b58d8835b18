"""The transaction coordinator's state machine: transactional ids and their transactions.

Nothing here does I/O. Begin with `transaction.py`, which explains the states and epochs. `shard.py`
dispatches requests, records and timers, and `state.py` holds the data that they work on.

- `producers.py` handles InitProducerId.
- `partitions.py` handles AddPartitionsToTxn.
- `end.py` commits and aborts transactions.
- `administration.py` describes and lists them.

`coordinators/transaction_coordinator.py` sends the markers.
"""
