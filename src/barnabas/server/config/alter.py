"""Validates changes of broker configs at run time, for IncrementalAlterConfigs.

It also looks up the definition of a config for each type of resource.
"""

from collections.abc import Mapping
from enum import IntEnum
from typing import NoReturn

from barnabas.server.config import definitions, listener_security, own, support, topics
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.dynamic import override, problem
from barnabas.server.config.keys import ConfigKey
from barnabas.server.config.values import ConfigError
from barnabas.wire.errors import ErrorCode, KafkaError


class ResourceType(IntEnum):
    """The type of resource that has configs, numbered as on the wire and in metadata records."""

    UNKNOWN = 0
    TOPIC = 2
    BROKER = 4
    BROKER_LOGGER = 8
    CLIENT_METRICS = 16
    GROUP = 32


def key_of(resource_type: int, name: str) -> ConfigKey | None:
    """Return the definition of a config for one type of resource, or None if the name is unknown.

    The result is always None for client metrics. Kafka's controller has no definitions for these
    either, so the APPEND operation cannot be used on their lists.
    """
    match resource_type:
        case ResourceType.TOPIC:
            return topics.key_of(name)
        case ResourceType.BROKER:
            return definitions.BROKER.get(name)
        case ResourceType.GROUP:
            return definitions.GROUP.get(name) or own.GROUP.get(name)
        case _:
            return None


def validate_single_values(configs: Mapping[str, str], *, per_broker: bool) -> None:
    """Validate each dynamic broker config separately. Raises KafkaError INVALID_REQUEST."""
    for name, value in configs.items():
        message = problem(name, value, per_broker=per_broker)
        if message is not None:
            _invalid_request(message)


def validate_broker_configs(
    config: BrokerConfig, configs: Mapping[str, str], *, per_broker: bool
) -> BrokerConfig:
    """Validate the complete set of dynamic configs that a change would leave.

    `configs` applies to this broker if `per_broker` is true, and otherwise to all brokers. Returns
    the resulting configuration. Raises KafkaError INVALID_REQUEST, the code that Kafka uses
    (KAFKA-13609).
    """
    validate_single_values(configs, per_broker=per_broker)
    merged = dict(config.static)
    cluster, broker = (config.cluster, configs) if per_broker else (configs, config.broker)
    override(merged, cluster)
    override(merged, config.node)
    override(merged, broker)
    try:
        changed = BrokerConfig(merged, {}, {})
    except ConfigError as error:
        _invalid_request(error.errors[0])
    _check_steps(config, changed)
    _check_listeners(config, changed)
    for message in listener_security.problems(changed):
        _invalid_request(message)
    for name, value in configs.items():
        if config.originals.get(name) != value:
            refusal = support.refusal(name, value)
            if refusal is not None:
                _invalid_request(refusal)
    return changed


# The configs that set the sizes of thread pools. In Kafka, changing one of them allocates new
# threads or buffers, so Kafka lets a single change at most halve or double the value.
_STEPPED = (
    "background.threads",
    "log.cleaner.threads",
    "num.io.threads",
    "num.recovery.threads.per.data.dir",
    "num.replica.fetchers",
    "remote.log.manager.copier.thread.pool.size",
    "remote.log.manager.expiration.thread.pool.size",
    "remote.log.manager.follower.thread.pool.size",
    "remote.log.reader.threads",
)


def _check_steps(before: BrokerConfig, after_change: BrokerConfig) -> None:
    for name in _STEPPED:
        old, new = before.get_int(name), after_change.get_int(name)
        if new != old and not old // 2 <= new <= old * 2:
            _invalid_request(
                f"{name}={new} must be between half and double of {old}, its current value."
            )
    _check_local_retention(after_change)


def _check_local_retention(config: BrokerConfig) -> None:
    pairs = (
        ("log.local.retention.ms", "log.retention.ms", config.log_retention_ms),
        ("log.local.retention.bytes", "log.retention.bytes", config.get_int("log.retention.bytes")),
    )
    for local_name, total_name, total in pairs:
        local = config.get_int(local_name)
        if total > -1 and local != -2 and not 0 <= local <= total:
            _invalid_request(f"{local_name}={local} must be at most {total_name}={total}, or -2.")


_LISTENERS = ("listeners", "listener.security.protocol.map")


def _check_listeners(before: BrokerConfig, after_change: BrokerConfig) -> None:
    """Refuse to close an advertised listener, or to change an open one's protocol or configs."""
    if all(before.originals.get(n) == after_change.originals.get(n) for n in _LISTENERS):
        return
    old = {endpoint.name: endpoint.protocol for endpoint in before.listeners}
    new = {endpoint.name: endpoint.protocol for endpoint in after_change.listeners}
    for endpoint in before.advertised_broker_listeners:
        if endpoint.name not in new:
            _invalid_request(f"listeners must keep {endpoint.name}, which is advertised.")
    for name in old.keys() & new.keys():
        if old[name] != new[name]:
            _invalid_request(f"Listener {name} is open, so its protocol must stay {old[name]}.")
        if _fixed_configs(before, name) != _fixed_configs(after_change, name):
            _invalid_request(f"Listener {name} is open, so its configs cannot change.")


def _fixed_configs(config: BrokerConfig, listener: str) -> dict[str, str]:
    """The configs of one listener that cannot change while it is open."""
    prefix = f"listener.name.{listener.lower()}."
    return {
        base: value
        for name, value in config.originals.items()
        if (base := name.removeprefix(prefix)) != name
        and base not in definitions.CLUSTER_LEVEL_LISTENER
        and getattr(definitions.BROKER.get(base), "dynamic", "R") != "L"
    }


def _invalid_request(message: str) -> NoReturn:
    raise KafkaError(ErrorCode.INVALID_REQUEST, message)
