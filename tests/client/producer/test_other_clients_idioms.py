"""What users of other clients write, and what they expect of it."""

import asyncio
from collections.abc import Iterator
from itertools import islice
from typing import Any

import pytest

import barnabas
from barnabas import Producer, sync
from barnabas.serialization import Context, Serializer
from barnabas.testing import Broker


@pytest.fixture
def broker() -> Iterator[Broker]:
    with Broker() as running:
        yield running


def read(broker: Broker, topic: str, count: int) -> list[barnabas.Event[bytes, bytes]]:
    """The first events of partition 0."""
    with sync.Consumer(
        bootstrap_servers=broker.bootstrap_servers, auto_offset_reset="earliest"
    ) as consumer:
        consumer.assign([(topic, 0)])
        return list(islice(consumer, count))


def test_the_event_type_is_public() -> None:
    def handler(event: barnabas.Event[bytes, bytes]) -> bytes | None:
        return event.value

    assert handler(sync.Event("t", 0, 0, 0, None, b"v", ())) == b"v"


def test_headers_may_be_a_mapping(broker: Broker) -> None:
    """As with confluent-kafka; serializers see the pairs that are kept."""
    seen = []

    class Seeing(Serializer[bytes]):
        def serialize(self, value: bytes, context: Context) -> bytes:
            seen.append(context.headers)
            return value

    async def main() -> None:
        async with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
            await producer.send("mapped", b"0", partition=0, headers={"a": b"0", "b": None})
            await (await producer.send_many("mapped", [b"1"], partition=0, headers=[{"a": b"1"}]))

    asyncio.run(main())
    options = {"bootstrap_servers": broker.bootstrap_servers}
    with sync.Producer(**options, value_serializer=Seeing()) as blocking:
        blocking.send("mapped", b"2", partition=0, headers={"a": b"2"}).result(30)
        rows: list[Any] = [{"a": b"3"}, [["a", bytearray(b"4")]], {}, iter([("a", b"6")])]
        blocking.send_many("mapped", [b"3", b"4", b"5", b"6"], partition=0, headers=rows).result(30)
    assert seen == [(("a", b"2"),), (("a", b"3"),), (("a", b"4"),), (), (("a", b"6"),)]
    assert [record.headers for record in read(broker, "mapped", 7)] == [
        (("a", b"0"), ("b", None)),
        (("a", b"1"),),
        *seen,
    ]


def test_columns_may_be_generators(broker: Broker) -> None:
    def some(*each: Any) -> Any:
        return (one for one in each)

    with sync.Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        producer.send_many(
            "made",
            some(b"0", b"1"),
            keys=some(b"a", b"b"),
            partition=0,
            headers=some({"h": b"0"}, ()),
        ).result(30)
        with pytest.raises(ValueError, match="2 values and 1 headers"):
            producer.send_many("made", [b"0", b"1"], headers=some(()))
    found = [(record.key, record.value, record.headers) for record in read(broker, "made", 2)]
    assert found == [(b"a", b"0", (("h", b"0"),)), (b"b", b"1", ())]


def test_waiting_for_a_send_many_result_times_out(broker: Broker) -> None:
    with sync.Producer(bootstrap_servers=broker.bootstrap_servers, linger_ms=600_000) as producer:
        sent = producer.send_many("waited", [b"0", b"1"], partition=0)
        with pytest.raises(TimeoutError, match=r"after 0\.01 s"):
            sent.result(0.01)
        producer.flush()
        (place,) = sent.result(30)
        assert (place.offset, place.records) == (0, 2)
