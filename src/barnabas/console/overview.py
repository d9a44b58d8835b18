"""Turns the monitor's samples into plain values for the cluster, topic and group lists."""

from collections import Counter
from functools import partial
from typing import Any, Final

from barnabas.admin import PartitionDescription, TopicDescription
from barnabas.client.admin.lag import Lag
from barnabas.client.processing.dead_letter_topic import NAMES
from barnabas.console.monitor import Monitor

_MAP_PARTITIONS: Final = 500
_MAP_PARTITIONS_PER_TOPIC: Final = 100
_CHART_TOPICS: Final = 5
#: A quorum member is shown as silent if its last fetch is this much older than the newest one. An
#: idle quorum has no lag, so this is the only sign of a dead voter.
_SILENT_MS: Final = 5_000


def _severity(monitor: Monitor, topic: str, partition: PartitionDescription) -> int:
    """Return 2 for a partition without a leader, 1 if a replica is out of sync, and otherwise 0."""
    return (
        2
        if partition.leader < 0
        else int(monitor.assignments.is_under_replicated(topic, partition))
    )


def _worst(monitor: Monitor, topic: TopicDescription) -> int:
    return max((_severity(monitor, topic.name, each) for each in topic.partitions), default=0)


def partition_row(monitor: Monitor, topic: str, partition: PartitionDescription) -> dict[str, Any]:
    """A partition's leader and replicas."""
    row = {name: getattr(partition, name) for name in ("partition", "leader", "replicas", "isr")}
    return row | {"under_replicated": monitor.assignments.is_under_replicated(topic, partition)}


def cluster(monitor: Monitor, search: str) -> dict[str, Any]:
    """Return the data of the cluster page: brokers, quorum, throughput and the partition map.

    The map has only the topics whose name contains `search`.
    """
    partitions = [each for topic in monitor.topics.values() for each in topic.partitions]
    leaders = Counter(each.leader for each in partitions)
    replicas = Counter(node for each in partitions for node in each.replicas)
    severities = Counter(
        _severity(monitor, t.name, each) for t in monitor.topics.values() for each in t.partitions
    )
    written: Counter[str] = Counter()
    for _, rates in monitor.rates:
        written.update({name: rate for name, rate in rates.items() if not name.startswith("__")})
    quorum = monitor.quorum
    newest_ms = max((r.last_fetch_ms for r in quorum.replicas), default=0) if quorum else 0
    is_known = monitor.description is not None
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
                {"id": r.id, "role": r.role}
                | {"silent": r.id != quorum.leader and newest_ms - r.last_fetch_ms > _SILENT_MS}
                | {
                    "lag": None
                    if r.end_offset < 0
                    else max(0, quorum.high_watermark - r.end_offset)
                }
                for r in quorum.replicas
            ],
        },
        "disks": monitor.disks,
        "restricted": not monitor.may_describe,
        "balancer": monitor.balancer and monitor.balancer.plain(),
        "topics": sum(not t.internal for t in monitor.topics.values()) if is_known else None,
        "partitions": len(partitions) if is_known else None,
        "under_replicated": severities[1] if is_known else None,
        "offline": severities[2] if is_known else None,
        "size": monitor.sizes.total() if monitor.sizes or (is_known and not partitions) else None,
        "unsized": max(0, replicas.total() - monitor.sized.total()),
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
            monitor, [t for name, t in monitor.topics.items() if search.lower() in name.lower()]
        ),
    }


def _partition_map(monitor: Monitor, topics: list[TopicDescription]) -> dict[str, Any]:
    """Choose the partitions that the cluster page shows in its map of all partitions.

    If not all fit, unhealthy ones are preferred.
    """

    def order(topic: TopicDescription) -> tuple[int, bool, str]:
        return -_worst(monitor, topic), topic.internal, topic.name

    rows, left = [], _MAP_PARTITIONS
    for topic in sorted(topics, key=order):
        if not left:
            break
        worst = sorted(topic.partitions, key=partial(_severity, monitor, topic.name), reverse=True)
        shown = sorted(worst[: min(left, _MAP_PARTITIONS_PER_TOPIC)], key=lambda p: p.partition)
        left -= len(shown)
        rows.append(
            (topic.internal, topic.name, [partition_row(monitor, topic.name, p) for p in shown])
        )
    hidden = sum(len(topic.partitions) for topic in topics) - (_MAP_PARTITIONS - left)
    return {
        "map": [{"name": name, "partitions": p} for _, name, p in sorted(rows)],
        "hidden": hidden,
    }


def rate_history(monitor: Monitor, topic: str) -> list[tuple[int, float]]:
    """Return a topic's (time, records per second) samples. Empty while its rate is unknown."""
    if topic not in monitor.measured:
        return []
    return [(at, rates.get(topic, 0)) for at, rates in monitor.rates]


def current_rates(monitor: Monitor) -> dict[str, float]:
    """Records per second by topic, in the last sample. Topics whose rate is unknown are left out."""
    return {name: monitor.rates[-1][1].get(name, 0) for name in monitor.measured}


def topics(monitor: Monitor) -> list[dict[str, Any]]:
    """Return a row for each topic.

    `uncounted` is the number of partitions that did not respond, and so are missing from `records`.
    `unsized` is the number of replicas that are missing from `size`. `remote_size` is the number of
    bytes in tiered storage.
    """
    records: Counter[str] = Counter()
    counted: Counter[str] = Counter()
    for name, end in monitor.ends.items():
        if name in monitor.firsts:
            records[name[0]] += max(0, end - monitor.firsts[name])
            counted[name[0]] += 1
    rates = current_rates(monitor)
    return [
        {
            "name": name,
            "internal": topic.internal,
            "dead_letters": NAMES.fullmatch(name) is not None,
            "partitions": len(topic.partitions),
            "replicas": monitor.assignments.replication_factor(name),
            "severity": _worst(monitor, topic),
            "records": records.get(name),
            "uncounted": max(0, len(topic.partitions) - counted[name]),
            "size": monitor.sizes.get(name),
            "unsized": max(0, sum(len(p.replicas) for p in topic.partitions) - monitor.sized[name]),
            "remote_size": monitor.remote_sizes.get(name) or None,
            "rate": rates.get(name),
        }
        for name, topic in sorted(monitor.topics.items())
    ]


def lag_history(monitor: Monitor, group: str) -> list[tuple[int, int]]:
    """A group's lag over time."""
    return [(at, lags[group]) for at, lags in monitor.lags if group in lags]


def groups(monitor: Monitor, topic: str | None = None) -> list[dict[str, Any]]:
    """Return a row for each group. With `topic`, only its readers are listed, with their lag in it."""
    rows = []
    for name, group in sorted(monitor.groups.items()):
        lags = {
            n: lag for n, lag in monitor.group_lags.get(name, {}).items() if topic in (None, n[0])
        }
        if lags or topic is None:
            rows.append(
                {
                    "name": name,
                    "state": group.state,
                    "denied": name in monitor.denied_groups,
                    "members": monitor.members.get(name),
                    "protocol": group.kind or group.protocol_type,
                    "topics": sorted({each for each, _ in lags}),
                    **Lag.total(lags.values())._asdict(),
                }
            )
    return rows
