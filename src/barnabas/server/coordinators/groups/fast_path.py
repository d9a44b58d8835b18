"""The groups' side of the fast path for classic members' repeated heartbeats and offset commits.

A consumer sends the same Heartbeat throughout a generation, and commits that differ only in the
offset. `KnownMember` and `KnownOffsetKey` cache the parsed fields that stay the same. The member is
checked again on each use, by the same rules as in the packages `classic` and `offsets`, which
handle every other case. `coordinators/fast_path.py` has the cache, and says how much time it saves.
"""

from struct import Struct
from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.core.framing import encode_key, encode_value
from barnabas.server.coordinators.groups.classic.group import ClassicGroup, ClassicGroupState
from barnabas.server.coordinators.groups.classic.timers import SessionTimer
from barnabas.server.coordinators.groups.offsets.commit import PLAIN_VERSION
from barnabas.server.coordinators.groups.offsets.table import NO_EXPIRY, Committed
from barnabas.server.coordinators.groups.records.offset_commit_key import OffsetCommitKey
from barnabas.server.coordinators.groups.records.offset_commit_value import OffsetCommitValue

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.state import GroupsState

NEEDS_SLOW_PATH: Final = -1

#: The start of an offset record's value: version, offset, leader epoch, empty metadata and commit
#: time.
_VALUE: Final = Struct(">hqibq")


class KnownMember:
    """The member that a request claims to come from."""

    __slots__ = ("generation", "group_id", "instance_id", "member_id", "timer")

    def __init__(
        self, group_id: str, generation: int, member_id: str, instance_id: str | None
    ) -> None:
        self.group_id = group_id
        self.generation = generation
        self.member_id = member_id
        self.instance_id = instance_id
        self.timer = SessionTimer(group_id, member_id)

    def session_ms(self, state: GroupsState) -> int:
        """The member's session timeout, or `NEEDS_SLOW_PATH` if the fast path does not apply.

        It applies to a current member of a stable classic group, because such a member's heartbeats
        and commits are always valid.
        """
        group = state.groups.get(self.group_id)
        if (
            isinstance(group, ClassicGroup)
            and group.state is ClassicGroupState.STABLE
            and group.generation == self.generation
            and not group.check_member(self.member_id, self.instance_id)
        ):
            return group.members[self.member_id].session_timeout_ms
        return NEEDS_SLOW_PATH


class KnownOffsetKey:
    """The group, topic and partition of a repeated commit, with its record's constant bytes.

    The commit must have no metadata and no expiry time.
    """

    __slots__ = ("_tags", "key_bytes", "place", "topic_id", "value_size")

    def __init__(self, group_id: str, topic: str, topic_id: bytes, partition: int) -> None:
        self.place = (group_id, topic, partition)
        self.key_bytes = encode_key(OffsetCommitKey(*self.place))
        self.topic_id = topic_id
        plain = encode_value(OffsetCommitValue(topic_id=topic_id), PLAIN_VERSION)
        self._tags = plain[_VALUE.size :]
        self.value_size = len(plain)

    def committed(
        self, offset: int, leader_epoch: int, now_ms: int, record_offset: int
    ) -> Committed:
        """Build the table entry that replaying this commit would store. `now_ms` is wall time."""
        return Committed(offset, leader_epoch, "", now_ms, NO_EXPIRY, self.topic_id, record_offset)

    def value_bytes(self, offset: int, leader_epoch: int, now_ms: int) -> bytes:
        """The encoded record value of this commit."""
        return _VALUE.pack(PLAIN_VERSION, offset, leader_epoch, 1, now_ms) + self._tags
