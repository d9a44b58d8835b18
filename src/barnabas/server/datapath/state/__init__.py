"""The state on which a replica bases its decisions. It is pure: it does no I/O.

* `replica.py` has the role, the in-sync replicas and the high watermark. Begin there.
* `lease.py` says whether a broker can be sure that it is still a leader.
* `epochs.py` records the offset at which each leader epoch began.
* `producers.py` checks producers' sequence numbers and tracks transactions. `producer_entry.py` has
  the state of one producer, and the snapshot format.
"""
