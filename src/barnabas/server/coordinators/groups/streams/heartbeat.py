"""Handles StreamsGroupHeartbeat, with which members join, stay alive, leave and get tasks.

`group.py` explains the epochs that a heartbeat advances. A *layout* is the set of tasks and
internal topics that a topology needs (`topology.py`). A member's *profile* is the metadata that it
reports about itself (`member.py`).
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from copy import copy
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from barnabas.server.coordinators.core.effects import Effects, Now, Ticket
from barnabas.server.coordinators.groups.classic.group import ClassicGroup, ClassicGroupState
from barnabas.server.coordinators.groups.records.streams_group_metadata_value import (
    LastAssignmentConfig,
    StreamsGroupMetadataValue,
)
from barnabas.server.coordinators.groups.streams import membership, records
from barnabas.server.coordinators.groups.streams.endpoints import (
    endpoints_epoch,
    partitions_by_endpoint,
)
from barnabas.server.coordinators.groups.streams.group import (
    NO_OFFSETS,
    NO_TOPOLOGY,
    DelayTimer,
    RevocationTimer,
    SessionTimer,
    StreamsGroup,
    TaskOffsets,
    find_group,
)
from barnabas.server.coordinators.groups.streams.member import (
    JOINING,
    LEFT_TEMPORARILY,
    NO_TASKS,
    TASK_BYTES,
    MemberState,
    StreamsMember,
    Task,
    Tasks,
    by_subtopology,
    tasks_of,
)
from barnabas.server.coordinators.groups.streams.reconcile import reconcile
from barnabas.server.coordinators.groups.streams.settings import settings_of
from barnabas.server.coordinators.groups.streams.targets import RACK_TAGS, STANDBYS, write_targets
from barnabas.server.coordinators.groups.streams.topology import (
    Layout,
    StatusCode,
    Topology,
    summary,
    topology_of,
)
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.streams_group_heartbeat_response import (
    Status,
    StreamsGroupHeartbeatResponse,
    TaskIds,
)

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.context import RequestContext
    from barnabas.server.coordinators.groups.state import GroupsState
    from barnabas.wire.messages.streams_group_heartbeat_request import (
        StreamsGroupHeartbeatRequest,
        TaskOffset,
    )


class Heartbeat(NamedTuple):
    """A request that has passed `check_request`, its sender, and the group's rack-aware tags."""

    request: StreamsGroupHeartbeatRequest
    context: RequestContext
    rack_tags: Sequence[str] = ()


def refuse(error: ErrorCode, text: str | None = None) -> StreamsGroupHeartbeatResponse:
    """A StreamsGroupHeartbeat error response."""
    return StreamsGroupHeartbeatResponse(error_code=error, error_message=text)


def decide(
    state: GroupsState, heartbeat: Heartbeat, ticket: Ticket, now: Now
) -> tuple[Effects, Layout | None]:
    """Handle a heartbeat. Returns its effects and the group's layout.

    The caller must create the internal topics in the layout's `missing`. The layout is None after
    an error, or if the member leaves.
    """
    request, effects = heartbeat.request, Effects()
    try:
        if request.member_epoch < JOINING:
            membership.leave(find_group(state, request.group_id), request, effects)
            response = StreamsGroupHeartbeatResponse(
                0, 0, None, request.member_id, request.member_epoch
            )
            return effects.reply(ticket, response), None
        decision = _Decision(state, heartbeat, effects, now)
        response = decision.run()
    except KafkaError as error:
        return Effects().reply(ticket, refuse(error.code, error.message)), None
    # The decision refers to its effects, so they must not refer back to it.
    undo = partial(_undo, state, decision.group, request.member_id, decision.session_end_ms)
    effects.refused = lambda error: undo().reply(ticket, refuse(error))
    return effects.reply(ticket, response), decision.layout


def _undo(state: GroupsState, group: StreamsGroup, member_id: str, session_end_ms: int) -> Effects:
    """Clean up after a heartbeat's failed write.

    A member that is already in the group is still alive, so its session is restarted. For a new
    member, the offsets that it reported are dropped.
    """
    effects = Effects()
    if member_id in group.members:
        effects.set_timer(SessionTimer(group.group_id, member_id), session_end_ms)
    else:
        group.set_offsets(member_id, None)
        state.weigh(group.group_id)
    return effects


class _Decision:
    """The handling of one heartbeat from a member that joins or stays in the group.

    The group does not reflect this heartbeat until its records are replayed. So `stored` is the
    member as the group still has it (None if it is new), and `member` is the member as it will be.
    """

    def __init__(
        self, state: GroupsState, heartbeat: Heartbeat, effects: Effects, now: Now
    ) -> None:
        self.state, self.heartbeat, self.effects, self.now = state, heartbeat, effects, now
        request = self.request = heartbeat.request
        self.settings = settings_of(state, request.group_id)
        self.session_end_ms = now.monotonic + self.settings.session_ms
        self.statuses: list[Status] = []
        self.owned: Tasks | None = None
        if request.active_tasks is not None:
            standby = (request.standby_tasks or []) + (request.warmup_tasks or [])
            self.owned = Tasks(tasks_of(request.active_tasks), tasks_of(standby))
        self.joins = request.member_epoch == JOINING
        group = self.group = self._find_group()
        self.stored: StreamsMember | None
        if self.joins:
            self.stored = membership.find_joining(group, request, self.settings.max_size)
        else:
            self.stored = membership.find_member(group, request)
            membership.check_epoch(self.stored, request.member_epoch, self.owned)
        self.member = self.stored or StreamsMember(request.member_id)
        self.targets: Mapping[str, Tasks] = group.targets
        self.topology = self._find_topology()
        self.layout = group.layout(state, self.topology)

    def run(self) -> StreamsGroupHeartbeatResponse:
        """Write the records for everything that changed, and return the response.

        Raises `KafkaError`.
        """
        group, request = self.group, self.request
        self._check_tasks()
        if self.member.epoch == LEFT_TEMPORARILY:
            self._resume_static()
        metadata = self._update_metadata(rebalance=self._update_profile())
        self._keep_offsets()
        epoch = group.assignment_epoch
        if metadata.epoch > epoch and self._may_assign():
            epoch = metadata.epoch
            self.targets = write_targets(
                group, self._members(), self.layout, metadata, self.effects, self.now, self.targets
            )
        before = self.member.assigned
        self._reconcile(epoch)
        self.effects.set_timer(SessionTimer(group.group_id, request.member_id), self.session_end_ms)
        if request.shutdown_application:
            group.shutdown_by = group.shutdown_by or request.member_id
        return self._response(before)

    def _find_group(self) -> StreamsGroup:
        """Find the group. A joining member creates it, or converts an empty classic group.

        A converted group keeps its offsets.
        """
        group_id = self.request.group_id
        found = self.state.groups.get(group_id)
        if self.joins and found is None:
            return StreamsGroup(group_id)
        if self.joins and isinstance(found, ClassicGroup):
            if found.state is not ClassicGroupState.EMPTY:
                text = f"Group {group_id} has members of the classic protocol; stop them all first."
                raise KafkaError(ErrorCode.GROUP_ID_NOT_FOUND, text)
            found.write_tombstones(self.effects)
            return StreamsGroup(group_id)
        return find_group(self.state, group_id)

    def _find_topology(self) -> Topology:
        known = self.group.topology
        if self.request.topology is None:
            return known
        sent = topology_of(self.request.topology)
        if known is NO_TOPOLOGY:
            records.write_topology(self.effects, self.group.group_id, sent)
            return sent
        if sent.epoch >= known.epoch and not sent.same_as(known):
            raise KafkaError(
                ErrorCode.INVALID_REQUEST,
                f"Group {self.group.group_id} has a different topology, and topology updates are "
                "not supported. Use a new application.id, or delete the group and its offsets.",
            )
        return known

    def _check_tasks(self) -> None:
        if self.owned is not None and self.layout.problem is None:
            for task in sorted(self.owned.active | self.owned.standby):
                if not self._exists(task):
                    text = f"The topology has no task {task.subtopology}_{task.partition}."
                    raise KafkaError(ErrorCode.INVALID_REQUEST, text)

    def _exists(self, task: Task) -> bool:
        return 0 <= task.partition < self.layout.tasks.get(task.subtopology, 0)

    def _resume_static(self) -> None:
        """Move a static member's tasks to the member id under which it has returned."""
        group_id, old_id, new_id = (
            self.group.group_id,
            self.member.member_id,
            self.request.member_id,
        )
        self.member = self.member._replace(member_id=new_id, epoch=JOINING, previous_epoch=JOINING)
        target = self.targets.get(old_id, NO_TASKS)
        self.targets = {**self.targets, new_id: target}
        if old_id != new_id:
            self.group.write_removal(self.effects, old_id)
            records.write_profile(self.effects, group_id, self.member)
            records.write_target(self.effects, group_id, new_id, target)
        records.write_current(self.effects, group_id, self.member)

    def _members(self) -> dict[str, StreamsMember]:
        members = dict(self.group.members)
        if self.stored is not None:
            del members[self.stored.member_id]
        return members | {self.member.member_id: self.member}

    def _update_profile(self) -> bool:
        """Write the member's profile if it changed. Returns whether a new assignment is needed."""
        old, stored = self.member.profile, self.stored
        new = membership.profile_of(old, self.heartbeat.context, self.request)
        self.member = self.member._replace(profile=new)
        if stored is not None and (new, self.member.member_id) == (old, stored.member_id):
            return False
        more = self.member.client_bytes - (stored.client_bytes if stored else 0)
        more += self.topology.weight - self.group.topology.weight
        self.state.weights.admit(self.group, int(stored is None), more)
        records.write_profile(self.effects, self.group.group_id, self.member)
        return stored is None or new.instance_id is None or old.affects_assignment(new)

    def _update_metadata(self, *, rebalance: bool) -> StreamsGroupMetadataValue:
        """Bump the group epoch if an input of the assignment changed. Returns the group's metadata."""
        group, layout = self.group, self.layout
        configs = [LastAssignmentConfig(STANDBYS, str(self.settings.standbys))]
        if self.heartbeat.rack_tags:
            configs.append(LastAssignmentConfig(RACK_TAGS, ",".join(self.heartbeat.rack_tags)))
        old, new = copy(group.metadata), copy(group.metadata)
        old.last_assignment_configs = sorted(old.last_assignment_configs or (), key=lambda c: c.key)
        new.last_assignment_configs = configs
        new.metadata_hash = layout.metadata_hash
        new.validated_topology_epoch = self.topology.epoch if layout.problem is None else -1
        if rebalance or new != old:
            # Each copy of a task is stored twice: in a target and in a current assignment.
            needed = 2 * TASK_BYTES * sum(layout.tasks.values()) * (1 + self.settings.standbys)
            has = 2 * TASK_BYTES * sum(each.size for each in group.targets.values())
            if new != old and needed > has:
                self.state.weights.admit(group, 0, 0, at_least=needed - has)
            new.epoch += 1
            records.write_metadata(self.effects, group.group_id, new)
        return new

    def _keep_offsets(self) -> None:
        """Store the task offsets that the member reports, unless memory is short.

        The offsets only guide the assignor, so it is safe to drop them.
        """
        group, request = self.group, self.request
        if request.task_offsets is None and request.task_end_offsets is None:
            return
        old = group.offsets.get(request.member_id, NO_OFFSETS)
        new = TaskOffsets(
            self._offsets(request.task_offsets, old.positions),
            self._offsets(request.task_end_offsets, old.ends),
        )
        fits = self.state.weights.account.allowance.fits(new.weight - old.weight, 0, known=False)
        group.set_offsets(request.member_id, new if fits else None)
        self.state.weigh(group.group_id)

    def _offsets(
        self, sent: list[TaskOffset] | None, old: Mapping[Task, int]
    ) -> Mapping[Task, int]:
        if sent is None:
            return old
        found = {Task(each.subtopology_id, each.partition): each.offset for each in sent}
        if len(found) < len(sent):
            raise KafkaError(ErrorCode.INVALID_REQUEST, "The offsets name a task twice.")
        return {task: offset for task, offset in found.items() if self._exists(task)}

    def _may_assign(self) -> bool:
        group, settings = self.group, self.settings
        if group.unassigned and settings.initial_delay_ms:
            if not group.members:
                at_ms = self.now.monotonic + settings.initial_delay_ms
                self.effects.set_timer(DelayTimer(group.group_id), at_ms)
            cause = "streams.initial.rebalance.delay.ms"
        elif (
            group.assignment_ms
            and 0 <= self.now.wall - group.assignment_ms < settings.assignment_ms
        ):
            cause = "streams.assignment.interval.ms"
        else:
            return True
        detail = f"The assignment waits for {cause}."
        self.statuses.append(Status(StatusCode.ASSIGNMENT_DELAYED, detail))
        return False

    def _reconcile(self, epoch: int) -> None:
        group_id, member = self.group.group_id, self.member
        target = self.targets.get(member.member_id, NO_TASKS)
        self.member = reconcile(self.group, member, epoch, target, self.owned)
        if self.member != member:
            records.write_current(self.effects, group_id, self.member)
            timer = RevocationTimer(group_id, member.member_id)
            if self.member.state is MemberState.UNREVOKED:
                at_ms = self.now.monotonic + member.profile.rebalance_timeout_ms
                self.effects.set_timer(timer, at_ms)
            else:
                self.effects.cancel_timer(timer)

    def _response(self, before: Tasks) -> StreamsGroupHeartbeatResponse:
        member, request = self.member, self.request
        response = StreamsGroupHeartbeatResponse(
            member_id=member.member_id,
            member_epoch=member.epoch,
            heartbeat_interval_ms=self.settings.heartbeat_ms,
            task_offset_interval_ms=self.settings.task_offset_ms,
            acceptable_recovery_lag=self.settings.recovery_lag,
            status=list(self._all_statuses()),
            endpoint_information_epoch=endpoints_epoch(
                self.group, self.stored, member, self.layout
            ),
        )
        # If the member reports tasks that differ from its assignment, it may have lost a response.
        # Send the assignment again in that case too.
        if self.joins or member.assigned != before or self.owned not in (None, member.assigned):
            response.active_tasks = _listed(member.assigned.active)
            response.standby_tasks = _listed(member.assigned.standby)
            response.warmup_tasks = []
        if response.endpoint_information_epoch != request.endpoint_information_epoch:
            members = self._members().values()
            response.partitions_by_user_endpoint = partitions_by_endpoint(
                members, self.topology, self.layout
            )
        return response

    def _all_statuses(self) -> Iterator[Status]:
        profile = self.member.profile
        if profile.topology_epoch < self.topology.epoch:
            epochs = f"{profile.topology_epoch}, but the group's is {self.topology.epoch}"
            yield Status(StatusCode.STALE_TOPOLOGY, f"The member's topology epoch is {epochs}.")
        yield from self.statuses
        if self.layout.problem is not None:
            yield Status(*self.layout.problem)
        if self.group.shutdown_by is not None:
            detail = (
                f"Member {self.group.shutdown_by} has asked the whole application to shut down."
            )
            yield Status(StatusCode.SHUTDOWN_APPLICATION, detail)
        absent = set(self.heartbeat.rack_tags).difference(key for key, _ in profile.tags)
        if absent and self.heartbeat.context.api_version >= 1:
            detail = f"Rack-aware standby tasks need client.tag.<name> for: {summary(absent)}."
            yield Status(StatusCode.MISSING_CLIENT_TAGS, detail)


def _listed(tasks: Iterable[Task]) -> list[TaskIds]:
    return [TaskIds(*each) for each in by_subtopology(tasks)]
