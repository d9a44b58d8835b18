"""Runs a cluster on this machine, with one process for each node.

Its folder holds `node-N/server.properties` and `node-N/data` for each node. The first run writes
and formats them, and later runs reuse them.
"""

import asyncio
import json
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from pathlib import Path
from shlex import quote
from typing import NamedTuple

from barnabas.host.files.disk import open_disk
from barnabas.host.subprocesses.children import Child, free_ports, start_child
from barnabas.host.system.preflight import cannot_listen
from barnabas.launch.companions import Companions
from barnabas.launch.node_file import node_file
from barnabas.launch.secure import ADMIN_FILE, is_secured, secured, write_admin_file, write_private
from barnabas.operations.addresses import DEFAULT_PORT
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.properties_file import load_properties
from barnabas.properties import dump, join_paths
from barnabas.server.config import support
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.cluster import cluster_properties
from barnabas.server.config.own import METRICS_LISTENER
from barnabas.server.storage.ownership import read_owned, write_owned
from barnabas.wire.addresses import format_address

HOST = "localhost"
FILE = "server.properties"
MAX_VOTERS = 3
MAX_PORT = 65_535


class LocalNode(NamedTuple):
    """One node of the cluster: the path of its `server.properties`, and its parsed config."""

    file: Path
    config: BrokerConfig

    @property
    def address(self) -> str:
        """The HOST:PORT at which clients reach this node."""
        listener = (self.config.advertised_broker_listeners or self.config.listeners)[0]
        return format_address(listener.host or HOST, listener.port)


def existing_nodes(root: Path, overrides: dict[str, str]) -> list[LocalNode]:
    """Read the nodes of a folder that `cluster up` created. Any other folder gives an empty list."""
    found: list[LocalNode] = []
    while (file := root / f"node-{len(found) + 1}" / FILE).exists():
        found.append(_node(file, node_file(file), overrides))
    return found


def _separate_copy(cluster: Sequence[LocalNode]) -> None:
    """Check that the cluster's ports are free, and allow a copied cluster folder to start.

    A copy has the same ports as the original, so its nodes could join the original's controllers.
    They would normally refuse to start for that reason. If all the ports are free, the original is
    not running and the nodes can reach only each other. The original's controllers are then removed
    from each node's `barnabas.place`, the file that records where the node last ran.
    """
    with closing(open_disk()) as disk:
        moved = {}
        for node in cluster:
            owned = read_owned(disk, path := node.config.metadata_log_dir)
            if owned.place and owned.place.path != path and node.config.zookeeper is None:
                moved[path] = owned._replace(place=owned.place._replace(controllers=[]))
        for listener in (each for node in cluster for each in node.config.listeners):
            if cannot_listen(listener.host or HOST, listener.port):
                raise Failure(
                    f"Port {listener.port} is in use, perhaps by this cluster or a copy of it.",
                    Exit.CANNOT_START,
                    f"Stop that, or change all ports in the nodes' {FILE}.",
                )
        for path, owned in moved.items():
            write_owned(disk, path, owned)


def prepare_nodes(
    root: Path,
    count: int | None,
    port: int | None,
    overrides: dict[str, str],
    zookeeper: str | None = None,
) -> list[LocalNode]:
    """Load the existing nodes, write the properties of new ones, and format those that need it."""
    found = existing_nodes(root, overrides)
    if not found and (root / "meta.properties").exists():
        raise Failure(
            f"{root} is the data directory of a single node.",
            Exit.USAGE,
            f"Run `barnabas start --data {quote(str(root))}`, or choose another directory with --data.",
        )
    _separate_copy(found)
    count = count or len(found) or MAX_VOTERS
    if count < len(found):
        raise Failure(
            f"{root} holds a cluster of {len(found)} nodes, not of {count}.",
            Exit.USAGE,
            "Leave --nodes out, or choose another directory with --data.",
        )
    if found:
        former = found[0].config.static.get("zookeeper.connect")
        if zookeeper not in (None, former):
            raise Failure(
                f"The cluster in {root} runs on {f'ZooKeeper at {former}' if former else 'Raft'}.",
                Exit.USAGE,
                "Leave --zookeeper out, or choose another directory with --data.",
            )
        zookeeper = former
    first = found[0].config.listeners[0].port if found else DEFAULT_PORT if port is None else port
    if found and port not in (None, 0, first):
        raise Failure(
            f"The cluster in {root} listens from port {first} on.",
            Exit.USAGE,
            f"Leave --port out, or edit the nodes' {FILE}.",
        )
    ports = free_ports(2 * count) if port == 0 else list(range(first, first + 2 * count))
    if ports[-1] > MAX_PORT:
        raise Failure(f"{count} nodes need {2 * count} ports from {first} on.", Exit.USAGE)
    voters = {n: (HOST, ports[2 * n - 1]) for n in range(1, min(count, MAX_VOTERS) + 1)}
    voters = found[0].config.quorum_voters if found else voters
    voters = voters if zookeeper is None else {}
    new = {}
    for node_id in range(len(found) + 1, count + 1):
        home = root / f"node-{node_id}"
        properties = cluster_properties(
            node_id, HOST, ports[2 * node_id - 2], voters, brokers=count, zookeeper=zookeeper
        )
        new[home / FILE] = properties = {**properties, "log.dirs": join_paths([str(home / "data")])}
        found.append(_node(home / FILE, properties, overrides))
    for file, properties in new.items():
        file.parent.mkdir(parents=True, exist_ok=True)
        lines = (f"{name}={_escaped(value)}\n" for name, value in properties.items())
        file.write_text("".join(lines), encoding="ascii")
    if zookeeper is None:
        _format(found)
    return found


def secure_nodes(
    cluster: Sequence[LocalNode], root: Path, overrides: dict[str, str]
) -> list[LocalNode]:
    """Add the security settings to the nodes' files, and write the admin's client settings.

    The settings contain passwords, so only the owner can read the rewritten files.
    """
    nodes = []
    for node in cluster:
        before = node_file(node.file)
        properties = secured(before, root)
        nodes.append(_node(node.file, properties, overrides))
        if properties != before:
            write_private(node.file, dump(properties))
    write_admin_file(root, ",".join(node.address for node in nodes))
    return nodes


def _escaped(value: str) -> str:
    """Escape a value for a properties file. Java understands the escapes that JSON uses."""
    return json.dumps(value)[1:-1]


def _node(file: Path, properties: dict[str, str], overrides: dict[str, str]) -> LocalNode:
    properties = {**properties, **overrides}
    errors = support.check(properties).errors
    if errors:
        raise Failure("\n".join([f"The node of {file} can't start.", *errors]), Exit.CANNOT_START)
    return LocalNode(file, BrokerConfig.from_properties(properties))


def _format(cluster: Sequence[LocalNode]) -> None:
    from barnabas.launch.formatting import format_directories
    from barnabas.server.metadata.releases import formatted_levels

    def is_formatted(node: LocalNode) -> bool:
        return Path(node.config.metadata_log_dir, "meta.properties").exists()

    cluster_id = None
    levels = formatted_levels(None, {}, dynamic=False)
    for node in cluster:
        if is_formatted(node):
            meta = load_properties(f"{node.config.metadata_log_dir}/meta.properties")
            cluster_id = cluster_id or meta.get("cluster.id")
    for node in cluster:
        if not is_formatted(node):
            cluster_id = format_directories(node.config, cluster_id, levels, ignore_formatted=True)


class LocalCluster:
    """Starts the nodes' processes, relays what they log, and stops them together.

    `on_ready` gets the process id of each node once all serve. `on_end` gets a node that ends after
    its start, with its exit status.
    """

    def __init__(
        self,
        cluster: Sequence[LocalNode],
        overrides: dict[str, str],
        metrics_port: int | None,
        companions: Companions,
        on_ready: Callable[[dict[int, int]], None],
        on_end: Callable[[LocalNode, int], None],
    ) -> None:
        self._companions, self._on_ready, self._on_end = companions, on_ready, on_end
        self._cluster = cluster
        self._overrides = overrides
        self._metrics_port = metrics_port
        self._processes: dict[int, Child] = {}
        self._started: set[int] = set()
        self._failure: Failure | None = None

    async def run(self, stop: asyncio.Event) -> None:
        """Run the nodes until `stop` is set. Raises `Failure` if one can't start, or all end."""
        async with asyncio.TaskGroup() as group:
            try:
                for node in self._cluster:
                    process = await start_child(self._arguments(node))
                    self._processes[node.config.node_id] = process
                    group.create_task(self._watch(node, process, stop))
                root = self._cluster[0].file.parent.parent
                bootstrap = ",".join(node.address for node in self._cluster)
                admin_file = root / ADMIN_FILE if is_secured(root) else None
                async with self._companions.running(bootstrap, admin_file, self._cluster[0].config):
                    await stop.wait()
            finally:
                stop.set()
                for process in self._processes.values():
                    with suppress(ProcessLookupError):
                        process.terminate()
        if self._failure is not None:
            raise self._failure

    def _arguments(self, node: LocalNode) -> list[str]:
        overrides = dict(self._overrides)
        if self._metrics_port is not None:
            overrides[METRICS_LISTENER] = f"{HOST}:{self._metrics_port + node.config.node_id - 1}"
        pairs = [f"--override={name}={value}" for name, value in overrides.items()]
        return ["start", "--config", str(node.file), *pairs]

    async def _watch(self, node: LocalNode, process: Child, stop: asyncio.Event) -> None:
        node_id = node.config.node_id

        async def await_start() -> None:
            assert process.stdout is not None
            # A node's first line on stdout means that it is ready.
            if await process.stdout.readline():
                self._started.add(node_id)
                if len(self._started) == len(self._cluster) and not stop.is_set():
                    self._on_ready({n: each.pid for n, each in self._processes.items()})
            await process.stdout.read()

        async def relay() -> None:
            assert process.stderr is not None
            async for line in process.stderr:
                self._companions.relay(f"node {node_id} | {line.decode(errors='replace').rstrip()}")

        await asyncio.gather(await_start(), relay())
        code = await process.wait()
        if stop.is_set():
            return
        if node_id not in self._started:
            self._failure = Failure(
                f"Node {node_id} did not start.", Exit.CANNOT_START, "Its lines above say why."
            )
            stop.set()
            return
        self._on_end(node, code)
        if all(each.returncode is not None for each in self._processes.values()):
            self._failure = Failure("All nodes have ended.")
            stop.set()
