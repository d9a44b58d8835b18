"""The leader's side of replication: how it responds to Fetch (KIP-595, KIP-630, KIP-1166).

A Fetch request carries the end offset of the replica's log and the epoch of its last record. An
epoch has only one leader, and a leader never rewrites its own log. So two logs that have a record
of the same epoch at the same offset are equal up to that record. The leader uses this to choose one
of three responses:

| the end of the replica's log     | response          | the replica then |
|----------------------------------|-------------------|------------------|
| is in the leader's log           | records           | appends them     |
| is not in the leader's log       | a diverging epoch | truncates        |
| is before the leader's log start | a snapshot's id   | downloads it     |

A fetch is also the replica's acknowledgement of everything below its offset. It counts towards the
high watermark only in the first case, because only then are those records the leader's. `follower`
has the replica's side.
"""

from typing import TYPE_CHECKING

from barnabas.server.metadata_store.raft.effects import FetchVerdict
from barnabas.server.metadata_store.raft.events import FetchRequested, SnapshotFetched
from barnabas.server.metadata_store.raft.roles import Leader
from barnabas.server.metadata_store.raft.types import LogView, OffsetAndEpoch
from barnabas.wire.errors import ErrorCode

if TYPE_CHECKING:
    from barnabas.server.metadata_store.raft.node import QuorumNode

BOOTSTRAP_SNAPSHOT = OffsetAndEpoch(0, 0)
"""The id of the snapshot that `barnabas format` writes for dynamic voters. It is never served."""


def leader_error(node: QuorumNode, epoch: int) -> ErrorCode:
    """The error for a request that only the leader of `epoch` may serve; NONE if this node is it."""
    if epoch < node.epoch:
        return ErrorCode.FENCED_LEADER_EPOCH
    if epoch > node.epoch:
        return ErrorCode.UNKNOWN_LEADER_EPOCH
    return ErrorCode.NONE if isinstance(node.role, Leader) else ErrorCode.NOT_LEADER_OR_FOLLOWER


def fetch_asked(node: QuorumNode, event: FetchRequested) -> None:
    """Validate a fetch, record the replica's progress, and emit the `FetchVerdict`."""
    if not 0 <= event.last_fetched_epoch <= event.leader_epoch or event.fetch_offset < 0:
        node.effects.append(_refusal(node, event.token, ErrorCode.INVALID_REQUEST))
        return
    error = leader_error(node, event.leader_epoch)
    role = node.role
    if error is not ErrorCode.NONE or not isinstance(role, Leader):
        node.effects.append(_refusal(node, event.token, error))
        return
    if event.replica.id == node.own.id:
        # No other node may use this leader's id. Kafka refuses such a fetch too.
        node.effects.append(_refusal(node, event.token, ErrorCode.UNKNOWN_SERVER_ERROR))
        return
    verdict = compare_logs(node.log, event.fetch_offset, event.last_fetched_epoch)
    if verdict.readable and event.replica.id >= 0:
        # The logs match up to the fetch offset, so the fetch acknowledges the leader's records.
        moved = role.state.fetched(
            event.replica, event.fetch_offset, role.state.own_end_offset, event.now_ms
        )
        if role.state.majority_fetched(event.replica):
            node.restart_check_quorum()
        if moved:
            node.commit(role.state.high_watermark)
    view = node.leader_view()
    node.effects.append(
        verdict._replace(
            high_watermark=role.state.high_watermark,
            leader_id=view.leader_id,
            leader_epoch=view.epoch,
            leader_endpoints=view.endpoints,
            token=event.token,
        )
    )


def snapshot_fetched(node: QuorumNode, event: SnapshotFetched) -> None:
    """Count a snapshot request as a sign of life for the check-quorum timer.

    A voter sends no fetches while it downloads a snapshot. Without this, a long download could make
    the leader resign.
    """
    if isinstance(node.role, Leader) and node.role.state.majority_fetched(event.replica):
        node.restart_check_quorum()


def compare_logs(log: LogView, offset: int, last_fetched_epoch: int) -> FetchVerdict:
    """Compare the end of a replica's log with the leader's `log`, and choose the response.

    The verdict allows records to be read, names a diverging epoch, or offers a snapshot.
    """
    latest = log.latest_snapshot
    if offset == 0 and latest is not None and latest != BOOTSTRAP_SNAPSHOT:
        # An empty replica gets the snapshot, which is cheaper than the log that it covers.
        return FetchVerdict(snapshot=latest)
    if log.start_offset == 0 and offset == 0:
        return FetchVerdict()
    # If the replica's log ends before this one starts, or in an epoch that was deleted here, the
    # two cannot be compared or joined. The replica must start again from a snapshot.
    earliest = log.earliest_snapshot
    if earliest is not None and (
        offset < log.start_offset
        or (offset == log.start_offset and last_fetched_epoch != earliest.epoch)
        or last_fetched_epoch < earliest.epoch
    ):
        return FetchVerdict(snapshot=latest)
    # The logs diverge if the leader has no records of the replica's last epoch, or has fewer.
    end = log.end_offset_for_epoch(last_fetched_epoch)
    if end.epoch != last_fetched_epoch or end.offset < offset:
        return FetchVerdict(diverging=end)
    return FetchVerdict()


def _refusal(node: QuorumNode, token: int, error: ErrorCode) -> FetchVerdict:
    view = node.leader_view()
    return FetchVerdict(
        error=error,
        leader_id=view.leader_id,
        leader_epoch=view.epoch,
        leader_endpoints=view.endpoints,
        token=token,
    )
