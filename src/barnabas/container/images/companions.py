"""The images confluentinc/cp-schema-registry, cp-kafka-connect and cp-kafka-rest. Pure.

As in those images, the server listens on every address. Only the gateway always needs a login. A
login or TLS setting that cannot be honoured fails the start, so no server is opened by mistake.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from barnabas.container.images import jvm
from barnabas.container.images.image import Container, config_name, refusal
from barnabas.container.images.roles import CONNECT, GATEWAY, NODE, REGISTRY, ROLE
from barnabas.container.images.variables import NAME, without_effect
from barnabas.launch.companions import GATEWAY_LOGIN, LOGIN, READ_LOGIN

_REGISTRY: Final = "SCHEMA_REGISTRY_"
_CONNECT: Final = "CONNECT_"
_GATEWAY: Final = "KAFKA_REST_"
_LISTENER: Final = re.compile(r"(https?)://([\w.-]*|\[[\w:]+\]):(\d{1,5})/?", re.IGNORECASE)
_CLIENT: Final = re.compile(r"kafkastore\.((ssl|sasl|security)\..*)")
_PROXY_CLIENT: Final = re.compile(
    r"(client\.(?=ssl|sasl|security)|producer\.|(?=schema\.registry\.(ssl|basic)))(?P<name>.*)"
)
#: The registry's settings that restrict who may use it.
_PROTECTION: Final = re.compile(
    r"authentication\.method|.*(resource\.extension|authorizer)\.class(es)?|rest\.servlet\..*"
)
#: CONNECT_* variables that are not settings of the worker.
_NOT_SETTINGS: Final = re.compile(r"(log4j|jmx|cub|internal|zookeeper)\..*|.*opts|url")
_OPEN: Final = "Anyone who reaches {} may use it without a login, as in Confluent's image. Set {}."


@dataclass
class Companion:
    """A registry, a worker or a gateway to run in a container."""

    bootstrap: str
    settings: dict[str, str] = field(repr=False)
    """The worker's settings, or the others' client settings."""
    health_url: str
    zookeeper: str = ""
    """Where to look up the brokers, if `bootstrap` is empty."""
    options: list[str] = field(default_factory=list)
    """The options of `barnabas registry start` or `barnabas gateway`."""
    wait_s: int = 0
    warnings: list[str] = field(default_factory=list)
    ignored: list[str] = field(default_factory=list)


def read_companion(role: str, variables: Mapping[str, str], container: Container) -> Companion:
    """Work out the server from its variables. Raises `Failure`."""
    prefix, build = {
        REGISTRY: (_REGISTRY, _registry),
        CONNECT: (_CONNECT, _worker),
        GATEWAY: (_GATEWAY, _gateway),
    }[role]

    def read(variables: Mapping[str, str]) -> Companion:
        given = {
            config_name(name.removeprefix(prefix).lower()): value.strip()
            for name, value in variables.items()
            if name.startswith(prefix) and NAME.fullmatch(name)
            # An empty algorithm turns off the check of host names. Other empty values mean "unset".
            if value.strip() or name.endswith("IDENTIFICATION_ALGORITHM")
        }
        found = build(given, variables)
        if "@" in found.bootstrap + found.zookeeper:
            raise refusal(f"The cluster's address in {prefix}* must be HOST:PORT, without a login.")
        seconds = given.get("cub.kafka.timeout", "")
        found.wait_s = int(seconds) if re.fullmatch("[0-9]{1,9}", seconds) else 120
        jvm.add_client_login(found.settings, variables, container)
        return found

    found = read(variables)
    # Connectors can read any variable through a config provider.
    in_image = container.is_image and "config.providers" not in found.settings
    found.ignored = without_effect(variables, read, in_image=in_image)
    jvm.report(variables, found.ignored, found.warnings, "Scrape /metrics on the REST port.")
    return found


def _registry(given: dict[str, str], variables: Mapping[str, str]) -> Companion:
    settings = {found[1]: to for name, to in given.items() if (found := _CLIENT.fullmatch(name))}
    servers = re.findall(r"[^,\s]+", given.get("kafkastore.bootstrap.servers", ""))
    zookeeper = "" if servers else given.get("kafkastore.connection.url", "")
    _require(bool(servers or zookeeper), f"{_REGISTRY}KAFKASTORE_BOOTSTRAP_SERVERS")
    protocol = settings.get("security.protocol", "PLAINTEXT")
    servers = [e for e in servers if e.rpartition("://")[0] in ("", protocol)] or servers
    scheme, host, port = _one_port(given, _REGISTRY, 8081)
    url = _local_url(scheme, host, port, "subjects")
    registry = Companion(",".join(servers), settings, url, zookeeper)
    levels = (given.get(f"{each}.compatibility.level") for each in ("avro", "schema"))
    factor = given.get("kafkastore.topic.replication.factor")
    options = {
        "host": host.strip("[]"),
        "port": port,
        "topic": given.get("kafkastore.topic"),
        "compatibility": next(filter(None, levels), None),
        # Confluent's registry uses fewer replicas if there are fewer brokers. So does our default.
        "replication-factor": None if factor == "3" else factor,
        "tls": _key_store(given, _REGISTRY, LOGIN) if scheme == "https" else None,
    }
    registry.options = [f"--{name}={value}" for name, value in options.items() if value]
    if not (variables.get(LOGIN) or variables.get(READ_LOGIN)):
        for name, value in given.items():
            if _PROTECTION.fullmatch(name) and value.upper() != "NONE":
                raise refusal(
                    f"{_REGISTRY}{name.upper().replace('.', '_')} needs Java classes.",
                    f"For a login, set {LOGIN}=USER:PASSWORD.",
                )
        registry.options.append("--no-login")
        registry.warnings.append(_OPEN.format("the registry", f"{LOGIN} to require one"))
    return registry


def _gateway(given: dict[str, str], variables: Mapping[str, str]) -> Companion:
    servers = given.get("bootstrap.servers") or variables.get("BARNABAS_BOOTSTRAP", "")
    _require(bool(servers), f"{_GATEWAY}BOOTSTRAP_SERVERS")
    settings = {
        found["name"]: to for name, to in given.items() if (found := _PROXY_CLIENT.fullmatch(name))
    }
    scheme, host, port = _one_port(given, _GATEWAY, 8082)
    gateway = Companion(servers, settings, _local_url(scheme, host, port, "health"))
    options = {
        "host": host.strip("[]"),
        "port": port,
        "schema-registry": given.get("schema.registry.url"),
        "allow-origin": given.get("access.control.allow.origin"),
        "tls": _key_store(given, _GATEWAY, GATEWAY_LOGIN) if scheme == "https" else None,
    }
    gateway.options = [f"--{name}={value}" for name, value in options.items() if value]
    if settings.get("security.protocol", "").upper().startswith("SASL"):
        gateway.options.append("--cluster-logins")
    elif not variables.get(GATEWAY_LOGIN):
        raise refusal(
            "The gateway replaces the REST Proxy's producing and listings, and needs a login.",
            f"Set {GATEWAY_LOGIN}=USER:PASSWORD. For its consumers, keep Confluent's image. "
            f"If the service is a broker, set {ROLE}={NODE}.",
        )
    return gateway


def _one_port(given: Mapping[str, str], prefix: str, default: int) -> tuple[str, str, str]:
    urls = given.get("listeners", f"http://0.0.0.0:{given.get('port', default)}")
    (scheme, host, port), *others = _listeners(urls, f"{prefix}LISTENERS")
    if any((each[0], each[2]) != (scheme, port) for each in others):
        raise refusal(f"{prefix}LISTENERS: the server has one port.", "Remove the others.")
    return scheme, "0.0.0.0" if others else host, port


def _key_store(given: Mapping[str, str], prefix: str, login: str) -> str:
    for name, value in given.items():
        asks = re.fullmatch(r"(listener\..*)?ssl\.client\.auth(entication)?", name)
        if asks and value.lower() in ("true", "required"):
            raise refusal(
                f"{prefix}{name.upper().replace('.', '_')}: the server does not check "
                "client certificates.",
                f"Remove it, and set {login}=USER:PASSWORD.",
            )
    if given.get("ssl.keystore.type", "").upper() != "PEM" or "ssl.keystore.location" not in given:
        raise refusal(
            "For https, the server needs its key and certificate in one PEM file.",
            f"Name it in {prefix}SSL_KEYSTORE_LOCATION, and set {prefix}SSL_KEYSTORE_TYPE=PEM.",
        )
    return given["ssl.keystore.location"]


def _worker(given: dict[str, str], _variables: Mapping[str, str]) -> Companion:
    _require("bootstrap.servers" in given, f"{_CONNECT}BOOTSTRAP_SERVERS")
    settings = {name: to for name, to in given.items() if not _NOT_SETTINGS.fullmatch(name)}
    host, port = settings.pop("rest.host.name", "0.0.0.0"), settings.pop("rest.port", "8083")
    urls = settings.setdefault("listeners", f"http://{host}:{port}")
    first = _listeners(urls, f"{_CONNECT}LISTENERS or {_CONNECT}REST_PORT")[0]
    worker = Companion(given["bootstrap.servers"], settings, _local_url(*first, "health"))
    if not any(name.startswith("rest.auth.") for name in settings):
        settings["rest.auth.required"] = "false"
        worker.warnings.append(_OPEN.format("the worker", "CONNECT_REST_AUTH_FILE to require one"))
    return worker


def _require(present: bool, variable: str) -> None:
    if not present:
        hint = f"Set it. If the service is a broker, set {ROLE}={NODE}."
        raise refusal(f"This service needs {variable}.", hint)


def _listeners(urls: str, variable: str) -> list[tuple[str, str, str]]:
    """Split each URL into its scheme, host and port."""
    found = [_LISTENER.fullmatch(each) for each in re.findall(r"[^,\s]+", urls)]
    if not found or not all(each and 0 < int(each[3]) < 65_536 for each in found):
        raise refusal(f"{variable} does not give an address of the form http://HOST:PORT.")
    return [(each[1].lower(), each[2] or "0.0.0.0", each[3]) for each in found if each]


def _local_url(scheme: str, host: str, port: str, path: str) -> str:
    near = {"0.0.0.0": "127.0.0.1", "[::]": "[::1]"}.get(host, host)
    return f"{scheme}://{near}:{port}/{path}"
