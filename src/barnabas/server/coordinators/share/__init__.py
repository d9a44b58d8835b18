"""The share coordinator's state machine: the durable delivery state of share partitions.

A *share partition* is one topic partition as one share group consumes it. Its leader
(`server/share/`) delivers the records, and stores its progress here. Nothing in this package does
I/O.

Begin with `shard.py`. `ranges.py` represents the state of the offsets, and `apis.py` lists the five
requests. The membership of share groups is in `coordinators/groups/share/`.
"""
