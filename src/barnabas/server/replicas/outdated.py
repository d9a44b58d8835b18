"""Detects a follower's log that is too stale to be continued from the leader's.

Catching up only adds records at the end. It does not bring back a tombstone that the leader's
compaction has removed meanwhile, and it does not correct a log start that came from a damaged
checkpoint. If such a replica became the leader, it would serve deleted keys or make its followers
delete records. So the fetcher empties it and copies it again.
"""

from __future__ import annotations

from typing import Final

from barnabas.ports import Buffer
from barnabas.records.batch import iter_batches
from barnabas.server.datapath.log.log import Log
from barnabas.server.log.lookup import pread_blocking
from barnabas.server.log.segment import load_max_timestamp

WRONG_START: Final = "its checkpoint has the log start %d, and its leader has %d"
MISSED_DELETES: Final = (
    "its last record is older than delete.retention.ms and its leader has compacted later ones, "
    "so it may lack tombstones and transaction markers"
)


def may_lack_deletes(own: Log, records: Buffer) -> bool:
    """Whether the compacted log `own` may have missed tombstones that its leader has removed.

    `records` are the leader's batches from this log's end on. The answer is yes if they have been
    compacted, and this log's newest record is older than `delete.retention.ms`. Raises
    `CorruptRecord`, `OSError`.
    """
    if "compact" not in own.config.cleanup_policy or not _was_compacted(own.end_offset, records):
        return False
    stamps = (load_max_timestamp(each, own.pool, pread_blocking) for each in own.segments[::-1])
    newest = next((stamp for stamp in stamps if stamp >= 0), -1)
    return own.now_ms() - newest >= own.config.delete_retention_ms


def _was_compacted(offset: int, records: Buffer) -> bool:
    """Whether `records`, which should begin at `offset`, have gaps in their offsets."""
    for _, header in iter_batches(memoryview(records)):
        if header.base_offset > offset or header.records_count <= header.last_offset_delta:
            return True
        offset = header.next_offset
    return False
