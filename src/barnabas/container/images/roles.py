"""Decides which program a service is meant to be: a node, a companion of one, or another. Pure.

Each program is recognised by variables that only its own image needs. Clients' variables, such as
SCHEMA_REGISTRY_URL, decide nothing. Services that share an `env_file` have the variables of several
programs, so the evidence counts in this order:

1. BARNABAS_ROLE.
2. The host names in the variables, if they name this container as one program only.
3. A node's variables, data or config file. A service that has run as a node therefore stays one.
   Variables alone are refused if they advertise another container.
4. The variables of exactly one other program.
"""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from barnabas.container.images.image import Container, config_name, refusal
from barnabas.server.config.definitions import BROKER

ROLE: Final = "BARNABAS_ROLE"
NODE: Final = "node"
REGISTRY: Final = "registry"
CONNECT: Final = "connect"
GATEWAY: Final = "gateway"
_CHOICES: Final = f"{NODE}, {REGISTRY}, {CONNECT} or {GATEWAY}"


class _Program(NamedTuple):
    name: str
    marks: str
    """A pattern of the variables by which the program is recognised."""
    host: str = ""
    """The variable that has the program's own host name."""
    advice: str = "Keep its own image."


_CONSOLE: Final = "Keep its own image, or use `barnabas console`."
_PROGRAMS: Final = (
    _Program(
        REGISTRY,
        "SCHEMA_REGISTRY_KAFKASTORE_(BOOTSTRAP_SERVERS|CONNECTION_URL)",
        "SCHEMA_REGISTRY_HOST_NAME",
    ),
    _Program(CONNECT, "CONNECT_BOOTSTRAP_SERVERS", "CONNECT_REST_ADVERTISED_HOST_NAME"),
    _Program(
        GATEWAY,
        "KAFKA_REST_(BOOTSTRAP_SERVERS|ZOOKEEPER_CONNECT|LISTENERS|HOST_NAME)",
        "KAFKA_REST_HOST_NAME",
    ),
    _Program("ksqlDB", "KSQL_(BOOTSTRAP_SERVERS|LISTENERS|CONFIG_DIR|KSQL_.*)", "KSQL_HOST_NAME"),
    _Program("Control Center", "CONTROL_CENTER_(?!URL|PORT|HOST|VERSION).*", advice=_CONSOLE),
    _Program("ZooKeeper", "ZOOKEEPER_(CLIENT_PORT|SERVER_ID|TICK_TIME)|ZOO_(MY_ID|SERVER.*)"),
    _Program("Kafka UI", r"KAFKA_CLUSTERS_\d.*|DYNAMIC_CONFIG_ENABLED", advice=_CONSOLE),
    _Program("Kafdrop", "KAFKA_BROKER_?CONNECT", advice=_CONSOLE),
    _Program("AKHQ", "AKHQ_CONFIGURATION", advice=_CONSOLE),
    _Program("Conduktor", "CDK_(CLUSTERS_.*|DATABASE_URL)", advice=_CONSOLE),
    _Program("Karapace", "KARAPACE_BOOTSTRAP_URI"),
    _Program("Apicurio", r"(APICURIO|REGISTRY)_KAFKASQL_.*|APICURIO_STORAGE_KIND"),
    _Program("Bitnami's schema registry", "SCHEMA_REGISTRY_KAFKA_BROKERS"),
    _Program(
        "Debezium's image",
        "(CONFIG|OFFSET)_STORAGE_TOPIC|DEBEZIUM_SINK_TYPE",
        advice="Keep its own image. For a Connect worker, put CONNECT_ before each setting's name.",
    ),
)
#: Weaker signs, which count only if there is none of the above, and no broker config.
_HINTS: Final = (
    _Program(REGISTRY, "SCHEMA_REGISTRY_(KAFKASTORE_.*|LISTENERS|HOST_NAME)"),
    _Program(CONNECT, r"CONNECT_(GROUP_ID|\w+_STORAGE_TOPIC|\w+_CONVERTER|PLUGIN_PATH)"),
    _Program("ZooKeeper", "ALLOW_ANONYMOUS_LOGIN"),
    _Program("CMAK", "ZK_HOSTS", advice=_CONSOLE),
    _Program("Redpanda Console", "KAFKA_BROKERS|CONSOLE_CONFIG_FILE", advice=_CONSOLE),
    _Program("a web UI", "SCHEMAREGISTRY_URL|KAFKA_CONNECT_URIS", advice=_CONSOLE),
)
#: Clients have these variables too. With a loopback address, they are for a program on the host.
_LOCAL_CLIENT: Final = re.compile(
    r"(KAFKA_BROKERS|KAFKA_CONNECT_URIS|SCHEMAREGISTRY_URL|ZK_HOSTS)=(\w+://)?(localhost\b|127\.)"
)
_NODE_MARKS: Final = (
    r"KAFKA_(CFG_.*|PROCESS_ROLES|(NODE|BROKER)_ID|LISTENERS|ADVERTISED_.*|LOG_DIRS?|CREATE_TOPICS)"
    r"|HOSTNAME_COMMAND|ALLOW_PLAINTEXT_LISTENER|BARNABAS_APPLY|KAFKA_BARNABAS_BROKERS"
)
_ADVERTISED: Final = r"KAFKA_(CFG_)?ADVERTISED_\w+"
_NODE_ADDRESSES: Final = rf"{_ADVERTISED}|\w*BOOTSTRAP_SERVERS|KAFKA_BROKERS"


class Role(NamedTuple):
    """The program to run, and a warning if the service may be meant for another."""

    name: str
    warning: str | None = None


def role_of(variables: Mapping[str, str], container: Container, *, has_node_files: bool) -> Role:
    """Choose the service's role. Raises `Failure` if it is unclear, or not one of Barnabas's."""
    if chosen := variables.get(ROLE):
        if chosen not in (NODE, REGISTRY, CONNECT, GATEWAY):
            raise refusal(f"{ROLE} must be {_CHOICES}.")
        return Role(chosen)

    def given(pattern: str) -> list[str]:
        pattern = rf"(?=\w+$)({pattern})"
        return sorted(name for name, to in variables.items() if to and re.fullmatch(pattern, name))

    def hosts(pattern: str) -> set[str]:
        # Only the names of services count. On the host's network, all containers have one address.
        addresses = ",".join(variables[name] for name in given(pattern))
        return set(re.findall(r"(?:^|[,/\s])([a-zA-Z][\w-]*)(?=:\d|,|$)", addresses))

    clear = [each for each in _PROGRAMS if given(each.marks)]
    if not (found := clear or [each for each in _HINTS if given(each.marks)]):
        return Role(NODE)
    at_node = any(map(container.is_called, hosts(_NODE_ADDRESSES)))
    has_configs = any(config_name(name) in BROKER for name in given("KAFKA_(?!SSL|SASL).*"))
    like_node = has_node_files or bool(given(_NODE_MARKS)) or (has_configs and not clear)
    named = [each for each in found if container.is_called(variables.get(each.host, ""))]
    signs = ", ".join(given(each.marks)[0] for each in found)
    warning = f"This service runs as a node, although it has {signs}. Set {ROLE} to choose."
    if len(named) == 1 and not (at_node and like_node):
        found = named
    elif at_node or like_node:
        is_doubtful = clear and not (at_node or has_node_files)
        if is_doubtful and any(map(container.is_elsewhere, hosts(_ADVERTISED))):
            raise refusal(
                f"This service has {signs}, and the variables of a broker on another host.",
                f"Set {ROLE} to {_CHOICES}.",
            )
        return Role(NODE, warning if clear and not at_node else None)
    elif all(_LOCAL_CLIENT.match(f"{n}={variables[n]}") for p in found for n in given(p.marks)):
        return Role(NODE, warning)
    if len(found) > 1:
        raise refusal(
            f"This service has the variables of {' and '.join(p.name for p in found)}: {signs}.",
            f"Set {ROLE} to {_CHOICES}. Other programs need their own images.",
        )
    (program,) = found
    if program.name not in (REGISTRY, CONNECT, GATEWAY):
        raise refusal(
            f"This service has {given(program.marks)[0]}, so it is meant for {program.name}, which "
            "this image does not replace.",
            f"{program.advice} If the service is a broker, set {ROLE}={NODE}.",
        )
    return Role(program.name)
