"""This node's group coordinator, which connects the group shards to its config and metadata.

A shard (`groups/shard.py`) is the pure state machine of one partition of __consumer_offsets. This
module runs the work that takes too long for one call into a shard: matching regular expressions
against topic names, and deleting the offsets of deleted topics and groups.
"""

from collections.abc import Callable, Generator
from typing import TYPE_CHECKING, Any, Final

from barnabas.server.config.own import MEMBERS_BYTES, OFFSETS_BYTES
from barnabas.server.controller.internal_topics import CONSUMER_OFFSETS, partitions_wanted
from barnabas.server.coordinators.core.effects import Effects, Now
from barnabas.server.coordinators.fast_path import KnownRequests
from barnabas.server.coordinators.groups.administration import deletion_bytes
from barnabas.server.coordinators.groups.classic.issued_member_ids import (
    IssuedMemberId,
    IssuedMemberIds,
)
from barnabas.server.coordinators.groups.classic.joining import JoiningMembers
from barnabas.server.coordinators.groups.consumer.assignors import CLASS_NAMES
from barnabas.server.coordinators.groups.consumer.group import Resolved
from barnabas.server.coordinators.groups.counters import GroupCounters
from barnabas.server.coordinators.groups.offsets.tombstones import deleted
from barnabas.server.coordinators.groups.record_types import GROUP_RECORDS
from barnabas.server.coordinators.groups.settings import (
    ConsumerGroupSettings,
    GroupSettings,
    ShareGroupSettings,
    StreamsGroupSettings,
)
from barnabas.server.coordinators.groups.shard import GroupShard
from barnabas.server.coordinators.kept_offsets import KeptOffsets
from barnabas.server.coordinators.metadata_view import GroupConfigs, ImageTopics
from barnabas.server.coordinators.response_handles import FutureHandle, RequestHandle
from barnabas.server.coordinators.runtime import CoordinatorRuntime, Settings
from barnabas.server.requests.limit_log import LimitLog, allowance_of
from barnabas.server.requests.limits import SUBSCRIBED_BYTES
from barnabas.wire.errors import ErrorCode
from barnabas.wire.uuids import to_hyphenated

if TYPE_CHECKING:
    from barnabas.server.config.broker import BrokerConfig
    from barnabas.server.coordinators.groups.classic.member import ClassicMember
    from barnabas.server.coordinators.groups.state import Resolution
    from barnabas.server.coordinators.parts import CoordinatorParts
    from barnabas.server.metadata.delta import MetadataDelta
    from barnabas.server.metadata.image import MetadataImage
    from barnabas.wire.messages.delete_groups_response import DeleteGroupsResponse

_MINUTE_MS: Final = 60_000


class GroupCoordinator:
    """The interface through which request handlers reach groups and their offsets."""

    def __init__(self, parts: CoordinatorParts) -> None:
        node = self._node = parts.node
        self._settings = group_settings(node.config)
        topics, configs = ImageTopics(node), GroupConfigs(node)
        self._configs = configs
        self.counters = GroupCounters()
        self.known = KnownRequests()
        self._issued_ids = IssuedMemberIds()
        self._joining = JoiningMembers()
        self._deleting = False
        """Whether a task is writing the tombstones for deleted topics and groups."""
        self._too_large = LimitLog(
            node.clock,
            "a group is not deleted: it has too many offsets for one batch; delete them topic by "
            f"topic first, or raise max.message.bytes of {CONSUMER_OFFSETS}",
        )
        members = allowance_of(node, MEMBERS_BYTES, "members of groups", "groups list")
        offsets = allowance_of(node, OFFSETS_BYTES, "committed offsets", "groups list")

        def new_id() -> str:
            return to_hyphenated(node.ports.random.bytes(16))

        def make_shard(_: int) -> GroupShard:
            shard = GroupShard(
                self._settings,
                new_id,
                topics,
                configs,
                self.counters,
                self._issued_ids,
                self._joining,
            )
            shard.state.weights.account.allowance = members
            shard.state.offsets.account.allowance = offsets
            return shard

        self.runtime: CoordinatorRuntime[GroupShard] = CoordinatorRuntime(
            node,
            parts.logs,
            CONSUMER_OFFSETS,
            GROUP_RECORDS,
            make_shard,
            Settings(
                partitions=lambda: partitions_wanted(node, CONSUMER_OFFSETS),
                codec=node.config.get_int("offsets.topic.compression.codec"),
                write_timeout_ms=node.config.get_int("offsets.commit.timeout.ms"),
            ),
        )
        self._kept: KeptOffsets | None = None
        if self._settings.keeps_offsets:
            self._kept = KeptOffsets(parts, self.runtime, offsets, self._settings.offsets_check_ms)

    @property
    def serves_consumers(self) -> bool:
        """Whether the configuration allows consumer groups."""
        return self._settings.consumer.served

    def is_full(self, more: int) -> bool:
        """Whether `more` bytes would take consumer groups' subscriptions over their memory limit."""
        used = sum(s.state.subscribed_bytes for s in self.runtime.shards)
        return used + more > SUBSCRIBED_BYTES

    def run(
        self, group_id: str, ticket: RequestHandle, decide: Callable[[GroupShard, Now], Effects]
    ) -> None:
        """Run `decide` on the group's shard. The effects that it returns respond to `ticket`.

        Afterwards this enforces two limits of the node. It evicts the oldest member ids that were
        issued with MEMBER_ID_REQUIRED if there are too many. It also evicts members between
        JoinGroup and SyncGroup if they take too much memory.
        """
        self.runtime.run(group_id, self._and_resolve(group_id, decide), ticket)
        while self._issued_ids.too_many:
            self._forget(self._issued_ids.take_oldest())
        while surplus := self._joining.evict_one():
            self._evict_member(*surplus)
        if self._kept is not None:
            self._kept.check_memory()

    def _forget(self, given: IssuedMemberId) -> None:
        number = self.runtime.partition_of(given.group_id)
        self.runtime.act(number, lambda shard, now: shard.forget_id(given, now))

    def _evict_member(self, group_id: str, member: ClassicMember) -> None:
        number = self.runtime.partition_of(group_id)
        self.runtime.act(number, lambda shard, now: shard.forget_member(group_id, member, now))

    def _and_resolve(
        self, group_id: str, decide: Callable[[GroupShard, Now], Effects]
    ) -> Callable[[GroupShard, Now], Effects]:
        """Wrap `decide` so that it also starts matching any regular expressions that it queued."""

        def both(shard: GroupShard, now: Now) -> Effects:
            effects = decide(shard, now)
            for resolution in shard.take_resolutions():
                number = self.runtime.partition_of(group_id)
                self._node.spawn(self._resolve(number, resolution))
            return effects

        return both

    async def _resolve(self, number: int, resolution: Resolution) -> None:
        """Match a group's regular expressions against all topics, and pass the result to its shard.

        The matching yields to the event loop every few milliseconds. Topics that the requesting
        client may not describe are left out.
        """
        from barnabas.server.coordinators.groups.consumer.regex import resolve_in_steps

        node = self._node
        version, begun_ms = node.image.provenance.offset, node.clock.wall_ms()
        found: dict[str, set[str]] = {}
        names = list(node.image.topics.by_name)
        for _ in resolve_in_steps(resolution.regexes, names, found):
            await node.clock.sleep(0)
        may_describe = resolution.context.may_describe
        allowed = {name for name in set().union(*found.values()) if may_describe(name)}
        answer = {
            regex: Resolved(frozenset(matches & allowed), version, begun_ms)
            for regex, matches in found.items()
        }
        self.runtime.act(
            number,
            lambda shard, now: shard.regexes_resolved(resolution.group_id, answer, now),
        )

    async def ask(
        self, group_id: str, decide: Callable[[GroupShard, Now, FutureHandle], Effects]
    ) -> Any:
        """Run `decide` on the group's shard, and return its response instead of sending it.

        This serves requests that name several groups. Raises `KafkaError`.
        """
        ticket = FutureHandle()
        self.runtime.run(group_id, lambda shard, now: decide(shard, now, ticket), ticket)
        return await ticket.response()

    async def ask_partition(
        self, number: int, decide: Callable[[GroupShard, Now, FutureHandle], Effects]
    ) -> Any:
        """Like `ask`, but for the shard of partition `number`. Raises `KafkaError`."""
        ticket = FutureHandle()
        self.runtime.run_on(number, lambda shard, now: decide(shard, now, ticket), ticket)
        return await ticket.response()

    def _configure(self) -> None:
        """Read the group settings again, and pass them to all active shards."""
        self._settings = group_settings(self._node.config)
        for number in self.runtime.loaded():
            shard = self.runtime.shard(number)
            if shard is not None:
                shard.state.settings = self._settings

    def publish(self, old: MetadataImage, new: MetadataImage, delta: MetadataDelta) -> None:
        """Apply changes of configs and topics, and delete the offsets of deleted topics."""
        self.runtime.publish(old, new, delta)
        if delta.configs is not None:
            self._configs.forget(delta.configs.changed)
            self._configure()
        if delta.topics is None:
            return
        changed = [new.topics.by_id[each].name for each in delta.topics.changed]
        changed += [topic.name for topic in delta.topics.deleted.values()]
        for number in self.runtime.loaded():
            shard = self.runtime.shard(number)
            if shard is not None:
                shard.topics_changed(changed, created=bool(delta.topics.created_names))
        if not delta.topics.deleted:
            return
        gone = [(topic.name, topic_id) for topic_id, topic in delta.topics.deleted.items()]
        for number in self.runtime.loaded():
            shard = self.runtime.shard(number)
            if shard is not None:
                shard.topics_deleted(gone, self.runtime.end_offset(number))
                self._start_deletions()

    async def delete_group(self, group_id: str) -> ErrorCode:
        """Delete one group for a DeleteGroups request, and return its result. Raises `KafkaError`."""

        def decide(shard: GroupShard, now: Now, ticket: FutureHandle) -> Effects:
            del now
            number = self.runtime.partition_of(group_id)
            # Kafka writes all of a group's tombstones in one batch, and refuses to delete a group
            # whose tombstones do not fit.
            limit = self.runtime.batch_limit(number)
            if not self.runtime.codec and deletion_bytes(shard.state, group_id) > limit:
                self._too_large.note()
                return Effects().reply(ticket, deleted(group_id, ErrorCode.UNKNOWN_SERVER_ERROR))
            effects = shard.delete_group(group_id, ticket, self.runtime.end_offset(number))
            if shard.deletions_pending:
                self._start_deletions()
            return effects

        answer: DeleteGroupsResponse = await self.ask(group_id, decide)
        return ErrorCode(answer.results[0].error_code)

    def _start_deletions(self) -> None:
        """Start writing the queued tombstones of deleted topics and groups in the background."""
        if not self._deleting:
            self._deleting = True
            self._node.spawn(self._node.slices.run(self._steps()))

    def _steps(self) -> Generator[None]:
        try:
            while deletions_pending := [
                n for n in self.runtime.loaded() if self._has_pending_deletions(n)
            ]:
                for number in deletions_pending:
                    while self._has_pending_deletions(number):
                        self.runtime.act(number, lambda shard, _: shard.continue_deletions())
                        yield
        finally:
            self._deleting = False

    def _has_pending_deletions(self, number: int) -> bool:
        shard = self.runtime.shard(number)
        return shard is not None and shard.deletions_pending

    def stop(self) -> None:
        """Write the pending tombstones, which would otherwise be lost, and unload all shards."""
        for _ in self._steps():
            pass
        if self._kept is not None:
            self._kept.stop()
        self.runtime.stop()


def group_settings(config: BrokerConfig) -> GroupSettings:
    """Read the settings of groups from the node's configuration."""
    policy = config.get_str("group.consumer.migration.policy").lower()
    return GroupSettings(
        min_session_ms=config.get_int("group.min.session.timeout.ms"),
        max_session_ms=config.get_int("group.max.session.timeout.ms"),
        max_size=config.get_int("group.max.size"),
        initial_rebalance_delay_ms=config.get_int("group.initial.rebalance.delay.ms"),
        offset_metadata_max_bytes=config.get_int("offset.metadata.max.bytes"),
        offsets_retention_ms=config.get_int("offsets.retention.minutes") * _MINUTE_MS,
        keeps_offsets=not config.is_set("offsets.retention.minutes"),
        offsets_check_ms=config.get_int("offsets.retention.check.interval.ms"),
        consumer=ConsumerGroupSettings(
            assignors=tuple(
                CLASS_NAMES.get(name, name) for name in config.get_list("group.consumer.assignors")
            ),
            max_size=config.get_int("group.consumer.max.size"),
            upgrade=policy in ("bidirectional", "upgrade"),
            downgrade=policy in ("bidirectional", "downgrade"),
            mixed=policy != "disabled",
            session_ms=config.get_int("group.consumer.session.timeout.ms"),
            heartbeat_ms=config.get_int("group.consumer.heartbeat.interval.ms"),
            assignment_ms=config.get_int("group.consumer.assignment.interval.ms"),
            regex_refresh_ms=config.get_int("group.consumer.regex.refresh.interval.ms"),
            served="consumer" in config.get_list("group.coordinator.rebalance.protocols"),
        ),
        share=ShareGroupSettings(
            max_size=config.get_int("group.share.max.size"),
            session_ms=config.get_int("group.share.session.timeout.ms"),
            heartbeat_ms=config.get_int("group.share.heartbeat.interval.ms"),
            assignment_ms=config.get_int("group.share.assignment.interval.ms"),
        ),
        streams=StreamsGroupSettings(
            max_size=config.get_int("group.streams.max.size"),
            session_ms=config.get_int("group.streams.session.timeout.ms"),
            heartbeat_ms=config.get_int("group.streams.heartbeat.interval.ms"),
            assignment_ms=config.get_int("group.streams.assignment.interval.ms"),
            initial_delay_ms=config.get_int("group.streams.initial.rebalance.delay.ms"),
            standbys=config.get_int("group.streams.num.standby.replicas"),
            task_offset_ms=config.get_int("group.streams.task.offset.interval.ms"),
            recovery_lag=config.get_int("group.streams.acceptable.recovery.lag"),
        ),
    )
