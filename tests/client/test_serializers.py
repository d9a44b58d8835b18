"""Serializers and deserializers as settings of both faces, on a node."""

import asyncio
import json
import threading
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import pytest

from barnabas import Consumer, Producer, sync
from barnabas.client.consumer.records import Event
from barnabas.client.errors import BufferFull, DeliveryFailed
from barnabas.client.processing.dead_letters import read_reason
from barnabas.client.producer import encoding
from barnabas.serialization import (
    Context,
    DeserializationError,
    Json,
    Long,
    SerializationError,
    String,
)
from tests.support.served import Served


@dataclass
class Order:
    """What is sold."""

    number: int
    goods: list[str]


ORDERS = [Order(1, ["tea"]), Order(2, []), Order(3, ["cups", "pot"])]


def options(node: Served, **more: object) -> dict[str, Any]:
    return {"bootstrap_servers": node.bootstrap_servers, **more}


def reading(node: Served, group: str) -> dict[str, Any]:
    return options(node, group_id=group, auto_offset_reset="earliest")


def put(node: Served, topic: str, *values: bytes | None) -> None:
    with sync.Producer(**options(node)) as producer:
        producer.send_many(topic, values, partition=0, keys=[b"k"] * len(values)).result()


def test_asyncio_sends_and_reads_objects(node: Served) -> None:
    async def main() -> None:
        async with Producer(
            key_serializer=String(), value_serializer=Json(Order), **options(node)
        ) as producer:
            await producer.send("orders", ORDERS[0], key="ü", partition=0)
            await producer.send("orders", None, key="ü", partition=0)
            await producer.send_many("orders", ORDERS[1:], keys=["a", None], partition=0)
        async with Consumer(
            "orders",
            key_deserializer=String(),
            value_deserializer=Json(Order),
            **reading(node, "asyncio"),
        ) as consumer:
            found = []
            async for event in consumer:
                found.append((event.key, event.value))
                if len(found) == 4:
                    break
            assert found == [("ü", ORDERS[0]), ("ü", None), ("a", ORDERS[1]), (None, ORDERS[2])]
            await consumer.seek(("orders", 0), 1)
            assert (await consumer.get_many(2, timeout_ms=60_000))[1].value == ORDERS[1]
            batch = await consumer.get_batch(timeout_ms=60_000)
            assert batch is not None
            assert batch.values == [b'{"number":3,"goods":["cups","pot"]}']

    asyncio.run(main())


def test_threads_send_and_read_objects_with_plain_functions(node: Served) -> None:
    with sync.Producer({"value.serializer": str.encode}, **options(node)) as plain:
        assert plain.send("words", "one").result().offset == 0
        plain.send_columns("words", [b"two"]).result()
    with sync.Producer(key_serializer=Long(), **options(node)) as producer:
        producer.send_many("words", [b"three"], keys=[3]).result()
    with sync.Consumer(
        "words", value_deserializer=bytes.decode, **reading(node, "threads")
    ) as consumer:
        found = []
        for event in consumer:
            found.append((event.key, event.value))
            if len(found) == 3:
                break
        assert found == [(None, "one"), (None, "two"), (b"\0\0\0\0\0\0\0\3", "three")]


@pytest.mark.parametrize("loop", [True, False])
def test_a_record_that_cannot_be_serialized_is_not_sent(node: Served, loop: bool) -> None:
    topic = f"refused-{loop}"
    message = f"the value of a record for {topic} cannot be serialized: .*no Order"
    if loop:

        async def main() -> None:
            async with Producer(value_serializer=Json(Order), **options(node)) as producer:
                with pytest.raises(SerializationError, match=message):
                    producer.send(topic, "tea")
                with pytest.raises(SerializationError, match=message):
                    await producer.send_many(topic, [ORDERS[0], "tea"])
                assert (await producer.send(topic, ORDERS[0])).offset == 0

        asyncio.run(main())
        return
    with sync.Producer(value_serializer=Json(Order), **options(node)) as producer:
        with pytest.raises(SerializationError, match=message):
            producer.send(topic, "tea")
        with pytest.raises(SerializationError, match=message):
            producer.send_many(topic, [ORDERS[0], "tea"])
        assert producer.send(topic, ORDERS[0]).result().offset == 0


def test_a_record_that_cannot_be_deserialized_raises_until_it_is_skipped(node: Served) -> None:
    topic = "damaged"
    put(node, topic, b"1", b"2", b"x", b"4")

    async def main() -> None:
        async with Consumer(
            topic, value_deserializer=json.loads, **reading(node, "damaged")
        ) as consumer:
            events = aiter(consumer)
            assert [(await anext(events)).value for _ in range(2)] == [1, 2]
            for each in (events, aiter(consumer)):
                with pytest.raises(DeserializationError, match=r"value of damaged-0 at offset 2"):
                    await anext(each)
            await consumer.seek((topic, 0), 0)
            assert [event.value for event in await consumer.get_many(timeout_ms=60_000)] == [1, 2]
            with pytest.raises(DeserializationError) as caught:
                await consumer.get_many(timeout_ms=60_000)
            error = caught.value
            assert (error.topic, error.partition, error.offset) == (topic, 0, 2)
            assert (error.part, error.data, error.retriable) == ("value", b"x", False)
            await consumer.commit()
            assert (await consumer.committed((topic, 0)))[topic, 0].offset == 2
            await consumer.seek((topic, 0), error.offset + 1)
            assert [event.value for event in await consumer.get_many(timeout_ms=60_000)] == [4]

    asyncio.run(main())


def numbers(event: Event[bytes, int]) -> None:
    """Runs in a process."""
    assert isinstance(event.value, int)


@pytest.mark.slow
@pytest.mark.parametrize("where", ["loop", "threads", "processes"])
def test_process_dead_letters_an_undeserializable_record_unchanged(
    node: Served, where: str
) -> None:
    topic, letters = f"worked-{where}", f"dead-{where}"
    put(node, topic, b"1", b"x", b"3")
    node.create_topic(letters)

    async def main() -> None:
        done = []

        async def on_loop(event: Event[bytes, int]) -> None:
            done.append(event.value)

        handlers: dict[str, Callable[[Event[bytes, int]], Any]] = {
            "loop": on_loop,
            "threads": lambda event: done.append(event.value),
            "processes": numbers,
        }
        async with (
            Consumer(topic, value_deserializer=json.loads, **reading(node, topic)) as work,
            Consumer(letters, **reading(node, letters)) as graves,
        ):
            running = asyncio.ensure_future(
                work.process(
                    handlers[where], processes=int(where == "processes"), dead_letter=letters
                )
            )
            letter = await anext(aiter(graves))
            assert (letter.key, letter.value) == (b"k", b"x")
            reason = read_reason(letter.headers)
            assert (reason.offset, reason.attempts) == (1, 1)
            assert str(reason.exception).endswith("DeserializationError")
            while (await work.committed((topic, 0))).get((topic, 0), (0,))[0] < 3:
                await asyncio.sleep(0.01)
            work.stop_processing()
            await running
        assert where == "processes" or done == [1, 3]

    asyncio.run(main())


class Asked:
    """Like a format with a registry: it asks before its first value of a topic."""

    def __init__(self) -> None:
        self.answer = threading.Event()
        self.known: set[str] = set()
        self.loop_thread = threading.get_ident()
        self.asked = 0
        self.error: Exception | None = None

    def serialize_waits(self, _given: object, context: Context) -> bool:
        return context.topic not in self.known

    deserialize_waits = serialize_waits

    def _ask(self, context: Context) -> None:
        if context.topic not in self.known:
            assert threading.get_ident() != self.loop_thread
            self.asked += 1
            assert self.answer.wait(60)
            if self.error is not None:
                raise self.error
            self.known.add(context.topic)

    def serialize(self, value: int, context: Context) -> bytes:
        self._ask(context)
        return b"%d" % value

    def deserialize(self, data: bytes, context: Context) -> int:
        self._ask(context)
        return int(data)


def test_a_registry_lookup_does_not_block_the_loop_or_reorder_records(
    node: Served, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(encoding, "MAX_WAITING", 10)

    async def main() -> None:
        asked = Asked()
        async with Producer(value_serializer=asked, **options(node)) as producer:
            sent = [producer.send("slow", number, partition=0) for number in range(10)]
            with pytest.raises(BufferFull, match="10 records wait for the schema registry"):
                producer.send("slow", 10)
            assert not any(each.done() for each in sent)
            asked.answer.set()
            await producer.room()
            sent.append(producer.send("slow", 10, partition=0))
            await producer.send_many("slow", [11, 12], partition=0)
            assert [(await each).offset for each in sent] == list(range(11))
        assert asked.asked == 1

        asked = Asked()
        threading.Timer(0.01, asked.answer.set).start()
        async with Consumer("slow", value_deserializer=asked, **reading(node, "slow")) as consumer:
            async for event in consumer:
                assert event.value == event.offset
                if event.value == 5:
                    break
            asked.known.clear()
            assert [event.value for event in await consumer.get_many(timeout_ms=60_000)] == list(
                range(6, 13)
            )
        assert asked.asked == 2

    asyncio.run(main())


def test_a_failed_registry_lookup_is_raised_by_flush_and_by_the_transaction(node: Served) -> None:
    async def main() -> None:
        asked = Asked()
        asked.error = OSError("no registry")
        asked.answer.set()
        async with Producer(value_serializer=asked, **options(node)) as producer:
            sent = [producer.send("unheard", number) for number in range(3)]
            with pytest.raises(SerializationError, match="no registry"):
                await sent[0]
            with pytest.raises(DeliveryFailed, match="2 records were not delivered"):
                await producer.flush()
            assert asked.asked == 1
        async with Producer(
            value_serializer=asked, transactional_id="asked", **options(node)
        ) as producer:
            await producer.init_transactions()
            with pytest.raises(SerializationError, match="no registry"):
                async with producer.transaction():
                    producer.send("unheard", 1)
            asked.error = None
            async with producer.transaction():
                producer.send("unheard", 2)

    asyncio.run(main())
