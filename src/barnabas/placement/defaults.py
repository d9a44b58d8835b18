"""What a partition keeps and accepts must not change because its replicas move.

A topic takes each config that it does not set from the broker that holds the replica, and followers
delete what their leader has deleted. So a broker is *barred* from a partition if it would delete
records that one of the partition's running replicas keeps, or if it has a tighter limit
(`limits.py`). It gets no replica of that partition. If it already has one, no change of the
replicas puts it first. A broker that does not serve event stores is barred from them too.

A broker that is down does not count. Nothing is copied from it, and it follows the leader when it
returns. Local retention does not count either, because it deletes only what the object store has.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import permutations
from math import inf
from typing import Final, NamedTuple, TypeAlias

from barnabas.placement.limits import is_tighter, limit_of
from barnabas.placement.nodes import NO_STORES

Configs: TypeAlias = Mapping[str, str | None]

_POLICY: Final = "log.cleanup.policy"
_CLEANER: Final = "log.cleaner.enable"
_TIERS: Final = "remote.log.storage.system.enable"
_TIERED: Final = "remote.storage.enable"
_STORE: Final = "barnabas.events.partitions"
_TIME: Final = "log.retention.ms"
_TIME_UNITS: Final = {_TIME: 1, "log.retention.minutes": 60_000, "log.retention.hours": 3_600_000}
#: The limits that each cleanup policy obeys. A lower one deletes more.
_LIMITS: Final = {
    "delete": (_TIME, "log.retention.bytes"),
    "compact": ("log.cleaner.min.compaction.lag.ms", "log.cleaner.delete.retention.ms"),
}
#: Kafka's defaults. They stand in for a value that a broker does not describe.
_BUILT_IN: Final = {
    _POLICY: "delete",
    _TIME: "604800000",
    "log.retention.bytes": "-1",
    _CLEANER: "true",
    "log.cleaner.min.compaction.lag.ms": "0",
    "log.cleaner.delete.retention.ms": "86400000",
    _TIERS: "false",
}
#: The topic config that overrides each broker config.
_OVERRIDES: Final = {
    name: name.removeprefix("log.").removeprefix("cleaner.")
    for name in (_POLICY, *_LIMITS["delete"], *_LIMITS["compact"])
}
BROKER_CONFIGS: Final = tuple({**_BUILT_IN, **_TIME_UNITS})
"""The configs of records' retention."""


def is_compared(name: str) -> bool:
    """Whether the rule needs a broker's value of this config."""
    return name in BROKER_CONFIGS or limit_of(name) is not None


class _Value(NamedTuple):
    """A setting as the text `name=value`, and parsed: a numeric `limit`, or a set of `words`."""

    text: str
    limit: float = inf
    words: frozenset[str] = frozenset()


def _parse(setting: str, name: str, text: str) -> _Value:
    if setting in (_POLICY, _CLEANER, _TIERS):
        return _Value(f"{name}={text}", words=frozenset(text.lower().replace(",", " ").split()))
    limit = int(text) * _TIME_UNITS.get(name, 1)
    return _Value(f"{name}={text}", limit if limit >= 0 else inf)


def _value(setting: str, broker: Configs, topic: Configs) -> _Value:
    """The value that is in force. Like a broker, this skips one that cannot be parsed."""
    if setting not in _BUILT_IN:
        return _Value(f"{setting}={broker[setting]}")
    names = _TIME_UNITS if setting == _TIME else (setting,)
    for name, level in [(_OVERRIDES.get(setting, ""), topic), *((each, broker) for each in names)]:
        if (text := level.get(name)) is not None:
            with suppress(ValueError):
                return _parse(setting, name, text)
    return _parse(setting, setting, _BUILT_IN[setting])


def _deleting_more(target: Configs, holder: Configs, topic: Configs) -> Iterator[str]:
    """The settings by which `target` would delete records of a topic that `holder` keeps."""
    new, old = ({s: _value(s, each, topic) for s in _BUILT_IN} for each in (target, holder))
    acts = {
        "delete": any(new[each].limit < inf for each in _LIMITS["delete"]),
        "compact": "true" in new[_CLEANER].words,
    }
    for policy, limits in _LIMITS.items():
        if policy not in new[_POLICY].words or not acts[policy]:
            continue
        if policy not in old[_POLICY].words:
            yield _POLICY
        elif policy == "compact" and "true" not in old[_CLEANER].words:
            yield _CLEANER
        else:
            yield from (each for each in limits if new[each].limit < old[each].limit)
    is_tiered = (topic.get(_TIERED) or "").strip().lower() == "true"
    if is_tiered and "true" in old[_TIERS].words - new[_TIERS].words:
        yield _TIERS


def tightened(before: Configs, after: Configs) -> set[str]:
    """The dynamic configs that make a broker delete more under `after` than under `before`."""
    values = ((s, _value(s, before, {}), _value(s, after, {})) for s in _OVERRIDES)
    return {s for s, old, new in values if new.limit < old.limit or new.words - old.words}


class Defaults:
    """The configs of the running brokers, and the configs that topics set themselves.

    A broker that is not listed is not barred, and bars no other, unless it is `without_stores`.
    """

    def __init__(
        self,
        brokers: Mapping[int, Configs],
        topics: Mapping[str, Configs],
        without_stores: Collection[int] = (),
    ) -> None:
        self._brokers, self._topics = brokers, topics
        self._known: dict[object, dict[int, str]] = {}
        #: The limits in which the brokers differ.
        self._limits = sorted(
            name
            for name in {name for configs in brokers.values() for name in configs}
            if limit_of(name) is not None
            and any(
                is_tighter(name, *pair)
                for pair in permutations({each.get(name) for each in brokers.values()}, 2)
            )
        )
        #: A sentence for each setting in which the brokers differ.
        self.differences = list(self._differences())
        self._unfit = dict.fromkeys(sorted(without_stores), NO_STORES)
        self._stores = {name for name, own in topics.items() if own.get(_STORE, "0") != "0"}
        #: Whether any broker may be barred from any partition.
        self.bars = bool(self.differences or (self._unfit and self._stores))

    def _differences(self) -> Iterator[str]:
        for setting in (*_BUILT_IN, *self._limits):
            groups: dict[_Value, list[str]] = {}
            for broker, configs in sorted(self._brokers.items()):
                if setting in _BUILT_IN or configs.get(setting) is not None:
                    groups.setdefault(_value(setting, configs, {}), []).append(str(broker))
            if setting in self._limits or len({(each.limit, each.words) for each in groups}) > 1:
                parts = (f"{each.text} on broker {', '.join(ids)}" for each, ids in groups.items())
                yield f"The brokers' defaults differ: {'; '.join(parts)}."

    def barred(self, topic: str, replicas: Iterable[int]) -> dict[int, str]:
        """The brokers that are barred from a partition, each with the settings that differ."""
        found: dict[int, str] = {}
        for holder in sorted(self._brokers.keys() & replicas) if self.differences else ():
            found = self._barred_by(holder, topic) | found
        return found | self._unfit if topic in self._stores else found

    def _barred_by(self, holder: int, name: str) -> dict[int, str]:
        key, kept, topic = (holder, name), self._brokers[holder], self._topics.get(name, {})
        if key not in self._known:
            found = self._known[key] = {}
            limits = [
                each
                for each in self._limits
                if (limit := limit_of(each)) and re.fullmatch(limit.topics, name)
                if topic.get(limit.override) is None
            ]
            for broker, configs in self._brokers.items():
                if configs == kept:
                    continue
                settings = [*_deleting_more(configs, kept, topic)]
                settings += (s for s in limits if is_tighter(s, configs.get(s), kept.get(s)))
                if settings:
                    new, old = (
                        " and ".join(_value(s, each, topic).text for s in settings)
                        for each in (configs, kept)
                    )
                    found[broker] = f"it has {new}, where broker {holder} has {old}"
        return self._known[key]

    def objection(self, topic: str, current: Sequence[int], target: Sequence[int]) -> str:
        """Why a partition's replicas may not change from `current` to `target`, or "" if they may."""
        barred = self.barred(topic, current) if list(target) != list(current) else {}
        gaining = [*(each for each in target if each not in current), *target[:1]]
        return next((explain(topic, each, barred[each]) for each in gaining if each in barred), "")


def explain(topic: str, broker: int, difference: str) -> str:
    """An entry of `Defaults.barred`, as a sentence."""
    if difference == NO_STORES:
        return f"Broker {broker} cannot hold the event store {topic}: {difference}."
    return f"Broker {broker} would keep or accept less of {topic}: {difference}."


def advice_on(explanation: str) -> str:
    """What to do about a text that quotes `explain`."""
    if NO_STORES in explanation:
        return "Upgrade that broker."
    return "Give all brokers the same value, or set it on the topic if topics have that config."
