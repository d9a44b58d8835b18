"""An incremental fetch session with one node (KIP-227), which keeps Fetch requests small.

The node remembers the partitions of the session. The first request is a full one, which lists them
all. Each later request lists only the partitions that are new, or whose offset, topic id or leader
epoch has changed, and those that are no longer wanted. After an error or a lost response, the
node's state is unknown, so the next request starts a new session.
"""

from typing import Final, final

from barnabas.client.config import FetchConfig
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.primitives import Buffer

NO_SESSION: Final = 0
FIRST_EPOCH: Final = 0
"""The epoch of a full request, which asks for a new session."""
NO_EPOCH: Final = -1
"""The epoch of a request that has no session, and asks for none."""
_MAX_EPOCH: Final = 0x7FFFFFFF


@final
class Asked:
    """What a request says about one partition. `last_epoch` is that of the record before `offset`."""

    def __init__(
        self, name: TopicPartition, topic_id: bytes, offset: int, leader_epoch: int, last_epoch: int
    ) -> None:
        self.name = name
        self.topic_id = topic_id
        self.offset = offset
        self.leader_epoch = leader_epoch
        self.last_epoch = last_epoch

    def equals(self, other: Asked) -> bool:
        """Whether both have the same offset, topic id and epochs."""
        return (
            self.offset == other.offset
            and self.topic_id == other.topic_id
            and self.leader_epoch == other.leader_epoch
            and self.last_epoch == other.last_epoch
        )


@final
class SessionRequest:
    """The session fields of one request, the partitions that it lists, and those that it removes."""

    def __init__(
        self, session_id: int, epoch: int, listed: list[Asked], forgotten: list[Asked]
    ) -> None:
        self.session_id = session_id
        self.epoch = epoch
        topics: dict[str, list[Asked]] = {}
        for asked in listed:
            topics.setdefault(asked.name[0], []).append(asked)
        self.topics = list(topics.values())
        self.forgotten = forgotten


@final
class FetchLimits:
    """The other fields of a request."""

    def __init__(self, config: FetchConfig) -> None:
        self.max_wait_ms: int = config.fetch_max_wait_ms
        self.min_bytes: int = config.fetch_min_bytes
        self.max_bytes: int = config.fetch_max_bytes
        self.partition_bytes: int = config.max_partition_fetch_bytes
        self.isolation_level = 1 if config.read_committed else 0
        self.rack: str = config.client_rack


@final
class Arrived:
    """One partition's result without an error. `topic` is a name or an id, as the version has it."""

    def __init__(
        self,
        topic: str | bytes,
        index: int,
        high_watermark: int,
        last_stable: int,
        aborted: list[tuple[int, int]],
        records: Buffer,
    ) -> None:
        self.topic = topic
        self.index = index
        self.high_watermark = high_watermark
        self.last_stable = last_stable
        self.aborted = aborted
        self.records = records


@final
class OrdinaryFetch:
    """A response without errors, throttling or redirections."""

    def __init__(self, session_id: int, partitions: list[Arrived]) -> None:
        self.session_id = session_id
        self.partitions = partitions


@final
class FetchSession:
    """The client's side of the session with one node. If not `enabled`, every request is full.

    Invariant: `wanted` and `asked` differ only in the partitions of `_changed`.
    """

    def __init__(self, *, enabled: bool = True) -> None:
        self._enabled = enabled
        self._id = NO_SESSION
        self._epoch = FIRST_EPOCH if enabled else NO_EPOCH
        self.wanted: dict[TopicPartition, Asked] = {}
        """The partitions to read from this node."""
        self.asked: dict[TopicPartition, Asked] = {}
        """What `wanted` was at the last request."""
        self._changed: dict[TopicPartition, None] = {}
        self._starts_over = False

    @property
    def full(self) -> bool:
        """Whether the next request lists all partitions. Its response then lists them all too."""
        return self._epoch <= FIRST_EPOCH

    def want(self, asked: Asked) -> None:
        """Add or change a partition."""
        self.wanted[asked.name] = asked
        self._changed[asked.name] = None

    def hear_again(self, name: TopicPartition) -> None:
        """Make the next response list a partition, even if it has no news.

        The node omits what it has said before in this session, so the session must start over.
        """
        if name in self.asked:
            self._starts_over = True

    def drop(self, name: TopicPartition) -> None:
        """Remove a wanted partition."""
        del self.wanted[name]
        self._changed[name] = None

    def request(self) -> SessionRequest:
        """Return the session fields and partitions of the next request, and record it as sent."""
        changed, self._changed = self._changed, {}
        if self._starts_over:  # With the old id, the node closes the old session.
            self._starts_over, self._epoch = False, min(self._epoch, FIRST_EPOCH)
        if self.full:
            self.asked = self.wanted.copy()
            return SessionRequest(self._id, self._epoch, list(self.wanted.values()), [])
        listed: list[Asked] = []
        forgotten: list[Asked] = []
        for name in changed:
            before, now = self.asked.get(name), self.wanted.get(name)
            # A recreated topic counts as a different one.
            if before is not None and (now is None or now.topic_id != before.topic_id):
                forgotten.append(self.asked.pop(name))
            if now is not None and (before is None or not now.equals(before)):
                self.asked[name] = now
                listed.append(now)
        return SessionRequest(self._id, self._epoch, listed, forgotten)

    def answered(self, code: int, session_id: int) -> None:
        """Apply the session id and error code of a response."""
        if code or session_id == NO_SESSION:
            self.reset()
        elif self._epoch == FIRST_EPOCH:
            self._id, self._epoch = session_id, 1
        elif self._epoch > FIRST_EPOCH:
            self._epoch = self._epoch + 1 if self._epoch < _MAX_EPOCH else 1

    def reset(self) -> None:
        """Start a new session, because the old one is gone or in an unknown state."""
        self._id = NO_SESSION
        self._epoch = FIRST_EPOCH if self._enabled else NO_EPOCH
