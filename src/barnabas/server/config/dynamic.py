"""Dynamic broker configs: which configs may change at run time, and at which level.

A value set for one broker takes precedence over a value set for all brokers. Both take precedence
over the static file, and the default comes last.
"""

from collections.abc import Mapping, MutableMapping
from typing import Final, cast

from barnabas.server.config import definitions, own
from barnabas.server.config.keys import ConfigKey
from barnabas.server.config.values import ConfigError, read

_HOURS: Final = ("log.roll.ms", "log.roll.hours")
_JITTER: Final = ("log.roll.jitter.ms", "log.roll.jitter.hours")
_RETENTION: Final = ("log.retention.ms", "log.retention.minutes", "log.retention.hours")
_FLUSH: Final = ("log.flush.interval.ms", "log.flush.scheduler.interval.ms")
_LISTENER: Final = "listener.name."


def key_of(name: str) -> ConfigKey | None:
    """Return the definition of a Kafka or Barnabas broker config, or None if the name is unknown.

    `listener.name.LISTENER.CONFIG` and `listener.name.LISTENER.MECHANISM.CONFIG` have the
    definition of CONFIG.
    """
    found = definitions.BROKER.get(name) or own.BROKER.get(name)
    if found is not None:
        return found
    base = listener_base(name)
    return None if base is None else definitions.BROKER.get(base)


def listener_base(name: str) -> str | None:
    """Return CONFIG for `listener.name.LISTENER.[MECHANISM.]CONFIG`, and None for other names."""
    if not name.startswith(_LISTENER):
        return None
    _, dot, base = name[len(_LISTENER) :].partition(".")
    if not dot:
        return None
    return next((c for c in sorted(definitions.LISTENER_MECHANISM) if base.endswith(c)), base)


def synonyms(name: str, *, listeners: bool = True) -> tuple[str, ...]:
    """Return the broker configs that can supply the value of `name`, highest precedence first.

    If `listeners` is true, a config with a listener's prefix has the unprefixed config as a
    synonym.
    """
    if name in _HOURS:
        return _HOURS
    if name in _JITTER:
        return _JITTER
    if name in _RETENTION:
        return _RETENTION
    if name == _FLUSH[0]:
        return _FLUSH
    base = listener_base(name) if listeners else None
    return (name,) if base is None else (name, base)


def override(properties: MutableMapping[str, str], changes: Mapping[str, str]) -> None:
    """Apply `changes` to `properties`, in place.

    The synonyms of each changed config are removed first. A higher level therefore always wins. For
    example, `log.roll.hours` in `changes` replaces `log.roll.ms` in `properties`, although
    `log.roll.ms` would win within one level.
    """
    for name, value in changes.items():
        for synonym in synonyms(name, listeners=False):
            properties.pop(synonym, None)
        properties[name] = value


def applicable(stored: Mapping[str, str], *, per_broker: bool) -> dict[str, str]:
    """Return the dynamic configs from the metadata log that can take effect.

    A log written by another release can hold unparsable values, configs that are not dynamic, or
    configs at the wrong level. These are ignored, as in Kafka.
    """
    return {
        name: value
        for name, value in stored.items()
        if problem(name, value, per_broker=per_broker) is None
    }


def problem(name: str, value: str, *, per_broker: bool) -> str | None:
    """Return the reason why `name`=`value` may not be set at run time, or None if it may.

    Unknown names are allowed, as in Kafka, where plug-ins read them.
    """
    base = listener_base(name)
    own_key = own.BROKER.get(name)
    exact = own_key or definitions.BROKER.get(name)
    if exact is not None and exact.dynamic == "R":
        return f"{name} cannot change at run time; set it in the file and start the node again."
    if exact is not None and exact.dynamic == "L":
        return f"{name} can change at run time only with a listener's prefix, listener.name.NAME."
    if per_broker and own_key is not None:
        return f"{name} can be set for the whole cluster only, not for one broker."
    if not per_broker and _is_per_broker(exact, base):
        return f"{name} can be set for one broker only, not for the whole cluster."
    key = exact if base is None else definitions.BROKER.get(base)
    if key is None or (key.dynamic == "R" and base is not None):
        # Kafka does not validate a listener's config here unless the config is dynamic.
        return None
    try:
        read(key, value)
    except ConfigError as error:
        return str(error)
    return None


def _is_per_broker(exact: ConfigKey | None, base: str | None) -> bool:
    if base is not None:
        return base not in definitions.CLUSTER_LEVEL_LISTENER
    return exact is not None and exact.dynamic == "B"


def is_dynamic(name: str) -> bool:
    """Whether DescribeConfigs reports the broker config as changeable, rather than read-only."""
    key = definitions.BROKER.get(name) or own.BROKER.get(name)
    return key is not None and key.dynamic != "R"


_CLAMPED: Final = tuple(
    (
        f"group.{kind}.assignment.interval.ms",
        f"group.{kind}.min.assignment.interval.ms",
        f"group.{kind}.max.assignment.interval.ms",
    )
    for kind in ("consumer", "share", "streams")
)


def clamp(originals: MutableMapping[str, str]) -> None:
    """Clamp each `group.KIND.assignment.interval.ms` to its configured minimum and maximum."""
    for name, lowest, highest in _CLAMPED:
        if name in originals:
            low, value, high = (_int(originals, each) for each in (lowest, name, highest))
            originals[name] = str(max(low, min(high, value)))


def _int(originals: Mapping[str, str], name: str) -> int:
    key = definitions.BROKER[name]
    text = originals.get(name, key.default)
    return cast(int, read(key, cast(str, text)))
