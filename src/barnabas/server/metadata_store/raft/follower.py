"""The follower's side of replication: how it handles its leader's responses (KIP-595, KIP-630).

Observers run the same code. A fetch response makes the node append records, truncate its log or
download a snapshot; `fetching` explains how the leader chooses. Three rules keep the log safe:

- A response is used only if the node is still in the epoch, and its log still has the end, that the
  request named. The leader checked that position and no other.
- The node's committed offset never passes the part of its log that the leader has confirmed.
- Committed records are never truncated. If a leader demands that, the node stops.
"""

from typing import TYPE_CHECKING

from barnabas.records.batch import BatchHeader, crc_valid, iter_batches
from barnabas.records.errors import CorruptRecord
from barnabas.server.metadata_store.raft.effects import (
    Append,
    DownloadSnapshot,
    HighWatermark,
    InstallSnapshot,
    Truncate,
)
from barnabas.server.metadata_store.raft.errors import LOST_VOTERS, QuorumError
from barnabas.server.metadata_store.raft.events import (
    FetchAnswered,
    SnapshotDownloaded,
    SnapshotPartAnswered,
)
from barnabas.server.metadata_store.raft.messages import LeaderView
from barnabas.server.metadata_store.raft.roles import Follower, Prospective
from barnabas.server.metadata_store.raft.types import OffsetAndEpoch
from barnabas.wire.errors import ErrorCode
from barnabas.wire.primitives import Buffer

if TYPE_CHECKING:
    from barnabas.server.metadata_store.raft.node import QuorumNode


def fetch_answered(node: QuorumNode, event: FetchAnswered) -> None:
    """Handle a fetch response: note the leader, then truncate, download a snapshot or append."""
    partition = event.partition
    role = _following(node, event.epoch, event.leader, partition.error_code, event.asked_leader)
    if role is None or event.log_end != node.log_end:
        return
    diverging, snapshot = partition.diverging_epoch, partition.snapshot_id
    if diverging.epoch >= 0:
        _truncate(node, OffsetAndEpoch(diverging.end_offset, diverging.epoch))
    elif snapshot.epoch >= 0 and snapshot.end_offset > 0:
        node.effects.append(DownloadSnapshot(OffsetAndEpoch(snapshot.end_offset, snapshot.epoch)))
    else:
        batches = continuation(partition.records or b"", event.log_end, role.epoch)
        end = batches[-1][1].next_offset if batches else event.log_end.offset
        if batches:
            node.effects.append(Append(batches))
        if partition.high_watermark >= 0:
            role.high_watermark = max(role.high_watermark, partition.high_watermark)
            # The leader's high watermark may be beyond the records that this node has.
            node.committed = max(node.committed, min(partition.high_watermark, end))
            node.effects.append(HighWatermark(node.committed, partition.high_watermark))
            node.note_caught_up()


def snapshot_part_answered(node: QuorumNode, event: SnapshotPartAnswered) -> None:
    """Note that the leader is alive: a part of a snapshot proves it as a fetch response does."""
    _following(node, event.epoch, event.leader, event.error, True)


def snapshot_downloaded(node: QuorumNode, event: SnapshotDownloaded) -> None:
    """Install a downloaded snapshot in place of the log.

    The snapshot is dropped if the epoch or the log has changed since the leader offered it. It is
    also dropped if it does not end beyond the committed offset, which must never move back.
    """
    if (
        isinstance(node.role, Follower | Prospective)
        and (event.epoch, event.log_end) == (node.epoch, node.log_end)
        and event.snapshot.offset > node.committed
    ):
        # A snapshot holds only committed records. Nothing counts as durable until the shell has
        # installed it and reports `LogDurable`.
        node.committed = event.snapshot.offset
        node.durable = 0
        node.effects.append(InstallSnapshot(event.snapshot))


def continuation(
    data: Buffer, log_end: OffsetAndEpoch, leader_epoch: int
) -> list[tuple[bytes, BatchHeader]]:
    """The leading batches of `data` that are complete, intact and continue from `log_end`.

    Offsets must have no gaps, and epochs must neither fall nor exceed `leader_epoch`. The epoch is
    checked separately because a batch's checksum does not cover it.
    """
    batches: list[tuple[bytes, BatchHeader]] = []
    offset, epoch = log_end
    try:
        for position, header in iter_batches(data):
            if not (
                header.base_offset == offset
                and header.records_count == header.last_offset_delta + 1 > 0
                and epoch <= header.leader_epoch <= leader_epoch
                and crc_valid(data, position, header.size)
            ):
                break
            batches.append((bytes(data[position : position + header.size]), header))
            offset, epoch = header.next_offset, header.leader_epoch
    except CorruptRecord:
        return batches
    return batches


def _following(
    node: QuorumNode, asked_epoch: int, reported: LeaderView, error: int, asked_leader: bool
) -> Follower | None:
    """Apply the leader and epoch that a response reports, and restart the fetch timer on success.

    Returns the Follower role if the response has no error and the node is still a follower in
    `asked_epoch`. Otherwise it returns None, and the rest of the response must be ignored.
    """
    if reported.epoch < node.epoch or error == ErrorCode.UNKNOWN_LEADER_EPOCH:
        return None
    node.maybe_transition(reported.leader_id, reported.epoch, reported.endpoints)
    role = node.role
    if not isinstance(role, Follower) or role.epoch != asked_epoch:
        return None
    if error == ErrorCode.NOT_LEADER_OR_FOLLOWER and asked_leader:
        node.suspect_leader()
    if error != ErrorCode.NONE:
        return None
    role.fetched, role.suspected = True, False
    # A node on an old copy of its disk may have forgotten epochs, so its first election skips some.
    # This node has learnt the current epoch from a leader, and no longer needs to.
    node.epoch_skip = 0
    node.restart_fetch_timer()
    return role


def _truncate(node: QuorumNode, theirs: OffsetAndEpoch) -> None:
    """Remove the records that diverge from the leader's log.

    `theirs` is the leader's newest epoch that is not after this node's last one, with the offset at
    which that epoch ends on the leader. The logs cannot agree beyond the point where the epoch ends
    on either side. They may also differ before it, and then the next fetch truncates again.
    """
    offset = min(node.log.end_offset_for_epoch(theirs.epoch).offset, theirs.offset)
    if offset < (committed := max(node.committed, node.settings.keep_below)):
        # The leader lacks committed records. Raft never elects such a leader, unless voters have
        # lost data. This node may have the last copy of those records, so it stops and keeps them.
        raise QuorumError(
            f"leader {node.leader_id} lacks committed metadata from offset {offset} on (this node "
            f"has it up to {committed}). {LOST_VOTERS} "
            "To go on from restored metadata, use `barnabas recover-metadata` (docs/recovery.md)"
        )
    if offset < node.log.end_offset:
        node.durable = min(node.durable, offset)
        node.effects.append(Truncate(offset))
