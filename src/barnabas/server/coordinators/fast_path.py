"""A fast path for the heartbeats and offset commits that members of classic groups repeat.

Instead of being decoded, a request is looked up in a cache by its bytes. For a commit, the key is
the bytes before the offset. A request enters the cache when it is first decoded. Everything that
may have changed since then is checked on every use: authorization, topics, member, generation, and
whether this node still runs the group's *shard* (the state machine of its partition of
__consumer_offsets). After a cache miss or a failed check, the request takes the normal path
(`handlers/heartbeat.py`, `handlers/offset_commit.py`).

The fast path exists for consumers that commit after every record. With librdkafka and synced
writes, such a commit costs the node about a third less processor time, and over 90 % less if
commits are pipelined.

On this path a Heartbeat's response does not wait for other records of its partition to commit. As
in Kafka, it only confirms that a stable group is unchanged.
"""

from collections.abc import Callable
from struct import Struct
from typing import TYPE_CHECKING, Any, Final, Protocol

from barnabas.records.one_record import OneRecord
from barnabas.security.operations import Operation, ResourceType
from barnabas.server.coordinators.groups.fast_path import (
    NEEDS_SLOW_PATH,
    KnownMember,
    KnownOffsetKey,
)
from barnabas.server.coordinators.groups.offsets.commit import refuse_commit
from barnabas.server.coordinators.response_handles import RequestHandle
from barnabas.server.replicas.append import append_one
from barnabas.wire import codec
from barnabas.wire.apis import API
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.heartbeat_response import HeartbeatResponse
from barnabas.wire.messages.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from barnabas.wire.messages.offset_commit_response import OffsetCommitResponse

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.coordinators.groups.shard import GroupShard
    from barnabas.server.coordinators.runtime import CoordinatorRuntime
    from barnabas.server.datapath.network.request import Request
    from barnabas.server.metadata.image.topics import Topic
    from barnabas.server.requests.authorization import Authorization
    from barnabas.wire.message import Message
    from barnabas.wire.messages.heartbeat_request import HeartbeatRequest

#: The most requests in the cache, at about 700 bytes each. A full cache is cleared entirely.
KNOWN_MAX: Final = 32_768
#: Longer requests are not cached, because clients choose the group, member and topic names that
#: make up their size.
KEY_BYTES_MAX: Final = 512

EPOCH_FROM: Final = 6
IDS_FROM: Final = 10
_MS: Final = 1_000_000
_CORRELATION: Final = Struct(">i")
_OFFSET_EPOCH: Final = Struct(">qi")
#: The bytes that may follow the offset and leader epoch in a cached commit. They are the empty or
#: null metadata and, in flexible versions, the empty tagged fields of partition, topic and request.
_PLAIN_END: Final = (b"\0\0", b"\xff\xff")
_FLEXIBLE_END: Final = (b"\x01\0\0\0", b"\0\0\0\0")


class KnownRequests:
    """The bounded request cache, shared by all versions and listeners."""

    def __init__(self) -> None:
        self.tables: list[dict[bytes, Any]] = []
        self._count = 0
        self._home: Topic | None = None

    def table(self) -> dict[bytes, Any]:
        """Create and register the cache's table for one version of one API."""
        self.tables.append({})
        return self.tables[-1]

    def remember(self, table: dict[bytes, Any], key: bytes, known: _Known) -> None:
        """Cache a request, unless its key is too long."""
        if len(key) > KEY_BYTES_MAX:
            return
        # Entries with another `home` can never be used again, and would keep old metadata alive.
        if self._count >= KNOWN_MAX or known.home is not self._home:
            self._home = known.home
            for each in self.tables:
                each.clear()
            self._count = 0
        self._count += key not in table
        table[key] = known


class Shortcut(Protocol):
    """The fast path for one version of an API."""

    def take(self, request: Request) -> bool:
        """Try to handle the request, and return True if it has been or will be responded to.

        False means that nothing was changed and the request must take the normal path.
        """

    def learn(self, message: Any) -> None:
        """Cache a decoded request, so that the next identical one takes the fast path."""


class _Known:
    """A cached request: the member that sends it, its shard, and its response.

    `home` is the offsets topic as it was when the request was cached, and `number` is the group's
    partition of that topic. `answer` is the encoded response without the correlation id.
    """

    __slots__ = ("answer", "home", "member", "number", "timer")

    def __init__(self, home: Topic, number: int, member: KnownMember, answer: bytes) -> None:
        self.home = home
        self.number = number
        self.member = member
        self.timer = (number, member.timer)
        self.answer = answer


class _Base:
    """The state shared by `Heartbeats` and `Commits`."""

    def __init__(
        self,
        node: NodeContext,
        allowed: Authorization,
        runtime: CoordinatorRuntime[GroupShard],
        known: KnownRequests,
        version: int,
    ) -> None:
        self._node = node
        self._allowed = allowed
        self._version = version
        self._runtime = runtime
        self._known = known
        self._table: dict[bytes, Any] = known.table()

    def _place(self, member: KnownMember, answer: bytes) -> _Known | None:
        """Build the cache entry for a member's request.

        Returns None if the group's shard is not active on this node, or if the request needs the
        normal path.
        """
        runtime = self._runtime
        home = self._node.image.topics.by_name.get(runtime.topic)
        if home is None:
            return None
        number = runtime.partition_of(member.group_id)
        shard = runtime.shard(number)
        if shard is None or member.session_ms(shard.state) == NEEDS_SLOW_PATH:
            return None
        return _Known(home, number, member, answer)


class Heartbeats(_Base):
    """The fast path for one version of Heartbeat."""

    def take(self, request: Request) -> bool:
        """Respond to a cached heartbeat and restart the session. False if it needs the normal path."""
        known: _Known | None = self._table.get(bytes(request.view[request.body :]))
        if known is None:
            return False
        node, member, runtime = self._node, known.member, self._runtime
        slot = runtime.serving(known.number)
        if (
            slot is None
            or node.image.topics.by_name.get(runtime.topic) is not known.home
            or not self._allowed.resource(
                request, Operation.READ, ResourceType.GROUP, member.group_id
            )
        ):
            return False
        session_ms = member.session_ms(slot.shard.state)
        if session_ms == NEEDS_SLOW_PATH:
            return False
        runtime.timers.set(known.timer, request.began_ns // _MS + session_ms)
        answer = known.answer
        if request.connection.quotas.active:
            answer = _charged(request, answer, HeartbeatResponse)
        request.payload = _CORRELATION.pack(request.correlation_id) + answer
        request.settled = True
        request.exclusive = False
        return True

    def learn(self, message: HeartbeatRequest) -> None:
        """Cache a decoded heartbeat if it comes from a current member of a stable group."""
        if message.unknown_tags:
            return  # unknown tagged fields may differ in every request
        member = KnownMember(
            message.group_id, message.generation_id, message.member_id, message.group_instance_id
        )
        known = self._place(member, _answer(HeartbeatResponse(), self._version))
        if known is not None:
            self._known.remember(self._table, codec.encode(message, self._version), known)


class _KnownCommit(_Known):
    """A cached commit, with its topic and partition."""

    __slots__ = ("place", "record", "topic")

    def __init__(self, known: _Known, topic: Topic, place: KnownOffsetKey) -> None:
        super().__init__(known.home, known.number, known.member, known.answer)
        self.topic = topic
        self.place = place
        self.record = OneRecord(place.key_bytes, place.value_size)


class _CommitTicket:
    """The `Ticket` of a cached commit that waits for the high watermark."""

    __slots__ = ("_known", "_request")

    def __init__(self, request: Request, known: _KnownCommit) -> None:
        self._request = request
        self._known = known

    def answer(self, response: Message) -> None:
        """Send the cached, already encoded response. The `response` argument is a placeholder."""
        del response
        request, answer = self._request, self._known.answer
        if request.connection.quotas.active:
            answer = _charged(request, answer, self._response)
        request.respond(_CORRELATION.pack(request.correlation_id) + answer)

    def fail(self, error: ErrorCode) -> None:
        """Send an error response."""
        RequestHandle(self._request, self._response).fail(error)

    def _response(self, error: ErrorCode = ErrorCode.NONE) -> Message:
        (*_, index) = self._known.place.place
        return _committed(self._known.topic, index, error)


class Commits(_Base):
    """The fast path for one version of OffsetCommit, for commits of one partition without metadata."""

    def __init__(
        self,
        node: NodeContext,
        allowed: Authorization,
        runtime: CoordinatorRuntime[GroupShard],
        known: KnownRequests,
        version: int,
    ) -> None:
        super().__init__(node, allowed, runtime, known, version)
        flexible = version >= API[OffsetCommitRequest.API_KEY].flexible
        self._end = _FLEXIBLE_END if flexible else _PLAIN_END
        self._tail = _OFFSET_EPOCH.size + len(self._end[0])
        self._learns = version >= EPOCH_FROM and not self._runtime.codec

    def take(self, request: Request) -> bool:
        """Append a cached commit and queue its response. False if it needs the normal path."""
        at = request.size - self._tail
        known: _KnownCommit | None = self._table.get(bytes(request.view[request.body : at]))
        if known is None or not request.frame.endswith(self._end):
            return False
        node, member, runtime = self._node, known.member, self._runtime
        topics, topic = node.image.topics.by_name, known.topic
        slot = runtime.serving(known.number)
        if (
            slot is None
            or topics.get(topic.name) is not topic
            or topics.get(runtime.topic) is not known.home
            or not self._allowed.resource(
                request, Operation.READ, ResourceType.GROUP, member.group_id
            )
            or not self._allowed.topic(request, Operation.READ, topic.name)
        ):
            return False
        session_ms = member.session_ms(slot.shard.state)
        hosted = slot.hosted
        if session_ms == NEEDS_SLOW_PATH or hosted is None:
            return False
        offset, epoch = _OFFSET_EPOCH.unpack_from(request.frame, at)
        now_ms, place = node.checked_clock.wall_ms(), known.place
        value = place.value_bytes(offset, epoch, now_ms)
        written = append_one(hosted, known.record, value, now_ms)
        if written < 0:
            return False
        slot.shard.replay_commit(place.place, place.committed(offset, epoch, now_ms, written))
        began_ms = request.began_ns // _MS
        runtime.timers.set(known.timer, began_ms + session_ms)
        runtime.reply_later(slot, _CommitTicket(request, known), began_ms)
        request.exclusive = False
        return True

    def learn(self, message: OffsetCommitRequest) -> None:
        """Cache a decoded commit if a current member of a stable group sent it for one partition."""
        found = self._only_place(message)
        if found is None:
            return
        topic, index = found
        member = KnownMember(
            message.group_id,
            message.generation_id_or_member_epoch,
            message.member_id,
            message.group_instance_id,
        )
        answer = _answer(_committed(topic, index, ErrorCode.NONE), self._version)
        known = self._place(member, answer)
        if known is None:
            return
        shard = self._runtime.shard(known.number)
        place = KnownOffsetKey(message.group_id, topic.name, topic.id, index)
        if shard is not None and shard.state.offsets.can_skip_admission(place.place):
            key = codec.encode(message, self._version)[: -self._tail]
            self._known.remember(self._table, key, _KnownCommit(known, topic, place))

    def _only_place(self, message: OffsetCommitRequest) -> tuple[Topic, int] | None:
        """The topic and partition of a commit that can be cached, or None for any other commit.

        The commit must name one existing partition, and have no metadata or unknown tagged fields.
        If a later request starts with the same bytes, only the offset, the leader epoch and the
        fixed closing bytes (one of `_end`) can follow.
        """
        if not self._learns or message.unknown_tags or len(message.topics) != 1:
            return None
        (topic,) = message.topics
        if topic.unknown_tags or len(topic.partitions) != 1:
            return None
        (part,) = topic.partitions
        topics, by_id = self._node.image.topics, self._version >= IDS_FROM
        known_topic = topics.by_id.get(topic.topic_id) if by_id else topics.by_name.get(topic.name)
        if (
            known_topic is None
            or part.partition_index not in known_topic.partitions
            or part.unknown_tags
            or part.committed_metadata
        ):
            return None
        return known_topic, part.partition_index


def _committed(topic: Topic, partition: int, error: ErrorCode) -> OffsetCommitResponse:
    """The response to a commit of one partition."""
    parts = [OffsetCommitRequestPartition(partition)]
    requested = OffsetCommitRequestTopic(topic.name, topic.id, parts)
    return refuse_commit(OffsetCommitRequest(topics=[requested]), error)


def _charged(request: Request, answer: bytes, response: Callable[[], Any]) -> bytes:
    """Charge a cached response to the client's quota, and return the bytes to send.

    If the client is throttled, `response()` builds a new message, which is encoded with the
    throttle time.
    """
    throttle_ms = request.connection.quotas.answered(request, 0, exempt=False)
    if not throttle_ms:
        return answer
    message = response()
    message.throttle_time_ms = throttle_ms
    return _answer(message, request.api_version)


def _answer(response: Message, version: int) -> bytes:
    """Encode a response, with its header but without the correlation id."""
    head = b"\0" * API[response.API_KEY].response_header_version(version)
    return head + codec.encode(response, version)
