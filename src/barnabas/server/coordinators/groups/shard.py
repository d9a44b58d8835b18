"""`GroupShard`: the groups and offsets of one partition of __consumer_offsets, as a state machine.

The shard passes each request, record and timer to the package for the group's type. Work that would
block the event loop is done in small steps: restarting sessions after a load, scanning for expired
offsets, and deleting many offsets.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Final

from barnabas.server.coordinators.core.effects import Effects, Now, Origin, Rows, Ticket, TimerKey
from barnabas.server.coordinators.core.framing import AnyRecord
from barnabas.server.coordinators.groups import administration
from barnabas.server.coordinators.groups.classic import membership, rebalance
from barnabas.server.coordinators.groups.classic.generation import GenerationRecord
from barnabas.server.coordinators.groups.classic.group import ClassicGroup, ClassicGroupState
from barnabas.server.coordinators.groups.classic.issued_member_ids import (
    IssuedMemberId,
    IssuedMemberIds,
)
from barnabas.server.coordinators.groups.classic.join import check_session, join_group
from barnabas.server.coordinators.groups.classic.joining import JoiningMembers
from barnabas.server.coordinators.groups.classic.member import ClassicMember
from barnabas.server.coordinators.groups.classic.rebalance import refuse_join
from barnabas.server.coordinators.groups.classic.records import adopt_generation, group_of
from barnabas.server.coordinators.groups.classic.sync import sync_group
from barnabas.server.coordinators.groups.classic.timers import JoinTimer, SessionTimer, SyncTimer
from barnabas.server.coordinators.groups.consumer import classic_members
from barnabas.server.coordinators.groups.consumer.group import ConsumerGroup, Resolved
from barnabas.server.coordinators.groups.consumer.heartbeat import consumer_heartbeat
from barnabas.server.coordinators.groups.consumer.leaving import deadline_expired
from barnabas.server.coordinators.groups.consumer.replay import replay_consumer
from barnabas.server.coordinators.groups.consumer.subscriptions import regexes_resolved
from barnabas.server.coordinators.groups.consumer.timers import ConsumerTimer
from barnabas.server.coordinators.groups.consumer.topics import Topics
from barnabas.server.coordinators.groups.context import RequestContext
from barnabas.server.coordinators.groups.counters import GroupCounters
from barnabas.server.coordinators.groups.extensions import ExtensionGroup, ExtensionTimer, replay_of
from barnabas.server.coordinators.groups.offsets import commit, fetch
from barnabas.server.coordinators.groups.offsets.bulk import BulkOffsets
from barnabas.server.coordinators.groups.offsets.expiry import Released, ScanPosition, expire
from barnabas.server.coordinators.groups.offsets.table import Committed, OffsetKey, committed_by
from barnabas.server.coordinators.groups.offsets.tombstones import AT_ONCE as LEFT_AT_ONCE
from barnabas.server.coordinators.groups.offsets.tombstones import OffsetTombstones
from barnabas.server.coordinators.groups.records.consumer_group_metadata_key import (
    ConsumerGroupMetadataKey,
)
from barnabas.server.coordinators.groups.records.group_metadata_key import GroupMetadataKey
from barnabas.server.coordinators.groups.records.group_metadata_value import GroupMetadataValue
from barnabas.server.coordinators.groups.records.legacy_offset_commit_key import (
    LegacyOffsetCommitKey,
)
from barnabas.server.coordinators.groups.records.legacy_offset_commit_value import (
    LegacyOffsetCommitValue,
)
from barnabas.server.coordinators.groups.records.offset_commit_key import OffsetCommitKey
from barnabas.server.coordinators.groups.records.offset_commit_value import OffsetCommitValue
from barnabas.server.coordinators.groups.records.streams_group_metadata_key import (
    StreamsGroupMetadataKey,
)
from barnabas.server.coordinators.groups.restart import Restart
from barnabas.server.coordinators.groups.settings import GroupSettings
from barnabas.server.coordinators.groups.state import GroupsState, Resolution
from barnabas.wire.messages.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest
from barnabas.wire.messages.describe_groups_response import DescribedGroup
from barnabas.wire.messages.heartbeat_request import HeartbeatRequest
from barnabas.wire.messages.join_group_request import JoinGroupRequest
from barnabas.wire.messages.leave_group_request import LeaveGroupRequest
from barnabas.wire.messages.list_groups_response import ListedGroup
from barnabas.wire.messages.offset_commit_request import OffsetCommitRequest
from barnabas.wire.messages.offset_delete_request import OffsetDeleteRequest
from barnabas.wire.messages.offset_fetch_request import OffsetFetchRequestGroup
from barnabas.wire.messages.offset_fetch_response import OffsetFetchResponseGroup
from barnabas.wire.messages.sync_group_request import SyncGroupRequest
from barnabas.wire.messages.txn_offset_commit_request import TxnOffsetCommitRequest

EXPIRY: Final = "expiry"
"""The key of the timer that scans for expired offsets."""

RESTART: Final = "restart"
"""The key of the timer that runs the next step of restarting sessions after a load."""

NEW_GROUPS_BYTES_MAX: Final = 1 << 18
"""An expiry scan starts early if the groups created since the last one exceed this many bytes."""
GROUP_BYTES: Final = 2_000
"""The estimated memory of a group, without its id."""
NEW_SHARE: Final = 16
"""An expiry scan starts early only if the new groups are also 1/16 of all groups and offsets.

A scan has to visit every group and offset, so it is not worth starting for fewer new groups.
"""

FENCE_AGAIN_MS: Final = 500
"""The delay before a failed write that removes an expired member is retried, as in Kafka."""


class GroupShard:
    """The groups and offsets of one partition. Implements `core.effects.Shard`."""

    def __init__(
        self,
        settings: GroupSettings,
        new_id: Callable[[], str],
        topics: Topics | None = None,
        configs: Callable[[str], Mapping[str, int]] | None = None,
        counters: GroupCounters | None = None,
        given: IssuedMemberIds | None = None,
        joining: JoiningMembers | None = None,
    ) -> None:
        self.state = GroupsState(settings, new_id, topics, configs, given, joining)
        self._counters = counters or GroupCounters()
        self._active = False
        self._bulk: BulkOffsets | None = BulkOffsets(self.state)
        """The fast loader of offset records; None once loading is complete."""
        self._expired = ScanPosition()
        """The position of the current expiry scan."""
        self._released = Released()
        self._new_names = 0
        """The estimated memory of the groups that were created since the last expiry scan."""
        self._restart: Restart | None = None
        self._deletions = OffsetTombstones(self.state)

    # -- members ---------------------------------------------------------------------------------

    def join_group(
        self, context: RequestContext, request: JoinGroupRequest, ticket: Ticket, now: Now
    ) -> Effects:
        """Handle a JoinGroup, for a classic group or for a classic member of a consumer group."""
        group = self.state.consumer(request.group_id)
        if group is not None and group.members:
            error = check_session(self.state, request)
            if error:
                return Effects().reply(ticket, refuse_join(error, request.member_id))
            return classic_members.join(self.state, group, context, request, ticket, now)
        is_new = request.group_id not in self.state.groups
        effects = join_group(self.state, context, request, ticket, now)
        self.state.weigh(request.group_id)
        return self._count_new_group(request.group_id, effects, now) if is_new else effects

    def forget_id(self, given: IssuedMemberId, now: Now) -> Effects:
        """Invalidate a member id that `IssuedMemberIds` evicted, unless it has been used to join."""
        effects = Effects()
        group = self.state.classic(given.group_id)
        if group is not None and given.member_id in group.pending_ids:
            effects.cancel_timer(SessionTimer(*given))
            membership.session_expired(self.state, group, given.member_id, effects, now)
            self.state.weigh(given.group_id)
        return effects

    def forget_member(self, group_id: str, member: ClassicMember, now: Now) -> Effects:
        """Evict a member that has not sent SyncGroup, to free its memory."""
        effects = Effects()
        group = self.state.classic(group_id)
        if group is not None and group.members.get(member.member_id) is member:
            rebalance.remove_member(group, member, effects)
            rebalance.rebalance_without(self.state, group, effects, now)
            self.state.weigh(group_id)
        return effects

    def sync_group(self, request: SyncGroupRequest, ticket: Ticket, now: Now) -> Effects:
        """Handle a SyncGroup."""
        group = self.state.consumer(request.group_id)
        if group is not None:
            return classic_members.sync(self.state, group, request, ticket, now)
        return sync_group(self.state, request, ticket, now)

    def heartbeat(self, request: HeartbeatRequest, ticket: Ticket, now: Now) -> Effects:
        """Handle a Heartbeat of the classic protocol."""
        group = self.state.consumer(request.group_id)
        if group is not None:
            return classic_members.heartbeat(group, request, ticket, now)
        return membership.heartbeat(self.state, request, ticket, now)

    def leave_group(self, request: LeaveGroupRequest, ticket: Ticket, now: Now) -> Effects:
        """Handle a LeaveGroup. The request must list its members, as it does from version 3."""
        group = self.state.consumer(request.group_id)
        if group is not None:
            return classic_members.leave_group(self.state, group, request, ticket, now)
        effects = membership.leave_group(self.state, request, ticket, now)
        self.state.weigh(request.group_id)
        return effects

    def consumer_group_heartbeat(
        self,
        context: RequestContext,
        request: ConsumerGroupHeartbeatRequest,
        ticket: Ticket,
        now: Now,
    ) -> Effects:
        """Handle a ConsumerGroupHeartbeat."""
        is_new = request.group_id not in self.state.groups
        effects = consumer_heartbeat(self.state, context, request, ticket, now)
        return self._count_new_group(request.group_id, effects, now) if is_new else effects

    def take_resolutions(self) -> list[Resolution]:
        """Remove and return the queued requests to match regular expressions against topics.

        The caller passes each result to `regexes_resolved`.
        """
        taken, self.state.resolutions = self.state.resolutions, []
        return taken

    def regexes_resolved(self, group_id: str, found: Mapping[str, Resolved], now: Now) -> Effects:
        """Store the topics that were found to match a group's regular expressions."""
        return regexes_resolved(self.state, group_id, found, now)

    # -- offsets ---------------------------------------------------------------------------------

    def commit_offsets(
        self, context: RequestContext, request: OffsetCommitRequest, ticket: Ticket, now: Now
    ) -> Effects:
        """Handle an OffsetCommit."""
        return commit.commit_offsets(self.state, context, request, ticket, now)

    def commit_in_transaction(
        self, request: TxnOffsetCommitRequest, ticket: Ticket, now: Now, version: int = 5
    ) -> Effects:
        """Handle a TxnOffsetCommit."""
        return commit.commit_in_transaction(self.state, request, ticket, now, version)

    def fetch_offsets(
        self, request: OffsetFetchRequestGroup, *, require_stable: bool
    ) -> OffsetFetchResponseGroup:
        """Handle an OffsetFetch for one group.

        The caller must delay the response until the log is committed.
        """
        return fetch.fetch_offsets(self.state, request, require_stable=require_stable)

    def delete_offsets(self, request: OffsetDeleteRequest, ticket: Ticket) -> Effects:
        """Handle an OffsetDelete."""
        effects = commit.delete_offsets(self.state, request, ticket)
        self._counters.offset_deletions += tombstones(effects)
        return effects

    # -- administration --------------------------------------------------------------------------

    def list_groups(self, states: list[str], types: list[str]) -> list[ListedGroup]:
        """List this shard's groups that match the filters of a ListGroups."""
        return administration.list_groups(self.state, states, types)

    def describe(self, group_id: str, version: int) -> DescribedGroup:
        """Describe one group for DescribeGroups."""
        return administration.describe(self.state, group_id, version)

    def delete_group(self, group_id: str, ticket: Ticket, end_offset: int) -> Effects:
        """Delete one group for DeleteGroups. `end_offset` is the shard's log end offset.

        A group with many offsets is only queued, and `continue_deletions` deletes it.
        """
        if self.state.offsets.count_at_most(group_id) > LEFT_AT_ONCE:
            self._deletions.add_group(group_id, ticket, end_offset)
            return Effects()
        effects = administration.delete_group(self.state, group_id, ticket)
        self._counters.offset_deletions += tombstones(effects)
        return effects

    def topics_changed(self, names: Iterable[str], *, created: bool) -> None:
        """Note created, deleted or changed topics. Groups react at their next heartbeat."""
        changed = set(names)
        if created:
            self.state.last_new_topics = self.state.topics.version
        self.state.hashes.forget(changed)
        for group in self.state.groups.values():
            if isinstance(group, ConsumerGroup) and not (
                changed.isdisjoint(group.names) and changed.isdisjoint(group.by_regex)
            ):
                group.metadata_changed()
            elif isinstance(group, ExtensionGroup):
                group.topics_changed(changed)

    def topics_deleted(self, topics: Iterable[tuple[str, bytes]], end_offset: int) -> None:
        """Queue the offsets of deleted topics, given as (name, id), for `continue_deletions`.

        `end_offset` is the shard's log end offset.
        """
        self._deletions.add_topics(topics, end_offset)

    @property
    def deletions_pending(self) -> bool:
        """Whether `continue_deletions` has something to do."""
        return bool(self._deletions)

    def continue_deletions(self) -> Effects:
        """Delete more offsets of deleted topics and groups, for about a millisecond."""
        effects, requested = self._deletions.step()
        if requested:
            self._counters.offset_deletions += tombstones(effects)
        return effects

    # -- the log ---------------------------------------------------------------------------------

    def replay(self, record: AnyRecord, origin: Origin) -> None:
        """Apply a record."""
        if isinstance(record, GenerationRecord) and self._adopt(record):
            return
        key, value = record.key, record.value
        if value is None and self._bulk is not None:
            self._bulk.forget()
        if isinstance(key, OffsetCommitKey):
            assert value is None or isinstance(value, OffsetCommitValue)
            self._replay_offset(key, value, origin)
        elif isinstance(key, LegacyOffsetCommitKey):
            # Early releases of Kafka wrote this type, and compaction keeps it. Kafka applies it too.
            assert value is None or isinstance(value, LegacyOffsetCommitValue)
            converted = None
            if value is not None:
                converted = OffsetCommitValue(
                    value.offset, -1, value.metadata, value.commit_timestamp
                )
            self._replay_offset(
                OffsetCommitKey(key.group, key.topic, key.partition), converted, origin
            )
        elif isinstance(key, GroupMetadataKey):
            assert value is None or isinstance(value, GroupMetadataValue)
            self._replay_group(record, key.group, value)
            self.state.weigh(key.group)
        elif (replay := replay_of(key.API_KEY)) is not None:
            replay(self.state, record)
            if self._active and isinstance(key, StreamsGroupMetadataKey) and value is not None:
                self._counters.streams_rebalances += 1
                self._note_rebalance(key.group_id, origin.timestamp)
        else:
            replay_consumer(self.state, record)
            if self._active and isinstance(key, ConsumerGroupMetadataKey) and value is not None:
                self._counters.consumer_rebalances += 1
                self._note_rebalance(key.group_id, origin.timestamp)

    def _note_rebalance(self, group_id: str, at_ms: int) -> None:
        self._counters.note_rebalance(group_id, at_ms, len(self.state.groups[group_id].members))

    def replay_rows(self, rows: Rows, start: int) -> int:
        """Load consecutive offset records in bulk. Returns the index of the first row not loaded."""
        return start if self._bulk is None else self._bulk.take(rows, start)

    def replay_commit(self, place: OffsetKey, committed: Committed) -> None:
        """Like `replay`, for the fast path's non-transactional commit of an existing group."""
        self._counters.offset_commits += self._active
        self.state.offsets.put(place, committed)

    def _replay_offset(
        self, key: OffsetCommitKey, value: OffsetCommitValue | None, origin: Origin
    ) -> None:
        state = self.state
        place = (key.group, key.topic, key.partition)
        if value is None:
            state.offsets.remove(place)
            return
        if key.group not in state.groups:
            # Create a group without members, which only stores offsets.
            state.groups[key.group] = ClassicGroup(key.group, origin.timestamp)
        committed = committed_by(value, origin.offset)
        self._counters.offset_commits += self._active
        if origin.producer_id < 0:
            state.offsets.put(place, committed)
        else:
            state.offsets.put_pending(origin.producer_id, place, committed)

    def _adopt(self, record: GenerationRecord) -> bool:
        """Apply a generation record to the classic group in memory that has just written it.

        Returns False if there is no classic group with that id.
        """
        group = self.state.classic(record.group_id)
        if group is not None:
            completing = group.state is ClassicGroupState.COMPLETING
            adopt_generation(group, record)
            self.state.weigh(record.group_id)
            if completing and group.state is ClassicGroupState.STABLE:
                self._counters.completed_rebalances += 1
                self._note_rebalance(record.group_id, group.state_ms)
        return group is not None

    def _replay_group(
        self, record: AnyRecord, group_id: str, value: GroupMetadataValue | None
    ) -> None:
        groups = self.state.groups
        group = self.state.classic(group_id)
        if value is None:
            if group is not None:
                del groups[group_id]
            return
        if self._active and group is not None:
            return  # a new group is already in memory, and its record adds nothing
        group = self.state.take_downgraded(record) or group_of(group_id, value)
        group.needs_rebalance = not self._active and group_id == self.state.removed
        self.state.removed = ""
        groups[group_id] = group

    def replay_marker(self, producer_id: int, producer_epoch: int, *, commit: bool) -> None:
        """Apply or discard a transaction's pending offsets."""
        del producer_epoch
        self.state.offsets.end_transaction(producer_id, commit=commit)

    def activate(self, now: Now) -> Effects:
        """Restart all sessions, and rebalance groups that exceed the current size limit."""
        self._active = True
        self._bulk = None
        self.state.weights.account.open()
        self.state.offsets.account.open()
        effects = Effects()
        effects.set_timer(EXPIRY, now.monotonic + self.state.settings.offsets_check_ms)
        self._restart = Restart(self.state)
        return effects.merge(self._continue_restart(now))

    def _continue_restart(self, now: Now) -> Effects:
        """Restart some sessions, and schedule the rest for the next iteration of the event loop."""
        effects = Effects()
        if self._restart is not None and self._restart.step(effects, now):
            effects.set_timer(RESTART, now.monotonic)
        else:
            self._restart = None
        return effects

    def timer(self, key: TimerKey, now: Now) -> Effects:
        """Handle a session timeout, the end of a rebalance phase, or the expiry scan."""
        if key == EXPIRY:
            return self._expire(now)
        if key == RESTART:
            return self._continue_restart(now)
        effects = Effects()
        if isinstance(key, ConsumerTimer | ExtensionTimer):
            if isinstance(key, ExtensionTimer):
                key.expired(self.state, effects, now)
            else:
                deadline_expired(self.state, key, effects, now)
            effects.refused = lambda _: _retry_fence(key, now)
            return effects
        assert isinstance(key, JoinTimer | SyncTimer | SessionTimer)
        group = self.state.classic(key.group_id)
        if group is None:
            return effects
        match key:
            case JoinTimer():
                rebalance.join_timer_expired(self.state, group, effects, now)
            case SyncTimer():
                rebalance.sync_timer_expired(self.state, group, effects, now)
            case SessionTimer():
                membership.session_expired(self.state, group, key.member_id, effects, now)
        self.state.weigh(key.group_id)
        return effects

    def _count_new_group(self, group_id: str, effects: Effects, now: Now) -> Effects:
        """Count the memory of a group that may have been created, and start an early scan if due.

        Many new groups trigger an early expiry scan, because creating them costs a client nothing.
        """
        self._new_names += GROUP_BYTES + len(group_id)
        entries = len(self.state.groups) + len(self.state.offsets)
        if self._new_names > max(NEW_GROUPS_BYTES_MAX, entries * GROUP_BYTES // NEW_SHARE):
            effects.set_timer(EXPIRY, now.monotonic)
        return effects

    def release_offsets(self, released: Released, now: Now) -> Effects:
        """Replace the overdue offsets that may expire, and scan for them if there can be any."""
        self._released = released
        if not (released.groups or any(released.log_starts.values())):
            return Effects()
        self._expired = ScanPosition()
        return Effects().set_timer(EXPIRY, now.monotonic)

    def _expire(self, now: Now) -> Effects:
        self._new_names = 0
        effects, further = expire(self.state, now, self._expired, self._released)
        self._expired = further or ScanPosition()
        self._counters.offset_expirations += tombstones(effects)
        # Scan in small steps, so that a million offsets do not block the event loop.
        wait = 1 if further else self.state.settings.offsets_check_ms
        effects.set_timer(EXPIRY, now.monotonic + wait)
        effects.refused = lambda _: self._expire_later(now)
        return effects

    def _expire_later(self, now: Now) -> Effects:
        """Start the scan over after the next interval. Called if writing the tombstones failed."""
        self._expired = ScanPosition()
        return Effects().set_timer(EXPIRY, now.monotonic + self.state.settings.offsets_check_ms)

    def unload(self) -> list[Ticket]:
        """Return the requests that wait for a rebalance or a deletion."""
        self._active = False
        self.state.weights.account.close()
        self.state.offsets.account.close()
        return self._deletions.abandon() + [
            ticket
            for group in self.state.groups.values()
            if isinstance(group, ClassicGroup)
            for ticket in rebalance.waiting(group)
        ]


def _retry_fence(key: TimerKey, now: Now) -> Effects:
    return Effects().set_timer(key, now.monotonic + FENCE_AGAIN_MS)


def tombstones(effects: Effects) -> int:
    """How many offsets these effects delete."""
    return sum(isinstance(each.key, OffsetCommitKey) for each in effects.records)
