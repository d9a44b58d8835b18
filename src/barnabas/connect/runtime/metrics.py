"""The metrics of the connectors and tasks that run on one worker."""

from collections.abc import Iterator, Mapping

from barnabas.connect.connector import SinkContext, SourceContext
from barnabas.connect.runtime.config_store import CONNECTOR
from barnabas.connect.runtime.counters import Counters
from barnabas.connect.runtime.supervisor import Supervisor
from barnabas.metrics import names
from barnabas.metrics.names import Sample


def worker_samples(supervisor: Supervisor) -> Iterator[Sample]:
    """Yield the samples of the connectors and tasks that currently run on this worker.

    It may be called from any thread.
    """
    running = sorted(supervisor.running.copy().items())
    connectors = sum(work.task == CONNECTOR for work, _ in running)
    yield from names.CONNECT_WORKER.samples(
        {}, connector_count=connectors, task_count=len(running) - connectors
    )
    for work, each in running:
        status = {"status": each.state.lower()}
        if work.task == CONNECTOR:
            yield from names.CONNECTOR.samples({"connector": work.connector, **status}, status=1)
        elif each.runner is not None:
            labels = {"connector": work.connector, "task": work.task}
            yield from names.CONNECTOR_TASK.samples(labels | status, status=1)
            yield from _task_samples(labels, each.runner.counters)


def _task_samples(labels: Mapping[str, object], counters: Counters) -> Iterator[Sample]:
    if isinstance(counters.context, SourceContext):
        yield from names.SOURCE_TASK.samples(labels, source_record_write_total=counters.records)
    elif isinstance(counters.context, SinkContext):
        yield from names.SINK_TASK.samples(labels, sink_record_send_total=counters.records)
    yield from names.TASK_ERROR.samples(
        labels,
        total_record_errors=counters.bad,
        total_records_skipped=counters.skipped,
        deadletterqueue_produce_requests=counters.dead_letters,
    )
    if counters.client is not None:
        for name, own, value in counters.client.metrics().samples:
            yield Sample(name, {**labels, **own}, value)
