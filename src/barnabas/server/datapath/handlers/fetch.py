"""Begins a Fetch: finds or creates its session, and applies the request's changes to it."""

from typing import TYPE_CHECKING, Final

from barnabas.security.operations import Operation
from barnabas.server.datapath.handlers.delayed_fetch import (
    READ_COMMITTED,
    READ_UNCOMMITTED,
    DelayedFetch,
)
from barnabas.server.datapath.handlers.fetch_codec import encode
from barnabas.server.datapath.handlers.fetch_request import WantedFetch, WantedPartition
from barnabas.server.datapath.network.request import Payload, Request
from barnabas.server.datapath.replicas.fetch_response import IDS_FROM, SESSIONS_FROM, FetchResult
from barnabas.server.datapath.replicas.fetch_sessions import (
    DEBUG_CONSUMER,
    FINAL_EPOCH,
    INITIAL_EPOCH,
    NO_SESSION,
    SESSION_IDS,
    FetchPartition,
    FetchSession,
    FetchSessionCache,
    PartitionKey,
)
from barnabas.server.datapath.replicas.follower_fetch import FollowerFetch
from barnabas.wire.errors import ErrorCode

if TYPE_CHECKING:
    from barnabas.server.broker import Broker

NO_LEADER_EPOCH: Final = -1
_CLUSTER_ACTION: Final = Operation.CLUSTER_ACTION


def serve_fetch(broker: Broker, request: Request, wanted: WantedFetch) -> Payload | None:
    """Start a Fetch. Returns the response, or None if the fetch waits for records or the disk."""
    connection, replica_id = request.connection, wanted.replica_id
    if connection.responses.large:
        connection.responses.look()
    known_isolation = READ_UNCOMMITTED <= wanted.isolation_level <= READ_COMMITTED
    reads = wanted.lists_topics or wanted.session_epoch > INITIAL_EPOCH
    if (reads and not known_isolation) or not -SESSION_IDS // 8 < wanted.session_id < SESSION_IDS:
        return _refuse(request, wanted, ErrorCode.UNKNOWN_SERVER_ERROR)
    follower: FollowerFetch | None = None
    if replica_id >= 0:
        if not broker.allowed.cluster(request, _CLUSTER_ACTION):
            return _refuse_follower(request, wanted)
        connection.promote()
        replication = broker.replication
        epoch = wanted.replica_epoch
        follower = FollowerFetch(broker.context, replication, connection, replica_id, epoch)
        for each in wanted.partitions:
            follower.ahead |= each.safe_offset >= 0
        replication.handover.fetched(replica_id, wanted.max_wait_ms, connection.responses)
    rack = wanted.rack if wanted.rack and broker.replication.selects_replicas else ""
    found = _session(broker, request, wanted, replica_id == -1 and not rack)
    if not isinstance(found, FetchSession):
        throttle_ms = broker.quotas.fetched(request, 0) if broker.quotas.active else 0
        version = request.api_version
        return encode(version, request.correlation_id, NO_SESSION, found, [], (), throttle_ms)
    fetch = DelayedFetch(
        broker,
        request,
        found,
        session_id=found.id,
        full=found.id == NO_SESSION or wanted.session_epoch == INITIAL_EPOCH,
        max_bytes=wanted.max_bytes,
        min_bytes=wanted.min_bytes,
        isolation_level=wanted.isolation_level,
        follower=follower,
        rack=rack,
        debugging=replica_id == DEBUG_CONSUMER,
    )
    return fetch.start(wanted.max_wait_ms)


def _session(
    broker: Broker, request: Request, wanted: WantedFetch, plain: bool
) -> FetchSession | ErrorCode:
    """Return the request's session with its changes applied, or a session error.

    If the client gets no session from the cache, the result is a session without an id. Such a
    session is kept for the connection's next Fetch only if `plain` is true, which means that the
    client is a consumer and no closest replica has to be chosen for it.
    """
    sessions: FetchSessionCache = broker.sessions
    version, epoch, replica_id = (
        request.api_version,
        wanted.session_epoch,
        max(wanted.replica_id, -1),
    )
    uses_ids = version >= IDS_FROM
    now_ms = request.began_ns // 1_000_000
    if epoch != FINAL_EPOCH and epoch != INITIAL_EPOCH:
        used = sessions.use(wanted.session_id, epoch, uses_ids, now_ms, replica_id)
        if not isinstance(used, FetchSession):
            return used
        for key in wanted.forgotten:
            used.forget(key)
        before = len(used.partitions)
        _put(used, wanted.partitions)
        grown = len(used.partitions) > before
        if grown and not sessions.make_room(0, now_ms, follower=replica_id >= 0):
            sessions.remove(used.id)
            return ErrorCode.FETCH_SESSION_ID_NOT_FOUND  # the client starts a new session
        if used.partitions:
            return used
        sessions.remove(used.id)
        return FetchSession(NO_SESSION, uses_ids, now_ms, replica_id)
    if wanted.session_id != NO_SESSION:
        sessions.release(wanted.session_id, replica_id)
    session: FetchSession | None = None
    if version >= SESSIONS_FROM and epoch == INITIAL_EPOCH:
        session = sessions.create(len(wanted.partitions), uses_ids, now_ms, replica_id)
    if session is None:
        terms = (version, wanted.isolation_level) if plain else None
        kept, request.connection.last_fetch = request.connection.last_fetch, None
        again: FetchSession | None = None if kept is None else kept(terms)
        if again is not None:
            _put_again(broker, request, again, wanted.partitions)
            return again
        session = FetchSession(NO_SESSION, uses_ids, now_ms, replica_id)
        session.terms = terms
    _put(session, wanted.partitions)
    return session


def _put_again(
    broker: Broker, request: Request, session: FetchSession, listed: list[WantedPartition]
) -> None:
    """Reuse the session that was kept from the connection's last Fetch for a new request.

    Afterwards the session has exactly the request's partitions, in the request's order. A partition
    keeps its last result unless it has changed, or the request has other parameters for it.
    """
    known = session.partitions
    changed, session.dirty = session.dirty, {}
    if broker.allowed.enabled:
        for name in {each.topic: None for each in known.values() if each not in changed}:
            if not broker.allowed.topic(request, Operation.READ, name or ""):
                changed = dict.fromkeys(known.values())
    ordered: dict[PartitionKey, FetchPartition] = {}
    for wanted in listed:
        partition = session.add(wanted.topic, wanted.index)
        ordered[partition.key] = partition
        if (
            partition.idle is None
            or partition in changed
            or partition.offset != wanted.offset
            or partition.max_bytes != wanted.max_bytes
            or partition.leader_epoch != wanted.leader_epoch
            or partition.last_fetched_epoch != wanted.last_fetched_epoch
        ):
            partition.idle = None
            _update(partition, wanted)
    if len(ordered) < len(listed):
        # A partition that is listed twice may have become dirty only at its second place. It is
        # served at its first, as in a new session.
        session.dirty = {each: None for each in ordered.values() if each in session.dirty}
    if len(ordered) < len(known):
        for key in [key for key in known if key not in ordered]:
            session.forget(key)
    session.partitions = ordered


def _put(session: FetchSession, listed: list[WantedPartition]) -> None:
    """Add and update the partitions that the request lists."""
    for wanted in listed:
        _update(session.add(wanted.topic, wanted.index), wanted)


def _update(partition: FetchPartition, wanted: WantedPartition) -> None:
    partition.offset = wanted.offset
    partition.max_bytes = wanted.max_bytes
    epoch = wanted.leader_epoch
    if epoch > partition.leader_epoch:
        # The client may have ignored the last response, so send it the high watermark again.
        partition.high_watermark = -1
    partition.leader_epoch = epoch if epoch >= 0 else NO_LEADER_EPOCH
    ahead = 0 <= wanted.safe_offset < wanted.offset
    partition.follower_safe = wanted.safe_offset if ahead else wanted.offset
    partition.follower_log_start = wanted.log_start_offset
    partition.follower_committed = wanted.high_watermark
    partition.last_fetched_epoch = wanted.last_fetched_epoch
    partition.session.dirty[partition] = None


def _refuse_follower(request: Request, wanted: WantedFetch) -> Payload:
    """Refuse every partition of a follower that lacks the ClusterAction permission."""
    results = _all(wanted, ErrorCode.TOPIC_AUTHORIZATION_FAILED)
    return encode(request.api_version, request.correlation_id, NO_SESSION, ErrorCode.NONE, results)


def _refuse(request: Request, wanted: WantedFetch, error: ErrorCode) -> Payload:
    """Fail the whole request. Before topic ids (v13), every partition carries the error too."""
    version = request.api_version
    results = _all(wanted, error) if version < IDS_FROM else []
    return encode(version, request.correlation_id, wanted.session_id, error, results)


def _all(wanted: WantedFetch, error: ErrorCode) -> list[FetchResult]:
    nobody = FetchSession(NO_SESSION, False, 0)
    return [
        FetchResult(FetchPartition(nobody, each.topic, each.index), error, aborted=())
        for each in wanted.partitions
    ]
