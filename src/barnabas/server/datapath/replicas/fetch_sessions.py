"""Incremental fetch sessions (KIP-227): what a client fetches, remembered between its requests.

A session keeps its partitions in the order in which they are served, and the set of those that may
have changed (`dirty`). Partitions notify the session when they change. So an empty poll costs the
same whether the session has one partition or a thousand.

Some clients use no sessions, and list all their partitions in each request. The last such list of a
consumer's connection is kept as a session without an id, so that only changed partitions are read
again. That is not done above a memory limit, or if the closest replica has to be chosen.
"""

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final, final

from barnabas.server.requests.limits import SESSION_PARTITIONS
from barnabas.wire import uuids
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages import fetch_request

if TYPE_CHECKING:
    from barnabas.server.datapath.replicas.fetch_response import FetchResult
    from barnabas.server.datapath.replicas.partition import HostedPartition

#: A session that is idle for this long may be evicted for any new session. An active session that
#: is younger than this is evicted only if it is a consumer's and the new one is a follower's
#: (KIP-227, `FetchSession` of Kafka 4.3).
MIN_EVICTION_MS: Final = 120_000

NO_SESSION: Final = 0
#: The replica id of tools that read one replica, whatever its role.
DEBUG_CONSUMER: Final = -2
REPLICA_STATE_FROM: Final[int] = fetch_request.FetchRequest.first_version("replica_state")
FINAL_EPOCH: Final = -1
INITIAL_EPOCH: Final = 0
#: The default of a Fetch's `high_watermark` field, which means that none was reported.
NOT_REPORTED: Final[int] = fetch_request.FetchPartition().high_watermark
MAX_EPOCH: Final = 2147483647
#: Session ids are below this, as in Kafka, which gives each of 8 cache shards an equal range.
SESSION_IDS: Final = MAX_EPOCH // 8 * 8

PartitionKey = tuple[bytes | str, int]


def next_epoch(epoch: int) -> int:
    """The epoch that follows: 0, 1, 2 … 2147483647, 1."""
    return 1 if epoch == MAX_EPOCH else epoch + 1


@final
class FetchPartition:
    """One partition of a fetch: what the client requested, and the offsets last sent to it."""

    __slots__ = (
        "changed_in",
        "follower_committed",
        "follower_log_start",
        "follower_safe",
        "high_watermark",
        "hosted",
        "idle",
        "index",
        "key",
        "last_fetched_epoch",
        "leader_epoch",
        "listed",
        "log_start_offset",
        "max_bytes",
        "offset",
        "session",
        "topic",
        "topic_id",
    )

    def __init__(self, session: FetchSession, topic: str | bytes, index: int) -> None:
        """`topic` is a name or an id."""
        self.session = session
        self.key: PartitionKey = (topic, index)
        self.topic: str | None = topic if isinstance(topic, str) else None
        self.topic_id: bytes = topic if isinstance(topic, bytes) else uuids.ZERO
        self.index = index
        self.offset = 0
        self.max_bytes = 0
        self.leader_epoch = -1
        self.last_fetched_epoch = -1
        self.follower_log_start = -1
        #: The end of what the follower holds safely. It is `offset`, unless the follower reads ahead.
        self.follower_safe = 0
        #: The follower's high watermark. It is reported only if the follower refuses to truncate.
        self.follower_committed = NOT_REPORTED
        self.high_watermark = -1
        self.log_start_offset = -1
        self.hosted: HostedPartition | None = None
        #: False once the session has dropped this partition, which can happen during a disk read.
        self.listed = True
        #: The value of the session's `looks` when this partition last changed.
        self.changed_in = -1
        #: In a session without an id: the partition's last result, if that had no records.
        self.idle: FetchResult | None = None

    def bind(self, hosted: HostedPartition | None) -> None:
        """Subscribe to the changes of `hosted`, and unsubscribe from the previous replica.

        The replica changes when the topic is created, deleted or created again.
        """
        if self.hosted is not hosted:
            if self.hosted is not None:
                self.hosted.remove_reader(self)
            self.hosted = hosted
            if hosted is not None:
                hosted.add_reader(self, self.session.replica_id >= 0)

    def leave(self) -> None:
        """Unsubscribe from the replica's changes, because the session has dropped this partition."""
        self.listed, self.idle = False, None
        if self.hosted is not None:
            self.hosted.remove_reader(self)


@final
class FetchSession:
    """The partitions that one client fetches. They call `notify` when they change."""

    __slots__ = (
        "created_ms",
        "dirty",
        "epoch",
        "hurry",
        "id",
        "looks",
        "partitions",
        "replica_id",
        "terms",
        "used_ms",
        "uses_ids",
        "waiter",
    )

    def __init__(self, session_id: int, uses_ids: bool, now_ms: int, replica_id: int = -1) -> None:
        self.id = session_id
        #: The id of the follower that owns the session. Negative for a consumer's session.
        self.replica_id = replica_id
        self.uses_ids = uses_ids
        self.created_ms = now_ms
        self.used_ms = now_ms
        self.epoch = 1
        self.partitions: dict[PartitionKey, FetchPartition] = {}
        self.dirty: dict[FetchPartition, None] = {}
        #: For a session without an id: the Fetch version and isolation level, which the next
        #: request must match to reuse the session. None if the session is not to be kept.
        self.terms: tuple[int, int] | None = None
        #: The number of passes over `dirty` that have begun.
        self.looks = 0
        #: Called when something changed while a fetch of this session is parked.
        self.waiter: Callable[[], None] | None = None
        #: Ends the wait of the parked fetch.
        self.hurry: Callable[[], None] | None = None

    def notify(self, partition: FetchPartition) -> None:
        """Mark a partition as changed: it has new records, a new start or leader, or was deleted."""
        self.dirty[partition] = None
        partition.changed_in = self.looks
        if self.waiter is not None:
            self.waiter()

    def add(self, topic: str | bytes, index: int) -> FetchPartition:
        """Return a partition of the session, and add it if it is new. `topic` is a name or an id."""
        partition = self.partitions.get((topic, index))
        if partition is None:
            partition = self.partitions[topic, index] = FetchPartition(self, topic, index)
        return partition

    def forget(self, key: PartitionKey) -> None:
        """Drop a partition; harmless when it is not there."""
        partition = self.partitions.pop(key, None)
        if partition is not None:
            self.dirty.pop(partition, None)
            partition.leave()

    def served(self, partition: FetchPartition, *, has_data: bool, unread: bool) -> None:
        """Update a partition's position in `dirty` after a pass.

        * If it returned records or an error, it moves to the end, so that the others are served
          first.
        * If it has records that did not fit, it keeps its position.
        * If it changed during the pass, as it can during a disk read, it keeps its position too.
        * Otherwise it is removed.
        """
        if (unread and not has_data) or partition.changed_in == self.looks:
            return
        if partition in self.dirty:
            del self.dirty[partition]
        if has_data and partition.listed:
            self.dirty[partition] = None

    def close(self) -> None:
        """Drop all partitions, and unsubscribe from their changes."""
        for partition in self.partitions.values():
            partition.leave()
        self.partitions.clear()
        self.dirty.clear()
        self.waiter = self.hurry = None


TakeKeptSession = Callable[[tuple[int, int] | None], FetchSession | None]
"""Takes back the session that was kept for a connection. Call it only once.

It returns the session if the argument equals the session's `terms`. Otherwise it closes the session
and returns None.
"""


def _rank(session: FetchSession) -> tuple[bool, int, int]:
    return session.replica_id >= 0, len(session.partitions), session.id


@final
class FetchSessionCache:
    """All sessions of a node, at most `max.incremental.fetch.session.cache.slots`."""

    def __init__(self, slots: int, random_below: Callable[[int], int]) -> None:
        self._slots = slots
        self._random_below = random_below
        self._sessions: dict[int, FetchSession] = {}  # least recently used first
        self.kept: dict[FetchSession, None] = {}
        self._parked_partitions = self.kept_partitions = 0
        #: The most partitions in all sessions together. Parked fetches without a session have a
        #: separate limit of the same size, and the sessions in `kept` have a quarter of it.
        self.partitions_max = SESSION_PARTITIONS

    def __len__(self) -> int:
        return len(self._sessions)

    def __iter__(self) -> Iterator[FetchSession]:
        return iter(self._sessions.values())

    @property
    def partitions(self) -> int:
        """How many partitions all sessions remember together."""
        return sum(len(session.partitions) for session in self._sessions.values())

    def park(self, session: FetchSession) -> bool:
        """Count a sessionless fetch as parked; false if that would exceed the limit."""
        if self._parked_partitions + len(session.partitions) > self.partitions_max:
            return False
        self._parked_partitions += len(session.partitions)
        return True

    def unpark(self, session: FetchSession) -> None:
        """Undo `park`."""
        self._parked_partitions -= len(session.partitions)

    def keep(self, session: FetchSession) -> TakeKeptSession | None:
        """Keep the partitions of an answered fetch without a session, for the connection's next
        Fetch.

        Returns None, and closes the session, if it cannot be reused or too many partitions are
        kept.
        """
        for key in [each.key for each in session.dirty if each.hosted is None]:
            # Keep no unknown topic, because its name could be of any length and so take any amount
            # of memory.
            session.forget(key)
        size = len(session.partitions)
        if session.terms is None or 4 * (self.kept_partitions + size) > self.partitions_max:
            session.close()
            return None
        self.kept_partitions += size
        self.kept[session] = None

        def take(terms: tuple[int, int] | None) -> FetchSession | None:
            self.kept_partitions -= size
            del self.kept[session]
            if terms == session.terms:
                return session
            session.close()
            return None

        return take

    def create(
        self, size: int, uses_ids: bool, now_ms: int, replica_id: int = -1
    ) -> FetchSession | None:
        """Create a session for `size` partitions. Returns `None` if the cache is full.

        A follower's session is privileged. It can evict consumers' sessions, and they never evict
        it while it is in use.
        """
        if self._slots <= 0 or size > self.partitions_max:
            return None
        follower = replica_id >= 0
        if not self.make_room(size, now_ms, follower=follower):
            return None
        if len(self._sessions) >= self._slots:
            victim = self._idle(now_ms) or self._smaller(size, now_ms, follower=follower)
            if victim is None:
                return None
            self.remove(victim.id)
        session_id = 0
        while session_id == 0 or session_id in self._sessions:
            session_id = 1 + self._random_below(SESSION_IDS - 1)
        session = FetchSession(session_id, uses_ids, now_ms, replica_id)
        self._sessions[session_id] = session
        return session

    def make_room(self, size: int, now_ms: int, *, follower: bool) -> bool:
        """Evict sessions until `size` more partitions fit. Returns False if that is not possible."""
        over = self.partitions + size - self.partitions_max
        while over > 0:
            victim = self._idle(now_ms)
            if victim is None and follower:
                consumers = [s for s in self._sessions.values() if s.replica_id < 0]
                victim = max(consumers, key=_rank) if consumers else None
            if victim is None:
                return False
            over -= len(victim.partitions)
            self.remove(victim.id)
        return True

    def _idle(self, now_ms: int) -> FetchSession | None:
        """The least recently used session, if it may be evicted."""
        oldest = next(iter(self._sessions.values()))
        return oldest if now_ms - oldest.used_ms > MIN_EVICTION_MS else None

    def _smaller(self, size: int, now_ms: int, *, follower: bool) -> FetchSession | None:
        """The active session to evict for a new one, if any."""
        evictable = [
            s
            for s in self._sessions.values()
            if now_ms - s.created_ms > MIN_EVICTION_MS or (follower and s.replica_id < 0)
        ]
        if not evictable:
            return None
        lowest = min(evictable, key=_rank)
        return lowest if _rank(lowest)[:2] <= (follower, size) else None

    def hurry(self, replica_id: int) -> None:
        """Answer the parked fetches of a follower now."""
        for session in list(self._sessions.values()):
            if session.replica_id == replica_id and session.hurry is not None:
                session.hurry()

    def release(self, session_id: int, replica_id: int) -> None:
        """End a session at a client's request. A consumer can't end a follower's."""
        session = self._sessions.get(session_id)
        if session is not None and (session.replica_id < 0 or replica_id >= 0):
            self.remove(session_id)

    def remove(self, session_id: int) -> None:
        """End a session; harmless when unknown."""
        session = self._sessions.pop(session_id, None)
        if session is not None:
            session.close()

    def use(
        self, session_id: int, epoch: int, uses_ids: bool, now_ms: int, replica_id: int = -1
    ) -> FetchSession | ErrorCode:
        """Find the session of an incremental request, and check and advance its epoch."""
        session = self._sessions.get(session_id)
        if session is None or session.replica_id != replica_id:
            return ErrorCode.FETCH_SESSION_ID_NOT_FOUND
        if session.epoch != epoch:
            return ErrorCode.INVALID_FETCH_SESSION_EPOCH
        if session.uses_ids != uses_ids:
            return ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR
        session.epoch = next_epoch(epoch)
        session.used_ms = now_ms
        self._sessions[session_id] = self._sessions.pop(session_id)
        return session
