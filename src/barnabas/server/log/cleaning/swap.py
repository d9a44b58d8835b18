"""Swaps a compacted segment in, crash-safely (Kafka's `LocalLog.replaceSegments`).

The new segment replaces a *group* of adjacent segments, its *sources*. Its files are already
synced, and have the suffix `.cleaned`. The swap has five steps:

1. `promote` deletes the producer snapshots below the end of the group, and renames the new files
   from `.cleaned` to `.swap`.
2. `replace` changes the log in memory. New reads use the new segment, under its `.swap` names.
   Reads in progress keep the files that they have open.
3. `retire` renames the sources to `.deleted`.
4. `rename` gives the new files their final names. It runs on the event loop, so that it falls
   between two reads of the log.
5. `conclude` makes those names durable.

Each step relies on the renames before it, so the directory is synced after steps 1 and 3 too. After
a crash, the next start (`startup_cleanup.py`) decides by the suffixes that it finds:

- If any of the new files is still `.cleaned`, step 1 was not finished. The new files are deleted,
  and the sources are still intact.
- If only `.swap` files are left, the new segment is complete. The start deletes the segments that
  it covers, and gives it its final names.

Groups must be swapped oldest first, because a start keeps a `.swap` file only if its base offset is
lower than that of every `.cleaned` file.

The producer snapshots are deleted because one may list an open transaction whose marker the
compaction has removed. A replay from that snapshot would merge the transaction with the producer's
next one, and could mark committed records as aborted. Without the snapshots, a replay begins at the
log start or after the group, and both give the right result.
"""

from barnabas.ports import Disk
from barnabas.server.datapath.log.log import Log
from barnabas.server.log import names
from barnabas.server.log.cleaning.plan import CleanedGroup
from barnabas.server.log.producer_log import snapshot_path
from barnabas.server.log.segment import UNKNOWN, Segment


class Swap:
    """Swaps in one group. Call the methods in order; all but `replace` and `rename` block."""

    def __init__(self, log: Log, group: CleanedGroup) -> None:
        self._disk = log.disk
        self._directory = log.path
        self._log = log
        self._group = group
        self._new = Segment(log.path, group.bases[0])
        self._end = log.bases[log.bases.index(group.bases[-1]) + 1]
        """The base offset of the next segment. One exists, as the active one is never cleaned."""
        self._snapshots = [offset for offset in log.files.snapshots if offset < self._end]
        self._unnamed = [
            s for s in names.SEGMENT_SUFFIXES if s != names.TXN_INDEX or group.has_txns
        ]

    def promote(self) -> None:
        """Step 1: delete stale snapshots, and rename `.cleaned` to `.swap`. Raises `OSError`."""
        path = self._new.path
        if self._snapshots:
            for offset in self._snapshots:
                self._disk.unlink(snapshot_path(self._directory, offset))
            self._disk.sync_dir(self._directory)
        for suffix in names.SEGMENT_SUFFIXES:
            if self._disk.exists(path + suffix + names.CLEANED):
                self._disk.rename(path + suffix + names.CLEANED, path + suffix + names.SWAP)
        self._disk.sync_dir(self._directory)

    def replace(self) -> None:
        """Step 2: put the new segment into the log's list of segments. Call on the event loop."""
        log, group, new = self._log, self._group, self._new
        new.mark = names.SWAP
        new.size = group.size
        new.offset_bytes = group.offset_bytes
        new.time_bytes = group.time_bytes
        new.has_txns = group.has_txns
        new.max_timestamp = group.max_timestamp
        new.max_timestamp_offset = group.max_timestamp_offset
        new.first_timestamp = UNKNOWN
        first = log.bases.index(group.bases[0])
        last = first + len(group.bases)
        for old in log.segments[first:last]:
            old.forget(log.pool)
        log.segments[first:last] = [new]
        log.bases[first:last] = [new.base_offset]
        log.files.snapshots = [offset for offset in log.files.snapshots if offset >= self._end]
        log.files.rewritten()

    def retire(self) -> None:
        """Step 3: rename the sources to `.deleted`. Raises `OSError`."""
        disk = self._disk
        for base in self._group.bases:
            path = f"{self._directory}/{names.offset_name(base)}"
            for suffix in names.SEGMENT_SUFFIXES:
                if disk.exists(path + suffix):
                    disk.rename(path + suffix, path + suffix + names.DELETED)
        disk.sync_dir(self._directory)

    def rename(self) -> None:
        """Step 4: give the new files their final names. Call on the event loop. Raises `OSError`.

        If it raises `Exhausted`, run `rename_files` on the executor and call this again. Reads of
        the segment may fail meanwhile.
        """
        self._new.forget(self._log.pool)
        self.rename_files()
        self._new.mark = ""
        self._log.files.replaced += 1

    def rename_files(self) -> None:
        """Rename the files that still have the suffix `.swap`. Raises `OSError`."""
        path = self._new.path
        # The `.log` file goes first, as in `startup_cleanup.py`. If a crash leaves an index with
        # the suffix, the next start only has to rename it.
        while self._unnamed:
            self._disk.rename(path + self._unnamed[0] + names.SWAP, path + self._unnamed[0])
            del self._unnamed[0]

    def conclude(self) -> None:
        """Step 5: make the final names durable. Raises `OSError`."""
        self._disk.sync_dir(self._directory)

    def remove(self) -> None:
        """Delete the sources' files. Call it after `file.delete.delay.ms`. Raises `OSError`."""
        for base in self._group.bases:
            path = f"{self._directory}/{names.offset_name(base)}"
            for suffix in names.SEGMENT_SUFFIXES:
                self._disk.unlink(path + suffix + names.DELETED)


def discard(disk: Disk, directory: str) -> None:
    """Remove the files of an aborted cleaning. Raises `OSError`."""
    if not disk.exists(directory):
        return
    for name in disk.list_dir(directory):
        if name.endswith(names.CLEANED):
            disk.unlink(f"{directory}/{name}")
