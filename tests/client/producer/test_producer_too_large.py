"""A topic's `max.message.bytes` is lowered while producers run: batches are cut, nothing is lost."""

import asyncio

import pytest

from barnabas.testing import Broker
from tests.client.producer.falling_limit import (
    SETTINGS,
    produce_while_the_limit_falls,
)

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("settings", SETTINGS)
def test_batches_are_split_when_the_size_limit_is_lowered(settings: str) -> None:
    with Broker() as broker:
        broker.create_topic("falls", 1)
        asyncio.run(
            produce_while_the_limit_falls(broker.bootstrap_servers, "falls", SETTINGS[settings])
        )
