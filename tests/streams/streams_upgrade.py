"""An application whose keys lack a default, to run before and after an upgrade.

Release 0.1.0 wrote `streams-0.1.0.tar.gz` with: python streams_upgrade.py ARCHIVE
"""

import sys
import tarfile
import tempfile
import time
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

from barnabas.serialization import Json, String
from barnabas.streams import KafkaStreams, StoreNotAvailable, StreamsBuilder, TimeWindows
from barnabas.sync import Producer
from barnabas.testing import Broker

SHOPS = [f"shop{number}" for number in range(12)]
TIME = 1_700_000_000_000
NODE = {
    "group.initial.rebalance.delay.ms": 0,
    "log.retention.check.interval.ms": 10**9,
    "log.initial.task.delay.ms": 10**9,
    "offsets.retention.minutes": 10**8,
}


@dataclass(frozen=True)
class Shop:
    name: str
    country: str = "DE"


@dataclass
class Order:
    shop: Shop
    cents: int = 0


def application(node, directory):
    builder = StreamsBuilder()
    orders = builder.stream("orders", key=String(), value=Json(Order))
    orders.to("copies")
    by_shop = orders.group_by(lambda _, order: order.shop, key=Json(Shop), name="by-shop")
    by_shop.count(store="totals").to_stream().to("totals")
    by_shop.windowed_by(TimeWindows(timedelta(hours=1), grace=timedelta(0))).count(store="hours")
    return KafkaStreams(
        builder.build(),
        application_id="shop",
        bootstrap_servers=node.bootstrap_servers,
        state_dir=directory / "state",
        commit_interval_ms=100,
    )


def order_from_each_shop(node, streams, total):
    """Returns the counts of both stores, once each adds up to `total`."""
    with Producer(bootstrap_servers=node.bootstrap_servers, value_serializer=Json()) as producer:
        for name in SHOPS:
            producer.send("orders", {"shop": {"name": name}}, key=name.encode(), timestamp_ms=TIME)
    counts = []
    for _ in range(900):
        time.sleep(0.1)
        try:
            counts = [[n for _, n in streams.store(name).all()] for name in ("totals", "hours")]
        except StoreNotAvailable:
            continue
        if all(sum(each) >= total for each in counts):
            break
    return counts


def write(archive):
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        with Broker(NODE, directory=directory / "node") as node:
            for topic in ("orders", "copies", "totals"):
                node.create_topic(topic, 3)
            with application(node, directory) as streams:
                assert order_from_each_shop(node, streams, 12) == [[1] * 12] * 2
        with tarfile.open(archive, "w:gz") as tar:
            for part in ("node", "state"):
                tar.add(directory / part, part, filter=_without_logs)


def _without_logs(member):
    return None if Path(member.name).name.startswith("LOG") else member


if __name__ == "__main__":
    write(sys.argv[1])
