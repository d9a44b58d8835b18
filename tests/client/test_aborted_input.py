"""After an abort, a loop either handles each input once, or is stopped. A sound loop is not stopped."""

from collections import Counter
from contextlib import suppress
from itertools import count, islice
from random import Random

import pytest

from barnabas import ClientError
from barnabas.sync import Consumer, Producer

_numbers = count()
RECORDS = 24
SOUND = ("commit", "retry", "retry in parts", "seek back", "give up")


class Aborted(Exception):
    pass


class Loop:
    """Copies two partitions with transaction markers between their records."""

    def __init__(self, broker):
        self.name = f"aborts-{next(_numbers)}"
        self.settings = {"bootstrap.servers": broker.bootstrap_servers}
        self.given_up = []
        broker.create_topic(self.name, 2)
        broker.create_topic(f"{self.name}-out", 1)
        with self.producer() as producer:
            for first in range(0, RECORDS, 6):
                with producer.transaction():
                    for n in range(first, first + 6):
                        producer.send(self.name, b"%d" % n, partition=n % 2)

    def producer(self):
        producer = Producer(self.settings, transactional_id=self.name, linger_ms=0)
        producer.init_transactions()
        return producer

    def consumer(self, **options):
        return Consumer(self.name, self.settings, group_id=self.name, **options)

    def copy(self, producer, consumer, events, *, outputs=True, offsets=True, abort=False):
        with suppress(Aborted), producer.transaction():
            for event in events if outputs else ():
                producer.send(f"{self.name}-out", event.value)
            if offsets:
                ends = {(e.topic, e.partition): e.offset + 1 for e in events}
                producer.send_offsets_to_transaction(ends, consumer.group_metadata())
            if abort:
                raise Aborted

    def step(self, producer, consumer, events, action, offsets):
        if action != "commit":
            self.copy(producer, consumer, events, offsets=offsets, abort=True)
        if action in ("commit", "retry"):
            self.copy(producer, consumer, events)
        elif action == "retry in parts":
            for event in events:
                self.copy(producer, consumer, [event])
        elif action == "seek back":
            for event in reversed(events):
                consumer.seek(event[:2], event.offset)
        elif action == "give up":
            self.copy(producer, consumer, events, outputs=False)
            self.given_up += [int(event.value) for event in events]

    def finish(self):
        """Copy the rest with new clients, and return how often each input was handled."""
        with self.producer() as producer, self.consumer(enable_auto_commit=False) as consumer:
            self.copy(producer, consumer, list(consumer.events(until_end=True)))
        with Consumer(f"{self.name}-out", self.settings, group_id=f"{self.name}-out") as reader:
            return Counter([int(e.value) for e in reader.events(until_end=True)] + self.given_up)


def read(consumer, chance, most):
    size = chance.randint(1, min(5, most))
    match chance.randrange(3):
        case 0:
            return consumer.get_many(size)
        case 1:
            return list(consumer.get_batch(size).events())
    return list(islice(consumer, size))


@pytest.mark.parametrize("number", range(8))
def test_generated_loops(served, number):
    chance, loop = Random(number), Loop(served)
    actions = (*SOUND, *["go on"] * 2 * (number % 2))
    options = {"value_deserializer": bytes} if number % 4 > 1 else {}
    left, done, stopped = RECORDS, [], False
    with (
        loop.producer() as producer,
        loop.consumer(enable_auto_commit=False, **options) as consumer,
    ):
        while left and not stopped:
            events = read(consumer, chance, left)
            done.append(chance.choice(actions))
            try:
                loop.step(producer, consumer, events, done[-1], chance.random() < 0.5)
            except ClientError as error:
                stopped = error
            left -= len(events) * (done[-1] != "seek back")
    assert not stopped or "go on" in done[:-1], (done, stopped)
    assert loop.finish() == Counter(range(RECORDS)), done


@pytest.mark.depends_on_broker
@pytest.mark.parametrize("new_producer", [False, True])
def test_going_on_is_refused_and_automatic_commits_wait(served, new_producer):
    loop = Loop(served)
    with loop.producer() as first, loop.consumer() as consumer:
        consumer.assign([(loop.name, 0)])
        loop.copy(first, consumer, consumer.get_many(2))
        events = consumer.get_many(2)
        if not new_producer:
            loop.copy(first, consumer, events, offsets=False, abort=True)
        producer = loop.producer() if new_producer else first
        with producer, pytest.raises(ClientError, match=f"aborted .*{loop.name}-0 from offset 2"):
            loop.copy(producer, consumer, consumer.get_many(2))
    assert loop.finish() == Counter(range(RECORDS))


def test_an_abort_leaves_other_consumers_alone(served):
    loop, other = Loop(served), Loop(served)
    with loop.producer() as producer, loop.consumer() as consumer, other.producer() as unrelated:
        events = consumer.get_many(2)
        other.copy(unrelated, consumer, events, offsets=False, abort=True)
        loop.copy(producer, consumer, events + consumer.get_many(2))
    assert loop.finish() == Counter(range(RECORDS))
