"""Runs a task in its own thread, publishes its state, and restarts it after transient errors.

A `TaskRunner` lasts for as long as the supervisor wants the task on this worker with this config.
It performs one or more *runs*. Each run is a new `Task` (see `source_task` and `sink_task`), with a
freshly loaded config, a new instance of the connector's class and new Kafka clients. A run resumes
at the committed offsets, so nothing from a failed run needs to be repaired.

These are the states that the REST API shows:

from        event                                           to
----------  ----------------------------------------------  ------------------------------------
(new)       the connector's `start` has returned            RUNNING
(new)       the connector is paused                         PAUSED, without starting a run
RUNNING     `poll`, `put` or `flush` raises RetriableError  RUNNING, with the error as its trace
RUNNING     `paused` is set                                 PAUSED, after a commit
PAUSED      `paused` is cleared                             RUNNING
any         the run ends with a transient error             RESTARTING
RESTARTING  the back-off is over and a new run has started  RUNNING
any         the run ends with another error                 FAILED
any         `errors.restart.max.attempts` is used up        FAILED
any         the supervisor restarts the task                RESTARTING, then a new runner
any         the task leaves this worker                     UNASSIGNED

A source task also shows RESTARTING while its producer can't log in and has records in flight.
FAILED ends the thread, so only a restart request, a new task config or a reassignment starts the
task again. STOPPED applies only to connectors, because a stopped connector has no tasks.

The supervisor controls the thread through two fields, `paused` and `stopping`, which the thread
checks between calls to the connector. After `stopping` is set, the runner publishes no more states,
and the supervisor publishes the last one. A thread can't be killed. If it does not end within
`task.shutdown.graceful.timeout.ms`, the supervisor calls `abandon`, which closes the task's Kafka
clients and keeps it from committing offsets.
"""

import gc
import threading
from collections.abc import Callable, Mapping
from typing import Final, Protocol, TypeVar

from barnabas.connect.config import Config
from barnabas.connect.connector import SourceOffsets
from barnabas.connect.errors import RetriableError
from barnabas.connect.logical import from_epoch_ms
from barnabas.connect.runtime.bad_records import FIRST_RETRY_MS, is_transient_client_error
from barnabas.connect.runtime.connector_config import ConnectorSpec
from barnabas.connect.runtime.counters import Counters
from barnabas.connect.runtime.lease import Lease
from barnabas.host.clock import monotonic_ms, wall_ms
from barnabas.security.errors import is_refused_login
from barnabas.telemetry import get_logger
from barnabas.wire.backoff import backoff_ms, delays_ms
from barnabas.wire.partitions import TopicPartition

T = TypeVar("T")
RUNNING, PAUSED, FAILED = "RUNNING", "PAUSED", "FAILED"
RESTARTING, STOPPED, UNASSIGNED = "RESTARTING", "STOPPED", "UNASSIGNED"
HEALTHY_MS: Final = 60_000
"""If a run lasts this long before it fails, the back-off starts again from its first delay."""
_run_has_ended: Final = threading.Event()
"""Makes the next run in this process begin with a full garbage collection.

A run's task, plugin and clients refer to each other, so only such a collection frees their buffers.
Python starts one by the number of objects, not by their size, which can take hundreds of restarts.
"""
_log = get_logger("barnabas.connect")


class Services(Protocol):
    """The services that a task needs from its worker. The methods may block."""

    lease: Lease

    def load(self, raw: Mapping[str, str]) -> ConnectorSpec:
        """Load a task's config. Raises `ConfigError` if it is not valid."""

    def set_state(self, state: str, trace: str | None) -> None:
        """Publish the task's state."""

    def topic_used(self, topic: str) -> None:
        """Record that the task reads or writes `topic`."""

    def list_topics(self, spec: ConnectorSpec) -> list[str]:
        """Return the topics that a sink's consumer is authorized to see."""

    def read_offsets(self, spec: ConnectorSpec) -> SourceOffsets:
        """Return the connector's current source offsets."""

    def form_is_assumed(self, spec: ConnectorSpec) -> bool:
        """Whether the source was given `output.form=java` only because it seems to be new."""

    def write_offsets(self, spec: ConnectorSpec, offsets: SourceOffsets) -> None:
        """Store source offsets durably."""

    def read_ends(self) -> SourceOffsets:
        """Return the Kafka offsets up to which the connector's tasks have written or read.

        `written.py` compares a source's offsets with the cluster, to detect lost records.
        """

    def write_ends(self, ends: SourceOffsets) -> None:
        """Store Kafka end offsets durably, for `read_ends`."""

    def offset_records(
        self, spec: ConnectorSpec, offsets: SourceOffsets
    ) -> tuple[str, list[tuple[bytes, bytes | None]]]:
        """Return the topic and the records with which a transaction stores source `offsets`."""

    def offsets_committed(self, spec: ConnectorSpec, offsets: SourceOffsets) -> None:
        """Report that a transaction with the records from `offset_records` has been committed."""

    def fence_previous(self) -> None:
        """Fence the producers of the tasks that ran with earlier configs of this connector."""

    def check_current(self) -> None:
        """Raise `RetriableError` if the task has been replaced since it was started."""


class Task(Protocol):
    """One run of a source or sink task."""

    def run(self) -> None:
        """Process records until the runner's `stopping` is set, or the `lease` ends the run."""

    def abandon(self) -> None:
        """Disconnect a task that did not stop in time from Kafka. Called from another thread."""


def failed_event(connector: str) -> dict[str, str]:
    """The fields by which a JSON log says that a connector, or one of its tasks, has failed."""
    return {"event": "failed", "connector": connector}


class Backoff:
    """Decides whether and when to restart after an error, according to `errors.restart.*`."""

    def __init__(self) -> None:
        self._attempts = 0

    def reset(self) -> None:
        """Forget earlier errors, so that the next one gets the first delay."""
        self._attempts = 0

    def after(
        self, error: Exception, spec: ConnectorSpec | None, *, has_run: bool = False
    ) -> tuple[float, str] | None:
        """Return the seconds to wait before a restart, and a sentence that announces the restart.

        Return None if the task must fail instead. A refused login fails the task unless `has_run`
        says that it has run before. Credentials that never worked are wrong, but credentials that
        did work may just have been rotated.
        """
        if spec is None or (not has_run and is_refused_login(error)):
            return None
        if not (is_transient_client_error(error) or spec.cls.is_transient(error)):
            return None
        config: Config = spec.config
        if self._attempts == config["errors.restart.max.attempts"]:
            return None
        first, longest = (
            config["errors.restart.backoff.ms"],
            config["errors.restart.backoff.max.ms"],
        )
        delay_ms = backoff_ms(self._attempts, first, longest)
        self._attempts += 1
        return delay_ms / 1000, f"Restart {self._attempts} is due at {due(delay_ms)}."


def due(delay_ms: int) -> str:
    """Format the time `delay_ms` from now, for a status message."""
    return from_epoch_ms(wall_ms() + delay_ms).strftime("%Y-%m-%dT%H:%M:%SZ")


class TaskRunner:
    """Runs one task in its own thread, until `stopping` is set or the task fails for good."""

    def __init__(
        self,
        name: str,
        task_id: int,
        raw: Mapping[str, str],
        services: Services,
        make: Callable[[TaskRunner, ConnectorSpec], Task],
        describe: Callable[[BaseException], str],
    ) -> None:
        self.name, self.task_id, self.services = name, task_id, services
        self.counters = Counters()
        self.stopping = threading.Event()
        self.paused = self._has_run = False
        self.has_no_successor = False
        """Whether an evicted worker has found that no other has started the task."""
        self.error: BaseException | None = None
        """The error with which the task has failed for good, or has failed to stop."""
        self.drain_to: dict[TopicPartition, int] = {}
        """Offsets up to which a caller waits for a sink to write. The tasks may share one dict.

        A task removes its partitions once it has read that far, flushed and committed.
        """
        self._raw, self._make, self._describe = raw, make, describe
        self._state: tuple[str, str | None] | None = None
        self._task: Task | None = None
        self.thread = threading.Thread(target=self._run, name=f"task-{name}-{task_id}", daemon=True)

    def set_state(self, state: str, trace: str | None = None) -> None:
        """Publish the task's state, unless it is unchanged or the task is stopping."""
        if (state, trace) != self._state and not self.stopping.is_set():
            self._state = state, trace
            self._has_run |= state == RUNNING
            self.services.set_state(state, trace)

    def abandon(self) -> None:
        """See `Task`."""
        if self._task is not None:
            self._task.abandon()

    def retrying(self, spec: ConnectorSpec, call: Callable[[], T]) -> T:
        """Repeat `call` with back-off for as long as it raises `RetriableError`.

        In the meantime the task stays RUNNING, and its status shows the error.
        """
        delays = delays_ms(FIRST_RETRY_MS, spec.config["errors.retry.delay.max.ms"])
        before = self._state
        while True:
            try:
                result = call()
            except RetriableError as error:
                delay_ms = next(delays)
                trace = f"{self._describe(error)}\nThe next attempt is due at {due(delay_ms)}."
                _log.warning("%s: %s", self.name, trace.replace("\n", " "))
                self.set_state(RUNNING, trace)
                if self.stopping.wait(delay_ms / 1000):
                    raise
            else:
                self.set_state(*before or (RUNNING, None))
                return result

    def _run(self) -> None:
        backoff = Backoff()
        while not self.stopping.is_set():
            if self.paused:
                self.set_state(PAUSED)
                self.stopping.wait(0.1)
                continue
            if self.services.lease.stops_work:
                self.stopping.wait(0.1)
                continue
            spec, began = None, monotonic_ms()
            try:
                spec = self.services.load(self._raw)
                self._task = self._make(self, spec)
                if _run_has_ended.is_set():
                    _run_has_ended.clear()
                    gc.collect()
                self._task.run()
            except (Exception, SystemExit) as error:
                self.counters.waiting = False
                if monotonic_ms() - began > HEALTHY_MS:
                    backoff.reset()
                restart = None
                if isinstance(error, Exception):
                    restart = backoff.after(error, spec, has_run=self._has_run)
                if not self._failed(error, restart):
                    return
            finally:
                _run_has_ended.set()

    def _failed(self, error: BaseException, restart: tuple[float, str] | None) -> bool:
        """Report the error that ended a run, and wait for the back-off.

        Return whether to restart.
        """
        who, text = f"Task {self.task_id} of {self.name}", self._describe(error)
        reason, _, details = text.partition("\n")
        if self.stopping.is_set():
            self.counters.stop_failed, self.error = True, error
            _log.warning("%s did not stop cleanly: %s", who, reason)
        elif restart is None:
            _log.error("%s failed: %s", who, text, extra=failed_event(self.name))
            self.error = error
            self.set_state(FAILED, text)
        else:
            _log.warning("%s: %s (%s)", who, reason, restart[1])
            self.set_state(RESTARTING, f"{reason}\n{restart[1]}\n{details}".strip())
            return not self.stopping.wait(restart[0])
        return False
