"""Read-process-write loops of our own client, as `clients.confluent_loop` has one."""

import itertools
import sys
from collections.abc import Callable
from typing import Any

from barnabas import Consumer, Producer
from barnabas import sync as blocking
from barnabas.client.errors import ClientError
from barnabas.wire.errors import KafkaError
from tests.interop.clients.barnabas_client import POLL_MS, Ears, by_partition, settings_of
from tests.interop.clients.confluent_loop import MOST
from tests.interop.clients.member import Notes, now

Records = dict[int, list[tuple[int, bytes]]]


class Turns:
    """What both loops share: names of transactions, and the notes about each."""

    def __init__(self, text: str, address: str) -> None:
        self.notes = Notes(text)
        chosen = self.notes.settings
        self.names = (f"{chosen.client}.{number}" for number in itertools.count())
        self.ears = Ears(self.notes)
        self.consumer_settings = settings_of(self.notes, address)
        self.producer_settings = {
            "bootstrap.servers": address,
            "transactional.id": chosen.transactional,
            "transaction.timeout.ms": 10_000,
        }

    def begun(self, records: Records) -> tuple[str, dict[int, int]]:
        """A transaction has begun for these records: its name, and the offsets to commit."""
        name = next(self.names)
        self.notes.note("begun", transaction=name)
        return name, self.notes.consumed(records, transaction=name)

    def out(self, name: str, value: bytes) -> bytes:
        """What an input becomes."""
        found = f"{value.decode()}|{name}"
        sink = self.notes.settings.sink
        self.notes.note("produced", topic=sink, value=found, transaction=name)
        return found.encode()

    def acked(self, value: bytes) -> Callable[[Any], None]:
        """Notes where an output is."""

        def note(delivery: Any) -> None:
            if delivery.exception() is None:
                where = delivery.result()
                self.notes.note(
                    "acked",
                    topic=where.topic,
                    value=value.decode(),
                    partition=where.partition,
                    offset=where.offset,
                )

        return note

    def offsets(self, offsets: dict[int, int]) -> dict[tuple[str, int], int]:
        """By topic and partition."""
        return {(self.notes.settings.topic, each): to for each, to in offsets.items()}

    def seeks(self, records: Records, owned: list[tuple[str, int]]) -> list[tuple[str, int, int]]:
        """Back to where the transaction began, in what is still ours."""
        topic = self.notes.settings.topic
        return [
            (topic, partition, some[0][0])
            for partition, some in records.items()
            if (topic, partition) in owned
        ]


async def loop(address: str, text: str) -> None:
    """With asyncio. What can't be aborted ends the program."""
    turns = Turns(text, address)
    async with (
        Consumer(listener=turns.ears, **turns.consumer_settings) as consumer,
        Producer(turns.producer_settings) as producer,
    ):
        await producer.init_transactions()
        turns.ears.consumer = consumer
        await consumer.subscribe([turns.notes.settings.topic])
        while not turns.notes.leaving.is_set():
            events = await consumer.get_many(max_records=MOST, timeout_ms=POLL_MS)
            if events:
                await _turn(turns, consumer, producer, by_partition(events))


async def _turn(turns: Turns, consumer: Consumer, producer: Producer, records: Records) -> None:
    await producer.begin_transaction()
    name, offsets = turns.begun(records)
    notes = turns.notes
    try:
        for partition, some in records.items():
            for _, value in some:
                out = turns.out(name, value)
                delivery = producer.send(notes.settings.sink, out, partition=partition)
                delivery.add_done_callback(turns.acked(out))
        member_id, generation = consumer.group_member()
        group, begun = notes.settings.group, now()
        await producer.send_offsets_to_transaction(
            turns.offsets(offsets), group, generation_id=generation, member_id=member_id
        )
        notes.committed(begun, offsets, transaction=name)
        await producer.flush()
        notes.note("ending", transaction=name, commit=True)
        await producer.commit_transaction()
    except (KafkaError, ClientError) as error:
        print("aborts:", repr(error), file=sys.stderr, flush=True)
        notes.note("ending", transaction=name, commit=False)
        await producer.abort_transaction()
        notes.note("ended", transaction=name, commit=False)
        for topic, partition, offset in turns.seeks(records, consumer.assignment()):
            await consumer.seek((topic, partition), offset)
    else:
        notes.note("ended", transaction=name, commit=True)


def blocking_loop(address: str, text: str) -> None:
    """Without asyncio."""
    turns = Turns(text, address)
    with (
        blocking.Consumer(listener=turns.ears, **turns.consumer_settings) as consumer,
        blocking.Producer(turns.producer_settings) as producer,
    ):
        producer.init_transactions()
        turns.ears.consumer = consumer
        consumer.subscribe([turns.notes.settings.topic])
        while not turns.notes.leaving.is_set():
            events = consumer.get_many(max_records=MOST, timeout_ms=POLL_MS)
            if events:
                _blocking_turn(turns, consumer, producer, by_partition(events))


def _blocking_turn(
    turns: Turns, consumer: blocking.Consumer, producer: blocking.Producer, records: Records
) -> None:
    producer.begin_transaction()
    name, offsets = turns.begun(records)
    notes = turns.notes
    try:
        for partition, some in records.items():
            outs = [turns.out(name, value) for _, value in some]
            for out in outs:
                delivery = producer.send(notes.settings.sink, out, partition=partition)
                delivery.add_done_callback(turns.acked(out))
        member_id, generation = consumer.group_member()
        group, begun = notes.settings.group, now()
        producer.send_offsets_to_transaction(
            turns.offsets(offsets), group, generation_id=generation, member_id=member_id
        )
        notes.committed(begun, offsets, transaction=name)
        producer.flush()
        notes.note("ending", transaction=name, commit=True)
        producer.commit_transaction()
    except (KafkaError, ClientError) as error:
        print("aborts:", repr(error), file=sys.stderr, flush=True)
        notes.note("ending", transaction=name, commit=False)
        producer.abort_transaction()
        notes.note("ended", transaction=name, commit=False)
        for topic, partition, offset in turns.seeks(records, consumer.assignment()):
            consumer.seek((topic, partition), offset)
    else:
        notes.note("ended", transaction=name, commit=True)
