"""The scheduler: decides which work gets the event loop next.

A node has one event loop, so a large request that ran to its end would delay every small one. Work
therefore reaches the event loop in one of three ways:

- `soon` is for the *event path*: appends, writes, and the fetches that they complete. These
  callbacks run in the next iteration, and the scheduler never delays them.
- `defer` is for short client callbacks that can wait, such as sending a large response. They run in
  order, a few in each iteration.
- `job` is for long work, which runs in *time slices*. Its task awaits `next_slice`, works until
  `expired`, and then awaits the next slice. Nothing is preempted.

Each iteration of the event loop serves, in this order:

1. The event path.
2. One time slice for controller traffic and one for replica traffic. These never yield to clients.
3. Client and background work: a few deferred callbacks, then one time slice.

A produced record needs three iterations on the event path, and all other work in those iterations
adds to its latency. So step 3 is skipped if `soon` was called since the last iteration. It is
skipped at most `MAX_YIELDS` times in a row, so that a steady stream of records cannot starve it.

The time slice of step 3 goes to the highest priority that has a job waiting: `AWAITED`, then
`CLIENT`, then `BACKGROUND`. Within a priority the oldest job wins, so jobs finish one after another
instead of all holding memory at the same time. Every `AGING`th slice ignores priorities, so that
background jobs do not starve.

A slice lasts `SLICE_NS`. While the event loop has other work, the slices of step 3 shrink to
`BUSY_SLICE_NS`. Long work therefore delays a small request by about one slice, however many clients
send such work.

The scheduler is idle until work is queued. It then runs `_iterate` once in each iteration, with
`_running` set, until no deferred callback or job is left.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from barnabas.telemetry import get_logger

if TYPE_CHECKING:
    from barnabas.ports import Clock

log = get_logger("barnabas.server")

# Priorities, highest first. CONTROLLER, REPLICA and CLIENT are the traffic classes of connections.
CONTROLLER: Final = 0
REPLICA: Final = 1
#: Background work that a client's request waits for, such as the load of a coordinator.
AWAITED: Final = 2
CLIENT: Final = 3
BACKGROUND: Final = 4

#: How many iterations in a row client work may be skipped for the event path. A produced record
#: needs this many.
MAX_YIELDS: Final = 3
#: Deferred callbacks may run for this long in one iteration, or for a quarter of the time that the
#: event loop has just spent on other work, if that is more. At least one runs, and at most
#: `MAX_DEFERRED`.
DEFERRED_NS: Final = 200_000
MAX_DEFERRED: Final = 8

#: The length of a time slice. While the event loop is busy, client and background jobs get the
#: shorter `BUSY_SLICE_NS`.
SLICE_NS: Final = 1_000_000
BUSY_SLICE_NS: Final = 100_000
#: The event loop counts as busy for `BUSY_FOR_NS` after other work has taken more than
#: `BUSY_GAP_NS` between two slices.
BUSY_GAP_NS: Final = 60_000
BUSY_FOR_NS: Final = 20_000_000
#: A slice also ends after this many calls of `expired`, because the simulator's clock does not
#: advance while code runs.
MAX_CHECKS: Final = 20
#: One client slice in this many goes to the oldest job whatever its priority, so that none starves.
AGING: Final = 8


class Scheduler:
    """Shares one node's event loop between the event path, other nodes, clients and background work."""

    def __init__(self, clock: Clock, call_soon: Callable[[Callable[[], None]], object]) -> None:
        self.now_ns = clock.monotonic_ns
        self._call_soon = call_soon
        self._deferred: deque[Callable[[], None]] = deque()
        self._waiting: dict[SlicedJob, asyncio.Future[None]] = {}
        self._running = False
        #: The number of calls of `soon`, now and at the end of the scheduler's last iteration.
        self._events = self._events_seen = 0
        self._yields = 0
        self._worked_ns = self._busy_until_ns = 0
        self._jobs = 0
        #: How many time slices client and background jobs have been given.
        self.slices = 0

    def soon(self, work: Callable[[], None]) -> None:
        """Run a step of the event path in the next iteration."""
        self._events += 1
        self._call_soon(work)

    def defer(self, work: Callable[[], None]) -> None:
        """Queue a client's callback for one of the next iterations. Callbacks run in order."""
        self._deferred.append(work)
        self._start()

    def try_acquire(self) -> bool:
        """Whether the caller may do deferrable work right now, instead of calling `defer`.

        It returns True at most once in an iteration, and only if no other work is waiting.
        """
        if self._running or self._events != self._events_seen:
            return False
        self._start()
        return True

    def job(self, priority: int, awaited: Callable[[], bool] | None = None) -> SlicedJob:
        """Start work that runs in time slices. It has priority AWAITED while `awaited()` is true."""
        self._jobs += 1
        return SlicedJob(self, self._jobs, priority, awaited)

    async def next_slice(self, job: SlicedJob) -> int:
        """Wait for the job's next slice. Returns the time at which that slice ends (monotonic ns)."""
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
        # The next `_iterate` is queued behind the tasks that were just woken. So a job can request
        # another slice before the next choice is made.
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
        """Give a slice to the oldest of `jobs`. Returns False if there is none.

        Always choosing the oldest lets one job finish before the next continues, which bounds the
        memory that they hold.
        """
        if not jobs:
            return False
        granted = self._waiting.pop(min(jobs, key=_number))
        if not granted.done():  # it is done already if its task was cancelled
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
        """The job's priority, which is `AWAITED` while a request waits for the job."""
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
