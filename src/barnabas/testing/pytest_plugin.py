"""Fixtures for pytest, loaded by its entry point: a Kafka for your tests.

* `kafka`: one broker for the whole run. Tests share it, so each takes its own topics.
* `kafka_topic`: the name of a new topic of one partition on it, for this test alone.
* `fresh_kafka`: a broker for this test alone, empty, started anew.
* `kafka_cluster`: three nodes for this test alone, to stop, kill and cut off.

Override the fixture `kafka_config` (session scope) to give the brokers other configs, and
`kafka_clock` (session scope, "virtual") to give them a clock that tests move: clients of ours that a
test starts are on it then.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping, Sequence
from importlib.machinery import ModuleSpec, PathFinder
from typing import TYPE_CHECKING, Literal, TypeGuard
from uuid import uuid4

import pytest

if TYPE_CHECKING:
    from barnabas.testing.broker import Broker
    from barnabas.testing.cluster import Cluster


class _AsWritten:
    """Imports Barnabas as it is. pytest rewrites the asserts of whatever brings a plugin: of ours that
    would be some 400 modules, 3 s of the first run in every new environment."""

    @staticmethod
    def find_spec(
        name: str, path: Sequence[str] | None = None, target: object = None
    ) -> ModuleSpec | None:
        """As `sys.meta_path` wants it; None leaves a module to others."""
        del target
        return PathFinder.find_spec(name, path) if name.startswith("barnabas.") else None


sys.meta_path.insert(0, _AsWritten)


@pytest.fixture(scope="session")
def kafka_config() -> Mapping[str, object]:
    """Kafka's broker configs of `kafka`, `fresh_kafka` and `kafka_cluster`."""
    return {}


@pytest.fixture(scope="session")
def kafka_clock() -> Literal["machine", "virtual"]:
    """The clock of `kafka` and `fresh_kafka`."""
    return "machine"


@pytest.fixture(scope="session")
def kafka(
    kafka_config: Mapping[str, object], kafka_clock: Literal["machine", "virtual"]
) -> Iterator[Broker]:
    """A broker for the whole run."""
    from barnabas.testing.broker import Broker

    with Broker(kafka_config, clock=kafka_clock) as broker:
        yield broker


def _is_ours(broker: object) -> TypeGuard[Broker]:
    from barnabas.testing.broker import Broker

    return isinstance(broker, Broker)


@pytest.fixture(autouse=True)
def _no_faults_left(request: pytest.FixtureRequest) -> Iterator[None]:
    """The faults of a test end with it; who does not use `kafka` does not start it, and who has a
    fixture of that name of his own keeps it."""
    broker = request.getfixturevalue("kafka") if "kafka" in request.fixturenames else None
    if broker is None or not _is_ours(broker):
        yield
        return
    with broker.on_its_clock():
        yield
    broker.faults.clear()


@pytest.fixture
def kafka_topic(kafka: Broker, request: pytest.FixtureRequest) -> str:
    """A new topic of one partition; its name begins with that of the test."""
    allowed = "".join(c if c.isascii() and c.isalnum() else "-" for c in request.node.name)
    name = f"{allowed[:180]}-{uuid4().hex[:8]}"
    kafka.create_topic(name)
    return name


@pytest.fixture
def fresh_kafka(
    kafka_config: Mapping[str, object], kafka_clock: Literal["machine", "virtual"]
) -> Iterator[Broker]:
    """A broker for this test alone."""
    from barnabas.testing.broker import Broker

    with Broker(kafka_config, clock=kafka_clock) as broker, broker.on_its_clock():
        yield broker


@pytest.fixture
def kafka_cluster(kafka_config: Mapping[str, object]) -> Iterator[Cluster]:
    """Three nodes for this test alone, on the machine's clock."""
    from barnabas.testing.cluster import Cluster

    with Cluster(3, kafka_config) as cluster:
        yield cluster
