"""Incremental cooperative assignment of connectors and tasks (KIP-415). Pure.

Work is only ever given to a worker once no other has it: moving takes two rounds, revoke and then
assign. The work of a lost worker waits for a while, in case it is only restarting.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass

from barnabas.connect.runtime.config_store import CONNECTOR, Work


@dataclass
class AssignmentPlan:
    """The result of one round, by member id."""

    assigned: dict[str, set[Work]]
    revoked: dict[str, set[Work]]
    waiting: set[Work]
    """The work of lost workers that is not reassigned yet."""
    delay_ms: int


class Assignor:
    """The leader's memory between rounds."""

    def __init__(self, max_delay_ms: int) -> None:
        self._max_delay_ms = max_delay_ms
        self.owners: dict[Work, str] = {}
        self._members: set[str] = set()
        self._deadline: int | None = None

    def plan(
        self, configured: Set[Work], held: Mapping[str, Set[Work]], now_ms: int
    ) -> AssignmentPlan:
        """`held` is what each member says it has."""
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
        lost = {work for work in free if work in self.owners and self.owners[work] not in held}
        newcomer = any(member not in self._members and not held[member] for member in held)
        if lost and self._deadline is None:
            self._deadline = now_ms + self._max_delay_ms
        if self._deadline is not None and lost and not newcomer and now_ms < self._deadline:
            plan.waiting, plan.delay_ms = lost, self._deadline - now_ms
        else:
            self._deadline = None


def _spread(plan: AssignmentPlan, loads: dict[str, list[Work]], fresh: list[Work]) -> None:
    """Give new work to the least loaded members, then revoke what keeps the loads uneven."""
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
