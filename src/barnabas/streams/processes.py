"""Implements `processes=N`: forks N worker processes, and supervises them.

The workers are forked, and not spawned, because a topology's lambdas cannot be pickled. Each child
runs an `Instance`. It is a member of the group, and has its own subdirectory (*slot*) in the state
directory. The parent has no tasks, and calls the children's methods through pipes.

When one child ends, the parent stops all the others. A child whose parent has died stops by itself.
"""

import multiprocessing
import pickle
import signal
import threading
from collections.abc import Sequence
from concurrent.futures import Future
from contextlib import suppress
from multiprocessing.connection import Connection
from typing import Any, Final, NamedTuple

from barnabas import Health
from barnabas.client.sentry import flush_events
from barnabas.client.tracing import flush_telemetry
from barnabas.host.background import LoopThread
from barnabas.host.clock import monotonic_ms
from barnabas.host.subprocesses.protocol import portable
from barnabas.host.system.platforms import why_unavailable
from barnabas.streams.errors import StoreNotAvailable, cause_traceback
from barnabas.streams.instance import Application, Instance, not_running, report_failure
from barnabas.streams.queries import Query, QueryResult
from barnabas.streams.status import ProcessStatus, State
from barnabas.streams.topology.errors import StreamsError
from barnabas.telemetry import message_of, traceback_of

POLL_S: Final = 0.1
STOP_S: Final = 30.0
CLOSE_S: Final = 15.0
"""How long a child may take to disconnect after its last commit, before it is killed."""


class _Report(NamedTuple):
    state: State
    started: bool
    finished: bool
    error: BaseException | None
    health: Health
    has_died: bool = False
    """Whether the child has ended without a chance to log its error."""


def _portable(error: BaseException) -> BaseException:
    """Return a copy of the error that can be pickled, with its traceback attached as a note."""
    text = cause_traceback(error) if isinstance(error, StreamsError) else traceback_of(error)
    copy = portable(error, lambda _: StreamsError(message_of(error)))
    if text:
        copy.add_note(f"In the worker process:\n{text}")
    return copy


def _report(instance: Instance) -> _Report:
    started, finished = instance.started.done(), instance.finished.done()
    error = instance.finished.exception() if finished else None
    return _Report(instance.state, started, finished, error and _portable(error), instance.health())


def _serve(
    application: Application, index: int, pipe: Connection, inherited: Sequence[Connection]
) -> None:
    """Run a child's main thread: serve the parent's calls until the pipe closes, then stop."""
    for other in inherited:
        other.close()
    signal.set_wakeup_fd(-1)
    # Ctrl-C also reaches the parent, which then stops the children.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    thread = LoopThread("barnabas-streams")
    instance = Instance(application, thread.loop, index)
    signal.signal(signal.SIGTERM, lambda *_: instance.stop(STOP_S))
    with suppress(EOFError, OSError):
        while True:
            method, arguments = pipe.recv()
            try:
                found = getattr(instance, method)(*arguments) if method else _report(instance)
                reply = pickle.dumps((found, None))
            except Exception as error:
                reply = pickle.dumps((None, _portable(error)))
            pipe.send_bytes(reply)
    instance.stop(STOP_S)
    with suppress(TimeoutError):
        instance.finished.exception(STOP_S + CLOSE_S)
    # A forked child skips the `atexit` functions that would do this.
    flush_events()
    flush_telemetry()


class _Child:
    def __init__(self, application: Application, index: int, older: Sequence[_Child]) -> None:
        context = multiprocessing.get_context("fork")
        self.pipe, theirs = context.Pipe()
        inherited = [self.pipe, *(child.pipe for child in older)]
        self.process = context.Process(
            target=_serve, args=(application, index, theirs, inherited), daemon=True
        )
        self.process.start()
        theirs.close()
        self._lock = threading.Lock()

    def call(self, method: str, *arguments: object) -> Any:
        with self._lock:
            try:
                self.pipe.send((method, arguments))
                found, error = self.pipe.recv()
            except EOFError, OSError:
                raise StoreNotAvailable("The application is not running.") from None
        if error is not None:
            raise error
        return found

    def report(self) -> _Report:
        try:
            found: _Report = self.call("")
        except StoreNotAvailable:
            self.process.join(CLOSE_S)
            code = self.process.exitcode or 0
            how = f"was killed by signal {-code}" if code < 0 else f"exited with code {code}"
            error = StreamsError(f"Worker process {self.process.pid} {how}.")
            return _Report(State.ERROR, True, True, error, Health(False, str(error)), has_died=True)
        return found

    def close(self, *, kill: bool) -> None:
        if kill:
            self.process.kill()
        with self._lock:
            self.pipe.close()
        self.process.join(CLOSE_S)
        self.process.kill()


class ProcessGroup:
    """Runs and supervises the child processes. It has the same interface as `Instance`.

    It is RUNNING only while all children are, and LOGIN_FAILED while any child is.
    """

    on_loop = False

    def __init__(self, application: Application) -> None:
        if reason := why_unavailable("forked workers"):
            raise StreamsError(reason)
        self._application = application
        self._children: list[_Child] = []
        for index in range(application.settings.streams.processes):
            self._children.append(_Child(application, index, self._children))
        self.state = State.CREATED
        self.started: Future[None] = Future()
        self.finished: Future[None] = Future()
        self._timeout: float | None = None
        self._health = not_running(None)
        self._reported_ms = monotonic_ms()
        self._wake = threading.Event()
        threading.Thread(target=self._supervise, name="barnabas-streams", daemon=True).start()

    def _supervise(self) -> None:
        while self._timeout is None:
            reports = [child.report() for child in self._children]
            self._health = min(report.health for report in reports)
            self._reported_ms = monotonic_ms()
            if any(report.finished for report in reports):
                break
            running = all(report.state is State.RUNNING for report in reports)
            if all(report.started for report in reports):
                refused = any(report.state is State.LOGIN_FAILED for report in reports)
                state = State.RUNNING if running else State.REBALANCING
                self.state = State.LOGIN_FAILED if refused else state
                if not self.started.done():
                    self.started.set_result(None)
            self._wake.wait(POLL_S)
        self.state = State.PENDING_SHUTDOWN
        error = self._stop_children(STOP_S if self._timeout is None else self._timeout)
        self.state = State.NOT_RUNNING if error is None else State.ERROR
        for future in (self.finished, self.started):
            if future.done():
                continue
            if error is None:
                future.set_result(None)
            else:
                future.set_exception(error)

    def _stop_children(self, timeout: float) -> BaseException | None:
        for child in self._children:
            with suppress(StoreNotAvailable):
                child.call("stop", timeout)
        deadline = monotonic_ms() + (timeout + CLOSE_S) * 1_000
        while True:
            reports = [child.report() for child in self._children]
            if all(report.finished for report in reports) or monotonic_ms() > deadline:
                break
            threading.Event().wait(POLL_S / 4)
        for child, report in zip(self._children, reports, strict=True):
            child.close(kill=not report.finished)
            if report.has_died and report.error is not None:
                report_failure(self._application, report.error)
        return next((report.error for report in reports if report.error is not None), None)

    def stop(self, timeout: float) -> None:
        """Request that all children stop. Each has `timeout` seconds for its last commit."""
        self._timeout = timeout
        self._wake.set()

    def health(self) -> Health:
        """Return the worst health that the children have last reported."""
        if self.finished.done():
            return not_running(self.finished)
        # A step that holds the interpreter's lock also keeps its process from reporting.
        limit_ms = self._application.settings.main.consumer.max_poll_interval_ms
        if self._health and monotonic_ms() - self._reported_ms > limit_ms:
            return Health(False, "a worker process has not responded for max.poll.interval.ms")
        return self._health

    def pause(self, paused: bool) -> None:
        """Pause or resume processing in all children."""
        for child in self._children:
            with suppress(StoreNotAvailable):
                child.call("pause", paused)

    def status(self, timeout: float | None = None) -> list[ProcessStatus]:
        """Return the status of each child that is running and responds within `timeout` seconds."""
        found: list[ProcessStatus] = []
        for child in self._children:
            with suppress(StoreNotAvailable):
                found += child.call("status", timeout)
        return found

    def query(self, query: Query) -> list[QueryResult]:
        """Run a query in every child, and return all results. Raises `StoreNotAvailable`."""
        return [each for child in self._children for each in child.call("query", query)]
