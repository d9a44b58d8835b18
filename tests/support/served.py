"""A real Apache Kafka with the face of `barnabas.testing.Broker`, as far as tests of our client want it."""

from collections.abc import Mapping
from pathlib import Path
from typing import Protocol

import pytest

from tests.interop import outside
from tests.interop.fixtures import KEEP_OLD
from tests.interop.kafka import KafkaProcess
from tests.support.topics import create_topic

FAST: Mapping[str, str] = {
    "group.initial.rebalance.delay.ms": "0",
    "group.consumer.assignment.interval.ms": "0",
    "group.consumer.min.heartbeat.interval.ms": "100",
    "group.consumer.heartbeat.interval.ms": "100",
    "group.streams.assignment.interval.ms": "0",
    "group.streams.initial.rebalance.delay.ms": "0",
    "group.share.assignment.interval.ms": "0",
    "group.share.min.record.lock.duration.ms": "1000",
    **KEEP_OLD,
}
"""Members of groups hear of changes soon, and retention leaves old timestamps alone."""


class Served(Protocol):
    """A node that clients reach; the tests do not know whose it is."""

    @property
    def port(self) -> int:
        """On the loopback interface."""

    @property
    def bootstrap_servers(self) -> str:
        """`host:port`, as every client wants it."""

    def create_topic(
        self, name: str, partitions: int = 1, *, configs: Mapping[str, str] | None = None
    ) -> None:
        """Create a topic."""

    def restart(self) -> None:
        """Stop it, and start it on the same data and the same port."""


class ApacheKafka(KafkaProcess):
    """A single node."""

    @property
    def bootstrap_servers(self) -> str:
        """`host:port`, as every client wants it."""
        return self.address

    def create_topic(
        self, name: str, partitions: int = 1, *, configs: Mapping[str, str] | None = None
    ) -> None:
        """Create a topic. Raises `AdminError`."""
        create_topic(self.address, name, partitions, configs=configs)

    def restart(self) -> None:
        """Stop it, and start it on the same data and the same port."""
        self.stop()
        self.start()


EITHER = ["barnabas", pytest.param("kafka", marks=pytest.mark.interop)]
"""The parameters of a test that runs on our node and on Apache Kafka."""


def kafka_alone(directory: Path) -> ApacheKafka:
    """A real Kafka that is not started yet; skips the test where there is none."""
    outside.JAVA_CLASSES.need()
    return ApacheKafka(directory, FAST)


def also_on_kafka(fixture: str) -> pytest.MarkDecorator:
    """Runs a test twice: `fixture` gets the parameter "barnabas", and then "kafka"."""
    return pytest.mark.parametrize(fixture, EITHER, indirect=True)
