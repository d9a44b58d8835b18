"""Share sessions, and the share partitions that they keep loaded on this broker."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from barnabas.records.batch import MAX_INT32
from barnabas.server.coordinators.share.shard import ShareKey
from barnabas.server.metadata.image.configs import GROUP
from barnabas.server.share.leader import GivenUpIn, LeaderParts, ShareCounters, ShareLeader
from barnabas.server.share.settings import DeliverySettings, delivery_settings
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicIdPartition

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from barnabas.server.config.broker import BrokerConfig
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.network.connection import Connection
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.share.dead_letters import DeadLetterWriter
    from barnabas.server.share.reading import LogReader
    from barnabas.server.share.state_client import StateClient


OPEN: Final = 0
CLOSE: Final = -1
SESSION_PARTITIONS: Final = 100_000
"""Partitions of all share sessions together. Each may keep a share partition of 2 kB loaded."""
ID_BYTES: Final = 255
"""The longest member id. Clients use a UUID, and each run of locked records refers to it."""


class ShareSession:
    """One member's partitions on this broker. A partition without a leader is not loaded yet."""

    __slots__ = ("closed", "connection", "epoch", "group_id", "member_id", "partitions", "turn")

    def __init__(self, group_id: str, member_id: str, connection: Connection) -> None:
        self.group_id = group_id
        self.member_id = member_id
        self.connection = connection
        self.epoch = 1
        """The epoch that the next request must have."""
        self.partitions: dict[TopicIdPartition, ShareLeader | None] = {}
        self.turn = 0
        """Counts fetches, so that each begins with another partition."""
        self.closed = False


class ShareSessions:
    """All sessions of a node. A session ends with its connection, which releases its records."""

    def __init__(
        self,
        node: NodeContext,
        reader: Callable[[HostedPartition], LogReader],
        state: StateClient,
        dead_letters: DeadLetterWriter,
    ) -> None:
        self._node = node
        self.counters = ShareCounters()
        self._parts = LeaderParts(
            node, reader, state, dead_letters, self.counters, self.settings, self._closed
        )
        self.sessions: dict[tuple[str, str], ShareSession] = {}
        self.leaders: dict[str, dict[TopicIdPartition, ShareLeader]] = {}
        """By group id."""
        self._by_connection: dict[Connection, dict[ShareSession, None]] = {}
        self._partitions = 0
        self._settings: dict[str, tuple[BrokerConfig, Mapping[str, str], DeliverySettings]] = {}
        self._stopped = False

    def settings(self, group_id: str) -> DeliverySettings:
        """A group's current settings."""
        config, overrides = self._node.config, self._node.image.configs.of(GROUP, group_id)
        known = self._settings.get(group_id)
        if known is None or known[0] is not config or known[1] != overrides:
            known = (config, overrides, delivery_settings(config, overrides))
            if group_id in self.leaders:
                self._settings[group_id] = known
        return known[2]

    def given_up_within(self, age_ms: int) -> dict[GivenUpIn, int]:
        """The offset that each share partition last gave up, unless that is longer ago."""
        since_ms = self._node.clock.monotonic_ms() - age_ms
        return {name: at for name, (at, at_ms) in self.counters.latest.items() if at_ms >= since_ms}

    def open(self, group_id: str, member_id: str, connection: Connection) -> ShareSession:
        """Start a session. A member that had one keeps its locks. Raises `KafkaError`."""
        old = self.sessions.get((group_id, member_id))
        if old is not None:
            self._remove(old)
        limit = self._node.config.get_int("group.share.max.share.sessions")
        if len(self.sessions) >= limit:
            text = f"The broker has reached group.share.max.share.sessions={limit}."
            raise KafkaError(ErrorCode.SHARE_SESSION_LIMIT_REACHED, text)
        if connection.gone:
            raise KafkaError(ErrorCode.SHARE_SESSION_NOT_FOUND)
        session = self.sessions[group_id, member_id] = ShareSession(group_id, member_id, connection)
        if connection not in self._by_connection:
            self._by_connection[connection] = {}
            connection.on_lost = partial(self._lost, connection, connection.on_lost)
        self._by_connection[connection][session] = None
        return session

    def resume(self, group_id: str, member_id: str, epoch: int) -> ShareSession:
        """The session that a request with this epoch continues or closes. Raises `KafkaError`."""
        session = self.sessions.get((group_id, member_id))
        if session is None:
            raise KafkaError(ErrorCode.SHARE_SESSION_NOT_FOUND)
        if epoch != CLOSE:
            if epoch != session.epoch:
                raise KafkaError(ErrorCode.INVALID_SHARE_SESSION_EPOCH)
            session.epoch = epoch % MAX_INT32 + 1
        return session

    def add(self, session: ShareSession, name: TopicIdPartition) -> None:
        """Add a partition to a session. At the limit, closes the session and raises `KafkaError`."""
        if name not in session.partitions and not session.closed:
            if self._partitions >= SESSION_PARTITIONS:
                self.close(session, failed=False)
                text = f"The broker's share sessions have reached {SESSION_PARTITIONS} partitions."
                raise KafkaError(ErrorCode.SHARE_SESSION_LIMIT_REACHED, text)
            session.partitions[name] = None
            self._partitions += 1

    def forget(self, session: ShareSession, name: TopicIdPartition) -> None:
        """Take a partition out of a session. Its records can still be acknowledged."""
        if name in session.partitions:
            self._partitions -= 1
            leader = session.partitions.pop(name)
            if leader is not None:
                leader.detach()

    def bind(self, session: ShareSession, hosted: HostedPartition) -> ShareLeader:
        """Have a session's partition, which this node leads, served; load it if needed."""
        if self._stopped:
            raise KafkaError(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        name = (hosted.topic_id, hosted.index)
        leaders = self.leaders.setdefault(session.group_id, {})
        if name not in leaders:
            leaders[name] = ShareLeader(self._parts, ShareKey(session.group_id, *name), hosted)
        leader = session.partitions[name] = leaders[name]
        leader.attach()
        return leader

    def close(self, session: ShareSession, *, failed: bool) -> None:
        """End a session and release its records. `failed`: the member did not close it itself."""
        if not session.closed:
            for leader in list(self.leaders.get(session.group_id, {}).values()):
                leader.release(session.member_id, failed=failed)
            self._remove(session)

    def stop(self) -> None:
        """The node stops. The next leader delivers the held records again."""
        self._stopped = True
        for leader in [each for group in self.leaders.values() for each in group.values()]:
            leader.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)

    def _remove(self, session: ShareSession) -> None:
        session.closed = True
        del self.sessions[session.group_id, session.member_id]
        self._by_connection.get(session.connection, {}).pop(session, None)
        for name in list(session.partitions):
            self.forget(session, name)

    def _lost(self, connection: Connection, also: Callable[[], None] | None) -> None:
        for session in self._by_connection.pop(connection):
            self.close(session, failed=True)
        if also is not None:
            also()

    def _closed(self, leader: ShareLeader) -> None:
        group_id, topic_id, index = leader.key
        del self.leaders[group_id][topic_id, index]
        if not self.leaders[group_id]:
            del self.leaders[group_id]
            self._settings.pop(group_id, None)
