"""Runs one `Worker` on a real machine, and derives the application's `State` from it.

`Instance` opens the ports, the state directory and the HTTP endpoint, and runs the worker as one
asyncio task. These events change `Instance.state`:

  From                  Event                                                   To
  --------------------  ------------------------------------------------------  ----------------
  CREATED               The topics are checked, and the worker begins to join   REBALANCING
  REBALANCING           The rebalance is over, and all active tasks and global  RUNNING
                        stores are restored
  RUNNING               A rebalance begins, or the tasks roll back              REBALANCING
  REBALANCING, RUNNING  A broker keeps refusing logins                          LOGIN_FAILED
  LOGIN_FAILED          Logins work again                                       one of those two
  any of the above      `stop` is called                                        PENDING_SHUTDOWN
  any of the above      The worker ends without an error                        NOT_RUNNING
  any of the above      The worker fails, during the start or later             ERROR

With `stop.when.drained` the worker ends by itself, so PENDING_SHUTDOWN is skipped. In
PENDING_SHUTDOWN the worker makes a last commit. If that takes longer than the timeout of `stop`,
the worker is cancelled, and the uncommitted records are processed again later.

Invariants:

- NOT_RUNNING and ERROR are final. An instance runs once, and does not restart after a failure.
- The state changes only on the event loop, so the state listener sees the changes in order.
- Other threads reach the worker's tasks and stores only through `_call`, which runs on the event
  loop. They therefore need no locks.
- When the worker ends, both `started` and `finished` are done, so no caller waits for ever. By then
  the stores and the state directory have been released.
"""

import asyncio
import os
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from importlib.util import find_spec
from pathlib import Path
from typing import Final, TypeVar

from barnabas import Admin, AdminError, Health
from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError
from barnabas.client.sentry import capture
from barnabas.extras import install_hint
from barnabas.host import open_ports
from barnabas.host.files.private import close_to_others
from barnabas.host.net.announcements import (
    STREAMS_FOLDER,
    StreamsFailure,
    announce_failure,
    announced,
)
from barnabas.host.system.limits import share_open_files
from barnabas.streams.config import Settings
from barnabas.streams.deployment.deployer import Deployer
from barnabas.streams.deployment.verdict import Verdict, reset_advice
from barnabas.streams.errors import StoreNotAvailable, cannot_start
from barnabas.streams.loop_use import hides_loop
from barnabas.streams.queries import Query, QueryResult, run_query
from barnabas.streams.restore import RestoreProgress
from barnabas.streams.state.directory import StateDirectory
from barnabas.streams.state.storage import StorageEngine
from barnabas.streams.status import ProcessStatus, State, process_status
from barnabas.streams.surroundings import HostSurroundings
from barnabas.streams.topics import MetadataAccess
from barnabas.streams.topology.errors import RecordError, StreamsError
from barnabas.streams.topology.plan import TopologyPlan
from barnabas.streams.worker import Worker, WorkerOptions
from barnabas.telemetry import get_logger, message_of
from barnabas.wire.errors import KafkaError

T = TypeVar("T")
CALL_TIMEOUT_S: Final = 30.0
_log = get_logger("barnabas.streams")


@dataclass(frozen=True, slots=True)
class Application:
    """The plan, settings and listeners with which each process of a `KafkaStreams` starts."""

    plan: TopologyPlan
    settings: Settings
    instance_id: str
    persistent: bool
    """Whether a store uses RocksDB if its definition does not choose."""
    state_listener: Callable[[State], object] | None = None
    restore_listener: Callable[[RestoreProgress], object] | None = None

    @property
    def state_root(self) -> str:
        """The directory that holds the application's local state."""
        return os.path.join(self.settings.streams.state_dir, self.plan.application_id)


def _store_choices(plan: TopologyPlan) -> list[bool | None]:
    subs = (*plan.subtopologies.values(), *plan.global_subtopologies.values())
    return [spec.persistent for sub in subs for spec in sub.stores.values()]


def persistent_by_default(plan: TopologyPlan, default_dsl_store: str | None) -> bool:
    """Whether stores use RocksDB by default: yes if it is installed, unless `in_memory` is set.

    Raises `StreamsError` if a store or the setting requires RocksDB and it is not installed.
    """
    if find_spec("rocksdict") is not None:
        return default_dsl_store != "in_memory"
    choices = _store_choices(plan)
    if True in choices or (None in choices and default_dsl_store == "rocksdb"):
        raise StreamsError(f"Persistent stores need RocksDB: {install_hint('rocksdb')}")
    if None in choices and default_dsl_store is None:
        _log.warning(
            "State is kept in memory, and restored from its changelogs at each start. "
            "To keep it on disk: %s",
            install_hint("rocksdb"),
        )
    return False


def _engine(application: Application) -> StorageEngine | None:
    choices = _store_choices(application.plan)
    if True not in choices and not (application.persistent and None in choices):
        return None
    from barnabas.streams.state.rocksdb import RocksDbEngine

    share_open_files()  # Each store keeps several files open, so raise the soft limit.
    return RocksDbEngine(application.settings.streams.rocksdb_memory_bytes)


async def check(application: Application) -> Verdict:
    """Return the refusals and warnings that a start would get, without changing anything.

    Raises `StreamsError` if the cluster cannot be reached.
    """
    settings = application.settings.for_plan(application.plan)
    async with AsyncExitStack() as stack:
        ports = open_ports(asyncio.get_running_loop(), threads=2)
        stack.callback(ports.close)
        cluster = Cluster(ports, settings.addresses, settings.admin)
        stack.push_async_callback(cluster.close)
        try:
            await cluster.any_connection()
            return await Deployer(
                MetadataAccess(cluster, Admin.over(cluster), settings), application.plan
            ).check()
        except (ClientError, KafkaError, AdminError) as error:
            raise cannot_start(error) from error


def not_running(finished: Future[None] | None) -> Health:
    """Return the health of an application that has not started, has stopped or has failed."""
    error = finished.exception() if finished is not None and finished.done() else None
    return Health(False, f"the application {f'has failed: {error}' if error else 'is not running'}")


def report_failure(application: Application, error: BaseException) -> None:
    """Log the error that has stopped a running application, and send it to Sentry."""
    _log.error("The application has stopped: %s", error, exc_info=error)
    capture(error, application_id=application.plan.application_id)
    tell_dev(application, error)


def tell_dev(application: Application, error: BaseException | None) -> None:
    """Under `barnabas dev`, report that the application has failed, or with None that it starts."""
    name, failure = application.plan.application_id, None
    if error is not None:
        # A record's error may quote anything, and must never cause a reset.
        is_ours = isinstance(error, StreamsError) and not isinstance(error, RecordError)
        text = message_of(error) or type(error).__name__
        failure = StreamsFailure(name, text, is_ours and reset_advice(name) in text)
    announce_failure(os.environ.get(STREAMS_FOLDER), name, failure)


class Instance:
    """One worker, which starts on `loop` as soon as this object is created.

    The public methods may be called from any thread. `shares_loop` says that the program has
    other work on `loop`, so that its steps may use the loop, and must not block it.
    """

    def __init__(
        self,
        application: Application,
        loop: asyncio.AbstractEventLoop,
        index: int = 0,
        *,
        shares_loop: bool = False,
    ) -> None:
        self._application = application
        self._loop = loop
        self._index = index
        self._shares_loop = shares_loop
        self._thread = threading.current_thread() if shares_loop else None
        self._worker: Worker | None = None
        self._task: asyncio.Task[None] | None = None
        self._paused = False
        self.state = State.CREATED
        self.started: Future[None] = Future()
        """Completes when the topics are checked and the worker begins to join, or when that fails.
        """
        self.finished: Future[None] = Future()
        loop.call_soon_threadsafe(self._launch)

    def _launch(self) -> None:
        self._thread = threading.current_thread()
        self._task = self._loop.create_task(self._live())
        self._task.add_done_callback(self._ended)

    async def _live(self) -> None:
        """Open the worker's resources, run it until it ends, and release them."""
        application = self._application
        async with AsyncExitStack() as stack:
            ports = open_ports(self._loop, threads=2)
            stack.callback(ports.close)
            directory = StateDirectory(
                ports,
                application.state_root,
                _engine(application),
                persistent=application.persistent,
            )
            stack.callback(directory.close)
            # The stores have the topics' records, which other accounts could read past the ACLs.
            close_to_others(Path(application.state_root).resolve())
            setting, task = application.settings.streams.steps_event_loop, application.settings.task
            hides = hides_loop(setting, application.plan, task, shares_loop=self._shares_loop)
            options = WorkerOptions(
                application.instance_id,
                self._index,
                self._open_endpoint(stack),
                application.restore_listener,
                self._turned,
                HostSurroundings(None if hides else self._loop),
            )
            worker = Worker(ports, application.plan, application.settings, directory, options)
            stack.push_async_callback(worker.close)
            stack.callback(setattr, self, "_worker", None)
            await worker.start()
            if setting == "auto" and hides:
                _log.info("Plain steps do not see the event loop (steps.event.loop=auto).")
            self._worker, worker.paused = worker, self._paused
            self._enter(State.REBALANCING)
            self.started.set_result(None)
            await worker.run()

    def _open_endpoint(self, stack: AsyncExitStack) -> str | None:
        config = self._application.settings.streams
        # Under `barnabas dev`, the console finds the application through this folder.
        folder = os.environ.get(STREAMS_FOLDER)
        if folder and config.http_listener is None and config.application_server is None:
            config = replace(config, http_listener="localhost:0")
        if config.http_listener is None:
            scheme = "https" if config.http_ssl_keystore_location else "http"
            return config.application_server and f"{scheme}://{config.application_server}"
        from barnabas.streams.http import HttpEndpoint

        endpoint = HttpEndpoint(self, self._application.plan, config, self._index)
        stack.callback(endpoint.close)
        if folder:
            stack.enter_context(announced(folder, endpoint.url))
        _log.info("Queries and metrics: %s", endpoint.url)
        return endpoint.url

    def _turned(self) -> None:
        """Update `state` from the worker's flags. The worker calls this after each iteration."""
        if (worker := self._worker) is not None and not worker.stopping:
            state = State.RUNNING if worker.running else State.REBALANCING
            self._enter(State.LOGIN_FAILED if worker.login_refused else state)

    def _enter(self, state: State) -> None:
        if state is self.state:
            return
        self.state = state
        try:
            if self._application.state_listener is not None:
                self._application.state_listener(state)
        except Exception:
            _log.exception("The state listener failed.")

    def _ended(self, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if task.cancelled() and self.state is not State.PENDING_SHUTDOWN:
            error = StreamsError("The application was cancelled before it was asked to stop.")
        if error is not None and self.started.done():
            report_failure(self._application, error)
        elif error is not None:
            tell_dev(self._application, error)
        self._enter(State.NOT_RUNNING if error is None else State.ERROR)
        for future in (self.finished, self.started):
            if future.done():
                continue
            if error is None:
                future.set_result(None)
            else:
                future.set_exception(error)

    @property
    def on_loop(self) -> bool:
        """Whether the caller runs on the worker's event loop, and so must not block."""
        return threading.current_thread() is self._thread and self._loop.is_running()

    def health(self) -> Health:
        """Return the worker's health, without waiting for its event loop."""
        worker = self._worker
        return not_running(self.finished) if worker is None else worker.health()

    def stop(self, timeout: float) -> None:
        """Request a last commit and a shutdown, and return without waiting.

        After `timeout` seconds the worker is cancelled without the commit.
        """

        def give_up() -> None:
            if self._worker is not None and self._task is not None:
                _log.warning(
                    "No last commit within %g s; its records are processed again.", timeout
                )
                self._task.cancel()

        def stop() -> None:
            if self.finished.done() or self.state is State.PENDING_SHUTDOWN:
                return
            if self._worker is not None:
                self._worker.stop()
                timer = self._loop.call_later(timeout, give_up)
                self.finished.add_done_callback(lambda _: timer.cancel())
            elif self._task is not None and not self.started.done():
                self._task.cancel()
            self._enter(State.PENDING_SHUTDOWN)

        if not self.finished.done():
            self._loop.call_soon_threadsafe(stop)

    def pause(self, paused: bool) -> None:
        """Pause or resume processing. Restores, commits and queries continue during a pause."""
        self._paused = paused
        if (worker := self._worker) is not None:
            worker.paused = paused

    def status(self, timeout: float | None = None) -> list[ProcessStatus]:
        """Return the worker's status as a list of one.

        The list is empty if the worker is not running, or does not respond within `timeout`
        seconds.
        """
        try:
            return [self._call(lambda worker: process_status(worker, self.state), timeout)]
        except StoreNotAvailable:
            return []

    def query(self, query: Query) -> list[QueryResult]:
        """Run a query on the worker, and return its result as a list of one.

        Raises `StoreNotAvailable`.
        """
        return [self._call(lambda worker: run_query(worker, query))]

    def _call(self, function: Callable[[Worker], T], timeout: float | None = None) -> T:
        """Run `function` on the worker's event loop, and wait for its result."""
        result: Future[T] = Future()

        def call() -> None:
            try:
                if self._worker is None:
                    raise StoreNotAvailable("The application is not running.")
                result.set_result(function(self._worker))
            except Exception as error:
                result.set_exception(error)

        if self.on_loop or self._worker is None:
            call()
        else:
            self._loop.call_soon_threadsafe(call)
        try:
            return result.result(timeout or CALL_TIMEOUT_S)
        except TimeoutError:
            raise StoreNotAvailable("A processing step is blocking the application.") from None
