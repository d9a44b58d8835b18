"""Incremental cooperative assignment of connectors and tasks to workers (KIP-415). Pure.

*Work* means a connector or a task, and a *round* is one rebalance of the workers' group. In each
round the leader learns what work every member holds, and plans what to assign and what to revoke:

- Work is assigned only if no member holds it, so that it never runs in two places. Moving work
  therefore takes two rounds. The first revokes it, and the second assigns it.
- Connectors and tasks are balanced separately, until the members' counts differ by at most one.
  So are the tasks of each connector, because a worker has one core for all its tasks.
- The work of a worker that has left stays unassigned for `scheduled.rebalance.max.delay.ms`, in
  case the worker is only restarting. The wait ends early if a new member joins without work.
  Nothing is revoked for the sake of balance during the wait.
"""

from collections import Counter, defaultdict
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
        self._moving: dict[Work, str] = {}
        """The member that is to get each piece of work that the last round revoked."""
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
        moving: dict[Work, str] = {}
        for is_connector in (True, False):
            kind = {work for work in configured if (work.task == CONNECTOR) == is_connector}
            holders = {work: m for m in members for work in sorted(kept[m] & kind)}
            fresh = sorted((free - plan.waiting) & kind)
            promised = {w: self._moving[w] for w in fresh if self._moving.get(w) in held}
            placement = _Placement(members, holders | promised, fresh)
            if not plan.waiting:
                placement.balance()
            for work, member in placement.owners.items():
                if work not in holders:
                    plan.assigned[member].add(work)
                elif holders[work] != member:
                    plan.revoked[holders[work]].add(work)
                    moving[work] = member
        self._moving = moving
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


class _Placement:
    """The planned owner of each piece of work. `owners` is in the order of placement."""

    def __init__(self, members: list[str], placed: Mapping[Work, str], fresh: list[Work]) -> None:
        self.owners: dict[Work, str] = {}
        self._totals = dict.fromkeys(members, 0)
        self._shares: defaultdict[str, Counter[str]] = defaultdict(Counter)
        for work in dict.fromkeys((*placed, *fresh)):
            self._place(work, placed.get(work) or self._ranked(work.connector)[0])

    def _ranked(self, connector: str) -> list[str]:
        return sorted(self._totals, key=lambda m: (self._shares[connector][m], self._totals[m]))

    def _place(self, work: Work, member: str) -> None:
        self.owners[work] = member
        self._totals[member] += 1
        self._shares[work.connector][member] += 1

    def _move(self, connectors: Set[str], giver: str, taker: str) -> None:
        """Move the work that was placed last. If it is not running yet, nothing is revoked."""
        owned = reversed(self.owners.items())
        work = next(w for w, member in owned if member == giver and w.connector in connectors)
        del self.owners[work]
        self._totals[giver] -= 1
        self._shares[work.connector][giver] -= 1
        self._place(work, taker)

    def balance(self) -> None:
        """Even out each connector's tasks, and then the members' totals without undoing that."""
        totals, shares = self._totals, self._shares
        for name, share in shares.items():
            while share[(ranked := self._ranked(name))[-1]] - share[ranked[0]] > 1:
                self._move({name}, ranked[-1], ranked[0])
        while max(totals.values()) - min(totals.values()) > 1:
            least, *_, most = sorted(totals, key=totals.__getitem__)
            self._move(
                {n for n, share in shares.items() if share[most] > share[least]}, most, least
            )
