"""Serves other nodes' requests for the metadata log: Fetch, FetchSnapshot and DescribeQuorum.

It also passes the election requests to the Raft state machine. A fetch with nothing to return is
*parked*: its handler waits until the log, the high watermark or the leader changes.
"""

import asyncio
from collections.abc import Callable
from typing import NamedTuple

from barnabas.ports import Ports
from barnabas.server.log.errors import LogDamaged, OffsetOutOfRange
from barnabas.server.log.read import ColdRead, read
from barnabas.server.metadata_store.kraft.local_log import LocalLog
from barnabas.server.metadata_store.kraft.metadata_files import read_snapshot_slice
from barnabas.server.metadata_store.kraft.quorum_driver import QuorumDriver
from barnabas.server.metadata_store.raft.effects import FetchVerdict
from barnabas.server.metadata_store.raft.events import Event, FetchRequested, SnapshotFetched
from barnabas.server.metadata_store.raft.fetching import BOOTSTRAP_SNAPSHOT, leader_error
from barnabas.server.metadata_store.raft.leader import ReplicaProgress
from barnabas.server.metadata_store.raft.messages import LeaderView
from barnabas.server.metadata_store.raft.roles import Leader
from barnabas.server.metadata_store.raft.types import (
    METADATA_PARTITION,
    METADATA_TOPIC,
    OffsetAndEpoch,
    ReplicaKey,
)
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages import (
    describe_quorum_response,
    fetch_request,
    fetch_response,
    fetch_snapshot_request,
    fetch_snapshot_response,
)

MAX_READ_BYTES = 8 << 20


class FetchAnswer(NamedTuple):
    """The result of one fetch of the metadata partition.

    `verdict` has the leader and its endpoints. If `parkable` is true, there is nothing to send yet.
    The handler should wait for `MetadataReads.watch` or the request's maximum wait, and then fetch
    again. If nothing arrives, it sends this response. `progress` identifies the state of the log at
    the time of the fetch, so that `watch` misses no change.
    """

    partition: fetch_response.PartitionData
    verdict: FetchVerdict
    parkable: bool
    progress: tuple[int, ...] = ()


class MetadataReads:
    """Serves reads from the leader's log. Created by `MetadataLog`."""

    def __init__(self, driver: QuorumDriver, local: LocalLog, ports: Ports) -> None:
        self._driver = driver
        self._log = local.log
        self._snapshots = local.snapshots
        self._clock = ports.clock
        self._executor = ports.executor
        self._disk = ports.disk
        self._parked: dict[Callable[[], None], tuple[int, ...]] = {}
        self._asking: dict[asyncio.Future[Message | FetchVerdict], None] = {}
        self._closed = False

    def watch(self, answer: FetchAnswer, wake: Callable[[], None]) -> None:
        """Call `wake` once, as soon as a new fetch could return more than the parked one."""
        if self._closed or answer.progress != self._progress():
            wake()
        else:
            self._parked[wake] = answer.progress

    def unwatch(self, wake: Callable[[], None]) -> None:
        """Cancel a `watch`. This does nothing if `wake` has been called already."""
        self._parked.pop(wake, None)

    def wake(self) -> None:
        """Wake the parked fetches if the log, the high watermark or the epoch has changed."""
        progress = self._progress() if self._parked else ()
        for wake in [w for w, seen in self._parked.items() if self._closed or seen != progress]:
            del self._parked[wake]
            wake()

    def close(self) -> None:
        """Refuse all further requests, and those that are waiting."""
        self._closed = True
        self.wake()
        for future in list(self._asking):
            if not future.done():
                future.set_exception(KafkaError(ErrorCode.BROKER_NOT_AVAILABLE))

    def leader(self) -> LeaderView:
        """The leader information to put in responses."""
        return self._driver.node.leader_view()

    def _progress(self) -> tuple[int, ...]:
        node = self._driver.node
        return (self._log.written_offset, node.high_watermark, node.epoch, self._log.files.replaced)

    async def fetch(
        self, replica: ReplicaKey, request: fetch_request.FetchPartition, max_bytes: int
    ) -> FetchAnswer:
        """Serve one Fetch of the metadata partition (KIP-595).

        `max_bytes` limits the records, but the first batch is returned even if it is larger. All
        negative values mean the same as -1. Raises KafkaError, StorageError, OSError.
        """
        progress = self._progress()
        verdict = await self._ask(
            lambda token: FetchRequested(
                token,
                replica,
                request.current_leader_epoch,
                request.fetch_offset,
                request.last_fetched_epoch,
                self._clock.wall_ms(),
            )
        )
        partition = fetch_response.PartitionData(
            partition_index=METADATA_PARTITION,
            error_code=verdict.error,
            high_watermark=verdict.high_watermark,
            log_start_offset=self._log.log_start_offset,
            aborted_transactions=None,
            records=b"",
        )
        partition.current_leader.leader_id = verdict.leader_id
        partition.current_leader.leader_epoch = verdict.leader_epoch
        if verdict.error is not ErrorCode.NONE:
            partition.log_start_offset = -1
        elif verdict.diverging is not None:
            partition.diverging_epoch.epoch = verdict.diverging.epoch
            partition.diverging_epoch.end_offset = verdict.diverging.offset
        elif verdict.snapshot is not None:
            partition.snapshot_id.end_offset = verdict.snapshot.offset
            partition.snapshot_id.epoch = verdict.snapshot.epoch
        else:
            partition.records = await self._read(request.fetch_offset, max_bytes, verdict)
        parkable = (
            verdict.readable
            and not partition.records
            # From version 18 a replica sends the high watermark that it knows (KIP-1166). If that
            # is behind, respond immediately so that the replica learns of the commit.
            and request.high_watermark >= verdict.high_watermark
        )
        return FetchAnswer(partition, verdict, parkable, progress)

    async def fetch_snapshot(
        self,
        replica_id: int,
        request: fetch_snapshot_request.PartitionSnapshot,
        max_bytes: int,
    ) -> fetch_snapshot_response.PartitionSnapshot:
        """Serve one FetchSnapshot request with a part of a snapshot (KIP-630). Raises OSError."""
        node = self._driver.node
        view = node.leader_view()
        answer = fetch_snapshot_response.PartitionSnapshot(index=METADATA_PARTITION)
        answer.current_leader.leader_id = view.leader_id
        answer.current_leader.leader_epoch = view.epoch
        snapshot = OffsetAndEpoch(request.snapshot_id.end_offset, request.snapshot_id.epoch)
        found = next((s for s in self._snapshots if s.id == snapshot), None)
        error = leader_error(node, request.current_leader_epoch)
        if error is ErrorCode.NONE and (found is None or snapshot == BOOTSTRAP_SNAPSHOT):
            error = ErrorCode.SNAPSHOT_NOT_FOUND
        if found is None or error is not ErrorCode.NONE:
            answer.error_code = error
            return answer
        if not 0 <= request.position < found.size:
            answer.error_code = ErrorCode.POSITION_OUT_OF_RANGE
            return answer
        limit = min(max(max_bytes, 0), MAX_READ_BYTES)
        directory, position = self._log.path, request.position
        try:
            answer.unaligned_records = await self._executor.run(
                lambda: read_snapshot_slice(self._disk, directory, snapshot, position, limit)
            )
        except FileNotFoundError:  # retention has deleted the snapshot in the meantime
            answer.error_code = ErrorCode.SNAPSHOT_NOT_FOUND
            return answer
        answer.snapshot_id.end_offset = snapshot.offset
        answer.snapshot_id.epoch = snapshot.epoch
        answer.size = found.size
        answer.position = position
        replica = ReplicaKey(replica_id, request.replica_directory_id)
        self._driver.feed(SnapshotFetched(replica, self._clock.wall_ms()))
        return answer

    async def answer(self, make_event: Callable[[int], Event]) -> Message:
        """Get the state machine's response to a Vote, BeginQuorumEpoch or EndQuorumEpoch."""
        response = await self._asked(make_event)
        assert isinstance(response, Message)
        return response

    def describe_quorum(self) -> describe_quorum_response.DescribeQuorumResponse:
        """Build the DescribeQuorum response for the metadata partition, for any request version."""
        node = self._driver.node
        role = node.role
        partition = describe_quorum_response.PartitionData(partition_index=METADATA_PARTITION)
        response = describe_quorum_response.DescribeQuorumResponse()
        response.topics = [
            describe_quorum_response.TopicData(topic_name=METADATA_TOPIC, partitions=[partition])
        ]
        if not isinstance(role, Leader):
            partition.error_code = ErrorCode.NOT_LEADER_OR_FOLLOWER
            return response
        now = self._clock.wall_ms()
        state = role.state
        state.expire_observers(now)
        partition.leader_id = node.own.id
        partition.leader_epoch = role.epoch
        partition.high_watermark = state.high_watermark
        partition.current_voters = [
            _replica_state(p, now, p.key.id == node.own.id) for p in state.voters.values()
        ]
        partition.observers = [_replica_state(p, now, False) for p in state.observers.values()]
        response.nodes = [
            describe_quorum_response.Node(
                node_id=voter_id,
                listeners=[
                    describe_quorum_response.Listener(name=e.listener, host=e.host, port=e.port)
                    for e in (
                        (node.settings.endpoints or node.own_endpoints)
                        if voter_id == node.own.id
                        else node.voters.endpoints(voter_id)
                    )
                ],
            )
            for voter_id in state.voters
        ]
        return response

    async def _read(self, offset: int, max_bytes: int, verdict: FetchVerdict) -> bytes:
        """Read records from `offset`, up to the written end of the log, synced or not.

        `verdict` is the state machine's decision that this fetch may read. Returns nothing if the
        epoch has changed since that decision, because a new leader may have made this node truncate
        its log.
        """
        node, upper = self._driver.node, self._log.written_offset
        if offset >= upper or node.epoch != verdict.leader_epoch:
            return b""
        try:
            result = read(
                self._log, offset, min(max_bytes, MAX_READ_BYTES), upper, at_least_one=True
            )
            if isinstance(result, ColdRead):
                result = await result.run(self._executor)
        except OSError, LogDamaged, OffsetOutOfRange:
            if node.epoch == verdict.leader_epoch and offset >= self._log.log_start_offset:
                raise
            return b""
        return result.data if node.epoch == verdict.leader_epoch else b""

    async def _ask(self, make_event: Callable[[int], Event]) -> FetchVerdict:
        verdict = await self._asked(make_event)
        assert isinstance(verdict, FetchVerdict)
        return verdict

    async def _asked(self, make_event: Callable[[int], Event]) -> Message | FetchVerdict:
        if self._closed:
            raise KafkaError(ErrorCode.BROKER_NOT_AVAILABLE)
        future: asyncio.Future[Message | FetchVerdict] = asyncio.get_running_loop().create_future()

        def answered(answer: Message | FetchVerdict) -> None:
            if not future.done():
                future.set_result(answer)

        self._asking[future] = None
        try:
            self._driver.ask(make_event, answered)
            return await future
        finally:
            del self._asking[future]


def _replica_state(
    progress: ReplicaProgress, now_ms: int, leader: bool
) -> describe_quorum_response.ReplicaState:
    return describe_quorum_response.ReplicaState(
        replica_id=progress.key.id,
        replica_directory_id=progress.key.directory_id,
        log_end_offset=progress.end_offset,
        last_fetch_timestamp=now_ms if leader else progress.last_fetch_ms,
        last_caught_up_timestamp=now_ms if leader else progress.last_caught_up_ms,
    )
