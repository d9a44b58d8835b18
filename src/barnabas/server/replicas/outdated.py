"""Signs that a log which was found on disk cannot be continued from its leader's.

Catching up only adds records at the end. It does not bring back a tombstone that compaction has
removed meanwhile, and it does not correct a log start that a damaged checkpoint gave. Such a replica
would serve deleted keys once it leads, or make its followers delete records.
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
    """Judge a log by the `records` that follow it at its leader. Raises `CorruptRecord`, `OSError`."""
    if "compact" not in own.config.cleanup_policy or not _was_compacted(own.end_offset, records):
        return False
    stamps = (load_max_timestamp(each, own.pool, pread_blocking) for each in own.segments[::-1])
    newest = next((stamp for stamp in stamps if stamp >= 0), -1)
    return own.now_ms() - newest >= own.config.delete_retention_ms


def _was_compacted(offset: int, records: Buffer) -> bool:
    """Whether offsets from `offset` on are missing in `records`."""
    for _, header in iter_batches(memoryview(records)):
        if header.base_offset > offset or header.records_count <= header.last_offset_delta:
            return True
        offset = header.next_offset
    return False
