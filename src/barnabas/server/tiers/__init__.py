"""Tiered storage (KIP-405): old segments are copied to an object store and deleted from the disk.

Only a node with `remote.log.storage.system.enable=true` imports this package. Begin with
`service.py`, which is the broker's interface to it and runs the background work.

There is no metadata topic for remote segments. A listing of the store is the only record of what it
holds (`layout.py`, `remote_log.py`). The store is never trusted: objects are immutable and
checksummed, and a replica reads a copy back before it deletes its local segment.

The life cycle of a segment:

1. **Closed.** Once the segment has rolled and lies below the last stable offset, it can be
   uploaded. The leader does that. Followers only fill holes and replace bad copies (`copier.py`).
2. **Uploading.** The batches, an index and the producer state are written under keys that are
   unique to this attempt (`upload.py`). Readers ignore such an incomplete segment, so a crash here
   does no harm.
3. **Published.** The *description*, a JSON object with the segment's metadata, is written last, and
   makes the remote segment complete. The records now exist in both tiers.
4. **Verified.** When `local.retention.*` makes the local segment due, each replica reads the copy
   back and compares it with its own batches (`Copier.verify_due`). A damaged copy no longer counts
   as a copy, so the segment is uploaded again.
5. **Remote only.** The replica writes the log start and its leader epochs to the file
   `barnabas.tier`, and then deletes the local segment (`retention.py`). The records are now read
   from the store (`reader.py`, `search.py`). A new replica does not copy them (`new_replica.py`).
6. **Expired.** The leader moves the log start past the segment, by `retention.*` or DeleteRecords.
7. **Deleted.** Once every in-sync replica has that log start on disk, the leader deletes the
   objects, the description first (`cleanup.py`). No cleanly elected leader can need them then.

Three offsets of a `Log` track this. `tiered_start` is the log start over both tiers, or -1 if the
log is not tiered. `log_start_offset` is the first local offset. Local segments below
`removable_below` may be deleted.

Two checks protect the store from another cluster with the same id. `marks.py` detects the wrong
store and a rollback of the cluster. `presence.py` detects a copy of the cluster that runs at the
same time. Calls to the store run on dedicated threads (`lanes.py`), so that a store that hangs
blocks no disk work.
"""
