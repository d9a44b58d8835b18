"""A memory limit on members that have sent JoinGroup but not yet SyncGroup."""

from collections import OrderedDict
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.server.coordinators.groups.settings import JOINING_BYTES_MAX

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.classic.member import ClassicMember

#: The estimated memory of a member, and of each of its protocols.
MEMBER_BYTES: Final = 2_000
PROTOCOL_BYTES: Final = 250
#: A member up to this size is never evicted while its client is connected. The connection itself
#: may take more memory than the member.
SMALL_MEMBER_BYTES: Final = 16 * 1024
#: The most members that are examined to find one to evict.
EVICTION_CANDIDATES: Final = 50


class _Joining(NamedTuple):
    group_id: str
    size: int
    connected: Callable[[], bool]


class JoiningMembers:
    """Tracks the memory of members between JoinGroup and SyncGroup, across all groups of a node.

    A client may join with large metadata and disconnect. Its member then stays in the group until
    it times out. That takes five minutes for a new member, and otherwise one session timeout, which
    can be half an hour. When the limit is exceeded, the oldest disconnected member is evicted, or
    else the oldest large member. Normal groups stay far below the limit, because the metadata of
    all their members must fit in one record.
    """

    def __init__(self, size: int = JOINING_BYTES_MAX) -> None:
        self._size = size
        self._members: OrderedDict[ClassicMember, _Joining] = OrderedDict()
        self._held = 0

    def add(self, group_id: str, member: ClassicMember, connected: Callable[[], bool]) -> None:
        """Track a member that joins or rejoins. `connected()` says whether its client is connected."""
        member.settle()
        size = MEMBER_BYTES + sum(
            PROTOCOL_BYTES + len(name) + len(metadata) for name, metadata in member.protocols
        )
        self._members[member] = _Joining(group_id, size, connected)
        self._held += size
        member.tracker = self

    def remove(self, member: ClassicMember) -> None:
        """Stop tracking a member that has synced or left."""
        found = self._members.pop(member, None)
        if found is not None:
            self._held -= found.size

    @property
    def held(self) -> int:
        """The estimated memory of the tracked members, in bytes."""
        return self._held

    def evict_one(self) -> tuple[str, ClassicMember] | None:
        """If the limit is exceeded, pick a member to evict and return it with its group id.

        The member is not tracked any more. The caller must remove it from its group.
        """
        if self._held <= self._size:
            return None
        large: ClassicMember | None = None
        for _ in range(min(EVICTION_CANDIDATES, len(self._members))):
            member, joining = next(iter(self._members.items()))
            if not joining.connected():
                return self._take(member)
            if large is None and joining.size > SMALL_MEMBER_BYTES:
                large = member
            self._members.move_to_end(member)
        return None if large is None else self._take(large)

    def _take(self, member: ClassicMember) -> tuple[str, ClassicMember]:
        group_id = self._members[member].group_id
        member.settle()
        return group_id, member
