"""The input and the output of Java's word count."""

import random
from collections import Counter

from confluent_kafka import Consumer, Producer, TopicPartition

from tests.interop.kafka import Node
from tests.support.waiting import PATIENCE_S, attempts

WORDS = [f"word{number}" for number in range(40)]
LINES = 200
PARTITIONS = 2


def say(node: Node, topic: str, chance: random.Random) -> Counter[str]:
    """Lines of words; how often each was said."""
    said: Counter[str] = Counter()
    producer = Producer({"bootstrap.servers": node.address, "enable.idempotence": True})
    for number in range(LINES):
        words = chance.choices(WORDS, k=5)
        said.update(words)
        producer.produce(topic, " ".join(words), partition=number % PARTITIONS)
    assert producer.flush(PATIENCE_S) == 0
    return said


class Counts:
    """The counts that have come out so far, in their order, word by word."""

    def __init__(self, node: Node, topic: str) -> None:
        self.found: dict[str, list[int]] = {}
        self._reader = Consumer(
            {
                "bootstrap.servers": node.address,
                "group.id": "unused",
                "isolation.level": "read_committed",
                "auto.offset.reset": "earliest",
                "fetch.wait.max.ms": 50,
            }
        )
        self._reader.assign([TopicPartition(topic, each, 0) for each in range(PARTITIONS)])

    def until(self, total: int) -> None:
        """Read until so many have come."""
        for _ in attempts(lambda: f"{total} counts: {self.found}", pause=0):
            if sum(map(len, self.found.values())) >= total:
                return
            for message in self._reader.consume(1000, 0.1):
                assert message.error() is None, message.error()
                word, count = message.key(), message.value()
                assert word is not None
                assert count is not None
                self.found.setdefault(word.decode(), []).append(int(count))

    def close(self) -> None:
        """Nothing more is asked."""
        self._reader.close()
