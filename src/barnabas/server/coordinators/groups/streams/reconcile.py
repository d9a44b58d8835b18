"""Reconciliation: moves one member of a streams group a step towards its target assignment.

A member first gives up the tasks that are not in its target. It is UNREVOKED until a heartbeat
reports that it has done so. Then it moves to the target's epoch and gets those of its target tasks
that are free. It is UNRELEASED while some of them are not free yet, and STABLE once it has them
all.

An active task is free if no other member runs it. In addition, a task in either role is free only
if no other member of the same process holds it, because those members share a state directory.
"""

from typing import TYPE_CHECKING

from barnabas.server.coordinators.groups.streams.member import (
    NO_TASKS,
    MemberState,
    StreamsMember,
    Task,
    Tasks,
)
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.streams.group import StreamsGroup


def reconcile(
    group: StreamsGroup, member: StreamsMember, epoch: int, target: Tasks, owned: Tasks | None
) -> StreamsMember:
    """Return the member after one step towards `target`, the target assignment of `epoch`.

    `owned` has the tasks that the member reports running, or is None if the heartbeat omits them.
    Raises `KafkaError` FENCED_MEMBER_EPOCH if the member may still run tasks and its state is
    UNKNOWN, which means that a later release wrote the state.
    """
    if member.reconciled_to(epoch):
        return member
    revoking_epoch = member.epoch
    if member.state is MemberState.UNREVOKED:
        if owned is None or owned.overlaps(member.revoking):
            return member
        revoking_epoch += 1
    elif member.state is MemberState.UNKNOWN and owned != NO_TASKS:
        text = "The member's stored state is unknown; it must give up its tasks and join again."
        raise KafkaError(ErrorCode.FENCED_MEMBER_EPOCH, text)
    has = member.assigned
    # A task that only changes its role on this member stays open. An active task becomes a standby
    # immediately, and a standby keeps restoring until it can become active.
    standby = (has.standby & (target.standby | target.active)) | (has.active & target.standby)
    kept = Tasks(has.active & target.active, standby)
    revoking = Tasks(has.active - kept.active, has.standby - kept.standby)
    if revoking.size and (owned is None or owned.overlaps(revoking)):
        return member._replace(
            epoch=revoking_epoch,
            previous_epoch=member.epoch,
            state=MemberState.UNREVOKED,
            assigned=kept,
            revoking=revoking,
            since={task: member.since[task] for task in has.active},
        )
    wanted = Tasks(target.active - kept.active, target.standby - kept.standby)
    free = Tasks(
        frozenset(task for task in wanted.active if _may_run(group, member, task)),
        frozenset(task for task in wanted.standby if not _in_process(group, member, task)),
    )
    return member._replace(
        epoch=epoch,
        previous_epoch=member.epoch,
        state=MemberState.STABLE if free == wanted else MemberState.UNRELEASED,
        assigned=Tasks(kept.active | free.active, (kept.standby - free.active) | free.standby),
        revoking=NO_TASKS,
        since={task: member.since[task] for task in kept.active}
        | dict.fromkeys(free.active, epoch),
    )


def _may_run(group: StreamsGroup, member: StreamsMember, task: Task) -> bool:
    running = any(other != member.member_id for other in group.running.get(task, ()))
    return not running and not _in_process(group, member, task)


def _in_process(group: StreamsGroup, member: StreamsMember, task: Task) -> bool:
    """Whether another thread of the member's process holds the task, in any role."""
    return any(
        other != member.member_id
        and group.members[other].profile.process_id == member.profile.process_id
        for other in group.running.get(task, ()) + group.standing_by.get(task, ())
    )
