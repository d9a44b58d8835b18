"""Consumers for Python, each at its best settings; runs in a process of its own.

Every value is looked at. The clock runs from the first arrival on, whose events do not count.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from benchmarks.clients.scenes import Meter, run, serve

MANY = 1_000


class Topic(NamedTuple):
    """What is read."""

    address: str
    name: str
    partitions: int
    events: int


class Watch:
    """Counts events; the meter runs from the first arrival on."""

    def __init__(self, topic: Topic, meter: Meter) -> None:
        self.left = topic.events
        self._meter = meter
        self._running: Any = None

    def saw(self, count: int) -> bool:
        """So many more were seen; whether that was all."""
        self.left -= count
        if self._running is None and count:
            self._meter.events = self.left
            self._running = self._meter.running()
            self._running.__enter__()
        if self.left > 0:
            return False
        self._running.__exit__(None, None, None)
        return True


async def _ours(topic: Topic) -> Any:
    from barnabas import Consumer

    consumer = await Consumer(bootstrap_servers=topic.address, auto_offset_reset="earliest").start()
    await consumer.assign([(topic.name, number) for number in range(topic.partitions)])
    return consumer


async def barnabas_batches(topic: Topic, watch: Watch) -> None:
    """`batches()`, the values as bytes."""
    consumer = await _ours(topic)
    async for batch in consumer.batches():
        if watch.saw(len(batch) - batch.values.count(None)):
            break
    await consumer.stop()


async def barnabas_buffers(topic: Topic, watch: Watch) -> None:
    """`batches()`, all columns as buffers."""
    consumer = await _ours(topic)
    async for batch in consumer.batches():
        if watch.saw(len(batch.buffers().values)):
            break
    await consumer.stop()


async def _each(consumer: Any, watch: Watch) -> None:
    """The watch hears of the first and the last only: a call for each would be measured, too."""
    step = left = 1
    async for event in consumer:
        if event.value is not None:
            left -= 1
            if not left:
                if watch.saw(step):
                    return
                step = left = watch.left


async def barnabas_each(topic: Topic, watch: Watch) -> None:
    """`async for`."""
    consumer = await _ours(topic)
    await _each(consumer, watch)
    await consumer.stop()


def confluent(topic: Topic, watch: Watch, *, tuned: bool = False) -> None:
    """`consume(1000)`."""
    from confluent_kafka import Consumer, TopicPartition

    consumer = Consumer(
        {
            "bootstrap.servers": topic.address,
            "group.id": "x",
            "enable.auto.commit": False,
            # By default it rests for a second when its queue is full.
            **({"queued.min.messages": 1_000_000, "fetch.queue.backoff.ms": 5} if tuned else {}),
        }
    )
    consumer.assign([TopicPartition(topic.name, number, 0) for number in range(topic.partitions)])
    done = False
    while not done:  # it waits until there are as many as it was asked for
        some = consumer.consume(min(MANY, watch.left), 1.0)
        done = watch.saw(sum(message.value() is not None for message in some))
    consumer.close()


async def aiokafka(topic: Topic, watch: Watch) -> None:
    """`async for`."""
    from aiokafka import AIOKafkaConsumer, TopicPartition

    consumer = AIOKafkaConsumer(bootstrap_servers=topic.address, auto_offset_reset="earliest")
    consumer.assign([TopicPartition(topic.name, number) for number in range(topic.partitions)])
    await consumer.start()
    await _each(consumer, watch)
    await consumer.stop()


def kafka_python(topic: Topic, watch: Watch) -> None:
    """`for`."""
    from kafka import KafkaConsumer, TopicPartition

    consumer = KafkaConsumer(bootstrap_servers=topic.address, auto_offset_reset="earliest")
    consumer.assign([TopicPartition(topic.name, number) for number in range(topic.partitions)])
    step = left = 1  # as in `_each`
    for event in consumer:
        if event.value is not None:
            left -= 1
            if not left:
                if watch.saw(step):
                    break
                step = left = watch.left
    consumer.close()


CLIENTS: dict[str, Callable[[Topic, Watch], Any]] = {
    "barnabas batches, buffers": barnabas_buffers,
    "barnabas batches": barnabas_batches,
    "barnabas async for": barnabas_each,
    "confluent-kafka consume": confluent,
    "confluent-kafka consume, tuned": partial(confluent, tuned=True),
    "aiokafka async for": aiokafka,
    "kafka-python for": kafka_python,
}


def measure(client: str, job: tuple[str, str, int, int]) -> dict[str, float]:
    """Read so many events of a topic."""
    topic = Topic(*job)
    meter = Meter(topic.events)
    work = CLIENTS[client](topic, Watch(topic, meter))
    if inspect.iscoroutine(work):
        run(work)
    return meter.figures


if __name__ == "__main__":
    serve(measure)
