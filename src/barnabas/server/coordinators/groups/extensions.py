"""How share groups and streams groups plug into a `GroupShard`.

Each of these group types is an *extension*. Its package is imported with its first record or
request, so a node that has no such groups does not load it. An extension consists of a subclass of
`ExtensionGroup` and an entry in `_REPLAYS`.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping, Set
from enum import Enum
from functools import cache
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Final, cast

from barnabas.wire.errors import ErrorCode

if TYPE_CHECKING:
    from barnabas.server.coordinators.core.effects import Effects, Now
    from barnabas.server.coordinators.core.framing import AnyRecord
    from barnabas.server.coordinators.groups.state import GroupsState

#: Record types -> the function that replays them, as `module:function`.
_REPLAYS: Final[Mapping[range, str]] = {
    range(10, 16): "barnabas.server.coordinators.groups.share.replay:replay_share",
    range(17, 24): "barnabas.server.coordinators.groups.streams.replay:replay_streams",
}


@cache
def replay_of(record_type: int) -> Callable[[GroupsState, AnyRecord], None] | None:
    """The function that applies records of this type, if they belong to an extension."""
    for types, name in _REPLAYS.items():
        if record_type in types:
            replay = resolve_name(name)
            return cast("Callable[[GroupsState, AnyRecord], None]", replay)
    return None


class ExtensionTimer(ABC):
    """A timer key that handles its own expiry. Subclasses are frozen dataclasses."""

    __slots__ = ()

    @abstractmethod
    def expired(self, state: GroupsState, effects: Effects, now: Now) -> None:
        """Handle the expiry by adding to `effects`. If their write fails, the timer is set again."""


class ExtensionGroup(ABC):
    """The base class of share groups and streams groups: the interface that `GroupShard` uses.

    The defaults suit a group type that has no committed offsets.
    """

    group_id: str
    kind: str
    """The group's type in ListGroups."""
    protocol_type: str
    client_bytes = 0
    """The estimated memory of client-supplied data (see `memory_accounting.py`)."""
    derived_bytes = 0
    """The estimated memory of assignments."""
    has_offsets = False
    """Whether this group type has offsets. If not, OffsetDelete does not find the group."""
    offsets_deletable = True

    @property
    @abstractmethod
    def members(self) -> Mapping[str, object]:
        """The group's members, by member id."""

    @property
    @abstractmethod
    def state(self) -> Enum:
        """The group's state. The enum's value is the name that clients see."""

    @abstractmethod
    def subscriptions(self) -> dict[str, frozenset[str]]:
        """The topic names that each member subscribes to, by member id."""

    @abstractmethod
    def write_tombstones(self, effects: Effects) -> None:
        """Write the records that delete the group."""

    @abstractmethod
    def restart_member(
        self, state: GroupsState, member_id: str, effects: Effects, now: Now
    ) -> None:
        """Restart a member's timers after a load."""

    @abstractmethod
    def topics_changed(self, names: Set[str]) -> None:
        """Notify the group that these topics were created, deleted or changed."""

    @property
    def may_expire(self) -> bool:
        """Whether the group may be deleted once its offsets expire."""
        return False

    @property
    def replaceable(self) -> bool:
        """Whether a JoinGroup may replace this group with a classic group."""
        return False

    @property
    def check_delete(self) -> ErrorCode:
        """The error that DeleteGroups returns for this group; NONE if it may be deleted."""
        return ErrorCode.NON_EMPTY_GROUP if self.members else ErrorCode.NONE

    def check_commit(
        self,
        member_id: str,
        epoch: int,
        partitions: Iterable[tuple[str, int]],
        *,
        version: int,
        transactional: bool,
    ) -> ErrorCode:
        """The error for an OffsetCommit or a TxnOffsetCommit, if any."""
        del member_id, epoch, partitions, version, transactional
        return ErrorCode.GROUP_ID_NOT_FOUND

    def check_fetch(self, member_id: str | None, epoch: int) -> ErrorCode:
        """The error for an OffsetFetch, if any."""
        del member_id, epoch
        return ErrorCode.NONE

    def is_subscribed(self, topic: str) -> bool:
        """Whether a member subscribes to the topic, in which case its offsets are not deleted."""
        del topic
        return False

    def offset_age_begins(self, commit_ms: int) -> int | None:
        """The time from which an offset's retention period is counted."""
        return commit_ms
