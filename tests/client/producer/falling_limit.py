"""Produces while a topic's `max.message.bytes` is lowered."""

import asyncio
from collections.abc import Mapping
from random import Random

import pytest
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from barnabas import Consumer, Producer
from barnabas.wire.errors import ErrorCode, KafkaError
from tests.support.waiting import eventually

COUNT = 400
NOISE = Random(126).randbytes(194 + 4 * COUNT)  # which no codec makes smaller


def lower(address: str, topic: str, limit: int) -> None:
    """Set max.message.bytes of a topic, and wait until the broker applies it."""
    admin = AdminClient({"bootstrap.servers": address})

    def change(name):
        entry = ConfigEntry(name, str(limit), incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource(ConfigResource.Type.TOPIC, topic, incremental_configs=[entry])
        admin.incremental_alter_configs([resource])[resource].result(30)
        eventually(
            lambda: (
                admin.describe_configs([resource])[resource].result(30)[name].value == str(limit)
            )
        )

    change("max.message.bytes")
    # Kafka shows a change before it applies it, but applies it before it shows the next one.
    change("file.delete.delay.ms")


async def produce_while_the_limit_falls(
    address: str, topic: str, settings: Mapping[str, object]
) -> None:
    """Every record arrives once, in order, where its result says; one that is too large does not."""
    async with Producer(
        {"bootstrap.servers": address, "batch.size": 60_000, "linger.ms": 50, **settings}
    ) as producer:
        transactional = "transactional.id" in settings
        if transactional:
            await producer.init_transactions()
        values = [b"%06d" % n + NOISE[n : n + 194] for n in range(4 * COUNT)]
        where = []
        for round_, limit in enumerate((1 << 20, 9000, 900, 400)):
            await asyncio.to_thread(lower, address, topic, limit)
            some = values[round_ * COUNT : (round_ + 1) * COUNT]
            if transactional:
                await producer.begin_transaction()
            one_by_one = [producer.send(topic, value) for value in some[: COUNT // 2]]
            many = await producer.send_many(topic, some[COUNT // 2 :])
            if transactional:
                await producer.commit_transaction()
            where += [(await each).offset for each in one_by_one]
            where += [
                offset
                for each in await many
                for offset in range(each.offset, each.offset + each.records)
            ]
        if transactional:
            await producer.begin_transaction()
        with pytest.raises(KafkaError, match="raise the topic's max") as refused:
            await producer.send(topic, NOISE[:1000])
        assert refused.value.code is ErrorCode.MESSAGE_TOO_LARGE
        if transactional:
            await producer.abort_transaction()
    consumer = Consumer(
        topic,
        bootstrap_servers=address,
        group_id=f"check-{topic}",
        auto_offset_reset="earliest",
        isolation_level="read_committed",
    )
    seen = []
    async with consumer:
        async for event in consumer:
            seen.append((event.offset, event.value))
            if len(seen) == len(values):
                break
    assert seen == list(zip(where, values, strict=True))


SETTINGS: Mapping[str, Mapping[str, object]] = {
    "plain": {},
    "zstd": {"compression.type": "zstd"},
    "not idempotent": {"enable.idempotence": False, "max.in.flight.requests.per.connection": 1},
    "transactions": {"transactional.id": "falls"},
}
