"""Incremental cooperative assignment of connectors and tasks to workers (KIP-415). Pure.

*Work* means a connector or a task, and a *round* is one rebalance of the workers' group. In each
round the leader learns what work every member holds, and plans what to assign and what to revoke:

- Work is assigned only if no member holds it, so that it never runs in two places. Moving work
  therefore takes two rounds. The first revokes it, and the second assigns it.
- Connectors and tasks are balanced separately, until the members' counts differ by at most one.
- The work of a worker that has left stays unassigned for `scheduled.rebalance.max.delay.ms`, in
  case the worker is only restarting. The wait ends early if a new member joins without work.
  Nothing is revoked for the sake of balance during the wait.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass

from barnabas.connect.runtime.config_store import CONNECTOR, Work


@dataclass
class AssignmentPlan:
    """The result of one round: the work to newly assign and to revoke, by member id.

    `delay_ms` is the time after which the members should rejoin, so that `waiting` gets assigned.
    """

    assigned: dict[str, set[Work]]
    revoked: dict[str, set[Work]]
    waiting: set[Work]
    """The work of workers that have left, which is not reassigned yet."""
    delay_ms: int


class Assignor:
    """Plans the rounds on the leader, and remembers between rounds which member had which work."""

    def __init__(self, max_delay_ms: int) -> None:
        self._max_delay_ms = max_delay_ms
        self.owners: dict[Work, str] = {}
        self._members: set[str] = set()
        self._deadline: int | None = None

    def plan(
        self, configured: Set[Work], held: Mapping[str, Set[Work]], now_ms: int
    ) -> AssignmentPlan:
        """Plan one round.

        `configured` is all the work that should run, and `held` is the work that each member
        reports.
        """
        members = sorted(held)
        plan = AssignmentPlan({m: set() for m in members}, {m: set() for m in members}, set(), 0)
        kept: dict[str, set[Work]] = {member: set() for member in members}
        taken: set[Work] = set()
        for member in members:
            for work in held[member]:
                keeps = work in configured and work not in taken
                (kept if keeps else plan.revoked)[member].add(work)
                taken.add(work)
        free = set(configured) - taken
        self._hold_back(plan, free, held, now_ms)
        for is_connector in (True, False):
            loads = {
                m: [w for w in sorted(kept[m]) if (w.task == CONNECTOR) == is_connector]
                for m in members
            }
            fresh = [
                w for w in sorted(free - plan.waiting) if (w.task == CONNECTOR) == is_connector
            ]
            _spread(plan, loads, fresh)
        waiting = {work: self.owners[work] for work in plan.waiting}
        self.owners = waiting | {w: m for m in members for w in kept[m] | plan.assigned[m]}
        self._members = set(members)
        return plan

    def _hold_back(
        self, plan: AssignmentPlan, free: set[Work], held: Mapping[str, Set[Work]], now_ms: int
    ) -> None:
        """Put the work of members that have left into `plan.waiting`, unless the wait is over."""
        lost = {work for work in free if work in self.owners and self.owners[work] not in held}
        newcomer = any(member not in self._members and not held[member] for member in held)
        if lost and self._deadline is None:
            self._deadline = now_ms + self._max_delay_ms
        if self._deadline is not None and lost and not newcomer and now_ms < self._deadline:
            plan.waiting, plan.delay_ms = lost, self._deadline - now_ms
        else:
            self._deadline = None


def _spread(plan: AssignmentPlan, loads: dict[str, list[Work]], fresh: list[Work]) -> None:
    """Assign `fresh` work to the least loaded members, then revoke work to even out the loads."""
    counts = {member: len(load) for member, load in loads.items()}
    for work in fresh:
        member = min(counts, key=counts.__getitem__)
        plan.assigned[member].add(work)
        counts[member] += 1
    while not plan.waiting:
        most, least = max(counts, key=counts.__getitem__), min(counts, key=counts.__getitem__)
        if counts[most] - counts[least] <= 1:
            return
        plan.revoked[most].add(loads[most].pop())
        counts[most] -= 1
        counts[least] += 1
