"""Detects a follower's log that is too stale to be continued from the leader's.

Catching up only adds records at the end. It does not bring back a tombstone that the leader's
compaction has removed meanwhile, and it does not correct a log start that came from a damaged
checkpoint. If such a replica became the leader, it would serve deleted keys or make its followers
delete records. So the fetcher empties it and copies it again.

A tombstone that a log lacks was committed after the log's newest record was written, and also after
the replica was last in the ISR. It then stays for `delete.retention.ms`. Timestamps alone would be a
poor measure, because a backfill's are old. So each log directory stores when its compacted replicas
were last in their ISRs. That file is as old as the logs, even in a copy of the directory.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from barnabas.ports import Buffer
from barnabas.records.batch import iter_batches
from barnabas.server.datapath.log.log import Log
from barnabas.server.log import names
from barnabas.server.log.lookup import pread_blocking
from barnabas.server.log.segment import load_max_timestamp

if TYPE_CHECKING:
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.log.manager import LogManager

WRONG_START: Final = "its checkpoint has the log start %d, and its leader has %d"
MISSED_DELETES: Final = (
    "it may have been behind for delete.retention.ms and its leader has compacted later records, "
    "so it may lack tombstones and transaction markers"
)


def note_in_sync(logs: LogManager, partitions: Iterable[HostedPartition]) -> None:
    """Store the present time for those of `partitions` that are compacted and in their ISRs.

    A stored time may be 1 % of `delete.retention.ms` old. It gets older while none of these logs grows,
    so that an idle broker writes nothing. At worst, a replica is then copied again without need.
    """
    now_ms, ends, is_due = logs.clock.wall_ms(), dict[tuple[str, int], int](), False
    for hosted in partitions:
        own, replica = hosted.log, hosted.replica
        if (
            "compact" in own.config.cleanup_policy
            and len(replica.replicas) > 1
            and replica.node_id in replica.isr
            and not (hosted.gone or own.integrity.unconfirmed)
            and not logs.replicas.is_incomplete(key := (hosted.topic, hosted.index))
        ):
            ends[key] = own.end_offset
            age_ms = now_ms - logs.homes[key].in_sync_ms.get(key, 0)
            is_due |= not 0 <= age_ms < own.config.delete_retention_ms // 100
    if is_due and ends != logs.checkpoints.in_sync_ends:
        logs.checkpoints.in_sync_ends = ends
        for key in ends:
            logs.homes[key].in_sync_ms[key] = now_ms
        logs.checkpoints.write(names.IN_SYNC)


def may_lack_deletes(logs: LogManager, own: Log, records: Buffer) -> bool:
    """Whether the compacted log `own` may have missed tombstones that its leader has removed.

    `records` are the leader's batches from this log's end on. The answer is yes if they have been
    compacted, and this log may have been behind for `delete.retention.ms`. Raises
    `CorruptRecord`, `OSError`.
    """
    if "compact" not in own.config.cleanup_policy or not _was_compacted(own.end_offset, records):
        return False
    stamps = (load_max_timestamp(each, own.pool, pread_blocking) for each in own.segments[::-1])
    newest = next((stamp for stamp in stamps if stamp >= 0), -1)
    # The folder of an incomplete replica may be an older copy than the rest of its directory.
    if not logs.replicas.is_incomplete(key := (own.topic, own.partition)):
        newest = max(newest, logs.homes[key].in_sync_ms.get(key, -1))
    return own.now_ms() - newest >= own.config.delete_retention_ms


def _was_compacted(offset: int, records: Buffer) -> bool:
    """Whether `records`, which should begin at `offset`, have gaps in their offsets."""
    for _, header in iter_batches(memoryview(records)):
        if header.base_offset > offset or header.records_count <= header.last_offset_delta:
            return True
        offset = header.next_offset
    return False
