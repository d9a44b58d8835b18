"""The servers that are measured: one node or three, of Barnabas or of Apache Kafka."""

import contextlib
import itertools
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from barnabas.admin import NewTopic
from barnabas.sync import Admin, Producer
from benchmarks.frames import Topic
from benchmarks.harness import processes
from tests.interop.kafka import KAFKAS_JVM, BarnabasProcess, Node, ShippedKafka, kafka_home
from tests.interop.replication.processes import ProcessCluster

PAGE_CACHE = "page-cache"
SYNCED = "synced"
SETTINGS = {"log.segment.delete.delay.ms": "0", "group.initial.rebalance.delay.ms": "0"}
"""For both kinds. A deleted topic frees its page cache at once, and groups do not wait for members."""
WAIT_SECONDS = 120


class Target:
    """Running nodes, and topics that have a replica on each of them."""

    def __init__(self, *nodes: Node) -> None:
        self.nodes, self.node = nodes, nodes[0]
        self.address = ",".join(node.address for node in nodes)
        self._numbers = itertools.count()

    def admin(self) -> Admin:
        """A new client."""
        return Admin(bootstrap_servers=self.address, default_api_timeout_ms=WAIT_SECONDS * 1000)

    def topic(
        self,
        partitions: int,
        mode: str = SYNCED,
        configs: Mapping[str, str] | None = None,
        *,
        spread: bool = False,
        empty: bool = False,
    ) -> Topic:
        """A new topic whose leaders are `spread`, or all on the first node.

        `mode` is Barnabas's; Kafka keeps its default, the page cache. Unless the topic is to be
        `empty`, each partition gets one record, after which leaders and followers are at work.
        """
        name, size = f"bench-{next(self._numbers)}", len(self.nodes)
        configs = {"retention.ms": "-1", **(configs or {})}  # prepared requests have old timestamps
        if self.node.name == "barnabas":
            configs["barnabas.ack.mode"] = mode
        with self.admin() as admin:
            ids = list(range(1, size + 1))
            if "barnabas.brokers" in self.node.settings:
                ids = sorted(each.id for each in admin.describe_cluster().brokers)
            replicas = {
                index: [ids[(index * spread + step) % len(ids)] for step in range(size)]
                for index in range(partitions)
            }
            made = admin.create_topics([NewTopic(name, configs=configs, assignments=replicas)])
        topic = Topic(name, made[name].id, partitions)
        if not empty:
            self.write_to_each(topic)
        return topic

    def write_to_each(self, topic: Topic) -> None:
        """Return when each partition has acknowledged a record."""
        settings = {"retry.backoff.ms": 20, "retry.backoff.max.ms": 100, "linger.ms": 0}
        with Producer(settings, bootstrap_servers=self.address) as producer:
            for index in range(topic.partitions):
                producer.send(topic.name, b"x", partition=index)
            producer.flush()

    def drop(self, topic: Topic) -> None:
        """Delete a topic. Its files go after the response, which must not be in the next round."""
        with self.admin() as admin:
            admin.delete_topics([topic.name])
        time.sleep(0.1)

    def cpu_seconds(self) -> float:
        """Of all nodes."""
        return sum(processes.cpu_seconds(node.pid) for node in self.nodes)

    def compiler_seconds(self) -> float:
        """Of all nodes' just-in-time compilers, which share the cores with the load."""
        return sum(processes.compiler_seconds(node.pid) for node in self.nodes)


def kafka_version() -> str:
    """The peer's name and version, from its jars."""
    jar = next(kafka_home().glob("libs/kafka-clients-*.jar"))
    return f"Apache Kafka {jar.stem.removeprefix('kafka-clients-')}"


def make_node(kind: str, folder: Path, settings: Mapping[str, str] | None = None) -> Node:
    """A node of "barnabas" or "kafka" with a folder of its own below `folder`, not started yet."""
    node_class = {"kafka": ShippedKafka, "barnabas": BarnabasProcess}[kind]
    return node_class(folder / kind, {**SETTINGS, **(settings or {})})


def open_node(kind: str, folder: Path, settings: Mapping[str, str] | None = None) -> Target:
    """Start a node; the caller stops `target.node`."""
    node = make_node(kind, folder, settings)
    node.start()
    return Target(node)


@contextlib.contextmanager
def running(node: Node) -> Iterator[Target]:
    """Start a node, and kill it at the end: a clean stop would sync data that nobody needs."""
    try:
        node.start()
        yield Target(node)
    finally:
        node.kill()


def make_cluster(
    kind: str, folder: Path, settings: Mapping[str, str] | None = None
) -> ProcessCluster:
    """Three nodes, each broker and controller, which run inside a `with` block."""
    settings = {**SETTINGS, **(settings or {})}
    return ProcessCluster(folder / kind, [kind] * 3, settings, jvm=KAFKAS_JVM)


def wait(condition: Callable[[], object], pause: float = 0.05) -> None:
    """Poll until `condition` holds. Raises `TimeoutError` after `WAIT_SECONDS`."""
    deadline = time.monotonic() + WAIT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"no progress for {WAIT_SECONDS} s")
        time.sleep(pause)
