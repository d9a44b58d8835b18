"""A cluster of real processes, each a node of ours or of Apache Kafka, for tests, demo and benchmark.

Every node is broker and controller, and is set up as on a machine of its own: a server.properties,
a format, a start.
"""

import contextlib
import signal
import sys
from pathlib import Path

from barnabas.client.errors import ClientError
from barnabas.sync import Admin
from barnabas.wire.errors import KafkaError
from tests.interop.kafka import (
    CLUSTER_ID,
    HOST,
    QUICK_JVM,
    START_SECONDS,
    Node,
    ToolError,
    free_port,
    java_command,
    java_tool,
    run,
)
from tests.support.waiting import attempts

BARNABAS = str(Path(sys.executable).with_name("barnabas"))
REPLICATED = {
    "default.replication.factor": "3",
    "min.insync.replicas": "2",
    "offsets.topic.replication.factor": "3",
    "transaction.state.log.replication.factor": "3",
    "transaction.state.log.min.isr": "2",
}


class ClusterNode(Node):
    """`kind` is "barnabas" or "kafka"."""

    def __init__(self, cluster, node_id, kind):
        self.name = kind
        super().__init__(cluster.directory / f"node-{node_id}", cluster.settings)
        self.id = node_id
        self._cluster = cluster
        self.host = cluster.network.host(node_id) if cluster.network else HOST
        taken = [node.port + more for node in cluster.nodes for more in (-1, 0, 1)]
        while self.port in (0, *taken):
            self.port = free_port()
        self.properties = self.directory / "server.properties"

    @property
    def address(self):
        return f"{self.host}:{self.port}"

    def prepare(self):
        super().prepare()
        voters = (f"{node.id}@{node.host}:{node.port + 1}" for node in self._cluster.nodes)
        settings = {
            "process.roles": "broker,controller",
            "node.id": self.id,
            "listeners": f"PLAINTEXT://{self.address},CONTROLLER://{self.host}:{self.port + 1}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": ",".join(voters),
            "log.dirs": self.data,
            **REPLICATED,
            **self.settings,
        }
        self.properties.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        if (self.data / "meta.properties").exists():
            return
        arguments = ["format", "--cluster-id", CLUSTER_ID, "--config", str(self.properties)]
        if self.name == "barnabas":
            run([BARNABAS, *arguments])
            return
        if any(node.name == "barnabas" for node in self._cluster.nodes):
            arguments += ["--feature", "share.version=0", "--feature", "streams.version=0"]
        java_tool("kafka.tools.StorageTool", *arguments)

    def command(self):
        network = self._cluster.network
        there = network.enter(self.id) if network else []
        if self.name == "barnabas":
            return [*there, BARNABAS, "start", "--config", str(self.properties)]
        jvm, options = self._cluster.jvm, ("-Xmx1G",)
        return [
            *there,
            *java_command("kafka.Kafka", str(self.properties), options=options, jvm=jvm),
        ]

    def stored(self, topic, partition):
        """The bytes of a replica's segments."""
        segments = sorted((self.data / f"{topic}-{partition}").glob("*.log"))
        return b"".join(path.read_bytes() for path in segments)

    def freeze(self):
        self.process.send_signal(signal.SIGSTOP)

    def thaw(self):
        self.process.send_signal(signal.SIGCONT)


class ProcessCluster:
    """A context manager; `kinds` says what each node is. Node ids begin at 1."""

    def __init__(self, directory, kinds, settings=None, *, network=None, jvm=QUICK_JVM):
        self.directory, self.settings = directory, dict(settings or {})
        self.network, self.jvm = network, jvm
        self.nodes = []
        for node_id, kind in enumerate(kinds, 1):
            self.nodes.append(ClusterNode(self, node_id, kind))

    @property
    def address(self):
        """The bootstrap addresses."""
        return ",".join(node.address for node in self.nodes)

    def node(self, node_id):
        return self.nodes[node_id - 1]

    def start(self):
        for node in self.nodes:
            node.prepare()
        for node in self.nodes:
            node.launch()
        self.until(
            "all brokers", lambda admin: len(admin.describe_cluster().brokers) == len(self.nodes)
        )

    def until(self, what, holds, seconds=START_SECONDS):
        """Wait until `holds(admin)` is true, and return that."""
        for _ in attempts(lambda: f"{what}\n{self.log_tail()}", seconds=seconds):
            self.check_running()
            running = ",".join(node.address for node in self.nodes if node.process)
            with (
                contextlib.suppress(ClientError, KafkaError),
                Admin(
                    bootstrap_servers=running,
                    request_timeout_ms=3_000,
                    default_api_timeout_ms=3_000,
                ) as admin,
            ):
                if found := holds(admin):
                    break
        return found

    def partitions(self, admin, topics=None):
        """The descriptions of all partitions of `topics`, or of all topics."""
        names = topics or list(admin.list_topics(list_internal=True))
        return [
            each for topic in admin.describe_topics(names).values() for each in topic.partitions
        ]

    def in_sync(self, topics=None):
        """Wait until every replica is in its ISR."""

        def whole(admin):
            return all(len(p.isr) == len(p.replicas) for p in self.partitions(admin, topics))

        self.until("all replicas to be in sync", whole)

    def check_running(self):
        for node in self.nodes:
            if node.process is not None and node.process.poll() is not None:
                raise ToolError(f"node {node.id} ({node.name}) has ended:\n{node.log_tail()}")

    def log_tail(self, lines=15):
        return "\n".join(f"-- node {n.id} ({n.name})\n{n.log_tail(lines)}" for n in self.nodes)

    def kill(self):
        for node in self.nodes:
            node.kill()

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_):
        self.kill()
