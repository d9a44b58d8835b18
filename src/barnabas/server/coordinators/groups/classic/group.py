"""A classic group: its members, its generation and its rebalance state machine.

A rebalance has two phases. In the join phase every member sends JoinGroup, and the responses are
delayed until the phase ends. That starts a new *generation*. In the sync phase the leader, which is
one of the members, submits the assignment with SyncGroup, and each member fetches its part.

`ClassicGroup.state` is one of:

- EMPTY: the group has no members, but may have committed offsets.
- PREPARING: the join phase. `ClassicMember.joining` is each member's waiting JoinGroup.
- COMPLETING: the sync phase. `ClassicMember.syncing` is each member's waiting SyncGroup.
- STABLE: the generation's assignment is in the log.

The functions in `rebalance.py` make the transitions, except the one to STABLE, which replay makes.

| From       | Event                                                           | To         |
|------------|-----------------------------------------------------------------|------------|
| EMPTY      | A member joins                                                  | PREPARING  |
| PREPARING  | All members have joined, or the join timer expires              | COMPLETING |
| PREPARING  | The same, but no member is left                                 | EMPTY      |
| COMPLETING | The record with the leader's assignment is appended             | STABLE     |
| COMPLETING | That record cannot be written, or exceeds the memory limit      | PREPARING  |
| COMPLETING | A static member restarts                                        | PREPARING  |
| STABLE     | The leader rejoins                                              | PREPARING  |
| both       | A member is added or removed, or rejoins with other protocols   | PREPARING  |
| both       | The sync timer expires before every member has sent SyncGroup   | PREPARING  |

"Both" means COMPLETING and STABLE. A join phase that starts from EMPTY always waits for its timer,
so that members that start together cause only one rebalance.

Invariants:

- `generation` increases at the end of every join phase. Heartbeats, SyncGroups and commits of
  another generation are refused, so a member that has missed a rebalance cannot act on its old
  assignment.
- All members support at least one common protocol, so the join phase can always select one.
- A rebalance in progress exists only in memory. A group that is loaded from the log is therefore
  STABLE or EMPTY, in the last generation that was written.

Unlike the other types of group, a classic group is changed directly by requests, and not only by
replay. A change that depends on a write, such as creating the group or replacing a static member,
is undone by `Effects.refused` if the write fails.
"""

from collections import Counter
from enum import Enum
from typing import Final

from barnabas.server.coordinators.core.allowance import text_bytes
from barnabas.server.coordinators.core.effects import Effects
from barnabas.server.coordinators.groups.classic.member import ClassicMember, Protocol
from barnabas.server.coordinators.groups.classic.subscriptions import (
    CONSUMER,
    TopicSet,
    subscribed_topics,
)
from barnabas.server.coordinators.groups.memory_accounting import ids_bytes, protocols_bytes
from barnabas.server.coordinators.groups.records.group_metadata_key import GroupMetadataKey
from barnabas.wire.errors import ErrorCode

RETAINED_SUBSCRIPTION_BYTES: Final = 4 << 20
"""Limits the encoded subscriptions that a group keeps after a member has left.

If the generation's subscriptions are larger than this in total, they are dropped when a member
leaves. The subscribed topics then count as unknown.
"""


class ClassicGroupState(Enum):
    """The states of a classic group, by the names that clients see."""

    EMPTY = "Empty"
    PREPARING = "PreparingRebalance"
    COMPLETING = "CompletingRebalance"
    STABLE = "Stable"


CLASSIC: Final = "classic"
"""The type of these groups in ListGroups."""


class ClassicGroup:
    """The state of one classic group. `members` are in the order in which they joined.

    The log holds the last completed generation: its protocol, leader, members and assignments. Two
    collections exist only in memory. `pending_ids` has the member ids that were issued but not yet
    used to join. `unsynced` has the members of a new generation that have not yet sent SyncGroup.
    """

    __slots__ = (
        "_generation_bytes",
        "_members_bytes",
        "_metadata",
        "_subscribed",
        "_supporters",
        "_waiting",
        "generation",
        "group_id",
        "initial",
        "leader_id",
        "members",
        "needs_rebalance",
        "new_member_joined",
        "pending_ids",
        "protocol",
        "protocol_type",
        "remaining_delay_ms",
        "state",
        "state_ms",
        "static_ids",
        "unsynced",
    )

    def __init__(self, group_id: str, now_ms: int) -> None:
        self.group_id = group_id
        self.state = ClassicGroupState.EMPTY
        self.state_ms = now_ms
        """The wall time of the last state change; -1 if the record has none (before Kafka 2.1)."""
        self.generation = 0
        self.protocol_type: str | None = None
        self.protocol: str | None = None
        self.leader_id: str | None = None
        self.members: dict[str, ClassicMember] = {}
        self._members_bytes = 0
        self._generation_bytes = 0
        """The size of the generation's subscriptions, which are kept until the next generation."""
        self._waiting: set[str] = set()
        """The ids of the members with a waiting JoinGroup. Kept because every join counts them."""
        self._supporters: Counter[str] = Counter()
        """Protocol name -> how many members support it."""
        self.static_ids: dict[str, str] = {}
        """Instance id -> member id."""
        self.pending_ids: dict[str, None] = {}
        """Member ids that were issued with MEMBER_ID_REQUIRED and not yet used to join."""
        self._metadata: list[bytes] | None = None
        """The generation's encoded subscriptions, until `subscribed` parses them."""
        self._subscribed: TopicSet | None = None
        self.unsynced: dict[str, None] = {}
        self.initial = False
        """Whether this is the first rebalance of an empty group, which waits for more members."""
        self.new_member_joined = False
        """Whether a member has joined since the initial rebalance's wait was last extended."""
        self.remaining_delay_ms = 0
        """How much longer the initial rebalance's wait may still be extended."""
        self.needs_rebalance = False
        """Whether the group must rebalance after a load, because its last record is a downgrade.

        After a downgrade (`consumer/downgrade.py`), the partitions of the last members that used
        the consumer protocol stay unassigned until the next generation.
        """

    def move_to(self, state: ClassicGroupState, now_ms: int) -> None:
        """Change the state, and record the time of the change."""
        self.state = state
        self.state_ms = now_ms

    # -- members ---------------------------------------------------------------------------------

    def add(self, member: ClassicMember) -> None:
        """Add a member. The first member to be added is the leader until `elect_leader` runs."""
        if member.instance_id is not None:
            self.static_ids[member.instance_id] = member.member_id
        self.members[member.member_id] = member
        member.enter(self._waiting)
        self._members_bytes += member.client_bytes
        self._supporters.update(member.protocol_names)
        self.leader_id = self.leader_id or member.member_id
        self.pending_ids.pop(member.member_id, None)

    def remove(self, member_id: str) -> None:
        """Remove a member or a pending member id."""
        member = self.members.pop(member_id, None)
        if member is not None:
            if self._generation_bytes > RETAINED_SUBSCRIPTION_BYTES:
                self._metadata = None
            member.quit()
            self._members_bytes -= member.client_bytes
            self._withdraw(member.protocol_names)
            if self.static_ids.get(member.instance_id or "") == member_id:
                del self.static_ids[member.instance_id or ""]
        if self.leader_id == member_id:
            self.leader_id = next(iter(self.members), None)
        self.pending_ids.pop(member_id, None)
        self.unsynced.pop(member_id, None)

    def set_protocols(self, member: ClassicMember, protocols: tuple[Protocol, ...]) -> None:
        """Set the protocols of a member that rejoins."""
        if protocols != member.protocols:
            self._members_bytes += protocols_bytes(protocols) - protocols_bytes(member.protocols)
        before, member.protocols = member.protocol_names, protocols
        if member.protocol_names != before:
            self._withdraw(before)
            self._supporters.update(member.protocol_names)

    def assign(self, member: ClassicMember, assignment: bytes) -> None:
        """Set a member's assignment."""
        self._members_bytes += len(assignment) - len(member.assignment)
        member.assignment = assignment

    @property
    def client_bytes(self) -> int:
        """The estimated memory of client-supplied data (see `memory_accounting.py`)."""
        kind = text_bytes(self.protocol_type or "")
        return kind + max(self._members_bytes, self._generation_bytes)

    @property
    def derived_bytes(self) -> int:
        """The memory of computed assignments: none, because the group's leader computes them."""
        return 0

    def _withdraw(self, protocols: set[str]) -> None:
        """Decrement each protocol's count of supporting members, and drop counts that reach zero."""
        for name in protocols:
            self._supporters[name] -= 1
            if not self._supporters[name]:
                del self._supporters[name]

    def replace_static(self, instance_id: str, new_id: str) -> ClassicMember:
        """Replace a static member that has rejoined under a new member id."""
        old = self.members.pop(self.static_ids[instance_id])
        new = ClassicMember(
            new_id,
            instance_id,
            old.client_id,
            old.client_host,
            old.rebalance_timeout_ms,
            old.session_timeout_ms,
            old.protocols,
            old.assignment,
        )
        old.quit()
        self._members_bytes += new.client_bytes - old.client_bytes
        self.members[new_id] = new
        new.enter(self._waiting)
        if self.leader_id == old.member_id:
            self.leader_id = new_id
        self.static_ids[instance_id] = new_id
        return new

    def undo_replacement(self, new: ClassicMember, old: ClassicMember) -> None:
        """Restore the old member after the record of its replacement failed to be written."""
        self.set_protocols(new, old.protocols)
        del self.members[new.member_id]
        new.quit()
        self._members_bytes += old.client_bytes - new.client_bytes
        self.members[old.member_id] = old
        old.joining = old.syncing = None
        old.enter(self._waiting)
        if self.leader_id == new.member_id:
            self.leader_id = old.member_id
        self.static_ids[new.instance_id or ""] = old.member_id

    def check_member(self, member_id: str, instance_id: str | None) -> ErrorCode:
        """Check that a request's member id and instance id identify a current member."""
        if instance_id is not None:
            current = self.static_ids.get(instance_id)
            if current is None:
                return ErrorCode.UNKNOWN_MEMBER_ID
            if current != member_id:
                return ErrorCode.FENCED_INSTANCE_ID
        return ErrorCode.NONE if member_id in self.members else ErrorCode.UNKNOWN_MEMBER_ID

    @property
    def rebalance_timeout_ms(self) -> int:
        """The longest rebalance timeout of any member."""
        return max((m.rebalance_timeout_ms for m in self.members.values()), default=0)

    # -- the rebalance ---------------------------------------------------------------------------

    @property
    def joined(self) -> int:
        """The number of members with a waiting JoinGroup."""
        return len(self._waiting)

    @property
    def all_joined(self) -> bool:
        """Whether every member has rejoined and no member id is pending."""
        return not self.pending_ids and self.joined == len(self.members)

    def supports(self, protocol_type: str, names: list[str]) -> bool:
        """Whether a member with these protocols may join: all current members must support one."""
        if self.state is ClassicGroupState.EMPTY:
            return bool(protocol_type and names)
        return protocol_type == self.protocol_type and any(
            self._supporters[name] == len(self.members) for name in names
        )

    def select_protocol(self) -> str:
        """Pick the protocol that most members prefer, among those that all members support.

        In a tie, the protocol that received a vote first wins.
        """
        everybody = len(self.members)
        common = {name for name, count in self._supporters.items() if count == everybody}
        if len(common) == 1:
            return common.pop()
        votes = Counter(member.vote(common) for member in self.members.values())
        return votes.most_common(1)[0][0]

    def elect_leader(self) -> bool:
        """Keep the leader if it has rejoined, or else make the first rejoined member the leader.

        Returns False if no member has rejoined.
        """
        leader = self.members.get(self.leader_id or "")
        if leader is None:
            return False
        if leader.joining is None:
            joined = next((m for m in self.members.values() if m.joining is not None), None)
            if joined is None:
                return False
            self.leader_id = joined.member_id
        return True

    def next_generation(self, now_ms: int) -> None:
        """Start the next generation, after all members have joined or the last has left."""
        self.generation += 1
        self.unsynced.clear()
        if self.members:
            self.protocol = self.select_protocol()
            self.move_to(ClassicGroupState.COMPLETING, now_ms)
        else:
            self.protocol = None
            self.move_to(ClassicGroupState.EMPTY, now_ms)
        self.note_subscriptions()

    def note_subscriptions(self) -> None:
        """Save the subscriptions of the generation's members, for `subscribed` to parse on demand."""
        self._metadata = self._subscribed = None
        if self.protocol_type == CONSUMER:
            protocol = self.protocol or ""
            self._metadata = [each.metadata(protocol) for each in self.members.values()]
        self._generation_bytes = ids_bytes(self.protocol) + sum(map(len, self._metadata or []))

    @property
    def subscribed(self) -> TopicSet | None:
        """The topics that members subscribe to; None if unknown, or if they are not consumers."""
        if self._metadata is not None:
            self._subscribed = subscribed_topics(set(self._metadata))
            self._metadata = None
        return self._subscribed

    # -- offsets and deletion --------------------------------------------------------------------

    @property
    def kind(self) -> str:
        """The group's type in ListGroups."""
        return CLASSIC

    @property
    def may_expire(self) -> bool:
        """Whether the group may be deleted once its offsets expire.

        It must be empty, and have no pending member id.
        """
        return self.state is ClassicGroupState.EMPTY and not self.pending_ids

    @property
    def check_delete(self) -> ErrorCode:
        """The error that DeleteGroups returns for this group; NONE if it may be deleted."""
        return (
            ErrorCode.NONE if self.state is ClassicGroupState.EMPTY else ErrorCode.NON_EMPTY_GROUP
        )

    @property
    def offsets_deletable(self) -> bool:
        """Whether OffsetDelete is allowed: the group must be empty, or its members consumers."""
        return self.state is ClassicGroupState.EMPTY or self.protocol_type == CONSUMER

    def is_subscribed(self, topic: str) -> bool:
        """Whether a member subscribes to the topic. True if the consumers' topics are unknown."""
        if self.subscribed is None:
            return self.protocol_type == CONSUMER
        return topic in self.subscribed

    def offset_age_begins(self, commit_ms: int) -> int | None:
        """The time from which an offset's retention period is counted; None if it cannot expire."""
        if self.protocol_type is None:
            return commit_ms
        if self.state is ClassicGroupState.EMPTY:
            return commit_ms if self.state_ms < 0 else self.state_ms
        if self.state is ClassicGroupState.STABLE and self.subscribed is not None:
            return commit_ms
        return None

    def write_tombstones(self, effects: Effects) -> None:
        """Write the record that deletes the group."""
        effects.write(GroupMetadataKey(self.group_id), None)
