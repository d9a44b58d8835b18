"""The sticky task assignor. As far as the balance allows, it keeps tasks where their state is.

Members' counts of active tasks differ by at most one, and so do their counts of stateful active
tasks. The active and standby copies of a task are in different processes. Where possible, those
processes also have different values for the rack-aware tags.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from heapq import heapify, heappop, heappush, heapreplace
from typing import Final, NamedTuple

from barnabas.server.coordinators.groups.streams.member import Task, Tasks

PROCESS_CANDIDATES_MAX: Final = 32
"""How many of the least loaded processes are searched for one whose rack-aware tags differ."""


class Candidate(NamedTuple):
    """The assignor's input for one member. `previous` is its last target assignment."""

    process_id: str
    previous: Tasks
    offsets: Mapping[Task, int]
    """The changelog position of each task for which the member has state on disk."""
    rack: frozenset[tuple[str, str]] = frozenset()
    """The member's rack-aware tags, as (name, value)."""


def assign(
    members: Mapping[str, Candidate],
    stateful: Sequence[Task],
    stateless: Sequence[Task],
    standbys: int,
) -> dict[str, Tasks]:
    """Compute the target assignment of each member. `members` must not be empty."""
    plan = _Plan(members)
    plan.place_active(stateful)
    plan.place_active(stateless)
    plan.place_standbys(stateful, min(standbys, len(plan.processes) - 1))
    return {
        member: Tasks(frozenset(plan.active[member]), frozenset(plan.standby[member]))
        for member in members
    }


class _Plan:
    """An assignment under construction.

    `load` counts each member's active and standby tasks. `holders` has the members that were given
    each task, in either role.
    """

    def __init__(self, members: Mapping[str, Candidate]) -> None:
        self.members = dict(sorted(members.items()))
        self.active: dict[str, list[Task]] = {member: [] for member in members}
        self.standby: dict[str, list[Task]] = {member: [] for member in members}
        self.load = dict.fromkeys(members, 0)
        self.holders: dict[Task, list[str]] = {}
        self.processes: dict[str, list[str]] = {}
        self.last_active: dict[Task, str] = {}
        self.last_standby: dict[Task, list[str]] = {}
        on_disk: dict[Task, list[tuple[int, str]]] = {}
        for member, each in self.members.items():
            self.processes.setdefault(each.process_id, []).append(member)
            self.last_active.update(dict.fromkeys(each.previous.active, member))
            for task in each.previous.standby:
                self.last_standby.setdefault(task, []).append(member)
            for task, offset in each.offsets.items():
                on_disk.setdefault(task, []).append((-offset, member))
        self.on_disk = {task: [m for _, m in sorted(found)] for task, found in on_disk.items()}

    def _with_state(self, task: Task) -> list[str]:
        """The members that have state for a task, starting with the most up-to-date one."""
        last = [self.last_active[task]] if task in self.last_active else []
        return last + self.last_standby.get(task, []) + self.on_disk.get(task, [])

    def _give(self, role: dict[str, list[Task]], member: str, task: Task) -> None:
        role[member].append(task)
        self.load[member] += 1
        self.holders.setdefault(task, []).append(member)

    def place_active(self, tasks: Sequence[Task]) -> None:
        """Assign active tasks so that the members' loads differ by at most one.

        A task goes to its previous member if that has capacity, then to a member or process that
        has its state, and otherwise to the least loaded member.
        """
        share, extra = divmod(sum(self.load.values()) + len(tasks), len(self.members))
        extra -= sum(load > share for load in self.load.values())

        def offer(task: Task, members: Iterable[str]) -> None:
            nonlocal extra
            for member in members:
                if self.load[member] < share + (extra > 0):
                    extra -= self.load[member] == share
                    self._give(self.active, member, task)
                    return

        # Sort by partition before subtopology. A member with too many tasks then gives up some
        # tasks of each subtopology, instead of all tasks of one.
        for task in sorted(tasks, key=lambda task: (task.partition, task.subtopology)):
            if task in self.last_active:
                offer(task, [self.last_active[task]])
        for task in tasks:
            if task not in self.holders and (known := self._with_state(task)):
                processes = dict.fromkeys(self.members[member].process_id for member in known)
                offer(task, known + [m for process in processes for m in self.processes[process]])
        # Among equally loaded members, take one thread of each process in turn.
        heap = [
            (self.load[member], thread, member)
            for threads in self.processes.values()
            for thread, member in enumerate(threads)
        ]
        heapify(heap)
        for task in tasks:
            if task not in self.holders:
                load, thread, member = heap[0]
                heapreplace(heap, (load + 1, thread, member))
                self._give(self.active, member, task)

    def place_standbys(self, tasks: Sequence[Task], copies: int) -> None:
        """Add `copies` standby tasks for each task. There must be enough processes."""
        if not copies:
            return
        limit = -(-(sum(self.load.values()) + copies * len(tasks)) // len(self.members))
        for task in tasks:
            for member in self._with_state(task):
                if (
                    len(self.holders[task]) <= copies
                    and self.load[member] < limit
                    and self._shared_tags(member, task) == 0
                ):
                    self._give(self.standby, member, task)
        loads: Counter[str] = Counter()
        for member, load in self.load.items():
            loads[self.members[member].process_id] += load
        heap = sorted((loads[p] / len(threads), p) for p, threads in self.processes.items())
        for task in tasks:
            while len(self.holders[task]) <= copies:
                process = self._take_process(heap, task)
                threads = self.processes[process]
                self._give(self.standby, min(threads, key=self.load.__getitem__), task)
                loads[process] += 1
                heappush(heap, (loads[process] / len(threads), process))

    def _shared_tags(self, member: str, task: Task) -> int | None:
        """Count the rack-aware tags that a member shares with the members that hold the task.

        Returns None if one of those members is in the same process.
        """
        mine, holders = self.members[member], [self.members[m] for m in self.holders[task]]
        if any(each.process_id == mine.process_id for each in holders):
            return None
        return sum(len(mine.rack & each.rack) for each in holders)

    def _take_process(self, heap: list[tuple[float, str]], task: Task) -> str:
        """Pop the best process for a standby of `task` from `heap`, which is ordered by load.

        The best process shares the fewest rack-aware tags with the members that hold the task. In a
        tie, the least loaded process wins.
        """
        popped = []
        fitting: list[tuple[int, tuple[float, str]]] = []
        while (
            heap and len(fitting) < PROCESS_CANDIDATES_MAX and not (fitting and fitting[-1][0] == 0)
        ):
            popped.append(entry := heappop(heap))
            shared = self._shared_tags(self.processes[entry[1]][0], task)
            if shared is not None:
                fitting.append((shared, entry))
        _, best = min(fitting)
        for entry in popped:
            if entry is not best:
                heappush(heap, entry)
        return best[1]
