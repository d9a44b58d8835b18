"""`Cluster`: several real nodes in the test's process, each in its own thread."""

import asyncio
import time
from collections.abc import Callable, Coroutine, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from secrets import token_bytes
from typing import TYPE_CHECKING, Any

from barnabas.server.config.cluster import cluster_properties
from barnabas.server.config.own import BALANCER_ENABLE
from barnabas.server.metadata.image import MetadataImage, Partition
from barnabas.server.storage.directories import new_id
from barnabas.testing.broker import HOST, Broker
from barnabas.testing.configs import as_properties
from barnabas.testing.links import Links
from barnabas.testing.reserved_port import ReservedPort
from barnabas.testing.topics import create_topic, delete_topic
from barnabas.wire import uuids
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.server.node import Node

TIMEOUT_S = 90.0
VERIFY_S = 15.0
POLL_S = 0.01
MAX_VOTERS = 3
SMALL: Mapping[str, str] = {
    "offsets.topic.num.partitions": "5",
    "transaction.state.log.num.partitions": "5",
}
"""Configs for small internal topics.

With Kafka's 50 partitions each, a test would have to wait for 300 replicas.
"""


class Cluster:
    """Several real nodes. Use it in `with` or `async with`, or call `start` and `close`.

    Topics default to three replicas and `min.insync.replicas=2`, or fewer in a smaller cluster.
    Replicas stay where they are, unless `config` sets `barnabas.balancer.enable`.
    Methods block (from asyncio, use `asyncio.to_thread`). They raise `ValueError` for an unknown
    node or partition, and `TimeoutError` after waiting 90 seconds.

    Args:
        nodes: The number of brokers, with ids from 1. The first three are also controllers.
        config: Kafka broker configs for every node. With `zookeeper.connect` the brokers use that
            ZooKeeper, which you start.
        directory: Where to store the data. By default it is kept in memory.
        controllers: The number of dedicated controllers, with ids from 101. If there are any, no
            broker is a controller.

    Raises:
        ConfigError: `barnabas start` would refuse `config`.
        ValueError: A count is out of range, or `controllers` is combined with ZooKeeper.

    Example:
        with Cluster(3) as cluster:
            cluster.create_topic("orders", 6)
            leader = cluster.leader("orders", 0)
            cluster.kill(leader)
            cluster.start(leader)
            cluster.wait_until_in_sync()
            assert cluster.isr("orders", 0) == [1, 2, 3]
    """

    def __init__(
        self,
        nodes: int = 3,
        config: Mapping[str, object] | None = None,
        *,
        directory: str | Path | None = None,
        controllers: int = 0,
    ) -> None:
        if nodes < 1 or controllers < 0:
            raise ValueError(f"a cluster of {nodes} nodes and {controllers} controllers cannot run")
        self._config = as_properties(config or {})
        self._directory = None if directory is None else Path(directory)
        self._size = nodes
        self._links = Links()
        self._reserved: list[ReservedPort] = []
        self._members: dict[int, Broker] = {}
        self._ports: dict[int, int] = {}
        #: The id of the cluster.
        self.cluster_id = _cluster_id(self._directory)
        voters = range(101, 101 + controllers) or range(1, min(nodes, MAX_VOTERS) + 1)
        self._zookeeper = self._config.get("zookeeper.connect")
        if self._zookeeper is not None:
            if controllers:
                raise ValueError("a cluster on ZooKeeper has no controllers of its own")
            voters = range(0)
        self._voters = {node_id: (HOST, self._reserve(node_id)) for node_id in voters}
        try:
            for node_id in sorted({*range(1, nodes + 1), *voters}):
                self._add(node_id, {}, is_broker=node_id <= nodes)
        except BaseException:
            self.close()
            raise

    def _reserve(self, node_id: int) -> int:
        """Pick a free port and keep it bound, so that it stays available while its node is down."""
        reserved = ReservedPort(HOST)
        self._reserved.append(reserved)
        self._links.owners[reserved.port] = node_id
        return reserved.port

    def _add(self, node_id: int, own: Mapping[str, str], *, is_broker: bool) -> None:
        if is_broker:
            self._ports[node_id] = self._reserve(node_id)
        properties = cluster_properties(
            node_id,
            HOST,
            self._ports.get(node_id),
            self._voters,
            brokers=self._size,
            zookeeper=self._zookeeper,
        )
        member = self._members[node_id] = Broker(
            {**properties, **SMALL, BALANCER_ENABLE: "false", **self._config, **own},
            directory=self._directory and self._directory / f"node-{node_id}",
        )
        member._cluster_id = self.cluster_id
        member._is_cut = partial(self._links.is_cut, node_id)

    def start(self, *node_ids: int) -> Cluster:
        """Start the nodes `node_ids`, or all stopped ones, and wait until every node sees them.

        Starting needs a majority of the controllers, so start several stopped nodes in one call.
        """
        starting = [self.node(each) for each in node_ids or self.stopped]
        for member in starting:
            member._launch()
        try:
            for member in starting:
                member._await_start(TIMEOUT_S)
        except BaseException:
            for member in starting:
                member.stop(clean=False)
            raise
        epochs = {
            node_id: member._running().broker_epoch
            for node_id, member in self._members.items()
            if member in starting and node_id in self._ports
        }
        self._everywhere(
            lambda image: all(
                image.cluster.active(node_id) and image.cluster.brokers[node_id].epoch == epoch
                for node_id, epoch in epochs.items()
            ),
            "the new brokers",
        )
        # Wait until the controllers have connected to each broker's port (see
        # `server/controller/fast_fencing.py`). From then on they notice a killed broker by its
        # closed port. A broker that is killed earlier is fenced only after its session timeout.
        deadline = time.monotonic() + VERIFY_S
        while not self._links.cut and not self._verified() and time.monotonic() < deadline:
            time.sleep(POLL_S)
        return self

    def _verified(self) -> bool:
        """Whether every controller has reached every other broker's port."""
        running = set(self.running)
        return all(
            self._members[voter]._running().broker.controller_role.fast_fencing.has_verified(other)
            for voter in running & self._voters.keys()
            for other in running & self._ports.keys() - {voter}
        )

    def stop(self, node_id: int) -> None:
        """Stop the node `node_id` cleanly. It hands over its partitions first."""
        self.node(node_id).stop()

    def kill(self, node_id: int) -> None:
        """Stop the node `node_id` abruptly, as `kill -9` does."""
        self.node(node_id).stop(clean=False)

    def restart(self, node_id: int, *, clean: bool = True) -> None:
        """Restart the node `node_id` on the same data and ports. With `clean=False`, kill it."""
        self.node(node_id).stop(clean=clean)
        self.start(node_id)

    def add_broker(self, config: Mapping[str, object] | None = None) -> int:
        """Start one more broker and return its id. `config` overrides the cluster's configs."""
        node_id = max(self._ports) + 1
        self._add(node_id, as_properties(config or {}), is_broker=True)
        self.start(node_id)
        return node_id

    def close(self) -> None:
        """Stop all nodes and release their ports."""
        self._links.cut = frozenset()
        with ThreadPoolExecutor(len(self._members) or 1) as pool:
            # No node remains to take over partitions, so skip the handover.
            list(pool.map(lambda member: member._stop(hand_over=False), self._members.values()))
        for reserved in self._reserved:
            reserved.release()

    def __enter__(self) -> Cluster:
        try:
            return self.start()
        except BaseException:
            self.close()
            raise

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    async def __aenter__(self) -> Cluster:
        return await asyncio.to_thread(self.__enter__)

    async def __aexit__(self, *exc_info: object) -> None:
        await asyncio.to_thread(self.close)

    def cut(self, one: int, other: int) -> None:
        """Silently drop all traffic between the nodes `one` and `other`. Clients reach both."""
        self.node(one)
        self.node(other)
        self._links.cut |= {frozenset((one, other))}

    def isolate(self, node_id: int) -> None:
        """Cut the links between the node `node_id` and all other nodes."""
        for other in self._members.keys() - {node_id}:
            self.cut(node_id, other)

    def heal(self) -> None:
        """Restore all links."""
        for node_id in self.running:
            self._members[node_id]._read_pending()
        self._links.cut = frozenset()
        for node_id in self.running:
            self._members[node_id]._reset_broken()

    @property
    def bootstrap_servers(self) -> str:
        """`host:port,...` of all brokers, running or not."""
        return ",".join(f"{HOST}:{port}" for port in self._ports.values())

    @property
    def running(self) -> list[int]:
        """The ids of the running nodes."""
        return [node_id for node_id, member in self._members.items() if member._thread]

    @property
    def stopped(self) -> list[int]:
        """The ids of the stopped nodes."""
        return [node_id for node_id, member in self._members.items() if not member._thread]

    def node(self, node_id: int) -> Broker:
        """The `Broker` of the node `node_id`, for its `bootstrap_servers` and `faults`."""
        if node_id not in self._members:
            raise ValueError(f"there is no node {node_id}; the nodes are {list(self._members)}")
        return self._members[node_id]

    @property
    def controller(self) -> int:
        """The id of the active controller; waits for an election."""
        found: list[tuple[int, int]] = []

        def elected() -> bool:
            for node_id in self._connected():
                store = self._members[node_id]._running().broker.metadata
                if store.active:
                    found.append((store.controller.epoch, node_id))
            return bool(found)

        _wait(elected, "an active controller; a majority of the controllers must run")
        return max(found)[1]

    def leader(self, topic: str, partition: int = 0) -> int:
        """The id of the leader of `partition` of `topic`, or -1, according to the controller."""
        return self._partition(topic, partition).leader

    def replicas(self, topic: str, partition: int = 0) -> list[int]:
        """The replica ids of `partition` of `topic`, the preferred leader first."""
        return list(self._partition(topic, partition).replicas)

    def isr(self, topic: str, partition: int = 0) -> list[int]:
        """The sorted ids of the in-sync replicas of `partition` of `topic`."""
        return sorted(self._partition(topic, partition).isr)

    def create_topic(
        self,
        name: str,
        partitions: int = 1,
        *,
        replication_factor: int | None = None,
        configs: Mapping[str, object] | None = None,
    ) -> None:
        """Create a topic and wait until every node sees it.

        Args:
            name: The topic's name.
            partitions: The number of partitions.
            replication_factor: The number of replicas; by default the cluster's setting.
            configs: Topic configs.

        Raises:
            KafkaError: The topic exists, or an argument is invalid.
        """
        given, factor = as_properties(configs or {}), replication_factor or -1
        self._change_topic(name, lambda node: create_topic(node, name, partitions, given, factor))
        self._everywhere(lambda image: name in image.topics.by_name, f"topic {name}")

    def delete_topic(self, name: str) -> None:
        """Delete the topic `name` and wait until every node sees that.

        Raises:
            KafkaError: The topic does not exist, or deletion is disabled.
        """
        self._change_topic(name, lambda node: delete_topic(node, name))
        self._everywhere(lambda image: name not in image.topics.by_name, f"the end of {name}")

    def _change_topic(self, name: str, change: Callable[[Node], Coroutine[Any, Any, None]]) -> None:
        """Create or delete a topic exactly once, even if the controller resigns during the change."""
        existed = name in self._image(self.controller).topics.by_name
        interrupted = False

        def done() -> bool:
            nonlocal interrupted
            controller = self.controller
            if interrupted and (name in self._image(controller).topics.by_name) != existed:
                return True  # the new controller has committed the interrupted change
            try:
                self.node(controller)._call(change)
            except KafkaError as error:
                if error.code is not ErrorCode.NOT_CONTROLLER:
                    raise
                interrupted = True
                return False
            return True

        _wait(done, f"a controller to change topic {name}")

    def wait_until_in_sync(self) -> None:
        """Wait until every partition has a running leader and every running replica is in sync.

        Isolated nodes count as not running. Raises `TimeoutError`.
        """
        alive = set(self._connected())

        def in_sync(image: MetadataImage) -> bool:
            return all(
                set(each.isr) == alive.intersection(each.replicas)
                and (each.leader in alive or not each.isr)
                and not each.adding_replicas
                for topic in image.topics.by_id.values()
                for each in topic.partitions.values()
            )

        self._everywhere(in_sync, "all running replicas in sync")

    def _partition(self, topic: str, index: int) -> Partition:
        found = self._image(self.controller).topics.partition(topic, index)
        if found is None:
            raise ValueError(f"there is no partition {topic}-{index}")
        return found

    def _image(self, node_id: int) -> MetadataImage:
        return self._members[node_id]._running().broker.image

    def _connected(self) -> list[int]:
        """Return the ids of the running nodes that can reach a majority of the controllers."""

        def reaches(node_id: int, others: Iterable[int]) -> int:
            return sum(frozenset((node_id, other)) not in self._links.cut for other in others)

        running = self.running
        if self._zookeeper is not None:
            return [each for each in running if 2 * reaches(each, self._ports) > len(self._ports)]
        return [each for each in running if 2 * reaches(each, self._voters) > len(self._voters)]

    def _everywhere(self, holds: Callable[[MetadataImage], bool], what: str) -> None:
        """Wait until `holds` is true of the metadata image of every connected node."""
        _wait(lambda: all(holds(self._image(each)) for each in self._connected()), what)


def _cluster_id(directory: Path | None) -> str:
    """The cluster id stored in `directory`, or a new one."""
    for meta in directory.glob("node-*/meta.properties") if directory else ():
        for line in meta.read_text(encoding="latin-1").splitlines():
            if line.startswith("cluster.id="):
                return line.partition("=")[2]
    return uuids.to_text(new_id(token_bytes))


def _wait(holds: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not holds():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {TIMEOUT_S:g} s for {what}")
        time.sleep(POLL_S)
