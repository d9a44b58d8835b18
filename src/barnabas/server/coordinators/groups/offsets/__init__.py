"""The committed offsets of groups.

`table.py` stores them, and `commit.py` and `fetch.py` handle the requests. `bulk.py` loads offsets
quickly. `expiry.py` deletes old offsets, and `tombstones.py` deletes those of deleted topics and
large groups.
"""
