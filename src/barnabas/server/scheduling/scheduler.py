"""The scheduler: decides which work gets the event loop next.

Each iteration of the loop serves, in this order:

1. The event path (`soon`): appends, writes and the fetches that they complete. An event needs three
   iterations, and all other work in them adds to its latency.
2. One time slice for controller traffic and one for replica traffic. These never yield to clients.
3. Client work that can wait: a few deferred callbacks (`defer`), then one time slice. It yields up
   to three iterations in a row to the event path.

Long work therefore delays a small request by about one slice, however many clients send it.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from barnabas.ports import Clock

log = logging.getLogger("barnabas.server")

# Priorities, highest first. CONTROLLER, REPLICA and CLIENT are the traffic classes of connections.
CONTROLLER: Final = 0
REPLICA: Final = 1
#: Background work that a client's request waits for, such as the load of a coordinator.
AWAITED: Final = 2
CLIENT: Final = 3
BACKGROUND: Final = 4

#: Iterations in a row that client work yields to the event path: as many as one event needs.
MAX_YIELDS: Final = 3
#: Deferred callbacks run for this long in one iteration, or for a quarter of the time that the
#: loop spent on other work if that is more. At least one runs, and at most `MAX_DEFERRED`.
DEFERRED_NS: Final = 200_000
MAX_DEFERRED: Final = 8

#: A time slice between nodes, or while the loop has nothing else to do; and one while it has.
SLICE_NS: Final = 1_000_000
BUSY_SLICE_NS: Final = 100_000
#: The loop counts as busy for `BUSY_FOR_NS` after other work took more than `BUSY_GAP_NS` at once.
BUSY_GAP_NS: Final = 60_000
BUSY_FOR_NS: Final = 20_000_000
#: A slice also ends after this many checks, because the simulator's clock stands still.
MAX_CHECKS: Final = 20
#: Every nth client slice goes to the oldest job whatever its priority, so that none starves.
AGING: Final = 8


class Scheduler:
    """Shares one node's event loop between the event path, other nodes, clients and background work."""

    def __init__(self, clock: Clock, call_soon: Callable[[Callable[[], None]], object]) -> None:
        self.now_ns = clock.monotonic_ns
        self._call_soon = call_soon
        self._deferred: deque[Callable[[], None]] = deque()
        self._waiting: dict[SlicedJob, asyncio.Future[None]] = {}
        self._running = False
        #: Calls of `soon`, and how many of them client work has yielded to.
        self._events = self._events_seen = 0
        self._yields = 0
        self._worked_ns = self._busy_until_ns = 0
        self._jobs = 0
        #: Time slices given to client and background jobs.
        self.slices = 0

    def soon(self, work: Callable[[], None]) -> None:
        """Run a step of the event path in the next iteration."""
        self._events += 1
        self._call_soon(work)

    def defer(self, work: Callable[[], None]) -> None:
        """Run a client's callback in one of the next iterations, in the order of these calls."""
        self._deferred.append(work)
        self._start()

    def try_acquire(self) -> bool:
        """Whether deferrable work may run right now. True once in an iteration, if nothing waits."""
        if self._running or self._events != self._events_seen:
            return False
        self._start()
        return True

    def job(self, priority: int, awaited: Callable[[], bool] | None = None) -> SlicedJob:
        """Start work that runs in time slices. It has priority AWAITED while `awaited()` is true."""
        self._jobs += 1
        return SlicedJob(self, self._jobs, priority, awaited)

    async def next_slice(self, job: SlicedJob) -> int:
        """Wait for the job's next slice; returns when it ends (monotonic ns)."""
        self._worked_ns = self.now_ns()
        granted = self._waiting[job] = asyncio.get_running_loop().create_future()
        self._start()
        try:
            await granted
        finally:
            self._waiting.pop(job, None)
        now_ns = self.now_ns()
        if now_ns - self._worked_ns > BUSY_GAP_NS:
            self._busy_until_ns = now_ns + BUSY_FOR_NS
        busy = job.priority > REPLICA and now_ns < self._busy_until_ns
        return now_ns + (BUSY_SLICE_NS if busy else SLICE_NS)

    def _start(self) -> None:
        if not self._running:
            self._running = True
            self._worked_ns = self.now_ns()
            self._call_soon(self._iterate)

    def _iterate(self) -> None:
        granted = False
        if self._waiting:
            for priority in (CONTROLLER, REPLICA):
                granted |= self._grant([job for job in self._waiting if job.priority == priority])
        if self._events != self._events_seen and self._yields < MAX_YIELDS:
            self._yields += 1
        else:
            self._yields = 0
            if self._deferred:
                self._run_deferred()
            if self._waiting:
                granted |= self._grant_to_client()
        self._events_seen = self._events
        # Queued behind the tasks just woken, so that a job asks again before the next choice.
        self._running = granted or bool(self._deferred or self._waiting)
        if self._running:
            self._call_soon(self._iterate)

    def _run_deferred(self) -> None:
        now_ns = self.now_ns()
        end_ns = now_ns + max(DEFERRED_NS, (now_ns - self._worked_ns) // 4)
        for _ in range(min(MAX_DEFERRED, len(self._deferred))):
            try:
                self._deferred.popleft()()
            except Exception:
                log.exception("a bug of ours: a deferred callback failed")
            now_ns = self.now_ns()
            if now_ns >= end_ns:
                break
        self._worked_ns = now_ns

    def _grant_to_client(self) -> bool:
        jobs = [job for job in self._waiting if job.priority > REPLICA]
        if not jobs:
            return False
        self.slices += 1
        if self.slices % AGING:
            priorities = [job.current_priority() for job in jobs]
            first = min(priorities)
            jobs = [job for at, job in enumerate(jobs) if priorities[at] == first]
        return self._grant(jobs)

    def _grant(self, jobs: list[SlicedJob]) -> bool:
        """Wake the oldest job. It ends before the next begins, which bounds their memory."""
        if not jobs:
            return False
        granted = self._waiting.pop(min(jobs, key=_number))
        if not granted.done():  # else its task was cancelled
            granted.set_result(None)
        return True


class SlicedJob:
    """Work that runs in time slices: `await job.next_slice()`, then work until `job.expired()`."""

    __slots__ = ("_awaited", "_checks", "_end_ns", "_scheduler", "number", "priority")

    def __init__(
        self, scheduler: Scheduler, number: int, priority: int, awaited: Callable[[], bool] | None
    ) -> None:
        self._scheduler = scheduler
        self._awaited = awaited
        self.number = number
        self.priority = priority
        self._end_ns = self._checks = 0

    def current_priority(self) -> int:
        """Its priority, raised while a request waits for it."""
        return AWAITED if self._awaited is not None and self._awaited() else self.priority

    async def next_slice(self) -> None:
        """Wait until the job may work."""
        self._end_ns = await self._scheduler.next_slice(self)
        self._checks = 0

    def expired(self) -> bool:
        """Whether the current slice is used up."""
        self._checks += 1
        return self._checks >= MAX_CHECKS or self._scheduler.now_ns() >= self._end_ns


def _number(job: SlicedJob) -> int:
    return job.number
