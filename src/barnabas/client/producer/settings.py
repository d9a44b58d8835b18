"""Parses client settings, given as a dict with Kafka's names or as keyword arguments."""

from collections.abc import Callable, Iterable, Mapping
from difflib import get_close_matches
from typing import Any, Final, NamedTuple

from barnabas.client import librdkafka_names, unsupported_configs
from barnabas.client.config import ClientConfig, ProducerConfig
from barnabas.client.producer.encoding import Encoder
from barnabas.client.producer.partitioner import HASHES
from barnabas.host.credentials.properties_file import warn_once
from barnabas.records.compression import Codec
from barnabas.security.settings import CLIENT_NAMES, client_security
from barnabas.security.target import of_connections
from barnabas.security.unused import unused_by_client
from barnabas.serialization.conversion import conversion
from barnabas.wire.addresses import DEFAULT, parse_addresses

_MAX_INT: Final = 0x7FFFFFFF


class ProducerSettings(NamedTuple):
    """The parsed settings of a producer."""

    addresses: tuple[tuple[str, int], ...]
    client: ClientConfig
    producer: ProducerConfig
    encoder: Encoder | None = None


class _Setting(NamedTuple):
    """How to handle one setting.

    `parse` validates the value, which is stored in `field` of the group of settings named by
    `owner` (`client`, `producer`, ...).
    """

    owner: str
    field: str
    parse: Callable[[str, object], object]


def _number(low: int, high: int = _MAX_INT) -> Callable[[str, object], int]:
    def parse(name: str, value: object) -> int:
        if isinstance(value, bool) or not isinstance(value, int | str):
            raise ValueError(f"{name}: {value!r} is not a number")
        try:
            number = int(value)
        except ValueError:
            raise ValueError(f"{name}: {value!r} is not a number") from None
        if not low <= number <= high:
            raise ValueError(f"{name}: {number} is not between {low} and {high}")
        return number

    return parse


def _choice(known: Mapping[str, object]) -> Callable[[str, object], object]:
    def parse(name: str, value: object) -> object:
        text = str(value).lower()
        if text not in known:
            raise ValueError(f"{name}: {value!r} is none of {', '.join(known)}")
        return known[text]

    return parse


def _text(name: str, value: object) -> str:
    if not isinstance(value, str):
        raise ValueError(f"{name}: {value!r} is not a string")
    return value


_BOOLEANS: Final = {"true": True, "false": False}
_ACKS: Final = {"all": -1, "-1": -1, "0": 0, "1": 1}
_CODECS: Final = {codec.name.lower(): codec for codec in Codec}
_NATURAL: Final = _number(0)
_POSITIVE: Final = _number(1)
_BOOLEAN: Final = _choice(_BOOLEANS)

CLIENT: Final = {
    "client.id": _Setting("client", "client_id", _text),
    "request.timeout.ms": _Setting("client", "request_timeout_ms", _POSITIVE),
    "socket.connection.setup.timeout.ms": _Setting(
        "client", "socket_connection_setup_timeout_ms", _POSITIVE
    ),
    "socket.connection.setup.timeout.max.ms": _Setting(
        "client", "socket_connection_setup_timeout_max_ms", _POSITIVE
    ),
    "reconnect.backoff.ms": _Setting("client", "reconnect_backoff_ms", _NATURAL),
    "reconnect.backoff.max.ms": _Setting("client", "reconnect_backoff_max_ms", _NATURAL),
    "retry.backoff.ms": _Setting("client", "retry_backoff_ms", _NATURAL),
    "retry.backoff.max.ms": _Setting("client", "retry_backoff_max_ms", _NATURAL),
    "metadata.max.age.ms": _Setting("client", "metadata_max_age_ms", _NATURAL),
    "metadata.recovery.strategy": _Setting(
        "client", "rebootstrap", _choice({"rebootstrap": True, "none": False})
    ),
    "default.api.timeout.ms": _Setting("client", "api_timeout_ms", _NATURAL),
    "security.protocol": _Setting("client", "security", lambda _, value: value),
}
PRODUCER: Final = {
    "acks": _Setting("producer", "acks", _choice(_ACKS)),
    "enable.idempotence": _Setting("producer", "enable_idempotence", _BOOLEAN),
    "batch.size": _Setting("producer", "batch_size", _NATURAL),
    "linger.ms": _Setting("producer", "linger_ms", _NATURAL),
    "compression.type": _Setting("producer", "compression", _choice(_CODECS)),
    "compression.gzip.level": _Setting("level", "gzip", _number(-1, 9)),
    "compression.lz4.level": _Setting("level", "lz4", _number(1, 17)),
    "compression.zstd.level": _Setting("level", "zstd", _number(-131_072, 22)),
    "delivery.timeout.ms": _Setting("producer", "delivery_timeout_ms", _NATURAL),
    "max.in.flight.requests.per.connection": _Setting("producer", "max_in_flight", _POSITIVE),
    "max.request.size": _Setting("producer", "max_request_size", _NATURAL),
    "buffer.memory": _Setting("producer", "buffer_memory", _number(1, 1 << 62)),
    "max.block.ms": _Setting("producer", "max_block_ms", _NATURAL),
    "transactional.id": _Setting("producer", "transactional_id", _text),
    "transaction.timeout.ms": _Setting("producer", "transaction_timeout_ms", _POSITIVE),
    "retries": _Setting("producer", "retries", _NATURAL),
    "partitioner": _Setting("producer", "partitioner", _choice({name: name for name in HASHES})),
    "partitioner.ignore.keys": _Setting("producer", "partitioner_ignore_keys", _BOOLEAN),
    "partitioner.adaptive.partitioning.enable": _Setting(
        "producer", "partitioner_adaptive_partitioning_enable", _BOOLEAN
    ),
    "key.serializer": _Setting("serializer", "key", conversion),
    "value.serializer": _Setting("serializer", "value", conversion),
}
_DEFAULTS: Final = ProducerConfig()
_CLIENT_DEFAULTS: Final = ClientConfig()
_BOOTSTRAP: Final = "bootstrap.servers"


def producer_settings(
    config: Mapping[str, object] | None, options: Mapping[str, object]
) -> ProducerSettings:
    """Parse a producer's settings.

    As in Kafka, idempotence is on by default unless `acks`, `retries` or the in-flight limit rule
    it out. Raises `ValueError`, which suggests the nearest name for an unknown setting.
    """
    given = named(config, options, (*CLIENT, *PRODUCER, _BOOTSTRAP), unsupported_configs.PRODUCER)
    addresses = parse_addresses(given.pop(_BOOTSTRAP, DEFAULT))
    client: dict[str, Any] = {}
    producer: dict[str, Any] = {}
    levels: dict[str, Any] = {}
    serializers: dict[str, Any] = {"key": None, "value": None}
    owners = {
        "client": client,
        "producer": producer,
        "level": levels,
        "serializer": serializers,
    }
    for name, value in given.items():
        setting = CLIENT.get(name) or PRODUCER[name]
        owners[setting.owner][setting.field] = setting.parse(name, value)
    for field in ("retry_backoff_ms", "retry_backoff_max_ms"):
        if field in client:
            producer[field] = client[field]
    producer["compression_level"] = levels.get(producer.get("compression", Codec.NONE).name.lower())
    if levels and producer["compression_level"] is None:
        codec = min(levels)
        warn_once(f"compression.{codec}.level has no effect without compression.type={codec}")
    producer.setdefault(
        "enable_idempotence",
        producer.get("acks", -1) == -1
        and producer.get("retries", 1) > 0
        and producer.get("max_in_flight", 1) <= 5,
    )
    if not {"message.timeout.ms", "message_timeout_ms"}.isdisjoint([*(config or ()), *options]):
        # librdkafka allows `message.timeout.ms` to be shorter than the request timeout, so shorten
        # the request timeout to fit.
        left = producer["delivery_timeout_ms"] - producer.get("linger_ms", _DEFAULTS.linger_ms)
        most = client.get("request_timeout_ms", _CLIENT_DEFAULTS.request_timeout_ms)
        client["request_timeout_ms"] = max(min(left, most), 1)
    # A producer's only wait under `api_timeout_ms` is that for its first connection.
    client.setdefault("api_timeout_ms", producer.get("max_block_ms", _DEFAULTS.max_block_ms))
    _reconcile_times(client, producer)
    encoder = Encoder(**serializers) if any(serializers.values()) else None
    return ProducerSettings(addresses, ClientConfig(**client), ProducerConfig(**producer), encoder)


def _reconcile_times(client: dict[str, Any], producer: dict[str, Any]) -> None:
    """Ensure that `delivery.timeout.ms` is at least `linger.ms` + `request.timeout.ms`.

    The default is increased if necessary. An explicit value that is too low raises `ValueError`.
    """
    least = producer.get("linger_ms", _DEFAULTS.linger_ms) + client.get(
        "request_timeout_ms", _CLIENT_DEFAULTS.request_timeout_ms
    )
    if producer.get("delivery_timeout_ms", least) < least:
        raise ValueError(
            f"delivery.timeout.ms is less than linger.ms + request.timeout.ms ({least})"
        )
    producer.setdefault("delivery_timeout_ms", max(_DEFAULTS.delivery_timeout_ms, least))


def named(
    config: Mapping[str, object] | None,
    options: Mapping[str, object],
    known: Iterable[str],
    unsupported: unsupported_configs.UnsupportedConfigs,
) -> dict[str, object]:
    """Merge `config` and `options` under Kafka's names, dropping settings without an effect here.

    Raises `ValueError` for a setting that is unsupported, or is in neither `known` nor
    `unsupported`. Raises `TypeError` if `config` is not a mapping, such as a bare address.
    """
    if isinstance(config, str):
        raise TypeError(f"settings have names: bootstrap_servers={config!r}")
    if config is not None and not isinstance(config, Mapping):
        raise TypeError(f"settings are a dict or keyword arguments, not a {type(config).__name__}")
    ours = tuple(known)
    names = {
        name.replace(".", "_"): name
        for name in (*librdkafka_names.names_for(ours), *ours, *unsupported, *CLIENT_NAMES)
    }
    dotted = set(names.values())
    found = dict(config or {})
    for option, value in options.items():
        # `**{"linger.ms": 5}` works like `linger_ms=5`.
        name = names.get(option, option)
        if name not in dotted:
            raise ValueError(_unknown(option, names))
        if name in found:
            raise ValueError(f"{name} is given twice")
        found[name] = value
    given, found = found, {}
    for name, value in given.items():
        if name in dotted:
            found[name] = value
        elif name not in unsupported_configs.PROVIDERS_FILE:
            raise ValueError(_unknown(name, dotted))
    security = client_security(found)
    object.__setattr__(security, "source", {_BOOTSTRAP: DEFAULT, **of_connections(found)})
    for sentence in unused_by_client(found, security):
        warn_once(sentence)
    found = {name: value for name, value in found.items() if name not in CLIENT_NAMES}
    settings = unsupported_configs.settled(librdkafka_names.translated(found), unsupported)
    has_levels = str(settings.get("compression.type")).lower() in ("gzip", "lz4", "zstd")
    if str(found.get(librdkafka_names.LEVEL, -1)) != "-1" and not has_levels:
        warn_once("compression.level has no effect unless compression.type is gzip, lz4 or zstd")
    return {**settings, "security.protocol": security}


def without_none(**keywords: object) -> dict[str, object]:
    """Return the keyword arguments that are not None."""
    return {name: value for name, value in keywords.items() if value is not None}


def setting_name(keyword: str) -> str:
    """Return the setting's name for a keyword argument. Names like `oauth_cb` stay unchanged."""
    return keyword if keyword in CLIENT_NAMES else keyword.replace("_", ".")


def _unknown(name: str, known: Iterable[str]) -> str:
    near = get_close_matches(str(name), list(known), n=1)
    return f"unknown setting {name!r}" + (f"; did you mean {near[0]!r}?" if near else "")
