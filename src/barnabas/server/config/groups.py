"""Validates the configs of groups and of client metrics subscriptions."""

import math
import re
from collections.abc import Mapping
from typing import Final, NoReturn, cast

from barnabas.server.config import definitions, own
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.values import ConfigError, Value, default, read
from barnabas.wire.errors import ErrorCode, KafkaError

_MATCH_KEYS: Final = frozenset(
    {
        "client_instance_id",
        "client_id",
        "client_software_name",
        "client_software_version",
        "client_source_address",
        "client_source_port",
    }
)
_MIN_INTERVAL_MS: Final = 100
_MAX_INTERVAL_MS: Final = 3_600_000

# Each row has a group config, and the broker configs that hold its minimum and its maximum. None
# means that there is no such limit.
_BOUNDED: Final = (
    *(
        (f"{kind}.{what}", f"group.{kind}.min.{what}", f"group.{kind}.max.{what}")
        for kind in ("consumer", "share", "streams")
        for what in ("heartbeat.interval.ms", "session.timeout.ms")
    ),
    *(
        (f"share.{what}", f"group.share.min.{what}", f"group.share.max.{what}")
        for what in (
            "record.lock.duration.ms",
            "delivery.count.limit",
            "partition.max.record.locks",
        )
    ),
    ("streams.num.standby.replicas", None, "group.streams.max.standby.replicas"),
    ("streams.task.offset.interval.ms", "group.streams.min.task.offset.interval.ms", None),
)
# Rows like those of `_BOUNDED`, but checked only if the group sets the config. Otherwise the group
# uses the broker's value, which can change at run time.
_BOUNDED_IF_SET: Final = tuple(
    (f"{kind}.{what}", f"group.{kind}.min.{what}", f"group.{kind}.max.{what}")
    for kind in ("consumer", "share", "streams")
    for what in ("assignment.interval.ms",)
)


def validate_group_configs(
    config: BrokerConfig, group: str, configs: Mapping[str, str | None]
) -> None:
    """Validate the complete set of configs that a group would have after a change.

    A config that is not set is checked with its built-in default, as in Kafka.

    Raises:
        KafkaError: INVALID_REQUEST if the group has no name, and otherwise INVALID_CONFIG.
    """
    if not group:
        raise KafkaError(ErrorCode.INVALID_REQUEST, "A group needs a name.")
    values: dict[str, Value] = {name: default(key) for name, key in definitions.GROUP.items()}
    for name, text in configs.items():
        key = definitions.GROUP.get(name) or own.GROUP.get(name)
        if key is None:
            _invalid_config(f"{name} is not a group config.")
        if text is None:
            _invalid_config(f"{name}: a group config must not be null.")
        try:
            values[name] = read(key, text)
        except ConfigError as error:
            _invalid_config(str(error))
    if str(values["errors.deadletterqueue.topic.name"]).startswith("__"):
        _invalid_config("errors.deadletterqueue.topic.name must not start with __.")
    for pair in cast("tuple[str, ...]", values.get(own.DEAD_LETTER_TOPICS, ())):
        if not re.fullmatch(r"[\w.-]+:(?!__)[\w.-]+", pair, re.ASCII):
            _invalid_config(f"{own.DEAD_LETTER_TOPICS}: {pair!r} is not TOPIC:DEAD_LETTER_TOPIC.")
    if math.isnan(cast(float, values.get(own.REDELIVERY_MULTIPLIER, 1))):
        _invalid_config(f"{own.REDELIVERY_MULTIPLIER} must be a number.")
    set_here = [rule for rule in _BOUNDED_IF_SET if rule[0] in configs]
    for name, lowest, highest in (*_BOUNDED, *set_here):
        value = cast(int, values[name])
        if lowest is not None and value < config.get_int(lowest):
            _invalid_config(f"{name} must be at least {lowest}, which is {config.get_int(lowest)}.")
        if highest is not None and value > config.get_int(highest):
            _invalid_config(
                f"{name} must be at most {highest}, which is {config.get_int(highest)}."
            )
    if values["streams.assignor.name"] not in (None, "sticky"):
        _invalid_config("streams.assignor.name must be sticky, the only assignor.")
    for kind in ("consumer", "share", "streams"):
        session, heartbeat = f"{kind}.session.timeout.ms", f"{kind}.heartbeat.interval.ms"
        if cast(int, values[session]) <= cast(int, values[heartbeat]):
            _invalid_config(f"{session} must be more than {heartbeat}.")


def validate_client_metrics_configs(name: str, configs: Mapping[str, str | None]) -> None:
    """Validate the complete set of configs of a client metrics subscription (KIP-714).

    Raises:
        KafkaError: INVALID_REQUEST for a missing name, an unknown config or an interval out of
            range. INVALID_CONFIG for any other problem.
    """
    if not name:
        raise KafkaError(ErrorCode.INVALID_REQUEST, "A metrics subscription needs a name.")
    for config, text in configs.items():
        if text is None:
            _invalid_config(f"{config}: a client metrics config must not be null.")
    for config in configs:
        if config not in definitions.CLIENT_METRICS:
            raise KafkaError(ErrorCode.INVALID_REQUEST, f"{config} is not a client metrics config.")
    for config, text in configs.items():
        try:
            value = read(definitions.CLIENT_METRICS[config], cast(str, text))
        except ConfigError as error:
            _invalid_config(str(error))
        if config == "interval.ms":
            _check_interval(cast(int, value))
        if config == "match":
            _check_match(cast("tuple[str, ...]", value))


def _check_interval(interval_ms: int) -> None:
    if not _MIN_INTERVAL_MS <= interval_ms <= _MAX_INTERVAL_MS:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            f"interval.ms must be {_MIN_INTERVAL_MS} to {_MAX_INTERVAL_MS}.",
        )


def _check_match(patterns: tuple[str, ...]) -> None:
    for pattern in patterns:
        key, equals, expression = pattern.partition("=")
        try:
            re.compile(expression.strip())
            good = bool(equals) and "=" not in expression and expression != ""
        except re.error, RecursionError, OverflowError:
            good = False
        if not good or key.strip() not in _MATCH_KEYS:
            _invalid_config(f"match: {pattern} is not KEY=PATTERN with a known key.")


def _invalid_config(message: str) -> NoReturn:
    raise KafkaError(ErrorCode.INVALID_CONFIG, message)
