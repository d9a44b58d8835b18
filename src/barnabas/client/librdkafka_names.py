"""librdkafka's names and values for settings that this client has under Java's names."""

from collections.abc import Callable, Container
from typing import Final, NamedTuple

_MAX_INT: Final = 0x7FFFFFFF


class Alias(NamedTuple):
    """The Java name of a setting, and how librdkafka's value is converted."""

    name: str
    convert: Callable[[object], object] = lambda value: value


def _kibibytes(value: object) -> object:
    return min(int(str(value)) * 1024, _MAX_INT) if str(value).isdecimal() else value


def _unlimited_at(marker: str) -> Callable[[object], object]:
    return lambda value: _MAX_INT if str(value) == marker else value


ALIASES: Final = {
    "auto.commit.enable": Alias("enable.auto.commit"),
    "compression.codec": Alias("compression.type"),
    "fetch.message.max.bytes": Alias("max.partition.fetch.bytes"),
    "fetch.wait.max.ms": Alias("fetch.max.wait.ms"),
    "max.in.flight": Alias("max.in.flight.requests.per.connection"),
    "message.max.bytes": Alias("max.request.size"),
    "message.send.max.retries": Alias("retries"),
    "message.timeout.ms": Alias("delivery.timeout.ms", _unlimited_at("0")),
    "metadata.broker.list": Alias("bootstrap.servers"),
    "queue.buffering.max.kbytes": Alias("buffer.memory", _kibibytes),
    "queue.buffering.max.ms": Alias("linger.ms"),
    "queued.max.messages.kbytes": Alias("prefetch.bytes", _kibibytes),
    "request.required.acks": Alias("acks"),
    "socket.timeout.ms": Alias("request.timeout.ms"),
    "topic.metadata.refresh.interval.ms": Alias("metadata.max.age.ms", _unlimited_at("-1")),
}
NO_EFFECT: Final = (
    "api.version.fallback.ms",
    "api.version.request",
    "api.version.request.timeout.ms",
    "batch.num.messages",
    "broker.version.fallback",
    "log.connection.close",
    "queue.buffering.max.messages",
    "queued.min.messages",
    "socket.keepalive.enable",
    "socket.nagle.disable",
    "socket.receive.buffer.bytes",
    "socket.send.buffer.bytes",
)
"""Settings that tune librdkafka's internals. They are accepted and ignored."""
LEVEL: Final = "compression.level"
_RESETS: Final = {
    "smallest": "earliest",
    "beginning": "earliest",
    "largest": "latest",
    "end": "latest",
    "error": "none",
}


def names_for(known: Container[str]) -> list[str]:
    """librdkafka's names that a client with the `known` settings accepts."""
    level = [LEVEL] if "compression.type" in known else []
    return [*(name for name, alias in ALIASES.items() if alias.name in known), *level, *NO_EFFECT]


def translated(given: dict[str, object]) -> dict[str, object]:
    """Translate settings to Java's names and values.

    Raises `ValueError` if a setting is given under two names with different values.
    """
    found: dict[str, object] = {}
    for name, value in given.items():
        if name in NO_EFFECT:
            continue
        alias = ALIASES.get(name, Alias(name))
        converted = alias.convert(value)
        if alias.name in found and str(found[alias.name]) != str(converted):
            raise ValueError(f"{alias.name} is given twice, once under librdkafka's name")
        found[alias.name] = converted
    reset = found.get("auto.offset.reset")
    if isinstance(reset, str):
        found["auto.offset.reset"] = _RESETS.get(reset, reset)
    level, codec = found.pop(LEVEL, -1), str(found.get("compression.type")).lower()
    if str(level) != "-1" and codec in ("gzip", "lz4", "zstd"):
        found.setdefault(f"compression.{codec}.level", level)
    return found
