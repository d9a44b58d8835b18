"""Starts and stops this worker's connectors and tasks so that they match the config topic.

*Work* means a connector or a task. `Supervisor.reconcile` compares the running work with the work
that the group has assigned to this worker. It first stops whatever is unassigned, out of date or
marked for a restart, and only then starts whatever is missing.

Running work is out of date when its *revision* has changed. A connector's revision is the offsets of
its config and of the last change to its target state, since even a short stop removes its tasks. A
task's revision is the offset of its config's commit, so a pause or a resume does not restart it.

A connector runs as an asyncio task that generates the task configs. A task runs in a thread, and
the module `task` describes its states.
"""

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from concurrent.futures import wait
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar, TypeVarTuple

from barnabas.client.compacted_topic import Entry
from barnabas.client.errors import ClientError
from barnabas.connect.config import JAVA, OUTPUT_FORM, as_text
from barnabas.connect.connector import SourceOffsets
from barnabas.connect.errors import ConnectError, RetriableError
from barnabas.connect.forms import IMPLIED
from barnabas.connect.plugins import CONNECTORS, version_of
from barnabas.connect.rest.client import RestError
from barnabas.connect.runtime import output_forms
from barnabas.connect.runtime.calls import Caller, in_thread
from barnabas.connect.runtime.config_store import CONNECTOR, STARTED, Stored, Work
from barnabas.connect.runtime.connector_config import OUR_TASKS, TASK_CLASS, ConnectorSpec
from barnabas.connect.runtime.offset_store import ends_of
from barnabas.connect.runtime.sink_task import SinkTask
from barnabas.connect.runtime.source_task import SourceTask, TransactionalSourceTask
from barnabas.connect.runtime.status_store import Status
from barnabas.connect.runtime.task import (
    FAILED,
    RESTARTING,
    RUNNING,
    STOPPED,
    UNASSIGNED,
    Backoff,
    Task,
    TaskRunner,
    failed_event,
)
from barnabas.connect.runtime.topics import visible_topics
from barnabas.host.clock import monotonic_ms
from barnabas.shielding import shield
from barnabas.telemetry import get_logger
from barnabas.wire.errors import KafkaError

if TYPE_CHECKING:
    from barnabas.connect.runtime.worker import Worker

T = TypeVar("T")
Ts = TypeVarTuple("Ts")
_log = get_logger("barnabas.connect")


@dataclass
class _Running:
    """A connector or task that this worker has started.

    A connector has a `job`, and a task has a `runner`. `revision` identifies the config that it was
    started with.
    """

    revision: object
    job: asyncio.Task[None] | None = None
    runner: TaskRunner | None = None
    state: str = UNASSIGNED
    version: str | None = None


class Supervisor:
    """Owns all the connectors and tasks that run on one worker."""

    def __init__(self, worker: Worker) -> None:
        self._worker = worker
        self.running: dict[Work, _Running] = {}
        self._restarts: set[Work] = set()
        self._lock = asyncio.Lock()
        self._closed = False

    def restart_requested(self, name: str, include_tasks: bool, only_failed: bool) -> None:
        """Mark a connector, and optionally its tasks, for a restart at the next `reconcile`.

        Only the work that runs on this worker is affected.
        """
        for work, running in self.running.items():
            wanted = work.connector == name and (include_tasks or work.task == CONNECTOR)
            if wanted and (running.state == FAILED or not only_failed):
                self._restarts.add(work)

    async def restart(self, work: Work) -> None:
        """Restart one connector or task now."""
        self._restarts.add(work)
        await self.reconcile()

    async def close(self) -> None:
        """Stop all connectors and tasks, and start no more."""
        self._closed = True
        await self.reconcile()

    def _wanted(self) -> dict[Work, object]:
        """Return the work that should run on this worker, with the revision of each."""
        wanted: dict[Work, object] = {}
        for work in () if self._closed else self._worker.group.work():
            stored = self._worker.state.get(work.connector)
            if stored is None:
                continue
            if work.task == CONNECTOR:
                wanted[work] = stored.config_offset, stored.target_offset
            elif (
                work.task < len(stored.tasks)
                and stored.target != STOPPED
                and stored.tasks[work.task].get(TASK_CLASS, "").startswith(OUR_TASKS)
            ):
                wanted[work] = stored.tasks_offset
        return wanted

    async def reconcile(self) -> None:
        """Stop outdated or unassigned work, start missing work, and pause or resume tasks."""
        async with self._lock:
            while stale := self._stale():
                await asyncio.gather(*map(self._stop, stale))
                await self._worker.statuses.flush()
            for work, revision in sorted(self._wanted().items()):
                stored = self._worker.state.get(work.connector)
                assert stored is not None
                if work not in self.running:
                    self._start(work, revision, stored)
                elif runner := self.running[work].runner:
                    runner.paused = stored.target != STARTED

    def _stale(self) -> list[Work]:
        wanted, restarts, self._restarts = self._wanted(), self._restarts, set()
        return [
            work
            for work, running in self.running.items()
            if work in restarts or wanted.get(work) != running.revision
        ]

    def publish(self, work: Work, running: _Running, state: str, trace: str | None) -> None:
        """Write the status of `work`, unless this instance of it has already been stopped."""
        if self.running.get(work) is running:
            running.state, worker = state, self._worker
            status = Status(
                state, trace, worker.worker_id, worker.group.generation, running.version
            )
            worker.statuses.put(work, status)

    def _start(self, work: Work, revision: object, stored: Stored) -> None:
        running = self.running[work] = _Running(revision)
        if work.task == CONNECTOR:
            running.job = asyncio.create_task(self._run_connector(work, running, stored))
            return
        services = _Services(self._worker, work, running)
        describe = self._worker.config.secrets.describe
        running.runner = TaskRunner(*work, stored.tasks[work.task], services, _make_task, describe)
        running.runner.paused = stored.target != STARTED
        running.runner.thread.start()

    async def _stop(self, work: Work) -> None:
        """Stop `work` and update its status. A task that does not stop in time is abandoned."""
        running = self.running[work]
        if running.job is not None:
            running.job.cancel()
            await asyncio.wait([running.job])
        if (runner := running.runner) is not None:
            runner.stopping.set()
            if self._worker.lease.has_lapsed:
                runner.has_no_successor = await self._has_no_successor(work)
            seconds = self._worker.config["task.shutdown.graceful.timeout.ms"] / 1000
            await in_thread(partial(runner.thread.join, seconds))
            if runner.thread.is_alive():
                _log.warning("Task %d of %s did not stop in time.", work.task, work.connector)
                with suppress(Exception):
                    await asyncio.wait_for(in_thread(runner.abandon), 5)
        stored = self._worker.state.get(work.connector)
        if (
            stored is None
            or (work.task != CONNECTOR and stored.target == STOPPED)
            or work.task >= len(stored.tasks)
        ):
            self._worker.statuses.put(work, None)
        elif work not in self._wanted():
            self.publish(work, running, UNASSIGNED, None)
        elif work.task != CONNECTOR or running.state == FAILED:
            self.publish(work, running, RESTARTING, None)
        del self.running[work]

    async def _has_no_successor(self, work: Work) -> bool:
        """Whether the last status of `work` is this worker's, as after a freeze of the cluster."""
        statuses = self._worker.statuses
        with suppress(ClientError, KafkaError, ConnectError, TimeoutError):
            await asyncio.wait_for(statuses.log.read_to_end(), 3)
            status = statuses.statuses.get(work)
            return status is not None and status.worker_id == self._worker.worker_id
        return False

    async def _run_connector(self, work: Work, running: _Running, stored: Stored) -> None:
        """Run a connector, which only has to keep its task configs up to date."""
        worker, backoff, raw = self._worker, Backoff(), dict(stored.config or {})
        state = RUNNING if stored.target == STARTED else stored.target
        while True:
            spec = None
            try:
                spec = (await output_forms.load(worker, raw)).checked()
                if running.version is None:  # once for each start of the connector
                    worker.keep_nodes(spec)
                    await output_forms.announce_stops(worker, spec)
                    await output_forms.record(worker, spec)
                    for key, text in spec.without_effect().items():
                        _log.warning("%s: the setting %s %s", work.connector, key, text)
                running.version = version_of(spec.cls)
                configs = []
                if state == RUNNING or (state != STOPPED and stored.tasks):
                    kept = await output_forms.kept_defaults(worker, spec)
                    configs = [each | kept for each in await in_thread(partial(task_configs, spec))]
                if configs != stored.tasks:
                    await self._put_task_configs(work.connector, configs)
            except Exception as error:
                spec = error.spec if isinstance(error, output_forms.FormUndecided) else spec
                restart, text = backoff.after(error, spec), worker.config.secrets.describe(error)
                if restart is None:
                    event = failed_event(work.connector)
                    _log.error("Connector %s failed: %s", work.connector, text, extra=event)
                    self.publish(work, running, FAILED, text)
                    return
                reason, _, details = text.partition("\n")
                _log.warning("Connector %s: %s (%s)", work.connector, reason, restart[1])
                self.publish(
                    work, running, RESTARTING, f"{reason}\n{restart[1]}\n{details}".strip()
                )
                await asyncio.sleep(restart[0])
                continue
            backoff.reset()
            if running.state != state:
                self.publish(work, running, state, None)
            if state != RUNNING or spec.cls.reconfigure_seconds is None:
                return
            await asyncio.sleep(spec.cls.reconfigure_seconds)

    async def _put_task_configs(self, name: str, configs: list[dict[str, str]]) -> None:
        try:
            await shield(self._worker.put_task_configs(name, configs))
        except RestError as error:  # the connector was stopped or deleted in the meantime
            raise RetriableError(str(error)) from None


def task_configs(spec: ConnectorSpec) -> list[dict[str, str]]:
    """Call the connector's `task_configs`, and return the complete config of each task.

    Secrets in the result are replaced by their placeholders again.
    """
    with Caller() as call:
        extras = call(spec.cls.task_configs, spec.config, spec.context())
    if len(extras) > spec.config["tasks.max"] and spec.config["tasks.max.enforce"]:
        raise ConnectError(f"the connector wants {len(extras)} tasks, more than tasks.max")
    restore = partial(spec.worker.secrets.restore, raw=spec.raw)
    marker = {TASK_CLASS: OUR_TASKS + spec.cls.__name__}
    if spec.has_forms:
        marker[OUTPUT_FORM.name] = spec.form
        if spec.form == JAVA and not spec.lossy:
            marker[IMPLIED] = "true"
    return [
        {**spec.raw, **{key: restore(as_text(value)) for key, value in extra.items()}, **marker}
        for extra in extras
    ]


def connector_kind(worker: Worker, config: Mapping[str, str]) -> str:
    """Return the type of the connector that `config` names: "source", "sink" or "unknown"."""
    try:
        return worker.plugins.find(config.get("connector.class", ""), *CONNECTORS).kind
    except ConnectError:
        return "unknown"


def _make_task(runner: TaskRunner, spec: ConnectorSpec) -> Task:
    if spec.kind == "sink":
        return SinkTask(runner, spec)
    return (TransactionalSourceTask if spec.worker.exactly_once else SourceTask)(runner, spec)


class _Services:
    """Implements `task.Services` by passing a task thread's calls to the worker's event loop."""

    def __init__(self, worker: Worker, work: Work, running: _Running) -> None:
        self._worker, self._work, self._running = worker, work, running
        self._loop = asyncio.get_running_loop()
        self._announced: dict[str, int] = {}
        self.lease = worker.lease

    def _call(self, work: Coroutine[Any, Any, T], *, patient: bool = False) -> T:
        """Run a coroutine on the worker's event loop, and wait for its result.

        The wait ends with `RetriableError` as soon as the task is asked to stop. With `patient` it
        continues until the supervisor has abandoned the task, so that final offsets can be stored.
        """
        future = asyncio.run_coroutine_threadsafe(work, self._loop)
        runner = self._running.runner
        while not wait([future], 0.1).done:
            gone = self._worker.supervisor.running.get(self._work) is not self._running
            if gone or (not patient and runner is not None and runner.stopping.is_set()):
                future.cancel()
                raise RetriableError("the task was stopped while it waited for Kafka")
            if (refusal := self._worker.login_error) is not None:
                future.cancel()
                raise ConnectError(f"the worker can't log in: {refusal}") from refusal
        return future.result()

    def _soon(self, callback: Callable[[*Ts], object], *arguments: *Ts) -> None:
        with suppress(RuntimeError):  # the worker's event loop has been closed
            self._loop.call_soon_threadsafe(callback, *arguments)

    def load(self, raw: Mapping[str, str]) -> ConnectorSpec:
        spec = self._worker.load(raw).checked()
        self._worker.keep_nodes(spec)
        self._running.version = version_of(spec.cls)
        return spec

    def set_state(self, state: str, trace: str | None) -> None:
        self._soon(self._worker.supervisor.publish, self._work, self._running, state, trace)

    def topic_used(self, topic: str) -> None:
        worker = self._worker
        if topic in worker.statuses.topics.get(self._work.connector, ()):
            return
        recently = monotonic_ms() - self._announced.get(topic, -(10**9)) < 1000
        if worker.config["topic.tracking.enable"] and not recently:
            self._announced[topic] = monotonic_ms()
            self._soon(worker.statuses.put_topic, self._work, topic)

    def list_topics(self, spec: ConnectorSpec) -> list[str]:
        return self._call(visible_topics(spec.client_settings("consumer")))

    def read_offsets(self, spec: ConnectorSpec) -> SourceOffsets:
        return self._call(self._worker.offsets.read(*_store_of(spec)))

    def form_is_assumed(self, spec: ConnectorSpec) -> bool:
        return self._call(output_forms.is_assumed(self._worker, spec))

    def write_offsets(self, spec: ConnectorSpec, offsets: SourceOffsets) -> None:
        self._call(self._worker.offsets.write(*_store_of(spec), offsets), patient=True)

    def read_ends(self) -> SourceOffsets:
        return self._call(self._worker.offsets.read(ends_of(self._work.connector), None))

    def write_ends(self, ends: SourceOffsets) -> None:
        self._call(
            self._worker.offsets.write(ends_of(self._work.connector), None, ends), patient=True
        )

    def offset_records(
        self, spec: ConnectorSpec, offsets: SourceOffsets
    ) -> tuple[str, list[Entry]]:
        return self._worker.offsets.records(*_store_of(spec), offsets)

    def offsets_committed(self, spec: ConnectorSpec, offsets: SourceOffsets) -> None:
        if spec.config["offsets.storage.topic"]:
            self._call(self._worker.offsets.copy(*_store_of(spec), offsets), patient=True)

    def fence_previous(self) -> None:
        self.check_current()
        stored = self._worker.state.get(self._work.connector)
        if stored is not None and stored.needs_fencing:
            self._call(self._worker.fence(self._work.connector))

    def check_current(self) -> None:
        self._call(self._check_current())

    async def _check_current(self) -> None:
        worker = self._worker
        await worker.configs.read_to_end()
        await worker.group.settled.wait()
        stored = worker.state.get(self._work.connector)
        current = stored is not None and stored.tasks_offset == self._running.revision
        if not current or self._work not in worker.group.work():
            raise RetriableError("the task has been replaced by a newer one")


def _store_of(spec: ConnectorSpec) -> tuple[str, str | None]:
    return spec.name, spec.config["offsets.storage.topic"]
