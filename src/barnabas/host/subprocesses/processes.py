"""A process pool for an application's CPU-bound function.

Arguments are sent in chunks, because a round trip to a process often costs more than a call.
`process_main.py` is the child's side, and describes the messages.

Each process (`_Worker`) is in one of these states:

  starting   `ready` is false       it is loading the function
  idle       `jobs` is empty        it can take a chunk
  busy       `jobs` is not empty    it can take another chunk if calls are short
  stalled    `is_stalled`           it has reported nothing between two checks
  retiring   in `_retiring`         it has run `max_calls` calls, and exits normally

When a process stalls in a slow call, its calls that have not started are taken back and given to
other processes.

A process may die (out of memory, a crashed extension), or be killed at the time limit. Only the
call that it was running then fails. Its other calls are queued again, including any that had
finished but were not yet reported. Dead and retired processes are replaced when there is work.
"""

import asyncio
import multiprocessing
import pickle
import signal
import socket
import sys
from collections import deque
from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import contextmanager
from multiprocessing import resource_tracker
from multiprocessing.process import BaseProcess
from multiprocessing.util import Finalize
from typing import Any, NamedTuple, TypeAlias, cast

from barnabas.host.clock import monotonic_ms
from barnabas.host.subprocesses import logs
from barnabas.host.subprocesses.process_main import (
    TICKET,
    TICKETS,
    Program,
    Report,
    kill_group,
    serve,
)
from barnabas.host.subprocesses.protocol import LENGTH, NotStarted
from barnabas.ports import WorkerLost
from barnabas.telemetry import get_logger

CHUNK_S = 0.010
"""The target duration of a chunk. It is far above a round trip (0.2 ms), but adds little delay."""
CHUNK_CALLS = 512
CHUNK_BYTES = 1024 * 1024
AHEAD = 2
"""How many chunks a process may hold while calls are short: one running and one queued."""
JOIN_S = 1.0
RETIRE_S = 30.0
"""How long a process may take to exit after its last allowed call, before it is killed."""
WATCH_S = 0.05
"""How often busy processes are checked. A process is stalled if it is silent between two checks."""
BACKLOG_S = 0.1
"""How many seconds of queued work are enough to keep a process busy."""
Ended: TypeAlias = Callable[[Any, BaseException | None], None]
"""The callback for a finished call. It runs on the event loop, with the job's token and an error.

The error is None on success, and otherwise the exception that the call raised. It is `WorkerLost`
if the process died, and `TimeoutError` if the call exceeded the time limit.
"""


class Job(NamedTuple):
    """One call of the pool's function."""

    token: Any
    """Identifies the call to its submitter."""
    argument: object
    size: int
    """The approximate size of the argument, in bytes."""


class Pace:
    """Chooses the size of chunks from the measured duration of calls. Pure."""

    def __init__(self) -> None:
        self._seconds: float | None = None
        """The moving average of a call's duration."""

    def learn(self, count: int, seconds: float) -> None:
        """Record that `count` calls took `seconds` in total."""
        each = seconds / count
        old = self._seconds
        self._seconds = each if old is None else old + (each - old) * min(count / 32, 0.5)

    @property
    def ahead(self) -> int:
        """How many chunks a process may hold.

        If calls are slow it is 1, because a chunk could otherwise wait there while other processes
        are idle.
        """
        return AHEAD if self._seconds is not None and self._seconds < CHUNK_S else 1

    @property
    def backlog(self) -> int:
        """How many calls fit into `BACKLOG_S`."""
        return 0 if self._seconds is None else int(BACKLOG_S / max(self._seconds, 1e-9))

    def size(self, waiting: int, processes: int) -> int:
        """The number of calls for the next chunk.

        It is one process's fair share of the `waiting` calls, but no more than fit into `CHUNK_S`.
        """
        if self._seconds is None:
            return 1
        fit = int(CHUNK_S / max(self._seconds, 1e-9))
        share = -(-waiting // (processes * self.ahead))
        return max(min(fit, share, CHUNK_CALLS), 1)


class ProcessPool:
    """Calls one function in up to `processes` child processes. Use it on the event loop only.

    The function, its arguments and its exceptions are pickled. The function is sent to each process
    once.

    Processes are started on demand. They are spawned, not forked, so they inherit no threads or
    locks. Each process first calls `initializer`, and runs at most `max_calls` calls.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        processes: int,
        function: Callable[[Any], Any],
        ended: Ended,
        timeout_ms: int | None = None,
        *,
        initializer: Callable[[], object] | None = None,
        max_calls: int | None = None,
    ) -> None:
        self._initializer = initializer
        self._max_calls = max_calls or sys.maxsize
        self._retiring: dict[_Worker, asyncio.TimerHandle] = {}
        self._loop = loop
        self._most = processes
        self._function = function
        self._ended = ended
        self._context = multiprocessing.get_context("spawn")
        self._workers: list[_Worker] = []
        self._waiting: deque[Job] = deque()
        self._pace = Pace()
        self._opened: asyncio.Future[None] | None = None
        self._timeout_ms = timeout_ms
        self._timer: asyncio.TimerHandle | None = None

    @property
    def capacity(self) -> int:
        """How many calls can run now or start soon."""
        flowing = sum(one.ready and not one.is_stalled for one in self._workers)
        return self._most + flowing * self._pace.backlog

    def running(self) -> list[object]:
        """Return a key for each busy process, which changes when a call ends. For any thread."""
        busy = (one for one in self._workers[:] if one.ready and one.jobs)
        return [(one, one.calls_left + len(one.jobs)) for one in busy]

    async def open(self) -> None:
        """Start the first process and load the function in it. Raises the error if either fails."""
        self._opened = self._loop.create_future()
        try:
            self._start()
            await self._opened
        finally:
            self._opened = None

    def submit(self, jobs: Iterable[Job]) -> None:
        """Queue calls. They start in order and run in parallel."""
        self._waiting.extend(jobs)
        self._next()

    def withdraw(self, tokens: Container[Any]) -> list[Any]:
        """Cancel the calls with these tokens that have not started, and return their tokens."""
        for worker in self._workers:
            if any(job.token in tokens for job in worker.jobs):
                self._waiting.extendleft(reversed(worker.take_back()))
        found = [job.token for job in self._waiting if job.token in tokens]
        self._waiting = deque(job for job in self._waiting if job.token not in tokens)
        self._loop.call_soon(self._next)
        return found

    def kill_busy(self) -> None:
        """Kill all processes except the idle ones. No further calls are reported."""
        idle = [one for one in self._workers if one.ready and not one.jobs]
        self._workers = [one for one in self._workers if one not in idle]
        self.close()
        self._workers = idle

    async def finish(self, may_wait: Callable[[], bool]) -> None:
        """Let idle processes exit normally, and kill all other processes.

        An idle process that is still alive when `may_wait()` returns False is killed too.
        """
        self.kill_busy()
        for worker in self._workers:
            worker.end_tickets()
        for timer in self._retiring.values():
            timer.cancel()
        idle, self._workers, self._retiring = [*self._workers, *self._retiring], [], {}
        try:
            while any(one.process.is_alive() for one in idle):
                if not may_wait():
                    text = "a handler's process did not exit within the grace time, and is killed"
                    get_logger("barnabas.client").warning(text)
                    break
                await asyncio.sleep(0.01)
        finally:
            for worker in idle:
                worker.kill()

    def close(self) -> None:
        """Kill all processes. Their calls are not reported."""
        self._waiting.clear()
        if self._timer is not None:
            self._timer.cancel()
        workers, self._workers, self._most = self._workers, [], 0
        for worker in workers:
            worker.kill()

    def _start(self) -> None:
        function = pickle.dumps(self._function)
        program = Program(logs.logging_setup(), self._initializer, function, logs.is_observed())
        first_frame = pickle.dumps(program)
        ours, theirs = socket.socketpair()
        tickets = socket.socketpair()
        process = self._context.Process(target=serve, args=(theirs, tickets[1]), daemon=True)
        try:
            with _sigint_blocked():
                process.start()
        except BaseException:
            for each in (ours, *tickets):
                each.close()
            raise
        finally:
            theirs.close()
        worker = _Worker(self, process, first_frame, tickets, self._max_calls)
        self._workers.append(worker)
        worker.connecting = self._loop.create_task(worker.connect(self._loop, ours))

    def _next(self) -> None:
        """Give waiting calls to processes that can take them, and start processes if needed."""
        while self._waiting:
            free = [one for one in self._workers if self._may_take(one)]
            if free:
                worker = min(free, key=lambda one: len(one.jobs))
                worker.take(self._chunk(worker.calls_left))
                self._timer = self._timer or self._loop.call_later(WATCH_S, self._watch)
                continue
            starting = sum(not one.ready for one in self._workers)
            if len(self._workers) == self._most or starting >= len(self._waiting):
                return
            try:
                self._start()
            except OSError as error:  # can't start another process; the existing ones continue
                if self._workers:
                    return
                self._ended(self._waiting.popleft().token, NotStarted(f"no process: {error}"))

    def _may_take(self, worker: _Worker) -> bool:
        is_flowing = worker.ready and not worker.is_stalled
        return is_flowing and worker.calls_left > 0 and len(worker.sizes) < self._pace.ahead

    def _chunk(self, calls_left: int) -> list[Job]:
        waiting = self._waiting
        most = min(calls_left, self._pace.size(len(waiting), self._most))
        chunk = [waiting.popleft()]
        size = chunk[0].size
        while len(chunk) < most and waiting:
            size += waiting[0].size
            if size > CHUNK_BYTES:
                break
            chunk.append(waiting.popleft())
        return chunk

    def _watch(self) -> None:
        """Take unstarted calls back from stalled processes, and enforce the time limit."""
        busy = [one for one in self._workers if one.jobs]
        self._timer = self._loop.call_later(WATCH_S, self._watch) if busy else None
        for worker in busy:
            worker.silent_checks += 1
            # The process was already over its time limit at the previous check. If it had sent a
            # report in time, we would have read that report by now.
            if worker.overdue:
                self.lost(worker, TimeoutError(f"the job exceeded timeout_ms={self._timeout_ms}"))
                continue
            if worker.silent_checks == 2 and len(worker.jobs) > 1:
                self._waiting.extendleft(reversed(worker.take_back()))
            if self._timeout_ms is not None:
                worker.overdue = monotonic_ms() - worker.since_ms > self._timeout_ms
        self._next()

    def is_ready(self, error: BaseException | None) -> None:
        """Called when a process has loaded the function, or has failed to with `error`."""
        if self._opened is not None and not self._opened.done():
            if error is None:
                self._opened.set_result(None)
            else:
                self._opened.set_exception(error)
        self._next()

    def has_ended(self, worker: _Worker, jobs: list[Job], report: Report) -> None:
        """Pass the outcomes in a process's `report` to the `ended` callback."""
        if not worker.calls_left and not worker.jobs and worker in self._workers:
            self._workers.remove(worker)
            self._retiring[worker] = self._loop.call_later(RETIRE_S, self.lost, worker)
            worker.end_tickets()
        self._pace.learn(report.calls, report.seconds)
        errors = {failed.at: failed for failed in report.failed}
        for at, job in enumerate(jobs):
            failed = errors.get(at)
            self._ended(job.token, None if failed is None else failed.error.unpack())
        self._next()

    def lost(self, worker: _Worker, cause: Exception | None = None) -> None:
        """Clean up after a process that has died, or that must be killed because of `cause`."""
        if (timer := self._retiring.pop(worker, None)) is not None:
            timer.cancel()
            worker.kill()
        if worker not in self._workers:
            return  # the pool itself has ended this process
        self._workers.remove(worker)
        self._waiting.extendleft(reversed(worker.take_back()))
        kill_group(worker.pid)
        worker.kill()
        text = f"the process of the handler has died with exit code {worker.process.exitcode}"
        if not worker.ready and worker.process.exitcode == -signal.SIGTERM:
            # SIGTERM means that the whole application is being stopped, so don't report a failure
            # to load the function.
            self.is_ready(None)
        elif not worker.ready:
            if self._opened is not None and not self._opened.done():
                self._opened.set_exception(WorkerLost(text))
            elif self._waiting:
                # Fail one call. Otherwise we would restart the process for ever without reporting
                # anything.
                error = NotStarted(f"{text} as it started")
                error.__cause__ = worker.load_error
                self._ended(self._waiting.popleft().token, error)
        elif worker.jobs:
            *unreported, running = worker.jobs
            self._waiting.extendleft(reversed(unreported))
            self._ended(running.token, cause or WorkerLost(text))
        self._next()


@contextmanager
def _sigint_blocked() -> Iterator[None]:
    """Block SIGINT while a process is started.

    The new process inherits the signal mask, so Ctrl-C can't interrupt it before it has installed
    its handlers. SIGTERM stays unblocked. Otherwise any processes that it starts during its imports
    could not be terminated.
    """
    if not hasattr(signal, "pthread_sigmask"):
        yield
        return
    # Start multiprocessing's resource tracker first, because starting it unblocks SIGINT.
    resource_tracker.ensure_running()
    before = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _kill(process: BaseProcess) -> None:
    if process.pid is not None and process.is_alive():
        kill_group(process.pid)
        # `kill_group` misses a process that has not created its process group yet.
        process.kill()


class _Worker(asyncio.Protocol):
    """One of the pool's processes, and the connection to it."""

    def __init__(
        self,
        pool: ProcessPool,
        process: BaseProcess,
        program: bytes,
        tickets: tuple[socket.socket, socket.socket],
        calls_left: int,
    ) -> None:
        self.calls_left = calls_left
        self.load_error: BaseException | None = None
        self._pool = pool
        self.process = process
        self.pid = cast(int, process.pid)
        # Kill the process at exit. multiprocessing would send SIGTERM, which the process ignores,
        # and then wait for ever.
        self._kill = Finalize(None, _kill, (process,), exitpriority=0)
        self._tickets, self._unused_tickets = tickets
        self._unused_tickets.setblocking(False)
        self._issued = 0
        self.since_ms = self.silent_checks = 0
        """When the process last made progress, and how many times `_watch` has checked it since."""
        self.overdue = False
        self._program = program
        self._transport: asyncio.WriteTransport | None = None
        self._received = bytearray()
        self.connecting: asyncio.Task[None] | None = None
        self.ready = False
        self.jobs: deque[Job] = deque()
        """Jobs sent to the process and not yet reported."""
        self.sizes: deque[int] = deque()
        """The size of each chunk that is not completely reported."""

    @property
    def is_stalled(self) -> bool:
        """Whether the process is stuck in a slow call: it has been silent between two checks."""
        return bool(self.jobs) and self.silent_checks >= 2

    def _progressed(self) -> None:
        self.since_ms, self.silent_checks, self.overdue = monotonic_ms(), 0, False

    async def connect(self, loop: asyncio.AbstractEventLoop, ours: socket.socket) -> None:
        """Attach our end of the socket pair to the event loop."""
        if ours.family in (socket.AF_INET, socket.AF_INET6):  # platforms without Unix sockets
            await loop.create_connection(lambda: self, sock=ours)
        else:
            await loop.create_unix_connection(lambda: self, sock=ours)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the pickled `Program`, before any call."""
        # Uvloop's transport is not a subclass of `asyncio.WriteTransport`.
        self._transport = cast(asyncio.WriteTransport, transport)
        self._send(self._program)

    def _send(self, data: bytes) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._transport.writelines((LENGTH.pack(len(data)), data))

    def take(self, chunk: list[Job]) -> None:
        """Send a chunk of calls to the process, with a ticket (permission to start) for each."""
        if not self.jobs:
            self._progressed()
        self.jobs.extend(chunk)
        self.calls_left -= len(chunk)
        self.sizes.append(len(chunk))
        self._send(pickle.dumps([job.argument for job in chunk]))
        numbers = range(self._issued, self._issued + len(chunk))
        self._issued += len(chunk)
        self._tickets.sendall(b"".join([TICKET.pack(each % TICKETS) for each in numbers]))

    def take_back(self) -> list[Job]:
        """Take back the calls that have not started, and return them.

        Reading their tickets guarantees that this process will never run them.
        """
        try:
            count = (
                len(self._unused_tickets.recv((len(self.jobs) + 1) * TICKET.size)) // TICKET.size
            )
        except BlockingIOError:
            count = 0
        jobs = [self.jobs.pop() for _ in range(count)]
        self.calls_left += count
        self.sizes = deque([len(self.jobs)] if self.jobs else [])
        self._send(b"")
        return jobs[::-1]

    def end_tickets(self) -> None:
        """Close the ticket socket, which makes the process exit normally."""
        self._tickets.shutdown(socket.SHUT_WR)

    def data_received(self, data: bytes) -> None:
        """Parse the process's reports and log records. A frame may arrive in several parts."""
        received = self._received
        received += data
        while len(received) >= LENGTH.size:
            end = LENGTH.size + LENGTH.unpack_from(received)[0]
            if len(received) < end:
                return
            message = pickle.loads(received[LENGTH.size : end])
            del received[:end]
            if isinstance(message, logs.Logged):
                logs.handle(message)
            else:
                self._reported(message)

    def _reported(self, report: Report) -> None:
        if not self.ready:
            if report.failed:
                self.load_error = report.failed[0].error.unpack()
                self._pool.is_ready(self.load_error)
            else:
                self.ready = True
                self._pool.is_ready(None)
            return
        ended = [self.jobs.popleft() for _ in range(report.calls)]
        while self.sizes and sum(self.sizes) - self.sizes[0] >= len(self.jobs):
            self.sizes.popleft()
        self._progressed()
        self._pool.has_ended(self, ended, report)

    def connection_lost(self, _error: Exception | None) -> None:
        """Handle the death of the process."""
        self._pool.lost(self)

    def kill(self) -> None:
        """Kill the process."""
        self._kill()
        self._tickets.close()
        self._unused_tickets.close()
        if self._transport is not None:
            self._transport.abort()
        elif self.connecting is not None:
            self.connecting.cancel()
        self.process.join(JOIN_S)
