"""Parses a consumer's settings, given as a dict with Kafka's names or as Python keywords."""

import re
from annotationlib import type_repr
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import fields
from typing import Any, Final

from barnabas.client import unsupported_configs
from barnabas.client.config import ClientConfig
from barnabas.client.consumer.config import ConsumerConfig
from barnabas.client.consumer.decoding import Decoder
from barnabas.client.consumer.running import ConsumerSettings
from barnabas.client.producer.settings import CLIENT, named
from barnabas.host.credentials.properties_file import warn_once
from barnabas.serialization.conversion import conversion
from barnabas.wire.addresses import DEFAULT, parse_addresses

DESERIALIZERS: Final = ("key.deserializer", "value.deserializer")
_LISTS: Final = frozenset({"partition.assignment.strategy"})
_PROTOCOL_OF: Final = {
    "group.remote.assignor": "consumer",
    "partition.assignment.strategy": "classic",
    "session.timeout.ms": "classic",
    "heartbeat.interval.ms": "classic",
}
"""The settings that only one `group.protocol` uses."""
_BOOLEANS: Final = {"true": True, "false": False}


def topics_and_config(
    what: Sequence[object],
) -> tuple[list[str] | re.Pattern[str] | None, Mapping[str, object] | None]:
    """Split the constructor's positional arguments into the subscription and the settings.

    The subscription is topics, lists of topics, or one pattern, and the settings are one dict.
    Raises `TypeError` for any other argument, and `ValueError` for any other combination.
    """
    configs = [each for each in what if isinstance(each, Mapping)]
    topics: list[str] = []
    patterns: list[re.Pattern[str]] = []
    for given in what:
        if isinstance(given, Mapping):
            continue
        several = isinstance(given, Iterable) and not isinstance(given, str | bytes)
        for each in _items(given) if several else (given,):
            if isinstance(each, str):
                topics.append(each)
            elif isinstance(each, re.Pattern):
                patterns.append(each)
            else:
                raise TypeError(
                    f"a topic is a str, not {each!r}; to read single partitions, call assign()"
                )
    if len(configs) > 1 or len(patterns) > 1 or (patterns and topics):
        raise ValueError("give topics, or one pattern; and at most one dict of settings")
    return (patterns[0] if patterns else topics or None), (configs[0] if configs else None)


def consumer_settings(
    config: Mapping[str, object] | None, options: Mapping[str, object]
) -> ConsumerSettings:
    """Parse a consumer's settings.

    Raises `ValueError`. For an unknown setting, the message suggests the closest name.
    """
    kinds = {_dotted(field.name): field for field in fields(ConsumerConfig)}
    known = (*kinds, *CLIENT, *DESERIALIZERS, "bootstrap.servers")
    given = named(config, options, known, unsupported_configs.CONSUMER)
    addresses = parse_addresses(given.pop("bootstrap.servers", DEFAULT))
    key, value = (conversion(name, given.pop(name, None)) for name in DESERIALIZERS)
    client: dict[str, Any] = {}
    consumer: dict[str, Any] = {}
    for name, wanted in given.items():
        if name in kinds:
            field = kinds[name]
            consumer[field.name] = _parsed(name, type_repr(field.type), wanted)
        if name in CLIENT:
            setting = CLIENT[name]
            parsed = setting.parse(name, wanted)
            if setting.owner == "client":
                client[setting.field] = parsed
    for name, protocol in _PROTOCOL_OF.items():
        if given.get(name) and consumer.get("group_protocol", "classic") != protocol:
            warn_once(f"{name} has no effect without group.protocol={protocol}")
    decoder = Decoder(key, value) if key or value else None
    tails = "auto_offset_reset" not in consumer and consumer.get("group_id") is None
    return ConsumerSettings(
        addresses, ClientConfig(**client), ConsumerConfig(**consumer), decoder, tails
    )


def _parsed(name: str, kind: str, value: object) -> object:
    if name in _LISTS:
        parts: Iterable[object] = value.split(",") if isinstance(value, str) else _items(value)
        return tuple(part.strip() if isinstance(part, str) else part for part in parts)
    if value is None and kind.endswith("None"):
        return None
    if kind.startswith("int"):
        return _number(name, value)
    if kind == "bool":
        text = str(value).lower()
        if text not in _BOOLEANS:
            raise ValueError(f"{name}: {value!r} is neither true nor false")
        return _BOOLEANS[text]
    if not isinstance(value, str):
        raise ValueError(f"{name}: {value!r} is not a string")
    return value


def _items(value: object) -> Iterable[object]:
    return value if isinstance(value, Iterable) else (value,)


def _number(name: str, value: object) -> int:
    try:
        if isinstance(value, bool) or not isinstance(value, int | str):
            raise ValueError
        number = int(value)
        if not 0 <= number < 1 << 31:
            raise ValueError
    except ValueError:
        raise ValueError(f"{name}: {value!r} is not a non-negative number") from None
    return number


def _dotted(name: str) -> str:
    return name.replace("_", ".")
