"""Reads the security settings that Kafka takes from JVM options. Pure.

These are the JAAS file and the TLS settings for ZooKeeper.
"""

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from barnabas.container.images.image import Container, ScramUser, Service, refusal
from barnabas.security.errors import SecurityConfigError
from barnabas.security.jaas import parse_jaas
from barnabas.security.jaas_file import parse_jaas_file

#: The environment variables that Kafka's scripts, or the JVM itself, add to Java's command line.
OPTIONS: Final = (
    "JAVA_TOOL_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_OPTS",
    "EXTRA_ARGS",
)
_REGISTRY_OPTIONS: Final = ("SCHEMA_REGISTRY_OPTS", "SCHEMA_REGISTRY_JMX_OPTS")
_JAAS_FILE: Final = "java.security.auth.login.config"
#: Matches one option. Its group is the option's name, without the value, which may be a secret.
_OPTION: Final = re.compile(r"""(?<![^\s"'])(-(?:XX:[+-]?)?[\w.]+)(?:"[^"]*"|'[^']*'|\S)*""")
_APPLIED: Final = re.compile(
    rf"-D({_JAAS_FILE}|zookeeper\.(ssl\.\w+Store\.(location|password)|client\.secure|sasl\.client\w*))"
)
_MODULES: Final = {
    "PLAIN": "PlainLoginModule",
    "SCRAM-SHA-256": "ScramLoginModule",
    "SCRAM-SHA-512": "ScramLoginModule",
    "OAUTHBEARER": "OAuthBearerLoginModule",
}
_ZOOKEEPER_STORE: Final = re.compile(r"zookeeper\.ssl\.(key|trust)Store\.(location|password)")


def apply(service: Service, container: Container) -> None:
    """Turn the JVM's settings into configs. As in Kafka, an explicit config takes precedence."""
    _read_options(service, container)
    _drop_unused_plain(service)
    if "zookeeper.connect" in service.properties:
        _add_own_user(service)


def report(
    variables: Mapping[str, str], ignored: list[str], warnings: list[str], metrics_advice: str
) -> None:
    """Add the unused options of partly used variables to `ignored`, and warn of Java agents."""
    for variable in (*OPTIONS, *_REGISTRY_OPTIONS):
        names = _OPTION.findall(variables.get(variable, ""))
        if "-javaagent" in names:
            warnings.append(f"The Java agent in {variable} is ignored. {metrics_advice}")
        if variable not in ignored:
            ignored += [f"{name} in {variable}" for name in names if not _APPLIED.fullmatch(name)]


def add_client_login(
    settings: dict[str, str], variables: Mapping[str, str], container: Container
) -> None:
    """Add the login of the JAAS file's section KafkaClient to client settings that need one."""
    path = _system_properties(variables, (*OPTIONS, *_REGISTRY_OPTIONS)).get(_JAAS_FILE)
    needed = settings.get("security.protocol", "").upper().startswith("SASL")
    if path and needed and "sasl.jaas.config" not in settings:
        for entry in _sections(path, container).get("KafkaClient", [])[:1]:
            settings["sasl.jaas.config"] = entry


def _system_properties(variables: Mapping[str, str], names: tuple[str, ...]) -> dict[str, str]:
    text = " ".join(variables.get(name, "") for name in names)
    return {name: to.strip("\"'") for name, to in re.findall(r"-D([\w.]+)==?(\S*)", text)}


def _sections(path: str, container: Container) -> dict[str, list[str]]:
    try:
        return parse_jaas_file(container.read(path.removeprefix("file:")))
    except SecurityConfigError as error:
        raise refusal(f"{path}: {error}") from None


def _drop_unused_plain(service: Service) -> None:
    """Don't offer PLAIN on a listener that has no users for it, but has another mechanism.

    Kafka starts with such a listener, whereas the node would refuse it.
    """
    given = service.properties.get
    for listener, protocol in service.listeners().items():
        prefix = f"listener.name.{listener.lower()}."
        setting = f"{prefix}sasl.enabled.mechanisms"
        offered = re.findall(r"[^,\s]+", given(setting, given("sasl.enabled.mechanisms", "")))
        others = [each for each in offered if each != "PLAIN"]
        entries = (given(f"{each}sasl.jaas.config", "") for each in ("", prefix, f"{prefix}plain."))
        has_users = any("user_" in each for each in entries)
        if protocol.startswith("SASL") and others and others != offered and not has_users:
            service.properties[setting] = ",".join(others)
            service.warnings.append(f"Listener {listener} does not offer PLAIN: it has no users.")


def _add_own_user(service: Service) -> None:
    """Make the brokers' inter-broker SCRAM login one of the first users of a new cluster.

    With Kafka, a script writes that user straight to ZooKeeper. Barnabas's scripts work through a
    broker, so they need a login that already exists.
    """
    given = service.properties.get
    mechanism = given("sasl.mechanism.inter.broker.protocol", "").strip()
    listener = given("inter.broker.listener.name") or given("security.inter.broker.protocol", "")
    listener = listener.strip()
    entry = given(f"listener.name.{listener.lower()}.{mechanism.lower()}.sasl.jaas.config")
    has_logins = service.listeners().get(listener.upper(), "").startswith("SASL")
    if entry and has_logins and _MODULES.get(mechanism) == "ScramLoginModule":
        with suppress(SecurityConfigError):  # the node reports an invalid entry at its start
            name, password = map(parse_jaas(entry).options.get, ("username", "password"))
            known = {(each.mechanism, each.name) for each in service.users}
            if name and password and (mechanism, name) not in known:
                service.users.append(ScramUser(mechanism, name, password))


def _read_options(service: Service, container: Container) -> None:
    system = _system_properties(service.variables, OPTIONS)
    properties = service.properties
    on_zookeeper = "zookeeper.connect" in properties
    if on_zookeeper:
        for name, value in system.items():
            if _ZOOKEEPER_STORE.fullmatch(name):
                properties.setdefault(name.lower(), value)
            elif name == "zookeeper.client.secure":
                properties.setdefault("zookeeper.ssl.client.enable", value)
    listeners = [name for name, to in service.listeners().items() if to.startswith("SASL")]
    path = system.get(_JAAS_FILE, service.jaas_file)
    if not path or not (listeners or on_zookeeper):
        return
    sections = _sections(path, container)
    for name in listeners:
        entries = sections.get(f"{name.lower()}.KafkaServer", sections.get("KafkaServer", []))
        _add_logins(service, name, entries, path)
    client = sections.get(system.get("zookeeper.sasl.clientconfig", "Client"))
    if on_zookeeper and client and system.get("zookeeper.sasl.client") != "false":
        login = parse_jaas(client[0])
        if not login.options.keys() >= {"username", "password"}:
            raise refusal(f"{path}: the login to ZooKeeper needs a username and a password.")
        for name in ("username", "password"):
            properties.setdefault(f"barnabas.zookeeper.{name}", login.options[name])


def _add_logins(service: Service, listener: str, entries: list[str], path: str) -> None:
    properties, prefix = service.properties, f"listener.name.{listener.lower()}."
    by_module = {parse_jaas(each).module: each for each in reversed(entries)}
    if foreign := sorted(by_module.keys() - {*_MODULES.values(), "Krb5LoginModule"}):
        raise refusal(f"{path}: {foreign[0]} is a Java class, which cannot be loaded here.")
    shared = properties.get("sasl.enabled.mechanisms", "")
    for mechanism in re.findall(
        r"[^,\s]+", properties.get(f"{prefix}sasl.enabled.mechanisms", shared)
    ):
        entry = by_module.get(_MODULES.get(mechanism, ""))
        if entry is None and entries and mechanism.startswith("SCRAM"):
            entry = entries[0]  # any entry will do: SCRAM uses only its username and password
        if entry is not None:
            properties.setdefault(f"{prefix}{mechanism.lower()}.sasl.jaas.config", entry)
