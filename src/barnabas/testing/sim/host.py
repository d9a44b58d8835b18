"""One machine (*host*) of a simulated world, with its implementations of the ports.

All hosts share one event loop. Each callback carries the `Gate` of its host in a context variable,
and the gate holds the host's state:

| state   | field         | its callbacks           | entered by                              |
|---------|---------------|-------------------------|-----------------------------------------|
| running |               | run                     | creation, `resume`, `restart`           |
| paused  | `Gate.paused` | are queued for `resume` | `pause`, `suspend`                      |
| dead    | `Gate.dead`   | are dropped             | `kill`, `power_loss`, a disk's crash    |

A crash does not cancel the host's tasks. They simply never run again, because a killed process runs
no clean-up code either. `restart` makes a new gate, so callbacks from before the crash stay
blocked.

The kinds of crash differ in what the disk keeps, and in what peers notice:

| crash              | unsynced writes            | peers                                     |
|--------------------|----------------------------|-------------------------------------------|
| `kill`             | stay in the page cache     | see their connections close               |
| `power_loss`       | may be lost or torn        | get no response until the host restarts   |
| `SimDisk.crash_at` | depend on the next call    | see their connections close               |

After a disk's crash point, the test must call `kill` or `power_loss` to revive the disk.

The disk, the clock and the address survive a restart. The executor and the random generator are
replaced.
"""

import asyncio
import contextvars
from collections import deque
from collections.abc import Callable, Coroutine, Iterator
from dataclasses import dataclass
from random import Random
from typing import Any, TypeVar, cast

from barnabas.host.files.reopening import ReopeningDisk
from barnabas.ports import Bench, Usage
from barnabas.shielding import shield
from barnabas.testing.inline import stream_inline
from barnabas.testing.sim.disk import SimDisk
from barnabas.testing.sim.disk_faults import NEEDED_BY
from barnabas.testing.sim.disk_model import DiskModel
from barnabas.testing.sim.guard import EPOCH_US
from barnabas.testing.sim.jobs import PausableJob, current_job
from barnabas.testing.sim.loop import GATE, Gate, SimLoop
from barnabas.testing.sim.network import Fabric, SimNetwork
from barnabas.testing.sim.plan import FaultPlan

T = TypeVar("T")

EXECUTOR_THREADS = 4


class SimClock:
    """A host's `ports.Clock`. It shows the virtual time, and its wall clock may be skewed."""

    def __init__(self, loop: SimLoop, start_ms: int) -> None:
        self._loop = loop
        self._start_ms = start_ms
        self.skew_ms = 0
        """The error of this host's wall clock. Change it to make the clock jump."""

    def wall_ms(self) -> int:
        """Milliseconds since the epoch."""
        return (EPOCH_US + self._loop.now_us) // 1000 + self.skew_ms

    def monotonic_ms(self) -> int:
        """Milliseconds since an arbitrary start. The value never goes back."""
        return self._start_ms + self._loop.now_us // 1000

    def hold_back(self, duration_ms: int) -> None:
        """Take `duration_ms` off the monotonic clock, as if the machine had been suspended.

        Nothing may have read the clock during that time, or it would appear to go back.
        """
        self._start_ms -= duration_ms

    def monotonic_ns(self) -> int:
        """The monotonic time in nanoseconds, with a resolution of one microsecond."""
        return self._start_ms * 1_000_000 + self._loop.now_us * 1000

    def wall_ns(self) -> int:
        """Nanoseconds since the epoch."""
        return (EPOCH_US + self._loop.now_us) * 1000 + self.skew_ms * 1_000_000

    def call_later(self, delay_ms: int, callback: Callable[[], None]) -> asyncio.TimerHandle:
        """Run `callback` after `delay_ms` of virtual time."""
        return self._loop.call_later_us(max(0, delay_ms) * 1000, callback)

    async def sleep(self, delay_ms: int) -> None:
        """Return after `delay_ms` of virtual time."""
        await asyncio.sleep(delay_ms / 1000)


class SimRandom:
    """A `ports.Random` that draws from a seeded generator."""

    def __init__(self, random: Random) -> None:
        self._random = random

    def bytes(self, n: int) -> bytes:
        """`n` random bytes."""
        return self._random.randbytes(n)

    def below(self, n: int) -> int:
        """A uniform integer in [0, n)."""
        return self._random.randrange(n)


class SimExecutor:
    """A `ports.Executor` that simulates a pool of `EXECUTOR_THREADS` threads.

    A job runs on the event loop in a single step, after a random delay. Its result is then delayed
    by the time that its disk operations would have taken. While the disk may run out of a resource,
    each job runs as a `PausableJob` instead, so that it can wait.
    """

    def __init__(self, loop: SimLoop, fabric: Fabric, disk: SimDisk) -> None:
        #: The jobs that are paused. The dedicated executors share this collection.
        self._paused: dict[PausableJob, None] = {}
        self._loop = loop
        self._fabric = fabric
        self._disk = disk
        self._busy = 0
        self._queue: deque[tuple[Callable[[], Any], Callable[[Any, BaseException | None], None]]]
        self._queue = deque()

    def submit(
        self, job: Callable[[], T], done: Callable[[T | None, BaseException | None], None]
    ) -> None:
        """Queue `job`. Some time after it has run, `done(result, error)` is called."""
        self._queue.append((job, done))
        self._start_jobs()

    async def run(self, job: Callable[[], T]) -> T:
        """Run `job` later and return its result or raise its error."""
        future: asyncio.Future[Any] = self._loop.create_future()

        def done(result: Any, error: BaseException | None) -> None:
            if future.done():
                return
            if error is not None:
                future.set_exception(error)
            else:
                future.set_result(result)

        self.submit(job, done)
        return await future  # type: ignore[no-any-return]

    @property
    def unfinished(self) -> int:
        """The number of jobs that are queued or running."""
        return len(self._queue) + self._busy

    def dedicated(self) -> SimExecutor:
        """Return another executor of the same host, with its own queue."""
        other = SimExecutor(self._loop, self._fabric, self._disk)
        other._paused = self._paused
        return other

    def pause(self, delay_ms: int, meanwhile: Callable[[], None]) -> bool:
        """Pause the calling job for `delay_ms`, and call `meanwhile` on the event loop.

        Only a job that began while its disk's `may_run_out` was true can pause. Any other caller
        gets False immediately.
        """
        if (job := current_job()) is not None:
            job.pause(delay_ms, meanwhile)
        return job is not None

    def kill_paused(self) -> None:
        """End all paused jobs, because their process has died."""
        while self._paused:
            self._paused.popitem()[0].kill()

    def stream(
        self,
        job: Callable[[Bench], Iterator[T]],
        item: Callable[[T], None],
        done: Callable[[BaseException | None], None],
        *,
        bytes_per_second: float = 0,
    ) -> Callable[[], None]:
        """Run each step of `job` as a separate job, so that other events can happen between steps."""
        del bytes_per_second
        return stream_inline(self, self._disk, job, item, done)

    def _start_jobs(self) -> None:
        while self._queue and self._busy < EXECUTOR_THREADS:
            self._busy += 1
            job, done = self._queue.popleft()
            self._loop.call_later_us(self._hop_us(), self._run_job, job, done)

    def _run_job(
        self, job: Callable[[], Any], done: Callable[[Any, BaseException | None], None]
    ) -> None:
        if self._disk.may_run_out:
            self._busy -= 1
            self._go_on(PausableJob(job), done)
            return
        self._disk.elapsed_us = 0
        result, error = None, None
        try:
            result = job()
        except Exception as failure:
            error = failure
        delay = self._disk.elapsed_us + self._hop_us()
        self._loop.call_later_us(delay, self._finish, done, result, error)

    def _go_on(self, job: PausableJob, done: Callable[[Any, BaseException | None], None]) -> None:
        self._paused.pop(job, None)
        self._disk.elapsed_us = 0
        job.run()
        if job.paused is not None:
            self._paused[job] = None
            self._loop.call_later_us(job.paused[0] * 1000, self._go_on, job, done)
            self._start_jobs()
            job.paused[1]()
        elif job.error is not None and not isinstance(job.error, Exception):
            raise job.error
        else:
            self._busy += 1
            delay = self._disk.elapsed_us + self._hop_us()
            self._loop.call_later_us(delay, self._finish, done, job.result, job.error)

    def _finish(
        self,
        done: Callable[[Any, BaseException | None], None],
        result: Any,
        error: BaseException | None,
    ) -> None:
        self._busy -= 1
        self._start_jobs()
        done(result, error)

    def _hop_us(self) -> int:
        return self._fabric.between(self._fabric.plan.executor_delay_us)


class SimMachine:
    """`ports.Machine` that reports nothing about the real process."""

    compiled_kernels = True
    """Always true, so that a seed runs the same with or without compiled kernels.

    Their speed does not matter here, because virtual time does not depend on it.
    """

    def usage(self) -> Usage:
        """Return -1, meaning unknown, for every figure."""
        return Usage(*[-1] * len(Usage._fields))

    def resize(self, data: bytearray, size: int) -> None:
        """Resize `data`, padding with zeros so that a seed always gives the same bytes."""
        data[size:] = bytes(max(size - len(data), 0))

    def loop_cpu_ns(self) -> int:
        """Return 0, because the simulator does not model processor time."""
        return 0

    def relax_gc(self, begins: bool) -> None:
        """Do nothing: the simulator controls garbage collection."""


@dataclass(frozen=True, slots=True)
class SimPorts:
    """The `ports.Ports` of one host. They are valid from a start until the next crash."""

    clock: SimClock
    random: SimRandom
    executor: SimExecutor
    disk: SimDisk
    network: SimNetwork
    machine: SimMachine


class SimHost:
    """A simulated machine. Its `ports` are valid until it crashes, and `restart` returns new ones."""

    def __init__(
        self, loop: SimLoop, fabric: Fabric, plan: FaultPlan, name: str, seed: str
    ) -> None:
        self.name = name
        self._loop = loop
        self._fabric = fabric
        self._random = Random(f"{seed}/{name}")
        self._gate = Gate()
        self._context = self._new_context()
        self._crashed: asyncio.Future[None] = loop.create_future()
        clock = SimClock(loop, self._random.randrange(1_000_000))
        clock.skew_ms = self._random.randint(*plan.clock_skew_ms)
        self.disk = SimDisk(Random(f"{seed}/{name}/disk"), now_ms=clock.wall_ms)
        self.disk.windows_rules = plan.windows_disks
        self.disk.faults.error_rate = plan.disk_error_rate
        self.disk.faults.cold_rate = plan.disk_cold_rate
        self.disk.faults.slow_rate = plan.disk_slow_rate
        self.disk.observer = lambda kind, path: loop.trace.event(
            loop.now_us, name, f"{kind} {path}"
        )
        self.disk.on_dead = lambda: self._die(silently=False)
        self.network = fabric.add(name, lambda: self._context)
        self.ports = self._new_ports(clock)

    @property
    def address(self) -> str:
        """The host's IP address."""
        return self.network.address

    @property
    def is_alive(self) -> bool:
        """Whether the host has not crashed since its last start."""
        return not self._gate.dead

    def spawn(self, coro: Coroutine[Any, Any, T], *, name: str | None = None) -> asyncio.Task[T]:
        """Run `coro` as a task of this host. If the host crashes, the task stops without clean-up."""
        label = None if name is None else f"{self.name}/{name}"
        return self._loop.create_task(coro, name=label, context=self._context.copy())

    def pause(self) -> None:
        """Stop the host's code, as SIGSTOP does. Its sockets still receive data."""
        self._gate.paused = True

    def resume(self) -> None:
        """Continue after `pause`, as SIGCONT does. The callbacks that fell due meanwhile now run."""
        self._loop.release(self._gate)

    async def suspend(self, duration_ms: int) -> None:
        """Suspend the host, as a laptop does. Only its wall clock counts the pause."""
        self.pause()
        await asyncio.sleep(duration_ms / 1000)
        self.ports.clock.hold_back(duration_ms)
        self.resume()

    def run_out(self, number: int) -> None:
        """Exhaust the resource whose errno is `number`. Call this with 0 to restore it.

        Meanwhile the calls that need the resource (see `disk_faults.NEEDED_BY`) fail with that
        errno.
        """
        self.disk.faults.exhausted = number
        self.network.exhausted = number if "connect" in NEEDED_BY.get(number, ()) else 0

    def kill(self) -> None:
        """Simulate `kill -9`. The page cache survives, and peers see their connections close."""
        self._die(silently=False)
        self.disk.kill()

    def power_loss(self, image: DiskModel | None = None) -> None:
        """Cut the power. The page cache is lost, and peers get no notice.

        The disk is left in the state `image` if that is given, and otherwise in a random possible
        state.
        """
        self._die(silently=True)
        self.network.up = False
        self.disk.power_loss(image)

    def restart(self) -> SimPorts:
        """Start again on the same disk. Raises RuntimeError when the host has not crashed."""
        if self.is_alive:
            raise RuntimeError(f"{self.name} is still running")
        self._gate = Gate()
        self._context = self._new_context()
        self._crashed = self._loop.create_future()
        self.network.power_on()
        self.ports = self._new_ports(self.ports.clock)
        return self.ports

    async def crashed(self) -> None:
        """Wait until the host has crashed, for example at a crash point set by `disk.crash_at`."""
        await shield(self._crashed)

    def _die(self, *, silently: bool) -> None:
        if self._gate.dead:
            return
        self._gate.dead = True
        self._gate.parked.clear()
        self.ports.executor.kill_paused()
        self.network.crash(silently=silently)
        self._loop.trace.event(self._loop.now_us, self.name, "crash")
        if not self._crashed.done():
            self._crashed.set_result(None)

    def _new_context(self) -> contextvars.Context:
        context = contextvars.Context()
        context.run(GATE.set, self._gate)
        return context

    def _new_ports(self, clock: SimClock) -> SimPorts:
        disk = cast(SimDisk, ReopeningDisk(self.disk)) if self.disk.windows_rules else self.disk
        return SimPorts(
            clock=clock,
            random=SimRandom(Random(self._random.randrange(1 << 62))),
            executor=SimExecutor(self._loop, self._fabric, self.disk),
            disk=disk,
            network=self.network,
            machine=SimMachine(),
        )
