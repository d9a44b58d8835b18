"""Share sessions, and the share partitions that they keep loaded on this broker.

A *share session* is one member's context on one broker: the partitions that it fetches from, and an
epoch that orders its requests. Sessions exist only in memory, and are identified by group id and
member id.

  event                            | call     | effect
  -------------------------------- | -------- | -------------------------------------------------
  ShareFetch with epoch 0, `OPEN`  | `open`   | a new session, which expects epoch 1
  a request with the next epoch    | `resume` | the expected epoch rises by one
  a request with epoch -1, `CLOSE` | `close`  | the member's records are released without a delay
  the connection is lost           | `close`  | they are released with the group's delay, if any

A request with any other epoch gets INVALID_SHARE_SESSION_EPOCH, and one without a session gets
SHARE_SESSION_NOT_FOUND. The client must then open a new session.

Locks belong to the member, not to the session. So a member that replaces its session with a new one
keeps its locks, and it can still acknowledge records of a partition that it has removed from its
session. A session is tied to the connection that opened it, so that the records of a dead client
are released without waiting for their locks to expire.

A partition is first only named in a session (`add`). The first fetch from it then calls `bind`,
which attaches the session to the group's `ShareLeader` for that partition, and creates the leader
if necessary. All sessions of a group share that leader. It removes itself from `leaders` when it
closes (`leader.py`).

Two limits bound the memory: `group.share.max.share.sessions`, and `SESSION_PARTITIONS`.
"""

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
"""The most partitions in all share sessions together. Each may keep 2 kB of state in memory."""
ID_BYTES: Final = 255
"""The longest member id that is accepted. Locked records refer to it, and clients use a UUID."""


class ShareSession:
    """One member's share session on this broker.

    `partitions` maps each partition of the session to its `ShareLeader`, or to None until it is
    bound.
    """

    __slots__ = ("closed", "connection", "epoch", "group_id", "member_id", "partitions", "turn")

    def __init__(self, group_id: str, member_id: str, connection: Connection) -> None:
        self.group_id = group_id
        self.member_id = member_id
        self.connection = connection
        self.epoch = 1
        """The epoch that the next request must have."""
        self.partitions: dict[TopicIdPartition, ShareLeader | None] = {}
        self.turn = 0
        """Counts fetches, to rotate the partition with which a fetch begins."""
        self.closed = False


class ShareSessions:
    """All share sessions of a node, and the `ShareLeader`s that they use."""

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
        """The loaded share partitions, by group id and then by partition."""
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
        """The offset that each share partition last gave up, if it did so in the last `age_ms`."""
        since_ms = self._node.clock.monotonic_ms() - age_ms
        return {name: at for name, (at, at_ms) in self.counters.latest.items() if at_ms >= since_ms}

    def open(self, group_id: str, member_id: str, connection: Connection) -> ShareSession:
        """Start a session. Raises `KafkaError`.

        If the member already has a session, the new one replaces it, and the member keeps its
        locks.
        """
        old = self.sessions.get((group_id, member_id))
        if old is not None:
            self._remove(old)
        limit = self._node.config.get_int("group.share.max.share.sessions")
        if len(self.sessions) >= limit:
            text = f"The broker has reached group.share.max.share.sessions={limit}."
            raise KafkaError(ErrorCode.SHARE_SESSION_LIMIT_REACHED, text)
        if connection.closed:
            raise KafkaError(ErrorCode.SHARE_SESSION_NOT_FOUND)
        session = self.sessions[group_id, member_id] = ShareSession(group_id, member_id, connection)
        if connection not in self._by_connection:
            self._by_connection[connection] = {}
            connection.on_lost = partial(self._lost, connection, connection.on_lost)
        self._by_connection[connection][session] = None
        return session

    def resume(self, group_id: str, member_id: str, epoch: int) -> ShareSession:
        """Find the member's session, and check and advance its epoch. Raises `KafkaError`.

        The epoch `CLOSE` is always accepted.
        """
        session = self.sessions.get((group_id, member_id))
        if session is None:
            raise KafkaError(ErrorCode.SHARE_SESSION_NOT_FOUND)
        if epoch != CLOSE:
            if epoch != session.epoch:
                raise KafkaError(ErrorCode.INVALID_SHARE_SESSION_EPOCH)
            session.epoch = epoch % MAX_INT32 + 1
        return session

    def add(self, session: ShareSession, name: TopicIdPartition) -> None:
        """Add a partition to a session.

        If the node has reached `SESSION_PARTITIONS`, this closes the session and raises
        `KafkaError`.
        """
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
        """Attach a session to the group's `ShareLeader` for a partition that this node leads.

        The leader is created if the group has none yet.
        """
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
        """End a session, and release the records that its member holds.

        `failed` means that the connection was lost. The group's redelivery delay applies only then.
        """
        if not session.closed:
            for leader in list(self.leaders.get(session.group_id, {}).values()):
                leader.release(session.member_id, failed=failed)
            self._remove(session)

    def stop(self) -> None:
        """Close all share partitions at shutdown. Their next leaders redeliver the locked records."""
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
