"""ShareFetch (key 78), versions 1-2; broker listeners. Share groups (KIP-932).

The request's acknowledgements are stored before any new record is acquired, so that a slow write
does not use up the time of the new locks. v2 adds the renewal of locks (KIP-1222) and a strict
record limit (KIP-1206).

A *worker* is a client that uses Barnabas's tagged fields for job queues (`wire/share_tags.py`). Its
responses also carry the group's delivery limit, and say why a partition holds records back.

The errors are those of ShareAcknowledge, and SHARE_SESSION_LIMIT_REACHED. A partition can also get
CORRUPT_MESSAGE, KAFKA_STORAGE_ERROR, or UNKNOWN_SERVER_ERROR if the group's state for it is not
initialized.
"""

import asyncio
from typing import TYPE_CHECKING, Final

from barnabas.server.handlers.common.share_delivery import (
    NO_LEADER,
    acknowledge,
    endpoints,
    identify,
    leader_hints,
    readable_topic,
)
from barnabas.server.requests.limits import FETCH_CROWDED_BYTES, FETCH_GROWTH, FETCH_LEAST_BYTES
from barnabas.server.share.leader import ShareLeader
from barnabas.server.share.sessions import CLOSE, OPEN, ShareSession
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.share_fetch_request import ShareFetchRequest
from barnabas.wire.messages.share_fetch_response import (
    AcquiredRecords,
    LeaderIdAndEpoch,
    NodeEndpoint,
    PartitionData,
    ShareFetchableTopicResponse,
    ShareFetchResponse,
)
from barnabas.wire.partitions import TopicIdPartition
from barnabas.wire.private_tags import encode_tag, find_tag
from barnabas.wire.share_tags import (
    HELD_BACK,
    LAST_ATTEMPTS,
    OFFSET_RANGE,
    QUEUE_FACTS,
    SUSPECT,
    WORKER,
    HeldBack,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

RECORD_LIMIT: Final = 1
"""The acquire mode in which `max_records` is strict."""


async def handle(
    broker: Broker, request: Request, message: ShareFetchRequest
) -> ShareFetchResponse:
    """Acknowledge records, then acquire new ones or wait for some."""
    try:
        session = _session(broker, request, message)
    except KafkaError as error:
        return ShareFetchResponse(error_code=error.code, error_message=error.message)
    sessions = broker.shares.sessions
    named = [(t.topic_id, p.partition_index) for t in message.topics for p in t.partitions]
    results = {name: PartitionData(name[1]) for name in named}
    for name, outcome in (await acknowledge(broker, request, session, message)).items():
        results[name].acknowledge_error_code, results[name].acknowledge_error_message = outcome
    size = 0
    if message.share_session_epoch == CLOSE:
        sessions.close(session, failed=False)
    elif message.max_records > 0 and message.max_bytes > 0:
        size = await _Fetch(broker, request, message, session, results).run()
        # A connection's limit on the response size depends on whether the client reads large
        # responses. Record this response's size for that limit.
        if size * FETCH_GROWTH > FETCH_LEAST_BYTES:
            request.connection.responses.large = max(request.connection.responses.large, size)
    errors = [(name, each.error_code) for name, each in results.items()]
    errors += [(name, each.acknowledge_error_code) for name, each in results.items()]
    hints = leader_hints(broker, errors)
    topics: dict[bytes, list[PartitionData]] = {}
    for name, result in results.items():
        result.current_leader = LeaderIdAndEpoch(*hints.get(name, NO_LEADER))
        topics.setdefault(name[0], []).append(result)
    settings = sessions.settings(session.group_id)
    response = ShareFetchResponse(
        throttle_time_ms=_charge(broker, request, size),
        acquisition_lock_timeout_ms=settings.lock_ms,
        responses=[ShareFetchableTopicResponse(*each) for each in topics.items()],
        node_endpoints=[NodeEndpoint(*each[:4]) for each in endpoints(broker, request, hints)],
    )
    if _is_worker(message):
        keeps_records = bool(settings.dead_letter_topic) and settings.copy_record
        keeps_records |= settings.for_workers().retries_for_ever
        facts = QUEUE_FACTS.pack(settings.delivery_limit, keeps_records)
        response.unknown_tags = encode_tag(WORKER, facts)
    return response


def _is_worker(message: ShareFetchRequest) -> bool:
    return find_tag(message.unknown_tags, WORKER) is not None


def _session(broker: Broker, request: Request, message: ShareFetchRequest) -> ShareSession:
    """Open or continue the session, and update its partitions. Raises `KafkaError`."""
    group_id, member_id = identify(broker, request, message)
    limits = (message.max_bytes, message.min_bytes, message.max_records, message.max_wait_ms)
    if message.is_renew_ack and any(limits):
        text = "A renewal must have MaxBytes, MinBytes, MaxRecords and MaxWaitMs 0."
        raise KafkaError(ErrorCode.INVALID_REQUEST, text)
    sessions, epoch = broker.shares.sessions, message.share_session_epoch
    if epoch != OPEN:
        session = sessions.resume(group_id, member_id, epoch)
    elif any(p.acknowledgement_batches for t in message.topics for p in t.partitions):
        raise KafkaError(ErrorCode.INVALID_REQUEST, "A new session has nothing to acknowledge.")
    else:
        session = sessions.open(group_id, member_id, request.connection)
    if epoch != CLOSE:
        for topic in message.topics:
            for part in topic.partitions:
                sessions.add(session, (topic.topic_id, part.partition_index))
        for forgotten in message.forgotten_topics_data:
            for index in forgotten.partitions:
                sessions.forget(session, (forgotten.topic_id, index))
    return session


def _charge(broker: Broker, request: Request, size: int) -> int:
    """Charge `size` bytes to the client's fetch quota, and return the throttle time.

    Acquired records are always sent, even if they exceed the quota. The client is throttled
    afterwards.
    """
    if not broker.quotas.active:
        return 0
    quota, now_ms = broker.quotas.clients.fetch, broker.clock.monotonic_ms()
    return quota.add(request.principal.name, request.client_id, size, now_ms)


class _Fetch:
    """Acquires records for one ShareFetch and adds them to `results`. It waits if there are none."""

    def __init__(
        self,
        broker: Broker,
        request: Request,
        message: ShareFetchRequest,
        session: ShareSession,
        results: dict[TopicIdPartition, PartitionData],
    ) -> None:
        self._broker = broker
        self._request = request
        self._message = message
        self._session = session
        self._results = results
        connection = request.connection
        if connection.responses.large:
            connection.responses.look()
        most = min(message.max_bytes, broker.fetch_max_bytes, connection.responses.capacity)
        self._max_bytes = broker.quotas.fetch_bytes(request, most) if broker.quotas.active else most
        self.min_bytes = min(message.min_bytes, self._max_bytes)
        self._late = message.max_wait_ms <= 0
        self._worker = _is_worker(message)
        self._failed = False
        self._size = 0
        self._woken = asyncio.Event()

    def wake(self) -> None:
        """Check the partitions again, because one of them may have records."""
        self._woken.set()

    def hurry(self) -> None:
        """Stop waiting, and respond with the records that are available."""
        self._late = True
        self._woken.set()

    abandon = hurry

    async def run(self) -> int:
        """Acquire records, waiting up to `max_wait_ms` for some. Returns their size in bytes."""
        request, wait_ms = self._request, max(0, self._message.max_wait_ms)
        request.connection.parked = self
        request.patience_ns = wait_ms * 1_000_000
        timer = self._broker.wait_for_peer(wait_ms, self.hurry)
        # A connection that has paused reading cannot notice a disconnect. If it has paused already,
        # this call ends the wait early.
        request.connection.update_reading()
        leaders: list[ShareLeader] = []
        try:
            while True:
                self._woken.clear()
                leaders = await self._leaders()
                progressed = self._has_enough(leaders) and await self._acquire(leaders)
                if self._size or self._failed or self._late or not leaders or self._is_gone():
                    if self._worker:
                        self._explain(leaders)
                    return self._size
                # The read only skipped transaction markers or aborted records, so read again.
                if progressed:
                    await self._broker.clock.sleep(0)
                elif not any(each.error for each in leaders):
                    await self._wait(leaders)
        finally:
            timer.cancel()
            request.connection.parked = None
            for leader in leaders:
                leader.wake(also_patient=False)

    def _explain(self, leaders: list[ShareLeader]) -> None:
        """For each partition that holds records back from this worker, add the reason as a tag."""
        has_waited = not self._size and self._message.max_wait_ms > 0
        for leader in leaders:
            name = (leader.key.topic_id, leader.key.partition)
            result = self._results.get(name) or PartitionData(name[1])
            reason = None if result.acquired_records else leader.held_back()
            # Reasons other than delays and dead letters are reported only if the fetch waited and
            # got nothing. It is normal for one partition to be at its lock limit while the worker
            # gets enough records from others.
            if (
                reason is HeldBack.DELAYS
                or reason is HeldBack.DEAD_LETTERS
                or (has_waited and reason is not None)
            ):
                result.unknown_tags = encode_tag(HELD_BACK, bytes([reason]))
                self._results[name] = result

    async def _wait(self, leaders: list[ShareLeader]) -> None:
        for leader in leaders:
            leader.waiters[self] = None
        try:
            await self._woken.wait()
        finally:
            for leader in leaders:
                leader.waiters.pop(self, None)

    def _is_gone(self) -> bool:
        """Whether the client has closed its session or its connection.

        Acquiring records for such a client would waste one of their delivery attempts.
        """
        connection = self._request.connection
        return self._session.closed or connection.closed or connection.ended

    async def _leaders(self) -> list[ShareLeader]:
        """Return the `ShareLeader` of each partition in the session, or record its error.

        The list is rotated for each call, so that every partition is sometimes served first.
        """
        found = []
        session = self._session
        async for name in self._broker.slices.each(list(session.partitions)):
            try:
                topic = readable_topic(self._broker, self._request, name)
                leader = session.partitions.get(name) or await self._bind(topic, name)
                if leader is not None and leader.error:
                    session.partitions[name] = None
                    raise KafkaError(leader.error)
            except KafkaError as error:
                self._fail(name, error)
            else:
                if leader is not None:
                    leader.has_workers |= self._worker
                    found.append(leader)
        session.turn += 1
        first = session.turn % max(1, len(found))
        return found[first:] + found[:first]

    async def _bind(self, topic: str, name: TopicIdPartition) -> ShareLeader | None:
        hosted = await self._broker.partitions.open(topic, name[1])
        if isinstance(hosted, ErrorCode):
            raise KafkaError(hosted)
        if hosted.error() or hosted.topic_id != name[0]:
            raise KafkaError(hosted.error() or ErrorCode.UNKNOWN_TOPIC_ID)
        session = self._session
        if name not in session.partitions:  # the session changed during the wait
            return None
        return session.partitions[name] or self._broker.shares.sessions.bind(session, hosted)

    def _fail(self, name: TopicIdPartition, error: KafkaError) -> None:
        result = self._results.setdefault(name, PartitionData(name[1]))
        result.error_code, result.error_message = error.code, error.message
        self._failed = True

    def _has_enough(self, leaders: list[ShareLeader]) -> bool:
        if self.min_bytes <= 1 or self._late or self._failed:
            return True
        sizes = (leader.waiting_bytes() for leader in leaders)
        return sum(self.min_bytes if size is None else size for size in sizes) >= self.min_bytes

    async def _acquire(self, leaders: list[ShareLeader]) -> bool:
        """Read and acquire records from each partition in turn, up to the request's limits.

        Returns whether any batch was read. Its records were then either acquired, or archived
        because they cannot be delivered.
        """
        memory, strict = (
            self._request.connection.memory,
            self._message.share_acquire_mode == RECORD_LIMIT,
        )
        left, progressed = self._message.max_records, False
        worker_id = self._session.member_id if self._worker else None
        for leader in leaders:
            name = (leader.key.topic_id, leader.key.partition)
            most = FETCH_CROWDED_BYTES if memory.answers_full else memory.fetch_bytes()
            capacity = min(most, self._max_bytes) - self._size
            if left <= 0 or (capacity <= 0 and self._size):
                break
            try:
                first = not self._size and not memory.answers_full
                read = await leader.read(left, capacity, worker_id, at_least_one=first)
            except KafkaError as error:
                self._fail(name, error)
                continue
            if read is None or self._is_gone() or not memory.may_send(len(read.found.data)):
                continue
            progressed = True
            acquired, records, alone, last_attempts = leader.acquire(
                self._session.member_id, read, left, strict=strict, worker=self._worker
            )
            if acquired:
                result = self._results.setdefault(name, PartitionData(name[1]))
                result.records = records
                result.acquired_records = [AcquiredRecords(*each) for each in acquired]
                left -= sum(each.last - each.first + 1 for each in acquired)
                self._size += len(records)
                leader.hosted.counters.fetches += 1
                leader.hosted.counters.bytes_out += len(records)
                if last_attempts:
                    ranges = (OFFSET_RANGE.pack(each.first, each.last) for each in last_attempts)
                    result.unknown_tags = encode_tag(LAST_ATTEMPTS, b"".join(ranges))
                if alone:
                    result.acquired_records[0].unknown_tags = encode_tag(SUSPECT)
                    break
        return progressed
