"""Distinguishes a corrupted leader epoch in a log from metadata that went back in time.

No checksum covers a batch's leader epoch, and recovery cannot check the epoch of a segment's last
batch. So corruption can give a follower an epoch above the metadata's, and such a follower cannot
fetch. Truncating the log would fix that.

But after a restore of the metadata such an epoch is real, and this log may hold the only copy of
its records. So the epoch counts as damaged only if a single batch has it, and another replica has
the same records from that batch on.
"""

from typing import TYPE_CHECKING, Final

from barnabas.records.batch import CRC_OFFSET, read_header
from barnabas.server.datapath.log.access import Work
from barnabas.server.log.damage import IntactBatch, SegmentCheck
from barnabas.server.log.errors import LogDamaged
from barnabas.server.replicas.peer_reader import PeerReader

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.log.log import Log
    from barnabas.server.replicas.peers import BrokerPeers

#: No restore sets the metadata back by this many epochs. If the log is this far ahead, its
#: uncommitted records may be truncated even if no other replica has them.
IMPOSSIBLE_LEAD: Final = 1 << 16


async def find_flipped_epoch(
    node: NodeContext, peers: BrokerPeers, log: Log, leader_epoch: int
) -> int | None:
    """Find the one batch whose epoch is above `leader_epoch`, and return its offset.

    Returns None unless the log can safely be truncated at that offset.
    """
    ahead = [start for epoch, start in log.epochs.entries() if epoch > leader_epoch]
    if len(ahead) != 1 or log.stored_offset < log.end_offset:
        return None
    start, replaced = ahead[0], log.files.replaced
    needed = log.high_watermark
    if log.latest_epoch - leader_epoch < IMPOSSIBLE_LEAD:
        needed = log.end_offset
    reader = PeerReader(node, peers, log, any_epoch=True)
    limits = [*log.bases[1:], log.end_offset]
    for segment, limit in list(zip(log.segments, limits, strict=True)):
        if limit <= start:
            continue
        check = SegmentCheck(log.disk, segment, max(segment.size, segment.listed_size), limit)
        while not check.done:
            try:
                own = [each for each in await node.executor.run(check.step) if each.base >= start]
            except OSError, LogDamaged:
                return None
            if any((_epoch(each) > leader_epoch) != (each.base == start) for each in own):
                return None
            if not await _are_copied(reader, [each for each in own if each.base < needed]):
                return None
        if any(each.start < each.end > start for each in check.damage):
            return None
    return start if log.files.replaced == replaced and log.access.allows(Work.SCRUB) else None


def _epoch(batch: IntactBatch) -> int:
    return read_header(batch.data).leader_epoch


async def _are_copied(reader: PeerReader, own: list[IntactBatch]) -> bool:
    """Whether other replicas have the same batches. Leader epochs are not compared."""
    while own:
        copied = await reader.read(own[0].base, own[-1].last + 1)
        if copied is None or not copied.batches:
            return False
        for mine, theirs in zip(own, copied.batches, strict=False):
            if mine.base != theirs.base or mine.data[CRC_OFFSET:] != theirs.data[CRC_OFFSET:]:
                return False
        own = own[len(copied.batches) :]
    return True
