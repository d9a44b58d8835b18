"""The image bitnami/kafka. Pure.

Its KAFKA_CFG_* variables are configs. Other variables set up logins and TLS.
"""

import re
from collections.abc import Mapping
from shlex import quote as shell_word
from typing import Final

from barnabas.container.images.image import (
    PREFIX,
    SERVE,
    STOCK_FILE,
    Container,
    Hooks,
    Image,
    ScramUser,
    Service,
    config_name,
    prefixed,
    read_secret,
    refusal,
)
from barnabas.container.images.variables import NAME
from barnabas.security.jaas import quote
from barnabas.server.config.dynamic import key_of
from barnabas.server.config.support_table import belongs_to_plugin

CFG: Final = "KAFKA_CFG_"
#: If a file is mounted at this path, it is used instead of the variables.
MOUNTED: Final = "/bitnami/kafka/config/server.properties"
_CONFIG: Final = "/opt/bitnami/kafka/config"
_CONFIG_FOLDERS: Final = ("/bitnami/kafka/config", _CONFIG)
_SCRIPTS: Final = "/opt/bitnami/scripts/kafka"
_INIT: Final = "/docker-entrypoint-initdb.d"
_DEFAULT_PASSWORD: Final = "bitnami"
_MECHANISMS: Final = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"
_MODULES: Final = "org.apache.kafka.common.security"

#: Variables that the image reads both as KAFKA_NAME and as KAFKA_CFG_NAME. If both are set,
#: KAFKA_NAME wins.
_ALIASES: Final = prefixed(
    """ADVERTISED_LISTENERS AUTO_CREATE_TOPICS_ENABLE BROKER_ID CONTROLLER_QUORUM_VOTERS
    DEFAULT_REPLICATION_FACTOR DELETE_TOPIC_ENABLE INTER_BROKER_LISTENER_NAME LISTENERS
    LISTENER_SECURITY_PROTOCOL_MAP LOG_DIRS LOG_FLUSH_INTERVAL_MESSAGES LOG_FLUSH_INTERVAL_MS
    LOG_MESSAGE_FORMAT_VERSION LOG_RETENTION_BYTES LOG_RETENTION_CHECK_INTERVALS_MS
    LOG_RETENTION_HOURS LOG_SEGMENT_BYTES MESSAGE_MAX_BYTES NODE_ID NUM_IO_THREADS
    NUM_NETWORK_THREADS NUM_PARTITIONS NUM_RECOVERY_THREADS_PER_DATA_DIR
    OFFSETS_TOPIC_REPLICATION_FACTOR PROCESS_ROLES SOCKET_RECEIVE_BUFFER_BYTES
    SOCKET_REQUEST_MAX_BYTES SOCKET_SEND_BUFFER_BYTES SSL_ENDPOINT_IDENTIFICATION_ALGORITHM
    TRANSACTION_STATE_LOG_MIN_ISR TRANSACTION_STATE_LOG_REPLICATION_FACTOR ZOOKEEPER_CONNECT
    ZOOKEEPER_CONNECTION_TIMEOUT_MS"""
)
#: Variable names of the image's older releases and their current names, both without KAFKA_.
_RENAMED: Final = {
    "LOGS_DIRS": "CFG_LOG_DIRS",
    "SEGMENT_BYTES": "CFG_LOG_SEGMENT_BYTES",
    "MAX_MESSAGE_BYTES": "CFG_MESSAGE_MAX_BYTES",
    "ZOOKEEPER_CONNECT_TIMEOUT_MS": "CFG_ZOOKEEPER_CONNECTION_TIMEOUT_MS",
    "BROKER_USER": "CLIENT_USERS",
    "BROKER_PASSWORD": "CLIENT_PASSWORDS",
    "CLIENT_LISTENER": "CLIENT_LISTENER_NAME",
    "CFG_TLS_TYPE": "TLS_TYPE",
    "CFG_TLS_CLIENT_AUTH": "TLS_CLIENT_AUTH",
}
_COMMANDS: Final = ("NODE_ID", "BROKER_ID", "CONTROLLER_QUORUM_VOTERS")
#: Matches variables about security or retention. If Bitnami's image ignores such a variable, it is
#: dangerous both to apply it and to ignore it, so the start fails.
_SENSITIVE: Final = re.compile(r"SASL|SSL|SECURITY|AUTHORIZER|SUPER_USERS|ACL|RETENTION|CLEANUP")

IMAGE: Final = Image(
    variables=prefixed(
        """CERTIFICATE_PASSWORD CFG_MAX_PARTITION_FETCH_BYTES CFG_MAX_REQUEST_SIZE
        CLIENT_LISTENER_NAME CLIENT_PASSWORDS CLIENT_SASL_MECHANISM CLIENT_USERS CONTROLLER_PASSWORD
        CONTROLLER_USER ENABLE_KRAFT EXTRA_FLAGS INITIAL_CONTROLLERS INTER_BROKER_PASSWORD
        INTER_BROKER_USER KRAFT_CLUSTER_ID TLS_CLIENT_AUTH TLS_TRUSTSTORE_FILE TLS_TYPE
        ZOOKEEPER_PASSWORD ZOOKEEPER_PROTOCOL ZOOKEEPER_TLS_KEYSTORE_PASSWORD
        ZOOKEEPER_TLS_TRUSTSTORE_FILE ZOOKEEPER_TLS_TRUSTSTORE_PASSWORD ZOOKEEPER_TLS_TYPE
        ZOOKEEPER_TLS_VERIFY_HOSTNAME ZOOKEEPER_USER"""
    ),
    unused=prefixed("SKIP_KRAFT_STORAGE_INIT") | {"BITNAMI_DEBUG"},
    data={"/bitnami/kafka/data": ("/bitnami/kafka/data", "/bitnami/kafka", "/bitnami")},
    config_files=(MOUNTED, f"{_CONFIG}/server.properties"),
    folders=(*_CONFIG_FOLDERS, f"{_CONFIG}/certs", "/opt/bitnami/kafka/logs", _INIT),
    scripts={
        **{
            f"{folder}/{name}": body
            for folder in (_SCRIPTS, "")
            for name, body in {
                "entrypoint.sh": 'exec "$@"',
                "setup.sh": f"exec barnabas container configure {_CONFIG}/server.properties",
                "run.sh": f"[ ! -e {_CONFIG}/server.properties ] || "
                f'! grep -q "^#Written by barnabas" {_CONFIG}/server.properties || '
                f'exec barnabas container serve {_CONFIG}/server.properties "$@"\n'
                'exec barnabas container run -- "$@"',
            }.items()
        },
        "/opt/bitnami/scripts/kafka-env.sh": "",
        "/opt/bitnami/kafka/bin/kafka-server-start": SERVE,
        "/opt/bitnami/kafka/bin/kafka-server-start.sh": SERVE,
    },
)


def is_certain(service: Service, container: Container) -> bool:
    """Whether the service was certainly written for Bitnami's image, and not for another."""
    return bool(
        service.get(f"{CFG}PROCESS_ROLES")
        or service.get(f"{CFG}ZOOKEEPER_CONNECT")
        or container.mount_of("/bitnami/kafka/data").startswith("/bitnami")
    )


def doubtful(variables: Mapping[str, str], container: Container) -> dict[str, str]:
    """Find the variables that the service's former image may have ignored.

    Each is mapped to its other spelling. If that has the same value, there is no doubt.
    """

    def has(pattern: str) -> bool:
        return any(value and re.fullmatch(pattern, name) for name, value in variables.items())

    suits_others = has("KAFKA_(PROCESS_ROLES|ZOOKEEPER_CONNECT)") and has(
        "KAFKA_(LISTENERS|ADVERTISED_.*)|HOSTNAME_COMMAND"
    )
    marks = f"{CFG}(PROCESS_ROLES|ZOOKEEPER_CONNECT|.*LISTENERS)|ALLOW_PLAINTEXT_LISTENER"
    on_volume = container.mount_of("/bitnami/kafka/data").startswith("/bitnami")
    own = {name: PREFIX + name.removeprefix(CFG) for name in variables if name.startswith(CFG)}
    own |= {"KAFKA_LOGS_DIRS": "KAFKA_LOG_DIRS", "KAFKA_EXTRA_FLAGS": "a KAFKA_* variable"}
    unread = variables.keys() - own.keys() - _ALIASES
    plain = {n: CFG + n.removeprefix(PREFIX) for n in unread if n.startswith(PREFIX)}
    twins = own
    if on_volume or (has(marks) and not suits_others):
        twins = plain
    elif has("ALLOW_PLAINTEXT_LISTENER|KAFKA_(ENABLE_KRAFT|KRAFT_CLUSTER_ID)") and not (
        has("CLUSTER_ID|KAFKA_(CREATE_TOPICS|CONTROLLER_LISTENER_NAMES)|HOSTNAME_COMMAND")
    ):
        # Such a service starts in Bitnami's image and in the others, so either may have run it.
        twins = own | {n: to for n, to in plain.items() if re.search("RETENTION|CLEANUP", n)}
    return {n: to for n, to in twins.items() if variables.get(n, "") not in ("", variables.get(to))}


def rename(service: Service, container: Container) -> None:
    """Resolve the `_FILE` and `_COMMAND` variables, and give older variables their current names."""
    variables = service.variables
    for name in (*IMAGE.variables, "KAFKA_OPTS", f"{CFG}SASL_ENABLED_MECHANISMS"):
        if path := variables.pop(f"{name}_FILE", ""):
            variables[name] = read_secret(container, path, f"{name}_FILE")
    for name in _COMMANDS:
        if command := variables.pop(f"{PREFIX}{name}_COMMAND", ""):
            variables[CFG + name] = container.output(f"{PREFIX}{name}_COMMAND", command)
    for old, new in _RENAMED.items():
        if PREFIX + old in variables:
            variables[PREFIX + new] = variables.pop(PREFIX + old)


def configs(service: Service, plain: list[str], container: Container) -> dict[str, str]:
    """Turn KAFKA_CFG_* and the `plain` variables (KAFKA_* without CFG) into configs.

    If the service is certainly Bitnami's, a plain variable that the image would ignore is ignored
    with a warning, or refused if it matches `_SENSITIVE`.
    """
    variables, found = service.variables, {}
    for name in sorted(variables.keys() - IMAGE.variables):
        if name.startswith(CFG) and NAME.fullmatch(name):
            key = config_name(name.removeprefix(CFG))
            key = re.sub(r"^(listener\.name\.sasl)\.(ssl|plaintext)\.(?=.*\..*\.)", r"\1_\2.", key)
            found[re.sub(r"\.scram\.sha\.(256|512)\.", r".scram-sha-\1.", key)] = variables[name]
    certain = is_certain(service, container)
    for name in plain:
        twin = CFG + name.removeprefix(PREFIX)
        if not certain or name in _ALIASES or name.startswith(f"{PREFIX}BARNABAS_"):
            found[config_name(name)] = variables[name]
        elif not (key_of(config_name(name)) or belongs_to_plugin(config_name(name))):
            continue  # such as a client's setting; it is reported as having no effect
        elif _SENSITIVE.search(name) and twin not in variables:
            raise refusal(
                f"Bitnami's image ignores {name}, so this service has run without it.",
                f"Rename it to {twin} to apply it, or remove it.",
            )
        else:
            service.warnings.append(
                f"{name} is ignored, as in Bitnami's image, which reads {twin}."
            )
    return found


def apply(service: Service, container: Container) -> None:
    """Apply the image's defaults, logins, TLS and init scripts, if the service uses its variables."""
    marks = {*IMAGE.variables, "ALLOW_PLAINTEXT_LISTENER"} & service.variables.keys()
    certain = is_certain(service, container)
    has_cfg = any(name.startswith(CFG) for name in service.variables)
    if not (certain or has_cfg or marks):
        return
    if certain:
        service.properties = STOCK_FILE | service.properties
    _defaults(service, certain)
    service.jaas_file = _find(container, "kafka_jaas.conf")
    service.initial_controllers = service.get("KAFKA_INITIAL_CONTROLLERS") or None
    client = {"bootstrap.servers": "localhost:9092"}
    if any(protocol.endswith("SSL") for protocol in service.listeners().values()):
        client |= _tls(service, container)
    # Set up logins only for a service that is clearly Bitnami's. The image's default password must
    # not give access to a service that was written for another image.
    if certain or f"{CFG}LISTENERS" in service.variables or service.get("KAFKA_CLIENT_USERS"):
        client |= _sasl(service)
    _zookeeper(service, container)
    for kind, size in (("producer", "MAX_REQUEST_SIZE"), ("consumer", "MAX_PARTITION_FETCH_BYTES")):
        own = {config_name(size): service.get(CFG + size)} if service.get(CFG + size) else {}
        service.client_files[f"{_CONFIG}/{kind}.properties"] = client | own
    scripts = [shell_word(f"{_INIT}/{n}") for n in container.names(_INIT) if n.endswith(".sh")]
    if scripts and container.is_image:
        commands = tuple(f"if [ -x {each} ]; then {each}; else . {each}; fi" for each in scripts)
        done = "/bitnami/kafka/.user_scripts_initialized"
        service.hooks.append(Hooks(commands, f"{_CONFIG}/server.properties", done))


def _defaults(service: Service, certain: bool) -> None:
    """Fill in the configs that a single node needs, as the image did before August 2023.

    Also apply the overrides in KAFKA_EXTRA_FLAGS.
    """
    properties = service.properties
    if certain or "advertised.listeners" not in properties:
        controller = (
            ",CONTROLLER://:9093" if "controller" in properties.get("process.roles", "") else ""
        )
        properties.setdefault("listeners", f"PLAINTEXT://:9092{controller}")
    on_raft = service.get("KAFKA_ENABLE_KRAFT", "yes").lower() in ("yes", "true", "1")
    if "zookeeper.connect" in properties and not on_raft:
        properties.pop("process.roles", None)
    elif "controller.quorum.voters" in properties and "zookeeper.connect" not in properties:
        properties.setdefault("process.roles", "broker,controller")
    listeners = service.listeners()
    if "process.roles" in properties and "CONTROLLER" in listeners:
        properties.setdefault("controller.listener.names", "CONTROLLER")
    named = {"inter.broker.listener.name", "security.inter.broker.protocol"} & properties.keys()
    if "INTERNAL" in listeners and "PLAINTEXT" not in listeners and not named:
        properties["inter.broker.listener.name"] = "INTERNAL"
    for override in re.split(r"\s*--override[\s=]+", service.get("KAFKA_EXTRA_FLAGS").strip()):
        name, equals, value = override.partition("=")
        if override and (name.startswith("-") or not equals):
            raise refusal("KAFKA_EXTRA_FLAGS takes only --override NAME=VALUE.")
        if override:
            properties[name] = value


def _find(container: Container, name: str) -> str | None:
    """The path of a config file, or None. As in the image, the mounted config folder comes first."""
    return next((p for p in (f"{f}/{name}" for f in _CONFIG_FOLDERS) if container.exists(p)), None)


def _stores(service: Service, container: Container, stem: str, prefix: str) -> dict[str, str]:
    """The `ssl.*` configs for the key store and the trust store that are in the folder `certs`."""
    kind = service.get(f"{prefix}TYPE", "JKS").lower()
    if kind not in ("jks", "pem"):
        raise refusal(f"{prefix}TYPE must be JKS or PEM.")
    trust = service.get(f"{prefix}TRUSTSTORE_FILE") or _find(
        container, f"certs/{stem}.truststore.{kind}"
    )
    found = {"ssl.truststore.location": trust, "ssl.truststore.type": kind.upper()} if trust else {}
    store = _find(container, f"certs/{stem}.keystore.{kind}")
    key = _find(container, f"certs/{stem}.keystore.key")
    if store and kind == "jks":
        found |= {"ssl.keystore.location": store, "ssl.keystore.type": "JKS"}
    elif store and key:
        found |= {
            "ssl.keystore.certificate.chain": container.read(store),
            "ssl.keystore.key": container.read(key),
            "ssl.keystore.type": "PEM",
        }
    return found


def _tls(service: Service, container: Container) -> dict[str, str]:
    """Add the TLS configs to the node's properties, and return the stores' configs for clients."""
    properties, stores = service.properties, _stores(service, container, "kafka", "KAFKA_TLS_")
    if "ssl.keystore.type" not in stores:
        if not any("ssl.keystore." in name for name in properties):
            raise refusal(
                "A listener has TLS, and there is no key store.",
                f"Mount kafka.keystore.jks into {_CONFIG}/certs; or, with KAFKA_TLS_TYPE=PEM, "
                "kafka.keystore.pem and kafka.keystore.key.",
            )
        stores = {}
    elif password := service.get("KAFKA_CERTIFICATE_PASSWORD"):
        in_files = ("keystore", "truststore") if stores["ssl.keystore.type"] == "JKS" else ()
        stores |= {f"ssl.{each}.password": password for each in ("key", *in_files)}
    properties |= stores
    listeners = service.listeners()
    if "SSL" in listeners.values() and (stores or service.get("KAFKA_TLS_CLIENT_AUTH")):
        given = properties.get("ssl.client.auth", "required")
        properties["ssl.client.auth"] = service.get("KAFKA_TLS_CLIENT_AUTH", given)
    for name in listeners:
        if auth := service.get(f"KAFKA_TLS_{name}_CLIENT_AUTH"):
            properties[f"listener.name.{name.lower()}.ssl.client.auth"] = auth
    return stores


def _sasl(service: Service) -> dict[str, str]:
    """Configure the users of each SASL listener, and return client configs for the first user."""
    properties = service.properties
    listeners = {n: p for n, p in service.listeners().items() if p.startswith("SASL")}
    if not listeners:
        return {}
    offered = re.findall(r"[^,\s]+", properties.setdefault("sasl.enabled.mechanisms", _MECHANISMS))
    names_file = "auth.login.config" in service.get("KAFKA_OPTS")
    if service.jaas_file or (names_file and not service.get("KAFKA_CLIENT_USERS")):
        # The JAAS file defines the PLAIN users. It cannot define SCRAM users, so add those here.
        if service.get("KAFKA_CLIENT_USERS"):
            _add_scram(service, offered, _clients(service))
        return {}
    controllers = properties.get("controller.listener.names", "").upper().split(",")
    between = properties.get("inter.broker.listener.name") or properties.get(
        "security.inter.broker.protocol", ""
    )
    for name in listeners:
        if name in controllers:
            mechanism = properties.get("sasl.mechanism.controller.protocol", "")
            properties[f"listener.name.{name.lower()}.sasl.enabled.mechanisms"] = mechanism
            own = _account(service, "KAFKA_CONTROLLER", "controller_user")
            _add_logins(service, name, [mechanism], own, {})
        else:
            is_own = name == between.upper()
            own = _account(service, "KAFKA_INTER_BROKER", "user") if is_own else {}
            _add_logins(service, name, offered, own, _clients(service))
    protocol = listeners.get(service.get("KAFKA_CLIENT_LISTENER_NAME", "CLIENT").upper())
    if protocol is None or not offered:
        return {}
    mechanism = service.get("KAFKA_CLIENT_SASL_MECHANISM", max(offered))
    first = dict(list(_clients(service).items())[:1])
    return {
        "security.protocol": protocol,
        "sasl.mechanism": mechanism,
        "sasl.jaas.config": _jaas(mechanism, first, {}),
    }


def _account(service: Service, prefix: str, default: str) -> dict[str, str]:
    return {service.get(f"{prefix}_USER", default): _password(service, f"{prefix}_PASSWORD")}


def _password(service: Service, variable: str) -> str:
    text = f"{variable} is not set, so the password is Bitnami's default, which everybody knows."
    if not service.get(variable) and text not in service.warnings:
        service.warnings.append(text)
    return service.get(variable, _DEFAULT_PASSWORD)


def _clients(service: Service) -> dict[str, str]:
    users = re.findall(r"[^,;\s]+", service.get("KAFKA_CLIENT_USERS", "user"))
    passwords = re.findall(r"[^,;\s]+", _password(service, "KAFKA_CLIENT_PASSWORDS"))
    if len(users) != len(passwords):
        raise refusal("KAFKA_CLIENT_PASSWORDS needs one password for each of KAFKA_CLIENT_USERS.")
    return dict(zip(users, passwords, strict=True))


def _add_logins(
    service: Service,
    listener: str,
    mechanisms: list[str],
    own: dict[str, str],
    clients: dict[str, str],
) -> None:
    """Add a listener's JAAS configs and SCRAM users.

    `own` is the login that the node itself uses on this listener, and is empty if the node does not
    connect to it. Both `own` and `clients` map user names to passwords.
    """
    for mechanism in mechanisms:
        if mechanism == "PLAIN" or mechanism.startswith("SCRAM"):
            name = f"listener.name.{listener.lower()}.{mechanism.lower()}.sasl.jaas.config"
            service.properties.setdefault(name, _jaas(mechanism, own, clients | own))
    _add_scram(service, mechanisms, clients)
    kind = "inter.broker" if clients else "controller"
    _add_scram(service, [service.properties.get(f"sasl.mechanism.{kind}.protocol", "")], own)


def _add_scram(service: Service, mechanisms: list[str], passwords: dict[str, str]) -> None:
    for mechanism in (each for each in mechanisms if each in ("SCRAM-SHA-256", "SCRAM-SHA-512")):
        others = [u for u in service.users if u.mechanism != mechanism or u.name not in passwords]
        service.users = others + [ScramUser(mechanism, *each) for each in passwords.items()]


def _jaas(mechanism: str, own: dict[str, str], users: dict[str, str]) -> str:
    module = "plain.PlainLoginModule" if mechanism == "PLAIN" else "scram.ScramLoginModule"
    words = [f"username={quote(name)} password={quote(word)}" for name, word in own.items()]
    if mechanism == "PLAIN":
        words += [f"{quote(f'user_{name}')}={quote(word)}" for name, word in users.items()]
    return " ".join([f"{_MODULES}.{module} required", *words]) + ";"


def _zookeeper(service: Service, container: Container) -> None:
    properties, protocol = service.properties, service.get("KAFKA_ZOOKEEPER_PROTOCOL", "PLAINTEXT")
    if "zookeeper.connect" not in properties:
        return
    if protocol not in ("PLAINTEXT", "SASL", "SSL", "SASL_SSL"):
        raise refusal("KAFKA_ZOOKEEPER_PROTOCOL must be PLAINTEXT, SASL, SSL or SASL_SSL.")
    if "SASL" in protocol and not service.jaas_file:
        user, password = (service.get(f"KAFKA_ZOOKEEPER_{each}") for each in ("USER", "PASSWORD"))
        if not (user and password):
            raise refusal("SASL needs KAFKA_ZOOKEEPER_USER and KAFKA_ZOOKEEPER_PASSWORD.")
        properties |= {"barnabas.zookeeper.username": user, "barnabas.zookeeper.password": password}
    if "SSL" in protocol:
        prefix = "KAFKA_ZOOKEEPER_TLS_"
        stores = _stores(service, container, "zookeeper", prefix)
        if "ssl.keystore.key" in stores:
            raise refusal(
                "A client certificate for ZooKeeper must be in one file.",
                f"Mount a key store, and name it in {CFG}ZOOKEEPER_SSL_KEYSTORE_LOCATION.",
            )
        for store in ("keystore", "truststore"):
            if password := service.get(f"{prefix}{store.upper()}_PASSWORD"):
                stores[f"ssl.{store}.password"] = password
        if service.get(f"{prefix}VERIFY_HOSTNAME", "true").lower() in ("false", "no", "0"):
            stores["ssl.endpoint.identification.algorithm"] = ""
        stores["ssl.client.enable"] = "true"
        properties |= {f"zookeeper.{name}": value for name, value in stores.items()}
