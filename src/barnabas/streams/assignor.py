"""Decides which member of the group runs which task, with warm-up replicas as in KIP-441. Pure.

The group's leader calls `assign` in each rebalance (see `rebalance.py`). It works in four steps:

1. Balance. The tasks of each sub-topology are spread evenly, moving as few as possible. This gives
   each task a *target* member.
2. Place. A stateful task goes to its target only if the target's state is recent enough. Otherwise
   it goes to a member that has recent state, and the target gets a *warm-up* replica: a standby
   task that triggers another rebalance when it has caught up. This avoids a pause for a long
   restore.
3. Hand over. A task is never given to one member while another still runs it. The owner gives the
   task up in this rebalance and rejoins, and the new member gets it in the next. Meanwhile the new
   member keeps a stateful task as a standby.
4. Add the standby replicas that `num.standby.replicas` requires.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from typing import NamedTuple

from barnabas.streams.config import StreamsConfig


class TaskId(NamedTuple):
    """A sub-topology, and the partition of its sources that the task reads."""

    subtopology: int
    partition: int

    def __str__(self) -> str:
        return f"{self.subtopology}_{self.partition}"

    @classmethod
    def parse(cls, text: str) -> TaskId:
        """Parse an id such as "0_3". Raises `ValueError`."""
        subtopology, partition = text.split("_")
        return cls(int(subtopology), int(partition))


@dataclass(frozen=True, slots=True)
class MemberState:
    """The tasks and the local state that a member reports when it joins the group."""

    instance: str
    """The id of the member's `KafkaStreams` instance. All processes of an instance share it."""
    generation: int = -1
    """The generation in which `active` was assigned. If two members claim a task, the later wins.
    """
    active: frozenset[TaskId] = frozenset()
    caught_up: frozenset[TaskId] = frozenset()
    """The running tasks, and the restoring and standby tasks within `acceptable.recovery.lag`."""
    offsets: Mapping[TaskId, int] = field(default_factory=dict)
    """For each task with local state, the sum of its changelog offsets."""


@dataclass(slots=True)
class MemberTasks:
    """The tasks that an assignment gives to a member."""

    active: set[TaskId] = field(default_factory=set)
    standby: set[TaskId] = field(default_factory=set)
    warmup: set[TaskId] = field(default_factory=set)
    """The standby tasks that are to become active here. The member rejoins when one has caught up.
    """
    rejoin: bool = False
    """Whether the member must give up tasks, and then rejoin so that others can be given them."""


def assign(
    tasks: Mapping[TaskId, int | None], members: Mapping[str, MemberState], config: StreamsConfig
) -> dict[str, MemberTasks]:
    """Return the tasks of each member, by member id.

    `tasks` maps each task to the sum of its changelogs' end offsets, or to None if it has no
    changelog.
    """
    return _Assignor(tasks, members, config).run()


class _Assignor:
    def __init__(
        self,
        tasks: Mapping[TaskId, int | None],
        members: Mapping[str, MemberState],
        config: StreamsConfig,
    ) -> None:
        self._ends = tasks
        self._members = members
        self._config = config
        self._ids = sorted(members)
        self._result = {member: MemberTasks() for member in self._ids}
        self._owners: dict[TaskId, str] = {}
        for member in sorted(self._ids, key=lambda each: members[each].generation):
            self._owners.update(dict.fromkeys(members[member].active, member))

    def run(self) -> dict[str, MemberTasks]:
        load: Counter[str] = Counter()
        targets: dict[TaskId, str] = {}
        for _, group in groupby(sorted(self._ends), key=lambda task: task.subtopology):
            targets |= self._balance(list(group), load)
        placed = {task: self._place(task, target) for task, target in targets.items()}
        warming = [task for task, target in targets.items() if placed[task] != target]
        warming.sort(key=lambda task: self._lag(targets[task], task))
        for task in warming[: self._config.max_warmup_replicas]:
            self._result[targets[task]].standby.add(task)
            self._result[targets[task]].warmup.add(task)
        for task, member in placed.items():
            owner = self._owners.get(task, member)
            if owner == member:
                self._result[member].active.add(task)
                continue
            self._result[owner].rejoin = True
            if self._ends[task] is not None:
                self._result[member].standby.add(task)
        self._add_standbys(placed)
        return self._result

    def _lag(self, member: str, task: TaskId) -> int:
        end, state = self._ends[task], self._members[member]
        if end is None or task in state.caught_up:
            return 0
        return max(end - state.offsets.get(task, 0), 0)

    def _balance(self, tasks: Sequence[TaskId], load: Counter[str]) -> dict[TaskId, str]:
        """Return a target for each task of a sub-topology: evenly spread, with few moves."""
        owned = {m: [t for t in tasks if self._owners.get(t) == m] for m in self._ids}
        free = [task for task in tasks if task not in self._owners]
        each, extra = divmod(len(tasks), len(self._ids))

        def claim(member: str) -> tuple[int, int, int]:
            return load[member], -len(owned[member]), sum(self._lag(member, t) for t in free)

        quota = {m: each + (rank < extra) for rank, m in enumerate(sorted(self._ids, key=claim))}
        load.update(quota)
        takers = [member for member in self._ids if len(owned[member]) < quota[member]]
        targets: dict[TaskId, str] = {}
        for member, mine in owned.items():
            # The member keeps the tasks on which the others lag most, and gives away the rest.
            mine.sort(key=lambda task: -min((self._lag(m, task) for m in takers), default=0))
            kept = mine[: quota[member]]
            targets.update(dict.fromkeys(kept, member))
            quota[member] -= len(kept)
        pairs = [(self._lag(m, t), t, m) for t in tasks if t not in targets for m in takers]
        for _, task, member in sorted(pairs):
            if task not in targets and quota[member]:
                targets[task] = member
                quota[member] -= 1
        return targets

    def _place(self, task: TaskId, target: str) -> str:
        """Return the member that should run the task now.

        That is the first of these whose state is recent enough: the target, the current owner, and
        the member with the least lag.
        """
        lags = {member: self._lag(member, task) for member in self._ids}
        best = min(lags, key=lags.__getitem__)
        limit = max(lags[best], self._config.acceptable_recovery_lag)
        return next(m for m in (target, self._owners.get(task, best), best) if lags[m] <= limit)

    def _add_standbys(self, placed: Mapping[TaskId, str]) -> None:
        """Choose the members that keep a standby replica of each stateful task.

        The first preference is an instance that has no copy of the task yet. The second is an even
        spread, and the third a member that already has the state.
        """
        stateful = [task for task in placed if self._ends[task] is not None]
        replicas = min(self._config.num_standby_replicas, len(self._ids) - 1)
        fair = -(-len(stateful) * replicas // len(self._ids))
        load: Counter[str] = Counter()
        for task in stateful:
            holders = [placed[task]]
            for _ in range(replicas):
                used = {self._members[member].instance for member in holders}
                *_, chosen = min(
                    (state.instance in used, load[m] >= fair, self._lag(m, task), load[m], m)
                    for m, state in self._members.items()
                    if m not in holders
                )
                holders.append(chosen)
                load[chosen] += 1
                self._result[chosen].standby.add(task)
