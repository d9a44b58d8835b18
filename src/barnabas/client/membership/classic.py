"""A consumer in a classic group: its subscription, its assignors and the partitions it owns.

`join_sync` runs the protocol, and describes its phases. This module decides what is revoked and
assigned in a rebalance:

| when                   | eager                    | cooperative (KIP-429)                      |
|------------------------|--------------------------|--------------------------------------------|
| before JoinGroup       | revoke all partitions    | revoke only those of unsubscribed topics   |
| after SyncGroup        | assign all partitions    | assign the new ones, revoke the missing    |
|                        |                          | ones, and rejoin if any were revoked       |
| the generation is lost | lose all partitions      | lose all partitions                        |

A member is cooperative only if all its assignors are. It does not send JoinGroup while a revocation
is in progress (`_revoking`), so its partitions cannot go to another member before it has had the
chance to commit.

The leader also computes the assignment. It keeps the partition counts that it used in `_snapshot`,
and starts a rebalance when they change, because the coordinator of a classic group does not watch
topics.
"""

from collections.abc import Mapping

from barnabas.client.errors import ClientError
from barnabas.client.membership.assignors import assignor_of
from barnabas.client.membership.events import (
    Assign,
    Describe,
    Event,
    GroupConfig,
    Lose,
    Partitions,
    Released,
    Revoke,
    Subscribed,
    Topics,
)
from barnabas.client.membership.join_sync import JOIN_LAPSE_MS, JoinSyncMember, Phase
from barnabas.client.membership.protocol import (
    CONSUMER,
    NO_GENERATION,
    MemberAssignment,
    Subscription,
    decode_member_assignment,
    decode_subscription,
    encode_assignment,
    encode_subscription,
)
from barnabas.wire.errors import ProtocolError
from barnabas.wire.messages.join_group_response import JoinGroupResponse

__all__ = ["JOIN_LAPSE_MS", "ClassicMember", "Phase"]

NO_PARTITIONS: Partitions = frozenset()
_UNSEEN = -1


class ClassicMember(JoinSyncMember):
    """A classic group's member of protocol type `consumer`."""

    def __init__(self, config: GroupConfig) -> None:
        super().__init__(config, CONSUMER)
        assignors = map(assignor_of, config.partition_assignment_strategy)
        self._assignors = {each.name: each for each in assignors}
        self.cooperative = all(each.cooperative for each in self._assignors.values())
        self.owned: Partitions = NO_PARTITIONS
        self._topics: frozenset[str] = frozenset()
        self._joined_topics: frozenset[str] = frozenset()
        self._last: tuple[Partitions | None, int] = (None, NO_GENERATION)
        self._revoking: Partitions = NO_PARTITIONS
        self._members: Mapping[str, Subscription] = {}
        self._snapshot: Mapping[str, int] | None = None

    @property
    def watched(self) -> frozenset[str]:
        """The topics whose metadata this member needs. For the leader, those of all members."""
        return frozenset(self._snapshot or ()) | self._topics

    @property
    def _wants_to_join(self) -> bool:
        return bool(self._topics)

    @property
    def _may_rejoin(self) -> bool:
        return super()._may_rejoin and not self._revoking

    def _handle(self, event: Event, now: int) -> None:
        match event:
            case Subscribed(topics):
                self._subscribed(topics)
            case Topics(partitions, _):
                self._described(partitions)
            case Released():
                self._revoking = NO_PARTITIONS
                if self.phase is Phase.PREPARING:
                    self.owned = frozenset(n for n in self.owned if self._keeps(n[0]))
                    self._subscribe(now)

    def _keeps(self, topic: str) -> bool:
        return self.cooperative and topic in self._topics

    def _subscribed(self, topics: frozenset[str]) -> None:
        self._topics = topics
        if self.phase is Phase.IDLE or topics != self._joined_topics:
            self._request_rejoin("the subscription changed")

    def _prepare(self, now: int) -> None:
        """Before joining, revoke all partitions (eager), or those of unsubscribed topics."""
        revoking = frozenset(name for name in self.owned if not self._keeps(name[0]))
        if revoking and self.generation >= 0:
            self.phase = Phase.PREPARING
            self._revoking = revoking
            self._out.append(Revoke(revoking))
            return
        self._subscribe(now)

    def _subscribe(self, now: int) -> None:
        self._joined_topics = self._topics
        protocols = []
        for name, assignor in self._assignors.items():
            subscription = Subscription(
                tuple(self._topics),
                assignor.user_data(*self._last),
                tuple(self.owned),
                self.generation,
                self._config.client_rack,
            )
            protocols.append((name, encode_subscription(subscription)))
        self._join(protocols, now)

    def _lose(self) -> None:
        if self.owned or self._revoking:
            self._out.append(Lose(self.owned | self._revoking))
            self.owned = NO_PARTITIONS

    def _unreadable(self, what: str, error: ProtocolError) -> None:
        self._fail(ClientError(f"group {self._config.group_id!r}: {what} is damaged: {error}"))

    def _follow(self) -> None:
        self._snapshot = None
        super()._follow()

    def _lead(self, response: JoinGroupResponse) -> None:
        self._snapshot = None
        try:
            self._members = {
                each.member_id: decode_subscription(each.metadata, each.group_instance_id)
                for each in response.members
            }
        except ProtocolError as error:
            self._unreadable("a member's subscription", error)
            return
        topics = frozenset(topic for each in self._members.values() for topic in each.topics)
        # A static leader has rejoined, and the group keeps its current assignment.
        if response.skip_assignment:
            self._members = {}
            self._snapshot = dict.fromkeys(sorted(topics), _UNSEEN)
            self._sync({})
            return
        self.phase = Phase.DESCRIBING
        self._out.append(Describe(topics))

    def _described(self, partitions: Mapping[str, int]) -> None:
        if self.phase is Phase.DESCRIBING:
            wanted = {topic for each in self._members.values() for topic in each.topics}
            counts = {topic: partitions[topic] for topic in wanted if topic in partitions}
            # A topic that does not exist yet is watched, too.
            self._snapshot = {topic: counts.get(topic, 0) for topic in sorted(wanted)}
            shares = self._assignors[self._protocol].assign(counts, self._members)
            self._sync(
                {
                    member: encode_assignment(share.partitions, share.user_data)
                    if isinstance(share, MemberAssignment)
                    else encode_assignment(share)
                    for member, share in shares.items()
                }
            )
            self._members = {}
        elif self.phase is Phase.STABLE and self._snapshot:
            before = self._snapshot
            now = {topic: partitions.get(topic, 0) for topic in before}
            if any(before[topic] not in (_UNSEEN, count) for topic, count in now.items()):
                self._request_rejoin("the partitions of the group's topics changed")
            self._snapshot = now

    def _assigned(self, data: bytes) -> None:
        """Apply the assignment from SyncGroup: add new partitions, and revoke missing ones."""
        try:
            share = decode_member_assignment(data)
        except ProtocolError as error:
            self._unreadable("the assignment", error)
            return
        assigned = frozenset(share.partitions)
        if any(topic not in self._topics for topic, _ in assigned):
            self._request_rejoin("received assignment does not match the current subscription")
            return
        revoked = self.owned - assigned
        added = assigned - self.owned
        self.owned = assigned
        self._last = (assigned, self.generation)
        on_assignment = getattr(self._assignors[self._protocol], "on_assignment", None)
        if on_assignment is not None:
            on_assignment(share, self.generation)
        if revoked:
            self._revoking = revoked
            self._out.append(Revoke(revoked))
            self._request_rejoin("need to revoke partitions and re-join")
        self._out.append(Assign(added))

    def _leave(self, stay: bool) -> None:
        super()._leave(stay)
        self.owned = NO_PARTITIONS
