"""The Python clients on live traffic: a backlog of small batches, and a fixed rate."""

import contextlib
import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from functools import partial

from barnabas.admin import OffsetSpec
from barnabas.registry.server import RegistryThread
from barnabas.registry.store import MemoryStore
from barnabas.serialization import Avro, Context, RegistryClient
from benchmarks import live
from benchmarks.frames import Topic
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.programs.live_client import OTHER_CLIENTS
from benchmarks.targets import Target
from tests.interop.kafka import ToolError

CLIENTS = {
    "Barnabas": "Blocking",
    "Barnabas, asyncio": "Asyncio",
    "aiokafka": "Aiokafka",
    "confluent-kafka": "Confluent",
}
"""The classes of programs/live_client.py."""
BACKLOG_RECORDS = 60_000
PACED = Work(live.PACED_RECORDS, warm_up_seconds=15, warm_up_count=live.RATE // 2)


def aiokafka_version() -> str:
    """aiokafka's name and version."""
    return next(OTHER_CLIENTS.glob("lib/*/*/aiokafka-*.dist-info")).stem.replace("-", " ")


def cpu_figure(title: str) -> Figure:
    """The figure of every row of live traffic."""
    return Figure(title, "µs of CPU per record", "cost", lower_is_better=True)


def paced_figures(title: str) -> list[Figure]:
    """The figures of a row at `live.RATE`."""
    return [
        cpu_figure(title),
        Figure(f"{title}: median delay", "ms", "median", lower_is_better=True),
        Figure(f"{title}: p99", "ms", "p99", lower_is_better=True),
    ]


class Program:
    """A client in a process that stays up, and takes its rounds as lines of JSON."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self._process = process

    def ask(self, *job: object) -> Values:
        """Start a round, and return the first line that it prints."""
        self._process.stdin.write(json.dumps(job).encode() + b"\n")
        self._process.stdin.flush()
        return self.answer()

    def answer(self) -> Values:
        """The next line."""
        if not (line := self._process.stdout.readline()):
            raise ToolError(f"{self._process.args} has ended")
        return json.loads(line)


@contextlib.contextmanager
def program(name: str, *arguments: str) -> Iterator[Program]:
    """Run one of `programs/`."""
    command = [sys.executable, "-m", f"benchmarks.programs.{name}", *arguments]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            yield Program(process)
        finally:
            process.kill()


def ends(target: Target, topic: Topic) -> list[int]:
    """The end offset of each partition."""
    names = [(topic.name, index) for index in range(topic.partitions)]
    with target.admin() as admin:
        found = admin.list_offsets(dict.fromkeys(names, OffsetSpec.LATEST))
    return [found[name].offset for name in names]


def backlog(
    target: Target, topic: Topic, parses: bool, registry: str, client: Program, count: int
) -> Values:
    return client.ask(
        target.address, topic.name, count, [0] * topic.partitions, parses, "", registry
    )


def follow(target: Target, topic: Topic, client: Program, count: int, gather_ms: int = 0) -> Values:
    first, *others = ends(target, topic)
    feeder = live.Feeder(target.address, topic.name)
    client.ask(target.address, topic.name, count, [first - 1, *others], False, "", "", gather_ms)
    feeder.send(count)
    return client.answer()


def send(target: Target, topic: Topic, client: Program, count: int) -> Values:
    with live.watched(target.address, topic, count + 1) as arrivals:
        values = client.ask(target.address, topic.name, count, [])
    return {**values, **live.delays(arrivals[1:])}


def _compare(
    run: Run, figures: list[Figure], work: Work, one_round: Callable[..., Values], *given: object
) -> None:
    with contextlib.ExitStack() as stack:
        clients = {
            name: stack.enter_context(program("live_client", kind, one_round.__name__))
            for name, kind in CLIENTS.items()
        }
        sides = {name: Side(partial(one_round, *given, each)) for name, each in clients.items()}
        run.compare(figures, sides, work)


def _gathering(run: Run, target: Target, topic: Topic) -> None:
    """Consumers that gather, beside confluent-kafka's default and beside the same trade."""
    names = ("Barnabas", "Barnabas, asyncio", "confluent-kafka")
    with contextlib.ExitStack() as stack:
        rounds = {
            name: partial(
                follow, target, topic, stack.enter_context(program("live_client", kind, "follow"))
            )
            for name, kind in CLIENTS.items()
            if name in names
        }
        sides = {name: Side(partial(it, gather_ms=live.GATHER_MS)) for name, it in rounds.items()}
        sides["default"] = Side(rounds["confluent-kafka"])
        same = {name: name for name in names}
        columns = {
            figure: shown
            for title, shown in (
                ("gathering consumer, beside the default", same | {"confluent-kafka": "default"}),
                ("gathering consumer, at equal delay", same),
            )
            for figure in paced_figures(title)[:2]
        }
        run.compare(list(columns), sides, PACED._replace(warm_up_seconds=4), columns)


def measure_avro(run: Run, target: Target, partitions: int = 12) -> None:
    """Catching up with the same orders as Avro."""
    types = {int: "long", str: "string", float: "double"}
    fields = [{"name": k, "type": types[type(v)]} for k, v in json.loads(live.orders()[0]).items()]
    schema = json.dumps({"type": "record", "name": "Order", "fields": fields})
    topic = target.topic(partitions, empty=True)
    with RegistryThread(lambda: contextlib.nullcontext(MemoryStore())) as registry:
        avro, context = Avro(RegistryClient(registry.url), schema), Context(topic.name, "value")
        rows = [
            (key, avro.serialize(json.loads(value), context), *rest)
            for key, value, *rest in live.recent_rows(run.size(BACKLOG_RECORDS))
        ]
        live.store(target.address, live.backlog(topic, rows))
        figures = [cpu_figure(f"backlog as Avro, {partitions:,} partitions")]
        work = Work(BACKLOG_RECORDS, warm_up_seconds=15)
        _compare(run, figures, work, backlog, target, topic, True, registry.url)
    target.drop(topic)


def measure(run: Run, target: Target, partitions: int, *, gathers: bool) -> None:
    """Catching up, following and sending."""
    shape, topic = f"{partitions:,} partitions", target.topic(partitions, empty=True)
    live.store(target.address, live.backlog(topic, live.recent_rows(run.size(BACKLOG_RECORDS))))
    for form, parses in (("JSON", True), ("bytes", False)):
        figures = [cpu_figure(f"backlog as {form}, {shape}")]
        _compare(
            run,
            figures,
            Work(BACKLOG_RECORDS, warm_up_seconds=15),
            backlog,
            target,
            topic,
            parses,
            "",
        )
    target.write_to_each(topic)
    _compare(run, paced_figures(f"paced consumer, {shape}"), PACED, follow, target, topic)
    _compare(run, paced_figures(f"paced producer, {shape}"), PACED, send, target, topic)
    if gathers:
        _gathering(run, target, topic)
    target.drop(topic)
