"""Validates topic configs, and computes their effective values.

A config that the topic sets itself is an *override*. Without an override, the topic inherits the
value of the corresponding broker config, such as `log.retention.ms` for `retention.ms`. The
broker's value is looked up in this order: dynamic for this broker, dynamic for the cluster, static,
default.
"""

from collections.abc import Mapping
from dataclasses import fields
from functools import partial
from typing import Any, Final, cast

from barnabas.server.config import definitions, own, remote, schema_validation
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.keys import ConfigKey
from barnabas.server.config.log_config import LogConfig
from barnabas.server.config.values import ConfigError, Value, default, read
from barnabas.wire.errors import ErrorCode, KafkaError

MAX_VALUE_LENGTH: Final = 32767
"""The longest config value in the metadata log, in characters (KIP-866's record limits)."""

# Topic configs that inherit from several broker configs, each with the `BrokerConfig` property that
# combines those.
_MERGED: Final = {
    "segment.ms": "log_roll_ms",
    "segment.jitter.ms": "log_roll_jitter_ms",
    "retention.ms": "log_retention_ms",
    "flush.ms": "log_flush_interval_ms",
}

# A field of `LogConfig` has its config's name, without `barnabas.` and with underscores for dots.
# The exceptions are listed. A field that matches no config fails here, at the import.
_NAMED: Final = {
    **{n.removeprefix(own.PREFIX).replace(".", "_"): n for n in (*definitions.TOPIC, *own.TOPIC)},
    "timestamp_type": "message.timestamp.type",
    "timestamp_before_max_ms": "message.timestamp.before.max.ms",
    "timestamp_after_max_ms": "message.timestamp.after.max.ms",
    "leader_throttled_replicas": "leader.replication.throttled.replicas",
    "follower_throttled_replicas": "follower.replication.throttled.replicas",
    "unclean_leader_election": "unclean.leader.election.enable",
    "remote_storage": "remote.storage.enable",
    "remote_copy_disable": "remote.log.copy.disable",
    "remote_delete_on_disable": "remote.log.delete.on.disable",
}
_CONFIG_OF_FIELD: Final = {
    each.name: _NAMED[each.name] for each in fields(LogConfig) if each.name != "schema_rules"
}


def key_of(name: str) -> ConfigKey | None:
    """Return the definition of a Kafka or Barnabas topic config, or None if the name is unknown."""
    return definitions.TOPIC.get(name) or own.TOPIC.get(name)


def node_value(config: BrokerConfig, name: str) -> Value:
    """The value of a topic config for topics that do not set it.

    Raises:
        KeyError: no such topic config.
    """
    if name == own.ACK_MODE:
        return config.ack_mode
    if name in own.TOPIC:
        return default(own.TOPIC[name])
    if name in _MERGED:
        return cast(Value, getattr(config, _MERGED[name]))
    synonyms = definitions.TOPIC_SYNONYMS.get(name)
    if synonyms is None:
        return default(definitions.TOPIC[name])
    return config.value(synonyms[0][0])


def effective(config: BrokerConfig, overrides: Mapping[str, str], name: str) -> Value:
    """Return the effective value of one topic config: its override, or else the node's value.

    Raises:
        KeyError: no such topic config.
        ConfigError: the override is invalid. This cannot happen after `validate_topic_configs`.
    """
    key = key_of(name)
    if key is None:
        raise KeyError(name)
    return read(key, overrides[name]) if name in overrides else node_value(config, name)


def validate_topic_configs(
    config: BrokerConfig,
    configs: Mapping[str, str | None],
    existing: Mapping[str, str] | None = None,
) -> None:
    """Validate the complete set of configs that a topic would have after a change.

    `configs` is the set after the change, in which a null value is an error. `existing` is the set
    before the change.

    Raises:
        KafkaError: INVALID_CONFIG, with a message.
    """
    nulls = sorted(name for name, value in configs.items() if value is None)
    if nulls:
        raise _refused(f"{', '.join(nulls)}: a topic config must not be null.")
    overrides = cast("Mapping[str, str]", configs)
    for name, text in overrides.items():
        _check_one(name, text)
    lowest = cast(int, effective(config, overrides, "min.compaction.lag.ms"))
    highest = cast(int, effective(config, overrides, "max.compaction.lag.ms"))
    if lowest > highest:
        raise _refused(
            f"min.compaction.lag.ms ({lowest}) must not be more than "
            f"max.compaction.lag.ms ({highest})."
        )
    _check_store(config, overrides, existing or {})
    _check_remote(config, overrides, existing or {})


def _check_one(name: str, text: str) -> None:
    key = key_of(name)
    if key is None:
        raise _refused(f"{name} is not a topic config.")
    if utf16_length(text) > MAX_VALUE_LENGTH:
        raise _refused(f"The value of {name} is longer than {MAX_VALUE_LENGTH} characters.")
    try:
        read(key, text)
    except ConfigError as error:
        raise _refused(str(error)) from None


def store_partitions(overrides: Mapping[str, str]) -> int:
    """The number of partitions with keys if a topic is an event store, and otherwise 0."""
    text = overrides.get(own.EVENTS)
    valid = text is not None and _is_valid(own.EVENTS, text)
    return cast(int, read(own.TOPIC[own.EVENTS], overrides[own.EVENTS])) if valid else 0


def _check_store(
    config: BrokerConfig, overrides: Mapping[str, str], existing: Mapping[str, str]
) -> None:
    """Refuse configs under which an event store could lose events, or its keys would move."""
    before, after = store_partitions(existing), store_partitions(overrides)
    if before and after != before:
        raise _refused(
            f"{own.EVENTS} must stay {before}: the topic is an event store, whose keys would move "
            "or lose their protection. To end a store, delete its topic."
        )
    if not after:
        return
    from barnabas.wire.events import KEEP

    # The topic must set these itself, because a broker's defaults may change at any time.
    if wrong := [
        f"{name}={text}"
        for name, text in KEEP.items()
        if name not in overrides
        or effective(config, overrides, name) != read(definitions.TOPIC[name], text)
    ]:
        raise _refused(f"An event store keeps every event, so it must set {', '.join(wrong)}.")
    if effective(config, overrides, "remote.storage.enable"):
        raise _refused("An event store keeps its events on disk, so it can't use tiered storage.")


def _check_remote(
    config: BrokerConfig, overrides: Mapping[str, str], existing: Mapping[str, str]
) -> None:
    if effective(config, overrides, "remote.storage.enable"):
        for problem in remote.topic_problems(config, partial(effective, config, overrides)):
            raise _refused(problem)
        return
    was_on = existing.get("remote.storage.enable", "").lower() == "true"
    if was_on and not effective(config, overrides, "remote.log.delete.on.disable"):
        raise _refused(
            "remote.storage.enable can become false only with remote.log.delete.on.disable=true."
        )


def _refused(message: str) -> KafkaError:
    return KafkaError(ErrorCode.INVALID_CONFIG, message)


def utf16_length(text: str) -> int:
    """The length of `text` as Java counts it."""
    return len(text) + sum(1 for char in text if char > "\uffff")


def log_config(config: BrokerConfig, overrides: Mapping[str, str]) -> LogConfig:
    """Build the effective configuration of a topic's logs.

    Unknown and invalid overrides are ignored. A metadata log that another release wrote may hold
    some.
    """
    valid = {name: text for name, text in overrides.items() if _is_valid(name, text)}
    value_of = partial(effective, config, valid)
    values: dict[str, Any] = {field: value_of(name) for field, name in _CONFIG_OF_FIELD.items()}
    values |= {field: frozenset(each) for field, each in values.items() if isinstance(each, tuple)}
    values["segment_bytes"] = value_of("internal.segment.bytes") or values["segment_bytes"]
    values["cleanup_policy"] = frozenset(map(str.lower, values["cleanup_policy"]))
    return LogConfig(**values, schema_rules=schema_validation.schema_rules(value_of))


def _is_valid(name: str, text: str) -> bool:
    key = key_of(name)
    if key is None:
        return False
    try:
        read(key, text)
    except ConfigError:
        return False
    return True
