"""Bugs in streams groups (KIP-1071): who runs a task, who may commit, who may create topics."""

from tests.planted.bug import Bug

CORE = "server/coordinators/groups/streams/"
MODEL = "tests/server/coordinators/groups/streams/test_streams_model.py::"
NODE = "tests/server/coordinators/groups/streams/test_streams_node.py::"
HISTORY = MODEL + "test_no_task_runs_twice_and_the_group_settles"

BUGS = (
    Bug(
        "a streams task is free while it is being revoked",
        "A member gets a task that another one has not given up.",
        CORE + "group.py",
        "(self.running, has.active | revoking.active)",
        "(self.running, has.active)",
        (HISTORY,),
        "twice",
    ),
    Bug(
        "a streams standby in the process of the active task",
        "Two threads open one state directory.",
        CORE + "reconcile.py",
        "for task in wanted.standby if not _in_process(group, member, task)",
        "for task in wanted.standby",
        (HISTORY,),
        "a process holds a task twice",
    ),
    Bug(
        "a lost streams assignment is not repeated",
        "A member that has lost a response never starts its tasks.",
        CORE + "heartbeat.py",
        " or self.owned not in (None, member.assigned)",
        "",
        (HISTORY,),
    ),
    Bug(
        "a streams task counts as held since the member's former epoch",
        "A commit from before the task came back is accepted.",
        CORE + "reconcile.py",
        "dict.fromkeys(free.active, epoch)",
        "dict.fromkeys(free.active, member.epoch)",
        (NODE + "test_an_old_epoch_commits_only_for_tasks_that_the_member_has_kept",),
    ),
    Bug(
        "a streams topology creates topics without the right",
        "Any member of a group creates topics.",
        "server/handlers/streams_group_heartbeat.py",
        "        if denied:\n",
        "        if False:\n",
        (NODE + "test_topics_are_created_and_described_with_the_rights_of_the_client",),
    ),
)
