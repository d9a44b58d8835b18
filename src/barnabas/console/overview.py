"""What the cluster, topic and group lists show: the monitor's samples as plain values."""

from __future__ import annotations

from collections import Counter
from typing import Any, Final

from barnabas.admin import PartitionDescription, TopicDescription
from barnabas.client.processing.dead_letter_topic import NAMES
from barnabas.console.monitor import Monitor

_MAP_PARTITIONS: Final = 500
_MAP_PARTITIONS_PER_TOPIC: Final = 100
_CHART_TOPICS: Final = 5


def _severity(partition: PartitionDescription) -> int:
    """2 without a leader, 1 with a replica out of sync, else 0."""
    return 2 if partition.leader < 0 else int(len(partition.isr) < len(partition.replicas))


def partition_row(partition: PartitionDescription) -> dict[str, Any]:
    """A partition's leader and replicas."""
    return {name: getattr(partition, name) for name in ("partition", "leader", "replicas", "isr")}


def cluster(monitor: Monitor, search: str) -> dict[str, Any]:
    """Brokers, quorum, throughput, and the partitions of topics whose name contains `search`."""
    partitions = [each for topic in monitor.topics.values() for each in topic.partitions]
    leaders = Counter(each.leader for each in partitions)
    replicas = Counter(node for each in partitions for node in each.replicas)
    severities = Counter(map(_severity, partitions))
    written: Counter[str] = Counter()
    for _, rates in monitor.rates:
        written.update({name: rate for name, rate in rates.items() if not name.startswith("__")})
    quorum = monitor.quorum
    return {
        "id": monitor.description and monitor.description.cluster_id,
        "brokers": [
            {"id": node, "leaders": leaders[node], "replicas": replicas[node]}
            | monitor.brokers.get(node, {"up": False})
            for node in sorted({*monitor.brokers, *replicas})
        ],
        "quorum": quorum
        and {
            "leader": quorum.leader,
            "epoch": quorum.epoch,
            "replicas": [
                {"id": r.id, "role": r.role, "lag": max(0, quorum.high_watermark - r.end_offset)}
                for r in quorum.replicas
            ],
        },
        "topics": sum(not topic.internal for topic in monitor.topics.values()),
        "partitions": len(partitions),
        "under_replicated": severities[1],
        "offline": severities[2],
        "size": monitor.sizes.total(),
        "throughput": [
            (at, sum(rate for name, rate in rates.items() if name in written))
            for at, rates in monitor.rates
        ],
        "busiest": {
            name: rate_history(monitor, name)
            for name in sorted(dict(written.most_common(_CHART_TOPICS)))
        },
        "events": list(reversed(monitor.events)),
        **_partition_map(
            [t for name, t in monitor.topics.items() if search.lower() in name.lower()]
        ),
    }


def _partition_map(topics: list[TopicDescription]) -> dict[str, Any]:
    """A page's worth of partitions. If not all fit, those in trouble are chosen first."""

    def order(topic: TopicDescription) -> tuple[int, bool, str]:
        return -max(map(_severity, topic.partitions), default=0), topic.internal, topic.name

    rows, left = [], _MAP_PARTITIONS
    for topic in sorted(topics, key=order):
        if not left:
            break
        worst = sorted(topic.partitions, key=_severity, reverse=True)
        shown = sorted(worst[: min(left, _MAP_PARTITIONS_PER_TOPIC)], key=lambda p: p.partition)
        left -= len(shown)
        rows.append((topic.internal, topic.name, list(map(partition_row, shown))))
    hidden = sum(len(topic.partitions) for topic in topics) - (_MAP_PARTITIONS - left)
    return {
        "map": [{"name": name, "partitions": p} for _, name, p in sorted(rows)],
        "hidden": hidden,
    }


def rate_history(monitor: Monitor, topic: str) -> list[tuple[int, float]]:
    """Records per second over time."""
    return [(at, rates.get(topic, 0)) for at, rates in monitor.rates]


def current_rates(monitor: Monitor) -> dict[str, float]:
    """Records per second by topic, in the last sample."""
    return monitor.rates[-1][1] if monitor.rates else {}


def topics(monitor: Monitor) -> list[dict[str, Any]]:
    """A row for each topic."""
    records: Counter[str] = Counter()
    for name, end in monitor.ends.items():
        records[name[0]] += max(0, end - monitor.firsts.get(name, 0))
    rates = current_rates(monitor)
    return [
        {
            "name": name,
            "internal": topic.internal,
            "dead_letters": NAMES.fullmatch(name) is not None,
            "partitions": len(topic.partitions),
            "replicas": max((len(each.replicas) for each in topic.partitions), default=0),
            "severity": max(map(_severity, topic.partitions), default=0),
            "records": records[name],
            "size": monitor.sizes.get(name),
            "rate": rates.get(name, 0),
        }
        for name, topic in sorted(monitor.topics.items())
    ]


def lag_history(monitor: Monitor, group: str) -> list[tuple[int, int]]:
    """A group's lag over time."""
    return [(at, lags[group]) for at, lags in monitor.lags if group in lags]


def groups(monitor: Monitor) -> list[dict[str, Any]]:
    """A row for each group."""
    lags = monitor.lags[-1][1] if monitor.lags else {}
    return [
        {
            "name": name,
            "state": group.state,
            "protocol": group.kind or group.protocol_type,
            "topics": sorted({topic for topic, _ in monitor.committed.get(name, ())}),
            "lag": lags.get(name),
        }
        for name, group in sorted(monitor.groups.items())
    ]
