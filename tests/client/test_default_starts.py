"""Where a consumer with no settings starts and goes on, on the test broker and on Apache Kafka."""

from contextlib import suppress
from itertools import count

import pytest

from barnabas.sync import Admin, Consumer, Producer
from tests.support.node import Shell, run
from tests.support.waiting import eventually

_numbers = count()


class Topic:
    """One partition with the values 0 to 4."""

    def __init__(self, broker):
        self.name, self.address = f"starts-{next(_numbers)}", broker.bootstrap_servers
        self.settings = {"bootstrap.servers": self.address, "fetch.max.wait.ms": 20}
        broker.create_topic(self.name, 1)
        self.send(range(5))

    def send(self, values, partition=0):
        with Producer(bootstrap_servers=self.address) as producer:
            eventually(lambda: producer.partitions_for(self.name) > partition)
            for value in values:
                producer.send(self.name, b"%d" % value, partition=partition)

    def grow_and_trim(self):
        """Leave 8 and 9 in the first partition, and 10 and 11 in a new one."""
        with Admin(bootstrap_servers=self.address) as admin:
            admin.create_partitions({self.name: 2})
            self.send(range(5, 10))
            admin.delete_records({(self.name, 0): 8})
        self.send([10, 11], partition=1)

    def read(self, **options):
        with Consumer(self.name, self.settings, group_id=self.name, **options) as consumer:
            return values(consumer)


def values(consumer):
    return sorted(int(event.value) for event in consumer.events(until_end=True))


@pytest.fixture
def topic(served):
    return Topic(served)


@pytest.mark.depends_on_broker
def test_a_group_skips_nothing_that_the_topic_holds(topic):
    assert topic.read() == [0, 1, 2, 3, 4]
    topic.grow_and_trim()
    assert topic.read() == [8, 9, 10, 11]


def test_an_explicit_latest_wins(topic):
    assert topic.read(auto_offset_reset="latest") == []
    topic.grow_and_trim()
    assert topic.read(auto_offset_reset="latest") == []


def test_a_reader_without_a_group_starts_at_the_end_and_then_skips_nothing(topic):
    first, added = (topic.name, 0), (topic.name, 1)
    with Consumer(topic.settings) as consumer:
        consumer.assign([first])
        assert consumer.position(first) == 5
        consumer.assign([])
        topic.grow_and_trim()
        consumer.assign({first: 5, added: None})
        assert values(consumer) == [8, 9, 10, 11]
        consumer.seek(first, 1_000)
        eventually(lambda: not consumer.get_many(timeout_ms=20) and consumer.position(first) < 99)
        assert consumer.position(first) == 10


@pytest.mark.slow
def test_following_a_topic_includes_an_added_partition(topic):
    arguments = ["consume", topic.name, "--follow", "--from", "beginning", "--max", "7"]
    with Shell(topic.address).popen(arguments) as following:
        assert following.stdout.readline() == b"0\n"
        with Admin(bootstrap_servers=topic.address) as admin:
            admin.create_partitions({topic.name: 2})
        topic.send([10, 11], partition=1)
        assert following.stdout.read().split()[-2:] == [b"10", b"11"]


def test_only_a_reader_that_asks_gets_aborted_records(topic):
    with Producer(bootstrap_servers=topic.address, transactional_id=topic.name) as producer:
        producer.init_transactions()
        with suppress(ZeroDivisionError), producer.transaction():
            producer.send(topic.name, b"900").result()
            raise ZeroDivisionError
    assert topic.read() == [0, 1, 2, 3, 4]
    for flags, printed in ((), 5), (("--read-uncommitted",), 6):
        assert len(run(topic.address, "consume", topic.name, *flags).stdout.split()) == printed
