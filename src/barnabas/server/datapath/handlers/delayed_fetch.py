"""`DelayedFetch`: one Fetch, which returns the available records or waits until there are enough.

Consumers read up to the high watermark or the last stable offset. Followers read everything that
has been written, and their fetch offsets move the high watermark.

A fetch always works on a `FetchSession`. A request without a session gets one that has no id, so
that there is only one way to read and one way to wait.

`look` makes one pass over the session's dirty partitions, which are those that may have changed. It
reads recent records from the log's tail in memory (`datapath/log/tail.py`). The result of a pass, a
`FetchPass`, decides what happens next:

* Some logs are not open yet (`closed`): a task opens them.
* Some records are not in the page cache (`cold`): a task waits for the disk, makes another pass, and
  reads them on the executor. `reading` is set while either task runs, and changes to partitions then start no new pass.
* There are enough records, or an error to report (`enough`): `finish` builds the response.
* Otherwise the fetch is parked, which means that it waits. A change to a partition can start
  another pass, and the end of `max_wait_ms` starts the last one.
"""

from functools import partial
from typing import TYPE_CHECKING, Final, final

from barnabas.ports import Timer
from barnabas.security.operations import Operation
from barnabas.server.datapath.handlers.fetch_codec import encode
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.replicas.fetch_response import (
    NOT_READ,
    BrokerEndpoint,
    FetchPass,
    FetchResult,
    about_size,
)
from barnabas.server.datapath.replicas.fetch_sessions import (
    NO_SESSION,
    FetchPartition,
    FetchSession,
)
from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.server.handlers.common.stored_reads import (
    open_partitions,
    read_cold,
    read_stored,
    storage_error,
)
from barnabas.server.log.read import bytes_between
from barnabas.server.replicas.partition_table import Found
from barnabas.server.replicas.selector import closest_replica
from barnabas.server.requests.limits import FETCH_CROWDED_BYTES
from barnabas.wire import uuids
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.fetch_response import FetchResponse, PartitionData

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Payload, Request
    from barnabas.server.datapath.replicas.follower_fetch import FollowerFetch

READ_UNCOMMITTED: Final = 0
READ_COMMITTED: Final = 1
FOLLOWERS_SERVE_FROM: Final[int] = PartitionData.first_version("preferred_read_replica")
LEADERS_FROM: Final[int] = FetchResponse.first_version("node_endpoints")
_NONE: Final = ErrorCode.NONE


@final
class DelayedFetch:
    """Reads the partitions of one Fetch, and waits for records if there are too few."""

    __slots__ = (
        "_crowded",
        "_debugging",
        "_follower",
        "_idle",
        "_min_bytes",
        "_parked_sessionless",
        "_rack",
        "_rights",
        "_scheduled",
        "_timer",
        "broker",
        "committed_only",
        "finished",
        "full",
        "reading",
        "request",
        "response_bytes",
        "session",
        "session_id",
        "version",
    )

    def __init__(
        self,
        broker: Broker,
        request: Request,
        session: FetchSession,
        *,
        session_id: int,
        full: bool,
        max_bytes: int,
        min_bytes: int,
        isolation_level: int,
        follower: FollowerFetch | None,
        rack: str,
        debugging: bool = False,
    ) -> None:
        self._debugging = debugging
        self.broker = broker
        self.request = request
        self.session = session
        self.session_id = session_id
        self.full = full
        self.version = request.api_version
        self.committed_only = isolation_level == READ_COMMITTED and follower is None
        capacity = request.connection.responses.capacity
        self.response_bytes: int = min(
            max_bytes, broker.fetch_max_bytes, request.connection.memory.fetch_bytes(), capacity
        )
        if broker.quotas.active and follower is None:
            self.response_bytes = broker.quotas.fetch_bytes(request, self.response_bytes)
        self._min_bytes = min(min_bytes, self.response_bytes)
        self._follower = follower
        #: The consumer's rack, if the consumer should be redirected to the closest replica.
        self._rack = rack if follower is None and not debugging else ""
        #: The results for partitions without records. A later pass overrides a result if its
        #: partition changes before the response is built.
        self._idle: dict[FetchPartition, FetchResult] = {}
        #: Valid for one pass: which topics the client may read, and whether the node's memory for
        #: responses is used up.
        self._rights: dict[str, bool] = {}
        self._crowded = False
        self._timer: Timer | None = None
        self._scheduled = False
        self.reading = False
        self.finished = False
        #: Whether this fetch counts against the limit on parked fetches without a session.
        self._parked_sessionless = False

    # -- life cycle ------------------------------------------------------------------------------

    def start(self, max_wait_ms: int) -> Payload | None:
        """Make the first pass. Returns the response, or None if the fetch has to wait."""
        if self._follower is not None:
            max_wait_ms = self.broker.replication.max_wait_ms(self._follower.id, max_wait_ms)
        look = self.look()
        if look.remote and not look.taken:
            max_wait_ms = max(max_wait_ms, self.broker.config.get_int("remote.fetch.max.wait.ms"))
        if not (look.cold or look.closed) and (
            look.enough or max_wait_ms <= 0 or not self.session.partitions
        ):
            return self.finish(look)
        self.request.connection.parked = self
        if look.closed:
            self.reading = True
            self.broker.spawn(open_partitions(self, look.closed, max_wait_ms), self.request)
        elif look.cold:
            self._go_cold(look)
        elif not self._may_park():
            return self.finish(look)
        else:
            self.request.patience_ns = max_wait_ms * 1_000_000
            meter = self.request.connection.responses.meter
            over = self._time_over if meter is None else partial(meter.run, self._time_over)
            self._timer = self.broker.wait_for_peer(max_wait_ms, over)
            self.session.waiter = self._wake
            self.session.hurry = self._hurry_soon
        return None

    def _may_park(self) -> bool:
        """Whether the fetch may wait for records.

        A fetch without a session keeps its partitions in memory while it waits, so the node limits
        the total number of such partitions.
        """
        if self._parked_sessionless or self.session_id != NO_SESSION:
            return True
        self._parked_sessionless = self.broker.sessions.park(self.session)
        return self._parked_sessionless

    def _wake(self) -> None:
        """Schedule another pass because a partition changed. Several changes share one pass."""
        if not self._scheduled:
            self._scheduled = True
            meter = self.request.connection.responses.meter
            self.broker.call_soon(
                self._attempt if meter is None else partial(meter.run, self._attempt)
            )

    def _attempt(self) -> None:
        self._scheduled = False
        if self.finished or self.reading:
            return
        # A follower always gets a pass, because only a pass records its fetch offsets.
        if self._min_bytes <= 1 or self._follower is not None or self._enough_waiting():
            self._answer(self.look(), late=False)

    def _time_over(self) -> None:
        if not self.finished and not self.reading:
            self._answer(self.look(), late=True)

    def _answer(self, look: FetchPass, *, late: bool) -> None:
        if look.closed:
            self.reading = True
            self.broker.spawn(open_partitions(self, look.closed, 0), self.request)
        elif look.cold:
            self._go_cold(look)
        elif look.enough or late:
            self.request.respond(self.finish(look))

    def _go_cold(self, look: FetchPass) -> None:
        self.reading = True
        self.request.connection.responses.expect_disk_read()
        # A fetch holds no records while it waits for its turn, so this pass is dropped.
        hosted = look.results[next(iter(look.cold))].partition.hosted
        assert hosted is not None
        self.broker.spawn(read_cold(self, hosted.log.volume), self.request)

    def finish(self, look: FetchPass) -> Payload:
        """Stop waiting, and build the response from the results of the last pass."""
        self.cancel()
        session, connection = self.session, self.request.connection
        included = looked_at = look.results
        if self._idle or (self.full and len(looked_at) < len(session.partitions)):
            found = self._idle.copy()
            for result in looked_at:
                found[result.partition] = result
            included = looked_at = list(found.values())
            if self.full:
                included = _in_order(session, found)
        if self.broker.quotas.active and (throttled := self.charge(included)) is not None:
            return throttled
        news = self._settle(looked_at)
        if not self.full:
            included = news
        elif self.session_id == NO_SESSION:
            for partition, result in self._idle.items():
                partition.idle = result
            if connection.closed or connection.last_fetch is not None:
                session.close()
            else:
                connection.last_fetch = self.broker.sessions.keep(session)
        endpoints: list[BrokerEndpoint] = []
        if leaders := [result.leader[0] for result in news if result.leader is not None]:
            endpoints = [
                BrokerEndpoint(n.id, n.host, n.port, n.rack)
                for n in self.broker.nodes(self.request.connection)
                if n.id in leaders
            ]
        return encode(
            self.version,
            self.request.correlation_id,
            self.session_id,
            _NONE,
            included,
            endpoints,
        )

    def charge(self, results: list[FetchResult]) -> Payload | None:
        """Charge the results to the client's quota. Returns an empty response if it is throttled.

        No result then counts as sent, so the next fetch returns the same data. If this was a full
        fetch, its session is closed and the client's next request starts a new one.
        """
        throttle_ms = 0
        if self._follower is None:
            throttle_ms = self.broker.quotas.fetched(self.request, about_size(results))
        if not throttle_ms:
            return None
        if self.full:
            self.broker.sessions.remove(self.session_id)
            self.session.close()
            self.session_id = NO_SESSION
        for partition in self._idle:
            if partition.listed:
                self.session.dirty[partition] = None
        return encode(
            self.version,
            self.request.correlation_id,
            self.session_id,
            _NONE,
            [],
            throttle_ms=throttle_ms,
        )

    def cancel(self) -> None:
        """Stop waiting, because the fetch is being answered or the client has disconnected."""
        self.finished = True
        if self.session.waiter == self._wake:  # otherwise a newer fetch waits on this session
            self.session.waiter = self.session.hurry = None
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self.request.connection.parked = None
        if self._parked_sessionless:
            self._parked_sessionless = False
            self.broker.sessions.unpark(self.session)

    def hurry(self) -> None:
        """Respond now with the available records."""
        self._time_over()

    def _hurry_soon(self) -> None:
        self.session.hurry = None
        self.broker.call_soon(self._time_over)

    def abandon(self) -> None:
        """Give up the fetch, because the client has disconnected."""
        self.cancel()
        if self.session_id == 0:
            self.session.close()

    # -- reading ---------------------------------------------------------------------------------

    def _enough_waiting(self) -> bool:
        """Whether `min_bytes` are available. Also true if only a pass can find that out.

        As in Kafka, all available bytes count, up to each partition's limit. The response can still
        be smaller, because a read stops at the end of a segment, and a batch may not fit into the
        rest of the response.
        """
        total = 0
        for partition in self.session.dirty:
            hosted = partition.hosted
            if hosted is None or hosted.gone is not _NONE:
                return True
            if 0 <= partition.leader_epoch != hosted.replica.leader_epoch:
                return True
            if self._check_reader(hosted, partition) is not _NONE:
                return True
            upper = self._upper(hosted)
            if partition.offset > hosted.log.written_offset:
                return True
            if partition.offset > upper:
                continue
            try:
                waiting = _bytes_waiting(hosted.log, partition.offset, upper)
            except KafkaError, OSError:
                return True
            if waiting is None:
                return True
            total += min(waiting, partition.max_bytes)
            if total >= self._min_bytes:
                return True
        return False

    def _upper(self, hosted: HostedPartition) -> int:
        """The offset up to which this fetch may read the partition."""
        if self._follower is not None:
            return hosted.log.written_offset
        if self.committed_only:
            return hosted.last_stable_offset
        return hosted.replica.high_watermark

    def look(self) -> FetchPass:
        """Make one pass over the session's dirty partitions, and read their records.

        A partition without records leaves the dirty set, so it is skipped until it changes.
        """
        session, follower = self.session, self._follower
        look = FetchPass()
        session.looks += 1
        if follower is not None:
            follower.begin()
        self._rights.clear()
        follows = follower is None and not (self.full or self._rack)
        self._crowded = self.request.connection.memory.answers_full
        for partition in list(session.dirty):
            hosted = partition.hosted
            if hosted is None or hosted.gone is not _NONE or not self._rights.get(hosted.topic):
                found = self._find(partition)
                if found is None:
                    look.closed.append(partition)
                    continue
                if not isinstance(found, HostedPartition):
                    look.results.append(self._not_here(partition, found))
                    look.enough = True
                    continue
                hosted = found
            if follows and _is_up_to_date(hosted, partition):
                del session.dirty[partition]
                continue
            result = self._examine(hosted, partition)
            if result.error is _NONE and result.diverging is None:
                upper = result.last_stable_offset if self.committed_only else result.high_watermark
                if follower is not None:
                    upper = hosted.log.written_offset
                    result.late_records = hosted.log.late.text or None
                result.unread = partition.offset < upper
                if (follower is not None or self._rack) and self._holds_back(look, hosted, result):
                    pass
                elif result.unread:
                    result = self._read(look, hosted, result, upper)
                else:
                    if (
                        self.full
                        or result.high_watermark != partition.high_watermark
                        or result.log_start_offset != partition.log_start_offset
                    ):
                        self._idle[partition] = result
                    del session.dirty[partition]
                    continue
            look.results.append(result)
            if result.error is not _NONE or result.diverging is not None:
                look.enough = True
        if look.taken >= self._min_bytes and (look.taken or not look.remote):
            look.enough = True
        elif look.taken and not look.enough:
            look.enough = self._enough_waiting()
        return look

    def _not_here(self, partition: FetchPartition, error: ErrorCode) -> FetchResult:
        """The result for a partition that cannot be read on this node.

        As in Kafka, the list of aborted transactions is empty for some errors and null for the
        others.
        """
        aborted = () if error in NOT_READ else None
        return FetchResult(
            partition, error, aborted=aborted, leader=self._known_leader(partition, error)
        )

    def _known_leader(self, partition: FetchPartition, error: ErrorCode) -> tuple[int, int] | None:
        """The leader's id and epoch, as a hint for a partition that is not on this node (KIP-951)."""
        if error is not ErrorCode.NOT_LEADER_OR_FOLLOWER or self.version < LEADERS_FROM:
            return None
        known = self.broker.image.topics.partition(partition.topic or "", partition.index)
        return None if known is None else (known.leader, known.leader_epoch)

    def _examine(self, hosted: HostedPartition, partition: FetchPartition) -> FetchResult:
        """Check a partition's epochs, leadership and offset range, without reading records."""
        replica, log = hosted.replica, hosted.log
        error = _NONE
        if 0 <= partition.leader_epoch != replica.leader_epoch:
            error = replica.check_epoch(partition.leader_epoch)
        elif replica.leader_id != replica.node_id or self._follower is not None:
            error = self._check_reader(hosted, partition)
        if error is not _NONE:
            hint = error in (ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.NOT_LEADER_OR_FOLLOWER)
            send_hint = hint and self.version >= LEADERS_FROM
            leader = (replica.leader_id, replica.leader_epoch) if send_hint else None
            return FetchResult(partition, error, leader=leader)
        diverging = None
        if partition.last_fetched_epoch >= 0 and (
            partition.last_fetched_epoch != log.epochs.latest or partition.offset > log.end_offset
        ):
            epoch, end = log.epochs.end_offset_for(partition.last_fetched_epoch, log.end_offset)
            if epoch < 0:
                return FetchResult(partition, ErrorCode.OFFSET_OUT_OF_RANGE)
            if epoch < partition.last_fetched_epoch or end < partition.offset:
                diverging = (epoch, end)
                if self._follower is not None:
                    self._follower.diverges(hosted, partition, end)
        start = log.earliest_offset
        if partition.offset < start or (diverging is None and partition.offset > log.end_offset):
            return FetchResult(partition, ErrorCode.OFFSET_OUT_OF_RANGE)
        if self._follower is not None and diverging is None:
            if partition.offset < log.log_start_offset:
                return FetchResult(partition, ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE)
            self._follower.record(hosted, partition)
        return FetchResult(
            partition,
            _NONE,
            replica.high_watermark,
            hosted.last_stable_offset,
            start,
            b"",
            () if self.committed_only else None,
            diverging,
        )

    def _holds_back(self, look: FetchPass, hosted: HostedPartition, result: FetchResult) -> bool:
        """Whether to withhold a partition's records from a throttled follower or a redirected
        consumer.

        Also sets `look.enough` if the response should not wait: for a redirect, or because the
        follower has to learn a new log start or high watermark.
        """
        follower, wanted = self._follower, result.partition
        if follower is not None:
            if result.log_start_offset > wanted.log_start_offset >= 0 or (
                hosted.followers_serve and result.high_watermark != wanted.high_watermark
            ):
                look.enough = True
            return hosted.leader_throttled and follower.throttled(hosted)
        if hosted.replica.followers:
            cluster = self.broker.image.cluster
            closest = closest_replica(cluster, hosted.replica, self._rack, wanted.offset)
            if closest >= 0:
                result.preferred_replica = closest
                look.enough = True
        return result.preferred_replica >= 0

    def _read(
        self, look: FetchPass, hosted: HostedPartition, result: FetchResult, upper: int
    ) -> FetchResult:
        """Add the records below `upper` to the result. Reads that would block go into `look.cold`."""
        partition, log = result.partition, hosted.log
        most, budget = partition.max_bytes, self.response_bytes - look.taken
        first = not look.taken and not look.cold
        if most < 0 or self.response_bytes < 0:
            return FetchResult(partition, ErrorCode.UNKNOWN_SERVER_ERROR)
        if self._follower is not None:
            budget = self._follower.share(hosted, self.response_bytes) - look.taken
        if self._crowded:
            budget -= max(0, self.response_bytes - FETCH_CROWDED_BYTES)
            first = False
        if budget <= 0 and not first:
            return result
        if budget < most:
            most = max(0, budget)
        if _in_tail(log, partition.offset):
            batches, size = log.tail.read(partition.offset, upper, most, first)
            # A first batch may exceed the limits. It then has to wait for memory, as one from a file.
            if size <= most or self.request.connection.memory.may_send(size):
                result.records, result.size = batches, size
                look.taken += size
            return result
        return read_stored(self, look, hosted, result, upper, most, first)

    def _find(self, partition: FetchPartition) -> Found:
        """Return the partition's local replica, an error code, or None if its log is not open yet."""
        broker = self.broker
        hosted = partition.hosted
        if hosted is None or hosted.gone:
            name = partition.topic
            if partition.topic_id != uuids.ZERO:
                topic = broker.image.topics.by_id.get(partition.topic_id)
                if topic is None:
                    partition.bind(None)
                    return ErrorCode.UNKNOWN_TOPIC_ID
                name = partition.topic = topic.name
            elif name is None:
                return ErrorCode.UNKNOWN_TOPIC_ID
            if not self._may_read(name or ""):
                # Check this first, so that an unauthorised client cannot learn whether the topic
                # exists.
                partition.bind(None)
                return ErrorCode.TOPIC_AUTHORIZATION_FAILED
            found = broker.partitions.get(name or "", partition.index)
            if found is None:
                return None
            if isinstance(found, ErrorCode):
                partition.bind(None)
                return (
                    storage_error(self.version) if found is ErrorCode.KAFKA_STORAGE_ERROR else found
                )
            partition.bind(found)
            return found
        if not self._may_read(hosted.topic):
            return ErrorCode.TOPIC_AUTHORIZATION_FAILED
        return hosted

    def _may_read(self, topic: str) -> bool:
        """Whether the client may read a topic. A follower has already passed the ClusterAction
        check.
        """
        may = self._rights.get(topic)
        if may is None:
            allowed, request = self.broker.allowed, self.request
            may = self._rights[topic] = (
                self._follower is not None
                or not allowed.enabled
                or (self._debugging and allowed.cluster(request, Operation.CLUSTER_ACTION))
                or allowed.topic(request, Operation.READ, topic)
            )
        return may

    def _check_reader(self, hosted: HostedPartition, partition: FetchPartition) -> ErrorCode:
        """Check that this replica may serve the client, and return the error if it may not.

        Followers must read from the leader. From Fetch v11 on, consumers may also read from an
        in-sync follower.
        """
        replica, follower = hosted.replica, self._follower
        if self._debugging and hosted.log.access.serves:
            return _NONE
        if not replica.is_leader and (
            self.version < FOLLOWERS_SERVE_FROM
            or follower is not None
            or replica.node_id not in replica.isr
            or replica.leader_id < 0
            or not hosted.log.access.serves
        ):
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        if follower is None:
            return _NONE
        if follower.id not in replica.followers and partition.leader_epoch >= 0:
            return ErrorCode.UNKNOWN_LEADER_EPOCH
        if follower.id not in replica.followers or follower.stale:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        return _NONE

    def _settle(self, results: list[FetchResult]) -> list[FetchResult]:
        """Record the results as sent, and return those that belong in an incremental response."""
        session, follower = self.session, self._follower
        included: list[FetchResult] = []
        for result in results:
            partition, nbytes = result.partition, result.size
            hosted = partition.hosted
            if hosted is not None and follower is None:
                counters = hosted.counters
                counters.fetches += 1
                counters.bytes_out += nbytes
                if result.error is not _NONE:
                    counters.failed_fetches += 1
            elif hosted is not None and follower is not None and nbytes:
                follower.sent(hosted, partition.offset, nbytes)
            ignored = result.error is not _NONE or result.diverging is not None
            news = nbytes > 0 or ignored
            if (
                news
                or result.preferred_replica >= 0
                or result.high_watermark != partition.high_watermark
                or result.log_start_offset != partition.log_start_offset
            ):
                included.append(result)
            partition.high_watermark = -1 if ignored else result.high_watermark
            partition.log_start_offset = result.log_start_offset
            if self.session_id:
                session.served(partition, has_data=news, unread=result.unread)
        return included


def _in_tail(log: Log, offset: int) -> bool:
    return log.tail.start_offset <= offset < log.written_offset and log.access.serves


def _bytes_waiting(log: Log, offset: int, upper: int) -> int | None:
    """The size of the batches from `offset` up to `upper`, or None if they span segments.

    An offset in the log's tail is handled here, to save the call to the uncompiled `bytes_between`.
    """
    if log.log_start_offset <= offset <= log.written_offset and log.access.serves:
        if offset == upper:
            return 0
        if offset >= log.tail.start_offset:
            return log.tail.position(upper) - log.tail.position(offset)
    return bytes_between(log, offset, upper)


def _in_order(session: FetchSession, found: dict[FetchPartition, FetchResult]) -> list[FetchResult]:
    """The results for a full response, in the session's order.

    A partition that is not in `found` is unchanged, and repeats its result from the last response.
    """
    results: list[FetchResult] = []
    for partition in session.partitions.values():
        result = found.get(partition) or partition.idle
        if result is not None:
            results.append(result)
    return results


def _is_up_to_date(hosted: HostedPartition, partition: FetchPartition) -> bool:
    """Whether a consumer is at the leader's high watermark, and needs no new offsets or epoch."""
    replica = hosted.replica
    return (
        partition.offset == replica.high_watermark == partition.high_watermark
        and (partition.leader_epoch == replica.leader_epoch or partition.leader_epoch == -1)
        and partition.last_fetched_epoch < 0
        and replica.leader_id == replica.node_id
        and partition.log_start_offset == hosted.log.earliest_offset
    )
