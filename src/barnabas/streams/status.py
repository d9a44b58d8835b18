"""What a process reports about itself, as plain values and as metrics."""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import Enum

from barnabas.metrics import names
from barnabas.metrics.names import Sample
from barnabas.metrics.prometheus import Metrics
from barnabas.streams.restore import RestoreProgress
from barnabas.streams.task import Task, TaskState
from barnabas.streams.worker import Worker


class State(Enum):
    """The state of a `KafkaStreams` instance. The names and numbers are those of Java's."""

    CREATED = 0
    REBALANCING = 1
    """The instance is joining its group or restoring stores."""
    RUNNING = 2
    PENDING_SHUTDOWN = 3
    NOT_RUNNING = 4
    ERROR = 6
    LOGIN_FAILED = 7
    """A broker refuses the login, which is retried until it works. Java has no such state."""


@dataclass(frozen=True, slots=True)
class TaskStatus:
    """The status of one task. `state` is "created", "restoring", "running" or "standby"."""

    id: str
    state: str
    lag: Mapping[tuple[str, int], int]
    """The lag of each input partition of a running task, where it is known."""
    counters: Mapping[str, int]
    """The task's totals: `processed`, `dropped`, `late`, `punctuations` and `dead_letters`."""
    cache_bytes: int


@dataclass(frozen=True, slots=True)
class ProcessStatus:
    """The status of one process of an application, with its tasks and counters."""

    process_id: str
    state: State
    endpoint: str | None
    tasks: tuple[TaskStatus, ...]
    restoring: tuple[RestoreProgress, ...]
    """The restore progress of the active tasks and global stores that are not ready yet."""
    counters: Mapping[str, int]


def _task_status(worker: Worker, task: Task) -> TaskStatus:
    lag = {}
    if task.state is TaskState.RUNNING:
        reader = worker.context.inputs
        for name in task.inputs:
            if (unread := reader.lag(name)) is not None:
                lag[name] = unread + max(reader.position(name) - task.positions[name], 0)
    return TaskStatus(
        str(task.id),
        task.state.value if task.active else "standby",
        lag,
        task.counters(),
        0 if task.executor is None else task.executor.cache_bytes,
    )


def process_status(worker: Worker, state: State) -> ProcessStatus:
    """Return a snapshot of a worker's status. Call it on the worker's event loop."""
    tasks = worker.tasks
    logs = [log for task in tasks.in_state(TaskState.RESTORING) for log in task.changelogs]
    if not worker.global_state.loaded:
        logs += worker.global_state.changelogs
    assigned = sorted(
        tasks.assigned(active=True) + tasks.assigned(active=False), key=lambda t: t.id
    )
    return ProcessStatus(
        worker.process_id,
        state,
        worker.options.endpoint,
        tuple(_task_status(worker, task) for task in assigned),
        tuple(progress for log in logs for progress in log.progress()),
        {
            "commits": worker.commits,
            "commit_ms": worker.commit_ms,
            "rollbacks": worker.rollbacks,
            "rebalances": 0 if worker.rebalancer is None else worker.rebalancer.rebalances,
            "records_sent": worker.collector.records_sent,
            "records_restamped": worker.collector.times.restamped,
            "records_restored": tasks.restored_records,
        },
    )


def _process_samples(status: ProcessStatus) -> Iterator[Sample]:
    labels, counters = {"thread_id": status.process_id}, status.counters
    states = Counter(task.state for task in status.tasks)
    yield from names.STREAMS.samples(labels, client_state=status.state.value)
    yield from names.STREAM_THREAD.samples(
        labels,
        commit_total=counters["commits"],
        commit_time_ms_total=counters["commit_ms"],
        rollback_total=counters["rollbacks"],
        restamped_records_total=counters["records_restamped"],
        active_running_tasks=states["running"],
    )
    yield from names.STATE_UPDATER.samples(
        labels,
        active_restoring_tasks=states["restoring"],
        standby_updating_tasks=states["standby"],
        restore_records_total=counters["records_restored"],
    )
    yield from names.COORDINATOR.samples(labels, rebalance_total=counters["rebalances"])
    yield from names.PRODUCER.samples(labels, record_send_total=counters["records_sent"])
    for task in status.tasks:
        yield from names.STREAM_TASK.samples(
            {**labels, "task_id": task.id},
            process_total=task.counters["processed"],
            dropped_records_total=task.counters["dropped"],
            late_records_total=task.counters["late"],
            punctuate_total=task.counters["punctuations"],
            dead_letters_total=task.counters["dead_letters"],
            cache_size_bytes=task.cache_bytes,
        )
        for (topic, partition), lag in task.lag.items():
            place = {**labels, "topic": topic, "partition": partition}
            yield from names.FETCH.samples(place, records_lag=lag)
    for each in status.restoring:
        place = {**labels, "topic": each.topic, "partition": each.partition}
        left = max(each.end - each.position, 0)
        yield from names.STREAM_TASK.samples(place, restore_remaining_records=left)


def metrics_of(statuses: list[ProcessStatus], state: State) -> Metrics:
    """Convert the statuses to metrics, with the process id as the label `thread_id`.

    If there are no statuses, the only metric is `client_state`, whose value is `state`.
    """
    if not statuses:
        return Metrics(names.STREAMS.samples({}, client_state=state.value))
    return Metrics(sample for status in statuses for sample in _process_samples(status))
