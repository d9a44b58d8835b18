"""Timer keys of consumer groups."""

from enum import Enum
from typing import NamedTuple

from barnabas.server.coordinators.core.effects import Effects


class Wait(Enum):
    """The action that a timer waits for. A member that misses the deadline is removed."""

    SESSION = "session"
    REVOKE = "revoke"
    JOIN = "join"
    """A classic member must rejoin."""
    SYNC = "sync"
    """A classic member has joined and must send SyncGroup."""


class ConsumerTimer(NamedTuple):
    """The key of one member's timer."""

    group_id: str
    member_id: str
    wait: Wait


def cancel_timers(effects: Effects, group_id: str, member_id: str) -> None:
    """Cancel all timers of a member."""
    for wait in (Wait.SESSION, Wait.REVOKE, Wait.JOIN, Wait.SYNC):
        effects.cancel_timer(ConsumerTimer(group_id, member_id, wait))
