"""An incremental fetch session with one node (KIP-227), which keeps Fetch requests small.

The node remembers the partitions of the session. The first request is a full one, which lists them
all. Each later request lists only the partitions that are new, or whose offset, topic id or leader
epoch has changed, and those that are no longer wanted. After an error or a lost response, the
node's state is unknown, so the next request starts a new session.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from barnabas.wire.errors import ErrorCode
from barnabas.wire.partitions import TopicPartition

NO_SESSION = 0
FIRST_EPOCH = 0
"""The epoch of a full request, which asks for a new session."""
NO_EPOCH = -1
"""The epoch of a request that has no session, and asks for none."""
_MAX_EPOCH = 0x7FFFFFFF


class SessionRequest(NamedTuple):
    """The session fields of one Fetch request, and the partitions that it must list."""

    session_id: int
    epoch: int
    partitions: list[TopicPartition]
    forgotten: list[tuple[TopicPartition, bytes]]
    """The partitions to remove from the session, each with its topic's id."""


class FetchSession:
    """The client's side of the session with one node. If not `enabled`, every request is full."""

    __slots__ = ("_enabled", "_epoch", "_id", "_known")

    def __init__(self, *, enabled: bool = True) -> None:
        self._enabled = enabled
        self._id = NO_SESSION
        self._epoch = FIRST_EPOCH if enabled else NO_EPOCH
        self._known: dict[TopicPartition, tuple[int, bytes, int]] = {}

    @property
    def full(self) -> bool:
        """Whether the next request lists all partitions. Its response then lists them all too."""
        return self._epoch <= FIRST_EPOCH

    def request(
        self,
        asked: Mapping[TopicPartition, int],
        ids: Mapping[str, bytes],
        epochs: Mapping[TopicPartition, int] | None = None,
    ) -> SessionRequest:
        """Return the session fields and partitions of the next request, and record it as sent.

        `asked` has the fetch offset of every wanted partition, `ids` the topics' ids, and `epochs`
        the current leader epochs.
        """
        leaders = epochs or {}
        now = {
            name: (offset, ids.get(name[0], b""), leaders.get(name, -1))
            for name, offset in asked.items()
        }
        if self.full:
            self._known = now
            return SessionRequest(self._id, self._epoch, list(asked), [])
        known = self._known
        changed = [name for name, state in now.items() if known.get(name) != state]
        # A recreated topic counts as a different one.
        forgotten = [
            (name, topic_id)
            for name, (_, topic_id, _) in known.items()
            if name not in now or now[name][1] != topic_id
        ]
        self._known = now
        return SessionRequest(self._id, self._epoch, changed, forgotten)

    def answered(self, code: ErrorCode, session_id: int) -> None:
        """Apply the session id and error code of a response."""
        if code != ErrorCode.NONE or session_id == NO_SESSION:
            self.reset()
        elif self._epoch == FIRST_EPOCH:
            self._id, self._epoch = session_id, 1
        elif self._epoch > FIRST_EPOCH:
            self._epoch = self._epoch + 1 if self._epoch < _MAX_EPOCH else 1

    def reset(self) -> None:
        """Start a new session, because the old one is gone or in an unknown state."""
        self._id = NO_SESSION
        self._epoch = FIRST_EPOCH if self._enabled else NO_EPOCH
        self._known = {}
