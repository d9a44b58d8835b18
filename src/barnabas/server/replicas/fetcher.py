"""`ReplicaFetcher`: copies the partitions that one broker leads, over one fetch session.

The leader takes the fetch offset as proof of what this replica has stored. So the next request is
sent only when the records of the last response are synced. If the topic's acknowledgement mode is
"page-cache", they need only be written. A request names only the partitions that changed, so idle
ones cost nothing. Under load, a fetch can overlap that wait (`read_ahead.py`).

`datapath/replicas/follower_rounds.py` sends the requests and appends the records. This module handles
every other outcome. Each partition is a `Followed`, which lasts for one leader epoch and is either
in the session or `paused`. A paused partition does not hold up the others.

| event                           | the partition is paused until                            |
|---------------------------------|----------------------------------------------------------|
| it is added, with unsynced data | the log is flushed                                       |
| its log start is unconfirmed    | the leader's log start has been compared with it         |
| the leader reports a divergence | the log is truncated to the last offset in common        |
| OFFSET_OUT_OF_RANGE             | the log is truncated, or restarted at the leader's start |
| OFFSET_MOVED_TO_TIERED_STORAGE  | the log is restarted at the leader's local start         |
| the log proves to be stale      | the log is emptied, to be copied again (`outdated.py`)   |
| another error, or bad records   | a backoff has passed                                     |
| a throttle, or a full disk      | a delay has passed                                       |
| a storage error                 | it is removed; it does not resume by itself              |

If a whole request fails, the fetcher backs off and starts a new session.

A follower does not truncate committed records where the logs diverge, unless there was an unclean
election or the topic allows one. After a clean election, a leader that lacks committed records must
have a faulty or outdated disk. The follower then keeps its records (`Followed.refuses`) and sends
its high watermark in the next Fetch, which makes the leader step down (`Replication.outdone`).
"""

import asyncio
import logging
import weakref
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from barnabas.client.errors import ClientError
from barnabas.records.errors import CorruptRecord
from barnabas.server.config.own import BALANCER_RATE
from barnabas.server.datapath.log.follower import Overlap, truncation_offset
from barnabas.server.datapath.replicas.fetch_response import IDS_FROM
from barnabas.server.datapath.replicas.fetch_sessions import (
    INITIAL_EPOCH,
    NO_SESSION,
)
from barnabas.server.datapath.replicas.followed import Fetched, Followed
from barnabas.server.datapath.replicas.follower_rounds import FollowerRounds, error_name
from barnabas.server.datapath.replicas.following import (
    Appends,
    FollowerSession,
    NoSpace,
)
from barnabas.server.log.errors import StorageError
from barnabas.server.log.retention import raise_log_start
from barnabas.server.quotas.replication import Backlog, MoveThrottle
from barnabas.server.replicas.flipped_epoch import find_flipped_epoch
from barnabas.server.replicas.outdated import MISSED_DELETES, WRONG_START, may_lack_deletes
from barnabas.server.replicas.read_ahead import ReadAhead
from barnabas.telemetry import get_logger
from barnabas.wire.backoff import backoff_ms
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.fetch_request import (
    FetchRequest,
)
from barnabas.wire.messages.list_offsets_request import (
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsTopic,
)
from barnabas.wire.messages.list_offsets_response import (
    ListOffsetsPartitionResponse,
    ListOffsetsResponse,
)
from barnabas.wire.messages.offset_for_leader_epoch_request import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)
from barnabas.wire.messages.offset_for_leader_epoch_response import OffsetForLeaderEpochResponse

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.internode import Peer
    from barnabas.server.quotas.replication import Throttle
    from barnabas.server.replicas.peers import BrokerPeers
    from barnabas.server.replicas.replica_manager import ReplicaManager

log = get_logger("barnabas.server")

LATEST: Final = -1
EARLIEST: Final = -2
EARLIEST_LOCAL: Final = -4
#: The first backoff after an error. It doubles up to `replica.fetch.backoff.ms`. It starts short
#: because after an election the new leader is usually only milliseconds behind in the metadata.
FIRST_BACKOFF_MS: Final = 10
#: The longest a throttled partition waits before it checks the rate again.
THROTTLE_CHECK_MS: Final = 500
#: Errors that go away when both brokers have the same metadata.
_EXPECTED: Final = frozenset(
    {
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.INCONSISTENT_TOPIC_ID,
    }
)

REFUSAL: Final = (
    "it lacks the committed offsets %d to %d although its election was clean, so this replica keeps "
    "them. The leader steps down by itself, unless it is Apache Kafka or has committed other records "
    "since. Then choose: to keep this replica's records, stop the other replicas and run `barnabas "
    "cluster elect-leaders --unclean --topic %s`; to keep the leader's, set "
    "unclean.leader.election.enable=true on the topic until this replica is in sync"
)

EPOCH_AHEAD: Final = (
    "this log has the leader epoch %d, which the metadata has not reached. Unless the metadata is an old "
    "copy, this replica is damaged: stop the broker and move %s out of its log directory"
)

KEPT_OUTDATED: Final = (
    "%s-%d may be outdated: %s. It is kept, because too few other replicas are in sync. When all replicas are, "
    "run `barnabas cluster verify`; if they differ, stop this broker and remove %s"
)

NO_TIERS: Final = (
    "the records that this replica lacks are in tiered storage. Give this broker the leader's "
    "remote.log.storage.system.enable and barnabas.remote.url"
)


class _NoRemotePart(Exception):
    """The state needed to start at the leader's local log cannot be read from the object store."""


class ReplicaFetcher:
    """Replicates partitions from the broker `leader_id`. It fetches for as long as `run` runs."""

    def __init__(
        self,
        node: NodeContext,
        manager: ReplicaManager,
        peers: BrokerPeers,
        throttle: Throttle,
        move_throttle: MoveThrottle,
        leader_id: int,
    ) -> None:
        self.leader_id = leader_id
        self._node = node
        self._peers = peers
        self._rate_limit = throttle
        self._move_throttle = move_throttle
        self._backlogs: dict[Followed, Backlog] = {}
        self._manager = manager
        self._peer: Peer | None = None
        self._read_ahead: ReadAhead | None = None
        self._work = asyncio.Event()
        self._closed = False
        #: Why fetches from the leader fail. It is set once the backoff has reached its maximum, and
        #: cleared by the next successful fetch.
        self.unreachable: str | None = None
        config = node.config
        max_wait_ms = config.get_int("replica.fetch.wait.max.ms")
        self._session = FollowerSession(
            weakref.proxy(self),  # a cycle would keep both after the fetcher is closed
            max_wait_ms,
            config.get_int("replica.fetch.min.bytes"),
            config.get_int("replica.fetch.response.max.bytes"),
            config.get_int("replica.fetch.max.bytes"),
        )
        self.partitions = self._session.partitions
        self._max_backoff_ms = max(1, config.get_int("replica.fetch.backoff.ms"))
        self._timeout_ms = config.get_int("replica.socket.timeout.ms") + max_wait_ms

    # -- partitions ------------------------------------------------------------------------------

    def add(self, hosted: HostedPartition) -> Followed:
        """Start following a partition, for its current leader epoch."""
        followed = Followed(hosted)
        self.partitions[followed.key] = followed
        own = hosted.log
        if not own.epochs and own.end_offset > own.high_watermark:
            # Without leader epochs the leader cannot detect where this log diverges, so keep only
            # the committed records.
            self._repair(followed, partial(self._truncate, followed, own.high_watermark))
        else:
            self._resume(followed)
        return followed

    def remove(self, followed: Followed) -> None:
        """Stop following a partition. Its data in a response that is in flight is ignored."""
        self._pause(followed)
        del self.partitions[followed.key]
        self._backlogs.pop(followed, None)

    def close(self) -> None:
        """Close the connection, and make `run` return."""
        self._closed = True
        self.disconnect()
        self._work.set()

    def disconnect(self) -> None:
        """Drop the connection; the next one goes to the address in the metadata."""
        if self._peer is not None:
            self._peer.close()
            self._peer = self._read_ahead = None

    def _current(self, followed: Followed) -> bool:
        return self.partitions.get(followed.key) is followed and not followed.hosted.gone

    def _pause(self, followed: Followed) -> None:
        followed.paused = True
        followed.sent = False
        self._session.changed.pop(followed, None)
        if followed.key in self._session.listed:
            self._session.forgotten[followed.key] = None

    def _resume(self, followed: Followed) -> None:
        """Put a partition into the fetch session, once its log is ready to be reported."""
        hosted = followed.hosted
        if not self._current(followed) or hosted.log.offline is not None:
            return
        if hosted.log.integrity.checkpointed_start:
            self._repair(followed, partial(self._confirm_start, followed))
            return
        if hosted.safe_offset < hosted.log.end_offset:
            followed.paused = True
            self._manager.writer.flush(hosted.log, lambda _: self._resume(followed))
            return
        followed.paused = False
        self._session.forgotten.pop(followed.key, None)
        self._session.changed[followed] = None
        self._work.set()

    def _pause_for(self, followed: Followed, delay_ms: int) -> None:
        self._pause(followed)
        self._node.clock.call_later(delay_ms, partial(self._resume, followed))

    def _back_off(self, followed: Followed, failure: str | None = None) -> None:
        """Pause a partition for a growing delay. `failure` is logged, unless it is a repeat."""
        if not self._current(followed):
            return
        if failure is not None and failure != followed.failure:
            hosted = followed.hosted
            text = f"can't replicate {{}} from broker {self.leader_id}, and will keep trying"
            self._manager.digest.add(logging.ERROR, text, (hosted.topic, hosted.index), failure)
        followed.failure = failure
        delay_ms = backoff_ms(followed.failures, FIRST_BACKOFF_MS, self._max_backoff_ms)
        followed.failures += 1
        self._pause_for(followed, delay_ms)

    # -- requests --------------------------------------------------------------------------------

    async def run(self) -> None:
        """Fetch until closed."""
        failures = delay_ms = 0
        while not self._closed:
            if self._session.idle:
                self._work.clear()
                await self._work.wait()
                continue
            try:
                # After a failure the first round returns here, since it shows that the leader is back.
                await self._fetch(once=failures > 0)
                failures, delay_ms, self.unreachable = 0, 0, None
            except (ClientError, KafkaError, MemoryError) as error:
                self._restart_session()
                if delay_ms >= self._max_backoff_ms and not (self.unreachable or self._closed):
                    self.unreachable = str(error) or type(error).__name__
                    log.warning("can't fetch from broker %d: %s", self.leader_id, error)
                delay_ms = backoff_ms(failures, FIRST_BACKOFF_MS, self._max_backoff_ms)
                failures += 1
                await self._node.clock.sleep(delay_ms)

    def _restart_session(self) -> None:
        """Make the next request a full fetch.

        That request still names the old session, so that the leader closes it.
        """
        self._session.epoch = INITIAL_EPOCH
        self._session.listed.clear()
        self._session.forgotten.clear()
        # Partitions that returned records are already in `changed`. They go last, so that they
        # cannot starve the others.
        idle = [each for each in self.partitions.values() if not each.paused]
        last = self._session.changed
        self._session.changed = {each: None for each in idle if each not in last} | last

    def _connect(self) -> Peer:
        if self._peer is None:
            self._peer = self._peers.peer(self.leader_id, "replica-fetcher")
        return self._peer

    async def _fetch(self, *, once: bool) -> None:
        """Connect if necessary, and let the rounds run until they have something to report."""
        connection = await self._connect().connect()
        if connection.version(FetchRequest) < IDS_FROM:
            text = "the leader is older than Apache Kafka 3.1; upgrade it first"
            raise KafkaError(ErrorCode.UNSUPPORTED_VERSION, text)
        if (plan := self._read_ahead) is None or plan.connection is not connection:
            plan = ReadAhead(connection, self._node.clock.monotonic_ns)
            await plan.ask_leader()
            connection.receive_bytes()
            self._read_ahead = plan
        starts = await FollowerRounds(self._node, self._session, plan, self._timeout_ms, once).run()
        self._raise_log_starts(starts)
        if self._session.id == NO_SESSION:
            self._restart_session()

    def holds_back(self, followed: Followed) -> bool:
        """Pause a throttled replica if the rate is exceeded. Returns whether it was paused.

        A replica that is in the ISR or has caught up is never throttled.
        """
        hosted, now_ms, delay_ms = followed.hosted, self._node.clock.monotonic_ms(), 0
        replica, own = hosted.replica, hosted.log
        if 0 <= replica.leader_high_watermark <= own.end_offset or replica.node_id in replica.isr:
            self._backlogs.pop(followed, None)
            return False
        if not self._manager.balancer_moves.adds((hosted.topic, hosted.index)):
            delay_ms = self._rate_limit.delay_ms(now_ms)
        elif (lag := replica.leader_high_watermark - own.end_offset) > 0:
            backlog = self._backlogs.setdefault(followed, Backlog())
            size = sum(each.size for each in own.segments) + own.appender.unstored_bytes()
            gain = backlog.gained(own.end_offset, size, lag)
            rate = self._node.config.share(BALANCER_RATE)
            delay_ms = self._move_throttle.delay_ms(backlog, gain, rate, now_ms)
        if delay_ms:
            self._pause_for(followed, min(delay_ms, THROTTLE_CHECK_MS))
        return delay_ms > 0

    # -- responses -------------------------------------------------------------------------------

    def goes_on(self, followed: Followed, data: Fetched) -> bool:
        """Handle an error, a divergence or a possibly stale log, before records are appended.

        Returns False if the partition was paused.
        """
        hosted = followed.hosted
        if data.error_code:
            if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
                self._repair(followed, partial(self._find_range, followed))
            elif data.error_code == ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE:
                self._repair(followed, partial(self._skip_remote_part, followed))
            else:
                expected = data.error_code in _EXPECTED
                self._back_off(followed, None if expected else error_name(data.error_code))
            return False
        if data.diverges:
            own = hosted.log
            offset = truncation_offset(
                own.epochs, own.end_offset, data.diverging_epoch, data.diverging_end
            )
            # Compaction can remove all records of an epoch, and a replica that copies the compacted
            # log never learns of that epoch. So on a compacted topic, the leader counts as lacking
            # only the records beyond `data.diverging_end`, where its epoch ends.
            compacted = "compact" in own.config.cleanup_policy
            if self._refuses(followed, max(offset, data.diverging_end) if compacted else offset):
                return False
            if offset < own.end_offset:
                self._repair(followed, partial(self._truncate, followed, offset))
            else:
                self._back_off(followed, "the leader reports a divergence beyond this log's end")
            return False
        return not (hosted.log.integrity.unconfirmed and self._starts_over(followed, data))

    def not_appended(self, followed: Followed, data: Fetched, error: Exception | None) -> None:
        """Pause a partition whose append failed with `error`, or appended nothing (None)."""
        own = followed.hosted.log
        if isinstance(error, Overlap) and own.log_start_offset >= own.end_offset:
            # This log is empty, and the leader's log start lies inside the leader's first batch.
            self._repair(followed, partial(self._begin_with, followed, error.base_offset, data))
        elif isinstance(error, StorageError):
            self._pause(followed)
        elif isinstance(error, CorruptRecord):
            self._back_off(followed, f"it sent damaged records: {error}")
        else:
            self._back_off(followed, None if error is None else str(error))

    def lacks_space(self, followed: Followed) -> None:
        """Pause a partition whose disk is too full. `DiskSpace` has already logged the reason."""
        self._pause_for(followed, self._max_backoff_ms)

    def count_throttled(self, nbytes: int) -> None:
        """Count bytes that a throttled partition has appended against the follower throttle."""
        self._rate_limit.record(nbytes, self._node.clock.monotonic_ms())

    def _raise_log_starts(self, starts: list[tuple[Followed, int]]) -> None:
        """Raise each log's start offset to its leader's.

        A new start is reported to the leader only after it is checkpointed, so that it survives a
        crash.
        """
        moved: list[tuple[Followed, int]] = []
        for followed, start in starts:
            hosted = followed.hosted
            if self._current(followed) and hosted.log.access.serves:
                raise_log_start(hosted.log, min(start, hosted.replica.high_watermark))
                if hosted.log.earliest_offset > followed.log_start:
                    moved.append((followed, hosted.log.earliest_offset))

        def checkpointed() -> None:
            for followed, start in moved:
                followed.log_start = max(followed.log_start, start)
                if self._current(followed) and not followed.paused:
                    self._session.changed[followed] = None

        if moved:
            self._manager.keep_log_starts(checkpointed)

    # -- truncation ------------------------------------------------------------------------------

    def _starts_over(self, followed: Followed, data: Fetched) -> bool:
        """Check whether a log found on disk may have missed deletes, and if so start to empty it.

        Returns True if the log will be copied again. `outdated.py` explains the check.
        """
        own = followed.hosted.log
        try:
            records = memoryview(data.body)[data.start : data.stop]
            outdated = may_lack_deletes(self._manager.logs, own, records)
        except CorruptRecord, OSError:
            return False  # the append will hit the same error
        own.integrity.unconfirmed = not outdated and own.end_offset < data.high_watermark
        if not (outdated and self._may_copy_anew(followed.hosted, MISSED_DELETES)):
            return False
        self._repair(followed, partial(self._truncate, followed, data.log_start_offset, full=True))
        return True

    async def _confirm_start(self, followed: Followed) -> None:
        """Compare a log start that comes only from a checkpoint with the leader's.

        If it is above the leader's, the log is copied again. This runs before the first Fetch,
        which could bring the replica into the ISR.
        """
        hosted = followed.hosted
        start = await self._list_offset(followed, EARLIEST)
        if self._current(followed):
            claimed, hosted.log.integrity.checkpointed_start = (
                hosted.log.integrity.checkpointed_start,
                0,
            )
            if start < claimed and self._may_copy_anew(hosted, WRONG_START % (claimed, start)):
                hosted.log.integrity.unconfirmed = False
                await self._truncate(followed, start, full=True)

    def _may_copy_anew(self, hosted: HostedPartition, reason: str) -> bool:
        """Whether this replica may be emptied and copied again. Logs `reason` in either case.

        It must be outside the ISR, and two other replicas must be in sync. One is enough if the
        partition has only one other, or if this log has no records.
        """
        replica, own = hosted.replica, hosted.log
        needed = min(2, len(replica.replicas) - 1) if own.end_offset > own.bases[0] else 1
        if replica.node_id in replica.isr or len(replica.isr) < needed:
            log.error(KEPT_OUTDATED, hosted.topic, hosted.index, reason, own.path)
            return False
        log.warning("%s-%d is copied anew: %s", hosted.topic, hosted.index, reason)
        return True

    def _refuses(self, followed: Followed, offset: int) -> bool:
        """Whether to refuse a truncation at `offset`, because it would remove committed records.

        An unclean election permits such a truncation. After a refusal the partition backs off.
        """
        hosted = followed.hosted
        own, committed = hosted.log, hosted.replica.high_watermark
        for hole in reversed(own.integrity.damage):
            # If the committed records end in a damaged range, truncating that range loses nothing,
            # so leave it out. The log may also not know the leader epoch of that range.
            if hole.end >= committed:
                committed = min(committed, hole.start)
        offset = max(offset, own.earliest_offset)
        known = self._node.image.topics.partition(hosted.topic, hosted.index)
        unclean = own.config.unclean_leader_election or (
            known is not None and known.unclean_epoch > own.epochs.epoch_for_offset(committed - 1)
        )
        followed.refuses = 0 if unclean else max(0, committed - offset)
        if followed.refuses:
            self._back_off(followed, REFUSAL % (offset, committed - 1, hosted.topic))
        return followed.refuses > 0

    def _repair(self, followed: Followed, work: Callable[[], Awaitable[None]]) -> None:
        """Pause a partition, run `work` in a task, and then resume the partition or back off.

        The truncations of different partitions run concurrently, so they can share their syncs.
        """

        async def run() -> None:
            try:
                await work()
            except _NoRemotePart as failure:
                self._back_off(followed, str(failure))
            except ClientError, KafkaError:
                own = followed.hosted.log
                ahead = own.latest_epoch > followed.epoch
                self._back_off(
                    followed, EPOCH_AHEAD % (own.latest_epoch, own.path) if ahead else None
                )
            else:
                if not followed.refuses:  # after a refusal, the partition is already backing off
                    self._resume(followed)

        followed.refuses = 0
        self._pause(followed)
        self._node.spawn(run())

    async def _truncate(
        self, followed: Followed, offset: int, *, full: bool = False, damaged: bool = False
    ) -> None:
        """Truncate the log. With `damaged`, the leader still has the records that are removed."""
        if not self._current(followed):
            return
        hosted, committed = followed.hosted, followed.hosted.log.high_watermark
        if max(offset, hosted.log.earliest_offset) < committed and not (full or damaged):
            text = "%s-%d loses the committed offsets from %d to %d: its leader does not have them"
            log.warning(text, hosted.topic, hosted.index, offset, committed - 1)
        await self._manager.truncate(hosted, offset, full=full)
        followed.log_start = hosted.log.earliest_offset

    async def _begin_with(self, followed: Followed, base_offset: int, data: Fetched) -> None:
        """Restart an empty log at the response's first batch, and append the response's records."""
        hosted = followed.hosted
        await self._truncate(followed, base_offset, full=True)
        if not self._current(followed):
            return
        try:
            self._session.append(followed, data)
        except NoSpace:
            return  # the next response has the same records, and pauses the partition
        except (CorruptRecord, Overlap) as error:
            raise KafkaError(ErrorCode.CORRUPT_MESSAGE, str(error)) from error
        hosted.replica.leader_high_watermark = data.high_watermark
        appends, safe = Appends(), asyncio.Event()
        appends.add(hosted)
        if appends.left:
            appends.when_safe(safe.set)
            await safe.wait()
        self._raise_log_starts([(followed, data.log_start_offset)])

    async def _find_range(self, followed: Followed) -> None:
        """Handle OFFSET_OUT_OF_RANGE: the leader's log ends before this one, or starts after it.

        If neither is so, the cause may be a damaged leader epoch in this log.
        """
        end = followed.hosted.log.end_offset
        leader_end = await self._list_offset(followed, LATEST)
        if leader_end < end:
            if not self._refuses(followed, leader_end):
                await self._truncate(followed, leader_end)
            return
        leader_start = await self._list_offset(followed, EARLIEST)
        if leader_start > end:
            await self._truncate(followed, leader_start, full=True)
        elif not await self._cut_flipped_epoch(followed):
            raise KafkaError(ErrorCode.OFFSET_OUT_OF_RANGE)  # in range again; back off and retry

    async def _cut_flipped_epoch(self, followed: Followed) -> bool:
        """Truncate at a batch with a damaged leader epoch. Returns False if there is none."""
        hosted = followed.hosted
        # The check reads segments, so it runs only after 0, 1, 2, 4, 8... failures.
        if followed.failures.bit_count() > 1:
            return False
        offset = await find_flipped_epoch(self._node, self._peers, hosted.log, followed.epoch)
        if offset is None or not self._current(followed):
            return False
        text = "%s-%d has a damaged leader epoch at offset %d, and is copied again from there"
        log.warning(text, hosted.topic, hosted.index, offset)
        await self._truncate(followed, offset, damaged=True)
        return True

    async def _skip_remote_part(self, followed: Followed) -> None:
        """Restart the log where the leader's local segments begin.

        The leader epochs and producer state for the earlier offsets are read from the object store.
        """
        hosted, read = followed.hosted, self._manager.read_remote_part
        if read is None:
            raise _NoRemotePart(NO_TIERS)
        local = await self._look_up(followed, EARLIEST_LOCAL)
        epoch = await self._epoch_before(followed, local.offset, local.leader_epoch)
        offsets = range(await self._list_offset(followed, EARLIEST), local.offset)
        if not offsets or local.offset <= hosted.log.end_offset:
            raise KafkaError(ErrorCode.OFFSET_OUT_OF_RANGE)  # the offsets have changed; retry
        try:
            remote = await read(hosted, offsets, epoch)
        except KafkaError as error:
            raise _NoRemotePart(f"the object store fails: {error.message}") from error
        if self._current(followed):
            await self._manager.truncate(hosted, local.offset, full=True, remote=remote)
            followed.log_start = hosted.log.earliest_offset

    async def _epoch_before(self, followed: Followed, offset: int, epoch: int) -> int:
        """Ask the leader for the epoch of the record at `offset - 1`. `offset` is in `epoch`."""
        hosted = followed.hosted
        wanted = OffsetForLeaderPartition(hosted.index, followed.epoch, epoch - 1)
        topics = [OffsetForLeaderTopic(hosted.topic, [wanted])]
        response = await self._peers.shared_peer(self.leader_id, "replica-offsets").request(
            OffsetForLeaderEpochRequest(self._node.node_id, topics), OffsetForLeaderEpochResponse
        )
        for topic in response.topics:
            for found in topic.partitions:
                if not found.error_code:
                    return found.leader_epoch if found.end_offset == offset else epoch
        raise KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE)

    async def _list_offset(self, followed: Followed, timestamp: int) -> int:
        return (await self._look_up(followed, timestamp)).offset

    async def _look_up(self, followed: Followed, timestamp: int) -> ListOffsetsPartitionResponse:
        hosted, node = followed.hosted, self._node
        wanted = ListOffsetsPartition(hosted.index, followed.epoch, timestamp)
        request = ListOffsetsRequest(node.node_id, 0, [ListOffsetsTopic(hosted.topic, [wanted])])
        # Use a separate connection: on the fetch connection this would wait behind a parked Fetch.
        peer = self._peers.shared_peer(self.leader_id, "replica-offsets")
        response = await peer.request(request, ListOffsetsResponse)
        for topic in response.topics:
            for found in topic.partitions:
                if not found.error_code and found.offset >= 0:
                    return found
        raise KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE)
