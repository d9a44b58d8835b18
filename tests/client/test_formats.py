"""Each format of `barnabas.serialization` as a setting, for keys and values, on both faces."""

import asyncio
import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import pytest
from pydantic import BaseModel

from barnabas import Consumer, Producer, sync
from barnabas.client.consumer.records import Event
from barnabas.serialization import (
    Avro,
    DeserializationError,
    Json,
    JsonSchema,
    MsgPack,
    Protobuf,
    RegistryClient,
)
from tests.serialization.proto_samples import classes
from tests.serialization.registry import unchecked_registry
from tests.support.served import Served


@dataclass
class Order:
    """As a dataclass."""

    number: int


class Model(BaseModel):
    """The same as a model of pydantic."""

    number: int


FIELDS = [{"name": "number", "type": "int"}]
AVRO = json.dumps({"type": "record", "name": "Order", "namespace": "shop", "fields": FIELDS})
JSON = json.dumps({"title": "Order", "properties": {"number": {"type": "integer"}}})
RUBBISH = b"\xc1 is none of these formats"


@pytest.fixture(scope="module")
def registry() -> Iterator[RegistryClient]:
    with unchecked_registry() as running:
        yield RegistryClient(running.url, retries=0)


def made(name: str, registry: RegistryClient) -> tuple[Any, Any]:
    """A format, and a value of it."""
    order = classes()["Order"]
    formats: dict[str, Callable[[], tuple[Any, Any]]] = {
        "json": lambda: (Json(Order), Order(5)),
        "msgpack": lambda: (MsgPack(Model), Model(number=5)),
        "avro": lambda: (Avro(registry, AVRO, Order), Order(5)),
        "jsonschema": lambda: (JsonSchema(registry, JSON), {"number": 5}),
        "protobuf": lambda: (Protobuf(registry, order), order(number=5)),
    }
    return formats[name]()


@pytest.mark.parametrize("name", ["json", "msgpack", "avro", "jsonschema", "protobuf"])
def test_each_format_works_as_a_serializer_setting(
    served: Served, registry: RegistryClient, name: str
) -> None:
    topic, letters = f"format-{name}", f"format-{name}-letters"
    format_, value = made(name, registry)
    servers = {"bootstrap.servers": served.bootstrap_servers}
    writing = {**servers, "key.serializer": format_, "value.serializer": format_}
    reading: dict[str, Any] = {
        "bootstrap_servers": served.bootstrap_servers,
        "auto_offset_reset": "earliest",
    }
    objects = {"key_deserializer": format_, "value_deserializer": format_}

    async def on_a_loop() -> None:
        async with Producer(writing) as producer:
            await producer.send(topic, value, key=value, partition=0)
        async with Producer(servers) as plain:
            await plain.send(topic, RUBBISH, partition=0)
        async with Consumer(topic, group_id=f"{name}-loop", **reading, **objects) as consumer:
            events = aiter(consumer)
            event = await anext(events)
            assert (event.key, event.value) == (value, value)
            with pytest.raises(DeserializationError) as caught:
                await anext(events)
            error = caught.value
            assert (error.topic, error.partition, error.offset) == (topic, 0, 1)
            assert (error.part, error.data) == ("value", RUBBISH)

    asyncio.run(on_a_loop())
    with sync.Producer(writing) as producer:
        producer.send(topic, value, key=value, partition=0).result()
    with sync.Consumer(topic, group_id=f"{name}-threads", **reading, **objects) as consumer:
        found = []

        def handler(event: Event[Any, Any]) -> None:
            found.append((event.offset, event.key, event.value))
            if event.offset == 2:
                consumer.stop_processing()

        consumer.process(handler, order="partition", dead_letter=letters)
        assert found == [(0, value, value), (2, value, value)]
    with sync.Consumer(letters, group_id=f"{name}-letters", **reading) as graves:
        assert next(iter(graves)).value == RUBBISH
