"""Topics that are placed by hand, and a balancer that is moving them."""

import json
import re

from barnabas.admin import NewTopic
from barnabas.sync import Admin, Producer
from barnabas.testing import Cluster
from tests.support.clusters import barnabas
from tests.support.waiting import eventually

CRAWLING = {
    "barnabas.balancer.delay.ms": 1_000,
    "barnabas.balancer.bytes.per.second": 1,
    "replica.fetch.max.bytes": 1_000,
}


def create(cluster: Cluster, name: str, *layout: list[int]) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(name, assignments=dict(enumerate(layout)))])
    cluster._everywhere(lambda image: name in image.topics.by_name, name)


def fill(cluster: Cluster, name: str, *sizes: int) -> None:
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for index, size in enumerate(sizes):
            producer.send(name, value=b"x" * size, partition=index)


def described(*at):
    return json.loads(barnabas("cluster", "describe", "-o", "json", *at).stdout)


def begin_moves(cluster, topics="t", partitions=3):
    """Leave the balancer in the middle of moves to broker 3."""
    at = ("-b", cluster.bootstrap_servers)
    for topic in topics:
        create(cluster, topic, *[[1, 2]] * partitions)
        for _ in range(4):
            fill(cluster, topic, *[5_000] * partitions)
    assert described(*at)["balancer"]["state"] == "off"
    barnabas("configs", "alter", "broker", "default", "--set", "barnabas.balancer.enable=true", *at)
    eventually(lambda: any(each["copied"] for each in described(*at)["balancer"]["moves"]))
    return at


def cluster_of(nodes, configs, **options):
    """A cluster whose brokers have their own configs."""

    class Uneven(Cluster):
        def _add(self, node_id, own, *, is_broker):
            super()._add(node_id, {**own, **configs.get(node_id, {})}, is_broker=is_broker)

    return Uneven(nodes, controllers=1, **options)


def follow(advice, *at):
    barnabas(*re.search(r"barnabas (cluster rebalance [^`\n]*)", advice)[1].split(), *at)
