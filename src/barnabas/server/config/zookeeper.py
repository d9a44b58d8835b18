"""Parses the configs of a broker that keeps its metadata in ZooKeeper.

The names are those of Kafka 3.9. The login to ZooKeeper is set with `barnabas.zookeeper.*` configs,
because the node reads no JAAS file.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, cast

from barnabas.security.errors import SecurityConfigError
from barnabas.security.settings import TlsSettings, tls_settings
from barnabas.server.config.keys import ConfigKey
from barnabas.server.config.values import ConfigError, Value, default, read

CONNECT: Final = "zookeeper.connect"
SESSION_TIMEOUT_MS: Final = "zookeeper.session.timeout.ms"
CONNECTION_TIMEOUT_MS: Final = "zookeeper.connection.timeout.ms"
SET_ACL: Final = "zookeeper.set.acl"
TLS: Final = "zookeeper.ssl.client.enable"
LOGIN: Final = "barnabas.zookeeper.login"
USERNAME: Final = "barnabas.zookeeper.username"
PASSWORD: Final = "barnabas.zookeeper.password"
DEFAULT_PORT: Final = 2181

_KEYS: Final = {
    key.name: key
    for key in (
        ConfigKey(SESSION_TIMEOUT_MS, "int", "18000", ("range", 100, None)),
        ConfigKey(CONNECTION_TIMEOUT_MS, "int", None, ("range", 1, None)),
        ConfigKey(SET_ACL, "boolean", "false", None),
        ConfigKey(TLS, "boolean", "false", None),
        ConfigKey(LOGIN, "string", "sasl", ("in", ("sasl", "digest"))),
    )
}
#: The TLS settings for ZooKeeper. Each is read as `zookeeper.<name>`, or else as plain `<name>`.
_TLS_NAMES: Final = (
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.enabled.protocols",
    "ssl.cipher.suites",
    "ssl.endpoint.identification.algorithm",
)
_NO_EFFECT: Final = (
    "clientCnxnSocket",
    "max.in.flight.requests",
    "ssl.keystore.type",
    "ssl.truststore.type",
    "ssl.protocol",
)
_REVOCATION: Final = ("zookeeper.ssl.crl.enable", "zookeeper.ssl.ocsp.enable")
NAMES: Final = frozenset(
    {CONNECT, USERNAME, PASSWORD, *_KEYS, *_REVOCATION}
    | {f"zookeeper.{name}" for name in (*_TLS_NAMES, *_NO_EFFECT)}
)
"""All names that `zookeeper_settings` knows."""

_SERVER: Final = re.compile(r"(\[[0-9a-fA-F:.]+\]|[A-Za-z0-9._-]+)(?::([0-9]{1,5}))?")
_CHROOT: Final = re.compile(r"(/(?!\.\.?(/|$))[^/\x00-\x20\x7f-\x9f]+)*")


@dataclass(frozen=True, slots=True)
class ZooKeeperSettings:
    """The settings for connecting to a ZooKeeper ensemble. `chroot` is empty or starts with `/`."""

    servers: str
    chroot: str
    session_timeout_ms: int = 18_000
    connection_timeout_ms: int = 18_000
    set_acl: bool = False
    tls: TlsSettings | None = None
    login: str = "sasl"
    username: str | None = None
    password: str = field(default="", repr=False)

    @property
    def address(self) -> str:
        """The servers and the chroot, in the format of `zookeeper.connect`."""
        return self.servers + self.chroot

    @property
    def identified(self) -> bool:
        """Whether brokers authenticate to ZooKeeper, so that its ACLs can name them."""
        return self.username is not None or self.set_acl


def uses_zookeeper(properties: Mapping[str, str]) -> bool:
    """Whether the properties select ZooKeeper. If `process.roles` is set, the node uses Raft."""
    return CONNECT in properties and not properties.get("process.roles", "").strip()


def zookeeper_settings(properties: Mapping[str, str]) -> ZooKeeperSettings:
    """Parse the ZooKeeper settings. Raises ConfigError."""

    def value(name: str) -> Value:
        key = _KEYS[name]
        return read(key, properties[name]) if name in properties else default(key)

    for name in _REVOCATION:
        if properties.get(name, "").strip().lower() == "true":
            raise ConfigError(f"{name}=true: revocation is not checked for ZooKeeper's servers.")
    session_ms = cast(int, value(SESSION_TIMEOUT_MS))
    settings = ZooKeeperSettings(
        *_parse_connect(properties[CONNECT]),
        session_timeout_ms=session_ms,
        connection_timeout_ms=cast(int, value(CONNECTION_TIMEOUT_MS) or session_ms),
        set_acl=bool(value(SET_ACL)),
        tls=_tls(properties) if value(TLS) else None,
        login=str(value(LOGIN)),
        username=properties.get(USERNAME, "").strip() or None,
        password=properties.get(PASSWORD, ""),
    )
    if bool(settings.username) != bool(settings.password):
        raise ConfigError(f"Set both {USERNAME} and {PASSWORD}, or neither.")
    certificate = settings.tls is not None and settings.tls.keystore_location
    if settings.set_acl and not (settings.username or certificate):
        raise ConfigError(
            f"{SET_ACL}=true needs a login: set {USERNAME} and {PASSWORD} (a JAAS file is not "
            "read), or a client certificate in zookeeper.ssl.keystore.location."
        )
    return settings


def with_broker_defaults(properties: Mapping[str, str]) -> dict[str, str]:
    """Return `properties` with the role and the default timeouts of ZooKeeper mode added.

    Raises ConfigError if the broker has no id, or if it also has configs for Raft.
    """
    if properties.get("node.id", "-1").strip() == "-1":
        raise ConfigError(
            "Set broker.id: ids are not generated. A broker that has run before finds its id in "
            "meta.properties."
        )
    for name in properties:
        if name.startswith(("controller.quorum.voters", "controller.listener.names")):
            raise ConfigError(
                f"{name} is for Raft and {CONNECT} for ZooKeeper: remove one of them. Raft also "
                "needs process.roles."
            )
    session_ms = zookeeper_settings(properties).session_timeout_ms
    return {
        "broker.session.timeout.ms": str(session_ms),
        "broker.heartbeat.interval.ms": str(min(2_000, session_ms // 4)),
        **properties,
        "process.roles": "broker",
    }


def _parse_connect(text: str) -> tuple[str, str]:
    listed, slash, path = text.strip().partition("/")
    servers = []
    for entry in listed.split(","):
        found = _SERVER.fullmatch(entry.strip())
        if found is None or not 0 < int(found[2] or DEFAULT_PORT) < 1 << 16:
            raise ConfigError(f"{CONNECT}: {entry.strip()!r} is not HOST:PORT.")
        servers.append(f"{found[1]}:{found[2] or DEFAULT_PORT}")
    chroot = (slash + path).rstrip("/")
    if "," in chroot or not _CHROOT.fullmatch(chroot):
        raise ConfigError(
            f"{CONNECT}: {chroot!r} is not a chroot. Write it once, after the last server: "
            "zk1:2181,zk2:2181/kafka."
        )
    return ",".join(servers), chroot


def _tls(properties: Mapping[str, str]) -> TlsSettings:
    given = {name: properties[name] for name in _TLS_NAMES if name in properties}
    for name in _TLS_NAMES:
        if f"zookeeper.{name}" in properties:
            given[name] = properties[f"zookeeper.{name}"]
    try:
        return tls_settings(given)
    except SecurityConfigError as error:
        raise ConfigError(f"TLS to ZooKeeper: {error}.") from error
