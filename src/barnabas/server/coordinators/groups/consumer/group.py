"""A consumer group (KIP-848): its members, its target assignment and the partitions they hold.

The coordinator computes a *target assignment* for the group. Each member then moves towards its
part of the target independently, through its heartbeats, while the others keep consuming. This is
called *reconciliation*. Three epochs track the progress:

- The group epoch (`ConsumerGroup.epoch`) increases whenever the assignor's input changes: a member
  subscribes or is removed, a subscription or the preferred assignor changes, or the subscribed
  topics change. `metadata_hash` detects changes to the topics (`topics.py`).
- The assignment epoch (`assignment_epoch`) is the group epoch for which `targets` was computed. A
  heartbeat that finds it behind runs the assignor, at most once per assignment interval
  (`target_computation.py`).
- A member's epoch (`ConsumerMember.epoch`) is the assignment epoch that the member has reached. It
  advances once the member has given up the partitions that are not in its target (`reconcile.py`).

The group's state is not stored, but derived from the epochs:

| State       | Condition                                                             |
|-------------|-----------------------------------------------------------------------|
| EMPTY       | The group has no members                                              |
| ASSIGNING   | The group epoch is ahead of the assignment epoch                      |
| RECONCILING | The target is current, but some member has not reached its part of it |
| STABLE      | Every member has reached its target                                   |

A member *holds* a partition while the partition is assigned to it, or while it has yet to confirm
the partition's revocation. To *fence* a member is to remove it from the group, which happens when
it leaves or misses a deadline (`leaving.py`).

Invariants:

- A member gets a partition only when no other member holds it. So two members of the group never
  consume the same partition at the same time.
- A heartbeat with the wrong member epoch gets FENCED_MEMBER_EPOCH, and the member must drop its
  partitions and rejoin. The previous epoch is tolerated, because a response may have been lost.
- Requests only write records, and `replay.py` applies them. A failed write therefore needs no
  rollback, and a new coordinator continues the reconciliation where it stopped. This is also why
  code that handles a request passes a member's `old` and `new` versions around: the group does not
  yet contain the change.
"""

from collections import Counter
from collections.abc import Container, Iterable, Set
from enum import Enum
from typing import Final, NamedTuple, TypeVar

from barnabas.server.coordinators.core.allowance import text_bytes
from barnabas.server.coordinators.core.effects import Effects
from barnabas.server.coordinators.groups.consumer.member import (
    ConsumerMember,
    Partitions,
    Subscription,
    client_bytes_of,
)
from barnabas.server.coordinators.groups.consumer.records import write_group_tombstones
from barnabas.server.coordinators.groups.consumer.target_assignment import Targets
from barnabas.server.coordinators.groups.consumer.topics import intersect_names
from barnabas.wire.errors import ErrorCode

T = TypeVar("T")

CONSUMER: Final = "consumer"
"""The type of these groups in ListGroups, and their protocol type."""
FIRST_EPOCH: Final = 1
"""The initial epoch of a group and of its assignment."""
NO_PARTITIONS: Final[Partitions] = {}

#: The estimated memory of a subscribed topic name, not counting its characters.
NAME_BYTES: Final = 200
#: The estimated memory of one target partition, held partition, or topic that a regex matches.
ENTRY_BYTES: Final = 80
#: The estimated memory of each topic in which the group's members hold partitions.
TOPIC_BYTES: Final = 800

#: How long the metadata hash stays valid if no topic changes: 24 days, as in Kafka.
METADATA_REFRESH_MS: Final = (1 << 31) - 1


class GroupState(Enum):
    """The states of a consumer group, by the names that clients see."""

    EMPTY = "Empty"
    ASSIGNING = "Assigning"
    RECONCILING = "Reconciling"
    STABLE = "Stable"


class Resolved(NamedTuple):
    """The topics that match a regular expression.

    `version` is the version of the cluster metadata that was searched, and `at_ms` is the wall time
    of the search.
    """

    topics: frozenset[str]
    version: int
    at_ms: int


class ConsumerGroup:
    """The state of one consumer group. Only replay changes its durable state.

    These counters are derived from the members:

    - `subscribers`: how many members have each subscription. Members with equal subscriptions share
      one set of names.
    - `names`: how many members subscribe to each topic by name.
    - `by_regex`: how many regular expressions match each topic.
    - `regexes`: how many members use each regular expression.

    These fields exist only in memory:

    - `refresh_at` (wall ms) is when the metadata hash must be computed again. It must be computed
      earlier if the group epoch is below `refresh_epoch`, which means that the write of that epoch
      failed.
    - `joins_awaited` has the classic members that were asked to rejoin.
    """

    __slots__ = (
        "_entries",
        "_holders",
        "_shared",
        "assignment_epoch",
        "assignment_ms",
        "assignors",
        "by_regex",
        "classic_protocols",
        "classics",
        "client_bytes",
        "epoch",
        "group_id",
        "has_partition_metadata",
        "joins_awaited",
        "members",
        "metadata_hash",
        "names",
        "refresh_at",
        "refresh_epoch",
        "regexes",
        "resolved",
        "static_ids",
        "subscribed_bytes",
        "subscribers",
        "targets",
    )

    def __init__(self, group_id: str) -> None:
        self.group_id = group_id
        self.epoch = FIRST_EPOCH
        self.metadata_hash = 0
        self.assignment_epoch = FIRST_EPOCH
        self.assignment_ms = 0
        """The wall time at which the target assignment was last computed; 0 if unknown."""
        self.members: dict[str, ConsumerMember] = {}
        self.static_ids: dict[str, str] = {}
        """Instance id -> member id."""
        self.targets = Targets()
        self._holders: dict[bytes, dict[int, int]] = {}
        """Topic id -> partition -> epoch of the member that holds it."""
        self.subscribers: Counter[Subscription] = Counter()
        self._shared: dict[Subscription, tuple[frozenset[str], int]] = {}
        """Subscription -> the set of topic names that its members share, and the set's memory."""
        self.subscribed_bytes = 0
        self.client_bytes = 0
        """The estimated memory of client-supplied data (see `memory_accounting.py`)."""
        self._entries = 0
        """The number of held partitions, plus the number of topics that regexes match."""
        self.names: Counter[str] = Counter()
        self.by_regex: Counter[str] = Counter()
        self.regexes: Counter[str] = Counter()
        self.resolved: dict[str, Resolved] = {}
        self.assignors: Counter[str] = Counter()
        self.classics = 0
        """How many members use the classic protocol."""
        self.classic_protocols: Counter[str] = Counter()
        self.has_partition_metadata = False
        """Whether the log still has this group's topic list, which only Kafka before 4.1 wrote."""
        self.refresh_at = 0
        self.refresh_epoch = 0
        self.joins_awaited: dict[str, None] = {}

    # -- members ---------------------------------------------------------------------------------

    def member(self, member_id: str) -> ConsumerMember | None:
        """A member by its id."""
        return self.members.get(member_id)

    def static_member(self, instance_id: str | None) -> ConsumerMember | None:
        """A static member by its instance id."""
        return self.members.get(self.static_ids.get(instance_id or "", ""))

    def put(self, member: ConsumerMember) -> None:
        """Add or replace a member."""
        old = self.members.get(member.member_id)
        if old is None or old.names is not member.names:
            known = self._shared.get(member.subscription)
            if known is not None and known[0] is not member.names:
                member = member._replace(names=known[0])
        self.members[member.member_id] = member
        if old is not None:
            self._release(old)
        self._hold(member)
        if old is not None and _same_subscription(old, member):
            return
        if old is not None:
            self._uncount(old)
            if self.static_ids.get(old.instance_id or "") == old.member_id:
                del self.static_ids[old.instance_id or ""]
        self._count(member)
        if member.instance_id is not None:
            self.static_ids[member.instance_id] = member.member_id

    def remove(self, member_id: str) -> None:
        """Remove a member, if it exists."""
        member = self.members.pop(member_id, None)
        self.joins_awaited.pop(member_id, None)
        if member is None:
            return
        self._release(member)
        self._uncount(member)
        if self.static_ids.get(member.instance_id or "") == member_id:
            del self.static_ids[member.instance_id or ""]

    def _count(self, member: ConsumerMember) -> None:
        subscription = member.subscription
        self.subscribers[subscription] += 1
        self.client_bytes += client_bytes_of(member)
        if subscription not in self._shared:
            size = len(member.names) * NAME_BYTES + text_bytes("".join(member.names))
            self._shared[subscription] = member.names, size
            self.subscribed_bytes += size
        self.names.update(member.names)
        self.regexes.update(_regex_of(member))
        self.assignors.update(_assignor_of(member))
        if member.classic is not None:
            self.classics += 1
            self.classic_protocols.update(p.name for p in member.classic.protocols)

    def _uncount(self, member: ConsumerMember) -> None:
        _decrement(self.subscribers, (member.subscription,))
        if member.subscription not in self.subscribers:
            self.subscribed_bytes -= self._shared.pop(member.subscription)[1]
        self.client_bytes -= client_bytes_of(member)
        _decrement(self.names, member.names)
        _decrement(self.regexes, _regex_of(member))
        _decrement(self.assignors, _assignor_of(member))
        if member.classic is not None:
            self.classics -= 1
            _decrement(self.classic_protocols, (p.name for p in member.classic.protocols))

    def _hold(self, member: ConsumerMember) -> None:
        for held in (member.assigned, member.revoking):
            for topic, partitions in held.items():
                self._entries += len(partitions)
                holders = self._holders.setdefault(topic, {})
                for partition in partitions:
                    holders[partition] = max(member.epoch, holders.get(partition, member.epoch))

    def _release(self, member: ConsumerMember) -> None:
        for held in (member.assigned, member.revoking):
            for topic, partitions in held.items():
                self._entries -= len(partitions)
                holders = self._holders.get(topic)
                if holders is None:
                    continue
                for partition in partitions:
                    # Leave the entry if another member has taken the partition in a later epoch.
                    if holders.get(partition) == member.epoch:
                        del holders[partition]
                if not holders:
                    del self._holders[topic]

    @property
    def derived_bytes(self) -> int:
        """The estimated memory of assignments, and of the topics that regular expressions match."""
        return (self._entries + self.targets.total) * ENTRY_BYTES + len(self._holders) * TOPIC_BYTES

    def held(self, topic_id: bytes) -> Container[int]:
        """The partitions of a topic that are held by any member."""
        return self._holders.get(topic_id, ())

    def is_free(self, topic_id: bytes, partition: int) -> bool:
        """Whether no member holds a partition."""
        return partition not in self._holders.get(topic_id, ())

    # -- subscriptions ---------------------------------------------------------------------------

    def resolve(self, regex: str, resolved: Resolved | None) -> None:
        """Set the topics that match a regular expression. None removes the expression."""
        old = self.resolved.pop(regex, None)
        if old is not None:
            _decrement(self.by_regex, old.topics)
            self._entries -= len(old.topics)
        if resolved is not None:
            self.resolved[regex] = resolved
            self.by_regex.update(resolved.topics)
            self._entries += len(resolved.topics)

    @property
    def topics(self) -> set[str]:
        """All topics that the group subscribes to, by name or by regular expression."""
        return self.names.keys() | self.by_regex.keys()

    def topics_with(self, old: ConsumerMember, new: ConsumerMember, existing: Set[str]) -> set[str]:
        """The topics that the group would subscribe to if the member `new` replaced `old`.

        Only topics in the set `existing` are returned.
        """
        dropped = () if old.regex == new.regex else self.regexes_only_of([old])
        return self.topics_without([old], dropped, existing) | intersect_names(existing, new.names)

    def regexes_only_of(self, members: Iterable[ConsumerMember]) -> list[str]:
        """The regular expressions that only these members use."""
        counts = Counter(regex for member in members for regex in _regex_of(member))
        return [regex for regex, count in counts.items() if self.regexes[regex] == count]

    def topics_without(
        self, members: Iterable[ConsumerMember], regexes: Iterable[str], existing: Set[str]
    ) -> set[str]:
        """The topics that the group would still subscribe to without `members` and `regexes`.

        Only topics in the set `existing` are returned.
        """
        names: Counter[str] = Counter()
        by_regex: Counter[str] = Counter()
        for member in members:
            names.update(intersect_names(existing, member.names))
        for regex in regexes:
            resolved = self.resolved.get(regex)
            if resolved is not None:
                by_regex.update(intersect_names(existing, resolved.topics))
        return {
            name
            for name in intersect_names(existing, self.names.keys())
            if self.names[name] > names[name]
        } | {
            name
            for name in intersect_names(existing, self.by_regex.keys())
            if self.by_regex[name] > by_regex[name]
        }

    def subscriptions(self, member: ConsumerMember, existing: Set[str]) -> set[str]:
        """The topics in the set `existing` that a member subscribes to, by name or by regex.

        A regular expression counts only once it has been matched against the topics.
        """
        names = intersect_names(existing, member.names)
        resolved = self.resolved.get(member.regex or "")
        return names if resolved is None else names | intersect_names(existing, resolved.topics)

    def reads(self, member: ConsumerMember, topic: str) -> bool:
        """Whether a member subscribes to a topic."""
        resolved = self.resolved.get(member.regex or "")
        return topic in member.names or (resolved is not None and topic in resolved.topics)

    # -- assignment ------------------------------------------------------------------------------

    def target_of(self, member_id: str) -> Partitions:
        """A member's target assignment."""
        return self.targets.of.get(member_id, NO_PARTITIONS)

    def preferred_assignor(
        self, old: ConsumerMember | None = None, new: ConsumerMember | None = None
    ) -> str | None:
        """The assignor that most members would request if `new` replaced `old`.

        Returns None if no member requests an assignor.
        """
        counts = Counter(self.assignors)
        if old is not None:
            _decrement(counts, _assignor_of(old))
        if new is not None:
            counts.update(_assignor_of(new))
        return max(counts, key=lambda name: (counts[name], name), default=None)

    @property
    def state(self) -> GroupState:
        """The group's state, derived from its members and epochs."""
        if not self.members:
            return GroupState.EMPTY
        if self.epoch > self.assignment_epoch:
            return GroupState.ASSIGNING
        epoch = self.assignment_epoch
        if all(member.reconciled_to(epoch) for member in self.members.values()):
            return GroupState.STABLE
        return GroupState.RECONCILING

    def must_refresh(self, now_ms: int) -> bool:
        """Whether the metadata hash has to be computed again."""
        return now_ms >= self.refresh_at or self.epoch < self.refresh_epoch

    def refreshed(self, now_ms: int, epoch: int) -> None:
        """Record that the metadata hash is current as of group epoch `epoch`."""
        self.refresh_at, self.refresh_epoch = now_ms + METADATA_REFRESH_MS, epoch

    def metadata_changed(self) -> None:
        """Invalidate the metadata hash, because subscribed topics have changed."""
        self.refresh_at, self.refresh_epoch = 0, 0

    def only_classics_without(self, leaving: Iterable[ConsumerMember]) -> bool:
        """Whether all members except those in `leaving` use the classic protocol."""
        gone = list(leaving)
        classics = self.classics - sum(member.classic is not None for member in gone)
        return classics == len(self.members) - len(gone)

    def supports_classic(self, protocol_type: str, names: Iterable[str]) -> bool:
        """Whether one of these protocols is supported by all classic members."""
        return protocol_type == CONSUMER and any(
            self.classic_protocols[name] == self.classics for name in names
        )

    # -- offsets and deletion --------------------------------------------------------------------

    @property
    def kind(self) -> str:
        """The group's type in ListGroups."""
        return CONSUMER

    @property
    def protocol_type(self) -> str:
        """The protocol type that the group reports, and that its classic members must use."""
        return CONSUMER

    @property
    def may_expire(self) -> bool:
        """Whether the group may be deleted once its offsets expire."""
        return not self.members

    @property
    def check_delete(self) -> ErrorCode:
        """The error that DeleteGroups returns for this group; NONE if it may be deleted."""
        return ErrorCode.NON_EMPTY_GROUP if self.members else ErrorCode.NONE

    @property
    def offsets_deletable(self) -> bool:
        """Whether OffsetDelete is allowed for this group, which it always is."""
        return True

    def is_subscribed(self, topic: str) -> bool:
        """Whether any member subscribes to the topic."""
        return topic in self.names or topic in self.by_regex

    def offset_age_begins(self, commit_ms: int) -> int | None:
        """The time from which an offset's retention period is counted: the time of its commit."""
        return commit_ms

    def write_tombstones(self, effects: Effects) -> None:
        """Write the records that delete the group."""
        write_group_tombstones(effects, self.group_id, self.members, self.resolved)


def _same_subscription(old: ConsumerMember, new: ConsumerMember) -> bool:
    """Whether two versions of a member agree in every field that the group counts or indexes."""
    return (
        old.names is new.names
        and old.regex == new.regex
        and old.assignor == new.assignor
        and old.classic is new.classic
        and old.instance_id == new.instance_id
        and old.rack_id == new.rack_id
        and old.client_id == new.client_id
    )


def _regex_of(member: ConsumerMember) -> tuple[str, ...]:
    return (member.regex,) if member.regex else ()


def _assignor_of(member: ConsumerMember) -> tuple[str, ...]:
    return () if member.assignor is None else (member.assignor,)


def _decrement(counts: Counter[T], names: Iterable[T]) -> None:
    """Decrement each name's count, and drop those that reach zero."""
    for name in names:
        if counts[name] <= 1:
            counts.pop(name, None)
        else:
            counts[name] -= 1
