"""The configs that internal topics must have. Pure.

The timestamps of their records are event time, which the broker's retention would compare with the
wall clock. So retention is turned off, and the application itself deletes the records that it no
longer needs (`streams/purge.py`). For the same reason they accept any time in the future.
"""

from collections.abc import Mapping
from typing import Final

from barnabas.streams.topology.plan import InternalTopic, TopologyPlan
from barnabas.streams.topology.windows import FOREVER

TIME_LIMIT: Final = "message.timestamp.after.max.ms"
"""Brokers before Kafka 3.6 lack this config, and by default have no limit."""
_KEEP: Final = {"retention.ms": "-1", "retention.bytes": "-1"}
ESSENTIAL: Final = ("cleanup.policy", "message.timestamp.type", *_KEEP)
"""The configs for which a wrong value could lose or change state."""
_MANIFEST: Final = {
    "cleanup.policy": "compact",
    "segment.bytes": "52428800",
    "delete.retention.ms": "600000",  # this also decides how long transaction markers stay
}


def windowed_changelogs(plan: TopologyPlan) -> set[str]:
    """Return the changelogs of window and session stores, which are purged by event time."""
    return {
        log.name
        for sub in plan.subtopologies.values()
        for store, log in sub.changelogs.items()
        if sub.stores[store].kind in ("window", "session")
    }


def wanted_configs(plan: TopologyPlan, given: Mapping[str, str]) -> dict[str, dict[str, str]]:
    """Return the configs that each internal topic and the manifest topic should have.

    `given` are the application's settings with the prefix `topic.`.
    """
    windowed, wanted = windowed_changelogs(plan), {plan.manifest_topic: {**given, **_MANIFEST}}
    for name, topic in plan.internal_topics.items():
        configs = {**topic.configs, **given, "message.timestamp.type": "CreateTime"}
        configs.setdefault(TIME_LIMIT, str(FOREVER))
        if name in plan.repartition_topics:
            configs |= {"cleanup.policy": "delete", **_KEEP}
        elif name in windowed or deletes(configs):
            configs |= {"cleanup.policy": "compact,delete", **_KEEP}
        wanted[name] = configs
    return wanted


def overruled(plan: TopologyPlan, given: Mapping[str, str]) -> list[str]:
    """Return a warning for each requested config that is overridden because it could lose state."""
    windowed, wanted = windowed_changelogs(plan), wanted_configs(plan, given)
    return [
        f"Topic {name!r} gets {key}={wanted[name][key]} instead of {value}, which could lose state."
        for name, topic in plan.internal_topics.items()
        for key, value in differing({**topic.configs, **given}, wanted[name]).items()
        if not (name in windowed and key == "retention.ms")
    ]


def event_time_retention_ms(log: InternalTopic, given: Mapping[str, str]) -> int:
    """Return how long a windowed changelog keeps records, in event time. -1 means for ever."""
    return int({**log.configs, **given}["retention.ms"])


def deletes(configs: Mapping[str, str]) -> bool:
    """Whether a topic with these configs deletes records by retention."""
    return "delete" in configs.get("cleanup.policy", "")


def differing(wanted: Mapping[str, str], actual: Mapping[str, str]) -> dict[str, str]:
    """Return the wanted configs whose actual value is different or missing."""

    def items(value: str) -> set[str]:
        return {each.strip().removesuffix(".0") for each in value.split(",")}

    return {
        key: value for key, value in wanted.items() if items(value) != items(actual.get(key, ""))
    }
