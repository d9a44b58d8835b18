"""Our Python client beside confluent-kafka, each way of using them in a process that stays up."""

import contextlib
from collections.abc import Callable, Iterator, Mapping
from functools import partial

import confluent_kafka

from barnabas.admin import OffsetSpec
from benchmarks.frames import Topic
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.parts import live_clients
from benchmarks.programs.client import PARTITIONS
from benchmarks.targets import Target, make_node, running

Client = Callable[[Topic, int], Values]
SENDING = {
    "send": "blocking `send`",
    "send_async": "asyncio `send`",
    "send_many": "`send_many`",
}
READING = {"iterate": "`for record in consumer`"}
"""The title of each function of programs/client.py."""
READ_RECORDS = 1_500_000


def peer_version() -> str:
    """confluent-kafka's name and version."""
    return f"confluent-kafka {confluent_kafka.__version__}"


@contextlib.contextmanager
def _client(target: Target, function: str) -> Iterator[Client]:
    with live_clients.program("client", function) as client:
        yield lambda topic, count: client.ask(target.address, topic.name, count)


def _send(target: Target, client: Client, count: int) -> Values:
    topic = target.topic(PARTITIONS)
    values = client(topic, count)
    with target.admin() as admin:
        ends = admin.list_offsets({(topic.name, n): OffsetSpec.LATEST for n in range(PARTITIONS)})
    stored = sum(end.offset for end in ends.values()) - PARTITIONS - 1
    if stored != count:
        raise AssertionError(f"{count} records were sent, and {stored} stored")
    target.drop(topic)
    return values


def _compare(run: Run, ours: Mapping[str, str], sides: Mapping[str, Side], work: Work) -> None:
    """Two rows for each of our functions, all against the last side."""
    columns = {
        figure: {"Barnabas": function, "confluent-kafka": list(sides)[-1]}
        for function, title in ours.items()
        for figure in (
            Figure(f"full batches, {title}, CPU", "records per CPU-second", "cpu"),
            Figure(f"full batches, {title}", "records/s"),
        )
    }
    run.compare(list(columns), sides, work, columns)


def avro(run: Run) -> None:
    """A backlog of small batches of Avro."""
    run.result.conditions.peer = f"{peer_version()}, {live_clients.aiokafka_version()}"
    with running(make_node("barnabas", run.folder)) as target:
        live_clients.measure_avro(run, target)


def measure(run: Run) -> None:
    """Live traffic. Then full batches: sending, and reading what confluent-kafka wrote."""
    run.result.conditions.peer = f"{peer_version()}, {live_clients.aiokafka_version()}"
    with running(make_node("barnabas", run.folder)) as target, contextlib.ExitStack() as stack:
        for partitions in (12, 1_000):
            live_clients.measure(run, target, run.size(partitions), gathers=partitions == 12)
        senders, readers = (
            {name: stack.enter_context(_client(target, name)) for name in names}
            for names in ([*SENDING, "confluent_produce"], [*READING, "confluent_consume"])
        )
        sides = {name: Side(partial(_send, target, each)) for name, each in senders.items()}
        _compare(run, SENDING, sides, Work(200_000, 2_000_000))
        topic = target.topic(PARTITIONS, empty=True)
        senders["confluent_produce"](topic, run.size(READ_RECORDS))
        sides = {name: Side(partial(each, topic)) for name, each in readers.items()}
        _compare(run, READING, sides, Work(READ_RECORDS))
