"""Everything that a quorum node can ask its shell (the package `kraft`) to do.

The shell must carry out the effects of one step in their order. Raft's safety rests on promises
that a node makes to others, so each promise must be on disk before it leaves the node:

- `Persist` must be durable before any later effect. A node that forgot its vote or its epoch in a
  crash could vote twice, and one epoch could then have two leaders.
- `Truncate` and `InstallSnapshot` must be durable before any later effect. Otherwise a crash could
  bring back records that the leader's log does not have, below records that were appended since.
- `Append` need not be durable before the next effect, but must be before the next Fetch request.
  The leader takes a fetch offset as proof that the follower has synced everything below it.

Fetch requests are not effects. The shell's fetch loop builds them from the node's state.
"""

from typing import NamedTuple, TypeAlias

from barnabas.records.batch import BatchHeader
from barnabas.server.metadata_store.raft.election import ElectionState
from barnabas.server.metadata_store.raft.events import Timer
from barnabas.server.metadata_store.raft.types import NO_NODE, Endpoint, OffsetAndEpoch
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message


class Persist(NamedTuple):
    """Write the quorum-state file atomically: to a temporary file, then fsync, then rename."""

    election: ElectionState


class StartTimer(NamedTuple):
    """Start or restart a timer, with a delay drawn uniformly from [min_ms, max_ms]."""

    timer: Timer
    min_ms: int
    max_ms: int


class StopTimer(NamedTuple):
    """Cancel a timer. This does nothing if the timer is not running."""

    timer: Timer


class Send(NamedTuple):
    """Send a request to a voter, and feed its response to the node as the matching event."""

    node_id: int
    request: Message


class Respond(NamedTuple):
    """Send the response to the request that came with `token`."""

    token: int
    response: Message


class BecameLeader(NamedTuple):
    """Start `epoch` at the end of the log and its epoch cache, by appending a LeaderChange batch.

    Records of older epochs count as committed only once a record of this epoch is (see `leader`).
    This batch provides such a record without waiting for a metadata change. It lists the ids of all
    `voters`, and of those that voted for this leader (`granting`).
    """

    epoch: int
    voters: tuple[int, ...]
    granting: tuple[int, ...]


class LeaderChanged(NamedTuple):
    """Report a change of the leader, its endpoints or the epoch. `leader_id` is -1 if unknown."""

    leader_id: int
    epoch: int
    endpoints: tuple[Endpoint, ...]


class HighWatermark(NamedTuple):
    """Report that everything below `offset` is committed, and may be applied.

    On a follower, `of_leader` is the leader's high watermark, which may be beyond the end of the
    local log. On the leader it is -1.
    """

    offset: int
    of_leader: int = -1


class Append(NamedTuple):
    """Append batches from the leader. They are already checked, and continue the local log."""

    batches: list[tuple[bytes, BatchHeader]]


class Truncate(NamedTuple):
    """Remove the records from `offset` on. This must be durable before any later effect."""

    offset: int


class DownloadSnapshot(NamedTuple):
    """Fetch this snapshot from the leader; report `SnapshotDownloaded` when it is complete."""

    snapshot: OffsetAndEpoch


class InstallSnapshot(NamedTuple):
    """Replace the log by the downloaded snapshot. This must be durable before any later effect."""

    snapshot: OffsetAndEpoch


class FetchVerdict(NamedTuple):
    """Respond to the `FetchRequested` event that came with `token`.

    At most one of these three fields is set. If none is, the shell sends records.

    - `error`: the fetch is refused.
    - `diverging`: the replica has records that the leader lacks, and must truncate its log.
    - `snapshot`: the replica must download this snapshot before it fetches again.

    `high_watermark` is -1 until the leader has committed a record of its own epoch.
    """

    error: ErrorCode = ErrorCode.NONE
    diverging: OffsetAndEpoch | None = None
    snapshot: OffsetAndEpoch | None = None
    high_watermark: int = -1
    leader_id: int = NO_NODE
    leader_epoch: int = 0
    leader_endpoints: tuple[Endpoint, ...] = ()
    token: int = 0

    @property
    def readable(self) -> bool:
        """Whether records from the fetch offset on may be sent."""
        return self.error is ErrorCode.NONE and self.diverging is None and self.snapshot is None


Effect: TypeAlias = (
    Persist
    | StartTimer
    | StopTimer
    | Send
    | Respond
    | BecameLeader
    | LeaderChanged
    | HighWatermark
    | FetchVerdict
    | Append
    | Truncate
    | DownloadSnapshot
    | InstallSnapshot
)
