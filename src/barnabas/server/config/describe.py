"""Builds the entries of DescribeConfigs responses, for each type of resource.

Names, values, types, sources and synonyms are the same as in Apache Kafka 4.4.0. Entries are sorted
by name, whereas Kafka returns them in no particular order.

Most functions take `names`, which selects the configs to describe. None or an empty sequence
selects all. `overrides` are the configs that are set on the resource itself.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import IntEnum
from typing import Final, NamedTuple

from barnabas.server.config import definitions, dynamic, own, topics
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.keys import ConfigKey
from barnabas.server.config.values import ConfigError, read, to_text, trim


class ConfigSource(IntEnum):
    """Where a config's value comes from, numbered as on the wire."""

    UNKNOWN = 0
    TOPIC = 1
    DYNAMIC_BROKER = 2
    DYNAMIC_DEFAULT_BROKER = 3
    STATIC_BROKER = 4
    DEFAULT = 5
    DYNAMIC_BROKER_LOGGER = 6
    CLIENT_METRICS = 7
    GROUP = 8


TYPE_IDS: Final[Mapping[str, int]] = {
    "boolean": 1,
    "string": 2,
    "int": 3,
    "short": 4,
    "long": 5,
    "double": 6,
    "list": 7,
    "class": 8,
    "password": 9,
}
"""The number of each config type on the wire. An unknown type is sent as 0."""


class Synonym(NamedTuple):
    """One source of an entry's value. An entry lists its synonyms in order of precedence."""

    name: str
    value: str | None
    source: ConfigSource


class Entry(NamedTuple):
    """One described config. `value` is None when it is unset or sensitive."""

    name: str
    value: str | None
    source: ConfigSource
    type_id: int
    sensitive: bool
    read_only: bool
    synonyms: tuple[Synonym, ...]


def describe_topic(
    config: BrokerConfig, overrides: Mapping[str, str], names: Sequence[str] | None = None
) -> list[Entry]:
    """Describe the configs of a topic. `overrides` are those that the topic sets itself."""
    shown = [key.name for key in definitions.TOPIC.values() if not key.hidden]
    return [_topic_entry(config, overrides, name) for name in _select(shown, overrides, names)]


def with_defaults(entries: Iterable[Entry], defaults: Mapping[str, str]) -> Iterator[Entry]:
    """Yield `entries`, with the values in `defaults` for those that are not set."""
    for each in entries:
        if each.source is ConfigSource.DEFAULT and (value := defaults.get(each.name)):
            yield each._replace(value=value, synonyms=(Synonym(each.name, value, each.source),))
        else:
            yield each


def _topic_entry(config: BrokerConfig, overrides: Mapping[str, str], name: str) -> Entry:
    key = topics.key_of(name)
    value = None if key is None else _topic_value(config, overrides, key)
    primary = definitions.TOPIC_SYNONYMS.get(name)
    inherited = () if primary is None else _broker_synonyms(config, primary[0][0])
    return _entry(name, key, value, overrides, ConfigSource.TOPIC, inherited)


def _topic_value(config: BrokerConfig, overrides: Mapping[str, str], key: ConfigKey) -> str | None:
    try:
        return to_text(topics.effective(config, overrides, key.name))
    except ConfigError:  # another release stored an override that is invalid here
        return to_text(topics.node_value(config, key.name))


def _entry(
    name: str,
    key: ConfigKey | None,
    value: str | None,
    overrides: Mapping[str, str],
    source: ConfigSource,
    inherited: Iterable[Synonym],
) -> Entry:
    """Build one entry. An override in `overrides` takes precedence over the `inherited` synonyms."""
    sensitive = key is None or key.sensitive
    shown = None if sensitive else value
    first = (Synonym(name, shown, source),) if name in overrides else ()
    synonyms = (*first, *inherited)
    return Entry(
        name=name,
        value=shown,
        source=synonyms[0].source if synonyms else ConfigSource.DEFAULT,
        type_id=0 if key is None else TYPE_IDS[key.type],
        sensitive=sensitive,
        read_only=False,
        synonyms=synonyms,
    )


def _select(known: Iterable[str], also: Iterable[str], names: Sequence[str] | None) -> list[str]:
    """Return the `known` and the explicitly set (`also`) names, sorted and filtered by `names`."""
    everything = {*known, *also}
    return sorted(everything.intersection(names) if names else everything)


def describe_broker(config: BrokerConfig, names: Sequence[str] | None = None) -> Iterator[Entry]:
    """Describe this broker's configs.

    The entries are yielded one by one, because building all of them takes milliseconds.
    """
    shown = [k.name for k in definitions.BROKER.values() if not k.hidden and k.dynamic != "D"]
    for name in _select(shown, config.originals, names):
        yield _broker_entry(config, name, _broker_synonyms(config, name))


def describe_cluster(config: BrokerConfig, names: Sequence[str] | None = None) -> list[Entry]:
    """Describe the dynamic configs that are set for all brokers."""
    entries = []
    for name in _select((), config.cluster, names):
        synonyms = tuple(
            synonym
            for synonym in _broker_synonyms(config, name)
            if synonym.source is ConfigSource.DYNAMIC_DEFAULT_BROKER
        )
        entry = _broker_entry(config, name, synonyms)
        value = None if entry.sensitive else config.cluster[name]
        entries.append(entry._replace(value=value))
    return entries


def _broker_entry(config: BrokerConfig, name: str, synonyms: tuple[Synonym, ...]) -> Entry:
    key, sensitive = dynamic.key_of(name), _is_sensitive(name)
    return Entry(
        name=name,
        value=None if sensitive else _broker_value(config, name),
        source=synonyms[0].source if synonyms else ConfigSource.DEFAULT,
        type_id=0 if key is None else TYPE_IDS[key.type],
        sensitive=sensitive,
        read_only=not dynamic.is_dynamic(name),
        synonyms=synonyms,
    )


def _is_sensitive(name: str) -> bool:
    """Whether to hide a config's value. As in Kafka, that includes every unknown config.

    The exception is `allow.everyone.if.no.acl.found`, which tools must read to add ACLs safely.
    """
    key = dynamic.key_of(name)
    return name != "allow.everyone.if.no.acl.found" and (key is None or key.sensitive)


def _broker_value(config: BrokerConfig, name: str) -> str | None:
    """Return the effective value of a broker config, as text.

    Kafka's DescribeConfigs does not parse some configs, such as hidden ones. Their text is returned
    exactly as it was set.
    """
    key = definitions.BROKER.get(name)
    if key is None or key.hidden or key.dynamic == "D":
        return config.originals.get(name)
    return to_text(config.value(name))


def _broker_synonyms(config: BrokerConfig, name: str) -> tuple[Synonym, ...]:
    """Return the sources of a value for the broker config `name`, highest precedence first.

    As in Kafka, the list starts at the first source that has exactly this name, and omits the
    synonyms that come before it. For example, the list for `log.roll.hours` omits a `log.roll.ms`
    that overrides it.
    """
    sensitive = _is_sensitive(name)
    found = [
        Synonym(each, None if sensitive else value, source)
        for source, level in (*_levels(config), (ConfigSource.DEFAULT, _DEFAULTS))
        for each in dynamic.synonyms(name)
        if (value := level.get(each)) is not None
    ]
    own_name = next((i for i, synonym in enumerate(found) if synonym.name == name), len(found))
    return tuple(found[own_name:])


class _Defaults(Mapping[str, str]):
    """The default of each broker config, as text."""

    def __getitem__(self, name: str) -> str:
        key = definitions.BROKER.get(name) or own.BROKER.get(name)
        if key is None or key.default is None or key.dynamic == "D":
            raise KeyError(name)
        return key.default

    def __iter__(self) -> Iterator[str]:
        return (key.name for key in definitions.BROKER.values() if key.default is not None)

    def __len__(self) -> int:
        return sum(1 for _ in self)


_DEFAULTS: Final = _Defaults()


def describe_group(
    config: BrokerConfig, overrides: Mapping[str, str], names: Sequence[str] | None = None
) -> list[Entry]:
    """Describe the configs of a group. `overrides` are those that the group sets itself."""
    entries = []
    shown = [key.name for key in definitions.GROUP.values() if not key.hidden]
    for name in _select(shown, overrides, names):
        key = definitions.GROUP.get(name) or own.GROUP.get(name)
        broker = definitions.GROUP_SYNONYMS.get(name)
        if broker is not None:
            inherited = _broker_synonyms(config, broker)
        elif key is not None and key.default is not None:
            inherited = (Synonym(name, key.default, ConfigSource.DEFAULT),)
        else:
            inherited = ()
        value = None if key is None else _group_value(config, overrides, key, broker)
        entries.append(_entry(name, key, value, overrides, ConfigSource.GROUP, inherited))
    return entries


def _group_value(
    config: BrokerConfig, overrides: Mapping[str, str], key: ConfigKey, broker: str | None
) -> str | None:
    otherwise = key.default if broker is None else to_text(config.value(broker))
    return _read_or(key, overrides.get(key.name), otherwise)


def _read_or(key: ConfigKey, text: str | None, otherwise: str | None) -> str | None:
    """Return `text` in its normal form, or `otherwise` if it is None or invalid.

    A stored value can be invalid if another release wrote it.
    """
    if text is None:
        return otherwise
    try:
        return to_text(read(key, text))
    except ConfigError:
        return otherwise


def describe_client_metrics(
    overrides: Mapping[str, str], names: Sequence[str] | None = None
) -> list[Entry]:
    """Describe the configs of a client metrics subscription."""
    entries = []
    for name in _select(definitions.CLIENT_METRICS, overrides, names):
        key = definitions.CLIENT_METRICS.get(name)
        value = None if key is None else _read_or(key, overrides.get(name), key.default)
        entry = _entry(name, key, value, overrides, ConfigSource.CLIENT_METRICS, ())
        entries.append(entry._replace(sensitive=False))
    return entries


def describe_loggers(levels: Mapping[str, str], names: Sequence[str] | None = None) -> list[Entry]:
    """Describe each logger as a config whose value is the logger's level."""
    return [
        Entry(
            name=name,
            value=levels[name],
            source=ConfigSource.DYNAMIC_BROKER_LOGGER,
            type_id=0,
            sensitive=False,
            read_only=False,
            synonyms=(),
        )
        for name in _select(levels, (), names)
    ]


def describe_created_topic(config: BrokerConfig, overrides: Mapping[str, str]) -> list[Entry]:
    """Describe a topic's configs for a CreateTopics response, as the controller does (KIP-525).

    It differs from `describe_topic` in two ways. Values are returned as they were set, without
    being normalised. And the source is the highest level that sets any of the broker configs from
    which the topic config inherits.
    """
    names = {key.name for key in definitions.TOPIC.values() if not key.hidden} | set(overrides)
    return [_created_entry(config, overrides, name) for name in sorted(names)]


def _created_entry(config: BrokerConfig, overrides: Mapping[str, str], name: str) -> Entry:
    key = topics.key_of(name)
    value, source = _resolve(config, overrides, name)
    return Entry(
        name=name,
        value=value,
        source=source,
        type_id=0 if key is None else TYPE_IDS[key.type],
        sensitive=False,
        read_only=False,
        synonyms=(),
    )


def _resolve(
    config: BrokerConfig, overrides: Mapping[str, str], name: str
) -> tuple[str | None, ConfigSource]:
    if name in overrides:
        return overrides[name], ConfigSource.TOPIC
    for source, level in _levels(config):
        for broker_name, factor in definitions.TOPIC_SYNONYMS.get(name, ()):
            if broker_name in level:
                text = level[broker_name]
                return (text if factor == 1 else str(int(trim(text)) * factor)), source
    key = topics.key_of(name)
    return (None if key is None else key.default), ConfigSource.DEFAULT


def _levels(config: BrokerConfig) -> tuple[tuple[ConfigSource, Mapping[str, str]], ...]:
    return (
        (ConfigSource.DYNAMIC_BROKER, config.broker),
        # The node's values are reported as defaults. With DYNAMIC_BROKER as their source, tools
        # would assume that they can delete them under this broker's id.
        (ConfigSource.DYNAMIC_DEFAULT_BROKER, config.node),
        (ConfigSource.DYNAMIC_DEFAULT_BROKER, config.cluster),
        (ConfigSource.STATIC_BROKER, config.static),
    )
