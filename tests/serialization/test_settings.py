"""What `key.serializer` and its like take, and the types that follow."""

import json
import pickle
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any, assert_type

import pytest

from barnabas import Consumer, Producer, serialization
from barnabas.client.consumer.records import Event
from barnabas.client.consumer.settings import consumer_settings
from barnabas.client.processing.failures import Retry, SendToDlq, judge
from barnabas.client.producer.settings import producer_settings
from barnabas.ports import Buffer
from barnabas.serialization import (
    DeserializationError,
    Json,
    Long,
    RegistryError,
    RegistryUnavailable,
    SchemaNotFound,
    String,
)
from tests.support.paths import REPOSITORY


@dataclass
class Order:
    """A value."""

    number: int


def test_client_types_are_inferred_from_the_serializers() -> None:
    assert_type(Producer(), Producer[Buffer, Buffer])
    assert_type(Producer(value_serializer=Json(Order), linger_ms=1), Producer[Buffer, Order])
    assert_type(Producer(key_serializer=str.encode), Producer[str, Buffer])
    assert_type(Producer(key_serializer=Long(), value_serializer=Json(Order)), Producer[int, Order])
    assert_type(Consumer("t", group_id="g"), Consumer[bytes, bytes])
    assert_type(Consumer("t", value_deserializer=Json(Order)), Consumer[bytes, Order])
    assert_type(Consumer(key_deserializer=bytes.decode), Consumer[str, bytes])
    consumer = Consumer(key_deserializer=String(), value_deserializer=Json(Order))
    assert_type(consumer, Consumer[str, Order])

    async def typed() -> None:
        async for event in consumer:
            assert_type(event, Event[str, Order])
            assert_type(event.value, Order | None)

    assert typed is not None


@pytest.mark.parametrize(
    ("given", "told"),
    [
        ("org.apache.kafka.common.serialization.StringSerializer", "not the name of a class"),
        (String, r"takes an object: String\(\), not String"),
        (5, "takes an object such as .* or a function, not 5"),
    ],
)
def test_a_value_that_is_not_a_serializer_is_refused(given: object, told: str) -> None:
    with pytest.raises(ValueError, match=f"value.serializer.* {told}"):
        producer_settings({"value.serializer": given}, {})
    with pytest.raises(ValueError, match=f"key.deserializer.* {told}"):
        consumer_settings({"key.deserializer": given}, {})


def test_without_serializers_there_is_no_encoder_or_decoder() -> None:
    assert producer_settings({"key.serializer": None}, {}).encoder is None
    assert consumer_settings(None, {"value_deserializer": None}).decoder is None


def event(value: bytes) -> Event[Any, Any]:
    return Event("t", 3, 14, 0, b"k", value, ())


def test_a_decoder_and_its_errors_can_be_pickled() -> None:
    decoder = consumer_settings({"value.deserializer": Json(Order)}, {}).decoder
    assert decoder is not None
    decoder = pickle.loads(pickle.dumps(decoder))
    assert decoder.decode(event(b'{"number":1}')).value == Order(1)
    with pytest.raises(DeserializationError) as caught:
        decoder.decode(event(b"{}"))
    error = pickle.loads(pickle.dumps(caught.value))
    assert str(error) == "the value of t-3 at offset 14 cannot be deserialized: Order lacks number"
    assert (error.topic, error.partition, error.offset, error.data) == ("t", 3, 14, b"{}")
    assert repr(error) == f"DeserializationError({str(error)!r})"  # no data: it goes into logs
    assert judge(Retry(), 1, error, dead_letter=True, below=lambda _: 0) == SendToDlq()
    error.retriable = True  # nobody could be asked
    assert judge(Retry(), 1, error, dead_letter=True, below=lambda _: 0) != SendToDlq()


@pytest.mark.parametrize(
    ("error", "retriable"),
    [
        (RegistryUnavailable("away"), True),
        (RegistryError("who are you?", status=401), True),
        (SchemaNotFound("no such id", status=404), False),
        (ValueError("rubbish"), False),
    ],
)
def test_a_deserialization_error_is_retriable_only_if_the_registry_is_at_fault(
    error: Exception, retriable: bool
) -> None:
    def fails(_: bytes) -> None:
        raise error

    decoder = consumer_settings({"value.deserializer": fails}, {}).decoder
    assert decoder is not None
    with pytest.raises(DeserializationError) as caught:
        decoder.decode(event(b"x"))
    assert caught.value.retriable is retriable


def test_the_docs_name_every_exported_name() -> None:
    stub = Path(serialization.__file__).with_suffix(".pyi")
    names = re.findall(r" as (\w+)$", stub.read_text(encoding="utf-8"), re.MULTILINE)
    page = REPOSITORY / "docs" / "serialization.md"
    code = re.findall(r"`([^`\n]+)`", page.read_text(encoding="utf-8"))
    assert set(names) <= set(re.findall(r"\w+", " ".join(code)))
    for name in names:
        assert getattr(serialization, name).__name__ == name


def test_a_deserializer_function_gets_only_the_bytes() -> None:
    decoder = consumer_settings({"value.deserializer": json.loads}, {}).decoder
    assert decoder is not None
    assert decoder.decode(event(b"[1]")) == ("t", 3, 14, 0, b"k", [1], ())
