"""Reads records from the partitions of a cluster, with Fetch and ListOffsets.

Begin with `core`, which keeps each partition's position and decides what to fetch, without I/O.
`fetcher` sends its requests, and uses `session` to leave unchanged partitions out of them.
`offsets` looks up start offsets. Nothing here knows about groups or commits.
"""
