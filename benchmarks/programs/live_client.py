"""Python clients on live traffic. Each line of input is a round; each line of output, its values.

The first argument names the client, and the second what it does. Only a follower prints one more
line, when it has read one old record and is ready for new ones.
"""

import asyncio
import gc
import json
import site
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

import confluent_kafka
import uvloop
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import SerializationContext

import barnabas
from barnabas import sync
from barnabas.serialization import Avro, Json, RegistryClient
from benchmarks.live import WAIT_SECONDS, delays, schedule, stamped

OTHER_CLIENTS = Path(__file__).parents[2] / ".cache" / "python-clients"
CHUNK = 1_000


class Job(NamedTuple):
    """One round. A reader begins at `starts`, which has an offset for each partition."""

    address: str
    topic: str
    count: int
    starts: list[int]
    parses: bool = False
    group: str = ""
    """The share group of a queue's worker, which has its own starts."""
    registry: str = ""
    """The URL of the schema registry, if the values are Avro."""
    gather_ms: int = 0

    def deserializer(self) -> Any:
        """Our deserializer for the values."""
        if self.registry:
            return Avro(RegistryClient(self.registry))
        return Json() if self.parses else None

    def parser(self) -> Callable[[bytes], object] | None:
        """The function with which the other clients parse the values."""
        if not self.registry:
            return json.loads if self.parses else None
        avro = AvroDeserializer(SchemaRegistryClient({"url": self.registry}))
        context = SerializationContext(self.topic, "value")
        return lambda data: avro(data, context)

    def peer_gathering(self) -> dict[str, int]:
        """The settings with which confluent-kafka makes the trade of `gather_ms`."""
        same_trade = {"fetch.min.bytes": 1_000_000, "fetch.wait.max.ms": self.gather_ms}
        return same_trade if self.gather_ms else {}

    @property
    def positions(self) -> dict[tuple[str, int], int]:
        """The starts by partition."""
        return {(self.topic, index): start for index, start in enumerate(self.starts)}


@contextmanager
def timed(count: int) -> Iterator[list[tuple[bytes, int]]]:
    """Print the values of the block. A follower adds its records' arrivals to the list."""
    arrivals: list[tuple[bytes, int]] = []
    cpu = time.process_time()
    yield arrivals
    values = {"cost": (time.process_time() - cpu) * 1e6 / count}
    print(json.dumps(values | (delays(arrivals) if arrivals else {})))


def ready() -> None:
    """Ask for a follower's records."""
    print("{}", flush=True)


class Blocking:
    """`barnabas.sync`."""

    def backlog(self, job: Job) -> None:
        parser, left = job.deserializer(), job.count
        with (
            sync.Consumer(bootstrap_servers=job.address, value_deserializer=parser) as consumer,
            timed(left),
        ):
            consumer.assign(job.positions)
            for record in consumer:
                left -= record.value is not None
                if not left:
                    break

    def follow(self, job: Job) -> None:
        with sync.Consumer(bootstrap_servers=job.address, gather_ms=job.gather_ms) as consumer:
            consumer.assign(job.positions)
            next(records := iter(consumer))
            ready()
            with timed(job.count) as arrivals:
                for record in records:
                    arrivals.append((record.value, time.monotonic_ns()))
                    if len(arrivals) == job.count:
                        break

    def work(self, job: Job) -> None:
        settings = {"bootstrap.servers": job.address, "group.id": job.group}
        with sync.ShareConsumer(job.topic, settings, gather_ms=job.gather_ms) as it:
            it.accept(next(records := iter(it)))
            ready()
            with timed(job.count) as arrivals:
                for record in islice(records, job.count):
                    arrivals.append((record.value, time.monotonic_ns()))
                    it.accept(record)

    def send(self, job: Job) -> None:
        with sync.Producer(bootstrap_servers=job.address) as producer:
            producer.send(job.topic, stamped()).result(WAIT_SECONDS)
            with timed(job.count):
                for pause, key in schedule(job.count):
                    time.sleep(pause)
                    producer.send(job.topic, stamped(), key=key)
                producer.flush()


class Asyncio:
    """`barnabas`."""

    def consumer(self, job: Job) -> Any:
        parser = job.deserializer()
        return barnabas.Consumer(
            bootstrap_servers=job.address, value_deserializer=parser, gather_ms=job.gather_ms
        )

    async def assign(self, consumer: Any, job: Job) -> None:
        await consumer.assign(job.positions)

    async def backlog(self, job: Job) -> None:
        async with self.consumer(job) as consumer:
            with timed(left := job.count):
                await self.assign(consumer, job)
                async for record in consumer:
                    left -= record.value is not None
                    if not left:
                        break

    async def follow(self, job: Job) -> None:
        async with self.consumer(job) as consumer:
            await self.assign(consumer, job)
            await anext(records := aiter(consumer))
            ready()
            with timed(job.count) as arrivals:
                async for record in records:
                    arrivals.append((record.value, time.monotonic_ns()))
                    if len(arrivals) == job.count:
                        break

    async def send(self, job: Job) -> None:
        async with barnabas.Producer(bootstrap_servers=job.address) as producer:
            await producer.send(job.topic, stamped())
            with timed(job.count):
                for pause, key in schedule(job.count):
                    await asyncio.sleep(pause)
                    producer.send(job.topic, stamped(), key=key)
                await producer.flush()


class Aiokafka(Asyncio):
    """It comes from the environment that the tests install for other clients."""

    def __init__(self) -> None:
        site.addsitedir(str(next(OTHER_CLIENTS.glob("lib/*/site-packages"))))
        import aiokafka

        self.library = aiokafka

    def consumer(self, job: Job) -> Any:
        return self.library.AIOKafkaConsumer(
            bootstrap_servers=job.address, value_deserializer=job.parser()
        )

    async def assign(self, consumer: Any, job: Job) -> None:
        starts = {self.library.TopicPartition(*name): at for name, at in job.positions.items()}
        consumer.assign(list(starts))
        for name, start in starts.items():
            consumer.seek(name, start)

    async def backlog(self, job: Job) -> None:
        async with self.consumer(job) as consumer:
            with timed(left := job.count):
                await self.assign(consumer, job)
                while left:
                    for records in (await consumer.getmany(timeout_ms=1_000)).values():
                        for record in records:
                            left -= record.value is not None

    async def send(self, job: Job) -> None:
        async with self.library.AIOKafkaProducer(
            bootstrap_servers=job.address, enable_idempotence=True, linger_ms=5
        ) as producer:
            await producer.send_and_wait(job.topic, stamped())
            with timed(job.count):
                for pause, key in schedule(job.count):
                    await asyncio.sleep(pause)
                    await producer.send(job.topic, stamped(), key)
                await producer.flush()


class Confluent:
    """confluent-kafka, without delivery callbacks."""

    def consumer(self, job: Job) -> closing[confluent_kafka.Consumer]:
        settings = {"group.id": "unused", "enable.auto.commit": False, "fetch.queue.backoff.ms": 5}
        settings |= job.peer_gathering()
        consumer = confluent_kafka.Consumer({"bootstrap.servers": job.address, **settings})
        consumer.list_topics(job.topic, WAIT_SECONDS)
        return closing(consumer)

    def assign(self, consumer: confluent_kafka.Consumer, job: Job) -> None:
        consumer.assign([confluent_kafka.TopicPartition(*n, at) for n, at in job.positions.items()])

    def backlog(self, job: Job) -> None:
        parse = job.parser()
        with self.consumer(job) as consumer, timed(left := job.count):
            self.assign(consumer, job)
            while left:
                for message in consumer.consume(min(CHUNK, left), 1.0):
                    left -= (parse(message.value()) if parse else message.value()) is not None

    def follow(self, job: Job) -> None:
        with self.consumer(job) as consumer:
            self.assign(consumer, job)
            consumer.poll(WAIT_SECONDS).value()
            ready()
            with timed(job.count) as arrivals:
                for _ in range(job.count):
                    arrivals.append((consumer.poll(WAIT_SECONDS).value(), time.monotonic_ns()))

    def work(self, job: Job) -> None:
        settings = {"bootstrap.servers": job.address, "group.id": job.group}
        with closing(confluent_kafka.ShareConsumer(settings | job.peer_gathering())) as consumer:
            consumer.subscribe([job.topic])
            while not len(consumer.poll(1.0)):
                pass
            ready()
            with timed(job.count) as arrivals:
                while len(arrivals) < job.count:
                    arrivals += [(each.value(), time.monotonic_ns()) for each in consumer.poll(1.0)]

    def send(self, job: Job) -> None:
        settings = {"bootstrap.servers": job.address, "enable.idempotence": True}
        producer = confluent_kafka.Producer(settings)
        producer.produce(job.topic, stamped())
        assert producer.flush(WAIT_SECONDS) == 0
        with timed(job.count):
            for pause, key in schedule(job.count):
                time.sleep(pause)
                producer.produce(job.topic, stamped(), key)
            assert producer.flush(WAIT_SECONDS) == 0


if __name__ == "__main__":
    work = getattr(globals()[sys.argv[1]](), sys.argv[2])
    for line in sys.stdin:
        if coroutine := work(Job(*json.loads(line))):
            uvloop.run(coroutine)
        gc.collect()
        sys.stdout.flush()
