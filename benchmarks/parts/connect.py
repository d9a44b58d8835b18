"""Our Connect worker beside Java's, both distributed, on one Barnabas node."""

import contextlib
import filecmp
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from barnabas.admin import NewTopic, OffsetSpec
from benchmarks import live
from benchmarks.harness import processes
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.parts.live_clients import (
    BACKLOG_RECORDS,
    cpu_figure,
    paced_figures,
)
from benchmarks.targets import Target, make_node, running, wait
from tests.connect.connectors.sql_checks import sql
from tests.interop import outside
from tests.interop.connect.databases import Postgres
from tests.interop.connect.processes import STRING, WorkerProcess
from tests.interop.installs import Cached
from tests.interop.kafka import KAFKAS_JVM

JVM = ("-Xms256m", "-Xmx2g", *KAFKAS_JVM)
"""As Kafka's start script has them."""
JSON = "org.apache.kafka.connect.json.JsonConverter"
CONVERTERS = {"strings": STRING, "JSON with an envelope": JSON}
LINES = 150_000
Workers = Mapping[str, WorkerProcess]


@contextlib.contextmanager
def both_workers(run: Run, jars: Cached | None = None) -> Iterator[tuple[Target, Workers]]:
    run.result.conditions.peer = (
        f"Kafka Connect of {outside.KAFKA_4_3.folder.name.replace('kafka-', 'Apache Kafka ')}"
    )
    with (
        running(make_node("barnabas", run.folder)) as target,
        WorkerProcess("ours", target.address, "ours", run.folder) as ours,
        WorkerProcess("java", target.address, "java", run.folder, jvm=JVM, jars=jars) as java,
    ):
        yield target, {"Barnabas": ours.ready(), "Java": java.ready()}


def worker_side(worker: WorkerProcess, one_round: Callable[[int], Values]) -> Side:
    return Side(one_round, partial(processes.compiler_seconds, worker.process.pid))


def create_connector(worker: WorkerProcess, name: str, config: Mapping[str, str]) -> None:
    wait(lambda: worker.ask("PUT", f"/connectors/{name}/config", config)[0] < 300, 0.25)


def delete_connector(worker: WorkerProcess, name: str) -> None:
    wait(lambda: worker.ask("DELETE", f"/connectors/{name}")[0] < 300, 0.25)


@contextlib.contextmanager
def _copying(target: Target, worker: WorkerProcess, converter: str, folder: Path) -> Iterator[Side]:
    """A source and a sink that stay up. Each round appends lines to the source's file."""
    topic, pid = target.topic(1, empty=True).name, worker.process.pid
    source, copy = folder / f"{topic}.in", folder / f"{topic}.out"
    source.touch()
    configs = {
        source.name: {"connector.class": "FileStreamSource", "file": str(source), "topic": topic},
        copy.name: {"connector.class": "FileStreamSink", "file": str(copy), "topics": topic},
    }
    for name, config in configs.items():
        create_connector(worker, name, config | {"value.converter": converter})

    def one_round(count: int) -> Values:
        lines = "".join(f"{n:010} {'x' * 88}\n" for n in range(count))
        before = processes.cpu_seconds(pid)
        with source.open("a") as file:
            file.write(lines)
        wait(lambda: copy.exists() and copy.stat().st_size >= source.stat().st_size)
        rate = processes.per_cpu_second(count, processes.cpu_seconds(pid) - before)
        if not filecmp.cmp(source, copy, shallow=False):
            raise AssertionError(f"{copy} differs from {source}")
        return {"cpu": rate, "memory": processes.resident_mb(pid)}

    yield worker_side(worker, one_round)
    for name in configs:
        delete_connector(worker, name)


class LiveSink:
    """A sink that stays up, and writes live traffic to a file."""

    def __init__(self, target: Target, worker: WorkerProcess, folder: Path, **more: str) -> None:
        self.address, self.worker, self.pid = target.address, worker, worker.process.pid
        self.topic, self.size = target.topic(12, empty=True), 0
        self.file = folder / f"{self.topic.name}.out"
        config = {
            "connector.class": "FileStreamSink",
            "file": str(self.file),
            "topics": self.topic.name,
        }
        converters = {"key.converter": STRING, "value.converter": STRING}
        create_connector(worker, self.topic.name, config | converters | more)
        wait(self.file.exists)

    def backlog(self, count: int) -> Values:
        """Small batches arrive while the worker stands still."""
        rows = live.recent_rows(count)
        requests = live.backlog(self.topic, rows)
        self.size += sum(len(value) + 1 for _, value, _, _ in rows)
        with processes.stopped(self.pid):
            live.store(self.address, requests)
            before = processes.cpu_seconds(self.pid)
        wait(lambda: self.file.stat().st_size == self.size)
        return self._cost(count, before)

    def paced(self, count: int) -> Values:
        """A record has arrived when it is in the file, which is read every millisecond."""
        feeder, arrivals = live.Feeder(self.address, self.topic.name), []
        width = len(live.stamped()) + 1

        def has_all() -> bool:
            for _ in range((self.file.stat().st_size - self.size) // width):
                arrivals.append((file.read(width), time.monotonic_ns()))
                self.size += width
            return len(arrivals) == count

        with self.file.open("rb") as file, ThreadPoolExecutor(1) as pool:
            file.seek(self.size)
            before, sending = processes.cpu_seconds(self.pid), pool.submit(feeder.send, count)
            wait(has_all, 0.001)
            sending.result()
        return {**self._cost(count, before), **live.delays(arrivals)}

    def _cost(self, count: int, before: float) -> Values:
        return {
            "cost": 1e6 / processes.per_cpu_second(count, processes.cpu_seconds(self.pid) - before)
        }


def _live(run: Run, target: Target, workers: Workers) -> None:
    sinks = {name: LiveSink(target, worker, run.folder) for name, worker in workers.items()}
    sides = {name: worker_side(it.worker, it.backlog) for name, it in sinks.items()}
    run.compare([cpu_figure("sink, backlog")], sides, Work(BACKLOG_RECORDS, warm_up_seconds=120))
    sides = {name: worker_side(it.worker, it.paced) for name, it in sinks.items()}
    run.compare(paced_figures("sink, paced"), sides, Work(live.PACED_RECORDS))
    delete_connector(workers["Java"], sinks["Java"].topic.name)
    same_trade = live.gathering_on_the_broker(live.DEFAULT_GATHER_MS, "consumer.override.")
    sinks["Java"] = LiveSink(target, workers["Java"], run.folder, **same_trade)
    sinks["Java"].backlog(1)  # until it has joined its group
    sides["Java"] = worker_side(workers["Java"], sinks["Java"].paced)
    work = Work(live.PACED_RECORDS, warm_up_seconds=10, warm_up_count=live.RATE // 2)
    run.compare(paced_figures("sink, paced, at equal delay")[:2], sides, work)
    for sink in sinks.values():
        delete_connector(sink.worker, sink.topic.name)


def measure(run: Run) -> None:
    """A sink on live traffic. Then from a file to a topic to a file, with each converter."""
    with both_workers(run) as (target, workers):
        _live(run, target, workers)
        for title, converter in CONVERTERS.items():
            with contextlib.ExitStack() as stack:
                sides = {
                    name: stack.enter_context(_copying(target, worker, converter, run.folder))
                    for name, worker in workers.items()
                }
                figures = [
                    Figure(f"full batches, {title}", "lines per CPU-second", "cpu"),
                    Figure(f"{title}: memory", "MB", "memory", lower_is_better=True),
                ]
                run.compare(figures, sides, Work(LINES, warm_up_seconds=120))


def converters(name: str, settings: Mapping[str, str]) -> dict[str, str]:
    """The same converter for keys and values."""
    own = {"": name} | {f".{key}": value for key, value in settings.items()}
    return {f"{part}.converter{key}": own[key] for part in ("key", "value") for key in own}


PLAIN_JSON = converters(JSON, {"schemas.enable": "false"})


def capture_round(
    target: Target, worker: WorkerProcess, server: Postgres, formats: Mapping[str, str], count: int
) -> Values:
    fill = "INSERT INTO t SELECT k, k, md5(k::text), 1.5, now() FROM generate_series({}, {}) k"
    columns = "id int PRIMARY KEY, n bigint, note text, price numeric(9,2), at timestamptz"
    name, values = server.database(), {}
    url, partition, config = server.url(name), (f"{name}.public.t", 0), server.capture(name)
    sql(url, f"CREATE TABLE t ({columns})", fill.format(1, count))
    config |= formats
    with target.admin() as admin:
        admin.create_topics([NewTopic(partition[0], 1, 1)])

        def has(total: int) -> bool:
            return admin.list_offsets({partition: OffsetSpec.LATEST})[partition].offset >= total

        for phase, total, begin in (
            ("snapshot", count, partial(create_connector, worker, name, config)),
            ("log", 2 * count, partial(sql, url, fill.format(count + 1, 2 * count))),
        ):
            before = processes.cpu_seconds(worker.process.pid)
            begin()
            wait(partial(has, total))
            spent = processes.cpu_seconds(worker.process.pid) - before
            values[phase] = processes.per_cpu_second(count, spent)
    delete_connector(worker, name)
    wait(lambda: not sql(url, "SELECT 1 FROM pg_replication_slots WHERE active"))
    sql(url, f"SELECT pg_drop_replication_slot('{name}')")  # the server has room for 30
    return values
