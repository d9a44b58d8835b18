"""Timer keys of classic groups."""

from typing import NamedTuple


class JoinTimer(NamedTuple):
    """Ends the join phase of a group."""

    group_id: str
    kind: str = "join"


class SyncTimer(NamedTuple):
    """Ends the wait for the members' SyncGroup requests."""

    group_id: str
    kind: str = "sync"


class SessionTimer(NamedTuple):
    """Expires a member or a pending member id."""

    group_id: str
    member_id: str
    kind: str = "session"
