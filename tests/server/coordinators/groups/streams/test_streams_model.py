"""Properties of assignment and reconciliation over random groups and histories."""

from collections import Counter
from dataclasses import dataclass, replace
from random import Random

import pytest

from barnabas.server.coordinators.groups.consumer.topics import NoTopics, TopicMetadataView
from barnabas.server.coordinators.groups.context import RequestContext
from barnabas.server.coordinators.groups.settings import StreamsGroupSettings
from barnabas.server.coordinators.groups.shard import GroupShard
from barnabas.server.coordinators.groups.streams.assignor import Candidate, assign
from barnabas.server.coordinators.groups.streams.group import StreamsGroupState, find_group
from barnabas.server.coordinators.groups.streams.heartbeat import Heartbeat, decide
from barnabas.server.coordinators.groups.streams.member import NO_TASKS, Task, Tasks
from barnabas.wire.errors import ErrorCode
from tests.server.coordinators.groups.harness import Harness
from tests.server.coordinators.groups.streams.application import given, heartbeat

ROUNDS = [12, pytest.param(100, marks=pytest.mark.release)]
PARTITIONS = 4


def check_assignment(
    targets: dict[str, Tasks],
    processes: dict[str, str],
    stateful: list[Task],
    stateless: list[Task],
    standbys: int,
) -> None:
    assert Counter(task for each in targets.values() for task in each.active) == Counter(
        stateful + stateless
    )
    copies = min(standbys, len(set(processes.values())) - 1)
    assert Counter(task for each in targets.values() for task in each.standby) == Counter(
        stateful * copies
    )
    held = Counter(
        (processes[m], t) for m, each in targets.items() for t in (*each.active, *each.standby)
    )
    assert set(held.values()) <= {1}
    for tasks in (stateful, stateful + stateless):
        loads = [len(each.active.intersection(tasks)) for each in targets.values()]
        assert max(loads) - min(loads) <= 1


@pytest.mark.parametrize("rounds", ROUNDS)
@pytest.mark.seeds
def test_assignments_are_complete_balanced_and_sticky(seed: int, rounds: int) -> None:
    random = Random(seed)
    for _ in range(rounds):
        stateful, stateless = (
            [Task(name, n) for name in names for n in range(random.randrange(9))]
            for names in ("ab", "cd")
        )
        standbys = random.randrange(3)
        processes = {"first": "0"}
        targets: dict[str, Tasks] = {}
        for step in range(8):
            if len(processes) > 1 and random.random() < 0.3:
                del processes[random.choice(list(processes))]
            else:
                processes[f"m{step}"] = str(random.randrange(4))
            before = {m: targets.get(m, Tasks()) for m in processes}
            members = {m: Candidate(p, before[m], {}) for m, p in processes.items()}
            targets = assign(members, stateful, stateless, standbys)
            check_assignment(targets, processes, stateful, stateless, standbys)
            for member, target in targets.items():
                had, has = (each.active.intersection(stateful) for each in (before[member], target))
                assert had <= has or has <= had, "stateful tasks move only for balance"
            members = {m: Candidate(p, targets[m], {}) for m, p in processes.items()}
            again = assign(members, stateful, stateless, standbys)
            assert [each.active for each in again.values()] == [t.active for t in targets.values()]


def test_a_standby_takes_over_when_the_active_member_leaves() -> None:
    tasks = [Task("0", n) for n in range(3)]
    members = {
        "a": Candidate("a", Tasks(frozenset(tasks[:1])), {}),
        "b": Candidate("b", Tasks(frozenset(tasks[1:2]), frozenset(tasks[2:])), {}),
    }
    assert assign(members, tasks, [], 1)["b"].active == set(tasks[1:])


class AllTopics(NoTopics):
    def by_name(self, name: str) -> TopicMetadataView:
        return TopicMetadataView(name, bytes(16), PARTITIONS)


@dataclass
class Thread:
    """What a stream thread believes."""

    member_id: str
    process: str
    instance: str | None
    epoch: int = 0
    target: Tasks = NO_TASKS
    running: Tasks = NO_TASKS


class Application(Harness):
    """Threads that lose requests and responses, and are slow to give up tasks."""

    def __init__(self, random: Random) -> None:
        self.random = random
        self.streams = StreamsGroupSettings(
            initial_delay_ms=random.choice([0, 500]),
            assignment_ms=random.choice([0, 200]),
            standbys=random.randrange(3),
        )
        self.threads: list[Thread] = []
        super().__init__()

    def _new(self) -> GroupShard:
        return GroupShard(replace(self.settings, streams=self.streams), str, AllTopics())

    def beat(self, thread: Thread, epoch: int, *, lost: bool = False) -> None:
        request = heartbeat(
            thread.member_id,
            epoch,
            thread.running,
            process_id=thread.process,
            instance_id=thread.instance,
        )
        sent = Heartbeat(request, RequestContext("client", "/host", 1))
        response = self.run(
            lambda ticket: decide(self.shard.state, sent, ticket, self.now)[0]
        ).response
        if lost or epoch < 0 or response.error_code == ErrorCode.NOT_COORDINATOR:
            return
        if response.error_code == ErrorCode.FENCED_MEMBER_EPOCH:
            thread.epoch, thread.target, thread.running = 0, Tasks(), Tasks()
            return
        assert response.error_code == ErrorCode.NONE, response
        thread.epoch = response.member_epoch
        if response.active_tasks is not None:
            thread.target = target = given(response)
            active = thread.running.active | target.active
            thread.running = Tasks(active, (thread.running.standby | target.standby) - active)

    def step(self, name: str) -> None:
        random = self.random
        action = random.random()
        self.advance(random.randrange(40))
        if action < 0.06 or not self.threads:
            self.threads.append(Thread(name, str(random.randrange(3)), random.choice([None, name])))
            return
        thread = random.choice(self.threads)
        if action < 0.11:
            self.threads.remove(thread)
            returns = thread.instance is not None and thread.epoch > 0 and random.random() < 0.7
            self.beat(thread, -2 if returns else -1)
            if returns:
                self.threads.append(Thread(name, thread.process, thread.instance))
                self.beat(self.threads[-1], 0)
        elif action < 0.13:
            self.fail_over()
        elif action < 0.35:
            thread.running = thread.target
        else:
            self.refuse = ErrorCode.NOT_COORDINATOR if random.random() < 0.05 else None
            self.beat(thread, thread.epoch, lost=random.random() < 0.15)
            self.refuse = None

    def fail_over(self) -> None:
        """Load the log after compacting a part of it."""
        before, cut = self.snapshot(), self.random.randrange(len(self.log) + 1)
        last = {key: at for at, (key, _, _) in enumerate(self.log[:cut])}
        self.log = [each for at, each in enumerate(self.log) if at >= cut or last[each[0]] == at]
        self.reload()
        assert self.snapshot() == before

    def snapshot(self) -> object:
        if not self.log:
            return None
        group = find_group(self.shard.state, "g")
        memory = self.shard.state.weights.account.total
        return (
            dict(group.members),
            group.targets,
            group.metadata,
            group.instances,
            group.state,
            memory,
        )

    def check(self) -> None:
        active = Counter(task for each in self.threads for task in each.running.active)
        assert set(active.values()) <= {1}, "a task is active twice"
        held = Counter(
            (t.process, task)
            for t in self.threads
            for task in (*t.running.active, *t.running.standby)
        )
        assert set(held.values()) <= {1}, "a process holds a task twice"


@pytest.mark.slow
@pytest.mark.parametrize("rounds", ROUNDS)
@pytest.mark.seeds
def test_no_task_runs_twice_and_the_group_settles(seed: int, rounds: int) -> None:
    random = Random(seed)
    for _ in range(rounds):
        application = Application(random)
        for step in range(120):
            application.step(f"m{step}")
            application.check()
        threads = application.threads
        for _ in range(8):
            application.advance(300)
            for thread in threads:
                thread.running = thread.target
                application.beat(thread, thread.epoch)
                application.check()
        if threads:
            assert find_group(application.shard.state, "g").state is StreamsGroupState.STABLE
            stateless, stateful = ([Task(name, n) for n in range(PARTITIONS)] for name in "01")
            running = {each.member_id: each.running for each in threads}
            processes = {each.member_id: each.process for each in threads}
            check_assignment(running, processes, stateful, stateless, application.streams.standbys)
