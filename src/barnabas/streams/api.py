"""`KafkaStreams`: runs a topology against a cluster."""

import asyncio
import gc
import logging
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future, wait
from contextlib import contextmanager, suppress
from dataclasses import replace
from types import TracebackType
from typing import Any, Final, Self, TypeVar, Unpack, overload

from barnabas import Health
from barnabas.client.producer.settings import setting_name
from barnabas.host.background import LoopThread, is_finalizing
from barnabas.host.credentials.environment import completed
from barnabas.host.files.disk import open_disk
from barnabas.host.net.announcements import STREAMS_STATE
from barnabas.host.random_ import HostRandom
from barnabas.metrics.prometheus import Metrics
from barnabas.security.layers import merged
from barnabas.shielding import shield
from barnabas.streams.config import streams_settings
from barnabas.streams.deployment.verdict import Verdict
from barnabas.streams.errors import StoreNotAvailable, cause_traceback
from barnabas.streams.instance import (
    Application,
    Instance,
    check,
    not_running,
    persistent_by_default,
    tell_dev,
)
from barnabas.streams.options import StreamsOptions
from barnabas.streams.processes import ProcessGroup
from barnabas.streams.progress import RestoreDisplay
from barnabas.streams.queries import KeyLocation, Query, QueryResult, ReadOnlyStore, ReadOnlyStoreOf
from barnabas.streams.restore import RestoreProgress
from barnabas.streams.state.directory import clean_up
from barnabas.streams.status import ProcessStatus, State, metrics_of
from barnabas.streams.topology import (
    KeyValueStore,
    KTable,
    StoreSpec,
    StreamsError,
    Topology,
    Windowed,
)
from barnabas.streams.topology.dsl.table import name_of_store
from barnabas.streams.topology.plan import TopologyPlan
from barnabas.streams.topology.state.spec import StoreOf
from barnabas.telemetry import get_logger

K = TypeVar("K")
V = TypeVar("V")

CLOSE_TIMEOUT_S: Final = 30.0
METRICS_TIMEOUT_S: Final = 5.0
"""How long `metrics()` waits for a busy worker.

Prometheus and OpenTelemetry abandon the whole collection after ten seconds, so this is shorter.
"""
YOUNG_OBJECTS: Final = 50_000
_log = get_logger("barnabas.streams")
_running: Final[dict[KafkaStreams, int]] = {}
"""The instances that have started and not ended, each with the id of the process that started it.

A forked child inherits this dict, and must ignore the entries of its parent.
"""


class KafkaStreams:
    """One instance of a stream processing application.

    Instances with the same `application_id` share the work. There are three ways to run one: `run`
    blocks, `start` and `close` (or `with`) use a thread, and `async with` uses the caller's event
    loop. An instance runs once. The constructor does not connect.

    Args:
        topology: The result of `StreamsBuilder.build`.
        config: Settings under Kafka's names, including the clients'; see docs/streams.md.
        state_listener: Called with each new `State`, on the processing thread. An exception is
            logged.
        restore_listener: Called with a `RestoreProgress` as a changelog is restored, on the
            processing thread. An exception stops the application.
        **options: More settings, with underscores for dots.

    Raises:
        ValueError: A setting is unknown or invalid.
        TopologyError: The topology is invalid.

    Example:
        app = KafkaStreams(topology, application_id="shop", bootstrap_servers="localhost:9092")
        app.run()
    """

    def __init__(
        self,
        topology: Topology,
        config: Mapping[str, object] | None = None,
        /,
        *,
        state_listener: Callable[[State], object] | None = None,
        restore_listener: Callable[[RestoreProgress], object] | None = None,
        **options: Unpack[StreamsOptions],
    ) -> None:
        if not isinstance(topology, Topology):
            raise TypeError(f"give builder.build(), not a {type(topology).__name__}")
        self.topology = topology
        self._given = dict(config or {}) if isinstance(config, Mapping | None) else config
        self._options = options
        self._listeners = state_listener, restore_listener
        self._application = self._configured({})
        self._runner: Instance | ProcessGroup | None = None
        self._thread: LoopThread | None = None
        self._paused = False

    def _configured(self, overrides: Mapping[str, object]) -> Application:
        if overrides:
            own = {**self._given, **{setting_name(n): v for n, v in self._options.items()}}
            settings = streams_settings(completed(merged(own, overrides)), {})
        else:
            settings = streams_settings(completed(self._given, self._options), self._options)
        state_dir = settings.streams.state_dir
        is_chosen = "state.dir" in {*self._given, *map(setting_name, self._options), *overrides}
        # `barnabas dev` has a folder for new applications. Existing state stays where it is.
        if not is_chosen and not os.path.isdir(f"{state_dir}/{settings.streams.application_id}"):
            state_dir = os.environ.get(STREAMS_STATE) or state_dir
        state_dir = os.path.abspath(os.path.expanduser(state_dir))
        streams = replace(settings.streams, state_dir=state_dir)
        plan = self.topology.plan(
            streams.application_id, streams.windowstore_changelog_additional_retention_ms
        )
        return Application(
            plan,
            replace(settings, streams=streams),
            HostRandom().bytes(8).hex(),
            False,
            *self._listeners,
        )

    @property
    def config(self) -> dict[str, object]:
        """The settings that the constructor was given, under Kafka's names."""
        return {**self._given, **{setting_name(n): v for n, v in self._options.items()}}

    def configure(self, config: Mapping[str, object]) -> None:
        """Override settings before the start, as `barnabas streams run -X` does.

        Args:
            config: Settings under Kafka's names. They replace the overrides of an earlier call.

        Raises:
            ValueError: A setting is unknown or invalid.
            RuntimeError: The application has started.

        Example:
            app.configure({"commit.interval.ms": 1000})
        """
        if self._runner is not None:
            raise RuntimeError("settings cannot change after the start")
        self._application = self._configured(config)

    def check(self, *, strict: bool = False) -> Verdict:
        """Compare the topology with what is deployed, as `barnabas streams check` does.

        It blocks, and changes nothing. The result has two lists of messages, `refusals` and
        `warnings`. With a refusal the application would not start.

        Args:
            strict: Also refuse the topology if a function upstream of a store has changed, as
                `deployment.check.strict` does.

        Raises:
            StreamsError: The cluster cannot be reached.

        Example:
            assert not app.check().refusals
        """
        application = self._application
        if strict:
            application = _with(application, deployment_check_strict=True)
        thread = LoopThread("barnabas-streams-check")
        try:
            return asyncio.run_coroutine_threadsafe(check(application), thread.loop).result()
        finally:
            thread.stop()

    # -- running --

    def _launch(
        self, loop: asyncio.AbstractEventLoop | None, *, replaces: bool = False
    ) -> Instance | ProcessGroup:
        if self._runner is not None:
            raise RuntimeError("a KafkaStreams runs once: make a new one")
        self._meet_earlier(replaces=replaces)
        tell_dev(self._application, None)
        config = self._application.settings.streams
        persistent = persistent_by_default(self._application.plan, config.default_dsl_store)
        application = replace(self._application, persistent=persistent)
        if config.processes > 1:
            self._runner = ProcessGroup(application)
        else:
            if loop is None:
                self._thread = LoopThread("barnabas-streams")
                loop = self._thread.loop
            self._runner = Instance(application, loop, shares_loop=self._thread is None)
        self._runner.pause(self._paused)
        _running[self] = os.getpid()
        self._runner.finished.add_done_callback(lambda _: _running.pop(self, None))
        return self._runner

    def _meet_earlier(self, *, replaces: bool) -> None:
        """Warn about this process's other instances of the same application, or close them.

        When a notebook's cell runs again, it overwrites the variable that held the earlier
        instance. That instance keeps running, and the user has no way to reach it.
        """
        own = self._application
        for other, pid in list(_running.items()):
            earlier = other._application
            if pid != os.getpid() or earlier.settings.addresses != own.settings.addresses:
                continue
            name = earlier.plan.application_id
            if name == own.plan.application_id:
                effect = "The two share the tasks, so it goes on with its own code"
            elif _inputs_and_outputs(earlier.plan) == _inputs_and_outputs(own.plan):
                effect = "It reads and writes the same topics as this one"
            else:
                continue
            if replaces:
                with suppress(StreamsError):  # the other instance has already logged this error
                    other.close()
            else:
                _log.warning(
                    "An instance of %r that this process started earlier is still running. %s. To "
                    "stop it, call its close(), or start the new one with start(replace=True).",
                    *(name, effect),
                )

    def run(self, *, until_drained: bool = False, replace: bool = False) -> None:
        """Process until Ctrl-C or SIGTERM, then commit and return.

        Logs to stderr unless the program has set up logging, and shows the progress of restores.

        Args:
            until_drained: Also return once all input is processed and committed.
            replace: See `start`.

        Raises:
            StreamsError: It could not start, or had to stop. If the program does not catch this, it
                is printed without the library's frames.
        """
        if until_drained:
            self._application = _with(self._application, stop_when_drained=True)
        display = RestoreDisplay()
        with _brief_if_uncaught(), _default_logging(), _fewer_collections():
            runner = self._launch(None, replaces=replace)
            try:
                with _stop_signals(lambda: runner.stop(CLOSE_TIMEOUT_S)):
                    while not wait([runner.finished], 0.5).done:
                        statuses = runner.status() if runner.state is State.REBALANCING else []
                        display.show([each for status in statuses for each in status.restoring])
            finally:
                display.show([])
            self.close()

    def start(self, *, replace: bool = False) -> Self:
        """Check the topics, and begin to process in the background.

        Args:
            replace: First close the instances that this process already runs with the same id, or
                with the same inputs and outputs. Use it in a notebook's cell, which may run again.
                Without it they keep running, with a warning.

        Raises:
            StreamsError: The cluster cannot be reached, or its topics do not fit the topology.

        Example:
            app.start()
            app.wait(timeout=60)
            app.close()
        """
        with _brief_if_uncaught():
            runner = self._launch(None, replaces=replace)
            try:
                runner.started.result()
            except BaseException:
                with suppress(Exception):
                    self.close()
                raise
        return self

    def wait(self, timeout: float | None = None) -> bool:
        """Block until the application has stopped. Return False if it still runs.

        Args:
            timeout: In seconds. None waits without a limit.

        Raises:
            StreamsError: The error that stopped it.
            RuntimeError: It was not started, or the wait would block its event loop for ever.
        """
        finished = self._started().finished
        if timeout is None and not finished.done() and self._started().on_loop:
            raise RuntimeError("wait() would block the application's loop: await wait_async()")
        if not wait([finished], timeout).done:
            return False
        finished.result()
        return True

    async def wait_async(self) -> None:
        """Like `wait`, for use in a coroutine."""
        await _outcome(self._started().finished)

    def close(self, timeout: float = CLOSE_TIMEOUT_S) -> None:
        """Commit, leave the group and stop.

        When called from a processing step, or inside `async with`, it requests the stop and returns
        without waiting.

        Args:
            timeout: After this many seconds it stops without the commit.

        Raises:
            StreamsError: The error that stopped it earlier, if any.
        """
        runner = self._runner
        if runner is None or is_finalizing():
            return
        runner.stop(timeout)
        if runner.on_loop:
            return
        wait([runner.finished])
        if self._thread is not None:
            self._thread.stop()
        runner.finished.result()

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        with _brief_if_uncaught():
            runner = self._launch(asyncio.get_running_loop())
            try:
                await _outcome(runner.started)
            except asyncio.CancelledError:
                await self.__aexit__()
                raise
        return self

    async def __aexit__(self, *_: object) -> None:
        self._started().stop(CLOSE_TIMEOUT_S)
        await self.wait_async()

    def _started(self) -> Instance | ProcessGroup:
        if self._runner is None:
            raise RuntimeError("the application is not started")
        return self._runner

    def pause(self) -> None:
        """Stop processing records until `resume` is called.

        The instance keeps its tasks, and continues to restore stores and serve queries.
        """
        self._paused = True
        if self._runner is not None:
            self._runner.pause(True)

    def resume(self) -> None:
        """Resume processing after `pause`."""
        self._paused = False
        if self._runner is not None:
            self._runner.pause(False)

    def clean_up(self) -> None:
        """Delete this machine's state of the application, which the next start restores.

        Raises:
            StreamsError: A running instance uses the state.
        """
        disk = open_disk()
        try:
            clean_up(disk, self._application.state_root)
        finally:
            disk.close()

    # -- monitoring and queries --

    @property
    def state(self) -> State:
        """The instance's state. It is `RUNNING` once all its tasks are assigned and restored."""
        return State.CREATED if self._runner is None else self._runner.state

    def health(self) -> Health:
        """Return whether the instance can do its work, for a probe. Any thread may call it.

        It is unhealthy if it does not run, cannot log in, has had requests fail for 10 s, or has
        been stuck in a step for `max.poll.interval.ms`. A rebalance, a restore and a pause are
        healthy. The call sends no request, and never waits.

        Example:
            status = 200 if app.health() else 503
        """
        return not_running(None) if self._runner is None else self._runner.health()

    def status(self) -> list[ProcessStatus]:
        """Return the tasks, lags, restores and counters of each of the instance's processes."""
        return [] if self._runner is None else self._runner.status()

    def metrics(self) -> Metrics:
        """Return the metrics of all the instance's processes. Thread-safe. See docs/monitoring.md.

        The only metric is `client_state` if the instance has not started or has stopped, or if a
        processing step blocks for more than five seconds.
        """
        statuses = [] if self._runner is None else self._runner.status(METRICS_TIMEOUT_S)
        return metrics_of(statuses, self.state)

    @overload
    def store(
        self, name: KTable[Windowed[K], V], *, stale: bool = False
    ) -> ReadOnlyStoreOf[K, Windowed[K], V]: ...
    @overload
    def store(
        self, name: KTable[K, V] | StoreOf[KeyValueStore[K, V]], *, stale: bool = False
    ) -> ReadOnlyStoreOf[K, K, V]: ...
    @overload
    def store(self, name: str | StoreSpec, *, stale: bool = False) -> ReadOnlyStore: ...
    def store(
        self, name: str | StoreSpec | KTable[Any, Any], *, stale: bool = False
    ) -> ReadOnlyStore:
        """Return a read-only view of a store, which any thread may use.

        Args:
            name: The store's name. Its table or its definition also gives the result its types.
            stale: Also read standby and restoring tasks.

        Raises:
            UnknownStore: The topology has no such store.

        Example:
            app.store("totals").get("ann")
        """
        return ReadOnlyStoreOf(
            self._application.plan, name_of_store(name), self._query, stale=stale
        )

    def query_metadata_for_key(self, store: str, key: object) -> KeyLocation:
        """Return the partition of `key` in the named `store`, and the instance that runs it.

        Raises:
            StoreNotAvailable: The instance has not started, or is joining its group.

        Example:
            app.query_metadata_for_key("totals", "ann").endpoint
        """
        return self.store(store).locate(key)

    def _query(self, query: Query) -> list[QueryResult]:
        if self._runner is None:
            raise StoreNotAvailable("The application is not started.")
        return self._runner.query(query)


def _with(application: Application, **changes: Any) -> Application:
    streams = replace(application.settings.streams, **changes)
    return replace(application, settings=replace(application.settings, streams=streams))


def _inputs_and_outputs(plan: TopologyPlan) -> tuple[set[object], ...]:
    subs, internal = plan.subtopologies.values(), plan.internal_topics.keys()
    inputs: set[object] = {source.topic for sub in subs for source in sub.sources}
    outputs: set[object] = {topic for sub in subs for topic in sub.sink_topics}
    return inputs - internal, outputs - internal


async def _outcome(future: Future[None]) -> None:
    """Await a future without cancelling it when the caller is cancelled."""
    await shield(asyncio.wrap_future(future))


@contextmanager
def _brief_if_uncaught() -> Iterator[None]:
    """If the block raises a `StreamsError`, install an exception hook that prints it briefly.

    An uncaught `StreamsError` then shows its message and the traceback of its cause, without the
    library's frames. The error itself is raised unchanged. If the program has set a hook of its
    own, that hook stays in place.
    """
    try:
        yield
    except StreamsError:
        if sys.excepthook is sys.__excepthook__:
            sys.excepthook = _print_uncaught
        raise


def _print_uncaught(
    kind: type[BaseException], error: BaseException, frames: TracebackType | None
) -> None:
    if isinstance(error, StreamsError):
        sys.stderr.write(f"{cause_traceback(error)}{kind.__name__}: {error}\n")
    else:
        sys.__excepthook__(kind, error, frames)


@contextmanager
def _stop_signals(stop: Callable[[], None]) -> Iterator[None]:
    """Make the first SIGINT or SIGTERM call `stop`. A second one goes to the earlier handler."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    def restore() -> None:
        for number, handler in before.items():
            signal.signal(number, handler)

    def on_signal(*_: object) -> None:
        restore()
        stop()

    before = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}
    for number in before:
        signal.signal(number, on_signal)
    try:
        yield
    finally:
        restore()


class _BriefFormatter(logging.Formatter):
    """Leaves out the traceback of the error that stops the application, since `run` raises it."""

    def format(self, record: logging.LogRecord) -> str:
        if record.exc_info and isinstance(record.exc_info[1], StreamsError):
            record = logging.makeLogRecord(vars(record) | {"exc_info": None, "exc_text": None})
        return super().format(record)


@contextmanager
def _default_logging() -> Iterator[None]:
    if _log.hasHandlers():
        yield
        return
    handler, level = logging.StreamHandler(), _log.level
    handler.setFormatter(_BriefFormatter("%(asctime)s %(levelname)s %(message)s", "%H:%M:%S"))
    _log.addHandler(handler)
    _log.setLevel(level or logging.INFO)
    try:
        yield
    finally:
        _log.removeHandler(handler)
        _log.setLevel(level)


@contextmanager
def _fewer_collections() -> Iterator[None]:
    """Make the garbage collector run less often while the block runs.

    Processing a batch creates thousands of short-lived objects. With the default threshold, a
    collection would run while they are all still alive, and each would survive it.
    """
    before = gc.get_threshold()
    gc.set_threshold(before[0] and max(before[0], YOUNG_OBJECTS), *before[1:])
    try:
        yield
    finally:
        gc.set_threshold(*before)
