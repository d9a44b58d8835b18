"""Our share consumer beside confluent-kafka's. Each round drains the same topic as a new group."""

import asyncio
import itertools
import time
from collections.abc import Callable, Iterator
from functools import partial

import confluent_kafka

import barnabas
from barnabas.admin import NewTopic
from barnabas.sync import Admin, Producer, ShareConsumer
from benchmarks import live
from benchmarks.frames import Topic
from benchmarks.harness.processes import resident_mb
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.parts.clients import peer_version
from benchmarks.parts.live_clients import (
    BACKLOG_RECORDS,
    PACED,
    Program,
    cpu_figure,
    ends,
    paced_figures,
    program,
)
from benchmarks.targets import Target, make_node, running

RECORDS = 200_000
BACKLOG = 1_000_000
VALUE = b"x" * 100
TOPIC = "jobs"
Drain = Callable[[str, str, int], Iterator[None]]
"""Takes the address, the group and the number of records. It yields at the first record and at the end."""


def confluent(address: str, group: str, records: int) -> Iterator[None]:
    """librdkafka's share consumer."""
    settings = {"bootstrap.servers": address, "group.id": group}
    consumer = confluent_kafka.ShareConsumer({**settings, "share.acknowledgement.mode": "explicit"})
    consumer.subscribe([TOPIC])
    left = records
    while left > 0:
        messages = consumer.poll(1.0)
        if len(messages) and left == records:
            yield
        for message in messages:
            consumer.acknowledge(message, confluent_kafka.AcknowledgeType.ACCEPT)
        left -= len(messages)
    consumer.commit_sync()
    yield
    consumer.close()


def by_hand(mode: str) -> Drain:
    """`get_many` and `accept`, with this share.acquire.mode."""

    def drain(address: str, group: str, records: int) -> Iterator[None]:
        settings = {"bootstrap.servers": address, "group.id": group, "share.acquire.mode": mode}
        with ShareConsumer(TOPIC, settings) as consumer:
            left = records
            while left > 0:
                events = consumer.get_many()
                if events and left == records:
                    yield
                for event in events:
                    consumer.accept(event)
                left -= len(events)
            consumer.commit()
            yield

    return drain


def in_a_loop(address: str, group: str, records: int) -> Iterator[None]:
    """`for event in consumer`, with default settings."""
    with ShareConsumer(TOPIC, bootstrap_servers=address, group_id=group) as consumer:
        events = itertools.islice(consumer, records)
        consumer.accept(next(events))
        yield
        for event in events:
            consumer.accept(event)
        consumer.commit()
        yield


def with_handler(address: str, group: str, records: int) -> Iterator[None]:
    """`process` with a coroutine function, after the first record was taken by hand."""
    consumer = barnabas.ShareConsumer(TOPIC, bootstrap_servers=address, group_id=group)
    left = records - 1

    async def handle(_: object) -> None:
        nonlocal left
        left -= 1
        if not left:
            consumer.stop_processing()

    with asyncio.Runner() as runner:
        runner.run(consumer.start())
        consumer.accept(runner.run(consumer.get_many(1, timeout_ms=60_000))[0])
        yield
        runner.run(consumer.process(handle, concurrency=500))
        yield
        runner.run(consumer.stop())


CLIENTS: dict[str, Drain] = {
    "the loop": in_a_loop,
    "whole batches": by_hand("batch_optimized"),
    "`get_many`": by_hand("record_limit"),
    "`process`": with_handler,
    "confluent-kafka": confluent,
}
_numbers = itertools.count()


def _round(admin: Admin, address: str, drain: Drain, records: int) -> Values:
    group = f"group-{next(_numbers)}"
    admin.alter_share_group_offsets(group, {(TOPIC, 0): 0})
    steps = drain(address, group, records)
    began, ended = ((time.perf_counter(), time.process_time()) for _ in steps)
    seconds, cpu = ended[0] - began[0], ended[1] - began[1]
    return {"rate": records / seconds, "cpu": records / cpu, "cost": cpu * 1e6 / records}


def _paced(
    target: Target, admin: Admin, topic: Topic, worker: Program, gather_ms: int, count: int
) -> Values:
    group, feeder = f"group-{next(_numbers)}", live.Feeder(target.address, TOPIC)
    admin.alter_share_group_offsets(group, {(TOPIC, 0): ends(target, topic)[0] - 1})
    worker.ask(target.address, TOPIC, count, [], False, group, "", gather_ms)
    feeder.send(count)
    return worker.answer()


def _live(run: Run, target: Target, admin: Admin, sides: dict[str, Side]) -> None:
    topic = Topic(TOPIC, admin.create_topics([NewTopic(TOPIC, 1, 1)])[TOPIC].id, 1)
    live.store(target.address, live.backlog(topic, live.recent_rows(run.size(BACKLOG_RECORDS))))
    run.compare([cpu_figure("backlog")], sides, Work(BACKLOG_RECORDS, warm_up_seconds=15))
    with (
        program("live_client", "Blocking", "work") as ours,
        program("live_client", "Confluent", "work") as peer,
    ):
        workers = {"the loop": ours, "confluent-kafka": peer}
        for title, gather_ms in (("paced", 0), ("paced, both gathering", live.GATHER_MS)):
            sides = {
                name: Side(partial(_paced, target, admin, topic, it, gather_ms))
                for name, it in workers.items()
            }
            work = PACED._replace(warm_up_seconds=4) if gather_ms else PACED
            run.compare(paced_figures(title), sides, work)
    target.drop(topic)


def delay_backlog(admin: Admin, address: str, pid: int, records: int) -> Values:
    """The node's memory after a worker has postponed every other hundred jobs for an hour."""
    group = f"group-{next(_numbers)}"
    admin.alter_share_group_offsets(group, {(TOPIC, 0): 0})

    async def handle(event: barnabas.ShareEvent[bytes, bytes]) -> None:
        if event.offset == records - 1:
            consumer.stop_processing()
        if event.offset // 100 % 2:
            raise barnabas.RetryAfter(3_600_000)

    with ShareConsumer(TOPIC, bootstrap_servers=address, group_id=group) as consumer:
        consumer.process(handle, concurrency=500)
        return {"memory": resident_mb(pid)}


def measure(run: Run) -> None:
    """The rate and the client's CPU time."""
    run.result.conditions.peer = peer_version()
    with running(make_node("barnabas", run.folder)) as target, target.admin() as admin:
        sides = {
            name: Side(partial(_round, admin, target.address, it)) for name, it in CLIENTS.items()
        }
        _live(run, target, admin, sides)
        admin.create_topics([NewTopic(TOPIC, 1, 1)])
        with Producer(bootstrap_servers=target.address, batch_size=65_536) as producer:
            for _ in range(run.size(RECORDS)):
                producer.send(TOPIC, VALUE)
        run.compare(
            [
                Figure("full batches", "records/s"),
                Figure("full batches, CPU", "records per CPU-second", "cpu"),
            ],
            sides,
            Work(RECORDS),
        )
        with Producer(bootstrap_servers=target.address, batch_size=65_536) as producer:
            producer.send_many(TOPIC, [VALUE] * run.size(BACKLOG - RECORDS))
        title = f"node with {BACKLOG:,} jobs, half of them delayed"
        run.compare(
            [Figure(title, "MB", "memory", lower_is_better=True)],
            {"Barnabas": Side(partial(delay_backlog, admin, target.address, target.nodes[0].pid))},
            Work(BACKLOG, warm_up_seconds=0),
        )
