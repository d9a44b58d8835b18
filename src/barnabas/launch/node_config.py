"""Builds a node's properties from its file and the options of `barnabas start`."""

from collections.abc import Mapping
from typing import NamedTuple

from barnabas.operations.addresses import DEFAULT_PORT, parse_address
from barnabas.operations.data_folder import as_log_dirs
from barnabas.server.config.broker import default_properties
from barnabas.server.config.own import METRICS_LISTENER
from barnabas.wire.addresses import format_address

DEFAULT_HOST = "localhost"
DEFAULT_DATA = "./data"
BOOTSTRAP = "controller.quorum.bootstrap.servers"
_EVERYWHERE = frozenset({"0.0.0.0", "::", "*"})


class StartOptions(NamedTuple):
    """The options of `barnabas start`. An option that was not given is None. `data` is absolute."""

    data: str | None
    host: str | None
    port: int | None
    advertise: str | None
    metrics_port: int | None
    overrides: Mapping[str, str]


def node_properties(
    file: Mapping[str, str] | None, options: StartOptions, default_data: str
) -> dict[str, str]:
    """Combine the file, the options and `--override` into the node's properties, in that order.

    A file that does not configure a cluster (`is_partial`) is completed with the defaults for a
    single node.
    """
    properties = dict(file or {})
    if is_partial(properties):
        is_named = options.data is not None or {"log.dir", "log.dirs"} & properties.keys()
        data = default_data if is_named else as_log_dirs(default_data)
        properties = _with_defaults(properties, options, data)
    if options.data is not None:
        properties.pop("log.dir", None)
        properties["log.dirs"] = as_log_dirs(options.data)
    if options.host is not None or options.port is not None:
        if "advertised.listeners" in properties:
            properties["advertised.listeners"] = _advertised(properties, options)
        properties["listeners"] = _moved(properties, options)
    if options.advertise is not None:
        name = _client_listener(properties)
        host, port = parse_address(options.advertise)
        properties["advertised.listeners"] = f"{name}://{format_address(host, port)}"
    if options.metrics_port is not None:
        host = DEFAULT_HOST if options.host is None else options.host
        properties[METRICS_LISTENER] = f"{_literal(host)}:{options.metrics_port}"
    properties.update(options.overrides)
    if is_partial(file or {}) and BOOTSTRAP not in options.overrides:
        _point_at_own_controller(properties)
    return properties


def _point_at_own_controller(properties: dict[str, str]) -> None:
    """Set the quorum's bootstrap server to the node's own controller listener.

    This makes a node without a configured quorum its only voter.
    """
    name = properties["controller.listener.names"].partition(",")[0].strip().upper()
    for entry in _entries(properties):
        listener, _, address = entry.partition("://")
        if listener.upper() == name:
            host = DEFAULT_HOST if address.startswith(":") else ""
            properties[BOOTSTRAP] = host + address


def is_partial(file: Mapping[str, str]) -> bool:
    """Whether the file sets no roles, quorum or ZooKeeper, so that the single-node defaults apply."""
    placing = ("process.roles", "controller.quorum.", "controller.listener.", "zookeeper.connect")
    return not any(name.startswith(placing) for name in file)


def _with_defaults(file: dict[str, str], options: StartOptions, data: str) -> dict[str, str]:
    """The default properties of a single node, overridden by those in `file`."""
    port = options.port
    if port is None:
        listed = "".join(_entries(file)[:1]).rpartition(":")[2]
        port = int(listed) if listed.isdecimal() else DEFAULT_PORT
    beside = port - 1 if port == 65_535 else port + 1
    while port and f":{beside}" in file.get("listeners", ""):
        beside += 1
    # The controller listens only on loopback, whichever host the client listener uses.
    defaults = default_properties(
        data, host=DEFAULT_HOST, port=port, controller_port=beside if port else 0
    )
    for synonym, name in (("log.dir", "log.dirs"), ("broker.id", "node.id")):
        if synonym in file:
            defaults[name] = file[synonym]
    properties = defaults | file
    for name, entry in (
        ("listeners", _entries(defaults)[-1]),
        ("listener.security.protocol.map", "CONTROLLER:PLAINTEXT"),
    ):
        if name in file and "CONTROLLER:" not in file[name].upper():
            properties[name] = f"{file[name].strip()},{entry}"
    return properties


def _advertised(properties: Mapping[str, str], options: StartOptions) -> str:
    """The file's `advertised.listeners`, adjusted for `--host` and `--port`.

    An advertised host or port that differed from the listener's belongs to a proxy or a port
    mapping, so it is kept.
    """
    prefix = f"{_client_listener(properties)}://"
    old = next((entry for entry in _entries(properties) if entry.upper().startswith(prefix)), "")
    old_host, _, old_port = old[len(prefix) :].rpartition(":")
    entries = [entry.strip() for entry in properties["advertised.listeners"].split(",")]
    for at, entry in enumerate(entries):
        if entry.upper().startswith(prefix):
            host, _, port = entry[len(prefix) :].rpartition(":")
            if options.port is not None and port == old_port:
                port = str(options.port)
            if options.host is not None and host in (old_host, DEFAULT_HOST, "127.0.0.1"):
                host = _literal(options.host) or host
            entries[at] = f"{prefix}{host}:{port}"
    return ",".join(entries)


def for_container(properties: Mapping[str, str], options: StartOptions) -> StartOptions:
    """Return the options for a node in a container, whose environment has set `properties`.

    If those properties configure neither a cluster nor listeners, the options are adjusted so that
    the node listens on every address (the function `everywhere`).
    """
    return (
        everywhere(options) if is_partial(properties) and "listeners" not in properties else options
    )


def everywhere(options: StartOptions) -> StartOptions:
    """Adjust the options for a container without configuration.

    As in Kafka's image, the node listens on every address, and advertises its port on localhost.
    """
    port = DEFAULT_PORT if options.port is None else options.port
    return options._replace(
        host=options.host or "0.0.0.0",
        advertise=options.advertise or (f"localhost:{port}" if port else None),
    )


def _entries(properties: Mapping[str, str]) -> list[str]:
    listeners = properties.get("listeners", f"PLAINTEXT://:{DEFAULT_PORT}")
    return [entry.strip() for entry in listeners.split(",") if entry.strip()]


def _client_listener(properties: Mapping[str, str]) -> str:
    """The name of the first listener that is for clients."""
    controllers = properties.get("controller.listener.names", "").upper().split(",")
    names = [entry.partition("://")[0].upper() for entry in _entries(properties)]
    ours = [name for name in names if name not in {c.strip() for c in controllers}]
    return ours[0] if ours else "PLAINTEXT"


def _literal(host: str) -> str:
    """Format a host for `listeners`. A wildcard address such as 0.0.0.0 becomes the empty host.

    Kafka would advertise 0.0.0.0 literally. With an empty host, the node advertises the address
    that the client connected to.
    """
    if host in _EVERYWHERE:
        return ""
    return f"[{host}]" if ":" in host else host


def _moved(properties: Mapping[str, str], options: StartOptions) -> str:
    """The file's `listeners`, with `--host` and `--port` applied to the first client listener."""
    name = _client_listener(properties)
    moved: list[str] = []
    for entry in _entries(properties):
        label, _, address = entry.partition("://")
        if label.upper() == name:
            host, _, port = address.rpartition(":")
            if options.host is not None:
                host = _literal(options.host)
            entry = f"{label}://{host}:{port if options.port is None else options.port}"
        moved.append(entry)
    return ",".join(moved)
