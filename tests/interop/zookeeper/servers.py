"""Real ZooKeeper servers, and brokers of ours or of Apache Kafka 3.9 that run on them."""

import contextlib
import itertools
import json
import logging
import signal
import socket

from kazoo.client import KazooClient
from kazoo.exceptions import NoNodeError

from tests.interop import outside
from tests.interop.kafka import HOST, START_SECONDS, Node, free_port
from tests.interop.replication.processes import BARNABAS, REPLICATED, ClusterNode, ProcessCluster
from tests.support.waiting import eventually

JAVA = ["java", "-Xmx300m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"]
_chroots = itertools.count()


def class_path():
    return ["-cp", f"{outside.ZOOKEEPER.need()}/libs/*"]


class Server(Node):
    """One ZooKeeper server. `settings` go into zoo.cfg."""

    name = "zookeeper"

    def __init__(self, directory, number, jvm):
        super().__init__(directory / f"zookeeper-{number}")
        self.number, self._jvm = number, jvm
        self.port = free_port()

    def command(self):
        self.data.mkdir(exist_ok=True)
        (self.data / "myid").write_text(str(self.number))
        settings = {
            "dataDir": self.data,
            "clientPort": self.port,
            "clientPortAddress": HOST,
            "tickTime": 500,
            "maxSessionTimeout": 60_000,
            "initLimit": 60,
            "syncLimit": 8,
            "maxClientCnxns": 0,
            "admin.enableServer": "false",
            **self.settings,
        }
        path = self.directory / "zoo.cfg"
        path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
        return [*JAVA, "-Dzookeeper.preAllocSize=1024", *self._jvm, *class_path(), main, str(path)]

    @property
    def mode(self):
        """leader, follower or standalone; empty while it serves no clients."""
        with contextlib.suppress(OSError), socket.create_connection((HOST, self.port), 2) as link:
            link.sendall(b"srvr")
            for line in link.makefile().read().splitlines():
                if line.startswith("Mode: "):
                    return line.removeprefix("Mode: ")
        return ""

    def freeze(self):
        self.process.send_signal(signal.SIGSTOP)

    def thaw(self):
        self.process.send_signal(signal.SIGCONT)


class Ensemble:
    """A context manager."""

    def __init__(self, directory, size=1, settings=None, jvm=()):
        outside.ZOOKEEPER.need()
        self.servers = [Server(directory, number, jvm) for number in range(1, size + 1)]
        peers = {}
        for server in self.servers if size > 1 else ():
            port = free_port()
            peers[f"server.{server.number}"] = f"{HOST}:{port}:{port + 1}"
        for server in self.servers:
            server.settings = {**peers, **(settings or {})}

    @property
    def address(self):
        return ",".join(server.address for server in self.servers)

    def new_chroot(self):
        """A value of zookeeper.connect that nobody has used."""
        return f"{self.address}/apps/kafka-{next(_chroots)}"

    def has(self, connect):
        """Whether the chroot of `connect` exists."""
        with shell(self.address) as client:
            return client.exists(connect.removeprefix(self.address)) is not None

    @property
    def leader(self):
        self.wait()
        return next(each for each in self.servers if each.mode != "follower")

    def start(self):
        for server in self.servers:
            if server.process is None:
                server.launch()
        self.wait()

    def wait(self):
        eventually(
            lambda: all(server.mode for server in self.servers),
            lambda: f"ZooKeeper:\n{self.servers[0].log_tail()}",
        )

    def kill(self):
        for server in self.servers:
            server.kill()

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_):
        self.kill()


@contextlib.contextmanager
def shell(connect, **options):
    """A plain kazoo client: what zookeeper-shell would show."""
    client = KazooClient(connect, timeout=30, logger=logging.getLogger("shell"), **options)
    client.start(START_SECONDS)
    try:
        yield client
    finally:
        client.stop()
        client.close()


def body(client, path):
    """The JSON in a znode; None if there is no such znode."""
    try:
        return json.loads(client.get(path)[0])
    except NoNodeError:
        return None


def everything(client, path="/"):
    """Every znode with its data and its last change."""
    data, stat = client.get(path)
    found = {path: (data, stat.mzxid)}
    for name in client.get_children(path):
        found |= everything(client, f"{path.rstrip('/')}/{name}")
    return found


class ZooKeeperNode(ClusterNode):
    """Both kinds start from the same server.properties, with no format step."""

    def prepare(self):
        Node.prepare(self)
        settings = {
            "broker.id": self.id,
            "listeners": f"PLAINTEXT://{self.address}",
            "log.dirs": self.data,
            **REPLICATED,
            **self.settings,
        }
        self.properties.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))

    def command(self):
        if self.name == "barnabas":
            return [BARNABAS, "start", "--config", str(self.properties)]
        return [*JAVA, *class_path(), "kafka.Kafka", str(self.properties)]


class ZooKeeperCluster(ProcessCluster):
    """Brokers on the ZooKeeper and chroot of `connect`."""

    def __init__(self, directory, kinds, connect, settings=None):
        super().__init__(directory, (), {"zookeeper.connect": connect, **(settings or {})})
        for node_id, kind in enumerate(kinds, 1):
            self.nodes.append(ZooKeeperNode(self, node_id, kind))
