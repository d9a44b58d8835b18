"""The broker of these tests has a clock that they move."""

import os
from collections.abc import Iterator
from uuid import uuid4

import pytest
from billing import Biller, Shop

from barnabas.testing import Broker

SHARE = int(os.environ.get("BILLING_TESTS", "1000"))
"""How many tests there are: so that a quick run can take fewer."""


@pytest.fixture(scope="session")
def kafka_clock() -> str:
    return "virtual"


@pytest.fixture
def topic(kafka: Broker) -> Iterator[str]:
    name = f"orders-{uuid4().hex[:8]}"
    kafka.create_topic(name, 2)
    yield name
    kafka.delete_topic(name)


@pytest.fixture
def shop(kafka: Broker, topic: str) -> Iterator[Shop]:
    open_shop = Shop(kafka.bootstrap_servers, topic)
    yield open_shop
    open_shop.close()


@pytest.fixture
def biller(kafka: Broker, topic: str) -> Iterator[Biller]:
    one = Biller(kafka.bootstrap_servers, topic, topic)
    yield one
    one.close()


@pytest.fixture
def colleague(kafka: Broker, topic: str) -> Iterator[Biller]:
    other = Biller(kafka.bootstrap_servers, topic, topic)
    yield other
    other.close()
