"""Types flow from serdes through the clients. mypy and pyright check this file; it does not run."""

import json
from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from typing import Any, assert_type

import barnabas
from barnabas import Event, ShareEvent, due
from barnabas.serialization import Avro, Json, JsonSchema, Long, MsgPack, RegistryClient, String
from barnabas.sync import Admin, Consumer, Producer, ShareConsumer

KAFKA = {"bootstrap.servers": "localhost:9092"}


@dataclass
class Order:
    cents: int


@dataclass
class Refund:
    reason: str


def on_job(job: ShareEvent[bytes, Order]) -> None: ...
def on_event(event: Event[str, Order]) -> None: ...
def on_decoded_error(job: ShareEvent[bytes, Order], error: Exception) -> None: ...


def serdes(registry: RegistryClient) -> None:
    assert_type(Json(), Json[Any])
    assert_type(Json(Decimal), Json[Decimal])
    assert_type(Json(list[Order]), Json[list[Order]])
    assert_type(Json(Order | Refund), Json[Order | Refund])
    assert_type(MsgPack(Order), MsgPack[Order])
    assert_type(MsgPack(Order | Refund), MsgPack[Order | Refund])
    assert_type(Avro(registry, "", Order), Avro[Order])
    assert_type(Avro(registry, kind=Order), Avro[Order])
    assert_type(JsonSchema(registry, kind=Order), JsonSchema[Order])
    Json(Order(1))  # mistake
    Avro(registry, auto_register=False)  # mistake


def producers() -> None:
    with Producer(KAFKA, key_serializer=String(), value_serializer=Json(Order)) as producer:
        producer.send("t", Order(1), key="k", headers=due(timedelta(1)))
        producer.send("t", None, headers=[("a", b"1")])
        producer.send("t", Refund("no"))  # mistake
        producer.send("t", Order(1), key=b"k")  # mistake
        producer.send_many("t", [b"raw"])  # mistake
    Producer(value_serializer=Json()).send("t", {"a": 1}, key=b"k")
    Producer(value_serializer=lambda value: json.dumps(value).encode()).send("t", {"a": 1})
    Producer(value_serializer=str.encode).send("t", "text")
    Producer(value_serializer=str.encode).send("t", 1)  # mistake
    barnabas.Producer(key_serializer=lambda key: key.encode()).send("t", b"", key="k")
    Producer().send("t", "text")  # mistake
    Producer(value_serializer=json.dumps)  # mistake


def consumers() -> None:
    assert_type(Consumer("t").get_many()[0].value, bytes | None)
    assert_type(Consumer("t", key_deserializer=Long()), Consumer[int, bytes])
    assert_type(Consumer("t", value_deserializer=lambda data: data.decode()), Consumer[bytes, str])
    assert_type(Consumer("t", value_deserializer=json.loads), Consumer[bytes, Any])
    with Consumer("t", key_deserializer=String(), value_deserializer=Json(Order)) as consumer:
        consumer.process(on_event)
        for event in consumer:
            assert_type(event, Event[str, Order])
            print(event.value.cents)  # mistake
    Consumer("t").process(on_event)  # mistake
    with ShareConsumer("t", KAFKA, group_id="g", value_deserializer=Json(Order)) as queue:
        queue.process(on_job, on_error=lambda job, _: job.is_last_attempt, max_per_second=0.5)
        queue.process(on_job, on_error=on_decoded_error)  # mistake
    ShareConsumer("t", value_deserializer=Json(Refund)).process(on_job)  # mistake


async def with_asyncio() -> None:
    async with barnabas.ShareConsumer("t", value_deserializer=Json(Order)) as queue:
        async for job in queue:
            assert_type(job.value, Order | None)
    async with barnabas.Consumer("t", value_deserializer=Json(Order)) as consumer:
        assert_type(await consumer.get_many(), list[Event[bytes, Order]])
    async with barnabas.Producer(value_serializer=Json(Order)) as producer:
        producer.send("t", b"raw")  # mistake


def settings() -> None:
    Producer(barnabas.load_properties("client.properties"), acks="all", sasl_username="ann")
    Producer(lingr_ms=5)  # mistake
    Producer(linger_ms="soon")  # mistake
    Producer(compression_type="zip")  # mistake
    Producer(group_id="g")  # mistake
    Consumer("t", groupid="g")  # mistake
    Consumer("t", value_serializer=Json())  # mistake
    Consumer("t", isolation_level="committed")  # mistake
    ShareConsumer("t", auto_offset_reset="earliest")  # mistake
    Admin(bootstrap_server="localhost:9092")  # mistake
