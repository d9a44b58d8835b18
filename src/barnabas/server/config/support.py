"""Decides how the node treats each Kafka config, and whether it can start with a given file.

Unsupported settings fail startup, so the node never gives weaker guarantees than the file
specifies. Settings that have no effect by design, or that only tune a feature that is not built,
are accepted silently. A stock `server.properties` therefore starts without warnings.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Final, Literal, NamedTuple, TypeAlias, cast

from barnabas.server.config import (
    definitions,
    dynamic,
    listener_security,
    own,
    support_table,
    zookeeper,
)
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.checks import connection_overrides
from barnabas.server.config.listener_security import AUTHORIZERS
from barnabas.server.config.values import ConfigError, Value, default, read
from barnabas.server.quotas.addresses import canonical_address

Status: TypeAlias = Literal["works", "no effect", "warns", "refused"]


class Support(NamedTuple):
    """How the node treats one config. `note` gives the reason for any status other than "works"."""

    status: Status
    note: str = ""


class Report(NamedTuple):
    """The result of checking a file. Errors fail startup; warnings are only logged."""

    errors: list[str]
    warnings: list[str]


def support_of(name: str) -> Support:
    """Return how the node treats a known broker config.

    Raises:
        KeyError: no such config.
    """
    if name in own.BROKER or name in support_table.WORKS:
        return Support("works")
    if name in _REFUSED:
        return Support("refused", _REFUSED[name][1])
    if name in _WARNED:
        return Support("warns", _WARNED[name][1])
    if name in definitions.BROKER:
        return Support("no effect", support_table.no_effect_reason(name))
    raise KeyError(name)


def topic_support_of(name: str) -> Support:
    """Return how the node treats a known topic config.

    Raises:
        KeyError: no such config.
    """
    if name not in definitions.TOPIC and name not in own.TOPIC:
        raise KeyError(name)
    status, note = support_table.TOPIC.get(name, ("works", ""))
    return Support(cast(Status, status), note)


_Rule: TypeAlias = tuple[Callable[[Value], bool], str]


def _is(value: Value) -> Callable[[Value], bool]:
    return lambda given: given == value


def _not(*values: Value) -> Callable[[Value], bool]:
    return lambda given: given not in values


def _names_hosts(overrides: Value) -> bool:
    try:
        hosts = connection_overrides(cast(str, overrides))
    except ConfigError:
        return False  # parsing the file reports this error
    return any(canonical_address(host) is None for host in hosts)


def _foreign_class(name: Value) -> bool:
    return bool(name) and not str(name).startswith("org.apache.kafka.common.security.")


_JAVA_CLASS = "Java classes cannot be loaded here"

_ASSIGNOR_CLASSES: Final = "org.apache.kafka.coordinator.group.assignor."
_ASSIGNORS: Final = {
    "range",
    "uniform",
    f"{_ASSIGNOR_CLASSES}RangeAssignor",
    f"{_ASSIGNOR_CLASSES}UniformAssignor",
}

# (predicate, reason): a value that matches the predicate fails startup.
_REFUSED: Final[Mapping[str, _Rule]] = {
    "alter.config.policy.class.name": (_not(None, ""), f"{_JAVA_CLASS}, so no policy can run."),
    "authorizer.class.name": (_not("", *AUTHORIZERS), f"{_JAVA_CLASS}; use {AUTHORIZERS[0]}."),
    "client.quota.callback.class": (_not(None, ""), f"{_JAVA_CLASS}."),
    "config.providers": (_not(()), f"{_JAVA_CLASS}, so ${{…}} would stay unresolved."),
    "create.topic.policy.class.name": (_not(None, ""), f"{_JAVA_CLASS}, so no policy can run."),
    "group.consumer.assignors": (
        lambda names: not set(cast("tuple[str, ...]", names)) <= _ASSIGNORS,
        f"{_JAVA_CLASS}; use uniform or range.",
    ),
    "group.streams.assignors": (_not(("sticky",)), f"{_JAVA_CLASS}; use sticky."),
    "group.streams.topology.description.plugin.class": (_not(None, ""), f"{_JAVA_CLASS}."),
    "kafka.metrics.reporters": (_not(()), f"{_JAVA_CLASS}."),
    "max.connections.per.ip.overrides": (
        _names_hosts,
        "host names are not looked up; write their addresses.",
    ),
    "metric.reporters": (
        _not((), ("org.apache.kafka.common.metrics.JmxReporter",)),
        f"{_JAVA_CLASS}.",
    ),
    "principal.builder.class": (
        _not(default(definitions.BROKER["principal.builder.class"])),
        f"{_JAVA_CLASS}.",
    ),
    "replica.selector.class": (
        _not(None, "", "org.apache.kafka.common.replica.RackAwareReplicaSelector"),
        f"{_JAVA_CLASS}.",
    ),
    **dict.fromkeys(
        (
            "sasl.client.callback.handler.class",
            "sasl.login.callback.handler.class",
            "sasl.login.class",
            "sasl.oauthbearer.jwt.retriever.class",
            "sasl.oauthbearer.jwt.validator.class",
            "sasl.server.callback.handler.class",
            "ssl.engine.factory.class",
        ),
        (_foreign_class, f"{_JAVA_CLASS}; the behaviour of Kafka's own classes is built in."),
    ),
    **dict.fromkeys(
        ("sasl.oauthbearer.assertion.file", "sasl.oauthbearer.assertion.private.key.file"),
        (_not(None, ""), "the jwt-bearer grant is not supported; use client credentials."),
    ),
    "sasl.kerberos.service.name": (_not(None, ""), "the node does not support Kerberos."),
}

# (predicate, reason): a value that matches the predicate is accepted with a warning.
_WARNED: Final[Mapping[str, _Rule]] = {
    "log.preallocate": (_is(True), "segments are not preallocated."),
    "transaction.two.phase.commit.enable": (
        _is(True),
        "the API version for two-phase commit (KIP-939) is unstable.",
    ),
    "unstable.api.versions.enable": (_is(True), "there are no unstable versions here."),
    "unstable.feature.versions.enable": (_is(True), "there are no unstable versions here."),
}


def refusal(name: str, text: str) -> str | None:
    """Return the reason why a node cannot run with `name`=`text`, or None if it can."""
    return _message(_REFUSED, name, text)


def _message(rules: Mapping[str, _Rule], name: str, text: str) -> str | None:
    base = dynamic.listener_base(name) or name
    key = definitions.BROKER.get(base)
    if key is None or base not in rules:
        return None
    applies, reason = rules[base]
    try:
        value = read(key, text)
    except ConfigError:
        return None  # parsing the file reports this error
    shown = "" if key.sensitive else f"={text}"
    return f"{name}{shown}: {reason}" if applies(value) else None


def check(properties: Mapping[str, str]) -> Report:
    """Check whether a node can start with `properties`."""
    errors: list[str] = []
    warnings: list[str] = []
    config: BrokerConfig | None = None
    try:
        config = BrokerConfig.from_properties(properties)
    except ConfigError as error:
        errors += error.errors
    for name, text in properties.items():
        refused = refusal(name, text)
        if refused is not None:
            errors.append(refused)
        warned = _message(_WARNED, name, text)
        if warned is not None:
            warnings.append(warned)
        if name in zookeeper.NAMES and zookeeper.uses_zookeeper(properties):
            continue
        if dynamic.key_of(name) is None:
            (errors if name.startswith(own.PREFIX) else warnings).extend(_unknown(name))
    if config is not None:
        errors += listener_security.problems(config)
        warnings += [*listener_security.warnings(config), *_timing(config)]
    return Report(errors, warnings)


def dynamic_refusals(config: BrokerConfig) -> list[str]:
    """Return an error for each dynamic config in the metadata log that the node cannot run with.

    A directory that Apache Kafka wrote may hold unsupported dynamic configs. They fail startup, as
    they would in a file.
    """
    levels = {**config.cluster, **config.broker}
    messages = (refusal(name, text) for name, text in sorted(levels.items()))
    return [message for message in messages if message is not None] + list(
        listener_security.problems(config)
    )


def _timing(config: BrokerConfig) -> Iterator[str]:
    if config.get_int("broker.heartbeat.interval.ms") * 2 > config.get_int(
        "broker.session.timeout.ms"
    ):
        yield "broker.heartbeat.interval.ms is more than half of broker.session.timeout.ms."


def _unknown(name: str) -> Iterator[str]:
    """Yield a message about an unknown config name, unless a Kafka plug-in reads that name."""
    removed = support_table.removed_in(name)
    if removed is not None:
        yield f"{name} is ignored: it was removed in Apache Kafka {removed}."
        return
    if support_table.belongs_to_plugin(name):
        return
    nearest = nearest_name(name)
    hint = f" Did you mean {nearest}?" if nearest else ""
    verb = "is not valid" if name.startswith(own.PREFIX) else "is ignored"
    yield f"{name} {verb}: no config has this name.{hint}"


def nearest_name(name: str) -> str | None:
    """Return the known broker config that is most similar to `name`, or None if none is close."""
    # Imported late: the import takes milliseconds, and is needed only for an unknown name.
    from difflib import get_close_matches

    known = [*own.BROKER, *definitions.BROKER]
    return next(iter(get_close_matches(name, known, n=1, cutoff=0.75)), None)
