"""Records and settings for the consumer's tests."""

from typing import Any

import pytest

from barnabas.sync import Producer
from tests.support.served import Served

PROTOCOLS = pytest.mark.parametrize("protocol", ["classic", "consumer"])
TopicPartition = tuple[str, int]


def send(node: Served, topic: str, *values: int, partition: int | None = None) -> None:
    with Producer(bootstrap_servers=node.bootstrap_servers) as producer:
        for value in values:
            where = value % 4 if partition is None else partition
            producer.send(topic, b"%d" % value, partition=where)


def settings(node: Served, **more: Any) -> dict[str, Any]:
    return {
        "bootstrap_servers": node.bootstrap_servers,
        "auto_offset_reset": "earliest",
        "heartbeat_interval_ms": 100,
        **more,
    }
