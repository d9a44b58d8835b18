"""How many brokers a node runs, and the settings of each.

The first broker has the node's id, directories, ports and vote. Each further one adds `ID_STEP` to
the id and `PORT_STEP` to every port, and has a folder `broker.ID` in each of the node's directories.
"""

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from barnabas.host.system.limits import max_cores, max_memory_bytes
from barnabas.operations.exits import Exit, Failure
from barnabas.placement.nodes import BROKER_DIR
from barnabas.properties import join_paths
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.endpoints import ANY_ADDRESS, ID_STEP, PORT_STEP, Endpoint
from barnabas.server.config.own import BROKERS, FIRST_BROKER_ID, METRICS_LISTENER
from barnabas.server.log import names
from barnabas.server.storage.directories import is_whole_quorum
from barnabas.telemetry import get_logger
from barnabas.wire.addresses import format_address

log = get_logger("barnabas.cli")

MAX_BROKERS: Final = 64
#: `auto` allows this much of a memory limit for each broker.
BROKER_BYTES: Final = 256 << 20


def fitting_count(cores: float, memory_bytes: int | None) -> int:
    """Three brokers for four cores. The rest is for the disk's threads and the kernel."""
    most = MAX_BROKERS if memory_bytes is None else memory_bytes // BROKER_BYTES
    return max(1, min(int(cores * 3 / 4), most, MAX_BROKERS))


def extra_folders(directories: Iterable[str]) -> dict[Path, int]:
    """The folders of extra brokers in a node's directories, each with its broker's id."""
    found = (each for path in directories for each in Path(path).glob(f"{BROKER_DIR}*"))
    return {each: n for each in sorted(found) if (n := names.parse_broker(each.name)) is not None}


def broker_count(node: BrokerConfig) -> int:
    """The number of brokers to run. Raises `Failure` if the node cannot have so many."""
    if node.get_str(BROKERS) != "auto":
        count = int(node.get_str(BROKERS))
    elif "broker" not in node.process_roles:
        count = 1
    else:
        count = fitting_count(max_cores(), max_memory_bytes())
        if count > 1 and (problem := _problem(node, count)):
            # A config that starts on a small machine must start on a large one too.
            count = max((n for n in range(2, count) if not _problem(node, n)), default=1)
            log.warning("auto limits the brokers to %d: %s", count, problem)
        # A lower CPU limit must not stop the node. Even a broker with no partition's folder may be
        # needed, because some replicas get their files only when they are used.
        had = max(extra_folders(node.log_dirs).values(), default=0) // ID_STEP + 1
        if had > count:
            log.warning("auto would choose %d brokers, but keeps the node's %d", count, had)
            count = had
    if count > 1 and (problem := _problem(node, count)):
        raise Failure(f"The node can't run {count} brokers: {problem}", Exit.CANNOT_START)
    return count


def _problem(node: BrokerConfig, count: int) -> str | None:
    if "broker" not in node.process_roles:
        return "it is only a controller. Leave out --brokers."
    if node.node_id >= ID_STEP:
        return f"their ids are {ID_STEP} apart, so node.id must be below that."
    shared = {each.port: each.name for each in node.controller_listeners}
    if node.metrics_listener is not None:
        shared[node.metrics_listener[1]] = "metrics"
    for endpoints in (node.broker_listeners, node.advertised_broker_listeners):
        bound = endpoints == node.broker_listeners
        for own in filter(lambda each: each.port, endpoints):
            taken = {e.port: e.name for e in endpoints if bound or e.host == own.host}
            taken |= shared if bound else {}
            for port in range(own.port + PORT_STEP, own.port + count * PORT_STEP, PORT_STEP):
                if port in taken or port > 65_535:
                    why = f"{taken[port]} has" if port in taken else "is too high"
                    return (
                        f"their ports are {PORT_STEP} apart, so {own.name} needs {port}, which "
                        f"{why}. Give {own.name} another port."
                    )
    return None


def broker_properties(
    node: BrokerConfig, index: int, count: int, controller_port: int = 0
) -> dict[str, str]:
    """The properties of the broker at `index`, from 0. `controller_port` replaces a port of 0."""
    own = {**node.static, BROKERS: str(count), FIRST_BROKER_ID: str(node.node_id)}
    own.pop(METRICS_LISTENER, None)
    if index == 0:
        return own
    broker = node.node_id + index * ID_STEP

    def folders(paths: Iterable[str]) -> str:
        return join_paths(f"{path}/{BROKER_DIR}{broker}" for path in paths)

    def shifted(endpoints: Iterable[Endpoint]) -> str:
        step = index * PORT_STEP
        return ",".join(str(e._replace(port=e.port and e.port + step)) for e in endpoints)

    own["node.id"] = own["broker.id"] = str(broker)
    own["log.dirs"] = folders(node.log_dirs)
    own["listeners"] = shifted(node.broker_listeners)
    if node.advertised_listeners is not None:
        own["advertised.listeners"] = shifted(node.advertised_broker_listeners)
    if node.is_set("metadata.log.dir"):
        own["metadata.log.dir"] = folders([node.metadata_log_dir])
    if node.cordoned_log_dirs:
        own["cordoned.log.dirs"] = folders(sorted(node.cordoned_log_dirs))
    if node.zookeeper is None:
        own["process.roles"] = "broker"
        own.pop("controller.quorum.auto.join.enable", None)
        if is_whole_quorum(node):
            own |= _own_controller(node, controller_port)
    return own


def stored_brokers(node: BrokerConfig) -> list[BrokerConfig]:
    """The configs of a stopped node's brokers: the first, and each that has a formatted folder."""
    found = extra_folders(node.log_dirs).items()
    indexes = sorted({n // ID_STEP for path, n in found if (path / names.META_PROPERTIES).exists()})
    extra = (broker_properties(node, index, indexes[-1] + 1) for index in indexes)
    return [node, *map(BrokerConfig.from_properties, extra)]


def _own_controller(node: BrokerConfig, bound_port: int) -> dict[str, str]:
    """Where the extra brokers of a sole voter find it.

    The voter never connects to itself, so its configured address may be wrong and yet have worked.
    With TLS the configured host stays, because the certificate names it.
    """
    listener = next(e for e in node.listeners if e.name == node.controller_listener_names[0])
    name = f"controller.quorum.{'voters' if node.quorum_voters else 'bootstrap.servers'}"
    voter, at, address = node.get_list(name)[0].rpartition("@")
    host = address.rpartition(":")[0].rpartition("://")[2].strip("[]")
    if not listener.protocol.endswith("SSL") or host == ANY_ADDRESS:
        anywhere = listener.everywhere or listener.host == ANY_ADDRESS
        host = "localhost" if anywhere else str(listener.host)
    return {name: voter + at + format_address(host, listener.port or bound_port)}


def with_ports(properties: Mapping[str, str], ports: Mapping[str, int]) -> dict[str, str]:
    """Replace each port of 0 by the bound one, so that a restarted broker keeps its addresses."""
    listeners = BrokerConfig.from_properties(properties).listeners
    bound = (each._replace(port=each.port or ports.get(each.name, 0)) for each in listeners)
    return {**properties, "listeners": ",".join(map(str, bound))}
