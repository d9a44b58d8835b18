"""`BrokerConfig`: the parsed and validated configuration of one node, with typed getters."""

from collections.abc import Mapping
from typing import cast

from barnabas.server.config import definitions, dynamic, own
from barnabas.server.config.checks import problems, start_problems
from barnabas.server.config.endpoints import Endpoint, parse_endpoints, protocol_map
from barnabas.server.config.keys import ConfigKey
from barnabas.server.config.values import ConfigError, Value, default, listen_address, read, voter
from barnabas.server.config.zookeeper import (
    ZooKeeperSettings,
    uses_zookeeper,
    with_broker_defaults,
    zookeeper_settings,
)
from barnabas.wire.addresses import host_port

_REQUIRED = tuple(key.name for key in definitions.BROKER.values() if key.required)
_MINUTE_MS = 60_000
_HOUR_MS = 60 * _MINUTE_MS


class BrokerConfig:
    """An immutable snapshot of all configs of a node. `with_dynamic` returns an updated copy.

    Configs are set at four levels, which are kept separately for DescribeConfigs:

    - `static`: the properties file.
    - `cluster`: dynamic configs for all brokers.
    - `node`: for an extra broker, the dynamic configs that it takes from its node's id.
    - `broker`: dynamic configs for this broker.

    `originals` has the merged text of these levels. The `get_*` methods return the effective,
    typed value.
    """

    __slots__ = (
        "_values",
        "advertised_listeners",
        "broker",
        "cluster",
        "controller_listener_names",
        "listeners",
        "node",
        "node_id",
        "originals",
        "process_roles",
        "protocols",
        "static",
        "zookeeper",
    )

    def __init__(
        self,
        static: Mapping[str, str],
        cluster: Mapping[str, str],
        broker: Mapping[str, str],
        node: Mapping[str, str] | None = None,
    ) -> None:
        """Merge and validate the levels. Callers should use `from_properties` or `with_dynamic`.

        Raises:
            ConfigError: with one message for each problem.
        """
        self.static = static
        self.cluster = cluster
        self.node = node or {}
        self.broker = broker
        originals = dict(static)
        #: The ZooKeeper settings, or None if the metadata is kept by Raft.
        self.zookeeper: ZooKeeperSettings | None = None
        if uses_zookeeper(static):
            originals = with_broker_defaults(static)
            self.zookeeper = zookeeper_settings(static)
        dynamic.override(originals, cluster)
        dynamic.override(originals, self.node)
        dynamic.override(originals, broker)
        if cluster or node or broker:
            dynamic.clamp(originals)
        self.originals: Mapping[str, str] = originals
        self._values: dict[str, Value] = _read_all(originals, () if self.zookeeper else _REQUIRED)
        self.node_id: int = self.get_int("node.id")
        self.process_roles: frozenset[str] = frozenset(self.get_list("process.roles"))
        self.controller_listener_names: tuple[str, ...] = tuple(
            name.upper() for name in self.get_list("controller.listener.names")
        )
        self._resolve_listeners()
        wrong = problems(self)
        if wrong:
            raise ConfigError(*wrong)

    @classmethod
    def from_properties(
        cls, properties: Mapping[str, str], *, known_only: bool = False
    ) -> BrokerConfig:
        """Build the configuration from the properties of a `server.properties` file.

        Unknown names are kept, as in Kafka. With `known_only` they are errors.

        Raises:
            ConfigError: with one message for each problem.
        """
        if known_only:
            unknown = sorted(name for name in properties if dynamic.key_of(name) is None)
            if unknown:
                raise ConfigError(*(f"{name} is not a known config." for name in unknown))
        static = dict(properties)
        # `node.id` and `broker.id` are synonyms. Validate them before one is copied to the other,
        # so that an error names the config that is really in the file.
        _read_all({name: static[name] for name in ("node.id", "broker.id") if name in static}, ())
        if "node.id" in static:
            static.setdefault("broker.id", static["node.id"])
        elif "broker.id" in static:
            static["node.id"] = static["broker.id"]
        config = cls(static, {}, {})
        wrong = start_problems(config)
        if wrong:
            raise ConfigError(*wrong)
        return config

    def with_dynamic(
        self,
        cluster: Mapping[str, str],
        broker: Mapping[str, str],
        node: Mapping[str, str] | None = None,
    ) -> BrokerConfig:
        """Return a copy with the metadata image's dynamic configs applied over the static ones.

        A config that may not be set at its level is ignored, as in Kafka (see
        `dynamic.applicable`).

        Raises:
            ConfigError: the configs contradict each other. Kafka keeps the previous ones in that
                case.
        """
        return BrokerConfig(
            self.static,
            dynamic.applicable(cluster, per_broker=False),
            dynamic.applicable(broker, per_broker=True),
            dynamic.applicable(node or {}, per_broker=True),
        )

    def _resolve_listeners(self) -> None:
        entries = self.get_list("listeners")
        explicit = self.originals.get("listener.security.protocol.map")
        self.protocols: Mapping[str, str] = protocol_map(
            explicit, entries, self.controller_listener_names
        )
        self.listeners: tuple[Endpoint, ...] = parse_endpoints(
            "listeners", entries, self.protocols, distinct_ports=True
        )
        advertised = self._value("advertised.listeners")
        self.advertised_listeners: tuple[Endpoint, ...] | None = (
            None
            if advertised is None
            else parse_endpoints(
                "advertised.listeners",
                cast("tuple[str, ...]", advertised),
                self.protocols,
                distinct_ports=False,
            )
        )

    def _value(self, name: str) -> Value:
        if name in self._values:
            return self._values[name]
        key = dynamic.key_of(name)
        if key is None:
            raise KeyError(name)
        return default(key)

    def value(self, name: str) -> Value:
        """Return the value of a config, or its default if it is not set. None means it has neither.

        Raises:
            KeyError: no such config.
        """
        return self._value(name)

    def is_set(self, name: str) -> bool:
        """Whether the config is set explicitly at any level."""
        return name in self.originals

    def get_int(self, name: str) -> int:
        """Return the value of an int, short or long config. Raises `TypeError` if it has none."""
        return cast(int, self._typed(name, int))

    def get_int_or_none(self, name: str) -> int | None:
        """Return the value of an int, short or long config, or None if it has none."""
        return None if self._value(name) is None else self.get_int(name)

    def get_float(self, name: str) -> float:
        """Return the value of a double config. Raises `TypeError` if it has none."""
        return cast(float, self._typed(name, float))

    def get_bool(self, name: str) -> bool:
        """Return the value of a boolean config. Raises `TypeError` if it has none."""
        return cast(bool, self._typed(name, bool))

    def get_str(self, name: str) -> str:
        """Return the value of a string or class config. Raises `TypeError` if it has none."""
        return cast(str, self._typed(name, str))

    def get_str_or_none(self, name: str) -> str | None:
        """Return the value of a string or class config, or None if it has none."""
        return None if self._value(name) is None else self.get_str(name)

    def get_list(self, name: str) -> tuple[str, ...]:
        """Return the entries of a list config, or an empty tuple if it has no value."""
        if self._value(name) is None:
            return ()
        return cast("tuple[str, ...]", self._typed(name, tuple))

    def _typed(self, name: str, kind: type) -> Value:
        value = self._value(name)
        if type(value) is not kind:
            raise TypeError(f"{name} is {type(value).__name__}, not {kind.__name__}")
        return value

    # The properties below are derived values. They apply the rules between configs, such as
    # fallbacks.

    @property
    def first_broker_id(self) -> int:
        """The id of this broker's node. It differs from `node_id` only for an extra broker."""
        return self._first(own.FIRST_BROKER_ID, self.node_id)

    @property
    def broker_count(self) -> int:
        """How many brokers this node runs. It is 1 until `barnabas start` has resolved "auto"."""
        text = self.get_str(own.BROKERS)
        return 1 if text == "auto" else int(text)

    def share(self, name: str) -> int:
        """This broker's part of the node's budget `name`. A value set for its id is its own."""
        whole = self.get_int(name)
        if whole <= 0 or whole >= 2**63 - 1 or name in self.broker:
            return whole
        return max(1, whole // self.broker_count)

    @property
    def log_dirs(self) -> tuple[str, ...]:
        """Data directories: `log.dirs`, else `log.dir`."""
        return self.get_list("log.dirs") or self.get_list("log.dir")

    @property
    def cordoned_log_dirs(self) -> frozenset[str]:
        """The data directories that get no new partitions (`cordoned.log.dirs`; `*` means all)."""
        named = self.get_list("cordoned.log.dirs")
        return frozenset(self.log_dirs if "*" in named else named)

    @property
    def metadata_log_dir(self) -> str:
        """The parent of `__cluster_metadata-0`: `metadata.log.dir`, else the first data directory."""
        return self.get_str_or_none("metadata.log.dir") or self.log_dirs[0]

    @property
    def broker_listeners(self) -> tuple[Endpoint, ...]:
        """Listeners for clients and other brokers."""
        names = self.controller_listener_names
        return tuple(endpoint for endpoint in self.listeners if endpoint.name not in names)

    @property
    def controller_listeners(self) -> tuple[Endpoint, ...]:
        """Listeners of the controller."""
        names = self.controller_listener_names
        return tuple(endpoint for endpoint in self.listeners if endpoint.name in names)

    @property
    def advertised_broker_listeners(self) -> tuple[Endpoint, ...]:
        """The endpoints advertised to clients: `advertised.listeners` if set, else the listeners.

        If an endpoint has no host, each client is given the local address of the socket that it
        connected to.
        """
        names = self.controller_listener_names
        advertised = (
            self.listeners if self.advertised_listeners is None else self.advertised_listeners
        )
        return tuple(endpoint for endpoint in advertised if endpoint.name not in names)

    @property
    def inter_broker_listener_name(self) -> str:
        """`inter.broker.listener.name`, else the name of `security.inter.broker.protocol`."""
        name = self.get_str_or_none("inter.broker.listener.name")
        return (name or self.get_str("security.inter.broker.protocol")).upper()

    @property
    def quorum_voters(self) -> dict[int, tuple[str, int]]:
        """The (host, port) of each static voter, by node id. Empty with a dynamic quorum."""
        found = map(voter, self.get_list("controller.quorum.voters"))
        return {number: (host, port) for number, host, port in found}

    @property
    def is_own_bootstrap_server(self) -> bool:
        """Whether the only `controller.quorum.bootstrap.servers` entry is this node's listener."""
        servers = self.get_list("controller.quorum.bootstrap.servers")
        found = host_port(servers[0]) if len(servers) == 1 else None
        if found is None:
            return False
        host, port = found
        own = (*self.listeners, *(self.advertised_listeners or ()))
        hosts = {"localhost", "127.0.0.1", "::1"}
        return any(
            each.name in self.controller_listener_names
            and (port == each.port or 0 in (port, each.port))
            and (
                host in {each.host, *hosts}
                or (each.everywhere and host in {other.host for other in own})
            )
            for each in own
        )

    @property
    def ack_mode(self) -> str:
        """`barnabas.ack.mode`: "synced" or "page-cache"."""
        return self.get_str(own.ACK_MODE)

    @property
    def checks_every_record(self) -> bool:
        """Whether every produced record is validated, as `barnabas.validation` says."""
        return self.get_str(own.VALIDATION) != "header"

    @property
    def metrics_listener(self) -> tuple[str, int] | None:
        """The host and port of `barnabas.metrics.listener`, or None if it is not set.

        An empty host means every address of the machine.
        """
        text = self.get_str(own.METRICS_LISTENER)
        return listen_address(text) if text else None

    @property
    def slow_request_ms(self) -> int:
        """`barnabas.slow.request.ms`. The value -1 turns off the logging of slow requests."""
        return self.get_int(own.SLOW_REQUEST_MS)

    @property
    def log_roll_ms(self) -> int:
        """`log.roll.ms`, else `log.roll.hours`."""
        return self._first("log.roll.ms", self.get_int("log.roll.hours") * _HOUR_MS)

    @property
    def log_roll_jitter_ms(self) -> int:
        """`log.roll.jitter.ms`, else `log.roll.jitter.hours`."""
        return self._first("log.roll.jitter.ms", self.get_int("log.roll.jitter.hours") * _HOUR_MS)

    @property
    def log_retention_ms(self) -> int:
        """`log.retention.ms`, else `.minutes`, else `.hours`. Any negative value becomes -1."""
        minutes = self.get_int_or_none("log.retention.minutes")
        if minutes is None:
            coarse = self.get_int("log.retention.hours") * _HOUR_MS
        else:
            coarse = minutes * _MINUTE_MS
        return max(-1, self._first("log.retention.ms", coarse))

    @property
    def log_flush_interval_ms(self) -> int:
        """`log.flush.interval.ms`, else `log.flush.scheduler.interval.ms`."""
        scheduled = self.get_int("log.flush.scheduler.interval.ms")
        return self._first("log.flush.interval.ms", scheduled)

    def _first(self, name: str, otherwise: int) -> int:
        value = self.get_int_or_none(name)
        return otherwise if value is None else value


def _read_all(originals: Mapping[str, str], required: tuple[str, ...]) -> dict[str, Value]:
    """Parse every known config in `originals`, and return the typed values by name.

    Raises:
        ConfigError: with a message for each invalid value, and for each missing `required` name.
    """
    values: dict[str, Value] = {}
    errors: list[str] = []
    for name, text in originals.items():
        key: ConfigKey | None = dynamic.key_of(name)
        if key is None:
            continue
        try:
            values[name] = read(key, text)
        except ConfigError as error:
            errors.append(f"{error}".replace(key.name, name, 1))
    errors += [f"{name} is missing." for name in required if name not in originals]
    if errors:
        raise ConfigError(*errors)
    return values


def default_properties(
    data_dir: str, *, host: str = "localhost", port: int = 9092, controller_port: int = 9093
) -> dict[str, str]:
    """Return the properties of a node that starts without a file. It is broker and controller.

    `host` is the address or name to listen on, loopback by default. A port of 0 means any free
    port.
    """
    literal = f"[{host}]" if ":" in host else host
    return {
        "process.roles": "broker,controller",
        "node.id": "1",
        "listeners": f"PLAINTEXT://{literal}:{port},CONTROLLER://{literal}:{controller_port}",
        "controller.listener.names": "CONTROLLER",
        "controller.quorum.bootstrap.servers": f"{literal}:{controller_port}",
        "log.dirs": data_dir,
        # On a laptop or in a test most topics are new. Waiting for their creation spares the client
        # a retry and its backoff.
        own.AUTO_CREATE_WAIT_MS: "5000",
    }
