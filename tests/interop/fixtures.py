"""Fixtures of the interop tests: the node under test, topics on it, the tools of other people."""

import itertools
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient

from tests.interop import outside
from tests.interop.kafka import (
    BarnabasProcess,
    KafkaProcess,
    Node,
    kafka_home,
    target_class,
)
from tests.support.topics import create_topic

KEEP_OLD = {"log.initial.task.delay.ms": "3600000"}
"""Tests produce records with timestamps that are years old: retention must not come in between."""

MakeTopic = Callable[..., str]


@pytest.fixture(scope="session")
def kcat() -> str:
    """The path of kcat."""
    return outside.KCAT.need()


@pytest.fixture(scope="session")
def java() -> Path:
    """The home of Apache Kafka's jars, with Java and the compiled helpers at hand."""
    outside.JAVA_CLASSES.need()
    return kafka_home()


@pytest.fixture(scope="module")
def node_settings() -> Mapping[str, str]:
    """What a file's node is configured with; override it there."""
    return {}


@pytest.fixture(scope="module")
def node(
    tmp_path_factory: pytest.TempPathFactory, node_settings: Mapping[str, str]
) -> Iterator[Node]:
    """A running node, shared by the tests of one file."""
    target = target_class()
    settings = {**KEEP_OLD, **node_settings}
    with target(tmp_path_factory.mktemp("node"), settings) as running:
        yield running
    faults = [line for line in running.log_text().splitlines() if "a bug of ours" in line]
    assert not faults, running.log_tail()


@pytest.fixture(scope="module", params=["target", pytest.param("kafka", marks=pytest.mark.release)])
def each_node(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Node]:
    """The node under test, and in long runs a real Kafka, which shows that the test is right."""
    if request.param == "target":
        yield request.getfixturevalue("node")
        return
    request.getfixturevalue("java")
    with KafkaProcess(tmp_path_factory.mktemp("kafka"), KEEP_OLD) as running:
        yield running


@pytest.fixture(scope="module", params=["barnabas", "kafka"])
def broker(
    request: pytest.FixtureRequest,
    tmp_path_factory: pytest.TempPathFactory,
    node_settings: Mapping[str, str],
) -> Iterator[Node]:
    """A node of ours, then one of Apache Kafka: tests of our client look at both."""
    kind: type[Node] = BarnabasProcess
    if request.param == "kafka":
        request.getfixturevalue("java")
        kind = KafkaProcess
    with kind(tmp_path_factory.mktemp(request.param), {**KEEP_OLD, **node_settings}) as running:
        yield running


_numbers = itertools.count()


def new_topic(broker: Node, partitions: int) -> str:
    """A topic with a name of its own."""
    name = f"python-client-{next(_numbers)}"
    create_topic(broker.address, name, partitions)
    return name


@pytest.fixture(scope="module")
def admin(node: Node) -> AdminClient:
    """librdkafka's admin client, connected to the node."""
    return AdminClient({"bootstrap.servers": node.address})


@pytest.fixture(scope="module")
def make_topic(node: Node) -> MakeTopic:
    """Create a topic with a name of its own: `make_topic(partitions, **configs)` returns the name."""
    numbers = itertools.count()

    def make(partitions: int = 1, **configs: str) -> str:
        name = f"topic-{next(numbers)}"
        settings = {key.replace("_", "."): value for key, value in configs.items()}
        create_topic(node.address, name, partitions, configs=settings)
        return name

    return make
